package serve

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/internal/memlimit"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestReplicaSurvivesItsDataLimit lowers RLIMIT_DATA of a replica until only its reserve is left,
// and imports a list. Then it restarts the replica under that limit, and raises the limit.
func TestReplicaSurvivesItsDataLimit(t *testing.T) {
	t.Setenv("GOMAXPROCS", "2") // the stack of each thread counts against the limit
	data := filepath.Join(t.TempDir(), "data")
	replica := clitest.Plain.Replica(t, data)
	clitest.GrantSubject(t, replica.Addr, "anna@example.com")

	// The limit leaves a little less than the reserve, even if the usage falls a bit.
	used := dataSize(t, replica)
	limit := 2 * used
	for limit-used > memlimit.Reserve(limit)-8<<20 {
		limit -= 1 << 20
	}
	limitDataSize(t, replica, uint64(limit))
	replica.WaitMetric(t, "consentd_memory_full 1")
	replica.Log.WaitMessage(t, "memory is nearly full, accepting only blocking events")

	list := clitest.WriteFile(t, "list.csv", "id,yes,proof,no\n"+
		"ben@example.com,2026-01-01T10:00:00Z,forms/1,\n"+
		"carl@example.com,2026-01-01T10:00:00Z,forms/2,2026-02-01T10:00:00Z\n")
	imported := clitest.Ask(t, replica.Addr, "import", list, "--permission", "newsletter/email",
		"--map", "subject=id", "--map", "granted_at=yes", "--map", "proof=proof",
		"--map", "withdrawn_at=no", "--method", "web_form", "--source", "checkout",
		"--notice-version", "3")
	if imported.Code == 0 || !strings.Contains(imported.Stderr, "the memory of replica") {
		t.Errorf("the import: %+v", imported)
	}
	clitest.Must(t, replica.Addr, "record", "withdraw", "anna@example.com", "newsletter/email")
	optedOut := []string{"anna@example.com", "carl@example.com"}
	clitest.CheckWithdrawn(t, replica.Addr, optedOut)

	replica.Kill(t)
	replica = clitest.Plain.StartReplica(t, replica.Addr, data)
	limitDataSize(t, replica, uint64(limit))
	replica.WaitReady(t)
	clitest.CheckWithdrawn(t, replica.Addr, optedOut)

	limitDataSize(t, replica, unix.RLIM_INFINITY)
	testwait.For(t, "writes to resume", func() bool {
		grant := []string{"record", "grant", "ben@example.com", "newsletter/email"}
		return clitest.Ask(t, replica.Addr, append(grant, clitest.ProofArgs...)...).Code == 0
	})
}

// dataSize returns the bytes of a process that count against RLIMIT_DATA.
func dataSize(t *testing.T, p *clitest.ServerProcess) int64 {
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
	return kibibytes << 10
}

func limitDataSize(t *testing.T, p *clitest.ServerProcess, bytes uint64) {
	t.Helper()
	limit := unix.Rlimit{Cur: bytes, Max: unix.RLIM_INFINITY}
	if err := unix.Prlimit(p.Cmd.Process.Pid, unix.RLIMIT_DATA, &limit, nil); err != nil {
		t.Fatal(err)
	}
}
