package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

// lengthen writes Used events for key until its history is too long to share with linked ids.
func (f *feeder) lengthen(key Key) {
	f.tb.Helper()
	uses := make([]event.Event, MaxUntestedEvents)
	for i := range uses {
		uses[i] = eventAt(event.Used, f.stamp+1+consent.Time(i), "bills")
	}
	f.stamp += MaxUntestedEvents

	for batch := range slices.Chunk(uses, 1000) {
		f.mustApply(f.command(key, batch...))
	}
}

const refoldedPolicy = `
purposes:
  tips: {bases: [consent, legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  games: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  profiles: {profiling_for_marketing: true, bases: [consent]}
  stock: {bases: [consent], once: true}
  bills: {bases: [contract], necessary_for_contract: true}
`

func (f *feeder) link(keys ...Key) {
	f.tb.Helper()
	c := f.command(Key{})
	c.Write.Events = linkEvents(0, keys...)
	f.mustApply(c)
}

// The CRM sends a proof and a revocation under Anna's address. She opts out, and the CRM sends both
// again under her customer number.
func TestLongHistoriesDateReplays(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	address, number := nthKey(1), nthKey(2)
	proof := granted(0, "stock")
	proof.Kind = event.EvidenceAdded
	revocation := eventAt(event.ObjectionLifted, 0, "games")
	revocation.Evidence.Source = "crm"

	for i, long := range []Key{address, number} {
		t.Run(fmt.Sprint("id ", i), func(t *testing.T) {
			t.Parallel()
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			f.mustPutPolicy([]byte(refoldedPolicy), "")
			f.lengthen(long)
			say := func(key Key, events ...event.Event) { f.mustApply(f.command(key, events...)) }

			say(address, proof, revocation)
			say(address, eventAt(event.Withdrawn, 0, "stock"), eventAt(event.Objected, 0, "games"))
			say(number, eventAt(event.Granted, f.stamp+1, "stock"))
			say(number, proof)
			f.link(address, number)
			say(number, revocation)
			for _, permission := range []string{"stock", "games"} {
				if f.allows(number, permission) {
					t.Errorf("allows(%s) after a replay = true, want false", permission)
				}
			}

			proof := proof
			proof.Evidence.Reference = "form-2"
			say(number, proof, eventAt(event.ObjectionLifted, f.stamp+1, "games"))
			for _, permission := range []string{"stock", "games"} {
				if !f.allows(number, permission) {
					t.Errorf("allows(%s) after a new event = false, want true", permission)
				}
			}
		})
	}
}

// Anna's revocation is replayed under a phone number that has since been reassigned. The replay
// must not revoke the new owner's opt-out.
func TestFormerOwnersRevocationStaysOld(t *testing.T) {
	t.Parallel()
	revocation := eventAt(event.ObjectionLifted, 0, "games")
	revocation.Evidence.Reference = "ticket-1"

	h := newReassignment(t)
	h.mustApply(h.command(h.customer, revocation))
	h.say(eventAt(event.Linked, 0), eventAt(event.Invalidated, 0), eventAt(event.Unlinked, 0))
	h.say(eventAt(event.Objected, 0, "games"), revocation)
	h.check(false, false)
}
