package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
)

// scanCounter counts the scans of the ledger's events.
type scanCounter struct {
	pebble.Reader
	scans int
}

func (c *scanCounter) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	if o.LowerBound[0] == prefixEvent {
		c.scans++
	}
	return c.Reader.NewIter(o)
}

// measure returns the number of scans that a command makes, and the cost of its folds and reads.
func (f *feeder) measure(c Command) (scans, cost int) {
	f.tb.Helper()
	txn, _, err := f.store.beginPreview(f.stamp + second)
	if err != nil {
		f.tb.Fatal(err)
	}
	defer txn.endPreview()

	counter := &scanCounter{Reader: txn.reader}
	txn.reader = counter
	if c.Import != nil {
		err = applyImport(txn, c.Import).Err
	} else {
		_, err = writeEvents(txn, c.Write)
	}
	if err != nil || txn.err != nil {
		f.tb.Fatal(err, txn.err)
	}
	return counter.scans, txn.budget.spent
}

// widePolicy returns a policy with n partners, and a newsletter on a channel.
func widePolicy(n int, channel string) []byte {
	var policy strings.Builder
	policy.WriteString("channels: {mail: email}\npurposes:\n")
	fmt.Fprintf(&policy, "  news: {bases: [consent], channels: {%s: }}\n", channel)
	for i := range n {
		fmt.Fprintf(&policy, "  partner-%d: {bases: [consent], gpc: objection}\n", i)
	}
	return []byte(policy.String())
}

// manyForms returns n consents with their own references, from a time on.
func manyForms(n int, from consent.Time, permission string) []event.Event {
	events := make([]event.Event, n)
	for i := range events {
		events[i] = formAt(from+consent.Time(i)*second+250, permission)
		events[i].Evidence.Reference = fmt.Sprint("forms/", i)
	}
	return events
}

// wideForm returns a form that refuses the first half of n partners, and accepts the others.
func wideForm(n int, at consent.Time) []event.Event {
	events := make([]event.Event, n)
	for i := range events {
		events[i] = formAt(at, fmt.Sprint("partner-", i))
		events[i].Evidence.Reference = fmt.Sprint("forms/", at)
		if i < n/2 {
			events[i].Kind, events[i].Unique, events[i].OfForm = event.Refused, false, false
		}
	}
	return events
}

// wideCommands prepare an id, and return a command with n or more of its events.
var wideCommands = map[string]func(f *feeder, id Key, n int) Command{
	"undo of a corrected import": func(f *feeder, id Key, n int) Command {
		misread := f.beginImport()
		f.apply(f.importRows(misread, id, manyForms(n, firstStamp-90*wholeDay, "news/email")...))
		corrected := manyForms(n, firstStamp-30*wholeDay, "news/email")
		f.apply(f.importRows(f.beginImport(), id, corrected...))
		return Command{Import: &ImportCommand{
			Tenant: testTenant, Number: misread, Subjects: []Key{id},
		}}
	},
	"sync after a rename": func(f *feeder, id Key, n int) Command {
		f.write(id, manyForms(n, firstStamp-90*wholeDay, "news/email")...)
		f.mustPutPolicy(widePolicy(n, "mail"), "")
		return f.command(id, manyForms(n, firstStamp-30*wholeDay, "news/mail")...)
	},
	"sync after an opt-out": func(f *feeder, id Key, n int) Command {
		f.write(id, manyForms(n, firstStamp-90*wholeDay, "news/email")...)
		f.write(id, eventAt(event.Withdrawn, firstStamp-60*wholeDay))
		return f.command(id, manyForms(n, firstStamp-30*wholeDay, "news/email")...)
	},
	"sync with cut times": func(f *feeder, id Key, n int) Command {
		events := manyForms(n, firstStamp-wholeDay, "news/email")
		f.write(id, events...)
		for i := range events {
			events[i].OccurredAt -= 250
			events[i].OfForm = false
		}
		return f.command(id, events...)
	},
	"repeated signal": func(f *feeder, id Key, n int) Command {
		signal := func(replaces consent.Time) Command {
			objections := make([]event.Event, n)
			for i := range objections {
				objections[i] = eventAt(event.Objected, 0, fmt.Sprint("partner-", i))
				objections[i].Replaces = replaces
			}
			return f.command(id, objections...)
		}
		f.apply(signal(0))
		f.apply(signal(f.stamp))
		return signal(f.stamp)
	},
	"form": func(f *feeder, id Key, n int) Command {
		f.write(id, wideForm(n, firstStamp-wholeDay)...)
		return f.command(id, wideForm(n, f.stamp)...)
	},
	"form after too many events for a batch": func(f *feeder, id Key, n int) Command {
		uses := make([]event.Event, MaxUntestedEvents)
		for i := range uses {
			uses[i] = eventAt(event.Used, firstStamp-wholeDay+consent.Time(i), "news/email")
		}
		f.write(id, uses...)
		f.write(id, granted(0, "news/email"))
		return f.command(id, wideForm(n, f.stamp+1)...)
	},
	"overtaken form": func(f *feeder, id Key, n int) Command {
		f.write(id, wideForm(n, f.stamp)...)
		return f.command(id, wideForm(n, f.stamp-minute)...)
	},
	"form after an erasure": func(f *feeder, id Key, n int) Command {
		f.write(id, wideForm(n, firstStamp-wholeDay)...)
		f.write(id, eventAt(event.Erased, 0))
		return f.command(id, wideForm(n, f.stamp+1)...)
	},
}

// TestWideCommandsAreLinear checks that no event of a command reads or folds the history anew.
func TestWideCommandsAreLinear(t *testing.T) {
	t.Parallel()
	const few, many = 40, 400

	for name, prepare := range wideCommands {
		t.Run(name, func(t *testing.T) {
			measure := func(n int) (scans, cost int) {
				f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
				f.mustPutPolicy(widePolicy(n, "email"), "")
				return f.measure(prepare(f, nthKey(1), n))
			}

			_, fewCost := measure(few)
			scans, cost := measure(many)
			if scans > 10 || cost > 2*many/few*fewCost {
				t.Errorf("%d events take %d scans and cost %d, want at most 10 scans and twice "+
					"the cost per event of %d events, which cost %d",
					many, scans, cost, few, fewCost)
			}
		})
	}
}

// TestWideFormEqualsItsChoices compares recent forms that are folded as a batch with the same forms
// under the rules that fold each choice.
func TestWideFormEqualsItsChoices(t *testing.T) {
	t.Parallel()
	const n = maxShortHistory + 2
	id := nthKey(1)

	// A negative lead is a slow clock, or a form that was overtaken.
	answersBy := func(by version.Rules) (answers []map[string]consent.Decision) {
		f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
		f.mustPutPolicy(widePolicy(n, "email"), "")
		for turn, lead := range []consent.Time{0, -3 * second, minute, -2 * minute, 0, -hour} {
			events := wideForm(n, f.stamp+lead)
			for i := range events {
				events[i].OfForm = false
				events[i].Scope.Permissions[0] = fmt.Sprint("partner-", (i+turn*n/3)%n)
			}

			c := f.command(id, events...)
			c.Rules = by
			f.applyAt(f.stamp+second, c)
			tenant := f.store.Head().Tenants[testTenant]
			answers = append(answers, decideAll(tenant, f.record(id), f.stamp+second))
		}
		return answers
	}

	want := answersBy(version.CorrectionRules)
	if diff := cmp.Diff(want, answersBy(version.NewestRules)); diff != "" {
		t.Errorf("decisions after each form mismatch (-one by one +batch):\n%s", diff)
	}
}
