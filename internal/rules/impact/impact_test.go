package impact

import (
	"maps"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
)

const news, calls = "news/email", "calls/phone"

func onDay(n int) consent.Time {
	return consent.TimeOf(time.Date(2024, time.March, n, 9, 0, 0, 0, time.UTC))
}

func eventOn(kind event.Kind, day int, permission string) event.Event {
	e := event.Event{Kind: kind, OccurredAt: onDay(day)}
	e.Scope.Permissions = []string{permission}
	if kind == event.Granted {
		e.Evidence = event.Evidence{NoticeVersion: 3, Method: event.MethodWebForm,
			Source: "checkout", Reference: "forms/1"}
	}
	return e
}

// bind parses a policy and binds it to the permission names that the test events use.
func bind(t *testing.T, document string) (*policy.Policy, rules.FoldContext) {
	t.Helper()
	pol, err := rules.ParsePolicy([]byte(document))
	if err != nil {
		t.Fatal(err)
	}
	names, err := (*event.Names)(nil).AddScope(event.Scope{Permissions: []string{news, calls}})
	if err == nil {
		pol, names, err = pol.Bind(1, names)
	}
	if err != nil {
		t.Fatal(err)
	}
	return pol, rules.FoldContext{Tenant: 1, Names: names, Rules: version.NewestRules}
}

// TestCompare compares two policies' decisions for three people. The first consented, the second
// consented but refused another permission, and the third only refused.
func TestCompare(t *testing.T) {
	const before = `purposes: {
		news: {title: News, bases: [consent], double_opt_in: true, channels: {email: }},
		calls: {bases: [consent], channels: {phone: }}}`
	_, folding := bind(t, before)
	var records []rules.Record
	for _, history := range [][]event.Event{
		{eventOn(event.Granted, 1, news)},
		{eventOn(event.Granted, 1, news), eventOn(event.Refused, 2, calls)},
		{eventOn(event.Refused, 2, news)},
	} {
		records = append(records, rules.FoldHistory(history, folding))
	}
	retitled := `purposes: {
		news: {title: Loans, bases: [consent], channels: {email: }},
		calls: {bases: [consent], channels: {phone: }}}`
	opened := Flip{news, consent.ReasonUnconfirmed, consent.ReasonConsent}
	for name, test := range map[string]struct {
		from, to string
		opened   People
		flips    map[Flip]People
		retitled map[string]int64
		text     string
	}{
		"the same": {from: before, to: before, text: "0 people become allowed"},
		"without double opt-in": {
			from: before, to: retitled, opened: People{2, 1},
			flips: map[Flip]People{opened: {2, 1}},
			text:  "2 people become allowed; 1 of them after an earlier opt-out",
		},
		"stricter": {
			from: retitled, to: before,
			flips: map[Flip]People{{news, consent.ReasonConsent, consent.ReasonUnconfirmed}: {2, 1}},
			text:  "0 people become allowed",
		},
		"a returning name": {
			from: "purposes: {calls: {bases: [consent], channels: {phone: }}}", to: retitled,
			opened: People{2, 1}, flips: map[Flip]People{{news, 0, consent.ReasonConsent}: {2, 1}},
			text: "2 people become allowed; 1 of them after an earlier opt-out",
		},
		"a new title": {
			from: retitled, to: "purposes: {news: {title: Cars, bases: [consent], channels: {email: }}}",
			retitled: map[string]int64{news: 2}, text: "0 people become allowed",
		},
		"another title and notice": {
			from: retitled, to: "notice: {current: 4, min_material: 0}\n" +
				"purposes: {news: {title: Cars, bases: [consent], channels: {email: }}}",
			text: "0 people become allowed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			from, _ := bind(t, test.from)
			to, _ := bind(t, test.to)
			c := New(from, to)
			for _, r := range records {
				c.Add(r, r, rules.Question{}, onDay(5))
			}
			if c.Compared != 3 || c.Opened != test.opened || c.Opened.Opening() != test.text {
				t.Errorf("Compared, Opened, Opening() = %d, %+v, %q, want 3, %+v, %q",
					c.Compared, c.Opened, c.Opened.Opening(), test.opened, test.text)
			}
			if !maps.Equal(c.Flips, test.flips) || !maps.Equal(c.Retitled, test.retitled) {
				t.Errorf("Flips or Retitled mismatch (-want +got):\n%s%s",
					cmp.Diff(test.flips, c.Flips), cmp.Diff(test.retitled, c.Retitled))
			}
		})
	}
}

// TestCompareRecords compares a record with its version from a backup taken before the withdrawal.
func TestCompareRecords(t *testing.T) {
	pol, folding := bind(t, "purposes: {news: {bases: [consent], channels: {email: }}}")
	before := rules.FoldHistory([]event.Event{
		eventOn(event.Granted, 1, "news/email"), eventOn(event.Withdrawn, 2, "news/email"),
	}, folding)
	after := rules.FoldHistory([]event.Event{eventOn(event.Granted, 1, "news/email")}, folding)
	c := New(pol, pol)
	c.Add(before, after, rules.Question{}, onDay(5))
	c.Add(after, after, rules.Question{}, onDay(5))
	c.Add(nil, nil, rules.Question{}, onDay(5))
	const text = "1 person becomes allowed after an earlier opt-out"
	if got := c.Opened.Opening(); got != text {
		t.Errorf("Opening() = %q, want %q", got, text)
	}
}
