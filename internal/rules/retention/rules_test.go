package retention

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

func TestExpired(t *testing.T) {
	const (
		long = "bases: [consent], expires_after: 30d, forget_after: 90d"
		// lived is the time after which every consent from day 0 has expired, allowing for clock
		// skew.
		lived = 30*day + event.MaxClockSkew
	)
	type events = []event.Event
	ads := func(settings ...string) []string {
		return []string{purpose("ads", append(settings, forgets)...)}
	}

	for _, c := range []struct {
		name     string
		purposes []string
		events   events
		stays    consent.Time // retention time, counted from day 0
	}{
		{"consent", ads(), events{grant("ads", 0)}, lived},
		{"refusal", ads(), events{refusal("ads", 0)}, lived},
		{"request", ads(), events{eventOn(event.Requested, "ads", 0)}, lived},
		{"last event", ads(), events{grant("ads", 0), refusal("ads", 7)}, 7*day + lived},
		{"longer forget_after", []string{purpose("ads", long)}, events{grant("ads", 0)}, 90 * day},
		{
			"longest of two permissions", append(ads(), purpose("stats", long)),
			events{grant("ads", 0), refusal("stats", 0)}, 90 * day,
		},
		{"other permission", append(ads(), purpose("stats", long)), events{grant("ads", 0)}, lived},
		{"ask_again_after", ads("ask_again_after: 60d"), events{refusal("ads", 0)}, 60 * day},
		{"keep_proof_for", ads("keep_proof_for: 70d"), events{grant("ads", 0)}, 70 * day},
		{
			"proof of calls", ads("direct_marketing: true, channels: {phone: }"),
			events{grant("ads/phone", 0)}, 5 * 366 * day,
		},
		{
			"calls without kept proof",
			ads("direct_marketing: true, keep_proof_for: none, channels: {phone: }"),
			events{grant("ads/phone", 0)}, lived,
		},

		{"no key", []string{purpose("ads", "bases: [consent]")}, events{grant("ads", 0)}, never},
		{
			"permission without the key", append(ads(), purpose("stats", "bases: [consent]")),
			events{grant("ads", 0), grant("stats", 0)}, never,
		},
		{"undeclared name", ads(), events{refusal("stats", 0)}, never},
		{"objection", ads(), events{eventOn(event.Objected, "ads", 0)}, never},
		{"own end date", ads(), events{grant("ads", 0, endsSoon)}, never},

		{"consent with tcf", ads("tcf: [1]"), events{grant("ads", 0)}, lived},
		{"refusal with tcf", ads("tcf: [1]"), events{refusal("ads", 0)}, never},
		{
			"TC string", ads("tcf: [1]"), events{grant("ads", 0, fromString)},
			grant("ads", 0, fromString).Terms.ExpiresAt - start,
		},
		{"consent without proof", ads("proof_required: false"), events{grant("ads", 0)}, lived},
		{"refusal without proof", ads("proof_required: false"), events{refusal("ads", 0)}, never},
		{"double opt-in", ads(byMail, "double_opt_in: true"), events{grant("ads/email", 0)}, never},
		{"single use", ads("once: true"), events{grant("ads", 0)}, never},
		{"dormancy", ads("dormant_after: 10d"), events{grant("ads", 0)}, never},

		{"purpose", ads(byMail), events{refusal("ads/email", 0, ofPurpose)}, lived},
		{
			"purpose with a channel without the key",
			ads("direct_marketing: true, channels: {email: , sms: {forget_after: none}}"),
			events{refusal("ads/email", 0, ofPurpose)}, never,
		},
		{"former name", ads(byMail), events{refusal("ads/mail", 0)}, lived},
		{"consent to a former name", ads(byMail), events{grant("ads/mail", 0)}, never},
		{
			"refusal beside other advertising", append(ads(byMail), purpose("offers", byMail, customers)),
			events{refusal("ads/email", 0)}, never,
		},
		{
			"consent beside other advertising", append(ads(byMail), purpose("offers", byMail, customers)),
			events{grant("ads/email", 0)}, lived,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			tenant := newTenant(t, c.purposes...)
			record := fold(t, tenant, c.events...)

			end := min(start+c.stays, onDay(100*365))
			if NewRules(tenant, end-1).Expired(record) != nil {
				t.Errorf("Expired() just before %s = non-nil, want nil", end)
			}
			if c.stays != never && NewRules(tenant, end).Expired(record) == nil {
				t.Errorf("Expired() at %s = nil, want a footprint", end)
			}
		})
	}
}

func TestShortestPeriod(t *testing.T) {
	plain := purpose("plain", "bases: [consent]")
	long := purpose("long", "bases: [consent], expires_after: 1d, forget_after: 90d")

	policy := newTenant(t, plain, long, purpose("ads", forgets)).Policy
	if got := ShortestPeriod(policy); got != 30*day {
		t.Errorf("ShortestPeriod() = %d ms, want 30 days", got)
	}
	if IsEnabled(nil) || IsEnabled(newTenant(t, plain).Policy) {
		t.Error("IsEnabled() without forget_after = true, want false")
	}
}

func TestIsPlain(t *testing.T) {
	for _, c := range []struct {
		name  string
		event event.Event
		want  bool
	}{
		{"consent", grant("ads", 0), true},
		{"TC string", grant("ads", 0, fromString), true},
		{"request", eventOn(event.Requested, "ads", 0), true},
		{"use", eventOn(event.Used, "ads", 0), true},
		{"refusal", refusal("ads", 0), true},
		{"withdrawal", eventOn(event.Withdrawn, "ads", 0), true},

		{"confirmation", eventOn(event.Confirmed, "ads", 0), false},
		{"proof", eventOn(event.EvidenceAdded, "ads", 0), false},
		{"own end date", grant("ads", 0, endsSoon), false},
		{"invalid consent", grant("ads", 0, preTicked), false},
		{"undated refusal", refusal("ads", 0, undated), false},
		{"objection", eventOn(event.Objected, "ads", 0), false},
		{"lifting", eventOn(event.ObjectionLifted, "ads", 0), false},
		{"retraction", event.Event{Kind: event.Retracted}, false},
		{"unknown kind", event.Event{Kind: 200}, false},
	} {
		if got := IsPlain(&c.event); got != c.want {
			t.Errorf("IsPlain(%s) = %t, want %t", c.name, got, c.want)
		}
	}
}

func TestIsUndatedConsent(t *testing.T) {
	endless := func(e *event.Event) { e.Terms = event.Terms{} }
	for _, c := range []struct {
		name  string
		event event.Event
		want  bool
	}{
		{"undated", grant("ads", 0, undated), true},
		{"stamped", grant("ads", 0, stamped), false},
		{"undated string", grant("ads", 0, fromString, undated), false},
		{"string without an end", grant("ads", 0, fromString, undated, endless), true},
	} {
		if got := IsUndatedConsent(&c.event); got != c.want {
			t.Errorf("IsUndatedConsent(%s) = %t, want %t", c.name, got, c.want)
		}
	}
}
