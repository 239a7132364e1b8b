package checkcmd

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

func TestLinesWithSeveralFields(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 7)
	clitest.Must(t, addr, "record", "object", "9:a", "reco")

	for list, isRefused := range map[string]bool{
		"16::1193::5\n17::661::3\n": true,
		"7::1193\n8::661\n":         true,
		"m1::7\nm2::8\n":            true,
		"m1 7\nm2 8\n":              true,
		"7#F\n8#M\n":                true,

		"user:7\nuser:8\n":            false,
		"7/kTqWmZrbXcPLnVaYeHs+w==\n": false,
		"2001:db8::1\n2001::2\n":      false,
		"7:a\n9:a\n":                  false, // a whole line has a record
	} {
		got := clitest.Ask(t, addr, "segment", "reco", "--in", clitest.WriteFile(t, "ids", list))
		if isRefused && (got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "--delimiter")) {
			t.Errorf("segment of %q = %+v, want a refusal that names --delimiter", list, got)
		}
		if want := strings.TrimSuffix(list, "9:a\n"); !isRefused && got.Stdout != want {
			t.Errorf("segment of %q = %+v, want stdout %q", list, got, want)
		}
	}
}
