package store

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

const newOwnerPolicy = `
purposes:
  games: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  polls: {bases: [consent], proof_required: false}
  bills: {bases: [contract], necessary_for_contract: true}
`

// reassignment is a fixture in which Anna's phone number has an active contract and an objection to
// the "games" purpose.
type reassignment struct {
	*feeder
	number, customer Key
}

func newReassignment(t *testing.T) reassignment {
	t.Helper()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}.WithSummariesFrom(2)))
	f.mustPutPolicy([]byte(newOwnerPolicy), "")

	h := reassignment{f, nthKey(1), nthKey(2)}
	h.say(contractSince(firstStamp-100*hour), eventAt(event.Objected, firstStamp-99*hour, "games"))
	return h
}

func contractSince(at consent.Time) event.Event {
	return factsFrom("shop", at, event.Attributes{ContractActive: new(true)})
}

// say writes each event for the phone number in a separate entry. A Linked event links the number
// to the customer id.
func (h reassignment) say(events ...event.Event) {
	h.tb.Helper()
	for _, e := range events {
		c := h.command(h.number, e)
		if e.Kind == event.Linked {
			c.Write.Events = linkEvents(e.OccurredAt, h.number, h.customer)
		}
		h.mustApply(c)
	}
}

// allows reports whether the permission is currently allowed for key.
func (f *feeder) allows(key Key, permission string) bool {
	tenant := f.store.Head().Tenants[testTenant]
	return decideAll(tenant, f.record(key), f.stamp+1)[permission].Allowed
}

func (h reassignment) check(wantGames, wantBills bool) {
	h.tb.Helper()
	if got := h.allows(h.number, "games"); got != wantGames {
		h.tb.Errorf("allows(games) = %t, want %t", got, wantGames)
	}
	if got := h.allows(h.number, "bills"); got != wantBills {
		h.tb.Errorf("allows(bills) = %t, want %t", got, wantBills)
	}
	if !h.replaysAlike() {
		h.tb.Error("replaying the log with full histories produced a different state")
	}
}

func TestWhatStaysWithReassignedID(t *testing.T) {
	t.Parallel()
	link, unlink := eventAt(event.Linked, 0), eventAt(event.Unlinked, 0)
	invalidate := eventAt(event.Invalidated, 0)
	at := func(e event.Event, at consent.Time) event.Event {
		e.OccurredAt = at
		return e
	}

	const dayStart = firstStamp - 72*hour
	const dayEnd = dayStart + 24*hour - 1
	oldLink := at(link, dayStart-hour)

	type events = []event.Event
	for name, tt := range map[string]struct {
		events       events
		games, bills bool
	}{
		"linked":                  {events{link, invalidate, unlink}, true, false},
		"never linked":            {events{invalidate, unlink}, false, false},
		"first linked in between": {events{invalidate, link, unlink}, false, false},
		"linked twice in between": {events{invalidate, link, link, unlink}, false, false},
		"logins in between":       {events{link, invalidate, link, link, link, unlink}, true, false},
		"linked anew in between":  {events{link, unlink, invalidate, link, unlink}, false, false},
		"a login before a late invalidation": {events{
			oldLink, at(link, dayStart+second), at(invalidate, dayStart), at(unlink, dayStart+minute),
		}, true, false},

		"a date": {events{at(invalidate, dayEnd), at(unlink, dayStart)}, false, false},
		"a date, and a link": {
			events{oldLink, at(invalidate, dayEnd), at(unlink, dayStart)}, false, false,
		},
		"a date, the unlink first": {
			events{at(unlink, dayStart), at(invalidate, dayEnd)}, false, false,
		},
		"a date with 25 hours": {
			events{at(unlink, dayStart), at(invalidate, dayEnd+hour)}, false, false,
		},
		"a date, and a contract of the next day": {
			events{at(unlink, dayStart), contractSince(dayEnd + 1), at(invalidate, dayEnd)},
			false, true,
		},
		"a date, and a second unlink": {events{
			at(unlink, dayStart), at(unlink, dayStart+7*minute), at(invalidate, dayEnd),
		}, false, false},
		"hours and minutes": {
			events{at(invalidate, dayStart+8*minute-1), at(unlink, dayStart+7*minute)}, false, false,
		},
		"an audit 20 hours after an unlink with a time": {
			events{at(unlink, dayStart+minute), at(invalidate, dayStart+20*hour)}, false, true,
		},
		"an audit two days after an unlink": {
			events{at(unlink, dayStart), at(invalidate, dayEnd+24*hour)}, false, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newReassignment(t)
			h.say(tt.events...)
			h.check(tt.games, tt.bills)
		})
	}
}

// The restore relinks the reassigned phone number. This reinstates the objection, but not the
// contract.
func TestRestoreKeepsReassignment(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	type events = []event.Event
	for name, pair := range map[string]events{
		"without a time": {eventAt(event.Invalidated, 0), eventAt(event.Unlinked, 0)},
		"at one instant": {
			eventAt(event.Invalidated, firstStamp-hour), eventAt(event.Unlinked, firstStamp-hour),
		},
		"with a date": {
			eventAt(event.Invalidated, firstStamp-hour),
			eventAt(event.Unlinked, firstStamp-25*hour),
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for inBackup := range pair {
				h := newReassignment(t)
				h.say(eventAt(event.Linked, firstStamp-98*hour))
				h.say(pair[:inBackup]...)
				backup := snapshotOf(t, h.store)
				h.say(pair[inBackup:]...)

				for _, epoch := range []uint64{1001, 1002} {
					h.replace(t, epoch, backup)
					h.check(false, false)
				}
			}
		})
	}
}

// A restore writes a placeholder for a lost unlink. The placeholder must not end consents or
// opt-outs recorded after the invalidation.
func TestRestoreKeepsEventsAfterInvalidation(t *testing.T) {
	t.Parallel()
	h := newReassignment(t)
	h.say(eventAt(event.Linked, 0), eventAt(event.Invalidated, 0), granted(0, "polls"))
	backup := snapshotOf(t, h.store)
	h.say(eventAt(event.Unlinked, 0))
	h.replace(t, 1001, backup)

	if !h.allows(h.number, "polls") {
		t.Error("allows(polls) after the restore = false, want true")
	}
	h.say(eventAt(event.Unlinked, 0))
	h.check(false, false)
}

// Loading a history skips the middle of a run of identical invalidations. A late unlink may have a
// timestamp anywhere in that run.
func TestLateUnlinkAmongReplayedInvalidations(t *testing.T) {
	t.Parallel()
	const first = firstStamp - 50*hour

	h := newReassignment(t)
	h.say(eventAt(event.Linked, first-hour))
	for n := range consent.Time(5) {
		h.say(eventAt(event.Invalidated, first+n*hour))
	}
	h.say(eventAt(event.Unlinked, first+2*hour+minute))
	h.check(true, false)
}

// The customer id is unlinked before the phone number is reassigned. The number must keep the
// objection, because no other id holds it.
func TestLastIDKeepsOptOuts(t *testing.T) {
	t.Parallel()
	const reassignedAt = firstStamp - 10*hour
	left := eventAt(event.Unlinked, firstStamp-100*hour)

	h := newReassignment(t)
	h.say(eventAt(event.Linked, firstStamp-101*hour))
	h.say(eventAt(event.Invalidated, reassignedAt), eventAt(event.Unlinked, reassignedAt+minute))
	h.check(true, false)
	backup := snapshotOf(t, h.store)

	h.mustApply(h.command(h.customer, left))
	h.check(false, false)

	h.mustApply(h.command(h.customer, retractionOf(0, history(t, h.store, h.customer)[1].Event)))
	h.check(true, false)

	// The restore drops the customer id's unlink, but copies the timestamps that the unlink
	// recorded.
	h.replace(t, 1001, backup)
	h.check(true, false)
}

// A link falls between two invalidations. Once the second is retracted, the link is newer than the
// only remaining invalidation.
func TestReassignmentIgnoresRetractedInvalidation(t *testing.T) {
	t.Parallel()
	const at = firstStamp - 10*hour
	mistake := eventAt(event.Invalidated, at+2*second)
	next := nthKey(3)

	h := newReassignment(t)
	h.say(eventAt(event.Linked, firstStamp-101*hour), eventAt(event.Invalidated, at), mistake)
	h.mustApply(h.command(h.customer, eventAt(event.Unlinked, firstStamp-100*hour)))
	link := h.command(next)
	link.Write.Events = linkEvents(at+second, h.number, next)
	h.mustApply(link)
	h.say(eventAt(event.Unlinked, at+minute), retractionOf(0, mistake))
	h.check(false, false)

	h.mustApply(h.command(next, eventAt(event.Unlinked, 0)))
	h.check(false, false)
}

// A link is folded before an invalidation with the same timestamp, so it lands inside the run of
// identical invalidations.
func TestLinkAtEndOfReplayedInvalidations(t *testing.T) {
	t.Parallel()
	const first = firstStamp - 50*hour

	h := newReassignment(t)
	h.say(eventAt(event.Linked, first-hour))
	for n := range consent.Time(3) {
		h.say(eventAt(event.Invalidated, first+n*minute))
	}
	h.say(eventAt(event.Linked, first+2*minute), granted(first-2*hour, "polls"))
	h.check(false, true)
}
