package recordcmd_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testnet"
)

func TestReceiptNamesErasedAge(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)

	for id, age := range map[string]int{"lena": 12, "anna": 40} {
		born := time.Now().AddDate(-age, 0, 0).Format(time.DateOnly)
		clitest.Must(t, addr, "record", "set", id, "birth_date="+born)

		receipt := clitest.Must(t, addr, "record", "erase", id)
		if warns := strings.Contains(receipt, "treated as an adult"); warns != (age < 18) {
			t.Errorf("erasure receipt at age %d = %q, want \"treated as an adult\" only for "+
				"a minor", age, receipt)
		}
	}
}

// TestManyIDsShareConnections fails for a connection per id. It allows a few, because the SDK opens
// spare connections whenever a server pauses.
func TestManyIDsShareConnections(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)

	for name, tt := range map[string]struct {
		args      []string
		ids, code int
	}{
		"erase":   {args: []string{"erase"}, ids: 100},
		"proof":   {args: []string{"erase", "--proof", "tickets/7"}, ids: 30},
		"dry-run": {args: []string{"erase", "--proof", "tickets/7", "--dry-run"}, ids: 30},
		"tenant":  {args: []string{"erase", "--tenant", "typo"}, ids: 30, code: cli.ExitUncovered},
		"link":    {args: []string{"link"}, ids: 8},
	} {
		t.Run(name, func(t *testing.T) {
			args := slices.Concat([]string{"record"}, tt.args)
			for i := range tt.ids {
				args = append(args, fmt.Sprintf("%s-%d", name, i))
			}
			proxy := testnet.NewProxy(t, addr, 0)

			got := clitest.Ask(t, proxy.Address, args...)
			maxConnections := min(tt.ids-1, 15) // each pause of a second may add four
			if got.Code != tt.code || proxy.Connections() > maxConnections {
				t.Errorf("record %v = exit code %d with %d connections, want %d with at most %d",
					tt.args, got.Code, proxy.Connections(), tt.code, maxConnections)
			}
		})
	}
}

func TestEraseTakesAnyIDAfterDashes(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)

	for _, id := range []string{"dXNlcg==", "github/anna", "a=b@example.com"} {
		got := clitest.Ask(t, addr, "record", "erase", "user-1", id)
		if got.Code != cli.ExitUsage {
			t.Errorf("record erase user-1 %s = %+v, want a usage error", id, got)
		}

		got = clitest.Run(t, "record", "erase", "--addr", addr, "--", "user-1", id)
		if got.Code != 0 || !strings.Contains(cli.OneLine(got.Stdout), id+" ERASED") {
			t.Errorf("record erase -- user-1 %s = %+v, want a receipt for the id", id, got)
		}
	}
}
