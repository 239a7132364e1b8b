package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

const pastPermission = "newsletter/email"

// pastReason returns the decision reason for a subject at a past time, both as known then and in
// hindsight. A policy must have existed at that time.
func (f *feeder) pastReason(key Key, at consent.Time) (then, hindsight consent.Reason, err error) {
	f.tb.Helper()
	tenant, err := f.store.PastTenant(testTenant, at)
	if err != nil {
		return 0, 0, err
	}
	past, err := f.store.PastRecord(tenant, key, at)
	if err != nil {
		return 0, 0, err
	}
	p := tenant.Policy.Permission(pastPermission)
	decide := func(r rules.Record) consent.Reason {
		return rules.Decide(p, r, rules.Question{}, at).Reason
	}
	return decide(past.Then.Served), decide(past.Today.Served), nil
}

// newPastFeeder returns a feeder with a policy whose only legal basis is consent.
func newPastFeeder(t *testing.T, o Options) *feeder {
	t.Helper()
	f := newFeeder(t, openStore(t, o))
	f.stamp = hour // earlier than any real clock
	f.apply(Command{TermStart: &TermStart{Term: 1, Epoch: 5}})
	if r := f.apply(Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: f.id(), Document: []byte(pastPolicies[1]),
	}})[0]; r.Err != nil {
		t.Fatal(r.Err)
	}
	return f
}

// writeNew applies events under the newest rules, and returns the entry's timestamp.
func (f *feeder) writeNew(key Key, events ...event.Event) consent.Time {
	f.tb.Helper()
	if r := f.apply(f.command(key, events...))[0]; r.Err != nil {
		f.tb.Fatal(r.Err)
	}
	return f.stamp
}

func TestPastRecord(t *testing.T) {
	t.Parallel()
	f := newPastFeeder(t, Options{})
	anna, cookie := nthKey(1), nthKey(2)
	put := f.stamp
	given := granted(0, pastPermission)
	gave := f.writeNew(anna, given)
	refused := f.writeNew(cookie, eventAt(event.Refused, 0, pastPermission))
	f.apply(f.linked(0, anna, cookie))
	linked := f.stamp
	unlinked := f.writeNew(anna, eventAt(event.Unlinked, 0))
	apart := f.writeNew(anna, f.retractionOfLast(anna, event.Linked))
	late := f.writeNew(anna, eventAt(event.Withdrawn, linked, pastPermission))
	retracted := f.writeNew(anna, retractionOf(0, eventAt(event.Withdrawn, linked, pastPermission)))
	bob, phone := nthKey(4), nthKey(5)
	f.writeNew(bob, granted(0, pastPermission))
	unknown := f.writeNew(phone, eventAt(event.Refused, 0, pastPermission))
	f.apply(f.linked(0, bob, phone))

	for _, tt := range []struct {
		name            string
		key             Key
		at              consent.Time
		then, hindsight consent.Reason
	}{
		{"before anything", anna, gave - 1, consent.ReasonNoConsent, consent.ReasonNoConsent},
		{"with the consent", anna, gave, consent.ReasonConsent, consent.ReasonConsent},
		{"before the link", anna, refused, consent.ReasonConsent, consent.ReasonConsent},
		{"while linked", anna, linked, consent.ReasonRefused, consent.ReasonConsent},
		{"after the link", anna, unlinked, consent.ReasonRefused, consent.ReasonConsent},
		{"after the link turned out wrong", anna, apart, consent.ReasonConsent, consent.ReasonConsent},
		{"with a withdrawal that was a mistake", anna, late, consent.ReasonWithdrawn,
			consent.ReasonConsent},
		{"without it", anna, retracted, consent.ReasonConsent, consent.ReasonConsent},
		{"before a link that stands today", bob, unknown, consent.ReasonConsent, consent.ReasonRefused},
		{"an unknown subject", nthKey(3), retracted, consent.ReasonNoConsent,
			consent.ReasonNoConsent},
	} {
		then, hindsight, err := f.pastReason(tt.key, tt.at)
		if then != tt.then || hindsight != tt.hindsight || err != nil {
			t.Errorf("%s: pastReason() = %s, %s, %v, want %s, %s, nil",
				tt.name, then, hindsight, err, tt.then, tt.hindsight)
		}
	}
	if tenant, err := f.store.PastTenant(testTenant, put-1); err != nil || tenant.Policy != nil {
		t.Errorf("PastTenant() before the first policy = %+v, %v, want a tenant with no policy",
			tenant, err)
	}
	if _, err := f.store.PastTenant("another", put); !errors.Is(err, consent.ErrUnknownTenant) {
		t.Errorf("PastTenant(unknown tenant) = %v, want ErrUnknownTenant", err)
	}
}

// linked returns the command that links some subjects.
func (f *feeder) linked(at consent.Time, subjects ...Key) Command {
	c := f.command(Key{})
	c.Write.Events = linkEvents(at, subjects...)
	return c
}

// TestPastUnknown deletes events that affected a decision. A query for a time before the deletion
// must return ErrPastUnknown.
func TestPastUnknown(t *testing.T) {
	t.Parallel()
	anna, cookie := nthKey(1), nthKey(2)
	for _, tt := range []struct {
		name   string
		remove func(f *feeder) // called after Anna has consented
		why    string
	}{
		{"an erasure", func(f *feeder) {
			f.writeNew(anna, eventAt(event.Erased, 0))
		}, "was erased at"},
		{"a retracted erasure", func(f *feeder) {
			at := f.writeNew(anna, eventAt(event.Erased, f.stamp))
			f.writeNew(anna, retractionOf(0, eventAt(event.Erased, at-second)))
		}, "was erased at"},
		{"an erasure of a linked id", func(f *feeder) {
			f.writeNew(cookie, eventAt(event.Erased, 0))
		}, "was erased at"},
		{"an undone import", func(f *feeder) { f.undoImport(f.newestImport()) }, "was undone at"},
		{"an undone import with an erasure", func(f *feeder) {
			number := f.beginImport()
			f.apply(
				f.importRows(number, anna, eventAt(event.Erased, f.stamp)))
			f.undoImport(number)
		}, "was undone at"},
		{"a restore", func(f *feeder) {
			f.replaceKeeping(f.tb, 1000, snapshotOf(f.tb, f.replay(f.index()-1)))
		}, "was restored at"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newPastFeeder(t, Options{})
			f.apply(f.linked(0, anna, cookie))
			number := f.beginImport()
			before := f.stamp
			f.apply(
				f.importRows(number, anna, granted(before, pastPermission)))
			at := f.stamp
			tt.remove(f)
			removed := f.stamp
			if _, _, err := f.pastReason(anna, at); !errors.Is(err, consent.ErrPastUnknown) ||
				!strings.Contains(err.Error(), tt.why) {
				t.Errorf("pastReason(before the removal) = %v, want ErrPastUnknown containing %q",
					err, tt.why)
			}
			if _, _, err := f.pastReason(anna, removed); err != nil {
				t.Errorf("pastReason(after the removal) = %v, want nil", err)
			}
			if _, _, err := f.pastReason(nthKey(3), before); err != nil {
				t.Errorf("pastReason(unrelated subject) = %v, want nil", err)
			}
		})
	}
}

// newestImport returns the number of the newest import.
func (f *feeder) newestImport() uint64 {
	e, _, err := f.store.beginPreview(f.stamp)
	if err != nil {
		f.tb.Fatal(err)
	}
	defer e.endPreview()
	return e.newestImport()
}

// TestPastAfterNewCluster starts a new cluster from a single replica. That replica may have missed
// writes, so the past after its last write is unknown.
func TestPastAfterNewCluster(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	f := newPastFeeder(t, o)
	known := f.writeNew(nthKey(1), granted(0, pastPermission))
	if err := f.store.BeginEpoch(9, f.index()+1); err != nil {
		t.Fatal(err)
	}
	closeStore(t, f.store)
	f.store = openStore(t, o)
	if _, _, err := f.pastReason(nthKey(1), known); err != nil {
		t.Errorf("pastReason(at the last write) = %v, want nil", err)
	}
	if _, _, err := f.pastReason(nthKey(1), known+1); !errors.Is(err, consent.ErrPastUnknown) {
		t.Errorf("pastReason(after the last write) = %v, want %v", err, consent.ErrPastUnknown)
	}
}

// TestPastBeforeRestoresWereRecorded covers data from versions that didn't record restore times. A
// query must return ErrPastUnknown only if a restore may have happened.
func TestPastBeforeRestoresWereRecorded(t *testing.T) {
	t.Parallel()
	for _, restored := range []bool{false, true} {
		f := newPastFeeder(t, Options{})
		before := f.stamp
		if restored {
			stream := snapshotOf(t, f.store)
			f.sendStream(stream, 1)
			if err := f.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
				t.Fatal(err)
			}
		}

		st := f.store.state.Load()
		restores := []byte{prefixRestore}
		if err := st.ledger.db.DeleteRange(restores, prefixEnd(restores), nil); err != nil {
			t.Fatal(err)
		}
		st.recordsRestores = false

		upgraded := f.writeNew(nthKey(1), granted(0, pastPermission))
		_, _, err := f.pastReason(nthKey(1), before)
		if errors.Is(err, consent.ErrPastUnknown) != restored {
			t.Errorf("restored=%t: pastReason() = %v, want ErrPastUnknown if and only if restored",
				restored, err)
		}
		if _, _, err := f.pastReason(nthKey(1), upgraded); err != nil {
			t.Errorf("restored=%t: pastReason(after the upgrade) = %v, want nil", restored, err)
		}
	}
}

// TestPastEvidence covers a consent that later turns out to be a replay of an older, withdrawn
// consent. A query for an earlier time must still return the decision made at that time.
func TestPastEvidence(t *testing.T) {
	t.Parallel()
	f := newPastFeeder(t, Options{})
	anna, cookie := nthKey(1), nthKey(2)
	start := f.stamp
	f.writeNew(anna, eventAt(event.Withdrawn, start-minute, pastPermission))
	before := f.writeNew(anna, granted(0, pastPermission))
	f.writeNew(cookie, granted(start-2*minute, pastPermission))
	f.apply(f.linked(0, anna, cookie))
	after := f.writeNew(anna, granted(0, pastPermission)) // a replay
	for at, want := range map[consent.Time]consent.Reason{
		before: consent.ReasonConsent, after: consent.ReasonWithdrawn,
	} {
		if then, _, err := f.pastReason(anna, at); then != want || err != nil {
			t.Errorf("pastReason(%s) = %s, %v, want %s", at, then, err, want)
		}
	}
	p := f.store.Head().Tenants[testTenant].Policy.Permission(pastPermission)
	if d := rules.Decide(p, f.record(anna), rules.Question{}, after); d.Allowed {
		t.Errorf("Decide() = %+v, want DENY", d)
	}
}

// TestPastBeforeReinstatedErasure retracts an erasure, and then retracts the retraction. The
// reinstated erasure deletes the events recorded in between.
func TestPastBeforeReinstatedErasure(t *testing.T) {
	t.Parallel()
	f := newPastFeeder(t, Options{})
	anna := nthKey(1)
	erasure := eventAt(event.Erased, f.stamp)
	f.writeNew(anna, erasure)
	retraction := retractionOf(f.stamp, erasure)
	f.writeNew(anna, retraction)
	between := f.writeNew(anna, granted(erasure.OccurredAt-minute, pastPermission))
	if then, _, err := f.pastReason(anna, between); then != consent.ReasonConsent || err != nil {
		t.Errorf("pastReason() while the erasure is retracted = %s, %v, want ReasonConsent",
			then, err)
	}
	f.writeNew(anna, retractionOf(0, retraction))
	if then, _, err := f.pastReason(anna, between); !errors.Is(err, consent.ErrPastUnknown) {
		t.Errorf("pastReason() after the erasure is reinstated = %s, %v, want %v",
			then, err, consent.ErrPastUnknown)
	}
}

// TestKeptEventsKeepTheirStamp checks that a restore preserves an opt-out's recording time. The
// opt-out's event time is later than its recording time, because the clock was previously ahead.
func TestKeptEventsKeepTheirStamp(t *testing.T) {
	t.Parallel()
	f := newPastFeeder(t, Options{})
	anna, now := nthKey(1), f.stamp+minute
	f.stamp += hour
	f.writeNew(anna, granted(0, pastPermission))
	stream := snapshotOf(t, f.store)
	c := f.commandAt(now, anna, eventAt(event.Withdrawn, 0, pastPermission))
	c.Rules = version.NewestRules
	f.applyAt(now, c)
	f.replaceKeeping(t, 1000, stream)
	events := history(t, f.store, anna)
	if kept := events[len(events)-1]; kept.Event.Kind != event.Withdrawn || kept.Stamp != now {
		t.Errorf("last event after the restore = %+v, want a withdrawal recorded at %s", kept, now)
	}
}
