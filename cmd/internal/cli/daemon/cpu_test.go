package daemon

import (
	"log/slog"
	"strings"
	"testing"
)

func TestWarningOfCPUQuota(t *testing.T) {
	for limit, want := range map[string]string{
		"50000 100000\n": "limit_cores=0.5 period=100ms",
		"max 100000\n":   "",
	} {
		var log strings.Builder
		root := files(map[string]string{
			"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": limit,
		})
		warnOfCPUQuota(root, 4, slog.New(slog.NewTextHandler(&log, nil)))

		if got := log.String(); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("warnOfCPUQuota() with cpu.max %q logged %q, want %q", limit, got, want)
		}
	}
}
