package recordcmd_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/recordcmd"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestLongHistory imports a mail log in which a test address has a very long history. The undo is
// partial and reports that address's row. The erasure receipt counts all its events, including
// events deleted in later steps.
func TestLongHistory(t *testing.T) {
	t.Parallel()
	testlong.SkipUnlessFull(t)
	const uses = 18_000
	var log strings.Builder
	for i, subject := range append(strings.Fields(strings.Repeat("test ", uses)), "anna") {
		fmt.Fprintf(&log, `{"subject": %q, "kind": "USED", "occurred_at": %q, `+
			`"scope": {"permissions": ["newsletter/email"]}}`+"\n",
			subject, time.Unix(1.6e9+int64(i), 0).UTC().Format(time.RFC3339))
	}
	addr := clitest.StartShop(t)
	got := clitest.Ask(t, addr, "import", clitest.WriteFile(t, "log.ndjson", log.String()))
	number := regexp.MustCompile(`--undo (\d+)`).FindStringSubmatch(got.Stdout + got.Stderr)
	if got.Code != cli.ExitDone || number == nil {
		t.Fatalf("import = %+v, want success and an --undo number", got)
	}
	got = clitest.Ask(t, addr, "import", "--undo", number[1])
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "import partly undone") ||
		!strings.Contains(got.Stdout, fmt.Sprint("row ", uses)) {
		t.Errorf("import --undo = %+v, want \"import partly undone\" and row %d listed", got, uses)
	}
	erased := clitest.Must(t, addr, "record", "erase", "test", "-o", "json", "--timeout", "2m")
	receipts := clitest.Decode[recordcmd.Output](t, erased).Receipts
	if len(receipts) != 1 || receipts[0].Erased["USED"] != uses {
		t.Errorf("erasure receipts = %+v, want 1 receipt with %d USED events", receipts, uses)
	}
}
