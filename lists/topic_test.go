package lists

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

const topicPolicy = `purposes:
  recommendations: {bases: [consent], profiling_for_marketing: true, terminal_equipment: true}
  ads:
    {bases: [consent], direct_marketing: true, profiling_for_marketing: true, gpc: objection}
  picks: {bases: [consent], channels: {web: }}
  mobile_ads: {bases: [consent], terminal_equipment: true}
  analytics: {bases: [consent]}
  offers: {bases: [consent], direct_marketing: true}
  newsletter: {bases: [consent], direct_marketing: true}
  digest: {bases: [consent], direct_marketing: true, channels: {email: }}
`

// topicOptions returns the options for a table of user ids, with the test's policy.
func topicOptions(t *testing.T, permission string) Options {
	t.Helper()
	pol := must[*policy.Policy](t)(rules.ParsePolicy([]byte(topicPolicy)))
	return Options{Format: Auto, Permission: permission, Policy: pol, Column: "user_id"}
}

// besideConsent returns a one-row table with a consent and the given extra column and cell.
func besideConsent(column, cell string) string {
	return "user_id,consent,updated_at," + column + "\nu1,true,2026-01-05," + cell + "\n"
}

func TestMessageColumnsAreIgnored(t *testing.T) {
	cells := [][2]string{
		{"sms_opt_out", "true"}, {"do_not_call", "1"}, {"email_unsubscribed", "yes"},
		{"push_blocked", "true"}, {"email_opt_in", "false"}, {"newsletter", "no"},
		{"emailUnsubscribedAt", "2026-01-02"}, {"sms_status", "unsubscribed"},
		{"customer_email_status", "bounced"}, {"Keine Anrufe", "ja"}, {"email_bounced", "true"},
		{"newsletter_consent_expires", "2020-01-01"}, {"email_confirmed", "false"},
	}
	for _, permission := range []string{"recommendations", "ads", "picks/web"} {
		for _, columns := range []map[string]string{nil, {"granted_at": "updated_at"}} {
			o := topicOptions(t, permission)
			if o.Columns = columns; columns != nil {
				o.Format = CSV
			}

			for _, c := range cells {
				name := permission + ", " + string(o.Format) + ", " + c[0]
				equal(t, name, outcomes(t, o, besideConsent(c[0], c[1])), "agreed")
			}
			const table = "user_id,consent,updated_at,email_opt_in\n" +
				"u1,,2026-01-05,true\nu2,false,2026-01-05,true\n"
			equal(t, permission+" beside an opt-in", outcomes(t, o, table), "nothing no")
		}
	}
}

func TestColumnsBesideConsent(t *testing.T) {
	const question = reasonUnknownStatus
	for _, tt := range []struct{ permission, column, cell, declared, want string }{
		{"recommendations", "plan_status", "inactive", "", question},
		{"recommendations", "plan_status", "inactive", "nothing", "agreed"},
		{"recommendations", "account_status", "inactive", "", "agreed"},
		{"recommendations", "order_status", "cancelled", "", question},
		{"recommendations", "order_status", "cancelled", "nothing", "agreed"},
		{"recommendations", "consent_status", "inactive", "", question},
		{"recommendations", "subscription_status", "cancelled", "", question},
		{"recommendations", "accepts_marketing", "false", "", question},
		{"recommendations", "unsubscribed", "true", "", question},
		{"recommendations", "unsubscribed", "false", "", "agreed"},
		{"recommendations", "bounced", "true", "", question},
		{"recommendations", "analytics_status", "withdrawn", "", question},
		{"recommendations", "analytics_status", "withdrawn", "nothing", "agreed"},
		{"recommendations", "notes", "no calls", "", "agreed"},
		{"recommendations", "status", "bounced", "", question},
		{"recommendations", "opted_out_by_phone", "true", "", question},
		{"recommendations", "mobile_tracking_opt_out", "true", "", question},

		{"recommendations", "status", "withdrawn", "", "no"},
		{"recommendations", "account_status", "opted out", "nothing", "no"},
		{"recommendations", "consent_status", "denied", "", "no"},
		{"recommendations", "opt_out", "true", "", "no"},
		{"recommendations", "revoked_at", "2026-01-05", "", "no"},
		{"recommendations", "marketing_objection", "true", "", "objected"},
		{"recommendations", "sms_opt_out", "true", "denial", "no"},
		{"recommendations", "email_opt_in", "false", "consent", "no"},
		{"recommendations", "tracking", "inactive", "consent", "no"},

		// The policy doesn't specify whether these purposes send messages.
		{"analytics", "email_unsubscribed", "true", "", question},
		{"offers", "email_unsubscribed", "true", "", question},
		{"offers", "unsubscribed", "true", "", "no"},
		{"offers", "email_opt_in", "true", "", question},
		{"offers", "email_unsubscribed", "true", "nothing", "agreed"},
		{"mobile_ads", "mobile_opt_out", "true", "", question},

		{"newsletter", "email_unsubscribed", "true", "", "no"},
		{"newsletter", "status", "bounced", "", "bounced"},
		{"newsletter", "sms_opt_out", "true", "", question},
		{"digest/email", "plan_status", "inactive", "", "no"},
	} {
		o := topicOptions(t, tt.permission)
		if tt.declared != "" {
			o.ColumnMeanings = map[string]string{tt.column: tt.declared}
		}
		name := strings.Join([]string{tt.permission, tt.column, tt.cell, tt.declared}, " ")
		equal(t, name, outcomes(t, o, besideConsent(tt.column, tt.cell)), tt.want)
	}
}

func TestMessageColumnsWithoutPolicy(t *testing.T) {
	for permission, want := range map[string]string{
		"recommendations": reasonUnknownStatus, "ads/eu": "no:email+" + reasonUnknownStatus,
		"newsletter": "no", "offers/mail": "no+no:email", "newsletter/brand_b": "no+no:email",
	} {
		o := Options{Format: Auto, Permission: permission, Column: "user_id"}
		got := outcomes(t, o, besideConsent("email_unsubscribed", "true"))
		equal(t, permission, got, want)
	}
}

func TestDeclaredStatusAndAnswersApply(t *testing.T) {
	o := topicOptions(t, "recommendations")
	o.Statuses = map[string]string{"inactive": "unsubscribed"}
	equal(t, "status", outcomes(t, o, besideConsent("account_status", "inactive")), "no")

	o.Answers = &Answers{}
	table := besideConsent("email_ok", "false")
	r := openList(t, o, writeList(t, "list.csv", table))
	o.Answers.Set(r, Question{Column: "email_ok", Value: "false"}, WantsNoMail)
	equal(t, "answer", outcomes(t, o, table), "no")
}

// TestOnlyAnswerIsAboutMail checks that an email opt-in column isn't ignored if it is the only
// yes/no column. Otherwise the mapping would turn every row into a consent.
func TestOnlyAnswerIsAboutMail(t *testing.T) {
	o := topicOptions(t, "recommendations")
	o.Format, o.Columns = CSV, map[string]string{"granted_at": "updated_at"}
	got := outcomes(t, o, "user_id,email_opt_in,updated_at\nu1,false,2026-01-05\n")
	equal(t, "outcome", got, reasonUnknownStatus)
}

func TestFileNamesOfDataTables(t *testing.T) {
	for name, want := range map[string]string{
		"inactive.csv": reasonUnknownStatus, "email_unsubscribed.csv": reasonUnknownStatus,
		"withdrawn.csv": "no",
	} {
		path := writeList(t, name, "user_id,consent,updated_at\nu1,,2026-01-05\n")
		equal(t, name, outcomesOf(t, openList(t, topicOptions(t, "recommendations"), path)), want)
	}
}

func TestPurposeColumnRejectsAllRows(t *testing.T) {
	for _, tt := range []struct {
		permission, column, values string
		want                       bool
	}{
		{"recommendations", "purpose", "recommendations analytics", true},
		{"recommendations", "category", "Analytics chat chat", true},
		{"recommendations", "name", "ads digest/email", true},
		{"recommendations", "purpose", "recommendations not_in_the_policy", true},
		{"recommendations", "purpose", "personalization statistics", true},
		{"analytics", "purpose", "ads", true},
		{"newsletter", "purpose", "newsletter ads", true},
		{"recommendations", "purpose", "recommendations", false},
		{"recommendations", "consent_source", "newsletter", false},
		{"recommendations", "department", "analytics sales legal", false},
		{"digest/email", "purpose", "digest ads", false},
	} {
		table := "user_id,consent,updated_at," + tt.column + "\n"
		for value := range strings.FieldsSeq(tt.values) {
			table += "u1,false,2026-01-05," + value + "\n"
		}

		for _, declared := range []map[string]string{nil, {tt.column: "nothing"}} {
			o := topicOptions(t, tt.permission)
			o.ColumnMeanings = declared
			r := openList(t, o, writeList(t, "list.csv", table))

			name := tt.permission + " with " + tt.column + ": " + tt.values
			equal(t, name+" is unclear", r.Unclear() != nil, tt.want)
			for _, row := range readAll(t, r) {
				equal(t, name+" has events", len(row.Events) > 0, !tt.want)
			}
		}
	}
}

func TestGeneralMarketingColumns(t *testing.T) {
	for _, tt := range []struct{ header, row, want string }{
		{"marketing_opt_out", "true", "no"},
		{"marketing_opt_out", "false", "nothing"},
		{"marketing_opt_out_at", "2026-01-02", "no"},
		{"marketing_unsubscribed", "true", "no"},
		{"do_not_contact", "1", "objected"},
		{"accepts_marketing", "false", "no"},
		{"accepts_marketing", "true", "nothing"},
		{"accepts_marketing", "maybe", reasonUnknownStatus},
		{"marketing_status", "unsubscribed", "no"},
		{"marketing_status", "subscribed", "nothing"},
		{"marketing_consent_at", "2026-01-02", "nothing"},
		{"marketing_status,status", "subscribed,active", reasonUnknownStatus},
		{"marketing_opt_out,created_at", "false,2026-01-02", "nothing"},
		{"accepts_marketing,consent", "true,true", "agreed"},
		{"accepts_marketing,consent", "false,true", "no"},
		{"accepts_marketing,consent_date", "true,2026-01-02", "nothing"},
		{"accepts_marketing,consent_date", ",2026-01-02", "agreed"},
		{"marketing_opt_out,consent_date", "false,2026-01-02", "agreed"},
	} {
		for _, permission := range []string{"ads", "offers"} {
			table := "user_id,updated_at," + tt.header + "\nu1,2026-01-05," + tt.row + "\n"
			got := outcomes(t, topicOptions(t, permission), table)
			equal(t, permission+": "+table, got, tt.want)
		}
	}

	o := topicOptions(t, "ads")
	o.Format, o.Columns = CSV, map[string]string{"granted_at": "updated_at"}
	const table = "user_id,accepts_marketing,updated_at\nu1,true,2026-01-05\nu2,false,2026-01-05\n"
	equal(t, "with a mapped time", outcomes(t, o, table), "nothing no")
}
