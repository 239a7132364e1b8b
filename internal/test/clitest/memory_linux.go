package clitest

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/internal/lib/memlimit"
)

// FillMemory makes a replica consider its memory full, by lowering RLIMIT_DATA until less than the
// required headroom (memlimit.Reserve) is free. It returns the new limit.
func (p *ServerProcess) FillMemory(t *testing.T) uint64 {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}

	_, rest, _ := strings.Cut(string(status), "VmData:")
	var kibibytes int64
	if _, err := fmt.Sscan(rest, &kibibytes); err != nil {
		t.Fatal(err)
	}

	// Leave 8 MiB less than the reserve free, so that memory stays full if usage drops slightly.
	used := kibibytes << 10
	limit := 2 * used
	for limit-used > memlimit.Reserve(limit)-8<<20 {
		limit -= 1 << 20
	}

	bytes := uint64(limit)
	p.LimitDataSize(t, bytes)
	return bytes
}

// LimitDataSize sets the soft RLIMIT_DATA of the process.
func (p *ServerProcess) LimitDataSize(t *testing.T, bytes uint64) {
	t.Helper()
	limit := unix.Rlimit{Cur: bytes, Max: unix.RLIM_INFINITY}
	if err := unix.Prlimit(p.Cmd.Process.Pid, unix.RLIMIT_DATA, &limit, nil); err != nil {
		t.Fatal(err)
	}
}
