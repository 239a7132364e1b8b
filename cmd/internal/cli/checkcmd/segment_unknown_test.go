package checkcmd

import (
	"os"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const nobodyIsKnown = "no sampled id has a record"

func TestSegmentOfUnknownPeople(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 2)
	clitest.Must(t, addr, "record", "set", "known", "relationship=customer")
	strangers := numberedRows("hash-%d,\n", 100)

	for name, tt := range map[string]struct {
		flags, rows string
		isRefused   bool
	}{
		"ids":             {rows: strangers, isRefused: true},
		"decisions":       {flags: "--only all", rows: strangers, isRefused: true},
		"rows":            {flags: "--keep-columns", rows: strangers, isRefused: true},
		"unknown aliases": {flags: "--also-column a", rows: strangers + "u1,c1\n", isRefused: true},
		"unusable rows":   {rows: numberedRows("hash-%d,\nNA,\n", 2000), isRefused: true},
		"confirmed":       {flags: "--new-ids", rows: strangers},
		"few people":      {rows: numberedRows("hash-%d,\n", 99)},
		"one is known":    {rows: strangers + "known,\n"},
		"alias is known":  {flags: "--also-column a", rows: strangers + "u1,known\n"},
		"one is denied":   {rows: numberedRows("hash-%d,\n", 50_000) + "2,\n"},
	} {
		in := clitest.WriteFile(t, "in.csv", "id,a\n"+tt.rows)
		out := clitest.WriteFile(t, "out.txt", "earlier")
		args := strings.Fields("segment reco --column id " + tt.flags)
		got := clitest.Ask(t, addr, append(args, "--in", in, "--out", out)...)

		text, _ := os.ReadFile(out)
		isRefused := got.Code == cli.ExitFailed && strings.Contains(got.Stderr, nobodyIsKnown) &&
			string(text) == "earlier"
		if isRefused != tt.isRefused || (!isRefused && got.Code != cli.ExitDone) {
			t.Errorf("%s: segment = %+v, want a refusal: %t", name, got, tt.isRefused)
		}
	}
}

func TestWatchOfUnknownPeople(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 2)
	strangers := clitest.WriteFile(t, "ids.txt", numberedRows("hash-%d\n", 100))

	got := clitest.Ask(t, addr, "watch", "reco", "--ids", strangers)
	if got.Code != cli.ExitFailed || got.Stdout != "" ||
		!strings.Contains(got.Stderr, nobodyIsKnown) {
		t.Errorf("watch = %+v, want a refusal without answers", got)
	}

	w := startWatch(t, addr, "reco", "--ids", strangers, "--new-ids")
	defer w.end()
	w.waitFor(t, "answer hash-100 LEGITIMATE_INTEREST")
}

// TestRefusedAudienceIsNotPrinted needs more output than fits in a buffer.
func TestRefusedAudienceIsNotPrinted(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 2)
	strangers := numberedRows("hash-%d\n", 20_000)
	in := clitest.WriteFile(t, "in.csv", "id\n"+strangers)

	for _, flags := range []string{"", "--out -", "--only all", "--keep-columns"} {
		got := clitest.Ask(t, addr, append(strings.Fields("segment reco "+flags), "--in", in)...)
		if got.Code != cli.ExitFailed || got.Stdout != "" {
			t.Errorf("segment %s exits with %d after %d bytes, want a refusal without output",
				flags, got.Code, len(got.Stdout))
		}
	}

	in = clitest.WriteFile(t, "in.csv", "id\n"+strangers+"2\n"+strangers)
	if got := clitest.Must(t, addr, "segment", "reco", "--in", in); got != strangers+strangers {
		t.Errorf("segment with a denial wrote %d bytes, want %d", len(got), 2*len(strangers))
	}
}
