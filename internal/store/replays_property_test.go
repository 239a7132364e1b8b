package store

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// replayPolicy adds two settings that no other store test needs: proof_required and
// overriding_grounds.
var replayPolicy = strings.Replace(restoredPolicies[0], "once: true", "proof_required: true", 1) + `
  games:
    direct_marketing: false
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
    overriding_grounds: fraud
`

// replayedHistories is the number of histories per rapid iteration. It amortizes the cost of
// opening a store.
const replayedHistories = 10

// TestNightlyReplay resends an event from a random history without a timestamp, as a nightly sync
// would. The replay must not turn DENY into ALLOW, unless the same source has since sent a
// conflicting event. A replayed blocking event must act like a new event.
//
// Erasures are never retracted here, because the erased events would apply again when replayed.
// Confirmations always have a form reference. Without one, they confirm everything the person has
// submitted since (see unclear_confirmations).
func TestNightlyReplay(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		s, err := Open(Options{Logger: discardLogger})
		if err != nil {
			rt.Fatal(err)
		}
		defer closeStore(t, s)
		f := newFeeder(t, s)
		if r := f.apply(Command{Policy: &PolicyCommand{
			Tenant: testTenant, RequestID: f.id(), Document: []byte(replayPolicy),
		}})[0]; r.Err != nil {
			rt.Fatal(r.Err)
		}
		for n := range uint64(replayedHistories) {
			f.replayOne(rt, nthKey(n))
		}
	})
}

func (f *feeder) replayOne(rt *rapid.T, key Key) {
	yes := true
	f.apply(f.command(key, granted(0, "news/email", "stock/email"), event.Event{
		Kind: event.AttributesSet, Evidence: event.Evidence{Source: "shop"},
		Attributes: event.Attributes{
			Relationship:      event.RelationshipCustomer,
			AddressFromSale:   &yes,
			OptOutNoticeGiven: &yes,
		},
	}))
	var sent []event.Event
	for range rapid.IntRange(1, 8).Draw(rt, "events") {
		e := drawAnyFact(rt)
		if len(sent) > 0 && rapid.Bool().Draw(rt, "says the opposite") {
			first := rapid.SampledFrom(sent).Draw(rt, "of")
			if kinds := opposites[first.Kind]; len(kinds) > 0 {
				e = event.Event{Kind: rapid.SampledFrom(kinds).Draw(rt, "no"), Scope: first.Scope}
			}
			if e.Kind == event.AttributesSet {
				e.Attributes = drawAttributes(rt)
			}
		}
		e.Evidence.Source = rapid.SampledFrom([]string{"crm", "desk"}).Draw(rt, "source")
		if e.Terms.ExpiresAt != 0 { // the server rejects an expiry in the past
			e.Terms.ExpiresAt = f.stamp + 10*minute
		}
		if rapid.IntRange(0, 9).Draw(rt, "retracts") == 0 {
			known := history(f.tb, f.store, key)
			of := known[rapid.IntRange(0, len(known)-1).Draw(rt, "retracted")]
			if of.Event.Kind != event.Erased {
				e = retractionOf(0, of.Event)
			}
		}
		if f.apply(f.command(key, e))[0].Err == nil {
			sent = append(sent, e)
		}
	}
	if len(sent) == 0 {
		return
	}
	i := rapid.IntRange(0, len(sent)-1).Draw(rt, "replayed")
	again := sent[i]
	if again.Kind == event.Retracted || slices.ContainsFunc(sent[i+1:], func(e event.Event) bool {
		return e.Evidence.Source == again.Evidence.Source && saysElse(&e, &again)
	}) {
		return
	}
	before := f.record(key)
	now := f.stamp + second + consent.Time(rapid.IntRange(0, 400).Draw(rt, "days later"))*24*hour
	tenant := f.store.Head().Tenants[testTenant]
	decide := func(e event.Event) map[string]consent.Decision {
		r, err := f.store.Preview(*f.command(key, e).Write, f.stamp+1)
		if err != nil || r.Err != nil {
			rt.Fatalf("Preview() = %v, result error %v, want no errors", err, r.Err)
		}
		return decideAll(tenant, r.Records[key].After, now)
	}
	was, is := decideAll(tenant, before, now), decide(again)
	want := is
	if again.IsDenial() {
		another := again
		another.Evidence.Reference = "new"
		want = decide(another)
	}
	for name := range is {
		if !was[name].Allowed && is[name].Allowed || is[name].Allowed != want[name].Allowed {
			rt.Fatalf("replaying %s changed %s from %+v to %+v, want no new ALLOW and the outcome "+
				"of %+v\nhistory:%s",
				short(again), name, was[name], is[name], want[name], short(sent...))
		}
	}
}

// short formats events compactly, omitting zero-valued fields.
func short(events ...event.Event) (text string) {
	empty := regexp.MustCompile(`"\w+":(0|""|null|false|\{\}|"[0 ]+"|\[[0,]+\]),?`)
	for i := range events {
		encoded, _ := json.Marshal(&events[i]) // can't fail for plain fields
		for range 3 {
			encoded = empty.ReplaceAll(encoded, nil)
		}
		text += fmt.Sprintf("\n%s %s", events[i].Kind, encoded)
	}
	return text
}

// opposites maps an event kind to the kinds that reverse it or that it reverses.
var opposites = map[event.Kind][]event.Kind{
	event.ObjectionLifted: {event.Objected, event.Withdrawn, event.Refused},
	event.GroundsRecorded: {event.Objected, event.Withdrawn, event.Refused},
	event.Unsuppressed:    {event.Suppressed, event.Erased},
	event.Deliverable:     {event.Undeliverable},
	event.Unrestricted:    {event.Restricted},
	event.AttributesSet:   {event.AttributesSet, event.Erased},
}

// saysElse reports whether a later event contradicts an earlier event from the same source.
func saysElse(later, first *event.Event) bool {
	a, b := later.Scope.Permissions, first.Scope.Permissions
	return slices.Contains(opposites[first.Kind], later.Kind) &&
		(len(a) == 0 || len(b) == 0 || slices.Equal(a, b))
}
