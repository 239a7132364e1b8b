package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestReplayedConsent sends a consent again, without its date, after different ends of it. Only a
// new reference makes it a new consent.
func TestReplayedConsent(t *testing.T) {
	t.Parallel()
	const games = "games"
	other := granted(0, games)
	other.Evidence.Reference = "form-2"
	dated := func(f *feeder, at consent.Time) consent.Event { return granted(f.stamp-at, games) }
	tests := []struct {
		name   string
		before func(f *feeder) []consent.Event
		again  consent.Event
		given  bool
	}{
		{"withdrawn", func(*feeder) []consent.Event {
			return []consent.Event{granted(0, games), event(consent.Withdrawn, 0, games)}
		}, granted(0, games), false},
		{"withdrawn, and a new form", func(*feeder) []consent.Event {
			return []consent.Event{granted(0, games), event(consent.Withdrawn, 0, games)}
		}, other, true},
		{"erased", func(*feeder) []consent.Event {
			return []consent.Event{granted(0, games), event(consent.Erased, 0)}
		}, granted(0, games), false},
		{"erased, and a new form", func(*feeder) []consent.Event {
			return []consent.Event{granted(0, games), event(consent.Erased, 0)}
		}, other, true},
		{"erased, and first seen after that with its date", func(f *feeder) []consent.Event {
			return []consent.Event{event(consent.Erased, 0), dated(f, 5*second)}
		}, granted(0, games), false},
		{"erased twice", func(*feeder) []consent.Event {
			return []consent.Event{granted(0, games), event(consent.Erased, 0), other,
				event(consent.Erased, 0)}
		}, granted(0, games), false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.stamp = 1_000_000 * second
			for _, e := range append(tt.before(f), tt.again) {
				f.stamp += second
				f.apply(f.command(nthKey(1), e))
			}
			if given := f.consent(games).State == consent.StateGiven; given != tt.given {
				t.Errorf("the consent is given: %t, want %t", given, tt.given)
			}
			if !f.replaysAlike() {
				t.Error("another replica has another state")
			}
		})
	}
}

// TestEvidenceNeedsTheKey checks that a hash depends on the cluster's key, the subject and each
// part of the evidence.
func TestEvidenceNeedsTheKey(t *testing.T) {
	t.Parallel()
	p, e := NewPseudonymizer([16]byte{1}), granted(0, "games")
	seen := map[Key]string{}
	add := func(name string, hash Key) {
		if other, found := seen[hash]; found {
			t.Errorf("%s and %s have the same hash", name, other)
		}
		seen[hash] = name
	}
	add("the first", p.HashEvidence(nthKey(1), &e, consent.ThirdRules))
	add("another subject", p.HashEvidence(nthKey(2), &e, consent.ThirdRules))
	add("another key",
		NewPseudonymizer([16]byte{2}).HashEvidence(nthKey(1), &e, consent.ThirdRules))
	for name, change := range map[string]func(*consent.Event){
		"another kind":      func(e *consent.Event) { e.Kind = consent.Confirmed },
		"another method":    func(e *consent.Event) { e.Evidence.Method = consent.MethodApp },
		"another source":    func(e *consent.Event) { e.Evidence.Source += "f" },
		"another reference": func(e *consent.Event) { e.Evidence.Reference = "orm-1" },
		"moved text": func(e *consent.Event) {
			e.Evidence.Source, e.Evidence.Reference = e.Evidence.Source+"f", "orm-1"
		},
	} {
		changed := e
		change(&changed)
		add(name, p.HashEvidence(nthKey(1), &changed, consent.ThirdRules))
	}
}

// TestReplayUnderAnotherID sends a consent again under another id of the person, after its end
// under the first. The ids are linked before that, or later.
func TestReplayUnderAnotherID(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		end         consent.EventKind
		linkedLater bool
	}{
		{consent.Withdrawn, false}, {consent.Withdrawn, true},
		{consent.Erased, false}, {consent.Erased, true},
	} {
		t.Run(fmt.Sprintf("%v, linked later %v", tt.end, tt.linkedLater), func(t *testing.T) {
			a, b := nthKey(1), nthKey(2)
			f, _ := newLinkFeeder(t)
			write := func(events ...KeyedEvent) {
				t.Helper()
				c := f.command(Key{})
				c.Write.Events = events
				if r := f.apply(c)[0]; r.Err != nil {
					t.Fatal(r.Err)
				}
			}
			write(consented(a))
			if !tt.linkedLater {
				write(linkEvents(0, a, b)...)
			}
			write(KeyedEvent{a, event(tt.end, 0)})
			write(consented(b))
			if _, web := f.decisions(b); tt.linkedLater && !web {
				t.Error("the consent of somebody else doesn't count")
			}
			write(linkEvents(0, a, b)...)
			if _, web := f.decisions(b); web {
				t.Error("the old consent counts under the other id")
			}
			renewed := consented(b)
			renewed.Event.Evidence.Reference = "form-2"
			write(renewed)
			if _, web := f.decisions(b); !web {
				t.Error("a new consent doesn't count")
			}
			if !f.replaysAlike() {
				t.Error("another replica has another state")
			}
		})
	}
}

// TestReplayWithDateAhead sends events again whose date was still to come at first, as of a program
// that sends local time as UTC.
func TestReplayWithDateAhead(t *testing.T) {
	t.Parallel()
	const games = "games"
	f := newFeeder(t, openStore(t, Options{}))
	ahead := f.stamp + 5*second
	f.newest(granted(ahead, games))
	if f.consent(games).State != consent.StateGiven {
		t.Fatal("the consent doesn't count")
	}
	f.newest(event(consent.Withdrawn, 0, games))
	for range 8 { // the date passes
		f.stamp += 8 * 60 * 60 * second
		f.newest(granted(ahead, games))
		if f.consent(games).State == consent.StateGiven {
			t.Fatalf("the old consent counts again %v after its date", f.stamp-ahead)
		}
	}
	f.newest(granted(f.stamp+5*second, games))
	if f.consent(games).State != consent.StateGiven {
		t.Error("a new consent by a clock that is ahead doesn't count")
	}
	if !f.replaysAlike() {
		t.Error("another replica has another state")
	}
}

// TestConsentsTogetherWithDateAhead gives two consents anew in one write, by a clock that is ahead.
// Neither is the other one replayed.
func TestConsentsTogetherWithDateAhead(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.newest(granted(0, "games", "news"))
	f.newest(event(consent.Withdrawn, 0))
	ahead := f.stamp + 5*second
	c := f.command(nthKey(1), granted(ahead, "games"), granted(ahead, "news"))
	if r := f.apply(c)[0]; r.Err != nil {
		t.Fatal(r.Err)
	}
	for _, name := range []string{"games", "news"} {
		if f.consent(name).State != consent.StateGiven {
			t.Errorf("the new consent to %s doesn't count", name)
		}
	}
}

// TestErasedEvidenceNeverGetsNewer erases a consent, and records the same one later under a linked
// id. Replayed without a date, it still counts from before the erasure.
func TestErasedEvidenceNeverGetsNewer(t *testing.T) {
	t.Parallel()
	f := newPastFeeder(t, Options{})
	anna, cookie := nthKey(1), nthKey(2)
	f.writeNew(anna, granted(f.stamp-minute, pastPermission))
	f.writeNew(anna, event(consent.Erased, 0))
	f.writeNew(cookie, granted(0, pastPermission))
	f.apply(f.linked(0, anna, cookie))
	f.writeNew(anna, granted(0, pastPermission))
	p := f.store.Head().Tenants[testTenant].Policy.Permission(pastPermission)
	if d := consent.Decide(p, f.record(anna), consent.Question{}, f.stamp); d.Allowed {
		t.Errorf("%+v, want a denial", d)
	}
}

// TestErasedForms erases forms one after the other, and compares the record with one to which all
// of them are added each time. The two may differ if a form gets an earlier time after others were
// forgotten, so only the first 64 are drawn with replacement.
func TestErasedForms(t *testing.T) {
	s := openStore(t, Options{})
	f := newFeeder(t, s)
	f.mustPutPolicy(shopPolicy(t, 1), "")
	f.apply(f.command(nthKey(1), granted(0, "newsletter/email")))
	st := s.state.Load()
	testrapid.Check(t, func(t *rapid.T) {
		e := newEntryTxn(st, f.index()+1, EntryTimes{Stamp: f.stamp + 1, Now: f.stamp + 1}, true, 0)
		e.rules = consent.NewestRules
		subject := e.subject(nthKey(1))
		want := subject.record
		in := consent.FoldContext{
			Index: e.index, Rules: e.rules, ErasedForms: e.erasedForms(nthKey(1), subject),
		}
		for i := range rapid.IntRange(65, 160).Draw(t, "forms") {
			lost := granted(consent.Time(rapid.IntRange(1, 500).Draw(t, "at")), "newsletter/email")
			lost.Evidence.Reference = fmt.Sprint("form-", i)
			if i < 64 {
				lost.Evidence.Reference = fmt.Sprint("form-", rapid.IntRange(0, 63).Draw(t, "form"))
			}
			known := in.ErasedForms()
			keepSubmissionHashes(e, nthKey(1), subject, &lost, e.now)
			if !slices.Equal(in.ErasedForms(), known) {
				want = want.WithErasedForms(in)
			}
			if !slices.Equal(subject.record, want) {
				t.Fatalf("%x, want %x", []uint64(subject.record), []uint64(want))
			}
		}
	})
}
