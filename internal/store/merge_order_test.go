package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const mergeOrderPolicy = `purposes:
  ads: {bases: [consent], direct_marketing: true, channels: {web: }}
  callback: {bases: [consent], direct_marketing: true, channels: {phone: {once: true}}}
  newsletter: {bases: [consent], direct_marketing: true, channels: {email: }}
  analytics: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true,
    direct_marketing: false}
  fraud: {bases: [legitimate_interest], assessment: LIA-2, notice_at_collection: true,
    direct_marketing: false}
`

// idEvent is an event under one of a person's ids. The check is about id 0.
type idEvent struct {
	id    int
	event event.Event
}

// orderedStory is a history of three ids. A merge in a fixed order gets its decision wrong.
type orderedStory struct {
	name       string
	permission string
	want       bool
	events     []idEvent
}

// storyDay returns a time in the month before the first log entry.
func storyDay(n int) consent.Time { return firstStamp - consent.Time(30-n)*24*hour }

// bornOnDayTen returns the birth date of somebody who reached the given age on day 10.
func bornOnDayTen(age int) *event.Date {
	day := storyDay(10).Std().AddDate(-age, 0, 0)
	return &event.Date{Year: uint16(day.Year()), Month: uint8(day.Month()), Day: uint8(day.Day())}
}

func describedAt(at consent.Time, a event.Attributes, permissions ...string) event.Event {
	ev := provenAt(event.AttributesSet, at, "", permissions...)
	ev.Attributes = a
	return ev
}

func provenAt(
	kind event.Kind, at consent.Time, reference string, permissions ...string,
) event.Event {
	ev := granted(at, permissions...)
	ev.Kind = kind
	ev.Evidence.Reference = reference
	return ev
}

func orderedStories() []orderedStory {
	const call, mail, web = "callback/phone", "newsletter/email", "ads/web"
	authorizes := event.Attributes{GuardianAuthorised: new(true)}
	refuses := event.Attributes{GuardianAuthorised: new(false)}
	child := event.Attributes{BirthDate: bornOnDayTen(12), GuardianAuthorised: new(true)}
	teenager := event.Attributes{BirthDate: bornOnDayTen(16), Country: new("DE")}
	adult := event.Attributes{BirthDate: bornOnDayTen(45)}

	liftedAndUnrelated := func(lifted, unrelated string, day int) []idEvent {
		return []idEvent{
			{1, eventAt(event.Withdrawn, storyDay(2), lifted)},
			{1, provenAt(event.ObjectionLifted, storyDay(3), "form-1", lifted)},
			{2, eventAt(event.Withdrawn, storyDay(day), unrelated)},
		}
	}
	return []orderedStory{
		{"a used consent is replayed", call, false, []idEvent{
			{1, granted(storyDay(1), call)},
			{2, eventAt(event.Used, storyDay(2), call)},
			{0, granted(0, call)},
		}},
		{"a guardian refuses another permission", mail, false, []idEvent{
			{0, granted(storyDay(1), mail)},
			{0, describedAt(storyDay(2), authorizes, web)},
			{1, describedAt(storyDay(3), child)},
			{2, describedAt(storyDay(4), refuses, web)},
		}},
		{"a guardian refuses and birth dates conflict", mail, false, []idEvent{
			{0, describedAt(storyDay(1), adult)},
			{1, describedAt(storyDay(2), refuses)},
			{2, describedAt(storyDay(3), teenager)},
			{0, granted(storyDay(25), mail)},
		}},
		{"an invalidated copy is replayed", mail, false, []idEvent{
			{1, granted(storyDay(1), mail)},
			{2, granted(storyDay(2), mail)},
			{2, provenAt(event.Invalidated, storyDay(3), "", mail)},
			{0, granted(0, mail)},
		}},
		{"a lifting event is replayed", mail, false, []idEvent{
			{0, granted(storyDay(1), mail)},
			{1, provenAt(event.Unrestricted, storyDay(2), "form-2")},
			{2, eventAt(event.Restricted, storyDay(3))},
			{0, provenAt(event.Unrestricted, 0, "form-2")},
		}},

		// Records sort their opt-outs by name, so both permissions take both roles.
		{"an unrelated opt-out follows a lifted one", "analytics", true,
			liftedAndUnrelated("analytics", "fraud", 4)},
		{"the same with the permissions swapped", "fraud", true,
			liftedAndUnrelated("fraud", "analytics", 4)},
		{"another id's opt-out precedes a lifted one", "analytics", false,
			liftedAndUnrelated("analytics", "analytics", 1)},
	}
}

// sortedKeys returns n pseudonyms in ascending order.
func sortedKeys(n int) (keys []Key) {
	for i := range n {
		keys = append(keys, nthKey(uint64(i)))
	}
	slices.SortFunc(keys, compareKeys)
	return keys
}

// newStoryFeeder returns a feeder with mergeOrderPolicy.
func newStoryFeeder(t *testing.T) *feeder {
	t.Helper()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(mergeOrderPolicy), "")
	return f
}

// writeEach writes each event in its own entry. keys has the pseudonym of each id.
func (f *feeder) writeEach(rulesVersion version.Rules, keys []Key, events []idEvent) {
	f.tb.Helper()
	for _, e := range events {
		command := f.command(keys[e.id], e.event)
		command.Rules = rulesVersion
		if e.event.Kind == event.Linked {
			command.Write.Events = linkEvents(e.event.OccurredAt, slices.Clone(keys)...)
		}
		if err := f.apply(command)[0].Err; err != nil {
			f.tb.Fatalf("Apply(%+v) = %v, want nil", e, err)
		}
	}
}

// withLink returns the events, preceded by a link between all ids.
func withLink(events []idEvent) []idEvent {
	return slices.Concat([]idEvent{{0, eventAt(event.Linked, storyDay(0))}}, events)
}

func (f *feeder) decisionFrom(r rules.Record, permission string) consent.Decision {
	p := f.store.Head().Tenants[testTenant].Policy.Permission(permission)
	return rules.Decide(p, r, rules.Question{}, f.stamp+second)
}

// bothOrders returns the pseudonyms of three ids, with ids 1 and 2 in either order.
func bothOrders() [][]Key {
	keys := sortedKeys(3)
	return [][]Key{keys, {keys[0], keys[2], keys[1]}}
}

func TestLinksInEitherOrder(t *testing.T) {
	t.Parallel()
	for _, story := range orderedStories() {
		t.Run(story.name, func(t *testing.T) {
			for order, keys := range bothOrders() {
				f := newStoryFeeder(t)
				f.writeEach(version.NewestRules, keys, withLink(story.events))

				tenant := f.store.Head().Tenants[testTenant]
				past, err := f.store.PastLinkedRecords(tenant, keys[1], f.stamp)
				if err != nil {
					t.Fatal(err)
				}

				records := map[string]rules.Record{
					"served": f.record(keys[0]),
					"past":   past[keys[0]],
				}
				for name, r := range records {
					if got := f.decisionFrom(r, story.permission); got.Allowed != story.want {
						t.Errorf("order %d: Decide(%s record) = %s, want Allowed = %t",
							order, name, got.Reason, story.want)
					}
				}
			}
		})
	}
}

func TestAliasesInEitherOrder(t *testing.T) {
	t.Parallel()
	for _, story := range orderedStories() {
		t.Run(story.name, func(t *testing.T) {
			f := newStoryFeeder(t)
			f.writeEach(version.NewestRules, sortedKeys(3), story.events)
			tenant := f.store.Head().Tenants[testTenant]

			for order, keys := range bothOrders() {
				aliases := []rules.Record{f.record(keys[1]), f.record(keys[2])}
				r := f.record(keys[0]).WithAliases(aliases, tenant)
				if got := f.decisionFrom(r, story.permission); got.Allowed != story.want {
					t.Errorf("order %d: Decide() = %s, want Allowed = %t",
						order, got.Reason, story.want)
				}
			}
		})
	}
}

// TestOldRulesMergeInKeyOrder checks that a command of 0.14.0 keeps its wrong result, because
// replicas of that release apply it too. A later write repairs the record.
func TestOldRulesMergeInKeyOrder(t *testing.T) {
	t.Parallel()
	story := orderedStories()[0]
	keys := bothOrders()[1]

	for name, repair := range map[string]idEvent{
		"a consent under the id":       {0, provenAt(event.Granted, 0, "form-9", "ads/web")},
		"an opt-out under a linked id": {1, eventAt(event.Withdrawn, 0, "fraud")},
	} {
		f := newStoryFeeder(t)
		f.writeEach(version.CorrectionRules, keys, withLink(story.events))
		if got := f.decisionFrom(f.record(keys[0]), story.permission); !got.Allowed {
			t.Fatalf("Decide() under the old rules = %s, want ALLOW", got.Reason)
		}

		f.writeEach(version.NewestRules, keys, []idEvent{repair})
		if got := f.decisionFrom(f.record(keys[0]), story.permission); got.Allowed {
			t.Errorf("Decide() after %s = %s, want DENY", name, got.Reason)
		}
	}
}

// TestOlderCommandKeepsMergeOrder ends an entry with a command that has older rules than its write.
func TestOlderCommandKeepsMergeOrder(t *testing.T) {
	t.Parallel()
	story := orderedStories()[0]
	keys := bothOrders()[1]
	f := newStoryFeeder(t)
	f.writeEach(version.NewestRules, keys, withLink(story.events[:2]))

	older := Command{Refold: &RefoldCommand{Subjects: keys}, Rules: version.CorrectionRules}
	f.apply(f.command(keys[0], story.events[2].event), older)
	if got := f.decisionFrom(f.record(keys[0]), story.permission); got.Allowed {
		t.Errorf("Decide() = %s, want DENY", got.Reason)
	}
}

// TestDecisionsIgnorePseudonyms applies a random log under two assignments of pseudonyms to ids,
// which stand for two pseudonym keys. All decisions must be equal after every entry.
func TestDecisionsIgnorePseudonyms(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		d := drawDice(rt)
		feeders := []*feeder{newFeederFor(t, rt), newFeederFor(t, rt)}
		for _, f := range feeders {
			f.mustPutPolicy([]byte(mergeOrderPolicy), "")
		}

		const people, ids = 4, 4
		all := sortedKeys(people * ids)
		for keys := range slices.Chunk(all, ids) {
			reversed := slices.Clone(keys)
			slices.Reverse(reversed)

			story := ""
			for _, e := range withLink(randomStory(d, ids)) {
				story += fmt.Sprintf("\nid %d: %s", e.id, eventText(&e.event))
				feeders[0].writeEach(version.NewestRules, keys, []idEvent{e})
				feeders[1].writeEach(version.NewestRules, reversed, []idEvent{e})

				for id := range ids {
					want := feeders[0].decisionsOf(keys[id])
					if got := feeders[1].decisionsOf(reversed[id]); !slices.Equal(got, want) {
						rt.Fatalf("decisions of id %d under the second key = %+v, want %+v%s",
							id, got, want, story)
					}
				}
			}
		}
	})
}

func (f *feeder) decisionsOf(key Key) (decisions []consent.Decision) {
	for _, p := range f.store.Head().Tenants[testTenant].Policy.Permissions {
		decisions = append(decisions, f.decisionFrom(f.record(key), p.Name))
	}
	return decisions
}

// randomStory returns valid events for the given number of ids. It uses few permissions and
// references, so that the events of different ids interact.
func randomStory(d dice, ids int) (events []idEvent) {
	for day := 1; day < 25; {
		ev := randomStoryEvent(d)
		if !d.oneIn(3) {
			ev.OccurredAt = storyDay(day)
		}
		if ev.Kind != event.Linked && event.Validate(ev) != nil {
			continue
		}

		ev.Unique = ev.MayBeUnique() && d.oneIn(2)
		events = append(events, idEvent{d.IntN(ids), ev})
		day += oneOf(d, 0, 1, 1, 2)
	}
	return events
}

func randomStoryEvent(d dice) event.Event {
	reference := oneOf(d, "", "form-1", "form-1", "form-2")
	byConsent := oneOf(d, "callback/phone", "newsletter/email")
	permission := oneOf(d, byConsent, "analytics", "analytics", "fraud")

	switch percent := d.IntN(100); {
	case percent < 30:
		return provenAt(event.Granted, 0, reference, byConsent)
	case percent < 45:
		kind := oneOf(d, event.Used, event.Used, event.Invalidated, event.EvidenceAdded)
		return provenAt(kind, 0, oneOf(d, "", reference), byConsent)
	case percent < 58:
		return eventAt(oneOf(d, event.Withdrawn, event.Withdrawn, event.Objected), 0, permission)
	case percent < 72:
		return provenAt(event.ObjectionLifted, 0, reference, permission)
	case percent < 77:
		kind := oneOf(d, event.Restricted, event.Unrestricted, event.Unrestricted)
		return provenAt(kind, 0, reference)
	case percent < 85:
		answer := event.Attributes{GuardianAuthorised: new(d.oneIn(2))}
		return describedAt(0, answer, oneOf(d, nil, []string{byConsent})...)
	case percent < 93:
		return describedAt(0, event.Attributes{BirthDate: bornOnDayTen(oneOf(d, 12, 16, 45))})
	default:
		return eventAt(oneOf(d, event.Linked, event.Unlinked, event.Unlinked, event.Erased), 0)
	}
}
