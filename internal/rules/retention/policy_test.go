package retention

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

func TestCheckPolicy(t *testing.T) {
	const (
		accepted = ""
		basis    = "news/email can't use a basis other than consent"
		fortyish = "bases: [consent], expires_after: 39d, forget_after: 39d"
		long     = "bases: [consent], expires_after: 60d, forget_after: 60d"
		endless  = "forget_after: none, expires_after: none"
		renamed  = "direct_marketing: true, channels: {mail: }"
		withSMS  = "direct_marketing: true, channels: {email: , sms: {" + endless + "}}"
	)
	news := func(settings ...string) []string { return []string{purpose("news", settings...)} }
	consented, refused := grant("news/email", 10), refusal("news/email", 10)

	for _, c := range []struct {
		name    string
		deleted event.Event // deleted on day 50
		next    []string
		want    string
	}{
		{"unchanged", refused, news(forgets, byMail), accepted},
		{"removed", refused, []string{purpose("other", "bases: [consent]")}, accepted},
		{"added basis", refused, news(customers, byMail), basis},
		{"added basis after a consent", consented, news(customers, byMail), basis},
		{"no key", refused, news("bases: [consent], expires_after: 30d", byMail), accepted},
		{"no key, long", refused, news("bases: [consent], expires_after: 1y", byMail), "revive"},
		{"no expiry", refused, news("bases: [consent]", byMail), "needs expires_after"},
		{"longer, but expired", refused, news(fortyish, byMail), accepted},
		{"longer", refused, news(long, byMail), "expires_after on or after 2025-03-28"},
		{
			"only a longer forget_after", refused,
			news("bases: [consent], expires_after: 30d, forget_after: 100y", byMail), accepted,
		},
		{"no proof", refused, news(forgets, byMail, "proof_required: false"), "to require proof"},
		{"no proof after a consent", consented, news(forgets, byMail, "proof_required: false"), accepted},
		{"tcf", refusal("news/email", 10, ofPurpose), news(forgets, "tcf: [1]"), "can't have tcf"},
		{"double opt-in", consented, news(forgets, byMail, "double_opt_in: true"), "double_opt_in"},
		{"single use", consented, news(forgets, byMail, "once: true"), "once"},
		{"dormancy", consented, news(forgets, byMail, "dormant_after: 9d"), "dormant_after"},

		{"renamed", refused, news(forgets, renamed), accepted},
		{"renamed and longer", refused, news(long, renamed), "would revive consents to news/mail"},
		{"renamed with a basis", refused, news(customers, renamed), "news/mail can't use a basis"},
		{"new channel", refused, news(forgets, withSMS), accepted},
		{
			"new channel of a refused purpose", refusal("news/email", 10, ofPurpose),
			news(forgets, withSMS), "news/sms needs expires_after",
		},
		{
			"other advertising", refused,
			append(news(forgets, byMail), purpose("offers", customers, byMail)),
			"line 5: purposes.offers: offers/email can't use a basis other than consent",
		},
		{
			"other advertising after a consent", consented,
			append(news(forgets, byMail), purpose("offers", customers, byMail)), accepted,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			tenant := newTenant(t, news(forgets, byMail)...)
			state := afterDeleting(t, tenant, 50, c.deleted)

			next := withPolicy(t, tenant, c.next...)
			requireFault(t, state.CheckPolicy(next, []byte(document(c.next...)), tenant.Policy), c.want)
		})
	}
}

// requireFault checks that err is a *policy.Error that contains want, or nil if want is empty.
func requireFault(t *testing.T, err error, want string) {
	t.Helper()
	_, isFault := errors.AsType[*policy.Error](err)
	switch {
	case want == "" && err == nil:
	case want == "" || !isFault || !strings.Contains(err.Error(), want):
		t.Errorf("CheckPolicy() = %v, want a *policy.Error containing %q (nil if empty)", err, want)
	}
}

// Traces of deleted records remain after forget_after is removed, so an unsafe policy change can't
// be made in two steps.
func TestCheckPolicyAfterKeyIsRemoved(t *testing.T) {
	const keyless = "bases: [consent], expires_after: 30d"
	const contract = "bases: [contract], necessary_for_contract: true"
	tenant := newTenant(t, purpose("ads", forgets))
	state := afterDeleting(t, tenant, 50, refusal("ads", 10))
	tenant = withPolicy(t, tenant, purpose("ads", keyless))

	for settings, want := range map[string]string{
		keyless:                                "",
		forgets:                                "",
		keyless + ", proof_required: false":    "to require proof",
		"bases: [consent], expires_after: 60d": "would revive",
		"bases: [consent]":                     "needs expires_after",
		contract:                               "can't use a basis other than consent",
	} {
		next := withPolicy(t, tenant, purpose("ads", settings))
		requireFault(t, state.CheckPolicy(next, nil, tenant.Policy), want)
	}
}

// The date in the error must satisfy all traces, or the policy would be rejected again on that
// date.
func TestCheckPolicyNamesOneDate(t *testing.T) {
	tenant := newTenant(t, purpose("ads", forgets))
	state := afterDeleting(t, tenant, 50, grant("ads", 5)).
		Merge(afterDeleting(t, tenant, 50, refusal("ads", 10)))

	longer := purpose("ads", "bases: [consent], expires_after: 60d, forget_after: 60d")
	err := state.CheckPolicy(withPolicy(t, tenant, longer), nil, tenant.Policy)
	requireFault(t, err, "expires_after on or after 2025-03-28")
	if refused, ok := errors.AsType[*policy.Error](err); ok && len(refused.Faults) > 1 {
		t.Errorf("CheckPolicy() faults = %v, want exactly one", refused.Faults)
	}
}

// A restore may remove a trace's permission name from the tenant. The trace still applies, because
// the restore would have preserved the deleted opt-outs.
func TestCheckPolicyWithoutTheName(t *testing.T) {
	restored := newTenant(t, purpose("news", forgets, byMail))
	state := afterDeleting(t, new(*restored), 50, refusal("news/mail", 10))

	next := withPolicy(t, restored, purpose("news", customers, byMail))
	requireFault(t, state.CheckPolicy(next, nil, restored.Policy), "the records of news/mail")
}

// Setting the clock back must not block policy updates.
func TestCheckPolicyAfterClockIsSetBack(t *testing.T) {
	tenant := newTenant(t, purpose("ads", forgets))
	state := afterDeleting(t, tenant, 50, refusal("ads", 10))
	state.Clock = state.Clock.Advance(onDay(20))

	requireFault(t, state.CheckPolicy(tenant, nil, tenant.Policy), "")
	requireFault(t, state.CheckPolicy(tenant, nil, nil), "would revive")
}
