package checkcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const otherIDsPolicy = `
age_of_consent: 16
purposes:
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
  catalogue: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
  offers:
    bases: [consent, legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
    channels: {web: }
`

// newIDs returns two ids of a person for a subtest.
func newIDs(t *testing.T) (address, customer string) {
	t.Helper()
	_, name, _ := strings.Cut(t.Name(), "/")
	return name + "@example.com", "customer-" + name
}

// pseudonymOf returns the pseudonym that subject show prints.
func (x explainer) pseudonymOf(id string) string {
	x.Helper()
	return clitest.Decode[struct{ Pseudonym string }](x.T,
		clitest.Ask(x.T, x.addr, "subject", "show", id, "-o", "json").Stdout).Pseudonym
}

// TestExplainOtherIDs checks that a blocking event recorded under another id is explained with its
// own date and proof, never with the consent's.
func TestExplainOtherIDs(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	clitest.Must(t, x.addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", otherIDsPolicy))
	const letter = " on 1 May 2026, 10:00 UTC (paper, desk, letters/7).\n"
	for _, tt := range []struct{ name, no, permission, want string }{
		{"objection", "object ID --marketing --all", "newsletter/email",
			"DENY newsletter/email: the person objected to advertising at this address" + letter},
		{"withdrawal", "withdraw ID newsletter/email", "newsletter/email",
			"DENY newsletter/email: the person opted out" + letter},
		{"refusal", "refuse ID newsletter/email", "newsletter/email",
			"DENY newsletter/email: the person refused consent" + letter},
		{"suppression", "suppress ID", "newsletter/email",
			"DENY newsletter/email: the person was put on the suppression list" + letter},
		{"restriction", "restrict ID", "newsletter/email",
			"DENY newsletter/email: processing of the person's data was restricted" + letter},
		{"guardian", "set ID guardian_authorised=false", "newsletter/email",
			"DENY newsletter/email: the consent requires a guardian's authorization, which is " +
				"missing or was refused; attributes recorded" + letter},
		{"erasure", "erase ID", "newsletter/email", "DENY newsletter/email: the person was put on the " +
			"suppression list on 1 May 2026, 10:00 UTC.\n"},
		{"another basis denied", "withdraw ID offers/web", "offers/web",
			"DENY offers/web: the consent has no proof.\n"},
		{"another basis allowed", "set ID guardian_authorised=false", "catalogue/email",
			"ALLOW catalogue/email: the person is an existing customer, and similar goods are " +
				"advertised.\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			x := explainer{t, x.addr}
			id, other := newIDs(t)
			x.record("grant " + id + " newsletter/email catalogue/email --method web_form " +
				"--source checkout --proof forms/1 --at 2026-02-01")
			x.record("set " + id + " relationship=customer address_from_sale=true " +
				"opt_out_notice_given=true --proof sales/1 --at 2026-02-01")
			x.record("grant " + id + " offers/web --at 2026-06-01")
			no := strings.Replace(tt.no, "ID", other, 1) + " --at 2026-05-01T10:00:00Z"
			if tt.name != "erasure" {
				no += " --method paper --source desk --proof letters/7"
			}
			x.record(no)
			explain := func(under string, flags ...string) {
				t.Helper()
				args := append([]string{"check", id, tt.permission, "--explain", "--similar-goods"}, flags...)
				text := clitest.Ask(t, x.addr, args...).Stdout
				if !strings.HasPrefix(text, tt.want) || !strings.Contains(text, "ecorded under: "+under) {
					t.Errorf("check --explain %v = %q, want prefix %q and \"recorded under: %s\"",
						flags, text, tt.want, under)
				}
			}
			explain(other, "--also", other)
			x.record("link " + other + " " + id)
			explain("a linked id, pseudonym " + x.pseudonymOf(other))
			explain(other, "--also", other)
		})
	}
}

// TestExplainLatestOptOut checks that the explanation cites the latest opt-out if several ids have
// opted out.
func TestExplainLatestOptOut(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	x.record("suppress first --proof letters/1 --at 2026-05-01T10:00:00Z")
	x.record("suppress second --proof letters/2 --at 2026-06-01T10:00:00Z")
	for _, ids := range [][]string{{"first", "second"}, {"second", "first"}} {
		text := x.explain("newsletter/email", "--also", ids[0], "--also", ids[1])
		wantLines(t, text, "DENY newsletter/email", `on 1 Jun 2026, 10:00 UTC \(letters/2\)\.`)
		wantLines(t, text, "(Recorded under|Also denied by):", "under: second$", "by: first$")
	}
}

// TestCheckAtOtherIDs runs check --at for a time before links or events of linked ids were
// recorded.
func TestCheckAtOtherIDs(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	clitest.Must(t, x.addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", otherIDsPolicy))
	const object = "object CUSTOMER --marketing --all --proof letters/7 --at 2026-05-01T10:00:00Z"
	const link, unlink = "link CUSTOMER ADDRESS", "unlink ADDRESS"
	for _, tt := range []struct {
		name          string
		before, later []string
		want          []string // patterns for the hindsight lines
	}{
		{"opt-out under a linked id", []string{link}, []string{object}, []string{
			"In hindsight: DENY OBJECTED_MARKETING",
			"Recorded under .*: objected 2026-05-01T10:00:00Z, .*letters/7",
		}},
		{"link with an opt-out", []string{object}, []string{link}, []string{
			"In hindsight: DENY OBJECTED_MARKETING", "Recorded later: linked",
			"Recorded under .*: objected 2026-05-01T10:00:00Z, .*letters/7",
		}},
		{"link without an opt-out", nil, []string{link}, nil},
		{"a link that was taken back", []string{object}, []string{link, unlink + " CUSTOMER"}, nil},
		{"a link that ended", []string{object, link}, []string{unlink},
			[]string{"Recorded later: unlinked"}},
		{"retraction", []string{link, "suppress CUSTOMER"}, []string{"retract CUSTOMER"}, []string{
			"In hindsight: ALLOW CONSENT", "Recorded under .*: retracted",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			x := explainer{t, x.addr}
			id, other := newIDs(t)
			ids := strings.NewReplacer("ADDRESS", id, "CUSTOMER", other)
			x.record("grant " + id + " newsletter/email --method web_form --source checkout " +
				"--proof forms/1 --at 2026-02-01")
			for _, line := range tt.before {
				x.record(ids.Replace(line))
			}
			at := time.Now()
			for time.Since(at) < 2*time.Millisecond { // let the clock advance
				time.Sleep(time.Millisecond)
			}
			for _, line := range tt.later {
				if strings.HasPrefix(line, "retract") {
					line += " " + x.newest(other) + " --reason mistake --author desk"
				}
				x.record(ids.Replace(line))
			}
			for _, flag := range []string{"--explain", "--explain=false"} {
				text := clitest.Ask(t, x.addr, "check", id, "newsletter/email", "--at",
					cli.TimeText(at), flag).Stdout
				wantLines(t, text, "(In hindsight|Recorded later|Recorded under a linked id, .*):",
					tt.want...)
			}
		})
	}
}

// newest returns the identifier of a subject's latest event, for use in a retraction.
func (x explainer) newest(id string) string {
	x.Helper()
	lines := strings.Fields(clitest.Ask(x.T, x.addr, "subject", "history", id).Stdout)
	return lines[len(lines)-1]
}

// TestExplainLinkedConsent checks the explanation when an email address is denied but a linked
// customer number has a consent for the same permission.
func TestExplainLinkedConsent(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	clitest.Must(t, x.addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", otherIDsPolicy))
	const permission, pattern = "newsletter/email", ".*llowed under"
	const form = " " + permission + " --method web_form --source checkout --at 2026-02-01 --proof "
	x.record("grant customer-1001" + form + "forms/1")
	x.record("link customer-1001 bea@example.com --at 2026-03-01")
	pseudonym := x.pseudonymOf("customer-1001")

	wantLines(t, x.explain(permission), "DENY", "never asked")
	wantLines(t, x.explain(permission), pattern,
		`^  Allowed under a linked id \(pseudonym `+pseudonym+", reason CONSENT")
	wantLines(t, x.explain(permission, "--at", "2026-04-01"), pattern,
		`In hindsight, allowed under a linked id \(pseudonym `+pseudonym)
	wantLines(t, x.explain(permission, "--at", "2026-01-01"), pattern)
	if text := x.explain(permission, "-o", "json"); !strings.Contains(text, pseudonym) {
		t.Errorf("check --explain -o json = %s, want the linked id's pseudonym %s", text, pseudonym)
	}

	// An ALLOW isn't misleading, so its explanation omits the linked id.
	x.record("grant bea@example.com" + form + "forms/2")
	wantLines(t, x.explain(permission), pattern)
}
