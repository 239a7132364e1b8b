package store

import (
	"context"
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
)

// stepContext calls a function before each step of building a summary.
type stepContext struct {
	context.Context //nolint:containedctx // it is one
	before          func()
}

func (c stepContext) Err() error {
	c.before()
	return c.Context.Err()
}

// TestSummaryOfGrownHistory summarizes a history that has grown without any event that needed it.
func TestSummaryOfGrownHistory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	l := newLongID(t, Options{}, "uses", 0, 0)
	for i := 0; ; i++ {
		if err := l.store.BuildSummaries(t.Context()); err != nil || i == 30 {
			t.Fatalf("%d events are still unknown: %v", 999*i, err)
		}
		if l.store.state.Load().histories.summaries[nthKey(1)] != nil {
			break
		}
		batch := make([]consent.Event, 999)
		for i := range batch {
			batch[i] = historyKinds["withdrawals in turns"](i, l.stamp+1+consent.Time(i))
		}
		l.apply(l.command(nthKey(1), batch...))
	}
}

// TestBuildSummaries summarizes a long history after a start, while further events arrive.
func TestBuildSummaries(t *testing.T) {
	testlong.Skip(t)
	f := newFeeder(t, openStore(t, Options{Dir: t.TempDir()}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	next := func(i int) consent.Event {
		at := f.stamp + 1 + consent.Time(i)
		if i%500 > 0 { // the released versions read all for each consent
			return event(consent.Withdrawn, at, []string{"newsletter/email", "newsletter/sms"}[i%2])
		}
		e := granted(at, "newsletter/email")
		e.Evidence.Reference = fmt.Sprint("form-", at)
		return e
	}
	for range MaxUntestedEvents / 500 {
		events := make([]consent.Event, 500)
		for i := range events {
			events[i] = next(i)
		}
		f.apply(f.command(nthKey(1), events...))
	}
	f.store.state.Load().histories.forget(nthKey(1))
	if err := f.store.BuildSummaries(t.Context()); err != nil || f.store.state.Load().histories.summaries[nthKey(1)] == nil {
		t.Errorf("a long history isn't known after a start: %v", err)
	}
	for _, c := range []struct {
		name            string
		between         *consent.Event
		isKnown, goesOn bool
	}{
		{"quiet", nil, true, true},
		{"further event", new(next(1)), true, true},
		{"event that takes the study over", new(form(1, 0)), true, false},
		{"late event", new(granted(consent.MinTime, "newsletter/email")), false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			st := f.store.state.Load()
			st.histories.forget(nthKey(1))
			pieces := 0
			ctx := stepContext{t.Context(), func() {
				if pieces++; pieces == 2 && c.between != nil {
					f.apply(f.command(nthKey(1), *c.between))
				}
			}}
			if err := f.store.buildSummary(ctx, st, nthKey(1)); err != nil || (pieces > 3) != c.goesOn {
				t.Fatalf("%d pieces: %v", pieces, err)
			}
			if isKnown := st.histories.summaries[nthKey(1)] != nil; isKnown != c.isKnown {
				t.Errorf("known: %t, want %t", isKnown, c.isKnown)
			}
			f.apply(f.command(nthKey(1), next(0)))
		})
	}
	if !f.replaysAlike() {
		t.Error("another state than with whole histories")
	}
}
