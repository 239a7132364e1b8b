package store

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// TestReplicasAgreeOnReplays applies a log with many replayed events to replicas with different
// cached summaries. Effects and states must match, and each record must equal the fold of its
// history.
func TestReplicasAgreeOnReplays(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		c := newReplicaSet(t, rt)
		for range 20 {
			c.step(version.NewestRules)
		}
		c.compareStates()
	})
}

// TestReplicasAgreeDuringUpgrade is like TestReplicasAgreeOnReplays, but mixes commands with old
// and new rules versions.
func TestReplicasAgreeDuringUpgrade(t *testing.T) {
	testlong.Skip(t)
	if version.NewestRules == version.OldestFold {
		t.Skip("the rules version is unchanged since the last release")
	}
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		c := newReplicaSet(t, rt)
		for range 8 {
			c.step(version.OldestFold)
		}

		for range 8 {
			c.step(oneOf(c.dice, version.OldestFold, version.NewestRules))

			id := oneOf(c.dice, oneOf(c.dice, c.people...).ids...)
			c.apply(Command{Refold: &RefoldCommand{Subjects: []Key{id}}})
			c.note(fmt.Sprintf("refold %x", id[0]))
		}
		c.compareStates()
	})
}

// TestSummaryIsEnoughForReplays compares folding from a summary with folding from the full history.
// It bypasses the store, so it can cover many more histories.
func TestSummaryIsEnoughForReplays(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(restoredPolicies[0]), "")
	in := rules.FoldContext{Names: f.store.Head().Tenants[testTenant].Names, Index: 1}

	testrapid.Check(t, func(rt *rapid.T) {
		d := drawDice(rt)
		for range 30 {
			if err := compareFolds(newSyncedPerson(d), in); err != nil {
				rt.Fatal(err)
			}
		}
	})
}

// compareFolds folds a person's events from a summary and from the full history, and returns an
// error if the results differ. It stops at the first erasure.
func compareFolds(p *syncedPerson, in rules.FoldContext) error {
	var events []event.Event
	eventsAt := func(at consent.Time) []event.Event {
		isOther := func(e event.Event) bool { return e.OccurredAt != at }
		return slices.DeleteFunc(slices.Clone(events), isOther)
	}
	known, record := rules.Summarize(nil, in)
	now := firstStamp

	for range 16 {
		now += oneOf[consent.Time](p.dice, 0, second, second)
		e := asRecorded(p.nextEvent(now-second, events), now)
		if e.Kind == event.Erased {
			break
		}

		want, wantEffect, keep := rules.FoldLate(record, events, e, in)
		if !rules.DependsOnHistory(&e, record) {
			want, wantEffect = rules.Fold(record, e, in)
		}
		got, effect, recordedAt, isEnough := rules.FoldWithSummary(record, e, in, known, eventsAt)
		isSame := slices.Equal(got, want) && effect == wantEffect && keep == (recordedAt == 0)
		if isEnough && !isSame {
			return fmt.Errorf("FoldWithSummary() effect = %d, want %d (recorded at %d, kept %t); "+
				"record = %x, want %x\nhistory:%s",
				effect, wantEffect, recordedAt, keep, got, want, historyText(append(events, e)))
		}

		record = want
		if keep {
			events = append(events, e)
			slices.SortStableFunc(events, func(a, b event.Event) int {
				return int(a.OccurredAt - b.OccurredAt)
			})
		}
		if !isEnough {
			known, record = rules.Summarize(events, in)
		}
	}
	return nil
}

// asRecorded returns an event with the fields that the store sets on arrival.
func asRecorded(e event.Event, now consent.Time) event.Event {
	e.Stamped = e.OccurredAt == 0 && !e.IsDenial()
	e.Verbatim = e.Stamped && e.Kind == event.AttributesSet
	e.Recorded = event.Recording{Index: uint64(now), At: now}
	return e.Clamped(now)
}

func historyText(events []event.Event) (text string) {
	for i := range events {
		e := &events[i]
		text += fmt.Sprintf("\n%d: %s, stamped %t", e.Recorded.At, eventText(e), e.Stamped)
	}
	return text
}

// dice is a uniform random source. rapid's generators favor small values, so they would rarely
// exercise features in combination.
type dice struct{ *rand.Rand }

func drawDice(rt *rapid.T) dice {
	return dice{rand.New(rand.NewPCG(rapid.Uint64().Draw(rt, "seed"), rapid.Uint64().Draw(rt, "stream")))}
}

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

func oneOf[T any](d dice, values ...T) T { return values[d.IntN(len(values))] }

// replicaSet holds three stores that apply the same log. The feeder's store always reads full
// histories.
type replicaSet struct {
	*feeder
	dice
	rt        *rapid.T
	studying  *Store // summarizes all histories in the background
	restarted *Store // summarizes on read, and sometimes loses its summaries
	people    []*syncedPerson
	imports   []uint64
	backup    []byte
}

func newReplicaSet(t *testing.T, rt *rapid.T) *replicaSet {
	t.Helper()
	open := func(long int) *Store {
		s, err := Open(Options{Logger: discardLogger, Changes: fewChanges, minSummarized: long})
		if err != nil {
			rt.Fatal(err)
		}
		rt.Cleanup(func() { closeStore(t, s) })
		return s
	}

	c := &replicaSet{
		feeder: newFeeder(t, open(unlimited)), studying: open(1), restarted: open(1), rt: rt,
		dice: drawDice(rt),
	}
	c.mustPutPolicy([]byte(restoredPolicies[0]), "")
	for n := range uint64(4) {
		c.people = append(c.people, newSyncedPerson(c.dice, nthKey(2*n), nthKey(2*n+1)))
	}
	return c
}

// note appends a step to every person's trace, which is printed on failure.
func (c *replicaSet) note(step string) {
	for _, p := range c.people {
		p.story += "\n" + step
	}
}

// step applies an entry with one write per person, and compares the replicas.
func (c *replicaSet) step(rulesVersion version.Rules) {
	c.stamp += oneOf(c.dice, 0, 0, 0, minute, 24*hour)
	c.undoOrRestore()

	var imported uint64
	if c.oneIn(4) {
		imported = c.beginImport()
		c.imports = append(c.imports, imported)
	}
	c.prepareReplicas()

	c.note(fmt.Sprintf("at %d, rules %d, import %d:", c.stamp+second, rulesVersion, imported))
	var commands []Command
	for _, p := range c.people {
		command := c.command(Key{})
		command.Rules = rulesVersion
		command.Write.Import = imported != 0
		command.Write.ImportNumber = imported
		command.Write.Events = p.nextWrite(c.feeder, rulesVersion)
		commands = append(commands, command)
	}

	want := c.apply(commands...)
	c.compareEntry(c.studying, want)
	c.compareEntry(c.restarted, want)
	for _, p := range c.people {
		c.compareWithHistories(p)
	}
}

func (c *replicaSet) undoOrRestore() {
	switch {
	case c.oneIn(20) && len(c.imports) > 0:
		number := oneOf(c.dice, c.imports...)
		c.undoImport(number)
		c.note(fmt.Sprint("undo ", number))
	case c.oneIn(20):
		c.backup = snapshotOf(c.tb, c.store)
		c.note("backup")
	case c.oneIn(15) && c.backup != nil:
		c.replace(c.tb, c.index(), c.backup)
		c.imports = nil
		c.note("restore")
	}
}

// prepareReplicas brings the other replicas up to date, and changes their summaries.
func (c *replicaSet) prepareReplicas() {
	c.applyLog(c.studying, c.index())
	c.applyLog(c.restarted, c.index())

	if c.oneIn(15) {
		if err := c.restarted.Restore(bytes.NewReader(snapshotOf(c.tb, c.restarted))); err != nil {
			c.rt.Fatal(err)
		}
	}
	if st := c.studying.state.Load(); !st.histories.isScanned {
		if err := c.studying.scanHistories(c.tb.Context(), st); err != nil {
			c.rt.Fatal(err)
		}
	}
	for _, p := range c.people {
		err := c.studying.buildSummary(c.tb.Context(), c.studying.state.Load(), p.ids[0])
		if err != nil {
			c.rt.Fatal(err)
		}
	}
}

// compareEntry applies the newest entry to a replica, and compares effects and records.
func (c *replicaSet) compareEntry(replica *Store, want []Result) {
	got, err := replica.Apply(c.index(), c.log[len(c.log)-1])
	if err != nil {
		c.rt.Fatal(err)
	}

	for i, p := range c.people {
		if !slices.Equal(got[i].Effects, want[i].Effects) {
			c.fail(p, "effects with a summary = %v, want %v as without",
				got[i].Effects, want[i].Effects)
		}
		for _, id := range p.ids {
			if record := replica.Record(id, new(Buffer)); !slices.Equal(record, c.record(id)) {
				c.fail(p, "record with a summary = %x, want %x as without", record, c.record(id))
			}
		}
	}
}

func (c *replicaSet) compareWithHistories(p *syncedPerson) {
	tenant := c.store.Head().Tenants[testTenant]
	for _, id := range p.ids {
		own, _, err := c.store.OwnRecord(tenant, id)
		if err != nil {
			c.rt.Fatal(err)
		}

		// After an erasure, the record retains data from the deleted events until the next fold.
		events := c.foldedEvents(id)
		if len(events) == 0 || own.ErasedAt() != 0 || own.FoldedBy() < version.NewestFold {
			continue
		}

		// Reassigning an id drops the timestamps of its deleted forms until the next fold.
		folded := c.foldAgain(id, events)
		if !folded.EqualForDecisions(own) || own.ReassignedAt() == 0 && !folded.EqualFacts(own) {
			c.fail(p, "folded history = %x, want the stored record %x", folded, own)
		}
	}
}

func (c *replicaSet) compareStates() {
	for _, replica := range []*Store{c.studying, c.restarted} {
		c.applyLog(replica, c.index())
		if stateHash(c.tb, replica) == stateHash(c.tb, c.store) {
			continue
		}

		for _, p := range c.people {
			for _, id := range p.ids {
				if diff := cmp.Diff(history(c.tb, c.store, id), history(c.tb, replica, id)); diff != "" {
					c.fail(p, "history mismatch (-without summary +with summary):\n%s", diff)
				}
			}
		}
		c.rt.Fatal("state hashes differ between replicas")
	}
}

func (c *replicaSet) fail(p *syncedPerson, format string, values ...any) {
	c.rt.Fatalf("%s\nsteps:%s", fmt.Sprintf(format, values...), p.story)
}

// syncedPerson generates random writes for one person. It uses only a few event kinds, so that the
// events interact.
type syncedPerson struct {
	dice
	ids     []Key
	kinds   []event.Kind
	sources []string
	sent    []event.Event
	story   string
}

// relatedKinds groups the event kinds that depend on each other.
var relatedKinds = [][]event.Kind{
	{event.AttributesSet, event.AttributesSet, event.AttributesSet},
	{event.AttributesSet, event.AttributesSet, event.Granted},
	{event.ObjectionLifted, event.ObjectionLifted, event.Objected, event.Withdrawn},
	{event.GroundsRecorded, event.Objected, event.Deliverable, event.Undeliverable},
	{event.Unsuppressed, event.Suppressed, event.Unrestricted, event.Restricted},
	{event.Granted, event.EvidenceAdded, event.EvidenceAdded, event.Requested},
	{event.Granted, event.Granted, event.Used, event.Confirmed},
	{event.Linked, event.Linked, event.Linked, event.Unlinked, event.Invalidated},
}

func newSyncedPerson(d dice, ids ...Key) *syncedPerson {
	p := &syncedPerson{dice: d, ids: ids, sources: []string{"crm", "", "desk"}[:1+d.IntN(3)]}
	for range oneOf(d, 1, 1, 2, 3) {
		p.kinds = append(p.kinds, oneOf(d, relatedKinds...)...)
	}
	return p
}

func (p *syncedPerson) nextWrite(f *feeder, rulesVersion version.Rules) (events []KeyedEvent) {
	for range oneOf(p.dice, 1, 1, 1, 2, 3) {
		id := p.ids[0]
		if slices.Contains(p.kinds, event.Linked) {
			id = oneOf(p.dice, p.ids...)
		}

		e := p.nextEvent(f.stamp, f.foldedEvents(id))
		e.SaleDayAssumed = e.SaleDayAssumed && rulesVersion >= version.VerbatimRules
		e.Unique = e.MayBeUnique() && rulesVersion >= version.CorrectionRules && !p.oneIn(3)
		isConsent := e.Kind == event.Granted && e.Unique
		e.OfForm = isConsent && rulesVersion >= version.SyncCopyRules && p.oneIn(2)
		p.story += fmt.Sprintf("\n  id %d: %s", slices.Index(p.ids, id), eventText(&e))
		if e.Kind == event.Linked {
			events = append(events, linkEvents(e.OccurredAt, slices.Clone(p.ids)...)...)
			continue
		}
		events = append(events, KeyedEvent{id, e})
	}
	return events
}

func (p *syncedPerson) nextEvent(now consent.Time, recorded []event.Event) event.Event {
	switch {
	case p.oneIn(100):
		return eventAt(event.Erased, 0)
	case p.oneIn(30) && len(recorded) > 0:
		mistake := oneOf(p.dice, recorded...)
		p.story += "\n  a mistake: " + eventText(&mistake)
		return retractionOf(0, mistake)
	}

	e := p.newEvent(now)
	if len(p.sent) > 0 && p.oneIn(2) {
		e = oneOf(p.dice, p.sent[max(0, len(p.sent)-3):]...)
	}
	p.sent = append(p.sent, e)

	switch {
	case p.oneIn(3):
		e.OccurredAt = now + oneOf(p.dice, 500, 500, second, 0, -500, -2500, -2*minute)
	case p.oneIn(8):
		e.Undated = !e.Kind.ChangesLinks()
	}
	return e
}

// newEvent returns a random event without a timestamp.
func (p *syncedPerson) newEvent(now consent.Time) event.Event {
	e := event.Event{Kind: oneOf(p.dice, p.kinds...)}
	e.Evidence.Source = oneOf(p.dice, p.sources...)
	e.Evidence.Reference = oneOf(p.dice, "", "", "", "", "a", "b")
	permissions := []string{"stock/email", "news/email"}[:oneOf(p.dice, 1, 1, 2)]

	switch e.Kind {
	case event.AttributesSet:
		for range oneOf(p.dice, 1, 2, 3) {
			p.addFact(&e)
		}
	case event.Granted, event.EvidenceAdded, event.Confirmed, event.Used, event.Requested:
		e.Scope.Permissions = permissions
		e.Evidence.Reference = oneOf(p.dice, "", "a", "b", "c")
		e.Evidence.Method = oneOf(p.dice, event.MethodWebForm, event.MethodWebForm, 0)
	case event.Objected, event.ObjectionLifted:
		e.Scope.Permissions = oneOf(p.dice, permissions, permissions[1:], nil)
		e.Objection = oneOf(p.dice, 0, 0, event.ObjectionMarketing, event.ObjectionProfiling)
	case event.Withdrawn, event.GroundsRecorded, event.Deliverable, event.Undeliverable:
		e.Scope.Permissions = permissions
	default:
	}

	switch {
	case e.Kind != event.Granted:
	case p.oneIn(8):
		e.Evidence.Method = event.MethodPreTicked
	case p.oneIn(7):
		e.Terms.ExpiresAt = now + 1000*hour
	}
	return e
}

func (p *syncedPerson) addFact(e *event.Event) {
	inMay := func(year uint16) *event.Date { return &event.Date{Year: year, Month: 5, Day: 1} }

	switch a := &e.Attributes; p.IntN(8) {
	case 0:
		a.Country = new(oneOf(p.dice, "DE", "PL"))
	case 1:
		a.BirthDate = oneOf(p.dice, inMay(1980), inMay(2018), &event.Date{})
	case 2:
		a.LastSale = oneOf(p.dice, inMay(2016), inMay(2026), &event.Date{})
	case 3:
		a.GuardianAuthorised = new(p.oneIn(2))
	case 4:
		a.AddressFromSale = new(!p.oneIn(3))
		e.SaleDayAssumed = *a.AddressFromSale && p.oneIn(2)
	case 5:
		a.Relationship = oneOf(p.dice, event.RelationshipCustomer, event.RelationshipNone)
	default:
		a.ContractActive = new(p.oneIn(2))
	}
}

// eventText formats the fields that newEvent and nextEvent set.
func eventText(e *event.Event) string {
	encoded, _ := json.Marshal(&e.Attributes) // can't fail for plain fields
	isUnset := func(field string) bool {
		return strings.HasSuffix(field, "null") || field == `"Relationship":0`
	}
	facts := slices.DeleteFunc(strings.Split(strings.Trim(string(encoded), "{}"), ","), isUnset)

	return fmt.Sprintf("%s at %d %v %v %v, objection %d, until %d, undated %t, assumed %t", e.Kind,
		e.OccurredAt, e.Scope.Permissions, facts, e.Evidence, e.Objection, e.Terms.ExpiresAt,
		e.Undated, e.SaleDayAssumed)
}
