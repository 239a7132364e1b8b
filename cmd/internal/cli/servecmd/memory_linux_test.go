package servecmd

import (
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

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

	limit := replica.FillMemory(t)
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
		t.Errorf("import with full memory = %+v, want an error about the replica's memory",
			imported)
	}
	clitest.Must(t, replica.Addr, "record", "withdraw", "anna@example.com", "newsletter/email")
	optedOut := []string{"anna@example.com", "carl@example.com"}
	clitest.CheckWithdrawn(t, replica.Addr, optedOut)

	replica.Kill(t)
	replica = clitest.Plain.StartReplica(t, replica.Addr, data)
	replica.LimitDataSize(t, limit)
	replica.WaitReady(t)
	clitest.CheckWithdrawn(t, replica.Addr, optedOut)

	replica.LimitDataSize(t, unix.RLIM_INFINITY)
	testwait.For(t, "writes to resume", func() bool {
		grant := []string{"record", "grant", "ben@example.com", "newsletter/email"}
		return clitest.Ask(t, replica.Addr, append(grant, clitest.ProofArgs...)...).Code == 0
	})
}
