package store

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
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

// newLife returns a person who has linked their ids, and has left the newsletter.
func newLife(f *feeder, number uint64) *life {
	l := &life{feeder: f, customer: nthKey(number << 32), address: nthKey(number<<32 + 1)}
	l.send(linkEvents(0, l.customer, l.address)...)
	l.send(KeyedEvent{l.address, event(consent.Withdrawn, 0, "newsletter/email")})
	return l
}

// send writes some events in one entry, after the leader's estimate.
func (l *life) send(events ...KeyedEvent) {
	l.tb.Helper()
	c := l.command(Key{})
	c.Rules = consent.NewestRules
	c.Write.Events = events
	if cost, err := l.store.EstimateCost(&c); err != nil || cost.ReadsLong {
		l.tb.Fatalf("the write needs a dry run: %v", err)
	}
	l.mustApply(c)
}

// form returns a consent with a reference of its own.
func (l *life) form(key Key, permission string) KeyedEvent {
	e := granted(0, permission)
	e.Evidence.Reference = fmt.Sprint("forms/", l.index())
	return KeyedEvent{key, e}
}

func (l *life) click()         { l.send(l.form(l.customer, "recommendations/web")) }
func (l *life) logIn(id Key)   { l.send(linkEvents(0, l.customer, id)...) }
func (l *life) logOut(id Key)  { l.send(KeyedEvent{id, event(consent.Unlinked, 0)}) }
func (l *life) app() Key       { return Key{l.customer[0], 1} }
func (l *life) nextToken() Key { return nthKey(l.customer[0] + uint64(l.steps)) }

// habits are what people do again and again. age is the greater of two numbers of steps.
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
		refusal := KeyedEvent{l.customer, event(consent.Refused, 0, "newsletter/post")}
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
		l.send(KeyedEvent{l.app(), event(consent.Invalidated, 0)})
		l.logOut(l.app())
	}},
}

func (l *life) live(steps int, step func(*life)) {
	for range steps {
		l.steps++
		step(l)
	}
}

// TestOldPeopleAreNotFolded counts the allocations of a step at two ages. Reading or folding a
// history allocates for each event, so ten times the age would take ten times as many.
func TestOldPeopleAreNotFolded(t *testing.T) {
	testlong.Skip(t)
	for _, habit := range habits {
		// These habits add an id with each step, and each id has its own records.
		if habit.name == "tokens" || habit.name == "rotation" {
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
				t.Errorf("a step takes %.0f allocations at first, and %.0f later", young, old)
			}
		})
	}
}

// TestLivesOnAnyReplica plays long lives of one person. A replica without summaries and cached
// histories has to reach the same state, and each served record has to be that of a full merge.
func TestLivesOnAnyReplica(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFeederFor(t, rt)
		f.mustPutPolicy(shopPolicy(t, 1), "")
		ids := []Key{nthKey(0), nthKey(1), nthKey(2), nthKey(3)}
		l := &life{feeder: f, customer: ids[0], address: ids[1]}

		// The record is full of forms before anything else happens.
		l.live(rapid.SampledFrom([]int{1, 70}).Draw(rt, "clicks"), (*life).click)
		for range 30 {
			events := drawStep(rt, l, ids)
			logWrite(rt, f.stamp+second, &WriteCommand{Events: events})
			l.send(events...)
		}

		if !f.replaysAlike() {
			rt.Fatal("a replica that reads whole histories has another state")
		}
		compareWithReference(rt, f)
	})
}

// drawStep draws one write of a person's life.
func drawStep(rt *rapid.T, l *life, ids []Key) []KeyedEvent {
	id := rapid.SampledFrom([]Key{ids[0], ids[0], ids[1], ids[2], ids[3]}).Draw(rt, "id")
	permission := rapid.SampledFrom(linkedPermissions).Draw(rt, "permission")
	other := rapid.SampledFrom(linkedPermissions).Draw(rt, "other permission")

	// A time of its own is just before the last entry, so that a link may have overtaken it.
	at := rapid.SampledFrom([]consent.Time{0, 0, l.stamp - 1}).Draw(rt, "time")
	form := l.form(id, permission)
	form.Event.OccurredAt = at
	refusal := KeyedEvent{id, event(consent.Refused, at, other)}

	switch rapid.IntRange(0, 8).Draw(rt, "step") {
	case 0:
		return linkEvents(0, ids[0], id)
	case 1:
		return []KeyedEvent{{id, event(consent.Unlinked, 0)}}
	case 2:
		return []KeyedEvent{refusal}
	case 3:
		return []KeyedEvent{refusal, form}
	case 4: // as RecordSignal writes a string
		form.Event.Terms.ExpiresAt = l.stamp + hour
		second := form
		second.Event.Scope.Permissions = []string{other}
		return []KeyedEvent{form, second}
	case 5: // a replay, a confirmation or a use of any earlier form
		kinds := []consent.EventKind{consent.Granted, consent.Confirmed, consent.Used}
		form.Event.Kind = rapid.SampledFrom(kinds).Draw(rt, "kind")
		form.Event.Evidence.Source = "crm"
		form.Event.Evidence.Reference = fmt.Sprint("forms/", rapid.Uint64Max(l.index()).Draw(rt, "form"))
		return []KeyedEvent{form}
	case 6: // as RecordSignal renews an opt-out
		refusal.Event.OccurredAt = 0
		refusal.Event.Replaces = l.stamp
		return []KeyedEvent{refusal}
	default:
		return []KeyedEvent{form}
	}
}
