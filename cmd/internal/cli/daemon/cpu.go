package daemon

import (
	"io/fs"
	"log/slog"

	"github.com/consentd/consentd/internal/lib/cgroup"
)

// warnOfCPUQuota logs a warning if the process runs under a CPU quota.
func warnOfCPUQuota(root fs.FS, machineCores int, log *slog.Logger) {
	quota := cgroup.ReadCPUQuota(root, machineCores)
	if quota.Cores == 0 {
		return
	}

	log.Warn("running under a CPU limit, which can delay checks and slows down bulk work",
		"hint", "set a CPU request and no limit, or a limit of twice the peak use",
		"limit_cores", quota.Cores, "period", quota.Period.String())
}
