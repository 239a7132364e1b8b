package store

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// life writes the events of one person, who has a customer number and an address.
type life struct {
	*feeder
	customer, address Key
	steps             int
}

// newLife returns a person with linked ids who has unsubscribed from the newsletter.
func newLife(f *feeder, number uint64) *life {
	l := &life{feeder: f, customer: nthKey(number << 32), address: nthKey(number<<32 + 1)}
	l.send(linkEvents(0, l.customer, l.address)...)
	l.send(KeyedEvent{l.address, eventAt(event.Withdrawn, 0, "newsletter/email")})
	return l
}

// send estimates the cost of the events, as the leader does, and writes them in one entry.
func (l *life) send(events ...KeyedEvent) {
	l.tb.Helper()
	c := l.command(Key{})
	c.Rules = version.NewestRules
	c.Write.Events = events
	if cost, err := l.store.EstimateCost(&c); err != nil || cost.ReadsLong {
		l.tb.Fatalf("EstimateCost() = %+v, %v, want ReadsLong false and no error", cost, err)
	}
	l.mustApply(c)
}

// form returns a consent event with a unique proof reference.
func (l *life) form(key Key, permission string) KeyedEvent {
	e := granted(0, permission)
	e.Evidence.Reference = fmt.Sprint("forms/", l.index())
	return KeyedEvent{key, e}
}

func (l *life) click()         { l.send(l.form(l.customer, "recommendations/web")) }
func (l *life) logIn(id Key)   { l.send(linkEvents(0, l.customer, id)...) }
func (l *life) logOut(id Key)  { l.send(KeyedEvent{id, eventAt(event.Unlinked, 0)}) }
func (l *life) app() Key       { return Key{l.customer[0], 1} }
func (l *life) nextToken() Key { return nthKey(l.customer[0] + uint64(l.steps)) }

// habits lists repetitive usage patterns. age is the number of steps in the longer of the two
// measured histories.
var habits = []struct {
	name string
	age  int
	step func(*life)
}{
	{"banner", 1000, (*life).click},
	{"login", 1000, func(l *life) { l.logIn(l.address) }},
	{"logout", 1000, func(l *life) {
		l.logIn(l.app())
		l.click()
		l.logOut(l.app())
	}},
	{"switches", 400, func(l *life) {
		refusal := KeyedEvent{l.customer, eventAt(event.Refused, 0, "newsletter/post")}
		l.send(refusal, l.form(l.customer, "recommendations/web"))
	}},
	{"tokens", 90, func(l *life) {
		l.logIn(l.nextToken())
		l.send(l.form(l.nextToken(), "newsletter/post"))
		l.click()
	}},
	{"rotation", 100, func(l *life) {
		l.logIn(l.nextToken())
		l.send(l.form(l.nextToken(), "newsletter/post"))
		l.click()
		l.logOut(l.nextToken())
	}},
	{"reassignment", 100, func(l *life) {
		l.logIn(l.app())
		l.send(KeyedEvent{l.app(), eventAt(event.Invalidated, 0)})
		l.logOut(l.app())
	}},
}

func (l *life) live(steps int, step func(*life)) {
	for range steps {
		l.steps++
		step(l)
	}
}

// TestLongHistoriesAreNotRefolded checks that allocations per write don't grow with history length.
// Reading or folding a history allocates per event, so a history ten times as long would allocate
// ten times as much.
func TestLongHistoriesAreNotRefolded(t *testing.T) {
	testlong.Skip(t)
	for _, habit := range habits {
		// The first two add an id with each step, and each id has its own records. After a logout,
		// a login reads the id's earlier links.
		if habit.name == "tokens" || habit.name == "rotation" || habit.name == "logout" {
			continue
		}

		t.Run(habit.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			f.mustPutPolicy(shopPolicy(t, 1), "")
			person := newLife(f, 1)
			allocationsAt := func(age int) float64 {
				person.live(age-person.steps, habit.step)
				return testing.AllocsPerRun(5, func() { person.live(1, habit.step) })
			}

			young, old := allocationsAt(habit.age/10), allocationsAt(habit.age)
			if old > 2*young {
				t.Errorf("allocations per step grew from %.0f to %.0f with a longer history, want "+
					"at most 2x", young, old)
			}
		})
	}
}

// TestLongHistoriesMatchAcrossReplicas writes long random histories for one person. A replica
// without summaries or cached histories must reach the same state, and each served record must
// match a full merge.
func TestLongHistoriesMatchAcrossReplicas(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFeederFor(t, rt)
		f.mustPutPolicy(shopPolicy(t, 1), "")
		ids := []Key{nthKey(0), nthKey(1), nthKey(2), nthKey(3)}
		l := &life{feeder: f, customer: ids[0], address: ids[1]}

		// In some runs, start by filling the record's form list to capacity.
		l.live(rapid.SampledFrom([]int{1, 70}).Draw(rt, "clicks"), (*life).click)
		for range 30 {
			events := drawStep(rt, l, ids)
			logWrite(rt, f.stamp+second, &WriteCommand{Events: events})
			l.send(events...)
		}

		if !f.replaysAlike() {
			rt.Fatal("replaying the log with full histories produced a different state")
		}
		compareWithReference(rt, f)
	})
}

// drawStep generates the events of one random write for the person.
func drawStep(rt *rapid.T, l *life, ids []Key) []KeyedEvent {
	id := rapid.SampledFrom([]Key{ids[0], ids[0], ids[1], ids[2], ids[3]}).Draw(rt, "id")
	permission := rapid.SampledFrom(linkedPermissions).Draw(rt, "permission")
	other := rapid.SampledFrom(linkedPermissions).Draw(rt, "other permission")

	// An explicit timestamp is just before the last entry, so the event may arrive after a newer
	// link.
	at := rapid.SampledFrom([]consent.Time{0, 0, l.stamp - 1}).Draw(rt, "time")
	form := l.form(id, permission)
	form.Event.OccurredAt = at
	refusal := KeyedEvent{id, eventAt(event.Refused, at, other)}

	switch rapid.IntRange(0, 8).Draw(rt, "step") {
	case 0:
		return linkEvents(0, ids[0], id)
	case 1:
		return []KeyedEvent{{id, eventAt(event.Unlinked, 0)}}
	case 2:
		return []KeyedEvent{refusal}
	case 3:
		return []KeyedEvent{refusal, form}
	case 4: // a consent string, as written by RecordSignal
		form.Event.Terms.ExpiresAt = l.stamp + hour
		second := form
		second.Event.Scope.Permissions = []string{other}
		return []KeyedEvent{form, second}
	case 5: // a replay, a confirmation or a use of any earlier form
		kinds := []event.Kind{event.Granted, event.Confirmed, event.Used}
		form.Event.Kind = rapid.SampledFrom(kinds).Draw(rt, "kind")
		form.Event.Evidence.Source = "crm"
		form.Event.Evidence.Reference = fmt.Sprint("forms/", rapid.Uint64Max(l.index()).Draw(rt, "form"))
		return []KeyedEvent{form}
	case 6: // an opt-out renewal, as written by RecordSignal
		refusal.Event.OccurredAt = 0
		refusal.Event.Replaces = l.stamp
		return []KeyedEvent{refusal}
	default:
		return []KeyedEvent{form}
	}
}
