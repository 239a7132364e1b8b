package importtablecmd

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/backoffice/consenttable"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestEveryReasonIsClassified(t *testing.T) {
	classes := map[string]verdict{"UNSPECIFIED": disagrees}
	for class, names := range map[verdict]string{
		agrees: "WITHDRAWN REFUSED OBJECTED",
		unverified: `ERASED SUPPRESSED RESTRICTED OBJECTED_MARKETING UNDELIVERABLE SIGNAL_REFUSED
			SIGNAL_OBJECTED SIGNAL_INVALID`,
		disagrees: `CONSENT EXISTING_CUSTOMER LEGITIMATE_INTEREST PRESUMED_CONSENT CONTRACT
			LEGAL_OBLIGATION VITAL_INTEREST PUBLIC_TASK
			SPECIAL_CATEGORY AUTOMATED_DECISION TERMINAL_CONSENT_REQUIRED MINOR_NO_GUARDIAN
			MINOR_PROTECTED CHANNEL_CONSENT_REQUIRED EXISTING_CUSTOMER_CONDITIONS
			INTEREST_UNDOCUMENTED NO_RELATIONSHIP NO_CONSENT PENDING INVALIDATED UNPROVEN
			UNCONFIRMED NOT_YET_VALID EXPIRED DORMANT NOTICE_OUTDATED NO_CONTRACT NO_BASIS UNCLASSIFIED`,
	} {
		for name := range strings.FieldsSeq(names) {
			classes[name] = class
		}
	}

	var p policy.Permission
	p.Bases = []consent.Basis{consent.BasisConsent}
	for number, name := range consentv1.Reason_name {
		want, isListed := classes[strings.TrimPrefix(name, "REASON_")]
		if !isListed {
			t.Errorf("%s is unclassified: list it here, and in hidesOptOut if its rule precedes "+
				"ruleWithdrawn", name)
		}
		if got := judgeNo(&p, consent.Reason(number), 0); got != want {
			t.Errorf("judgeNo(%s) = %d, want %d", name, got, want)
		}
	}
}

func TestVerdictsByAge(t *testing.T) {
	pol, err := rules.ParsePolicy([]byte(`tcf: {publisher: true}
purposes:
  endless: {bases: [consent]}
  expiring: {bases: [consent], expires_after: 30d}
  deleting: {bases: [consent], expires_after: 30d, forget_after: 60d}
  banner: {bases: [consent], expires_after: 30d, forget_after: 60d, tcf: [1]}`))
	if err != nil {
		t.Fatal(err)
	}

	const day = consent.Time(24 * 60 * 60 * 1000)
	const now = 20_000 * day
	yes := consenttable.Latest{Answer: consenttable.Yes}
	no := consenttable.Latest{Answer: consenttable.No}
	undated := consenttable.Latest{Answer: consenttable.Yes, IsUndated: true}
	ended := consenttable.Latest{Answer: consenttable.Yes, Expires: now}

	for name, tt := range map[string]struct {
		permission string
		latest     consenttable.Latest
		days       consent.Time
		reason     consent.Reason
		want       verdict
	}{
		"old yes":             {"expiring", yes, 30, consent.ReasonExpired, expired},
		"lost renewal":        {"expiring", yes, 29, consent.ReasonExpired, disagrees},
		"updated row":         {"expiring", undated, 1, consent.ReasonExpired, expired},
		"lost undated yes":    {"expiring", undated, 1, consent.ReasonNoConsent, disagrees},
		"renewed since":       {"expiring", yes, 30, consent.ReasonConsent, agrees},
		"withdrawn since":     {"deleting", yes, 90, consent.ReasonWithdrawn, disagrees},
		"lost old yes":        {"expiring", yes, 90, consent.ReasonNoConsent, disagrees},
		"ended elsewhere":     {"endless", yes, 90, consent.ReasonExpired, disagrees},
		"deleted yes":         {"deleting", yes, 60, consent.ReasonNoConsent, expired},
		"yes before deletion": {"deleting", yes, 59, consent.ReasonNoConsent, disagrees},

		"deleted no":         {"deleting", no, 60, consent.ReasonNoConsent, unverified},
		"no before deletion": {"deleting", no, 59, consent.ReasonNoConsent, disagrees},
		"kept no":            {"deleting", no, 60, consent.ReasonWithdrawn, agrees},
		"allowed old no":     {"deleting", no, 60, consent.ReasonConsent, disagrees},
		"tcf keeps every no": {"banner", no, 900, consent.ReasonNoConsent, disagrees},

		"end date":      {"endless", ended, 9, consent.ReasonExpired, agrees},
		"lost end date": {"endless", ended, 9, consent.ReasonNoConsent, disagrees},
	} {
		tt.latest.At = now - tt.days*day
		_, got := judge(pol.Permission(tt.permission), &tt.latest, tt.reason, now)
		if got != tt.want {
			t.Errorf("judge(%s) = %d, want %d", name, got, tt.want)
		}
	}
}
