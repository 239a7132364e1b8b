package record_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/consentd/internal/record"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestLongHistory imports a mail log with a test address. The undo names that row and counts the
// others, and the receipt of its erasure has the events that later steps remove.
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
		t.Fatalf("%+v", got)
	}
	got = clitest.Ask(t, addr, "import", "--undo", number[1])
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "import partly undone") ||
		!strings.Contains(got.Stdout, fmt.Sprint("row ", uses)) {
		t.Errorf("the undo: %+v", got)
	}
	erased := clitest.Must(t, addr, "record", "erase", "test", "-o", "json", "--timeout", "2m")
	receipts := clitest.Decode[record.Output](t, erased).Receipts
	if len(receipts) != 1 || receipts[0].Erased["USED"] != uses {
		t.Errorf("the receipts are %+v", receipts)
	}
}
