package record

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// givenUpShop is a server on which Anna's address is linked with her customer number, and has a
// sale.
type givenUpShop struct {
	t    *testing.T
	addr string
}

func startGivenUpShop(t *testing.T) givenUpShop {
	t.Helper()
	shop := givenUpShop{t, clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data")).Addr}
	clitest.Must(t, shop.addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `
purposes:
  offers:
    direct_marketing: true
    bases: [consent, existing_customer]
    channels: {email: }
  research:
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
`))

	shop.record("link anna@example.com 1001 --at 2026-01-10")
	shop.record("set anna@example.com relationship=customer address_from_sale=true " +
		"opt_out_notice_given=true --at 2026-01-10")
	shop.want(cli.ExitDone, "anna@example.com offers/email")
	return shop
}

func (s givenUpShop) record(line string) {
	s.t.Helper()
	clitest.Must(s.t, s.addr, strings.Fields("record "+line)...)
}

func (s givenUpShop) want(code int, question string) {
	s.t.Helper()
	args := strings.Fields("check --fully-consistent --similar-goods " + question)
	if got := clitest.Ask(s.t, s.addr, args...); got.Code != code {
		s.t.Errorf("check %s: want exit code %d: %+v", question, code, got)
	}
}

// today returns the value of --at for the current date, in a zone where midnight is hours away.
func today() string {
	now := time.Now().UTC()
	if hour := now.Hour(); hour >= 6 && hour < 18 {
		return now.Format(time.DateOnly)
	}
	return now.Add(12*time.Hour).Format(time.DateOnly) + " --timezone Etc/GMT-12"
}

// TestGiveUpAtImpreciseTime gives the invalidation and the unlink the same --at. Anna's sale ends,
// and her objection stays with her customer number.
func TestGiveUpAtImpreciseTime(t *testing.T) {
	t.Parallel()
	for name, at := range map[string]string{
		"date": "2026-03-01", "minute": "2026-03-01T09:00", "second": "2026-03-01T09:00:00Z",
		"today": today(),
	} {
		t.Run(name, func(t *testing.T) {
			shop := startGivenUpShop(t)
			shop.record("object anna@example.com research --at 2026-02-01")

			shop.record("invalidate anna@example.com --all --at " + at)
			shop.record("unlink anna@example.com --at " + at)

			shop.want(cli.ExitDenied, "anna@example.com offers/email")
			shop.want(cli.ExitDone, "anna@example.com research")
			shop.want(cli.ExitDenied, "1001 research")
		})
	}
}

// TestGiveUpOnDayOfOptOut has an objection that may be the former owner's or the next one's.
func TestGiveUpOnDayOfOptOut(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ objectedAt, day string }{
		"date":  {"2026-03-01T15:00:00Z", "2026-03-01"},
		"today": {time.Now().Add(-time.Hour).Format(time.RFC3339), today()},
	} {
		t.Run(name, func(t *testing.T) {
			shop := startGivenUpShop(t)
			shop.record("object anna@example.com research --at " + tt.objectedAt)
			shop.record("invalidate anna@example.com --all --at " + tt.day)

			unlink := strings.Fields("record unlink anna@example.com --at " + tt.day)
			got := clitest.Ask(t, shop.addr, unlink...)
			if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "the exact time") {
				t.Errorf("%+v", got)
			}
			shop.want(cli.ExitDenied, "anna@example.com research")
			shop.want(cli.ExitDenied, "1001 research")

			// The exact time shows that the objection is the next owner's.
			shop.record("invalidate anna@example.com --all --at 2026-03-01T09:00")
			shop.record("unlink anna@example.com --at 2026-03-01T09:00")
			shop.want(cli.ExitDenied, "anna@example.com offers/email")
			shop.want(cli.ExitDenied, "anna@example.com research")
		})
	}
}

// TestUnlinkKeepsLinkOfItsDay moves an address to another customer, who then objects.
func TestUnlinkKeepsLinkOfItsDay(t *testing.T) {
	t.Parallel()
	shop := startGivenUpShop(t)

	shop.record("unlink anna@example.com --at 2026-03-01")
	shop.record("link anna@example.com 1002 --at 2026-03-01T09:00")
	shop.record("object 1002 research")

	shop.want(cli.ExitDenied, "anna@example.com research")
}
