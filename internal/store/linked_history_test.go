package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
)

// regular simulates a frequent visitor who accepts the "profiles" consent banner under their
// customer number.
type regular struct {
	*feeder
	customer, address Key
}

func newRegular(t *testing.T) *regular {
	t.Helper()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(refoldedPolicy), "")
	return &regular{feeder: f, customer: nthKey(1), address: nthKey(2)}
}

func (r *regular) send(events ...KeyedEvent) {
	r.tb.Helper()
	c := r.command(Key{})
	c.Write.Events = events
	r.mustApply(c)
}

// say writes an event with the given proof reference and no explicit timestamp.
func (r *regular) say(key Key, kind event.Kind, permission, reference string) {
	r.tb.Helper()
	e := granted(0, permission)
	e.Kind = kind
	e.Evidence.Reference = reference
	r.send(KeyedEvent{key, e})
}

func (r *regular) linkIDs() { r.send(linkEvents(0, r.customer, r.address)...) }

func (r *regular) click(times int) {
	for range times {
		r.say(r.customer, event.Granted, "profiles", fmt.Sprint("clicks/", r.index()))
	}
}

// collidingWith returns a different reference that has the same form hash.
func collidingWith(reference string) string {
	hashOf := func(reference string) uint16 {
		e := granted(0, "stock")
		e.Evidence.Reference = reference
		return rules.SubmissionHash(&e)
	}
	for i := 0; ; i++ {
		if other := fmt.Sprint("other/", i); hashOf(other) == hashOf(reference) {
			return other
		}
	}
}

// endings lists the ways to end the "signup" consent under the customer number.
var endings = map[string]func(*regular){
	"withdrawn":   func(r *regular) { r.say(r.customer, event.Withdrawn, "stock", "") },
	"invalidated": func(r *regular) { r.say(r.customer, event.Invalidated, "stock", "") },
	"used":        func(r *regular) { r.say(r.customer, event.Used, "stock", "signup") },
	"erased":      func(r *regular) { r.send(KeyedEvent{r.customer, eventAt(event.Erased, 0)}) },
	"confirmed and withdrawn": func(r *regular) {
		r.say(r.customer, event.Confirmed, "stock", "signup")
		r.say(r.customer, event.Withdrawn, "stock", "")
	},
}

// TestReplayUnderLinkedID replays an ended consent under another id. Only a new form may grant the
// permission again, regardless of when the ids are linked and how many other forms exist.
func TestReplayUnderLinkedID(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	forms := map[string]bool{"signup": false, "new": true, collidingWith("signup"): true}

	for name, end := range endings {
		for _, isLinkedLater := range []bool{false, true} {
			for reference, want := range forms {
				title := fmt.Sprintf("%s, linked later %t, %s", name, isLinkedLater, reference)
				t.Run(title, func(t *testing.T) {
					r := newRegular(t)
					if !isLinkedLater {
						r.linkIDs()
					}
					r.say(r.customer, event.Granted, "stock", "signup")
					end(r)
					r.click(70)
					r.say(r.address, event.Granted, "stock", reference)
					if isLinkedLater {
						r.linkIDs()
					}

					for _, clicks := range []int{0, 70} {
						r.click(clicks)
						if got := r.allows(r.address, "stock"); got != want {
							t.Errorf("allows(stock) after %d more clicks = %t, want %t",
								clicks, got, want)
						}
					}
					if !r.replaysAlike() {
						t.Error("replaying the log with full histories produced a different state")
					}
				})
			}
		}
	}
}

// TestConfirmedReplayOfRegular replays and confirms a consent under the id that has many forms. A
// confirmed grant has no separate form hash.
func TestConfirmedReplayOfRegular(t *testing.T) {
	t.Parallel()
	r := newRegular(t)
	r.linkIDs()
	r.say(r.address, event.Granted, "stock", "signup")
	r.say(r.address, event.Withdrawn, "stock", "")
	r.say(r.customer, event.Granted, "stock", "signup")
	r.say(r.customer, event.Confirmed, "stock", "signup")

	r.click(70)
	if r.allows(r.customer, "stock") {
		t.Error("allows(stock) after a confirmed replay = true, want false")
	}
}

// TestLateOriginal records the original consent after its replay, with a timestamp too old for the
// record to retain the form.
func TestLateOriginal(t *testing.T) {
	t.Parallel()
	r := newRegular(t)
	r.linkIDs()
	r.send(KeyedEvent{r.customer, eventAt(event.Withdrawn, firstStamp-hour, "stock")})
	r.click(70)
	r.say(r.address, event.Granted, "stock", "form-1")
	if !r.allows(r.address, "stock") {
		t.Fatal("allows(stock) after a new consent = false, want true")
	}

	r.send(KeyedEvent{r.customer, granted(firstStamp-2*hour, "stock")})
	if r.allows(r.address, "stock") {
		t.Error("allows(stock) after the original consent arrived = true, want false")
	}
}

// TestReplayWithVeryLongLinkedHistory checks that a replay is detected through the reference index
// when the linked history is very long.
func TestReplayWithVeryLongLinkedHistory(t *testing.T) {
	t.Parallel()
	r := newRegular(t)
	r.linkIDs()
	r.lengthen(r.customer)

	for i := range 3 {
		reference := fmt.Sprint("forms/", i)
		r.say(r.customer, event.Granted, "stock", reference)
		r.say(r.customer, event.Withdrawn, "stock", "")
		r.say(r.address, event.Granted, "stock", reference)
		if r.allows(r.address, "stock") {
			t.Fatalf("allows(stock) after replaying %s = true, want false", reference)
		}
	}

	r.say(r.address, event.Granted, "stock", "new")
	if !r.allows(r.address, "stock") {
		t.Error("allows(stock) after a new consent = false, want true")
	}
}

// TestRevocationsWithEqualHashes revokes an objection with a new reference whose hash collides with
// an old reference.
func TestRevocationsWithEqualHashes(t *testing.T) {
	t.Parallel()
	r := newRegular(t)
	r.linkIDs()
	r.say(r.customer, event.ObjectionLifted, "games", "letters/1")
	r.say(r.customer, event.Objected, "games", "")

	r.say(r.address, event.ObjectionLifted, "games", collidingWith("letters/1"))
	if !r.allows(r.address, "games") {
		t.Error("allows(games) after a new revocation with a colliding hash = false, want true")
	}
}

// TestOptOutSharesFormsOfLargeGroup uses an id from a large link group as an alias. The alias's
// record must include the form that was withdrawn under another id in the group.
func TestOptOutSharesFormsOfLargeGroup(t *testing.T) {
	t.Parallel()
	r := newRegular(t)
	for n := range uint64(maxUpdatedLinks + 2) {
		r.send(linkEvents(0, r.customer, nthKey(2+n))...)
	}
	stranger := nthKey(100)
	r.say(r.customer, event.Granted, "stock", "signup")
	r.say(nthKey(3), event.Withdrawn, "stock", "")
	r.say(stranger, event.Granted, "stock", "signup")

	tenant := r.store.Head().Tenants[testTenant]
	joined := r.record(stranger).WithAliases([]rules.Record{r.record(r.address)}, tenant)
	if decideAll(tenant, joined, r.stamp)["stock"].Allowed {
		t.Error("Decide(stock) after a replayed consent = ALLOW, want DENY")
	}
}

// TestAliasKnowsLastFormOfGroup replays a frequent visitor's withdrawn consent under an unlinked
// id. A check that passes one of the visitor's ids as an alias must detect the replay.
func TestAliasKnowsLastFormOfGroup(t *testing.T) {
	t.Parallel()
	for _, withdrawing := range []Key{nthKey(1), nthKey(2)} {
		r := newRegular(t)
		stranger := nthKey(100)
		r.linkIDs()
		r.say(r.customer, event.Granted, "stock", "signup")
		r.click(70)
		r.say(withdrawing, event.Withdrawn, "stock", "")
		r.say(stranger, event.Granted, "stock", "signup")

		tenant := r.store.Head().Tenants[testTenant]
		for _, alias := range []Key{r.customer, r.address} {
			joined := r.record(stranger).WithAliases([]rules.Record{r.record(alias)}, tenant)
			if decideAll(tenant, joined, r.stamp)["stock"].Allowed {
				t.Errorf("Decide(stock) after a withdrawal under %x, with alias %x = ALLOW, "+
					"want DENY", withdrawing, alias)
			}
		}
	}
}

// TestReplayedObjectionInFullRecord stores the timestamp of a replaced opt-out in a record with 64
// newer forms. The timestamp doesn't count as a form, so it must not be evicted.
func TestReplayedObjectionInFullRecord(t *testing.T) {
	t.Parallel()
	r := newRegular(t)
	r.say(r.customer, event.Objected, "games", "")
	r.click(70)
	r.say(r.customer, event.Refused, "profiles", "")
	r.stamp += hour
	r.say(r.customer, event.Objected, "games", "")

	late := eventAt(event.Used, r.stamp-minute, "stock")
	late.Evidence.Reference = "mailing-1"
	r.send(KeyedEvent{r.customer, late})
	if !r.replaysAlike() {
		t.Error("replaying the log with full histories produced a different state")
	}
}

// renew replaces the customer's refusal at refusedAt, as RecordSignal does, and returns the new
// timestamp.
func (r *regular) renew(refusedAt consent.Time) consent.Time {
	refusal := eventAt(event.Refused, 0, "stock")
	refusal.Replaces = refusedAt
	r.send(KeyedEvent{r.customer, refusal})
	return r.stamp
}

func TestRenewalsBetweenUses(t *testing.T) {
	t.Parallel()
	const views = 100
	r := newRegular(t)
	refusedAt := r.renew(0)
	for range views {
		r.say(r.customer, event.Used, "games", "")
		refusedAt = r.renew(refusedAt)
	}

	if got := len(r.timesOf(r.customer)); got != views+2 {
		t.Errorf("history has %d events, want %d (all uses, and the first and last refusal)",
			got, views+2)
	}
	if !r.replaysAlike() {
		t.Error("replaying the log with full histories produced a different state")
	}
}

func TestFormerLinkKeepsRenewedOptOut(t *testing.T) {
	t.Parallel()
	r := newRegular(t)
	refusedAt := r.renew(0)
	r.say(r.address, event.Granted, "stock", "signup")
	renewedAt := r.renew(refusedAt)
	r.linkIDs()
	r.send(KeyedEvent{r.address, eventAt(event.Unlinked, 0)})

	r.renew(renewedAt)
	if times := r.timesOf(r.customer); !slices.Contains(times, renewedAt) {
		t.Errorf("event times = %v, want them to include the refusal at %v", times, renewedAt)
	}
	if r.allows(r.address, "stock") {
		t.Error("allows(stock) for the unlinked id = true, want false")
	}
}
