package rules

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// The signals in these tests name only ads/web, as if the policy had gained the rest later.
const laterPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4]}
purposes:
  ads:
    bases: [consent, legitimate_interest]
    assessment: wiki/7
    notice_at_collection: true
    profiling_for_marketing: true
    channels: {web: , app: }
  partner:
    bases: [consent, legitimate_interest]
    assessment: wiki/7
    notice_at_collection: true
    direct_marketing: false
    gpc: objection
  banner: {bases: [consent], profiling_for_marketing: true, tcf: [1, 3, 4]}
  tips:
    bases: [consent]
    direct_marketing: true
    double_opt_in: true
    gpc: objection
    channels: {email: }
  offers: {bases: [existing_customer], direct_marketing: true, gpc: objection, channels: {email: }}
  ranking:
    bases: [legitimate_interest]
    assessment: wiki/7
    notice_at_collection: true
    profiling_for_marketing: true
    gpc: ignore
`

// signalOn returns the events with which RecordSignal records a signal.
func signalOn(day int, permissions ...string) (events []event.Event) {
	for _, name := range permissions {
		events = append(events, objectionOn(day, event.ObjectionProfiling, name),
			objectionOn(day, event.ObjectionUnclear, name))
	}
	return events
}

func withoutDate(e *event.Event) { e.Undated = true }

// withoutTimeAndReference keeps the consent proven, by the hash of its notice.
func withoutTimeAndReference(e *event.Event) {
	e.Stamped = true
	e.Evidence.Reference, e.Evidence.NoticeHash = "", strings.Repeat("ab", 32)
}

// TestSignalDeniesAsIfNamed compares a signal that names another permission with a signal that also
// names the permission being decided.
func TestSignalDeniesAsIfNamed(t *testing.T) {
	const signalDay = 10
	w := newFixture(t, laterPolicy)

	type history = []event.Event
	lift := func(day int, names ...string) event.Event {
		return eventOn(event.ObjectionLifted, day, names...)
	}
	confirmations := func(p string, isStamped bool) history {
		confirmation := eventOn(event.Confirmed, 12, p)
		confirmation.Stamped = isStamped
		return history{grantOn(5, p), eventOn(event.Confirmed, 6, p), grantOn(11, p), confirmation}
	}
	histories := map[string]func(p string) history{
		"nothing else":       func(string) history { return nil },
		"a sale":             func(string) history { return history{attributesOn(1, customer)} },
		"an earlier consent": func(p string) history { return history{grantOn(5, p)} },
		"a later consent":    func(p string) history { return history{grantOn(11, p)} },
		"an unproven consent": func(p string) history {
			return history{grantOn(11, p, noProof)}
		},
		"an undated consent": func(p string) history {
			return history{grantOn(11, p, withoutDate)}
		},
		"a consent without time and reference": func(p string) history {
			return history{grantOn(11, p, withoutTimeAndReference)}
		},
		"an undated and an unproven consent": func(p string) history {
			return history{grantOn(11, p, noProof), grantOn(12, p, withoutDate)}
		},
		"an undated and an expired consent": func(p string) history {
			return history{grantOn(11, p, until(onDay(12))), grantOn(13, p, withoutDate)}
		},
		"an undated and a real consent": func(p string) history {
			return history{grantOn(11, p), grantOn(12, p, withoutDate)}
		},
		"two confirmed consents without time and reference": func(p string) history {
			unprovenFirst := grantOn(5, p, noProof)
			unprovenFirst.Stamped = true
			return history{
				unprovenFirst, eventOn(event.Confirmed, 6, p),
				grantOn(11, p, withoutTimeAndReference), eventOn(event.Confirmed, 12, p),
			}
		},
		"a replayed consent": func(p string) history {
			replay := grantOn(5, p)
			replay.OccurredAt, replay.Stamped = onDay(11), true
			return history{grantOn(5, p), replay}
		},
		"the consent of a TC string": func(p string) history {
			end := consent.TimeOf(onDay(11).Std().AddDate(0, stringMonths, 0))
			return history{grantOn(11, p, until(end))}
		},
		"a confirmation":          func(p string) history { return confirmations(p, false) },
		"an untimed confirmation": func(p string) history { return confirmations(p, true) },
		"an earlier lift":         func(p string) history { return history{lift(5, p)} },
		"a later lift":            func(p string) history { return history{lift(11, p)} },
		"a lift of everything":    func(string) history { return history{lift(11)} },
		"a lift of the original":  func(string) history { return history{lift(11, "ads/web")} },
		"a consent to the original": func(string) history {
			return history{grantOn(11, "ads/web")}
		},
		"a consent, and an objection to the original": func(p string) history {
			return history{grantOn(11, p), objectionOn(12, event.ObjectionUnclear, "ads/web")}
		},
		"an erasure, and a consent": func(p string) history {
			return history{eventOn(event.Erased, 11), grantOn(12, p)}
		},
	}

	now := Instant(onDay(20))
	tenant := &policy.Tenant{Policy: w.policy, Names: w.c.Names}
	for _, name := range []string{"ads/app", "partner", "banner", "tips/email", "offers/email"} {
		p := w.permission(t, name)
		var batch BatchDecider
		batch.Reset(p, similar)
		deletions := NewDeletionDecider(tenant, p, false, now)

		answers := func(ids ...Record) string {
			r := ids[0].WithAliases(ids[1:], tenant)
			withString := Question{Signal: Signal{Kind: SignalGiven, At: onDay(15)}}
			return fmt.Sprintf("%v, in a batch %v, with a string %v, opted out at %v, delete %v",
				DecideWithin(p, r, similar, now).Reason, batch.DecideWithin(r, now).Reason,
				DecideWithin(p, r, withString, now).Reason, batch.OptedOutAt(r, now),
				deletions.Decide(ids).UpTo)
		}

		for label, build := range histories {
			unnamed, named := signalOn(signalDay, "ads/web"), signalOn(signalDay, "ads/web", name)
			own := build(name)

			got := answers(FoldHistory(slices.Concat(unnamed, own), w.c))
			if want := answers(FoldHistory(slices.Concat(named, own), w.c)); got != want {
				t.Errorf("%s after a signal and %s = %s, want %s", name, label, got, want)
			}

			got = answers(FoldHistory(own, w.c), FoldHistory(unnamed, w.c))
			if want := answers(FoldHistory(own, w.c), FoldHistory(named, w.c)); got != want {
				t.Errorf("%s after an alias's signal and %s = %s, want %s", name, label, got, want)
			}
		}
	}
}

func TestRecordedSignal(t *testing.T) {
	w := newFixture(t, laterPolicy)
	signal := signalOn(10, "ads/web")
	retractions := func() (events []event.Event) {
		for _, e := range signal {
			retraction := eventOn(event.Retracted, 11)
			retraction.Retraction.Of = e.ID()
			events = append(events, retraction)
		}
		return events
	}

	for _, tt := range []struct {
		name    string
		history []event.Event
		allowed string
	}{
		{"a signal", signal, "ranking"},
		{"a retracted signal", append(retractions(), signal...), "ads/web ads/app partner ranking"},
		{"a general objection", signal[1:], "ads/app partner ranking"},
		{"an objection to profiling", signal[:1], "ads/app partner ranking"},
		{
			"two objections to different names",
			[]event.Event{signal[0], objectionOn(10, event.ObjectionUnclear, "banner")},
			"ads/app partner ranking",
		},
		{"a consent", append(signalOn(10, "ads/web"), grantOn(11, "partner")), "partner ranking"},
		{
			"a lift of the original",
			append(signalOn(10, "ads/web"), eventOn(event.ObjectionLifted, 11, "ads/web")),
			"ads/web ranking",
		},
		{
			"a second signal after a consent",
			append(signalOn(12, "banner"), signal[0], signal[1], grantOn(11, "partner")),
			"ranking",
		},
	} {
		r := FoldHistory(tt.history, w.c)
		var allowed []string
		for _, name := range []string{"ads/web", "ads/app", "partner", "ranking"} {
			if Decide(w.permission(t, name), r, Question{}, onDay(20)).Allowed {
				allowed = append(allowed, name)
			}
		}
		if got := strings.Join(allowed, " "); got != tt.allowed {
			t.Errorf("allowed after %s = %q, want %q", tt.name, got, tt.allowed)
		}
	}
}

// An alias has a signal that names ads/web and banner. Lifting it there allows only the lifted
// permissions under this id too, unless that could lift another opt-out.
func TestSignalLiftedUnderAlias(t *testing.T) {
	w := newFixture(t, laterPolicy)
	tenant := &policy.Tenant{Policy: w.policy, Names: w.c.Names}
	lift := func(names ...string) []event.Event {
		return []event.Event{eventOn(event.ObjectionLifted, 11, names...)}
	}
	objection := []event.Event{objectionOn(9, event.ObjectionUnclear, "ads")}

	for _, tt := range []struct {
		name                   string
		own, underAlias, third []event.Event
		want                   string
	}{
		{"nothing", nil, nil, nil, ""},
		{"a later permission, under this id", lift("partner"), nil, nil, "partner"},
		{"a later permission", nil, lift("partner"), nil, "partner"},
		{"one name", nil, lift("ads/web"), nil, "ads/web"},
		{"all names", nil, lift("ads/web", "banner"), nil, "ads/web"},
		{"everything", nil, lift(), nil, "ads/web ads/app partner"},
		{"one name, beside an own objection", objection, lift("ads/web"), nil, ""},
		{"one name, beside an equal signal", signalOn(10, "ads/web"), lift("ads/web"), nil, ""},
		{"a later one, beside an own signal", signalOn(9, "tips/email"), lift("partner"), nil, ""},
		{"one name, beside a third id's objection", nil, lift("ads/web"), objection, ""},
		{
			"a later one, beside a third id's lifted signal", nil, lift("partner"),
			append(signalOn(9, "banner"), lift("banner")...), "",
		},
	} {
		alias := FoldHistory(append(signalOn(10, "ads/web", "banner"), tt.underAlias...), w.c)
		aliases := []Record{alias}
		if tt.third != nil {
			aliases = append(aliases, FoldHistory(tt.third, w.c))
		}

		// A linked id may also be passed as an alias, and is then merged twice.
		r := FoldHistory(tt.own, w.c)
		for merges := 1; merges <= 2; merges++ {
			r = r.WithAliases(aliases, tenant)

			var allowed []string
			for _, name := range []string{"ads/web", "ads/app", "partner"} {
				if Decide(w.permission(t, name), r, Question{}, onDay(20)).Allowed {
					allowed = append(allowed, name)
				}
			}
			if got := strings.Join(allowed, " "); got != tt.want {
				t.Errorf("lifting %s allows %q after %d merges, want %q",
					tt.name, got, merges, tt.want)
			}
		}
	}
}

func TestExplainNamesSignal(t *testing.T) {
	w := newFixture(t, laterPolicy)
	r := FoldHistory(signalOn(10, "ads/web"), w.c)

	for name, want := range map[string]bool{"ads/web": false, "ads/app": true, "partner": true} {
		failed := Explain(w.permission(t, name), r, Question{}, onDay(20)).Failed[0]
		namesSignal := strings.Contains(failed.Summary, "Global Privacy Control")
		namesRemedy := strings.Contains(failed.Advice, "lift the objection to "+name)
		if namesSignal != want || namesRemedy != want {
			t.Errorf("Explain(%s) = %+v, want the signal and its remedy: %t", name, failed, want)
		}
	}
}

func TestWhyIgnoredAfterSignal(t *testing.T) {
	w := newFixture(t, laterPolicy)
	tenant := &policy.Tenant{Policy: w.policy, Names: w.c.Names}
	original := grantOn(5, "partner")
	replay := original
	replay.OccurredAt, replay.Unique = onDay(11), true

	for _, tt := range []struct {
		name string
		sent event.Event
		want IgnoredCause
	}{
		{"a new consent", grantOn(11, "partner"), NotIgnored},
		{"an older consent", grantOn(7, "partner"), NotIgnored},
		{"a replay", replay, EndedReference},
		{"an unidentified consent", grantOn(11, "partner", withoutTimeAndReference), MissingTime},
	} {
		r := FoldHistory(append(signalOn(10, "ads/web"), original, tt.sent), w.c)
		if got := r.WhyIgnored(tt.sent, tenant, onDay(11), false); got != tt.want {
			t.Errorf("WhyIgnored(%s) = %d, want %d", tt.name, got, tt.want)
		}
	}
}

// recordWithLargeSignal returns a permission, and a record whose signal names 100 others.
func recordWithLargeSignal(tb testing.TB) (*policy.Permission, Record) {
	tb.Helper()
	document := laterPolicy
	var names []string
	for i := range 100 {
		names = append(names, fmt.Sprint("partner_", i))
		document += "  " + names[i] + ": {bases: [consent], profiling_for_marketing: true}\n"
	}

	w := newFixture(tb, document)
	return w.permission(tb, "partner"), FoldHistory(signalOn(10, names...), w.c)
}

func TestSignalAllocatesNothing(t *testing.T) {
	p, r := recordWithLargeSignal(t)
	if n := testing.AllocsPerRun(100, func() { Decide(p, r, Question{}, onDay(20)) }); n != 0 {
		t.Errorf("Decide() allocated %v times, want 0", n)
	}
}

func BenchmarkRecordedSignal(b *testing.B) {
	p, r := recordWithLargeSignal(b)
	ignoring := *p
	ignoring.HonoursGPC = false

	for name, p := range map[string]*policy.Permission{"honored": p, "ignored": &ignoring} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				Decide(p, r, Question{}, onDay(20))
			}
		})
	}
}
