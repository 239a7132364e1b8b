package listcmd

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

func TestSummaryOfRepeatedColumns(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, interestPolicy)

	const count = 500
	for _, name := range []string{"", "note"} {
		list := clitest.WriteFile(t, "in.csv", "email,status"+strings.Repeat(","+name, count)+
			"\nanna@example.org,unsubscribed"+strings.Repeat(",", count)+"\n")
		got := clitest.Ask(t, addr, "import", list, "--permission", "newsletter/email", "--dry-run")
		if got.Code != cli.ExitDone {
			t.Fatalf("import of columns named %q = %+v, want success", name, got)
		}
		if size := len(got.Stdout) + len(got.Stderr); size > 20*count {
			t.Errorf("import of %d columns named %q printed %d bytes, want at most 20 for each",
				count, name, size)
		}
	}
}

// TestDryRunOfSharedID has more events of one id than a write can compare.
func TestDryRunOfSharedID(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, interestPolicy)
	list := clitest.WriteFile(t, "in.csv",
		"email,status\n"+strings.Repeat("guest@example.org,unsubscribed\n", 5_100))

	got := clitest.Must(t, addr, "import", list, "--permission", "newsletter/email", "--dry-run")
	if !strings.Contains(got, "5100 (") || !strings.Contains(got, "may be incomplete") {
		t.Errorf("import --dry-run = %q, want 5100 rows and an incomplete comparison", got)
	}
}
