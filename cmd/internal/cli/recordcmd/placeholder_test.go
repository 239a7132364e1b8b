package recordcmd

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

func TestOptOutOfPlaceholderIsReportedOnce(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", `purposes:
  stats: {bases: [consent], direct_marketing: false}
  ranking:
    {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true,
     profiling_for_marketing: true, gpc: objection}`))

	const proof = " --proof forms/1 --method app --source shop"
	for command, isLost := range map[string]bool{
		"withdraw customer-undefined stats":           true,
		"withdraw customer-undefined stats --dry-run": true,
		"withdraw customer-undefined --consents-only": true,
		"erase customer-1 customer-null":              true,
		"signal customer-undefined --gpc":             true,
		"signal customer-undefined --gpc --dry-run":   true,
		"signal customer-2 --gpc":                     false,
		"withdraw jennifer-null stats":                false,
		"grant user-undefined stats" + proof:          false,
	} {
		wantCode, wantReports := cli.ExitDone, 0
		if isLost {
			wantCode, wantReports = cli.ExitUncovered, 1
		}

		got := clitest.Ask(t, addr, strings.Fields("record "+command)...)
		reports := strings.Count(got.Stderr, "the id is a placeholder")
		if got.Code != wantCode || reports != wantReports {
			t.Errorf("record %s = %+v, want exit code %d, and the placeholder reported %d times",
				command, got, wantCode, wantReports)
		}
	}
}
