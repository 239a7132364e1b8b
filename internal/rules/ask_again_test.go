package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

func TestMayAskFrom(t *testing.T) {
	const permission, term = "newsletter/email", 30 * genDay
	now := onDay(20)
	minor := dateOf(2012, 1, 1)
	for name, tt := range map[string]struct {
		history []event.Event
		want    consent.Time
	}{
		"never asked": {nil, event.MinTime},
		"withdrawn": {[]event.Event{
			grantOn(1, permission), eventOn(event.Withdrawn, 3, permission),
		}, onDay(3) + term},
		"refused twice": {[]event.Event{
			eventOn(event.Refused, 2, permission), eventOn(event.Refused, 4, permission),
		}, onDay(4) + term},
		"asked, and silent": {[]event.Event{eventOn(event.Requested, 5, permission)},
			onDay(5) + term},
		"objected to adverts": {[]event.Event{eventOn(event.Objected, 6)}, onDay(6) + term},
		"suppressed":          {[]event.Event{eventOn(event.Suppressed, 6)}, 0},
		"erased":              {[]event.Event{grantOn(1, permission), eventOn(event.Erased, 6)}, 0},
		"restricted":          {[]event.Event{eventOn(event.Restricted, 6)}, 0},
		"a child": {[]event.Event{attributesOn(1, event.Attributes{BirthDate: &minor}),
			eventOn(event.Requested, 5, permission)}, 0},
	} {
		p := boundPermission(genContext.Names, permission)
		p.Bases = []consent.Basis{consent.BasisConsent}
		p.DirectMarketing, p.AskAgainAfter = true, int64(term)
		r := FoldHistory(tt.history, genContext)
		d := Decide(p, r, Question{}, now)
		if got := MayAskFrom(p, r, d, now); got != tt.want {
			t.Errorf("%s: MayAskFrom() for reason %s = %s, want %s", name, d.Reason, got, tt.want)
		}
		p.AskAgainAfter = 0
		if got := MayAskFrom(p, r, d, now); got != 0 {
			t.Errorf("%s: MayAskFrom() without ask_again_after = %s, want 0", name, got)
		}
	}
}

// An opt-out can forbid asking for consent again even if the denial reports a different reason.
func TestMayNotAskAfterHiddenOptOut(t *testing.T) {
	const unmarked, news, offers = "unmarked/email", "news/email", "offers/email"
	w := newFixture(t, `
purposes:
  unmarked: {bases: [consent], channels: {email: }, ask_again_after: 30d}
  news: {bases: [consent], direct_marketing: true, channels: {email: }, ask_again_after: 30d,
    expires_after: 5d}
  offers: {bases: [consent, existing_customer], direct_marketing: true, channels: {email: },
    ask_again_after: 30d}`)
	suppressed, left := eventOn(event.Suppressed, 2), eventOn(event.Withdrawn, 2, news)
	objected := objectionOn(2, event.ObjectionMarketing)
	asked, withdrawn := eventOn(event.Requested, 1, unmarked), eventOn(event.Withdrawn, 1, unmarked)

	for name, tt := range map[string]struct {
		permission string
		history    []event.Event
	}{
		"asked, and suppressed":     {unmarked, []event.Event{asked, suppressed}},
		"asked, and objected":       {unmarked, []event.Event{asked, objected}},
		"withdrawn, and suppressed": {unmarked, []event.Event{withdrawn, suppressed}},
		"left another newsletter":   {offers, []event.Event{left}},
		"asked, and left another": {offers,
			[]event.Event{eventOn(event.Requested, 1, offers), left}},
		"left both": {offers,
			[]event.Event{eventOn(event.Withdrawn, 1, offers), left}},
		"suppressed, and expired": {news, []event.Event{suppressed, grantOn(3, news)}},
		"objected, and expired":   {news, []event.Event{objected, grantOn(3, news)}},
	} {
		p, r := w.permission(t, tt.permission), FoldHistory(tt.history, w.c)
		d := Decide(p, r, Question{}, onDay(20))
		if got := MayAskFrom(p, r, d, onDay(20)); got != 0 {
			t.Errorf("%s: MayAskFrom() for reason %s = %s, want 0", name, d.Reason, got)
		}
		if n := testing.AllocsPerRun(10, func() { MayAskFrom(p, r, d, onDay(20)) }); n != 0 {
			t.Errorf("%s: MayAskFrom() allocated %v times, want 0", name, n)
		}
	}
}

// TestAskingAgainCanHelp checks that MayAskFrom permits a new consent request only if consenting
// would change the decision to ALLOW.
func TestAskingAgainCanHelp(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		s.q.Signal, s.now = Signal{}, s.last()
		s.p.AskAgainAfter = int64(genDay)
		if d := s.decide(); MayAskFrom(s.p, s.record(), d, s.now) == 0 || d.Allowed {
			return
		}
		yes := event.Event{
			Kind: event.Granted, OccurredAt: s.now,
			Scope: event.Scope{Permissions: []string{s.p.Name}},
			Terms: event.Terms{Explicit: true},
			Evidence: event.Evidence{Method: event.MethodWebForm, Source: "banner",
				Reference: "asked again", NoticeVersion: s.p.NoticeMin},
		}
		confirmed := event.Event{Kind: event.Confirmed, OccurredAt: s.now + 1, Scope: yes.Scope}
		asked := s.with(yes).with(confirmed)
		asked.now += 2
		if d := asked.decide(); !d.Allowed {
			t.Fatalf("Decide() after a new consent = %v, want ALLOW; previous decision: %v, "+
				"history: %+v", d, s.decide(), s.history)
		}
	})
}

func TestTextsInLanguage(t *testing.T) {
	for _, tt := range []struct {
		texts          policy.Texts
		language, want string
	}{
		{policy.Texts{"de": "Neues", "en": "News"}, "de-AT", "Neues"},
		{policy.Texts{"de": "Neues", "en": "News"}, "fr", "News"},
		{policy.Texts{"pt-br": "Novidades", "fr": "Nouvelles"}, "pt-BR", "Novidades"},
		{policy.Texts{"pt-br": "Novidades", "fr": "Nouvelles"}, "de", "Nouvelles"},
		{policy.Texts{"": "Newsletter"}, "de", "Newsletter"},
		{nil, "de", "newsletter/email"},
	} {
		p := policy.Permission{Name: "newsletter/email", Titles: tt.texts}
		if got := p.PublicTitle(tt.language); got != tt.want {
			t.Errorf("PublicTitle(%q) with titles %v = %q, want %q",
				tt.language, tt.texts, got, tt.want)
		}
	}
}
