package store

import (
	"context"
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

// stepContext calls a function before each step of building a summary.
type stepContext struct {
	context.Context
	before func()
}

func (c stepContext) Err() error {
	c.before()
	return c.Context.Err()
}

// TestSummaryOfGrownHistory checks that a growing history is summarized even if no write has needed
// to read it.
func TestSummaryOfGrownHistory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	l := newLongID(t, Options{}, "uses", 0, 0)
	for i := 0; ; i++ {
		if err := l.store.BuildSummaries(t.Context()); err != nil || i == 30 {
			t.Fatalf("BuildSummaries() built no summary after %d events (error: %v)", 999*i, err)
		}
		if l.store.state.Load().histories.summaries[nthKey(1)] != nil {
			break
		}
		batch := make([]event.Event, 999)
		for i := range batch {
			batch[i] = historyKinds["withdrawals in turns"](i, l.stamp+1+consent.Time(i))
		}
		l.apply(l.command(nthKey(1), batch...))
	}
}

// TestBuildSummaries summarizes a long history after a restart, while new events arrive.
func TestBuildSummaries(t *testing.T) {
	testlong.Skip(t)
	f := newFeeder(t, openStore(t, Options{Dir: t.TempDir()}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	next := func(i int) event.Event {
		at := f.stamp + 1 + consent.Time(i)
		if i%500 > 0 { // keep consents rare: released versions read the full history for each
			return eventAt(event.Withdrawn, at, []string{"newsletter/email", "newsletter/sms"}[i%2])
		}
		e := granted(at, "newsletter/email")
		e.Evidence.Reference = fmt.Sprint("form-", at)
		return e
	}
	for range MaxUntestedEvents / 500 {
		events := make([]event.Event, 500)
		for i := range events {
			events[i] = next(i)
		}
		f.apply(f.command(nthKey(1), events...))
	}
	f.store.state.Load().histories.forget(nthKey(1))
	if err := f.store.BuildSummaries(t.Context()); err != nil || f.store.state.Load().histories.summaries[nthKey(1)] == nil {
		t.Errorf("BuildSummaries() = %v, want nil and a summary of the long history", err)
	}
	for _, c := range []struct {
		name            string
		between         *event.Event
		isKnown, goesOn bool
	}{
		{"quiet", nil, true, true},
		{"further event", new(next(1)), true, true},
		{"event that takes over the build", new(form(1, 0)), true, false},
		{"late event", new(granted(event.MinTime, "newsletter/email")), false, false},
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
				t.Fatalf("buildSummary() = %v after %d steps, continued past step 3 = %t, "+
					"want nil, %t",
					err, pieces, pieces > 3, c.goesOn)
			}
			if isKnown := st.histories.summaries[nthKey(1)] != nil; isKnown != c.isKnown {
				t.Errorf("summary cached = %t, want %t", isKnown, c.isKnown)
			}
			f.apply(f.command(nthKey(1), next(0)))
		})
	}
	if !f.replaysAlike() {
		t.Error("replaying the log with full histories produced a different state")
	}
}
