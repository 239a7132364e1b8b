package clustercmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli/checkcmd"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

// upgradePolicy uses only features that release 0.1.0 supports.
const upgradePolicy = `
purposes:
  newsletter: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: {}}}
  games: {direct_marketing: false, bases: [consent]}
  advice:
    direct_marketing: false
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
    relationships: [customer]
  orders: {direct_marketing: false, bases: [contract], necessary_for_contract: true}
`

// upgradeCase lists events to record with an older release, and the expected decisions before and
// after the upgrade.
type upgradeCase struct {
	name, permission string
	events           []string
	first, second    string // decision by release; empty if it rejects an event
	now              string
}

const (
	upgradeForm     = " --method web_form --source shop --notice-version 1 --proof forms/1"
	upgradeCustomer = "set SUBJECT relationship=customer address_from_sale=true " +
		"opt_out_notice_given=true"
)

// upgradeCases covers the decision changes listed in CHANGELOG.md, and decisions that must not
// change.
var upgradeCases = []upgradeCase{
	{"consented", "games", []string{"grant SUBJECT games" + upgradeForm}, "ALLOW", "ALLOW", "ALLOW"},
	{"withdrawn", "games",
		[]string{"grant SUBJECT games" + upgradeForm, "withdraw SUBJECT games"},
		"DENY", "DENY", "DENY"},
	{"withdrawn, and a new form", "games",
		[]string{"grant SUBJECT games" + upgradeForm, "withdraw SUBJECT games",
			"grant SUBJECT games" + upgradeForm + "1"}, "ALLOW", "ALLOW", "ALLOW"},
	{"withdrawn, and the same form again", "games",
		[]string{"grant SUBJECT games" + upgradeForm, "withdraw SUBJECT games",
			"grant SUBJECT games" + upgradeForm}, "ALLOW", "ALLOW", "DENY"},
	{"a customer", "newsletter/email", []string{upgradeCustomer}, "ALLOW", "ALLOW", "ALLOW"},
	{"a customer who wants a pause", "newsletter/email",
		[]string{upgradeCustomer,
			"grant SUBJECT newsletter/email valid_from=2199-01-01" + upgradeForm},
		"DENY", "ALLOW", "DENY"},
	{"a consent with an end, where none is needed", "advice",
		[]string{upgradeCustomer,
			"grant SUBJECT advice expires_at=2026-02-01 --at 2026-01-01" + upgradeForm},
		"ALLOW", "ALLOW", "DENY"},
	{"a customer again after an erasure", "advice",
		[]string{"erase SUBJECT", upgradeCustomer}, "ALLOW", "ALLOW", "DENY"},
	{"a contract after an erasure", "orders",
		[]string{"erase SUBJECT", "set SUBJECT contract_active=true"}, "ALLOW", "ALLOW", "ALLOW"},
	{"an adult under guardianship", "games",
		[]string{"set SUBJECT birth_date=1948-05-04 guardian_authorised=false",
			"grant SUBJECT games" + upgradeForm}, "ALLOW", "ALLOW", "DENY"},
	{"a child, authorised before the consent and again", "games",
		[]string{"set SUBJECT birth_date=2014-05-04 guardian_authorised=true",
			"grant SUBJECT games" + upgradeForm, "set SUBJECT guardian_authorised=true"},
		"ALLOW", "ALLOW", "DENY"},
	{"the erasure of a linked id", "orders",
		[]string{"set SUBJECT contract_active=true", "link SUBJECT old.SUBJECT",
			"erase old.SUBJECT"}, "", "DENY", "ALLOW"},
}

// TestAnswersAfterAnUpgrade upgrades the data of older releases and checks the decisions before and
// after.
func TestAnswersAfterAnUpgrade(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	for _, version := range []string{"0.1.0", "0.2.0"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			release := clitest.Release(version)
			m := release.NewCluster(t).Add(t, "--bootstrap-expect", "1")
			m.Start(t)
			clitest.Must(t, m.Addr, "policy", "apply",
				clitest.WriteFile(t, "policy.yaml", upgradePolicy))
			var cases []upgradeCase
			for i, tt := range upgradeCases {
				before := map[string]string{"0.1.0": tt.first, "0.2.0": tt.second}[version]
				if before == "" {
					continue
				}
				subject := fmt.Sprintf("subject-%d", i)
				for _, event := range tt.events {
					args := strings.Fields(strings.ReplaceAll(event, "SUBJECT", subject))
					clitest.Must(t, m.Addr, slices.Concat([]string{"record"}, args)...)
				}
				if got := upgradeDecision(t, m.Addr, subject, tt.permission); got != before {
					t.Errorf("%s: decision of %s = %s, want %s",
						tt.name, version, got, before)
				}
				cases = append(cases, tt)
				cases[len(cases)-1].events = []string{subject}
			}
			m.Stop(t)
			m.Program = clitest.Plain
			m.Start(t)
			for _, tt := range cases {
				testwait.For(t, tt.now+" for "+tt.name, func() bool {
					return upgradeDecision(t, m.Addr, tt.events[0], tt.permission) == tt.now
				})
			}
		})
	}
}

func upgradeDecision(t *testing.T, addr, subject, permission string) string {
	t.Helper()
	out := clitest.Decode[checkcmd.Output](t, clitest.Ask(t, addr, "check", subject, permission,
		"--similar-goods", "--fully-consistent", "-o", "json").Stdout)
	if len(out.Decisions) != 1 || out.Decisions[0].Decision == nil {
		t.Fatalf("check %s %s = %+v, want 1 decision", subject, permission, out)
	}
	return *out.Decisions[0].Decision
}
