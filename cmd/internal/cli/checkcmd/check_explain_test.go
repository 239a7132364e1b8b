package checkcmd

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/clitest"
)

// explainer is a test helper that records events and runs check --explain.
type explainer struct {
	*testing.T
	addr string
}

func (x explainer) record(line string) {
	x.Helper()
	clitest.Must(x.T, x.addr, append([]string{"record"}, strings.Fields(line)...)...)
}

// explain returns the explanation of one permission.
func (x explainer) explain(permission string, flags ...string) string {
	x.Helper()
	args := append([]string{"check", "bea@example.com", permission, "--explain"}, flags...)
	return clitest.Ask(x.T, x.addr, args...).Stdout
}

// wantLines checks the lines of an explanation that match a pattern.
func wantLines(t *testing.T, text, pattern string, want ...string) {
	t.Helper()
	lines := regexp.MustCompile("(?m)^ *"+pattern+".*$").FindAllString(text, -1)
	for i := range want {
		if i < len(lines) && !regexp.MustCompile(want[i]).MatchString(lines[i]) {
			t.Errorf("explanation line = %q, want a match for %q", lines[i], want[i])
		}
	}
	if len(lines) != len(want) {
		t.Errorf("got %d lines matching %q, want %d:\n%s", len(lines), pattern, len(want), text)
	}
}

// TestExplainSharedProof records two consents with the same proof. The second consent takes the
// timestamp of the first, but has its own event and confirmation.
func TestExplainSharedProof(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	const form = " --method web_form --source checkout --proof forms/9000 --notice-version 3"
	x.record("grant bea@example.com recommendations/web" + form)
	x.record("grant bea@example.com newsletter/email" + form)
	x.record("confirm bea@example.com newsletter/email --method email --proof clicks/1")
	wantLines(t, x.explain("newsletter/email", "--steps"), "Event:",
		"GRANTED newsletter/email at .* reference=forms/9000",
		"CONFIRMED newsletter/email at .* reference=clicks/1")
	wantLines(t, x.explain("recommendations/web", "--steps"), "Event:", "GRANTED recommendations/web at ")
}

// TestExplainRecordedFacts checks that a decision based on attributes is explained by the latest
// event that set each attribute.
func TestExplainRecordedFacts(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	x.record("set bea@example.com relationship=none --at 2026-07-01")
	x.record("set bea@example.com relationship=customer --at 2026-07-02")
	x.record("set bea@example.com address_from_sale=true opt_out_notice_given=true --at 2026-07-03")
	x.record("set bea@example.com contract_active=true --at 2026-07-04")
	const customer = "ATTRIBUTES_SET at 2026-07-02.* relationship=CUSTOMER"
	wantLines(t, x.explain("newsletter/email", "--similar-goods", "--steps"), "Event:",
		customer, "ATTRIBUTES_SET .*2026-07-03.* address_from_sale=true")
	wantLines(t, x.explain("newsletter/post", "--steps"), "Event:", customer)
	wantLines(t, x.explain("crm_storage", "--steps"), "Event:", "2026-07-04.* contract_active=true")
}

// TestExplainSentence checks that the first line gives the reason with its date, source and proof.
// Other failed conditions are printed only with --steps.
func TestExplainSentence(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	const form = " --method web_form --source footer --proof forms/17"

	// Consent to recommendations expires, so use a date relative to now.
	day := time.Now().AddDate(0, -1, 0)
	when := " --at " + day.Format(time.DateOnly) + "T12:00:00Z"
	noon := day.Format("2 Jan 2006") + ", 12:00 UTC "

	for _, tt := range []struct{ event, permission, want string }{
		{"withdraw bea@example.com newsletter/email" + form, "newsletter/email",
			"DENY newsletter/email: the person opted out on " + noon +
				"(web form, footer, forms/17)."},
		{"set bea@example.com relationship=customer", "newsletter/email",
			"DENY newsletter/email: the person opted out on " + noon +
				"(web form, footer, forms/17)."},
		{"grant bea@example.com newsletter/phone --notice-version 3" + form, "newsletter/phone",
			"ALLOW newsletter/phone: the person consented on " + noon +
				"(web form, footer, forms/17)."},
		{"grant bea@example.com recommendations/web --notice-version 1" + form, "recommendations/web",
			"DENY recommendations/web: the consent of " + noon +
				"(web form, footer, forms/17) was " +
				"given under an outdated notice."},
	} {
		x.record(tt.event + when)
		text := x.explain(tt.permission)
		if got, _, _ := strings.Cut(text, "\n"); got != tt.want {
			t.Error(cmp.Diff(tt.want, got))
		}
		wantLines(t, text, "EXISTING_CUSTOMER_CONDITIONS")
	}
	wantLines(t, x.explain("newsletter/email", "--steps"), "EXISTING_CUSTOMER_CONDITIONS",
		`\(basis existing_customer\): `)
}

// TestExplainAdvice checks that the warning against sending a consent request appears only for
// channels that deliver messages.
func TestExplainAdvice(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	for permission, end := range map[string]string{
		"recommendations/web": "an allowed channel.$",
		"recommendations/app": "an allowed channel.$",
		"newsletter/phone":    "Don't send the consent request over this channel.$",
	} {
		wantLines(t, x.explain(permission), "What to do: Ask for consent", end)
	}

	clitest.Must(t, x.addr, "policy", "apply",
		clitest.WriteFile(t, "policy.yaml", "purposes: {statistics: {bases: [consent]}}"))
	wantLines(t, x.explain("statistics"), "What to do: Ask for consent", "an allowed channel.$")
}

// TestExplainWhenToAsk checks that the table and JSON outputs show when a person may be asked for
// consent again.
func TestExplainWhenToAsk(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	clitest.Must(t, x.addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `purposes:
  newsletter: {direct_marketing: true, bases: [consent], ask_again_after: 90d, channels: {email: }}`))
	const line = "You may ask for consent on your website, app or premises: "
	wantLines(t, x.explain("newsletter/email"), line, "now$")
	x.record("refuse bea@example.com newsletter/email")
	wantLines(t, x.explain("newsletter/email"), line, `from \d{4}-\d\d-\d\dT`)
	reply := clitest.Ask(t, x.addr, "check", "bea@example.com", "newsletter/email", "-o",
		"json").Stdout
	wantLines(t, reply, `"may_ask_from"`, `: "\d{4}-`)
}

// TestExplainOtherRefusal checks the explanation of a denial caused by a refusal of other email
// advertising.
func TestExplainOtherRefusal(t *testing.T) {
	t.Parallel()
	x := explainer{t, clitest.ShareServer(t)}
	clitest.Must(t, x.addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `purposes:
  newsletter:
    direct_marketing: true
    channels: {email: {bases: [consent]}}
  invitations:
    direct_marketing: true
    channels: {email: {bases: [consent, existing_customer]}}
  receipts:
    direct_marketing: false
    channels: {email: {bases: [consent]}}
`))
	x.record("refuse bea@example.com newsletter/email --proof letters/1")
	x.record("refuse bea@example.com receipts/email --proof letters/2")
	text := x.explain("invitations/email", "--steps")
	wantLines(t, text, "DENY invitations/email: the person was never asked for consent, and refused "+
		"other advertising to this address on .*letters/1", "")
	wantLines(t, text, "Event:", "REFUSED newsletter/email at .* reference=letters/1")
}
