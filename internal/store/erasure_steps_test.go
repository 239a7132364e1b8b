package store

import (
	"bytes"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestLengthAfterSteps checks that a history's length is recounted after an incremental erasure
// removes more events than had been counted.
func TestLengthAfterSteps(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	l := newLongID(t, Options{}, "uses", MaxUntestedEvents+2000, 0)
	if err := l.store.Restore(bytes.NewReader(snapshotOf(t, l.store))); err != nil { // restart
		t.Fatal(err)
	}
	l.slowestEntry(l.mustLimit(longCommands["erasure"](l)))
	load, err := l.store.EstimateCost(new(longCommands["consent"](l)))
	if left := len(history(t, l.store, nthKey(1))); err != nil || load.Events != left {
		t.Errorf("EstimateCost() after the erasure = %+v, %v, want %d events", load, err, left)
	}
}

// TestIncrementalErasureWithFormerLink checks that no step of an incremental erasure reads the full
// history on behalf of a formerly linked id.
func TestIncrementalErasureWithFormerLink(t *testing.T) {
	t.Parallel()
	l := newLongID(t, Options{erasedAtOnce: 100}, "uses", 200, 0)
	l.apply(l.mustLimit(longCommands["link"](l)))
	l.apply(l.mustLimit(l.command(nthKey(1), eventAt(event.Unlinked, 0))))
	l.apply(l.mustLimit(longCommands["erasure"](l)))
	steps := 0
	for ; l.store.NextDue() <= l.stamp; steps++ {
		l.apply()
		if read := l.store.lastHistoryRead.Load(); read != nil && *read == nthKey(1) {
			t.Fatalf("erasure step %d read the full history, want no full read", steps)
		}
	}
	if steps < 10 || !l.replaysAlike() {
		t.Errorf("erasure took %d steps, want at least 10 and the same state as a log replay with "+
			"full histories", steps)
	}
}

// TestIncrementalErasureKeepsGuardianRefusal checks that a guardian's refusal survives an
// incremental erasure, even if the stripped event is identical to a retracted event.
func TestIncrementalErasureKeepsGuardianRefusal(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{erasedAtOnce: 1}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	bare := event.Event{
		Kind: event.AttributesSet, OccurredAt: f.stamp - hour,
		Attributes: event.Attributes{GuardianAuthorised: new(false)},
	}
	full, confirmed := bare, granted(0, "newsletter/email")
	full.Attributes.Country, confirmed.Kind = new("DE"), event.Confirmed
	for _, e := range []event.Event{
		bare, retractionOf(0, bare), full, eventAt(event.Erased, 0), eventAt(event.Unsuppressed, 0),
		granted(0, "newsletter/email"), confirmed,
	} {
		f.apply(f.command(nthKey(1), e))
		for f.store.NextDue() <= f.stamp {
			f.apply()
		}
	}
	p := f.store.Head().Tenants[testTenant].Policy.Permission("newsletter/email")
	if d := rules.Decide(p, f.record(nthKey(1)), rules.Question{}, f.stamp); d.Allowed {
		t.Errorf("Decide() after a guardian's refusal and an erasure = ALLOW %v, want DENY",
			d.Reason)
	}
}
