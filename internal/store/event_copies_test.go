package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

const copiesPolicy = `
purposes:
  ads: {bases: [consent], notice: {current: 3, min_material: 1}}
  tips: {bases: [consent], notice: {current: 4, min_material: 4}}
  digest: {bases: [consent], double_opt_in: true}
`

// clockTime returns a time on a day before firstStamp. Negative durations lie on earlier days.
func clockTime(tb testing.TB, sinceMidnight string) consent.Time {
	tb.Helper()
	d, err := time.ParseDuration(sinceMidnight)
	if err != nil {
		tb.Fatal(err)
	}
	return (firstStamp/wholeDay-9)*wholeDay + consent.Time(d.Milliseconds())
}

// copyAt returns a consent with its own time, as a sync sends it.
func copyAt(at consent.Time, permissions ...string) event.Event {
	e := granted(at, permissions...)
	e.Unique = true
	return e
}

// formAt returns the same consent as RecordForm sends it.
func formAt(at consent.Time, permissions ...string) event.Event {
	e := copyAt(at, permissions...)
	e.OfForm = true
	return e
}

func newCopiesFeeder(t *testing.T) *feeder {
	t.Helper()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(copiesPolicy), "")
	return f
}

// syncs lists the ways in which a copy arrives.
var syncs = map[string]func(f *feeder, key Key, e event.Event) Result{
	"write": func(f *feeder, key Key, e event.Event) Result { return f.write(key, e) },
	"file": func(f *feeder, key Key, e event.Event) Result {
		return f.apply(f.importRows(f.beginImport(), key, e))[0]
	},
	"stream": func(f *feeder, key Key, e event.Event) Result {
		c := f.command(key, e)
		c.Write.Import, c.Write.Request.IsLive = true, true
		return f.apply(c)[0]
	},
}

// cutTimes are the times that syncs make of 09:14:40.250.
var cutTimes = map[string]string{
	"exact":                      "9h14m40.25s",
	"whole seconds":              "9h14m40s",
	"whole minutes":              "9h14m",
	"the date":                   "0s",
	"the date in the first zone": "-14h",
	"another zone":               "3h44m40.25s",
	"seconds in another zone":    "8h14m40s",
	"minutes in another zone":    "-1h46m",
}

// Anna refuses a banner, and consents seconds later. A sync then resends that consent.
func TestCutCopyChangesNothing(t *testing.T) {
	t.Parallel()
	f := newCopiesFeeder(t)
	refusedAt, givenAt := clockTime(t, "9h14m35.1s"), clockTime(t, "9h14m40.25s")

	person := uint64(0)
	for entrance, send := range syncs {
		for name, cut := range cutTimes {
			person++
			key := nthKey(person)
			f.write(key, eventAt(event.Refused, refusedAt, "ads"))
			f.write(key, formAt(givenAt, "ads", "tips"))

			// The copy claims a newer notice than the one that Anna saw.
			copied := copyAt(clockTime(t, cut), "ads", "tips")
			copied.Evidence.NoticeVersion = 4
			for night := range 2 {
				effect := send(f, key, copied).Effects[0]
				if !f.allows(key, "ads") || f.allows(key, "tips") || effect != event.Unchanged {
					t.Errorf("%s with %s, night %d: effect %v, ads %t, tips %t, want Unchanged, "+
						"true, false", entrance, name, night, effect,
						f.allows(key, "ads"), f.allows(key, "tips"))
				}
			}
			if events := len(f.timesOf(key)); events > 3 {
				t.Errorf("%s with %s: %d events, want at most 3", entrance, name, events)
			}

			f.write(key, retractionOf(0, formAt(givenAt, "ads", "tips")))
			if f.allows(key, "ads") && name != "exact" {
				t.Errorf("%s with %s: allowed after the form's retraction", entrance, name)
			}
		}
	}
	if !f.replaysAlike() {
		t.Error("replaying the log with full histories produced a different state")
	}
}

// Anna consents, and opts out. A sync sends her consent with a later time, and the original arrives
// before or after that copy. However the times look, she stays denied.
func TestLateCopyUndoesNoOptOut(t *testing.T) {
	t.Parallel()
	f := newCopiesFeeder(t)
	optedOutAt, copiedAt := clockTime(t, "9h14m40.1s"), clockTime(t, "9h14m40.25s")

	person := uint64(0)
	for name, cut := range cutTimes {
		if name == "exact" {
			continue
		}
		for entrance, send := range syncs {
			for originalEntrance, sendOriginal := range syncs {
				for _, isForm := range []bool{false, true} {
					person++
					key := nthKey(person)
					original := copyAt(clockTime(t, cut), "ads")
					original.OfForm = isForm

					f.write(key, eventAt(event.Withdrawn, optedOutAt, "ads"))
					send(f, key, copyAt(copiedAt, "ads"))
					sendOriginal(f, key, original)
					if f.allows(key, "ads") {
						t.Errorf("copy in a %s, original with %s in a %s, form %t: allowed",
							entrance, name, originalEntrance, isForm)
					}
				}
			}
		}
	}
}

// Anna consents in a form at 09:14:20, and then opts out in the CRM. The CRM's clock distorts the
// opt-out as it does the copy, so the opt-out seems to precede the form.
func TestCopyKeepsOptOutOfItsClock(t *testing.T) {
	t.Parallel()
	f := newCopiesFeeder(t)
	form := formAt(clockTime(t, "9h14m20.25s"), "ads")
	refusal := eventAt(event.Refused, clockTime(t, "9h14m5.1s"), "ads")

	// Some people have refused a banner before the form, and the CRM resends that refusal too.
	person := uint64(0)
	for _, tt := range []struct {
		copied, optedOut string
		hasRefused, want bool
	}{
		{"9h14m", "9h14m", false, false},
		{"9h14m20s", "9h14m20s", false, false},
		{"7h14m20s", "8h", false, false},
		{"7h14m20.25s", "8h0m0.7s", false, false},
		{"7h14m20s", "8h", true, false},
		{"9h14m", "9h14m", true, true},
		{"7h14m20s", "7h14m5s", true, true},
		{"7h14m", "7h14m", true, true},
		{"7h14m20.25s", "9h14m5.1s", true, true},
		{"9h14m", "9h14m5.1s", false, true}, // this opt-out has an exact time
	} {
		copied := copyAt(clockTime(t, tt.copied), "ads")
		optOut := eventAt(event.Withdrawn, clockTime(t, tt.optedOut), "ads")
		for order, writes := range map[string][][]event.Event{
			"the opt-out first": {{optOut}, {copied}},
			"one write":         {{copied, optOut}},
			"two nights":        {{copied}, {optOut}, {copied}},
		} {
			person++
			key := nthKey(person)
			if tt.hasRefused {
				f.write(key, refusal)
			}
			f.write(key, form)
			for _, events := range writes {
				f.write(key, events...)
			}

			if got := f.allows(key, "ads"); got != tt.want {
				t.Errorf("%+v with %s: allows() = %t", tt, order, got)
			}
		}
	}
	if !f.replaysAlike() {
		t.Error("replaying the log with full histories produced a different state")
	}
}

func TestEarlierCopies(t *testing.T) {
	t.Parallel()
	refusal := eventAt(event.Refused, clockTime(t, "9h14m5.1s"), "ads", "digest")
	givenAt, cutAt := clockTime(t, "9h14m40.25s"), clockTime(t, "9h14m")
	anna, alias := nthKey(1), nthKey(2)
	confirmation := func(at consent.Time) event.Event {
		e := copyAt(at, "digest")
		e.Kind = event.Confirmed
		return e
	}

	for _, tt := range []struct {
		name       string
		permission string
		story      func(f *feeder)
		want       bool
	}{
		{"under a linked id", "ads", func(f *feeder) {
			f.admitted(linkEvents(0, anna, alias)...)
			f.write(anna, formAt(givenAt, "ads"))
			f.write(alias, copyAt(cutAt, "ads"))
		}, true},
		{"in the form's entry", "ads", func(f *feeder) {
			f.apply(f.command(anna, formAt(givenAt, "ads")), f.command(anna, copyAt(cutAt, "ads")))
		}, true},
		{"among many other events", "ads", func(f *feeder) {
			others := make([]event.Event, 2*maxSearched)
			for i := range others {
				others[i] = copyAt(cutAt+consent.Time(i), "tips")
				others[i].Evidence.Reference = fmt.Sprint("clicks/", i)
			}
			f.write(anna, others...)
			f.write(anna, formAt(givenAt, "ads"))
			f.write(anna, copyAt(cutAt, "ads"))
		}, true},
		{"after many refusals", "ads", func(f *feeder) {
			for i := range consent.Time(2 * maxRecentEvents) {
				f.write(anna, eventAt(event.Refused, cutAt+1+i, "ads"))
			}
			f.write(anna, formAt(givenAt, "ads"))
			f.write(anna, copyAt(cutAt, "ads"))
		}, true},
		{"a later opt-out", "ads", func(f *feeder) {
			f.write(anna, formAt(givenAt, "ads"), eventAt(event.Withdrawn, givenAt+1, "ads"))
			f.write(anna, copyAt(cutAt, "ads"))
		}, false},
		{"a retracted form", "ads", func(f *feeder) {
			f.write(anna, formAt(givenAt, "ads"))
			f.write(anna, retractionOf(0, formAt(givenAt, "ads")))
			f.write(anna, copyAt(cutAt, "ads"))
		}, false},
		{"a form with a cut time", "ads", func(f *feeder) {
			f.write(anna, formAt(givenAt, "ads"))
			f.write(anna, formAt(cutAt, "ads"))
		}, false},
		{"an earlier time that isn't cut", "ads", func(f *feeder) {
			f.write(anna, formAt(givenAt, "ads"))
			f.write(anna, copyAt(cutAt+1, "ads"))
		}, false},
		{"only the reference, slightly earlier", "ads", func(f *feeder) {
			f.write(anna, formAt(givenAt, "ads"))
			bare := copyAt(givenAt-249, "ads")
			bare.Evidence = event.Evidence{Reference: bare.Evidence.Reference}
			f.write(anna, bare)
		}, true},
		{"a newer notice, slightly earlier", "tips", func(f *feeder) {
			f.write(anna, copyAt(givenAt, "tips"))
			copied := copyAt(givenAt-249, "tips")
			copied.Evidence.NoticeVersion = 4
			f.write(anna, copied)
		}, false},
		{"a confirmation with only its date", "digest", func(f *feeder) {
			f.write(anna, formAt(givenAt, "digest"), confirmation(givenAt+hour))
			f.write(anna, confirmation(clockTime(t, "0s")))
		}, true},
		{"a retracted copy of 0.14.0", "ads", func(f *feeder) {
			old := f.command(anna, copyAt(givenAt, "ads"), copyAt(cutAt, "ads"))
			old.Rules = version.CorrectionRules
			f.apply(old)
			f.write(anna, retractionOf(0, copyAt(cutAt, "ads")))
			f.write(anna, copyAt(cutAt, "ads"))
		}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newCopiesFeeder(t)
			f.write(anna, refusal)
			tt.story(f)

			if got := f.allows(anna, tt.permission); got != tt.want {
				t.Errorf("allows(%s) = %t, want %t", tt.permission, got, tt.want)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log with full histories produced a different state")
			}
		})
	}
}
