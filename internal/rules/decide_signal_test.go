package rules

import (
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// agreedOn returns a request with a consent string that grants consent on day n.
func agreedOn(n int) Question {
	return Question{Signal: Signal{Kind: SignalGiven, At: onDay(n), Until: onDay(400),
		Why: "the consent string agrees"}}
}

func signalRuleCases() []ruleCase {
	const offer = "offers/email"
	asks := func(kind SignalKind) Question { return Question{Signal: Signal{Kind: kind}} }
	return []ruleCase{
		{"signal", "a string refuses what is recorded", "mixed", []event.Event{grantOn(2, "mixed")},
			asks(SignalRefused), 0, "SIGNAL_REFUSED none", 0},
		{"signal", "an objection ends every basis", "analytics", nil, asks(SignalObjected), 0,
			"SIGNAL_OBJECTED none", 0},
		{"signal", "an invalid string denies until it is valid", "mixed",
			[]event.Event{grantOn(2, "mixed")},
			Question{Signal: Signal{Kind: SignalInvalid, Until: onDay(31)}}, 0,
			"SIGNAL_INVALID none", onDay(31)},
		{"signal", "a kind of a later version denies", "mixed", []event.Event{grantOn(2, "mixed")},
			asks(SignalInvalid + 1), 0, "SIGNAL_INVALID none", 0},
		{"signal", "a common row comes first", "mixed", []event.Event{eventOn(event.Restricted, 2)},
			asks(SignalRefused), 0, "RESTRICTED none", 0},

		{"signal", "agreed, and nothing recorded", "mixed", nil, agreedOn(3), 0, "CONSENT consent",
			onDay(400)},
		{"signal", "agreed, and the string is too old by now", "mixed", nil, agreedOn(3),
			onDay(400), "NO_CONSENT consent", 0},
		{"signal", "the string changed after a withdrawal", "mixed",
			[]event.Event{eventOn(event.Withdrawn, 2, "mixed")}, agreedOn(3), 0,
			"WITHDRAWN consent", 0},
		{"signal", "it changed after a withdrawal, and the consent since then has expired",
			"support", []event.Event{eventOn(event.Withdrawn, 1, "support"), grantOn(2, "support")},
			agreedOn(25), 0, "EXPIRED consent", 0},
		{"signal", "agreed before a refusal of everything", "mixed",
			[]event.Event{eventOn(event.Refused, 4)}, agreedOn(3), 0, "REFUSED consent", 0},
		{"signal", "agreed before the consent was void", "mixed",
			[]event.Event{eventOn(event.Invalidated, 4, "mixed")}, agreedOn(3), 0,
			"INVALIDATED consent", 0},
		{"signal", "the string changed after an erasure", "mixed",
			[]event.Event{eventOn(event.Erased, 2)}, agreedOn(3), 0, "ERASED none", 0},
		{"signal", "agreed before an erasure, and off the suppression list", "mixed",
			[]event.Event{eventOn(event.Erased, 4), eventOn(event.Unsuppressed, 5)}, agreedOn(3), 0,
			"ERASED none", 0},
		{"signal", "agreed before an objection to marketing, for something else", "mixed",
			[]event.Event{objectionOn(4, event.ObjectionMarketing)}, agreedOn(3), 0,
			"NO_CONSENT consent", 0},
		{"signal", "agreed before an objection that was lifted", "mixed",
			[]event.Event{objectionOn(4, event.ObjectionUnclear), liftOn(5)}, agreedOn(3), 0,
			"CONSENT consent", onDay(400)},
		{"signal", "agreed before a suppression", "mixed",
			[]event.Event{eventOn(event.Suppressed, 4)}, agreedOn(3), 0, "NO_CONSENT consent", 0},
		{"signal", "agreed, and processing is restricted", "mixed",
			[]event.Event{eventOn(event.Restricted, 2)}, agreedOn(3), 0, "RESTRICTED none", 0},

		{"signal", "a consent since then has ended", "mixed",
			[]event.Event{grantOn(4, "mixed", until(onDay(20)))}, agreedOn(3), 0,
			"EXPIRED consent", 0},
		{"signal", "a consent of that instant has ended", "mixed",
			[]event.Event{grantOn(3, "mixed", until(onDay(20)))}, agreedOn(3), 0,
			"EXPIRED consent", 0},
		{"signal", "a consent since then ends soon", "mixed",
			[]event.Event{grantOn(4, "mixed", noProof, until(onDay(40)))}, agreedOn(3), 0,
			"CONSENT consent", onDay(40)},
		{"signal", "a consent from before has ended", "mixed",
			[]event.Event{grantOn(2, "mixed", until(onDay(20)))}, agreedOn(3), 0,
			"EXPIRED consent", 0},
		{"signal", "the policy's term counts from the string's last change", "support",
			[]event.Event{grantOn(1, "support")}, agreedOn(25), 0, "CONSENT consent", onDay(35)},
		{"signal", "the policy's term is over", "support", []event.Event{grantOn(1, "support")},
			agreedOn(20), 0, "EXPIRED consent", 0},
		{"signal", "under the age of consent", "mixed",
			[]event.Event{attributesOn(1, born(2010, 1, 1))}, agreedOn(3), 0,
			"NO_CONSENT consent", 0},
		{"signal", "never confirmed", email, nil, agreedOn(29), 0, "NO_CONSENT consent", 0},
		{"signal", "never explicit", "health", nil, agreedOn(3), 0, "PUBLIC_TASK public_task", 0},
		{"signal", "uses have to be recorded", offer, nil, agreedOn(28), 0, "CONSENT consent",
			onDay(33) + 1},

		{"signal", "agreed, and the basis isn't consent", "undocumented", nil, agreedOn(3), 0,
			"INTEREST_UNDOCUMENTED legitimate_interest", 0},
		{"signal", "an ALLOW stays as it is", "analytics", nil, agreedOn(3), 0,
			"LEGITIMATE_INTEREST legitimate_interest", 0},
	}
}

// TestEndOfRecordedString checks that a newer consent string in the request overrides the expiry of
// a recorded consent string, but not an expiry that the person set.
func TestEndOfRecordedString(t *testing.T) {
	w := newFixture(t, `
tcf: {vendor: 755, consent: [1]}
purposes:
  ads: {bases: [consent], tcf: [1]}
  statistics: {bases: [consent]}
`)
	stringEnd := consent.TimeOf(onDay(2).Std().AddDate(0, stringMonths, 0))
	newer := Question{Signal: Signal{Kind: SignalGiven, At: onDay(410), Until: onDay(800)}}

	for _, tt := range []struct {
		name, permission string
		end              consent.Time
		want             consent.Reason
	}{
		{"the string's end", "ads", stringEnd, consent.ReasonConsent},
		{"the person's end", "ads", onDay(300), consent.ReasonExpired},
		{"the person's end, without tcf", "statistics", stringEnd, consent.ReasonExpired},
	} {
		p := w.permission(t, tt.permission)
		r := FoldHistory([]event.Event{grantOn(2, tt.permission, until(tt.end))}, w.c)
		if got := Decide(p, r, Question{}, onDay(420)).Reason; got != consent.ReasonExpired {
			t.Errorf("%s: Decide() without a signal = %v, want EXPIRED", tt.name, got)
		}
		if got := Decide(p, r, newer, onDay(420)).Reason; got != tt.want {
			t.Errorf("%s: Decide() with a newer consent string = %v, want %v",
				tt.name, got, tt.want)
		}
	}
}

// TestSignalOverridesNoDenial checks that a consent string never overrides an unrevoked blocking
// event, whether that event is older or newer than the string's last update.
func TestSignalOverridesNoDenial(t *testing.T) { testrapid.Check(t, checkSignalAfterDenial) }

func checkSignalAfterDenial(t *rapid.T) {
	s := drawStandingDenial(t, drawScenario(t))
	without := s.decide()
	s.q.Signal = Signal{Kind: SignalGiven, At: drawDay(t, "string changed on day")}
	if with := s.decide(); with != without {
		t.Fatalf("Decide() with a consent signal = %+v, want %+v (unchanged)", with, without)
	}
}

// TestUndatedConsentOverridesNoDenial checks that an undated consent recorded from a consent string
// never overrides a blocking event.
func TestUndatedConsentOverridesNoDenial(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		s.p.DirectMarketing, s.p.ProfilingForMarketing = true, true // so every opt-out applies
		s = drawStandingDenial(t, s)
		without := s.decide()
		s = s.with(event.Event{
			Kind: event.Granted, OccurredAt: drawDay(t, "string changed on day"), Undated: true,
			Scope: event.Scope{Permissions: []string{s.p.Name}},
			Evidence: event.Evidence{
				NoticeVersion: s.p.NoticeCurrent, Method: event.MethodBanner, Source: "tcf/300",
				Reference: "sha256:00",
			},
		})
		if with := s.decide(); with.Allowed && !without.Allowed {
			t.Fatalf("an undated consent changed the decision from %+v to %+v, want DENY; record: "+
				"%v, history: %+v", without, with, s.record(), s.history)
		}
	})
}

// After an objection, an invalid consent and an undated consent must not combine into a valid
// consent.
func TestUndatedAndInvalidConsentsDoNotCombine(t *testing.T) {
	start := consent.TimeOf(time.Date(2024, 3, 1, 9, 0, 0, 0, time.UTC))
	for name, tt := range map[string]struct {
		later        event.Evidence
		expiresAfter int64
		want         bool
	}{
		"valid":           {event.Evidence{NoticeVersion: 2, Reference: "forms/1"}, 0, true},
		"outdated notice": {event.Evidence{NoticeVersion: 1, Reference: "forms/1"}, 0, false},
		"expired":         {event.Evidence{NoticeVersion: 2, Reference: "forms/1"}, 1500, false},
	} {
		p := genBound("newsletter/email")
		p.Bases, p.ProfilingForMarketing = []consent.Basis{consent.BasisConsent}, true
		p.NoticeMin, p.NoticeCurrent, p.ExpiresAfter = 2, 2, tt.expiresAfter
		yes := func(at consent.Time, undated bool, evidence event.Evidence) event.Event {
			evidence.Method, evidence.Source = event.MethodBanner, "shop"
			return event.Event{
				Kind: event.Granted, OccurredAt: at, Undated: undated, Evidence: evidence,
				Scope: event.Scope{Permissions: []string{p.Name}},
			}
		}
		r := FoldHistory([]event.Event{
			{Kind: event.Objected, Objection: event.ObjectionProfiling, OccurredAt: start},
			yes(start+1000, false, tt.later),
			yes(start+2000, true, event.Evidence{NoticeVersion: 2, Reference: "list/1"}),
		}, genContext)
		if got := Decide(p, r, Question{}, start+3000); got.Allowed != tt.want {
			t.Errorf("%s: Decide() = %+v, want Allowed = %t", name, got, tt.want)
		}
	}
}

// drawStandingDenial removes the signal from s and adds a random blocking event that is never
// revoked.
func drawStandingDenial(t *rapid.T, s scenario) scenario {
	s.q.Signal = Signal{}
	s.history = slices.DeleteFunc(s.history, func(e event.Event) bool {
		return e.Kind == event.ObjectionLifted || e.Kind == event.Unsuppressed
	})
	denial := event.Event{
		Kind: rapid.SampledFrom([]event.Kind{
			event.Withdrawn, event.Refused, event.Invalidated, event.Objected, event.Suppressed,
			event.Erased,
		}).Draw(t, "no"),
		OccurredAt: drawDay(t, "denied on day"),
	}
	if denial.Kind == event.Objected {
		kinds := event.ObjectionProcessing
		if s.p.ProfilingForMarketing {
			kinds = event.ObjectionProfiling
		}
		denial.Objection = event.ObjectionKind(rapid.IntRange(0, int(kinds)).Draw(t, "objection"))
	}
	if denial.Kind != event.Suppressed && denial.Kind != event.Erased {
		denial.Scope = rapid.SampledFrom([]event.Scope{
			{}, {Permissions: []string{s.p.Name}}, {Purposes: []string{s.p.Purpose}},
		}).Draw(t, "scope")
	}
	return s.with(denial)
}

func drawDay(t *rapid.T, label string) consent.Time {
	return genStart + consent.Time(rapid.Int64Range(0, 30).Draw(t, label))*genDay
}

// TestSignals compares decisions with and without a signal. An opt-out signal must always deny, and
// a consent signal must leave an existing ALLOW unchanged.
func TestSignals(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		s.q.Signal = Signal{}
		without := s.decide()
		for kind := SignalGiven; kind <= SignalInvalid+1; kind++ {
			s.q.Signal = Signal{Kind: kind, At: s.now}
			switch with := s.decide(); {
			case kind != SignalGiven && with.Allowed:
				t.Fatalf("Decide() with signal kind %d = %+v, want DENY", kind, with)
			case kind == SignalGiven && without.Allowed && with != without:
				t.Fatalf("Decide() with a consent signal = %+v, want %+v (unchanged)",
					with, without)
			}
		}
	})
}

// TestExplainSignals checks the step and the failed conditions that Explain reports for a signal.
func TestExplainSignals(t *testing.T) {
	w := newFixture(t, rowsPolicy)
	mixed := w.permission(t, "mixed")
	explain := func(q Question, history ...event.Event) (last Step, failed []FailedCondition) {
		e := Explain(mixed, FoldHistory(history, w.c), q, onDay(30))
		return e.Steps[len(e.Steps)-1], e.Failed
	}
	withdrawal := eventOn(event.Withdrawn, 5, "mixed")
	for _, tt := range []struct {
		name    string
		q       Question
		history []event.Event
		matched bool
		facts   []string
		failed  int
	}{
		{"it allows", agreedOn(6), nil, true, []string{
			`signal = "the consent string agrees"`, "string_changed_at = 2024-03-07T09:00:00Z",
			"last_no = none", "now = 2024-03-31T09:00:00Z",
		}, 0},
		{"recorded opt-out", agreedOn(6), []event.Event{withdrawal}, false, []string{
			`signal = "the consent string agrees"`, "string_changed_at = 2024-03-07T09:00:00Z",
			"last_no = 2024-03-06T09:00:00Z", "now = 2024-03-31T09:00:00Z",
		}, 2},
		{"another row denies it", agreedOn(4),
			[]event.Event{attributesOn(1, born(2010, 1, 1))}, false,
			[]string{
				`signal = "the consent string agrees"`, "string_changed_at = 2024-03-05T09:00:00Z",
				"last_no = none", "now = 2024-03-31T09:00:00Z",
				"denied_by = MINOR_NO_GUARDIAN",
			}, 2},
		{"it says nothing", Question{Signal: Signal{Why: "too old"}}, nil, false,
			[]string{`signal = "too old"`}, 2},
		{"it refuses", Question{Signal: Signal{Kind: SignalRefused, Why: "refused"}},
			[]event.Event{grantOn(1, "mixed")}, true, []string{`signal = "refused"`}, 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			step, failed := explain(tt.q, tt.history...)
			if step.Row != "signal" || step.Matched != tt.matched || len(failed) != tt.failed {
				t.Errorf("Explain() = last step %+v, failed conditions %+v, want the signal row "+
					"with Matched = %t and %d failed conditions",
					step, failed, tt.matched, tt.failed)
			}
			if diff := cmp.Diff(tt.facts, step.Facts); diff != "" {
				t.Errorf("Step.Facts mismatch (-want +got):\n%s", diff)
			}
		})
	}
}
