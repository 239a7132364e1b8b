package store

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

const linkedDrawn = 6 // number of subjects

var linkedPermissions = []string{
	"newsletter/email", "newsletter/post", "recommendations/web", "crm_storage",
}

// TestLinksLikeReference writes random histories for several subjects, and checks each record
// against linkReference. It then checks that a restart, a snapshot restore and a log replay all
// reproduce the state.
func TestLinksLikeReference(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		o := Options{FS: vfs.NewMem(), Dir: "dir", Logger: discardLogger, Changes: fewChanges}
		s, err := Open(o)
		if err != nil {
			rt.Fatal(err)
		}
		f := newFeeder(t, s)
		defer func() { closeStore(t, f.store) }()
		f.mustPutPolicy(shopPolicy(t, 1), "")
		f.write(nthKey(99), granted(0, linkedPermissions...))

		for range rapid.IntRange(1, 12).Draw(rt, "entries") {
			var commands []Command
			for range rapid.IntRange(1, 3).Draw(rt, "commands") {
				commands = append(commands, drawLinkedWrite(rt, f))
			}
			for _, c := range commands {
				logWrite(rt, f.stamp+second, c.Write)
			}
			for i, r := range f.apply(commands...) {
				if r.Err != nil {
					rt.Fatalf("failed to apply command %d: %v", i, r.Err)
				}
			}
			compareWithReference(rt, f)
		}
		want := stateHash(t, f.store)
		restored := newFeederFor(t, rt).store
		if err := restored.Restore(bytes.NewReader(snapshotOf(t, f.store))); err != nil {
			rt.Fatal(err)
		}
		if stateHash(t, restored) != want {
			rt.Error("restoring a snapshot produced a different state")
		}
		if !f.replaysAlike() {
			rt.Error("replaying the log produced a different state")
		}
		closeStore(t, f.store)
		if f.store, err = Open(o); err != nil {
			rt.Fatal(err)
		}
		if stateHash(t, f.store) != want {
			rt.Error("state hash changed after a restart")
		}
		compareWithReference(rt, f)
	})
}

// drawLinkedWrite generates a write of up to three events, with or without explicit timestamps.
func drawLinkedWrite(t *rapid.T, f *feeder) Command {
	c := f.command(Key{})
	c.Write.Import = rapid.IntRange(0, 4).Draw(t, "import") == 0
	for range rapid.IntRange(1, 3).Draw(t, "events") {
		key := nthKey(rapid.Uint64Range(0, linkedDrawn-1).Draw(t, "subject"))
		at := consent.Time(0)
		if c.Write.Import || rapid.Bool().Draw(t, "dated") {
			at = f.stamp - consent.Time(rapid.IntRange(0, 400_000).Draw(t, "age"))
		}
		kind := rapid.SampledFrom([]event.Kind{
			event.Granted, event.Granted, event.Withdrawn, event.Refused, event.Objected,
			event.ObjectionLifted, event.Suppressed, event.Unsuppressed, event.Restricted,
			event.Unrestricted, event.Undeliverable, event.AttributesSet, event.Erased,
			event.Retracted, event.Retracted, event.Linked, event.Linked, event.Linked,
			event.Unlinked,
		}).Draw(t, "kind")
		e := eventAt(kind, at)
		switch kind {
		case event.Granted:
			e = granted(at, rapid.SampledFrom(linkedPermissions).Draw(t, "permission"))
		case event.Withdrawn, event.Refused, event.Objected, event.ObjectionLifted:
			e = eventAt(kind, at, rapid.SampledFrom(linkedPermissions).Draw(t, "permission"))
		case event.AttributesSet:
			e.Attributes.Relationship = event.RelationshipCustomer
		case event.Retracted:
			events := history(f.tb, f.store, key)
			if len(events) == 0 {
				continue
			}
			e = retractionOf(at, rapid.SampledFrom(events).Draw(t, "retracted").Event)
		case event.Linked:
			other := nthKey(rapid.Uint64Range(0, linkedDrawn-1).Draw(t, "other"))
			third := nthKey(rapid.Uint64Range(0, linkedDrawn-1).Draw(t, "third"))
			c.Write.Events = append(c.Write.Events, linkEvents(at, key, other, third)...)
			continue
		}
		c.Write.Events = append(c.Write.Events, KeyedEvent{key, e})
	}
	return c
}

// linkEvents returns the events that link some subjects, as a replica writes them.
func linkEvents(at consent.Time, subjects ...Key) (events []KeyedEvent) {
	slices.SortFunc(subjects, compareKeys)
	subjects = slices.Compact(subjects)
	for _, key := range subjects {
		events = append(events, KeyedEvent{key, event.Event{
			Kind: event.Linked, OccurredAt: at, Linked: subjects,
		}})
	}
	return events
}

// compareWithReference checks each id's own record against its history, and each served record
// against the reference implementation. It also checks that a link never turns DENY into ALLOW.
func compareWithReference(t *rapid.T, f *feeder) {
	tenant := f.store.Head().Tenants[testTenant]
	histories := map[Key][]event.Event{}
	own := map[Key]rules.Record{}
	for n := range uint64(linkedDrawn) {
		key := nthKey(n)
		record, served, err := f.store.OwnRecord(tenant, key)
		if got := f.record(key); err != nil || !slices.Equal(served, got) {
			t.Fatalf("OwnRecord(%v) = served %v, %v, want the in-memory record %v",
				key, served, err, got)
		}
		own[key] = record
		histories[key] = f.foldedEvents(key)

		want := f.foldAgain(key, histories[key])
		if diff := cmp.Diff(factsOf(want), factsOf(record)); diff != "" {
			t.Fatalf("OwnRecord(%v) mismatch (-want +got):\n%s", key, diff)
		}
	}

	now := f.stamp + 1
	reference := linkReference{f, tenant, own, histories, joinPeriods(own, histories)}
	for n := range uint64(linkedDrawn) {
		key := nthKey(n)
		got := f.record(key)
		// The headers may differ, because a linked id's latest timestamp is included only after a
		// merge.
		want := reference.served(key)

		// With many forms, the hashes that a served record retains depend on the write order.
		hasManyForms := len(want) > 60
		if !want.EqualForDecisions(got) || (!hasManyForms && !want.EqualFacts(got)) {
			t.Fatalf("served record of %v mismatch (-want +got):\n%s", key, cmp.Diff(want, got))
		}
		for i := range tenant.Policy.Permissions {
			p := &tenant.Policy.Permissions[i]
			alone := rules.Decide(p, own[key], rules.Question{}, now)
			linked := rules.Decide(p, got, rules.Question{}, now)
			if linked.Allowed && !alone.Allowed {
				t.Fatalf("Decide(%v, %s) with links = ALLOW, want DENY as without links",
					key, p.Name)
			}
		}
	}
}

// TestRefusalUnderOneIDReachesAll writes random histories and links under the newest rules, and
// then records a guardian's refusal for one id. A consent under a linked id must not override the
// refusal, even after an erasure.
func TestRefusalUnderOneIDReachesAll(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		s, err := Open(Options{Logger: discardLogger, Changes: fewChanges})
		if err != nil {
			rt.Fatal(err)
		}
		f := newFeeder(t, s)
		defer closeStore(t, s)
		f.mustPutPolicy(shopPolicy(t, 1), "")
		write := func(events ...KeyedEvent) {
			f.stamp += second
			c := f.command(Key{})
			c.Write.Events = events
			if r := f.apply(c)[0]; r.Err != nil {
				rt.Fatal(r.Err)
			}
		}
		for range rapid.IntRange(0, 8).Draw(rt, "entries") {
			f.apply(drawLinkedWrite(rt, f))
		}
		const permission = "newsletter/email"
		said, other := nthKey(0), nthKey(1)
		consented := granted(0, permission)
		consented.Evidence.Reference = "form-2"
		no := eventAt(event.AttributesSet, 0)
		no.Attributes = event.Attributes{GuardianAuthorised: new(bool), BirthDate: &event.Date{}}
		linked := linkEvents(0, said, other)
		if rapid.Bool().Draw(rt, "linked first") {
			write(linked...)
			write(KeyedEvent{said, no})
		} else {
			write(KeyedEvent{said, no})
			write(linked...)
		}
		if rapid.Bool().Draw(rt, "erased") {
			write(KeyedEvent{said, eventAt(event.Erased, 0)})
		}
		write(KeyedEvent{other, consented}, KeyedEvent{said, consented})
		p := *f.store.Head().Tenants[testTenant].Policy.Permission(permission)
		p.Bases = []consent.Basis{consent.BasisConsent, consent.BasisPublicTask}
		p.Prepared = policy.Prepared{}
		for _, key := range []Key{said, other} {
			if d := rules.Decide(&p, f.record(key), rules.Question{}, f.stamp+second); d.Allowed {
				rt.Fatalf("Decide(%v) after a guardian's refusal = %+v, want DENY", key, d)
			}
		}
		if !f.replaysAlike() {
			rt.Error("replaying the log produced a different state")
		}
	})
}

// linkReference is a naive reference implementation that computes served records.
type linkReference struct {
	f         *feeder
	tenant    *policy.Tenant
	own       map[Key]rules.Record
	histories map[Key][]event.Event
	periods   []*joinedPeriod
}

// served returns the id's own record, merged with the blocking events of its current links and then
// of its former links.
func (r linkReference) served(key Key) rules.Record {
	own := r.own[key]
	ownEvents := sharedBetween(r.histories[key], currentLink(key))

	var others []rules.LinkedID
	for _, l := range r.links(key) {
		if l.Until <= own.ReassignedAt() {
			continue
		}
		shared, events := r.own[l.Key], r.histories[l.Key]
		if l.Until != event.MaxTime {
			r.f.withFoldContext(l.Key, func(in rules.FoldContext) {
				shared = shared.FoldShared(events, l.Until, in)
			})
		}
		shared = shared.WithSlowClock(sharedBetween(events, l), own, ownEvents, r.tenant.Names)
		others = append(others, r.linkedID(l, shared))
	}
	return r.linkedID(currentLink(key), own).Served(others, r.tenant)
}

// linkedID returns the LinkedID for l, with the events that are shared through that link.
func (r linkReference) linkedID(l link, shared rules.Record) rules.LinkedID {
	history := loadedHistory{link: l, own: r.own[l.Key]}
	for _, e := range r.histories[l.Key] {
		if r.own[l.Key].SharesUntil(l.Until, &e) {
			history.events = append(history.events, backend.RecordedEvent{Event: e})
		}
	}
	history.erased = func(key rules.LookupKey) (at consent.Time) {
		r.f.withFoldContext(l.Key, func(in rules.FoldContext) { at = in.StoredTime(key) })
		return at
	}
	return rules.LinkedID{Record: shared, History: history}
}

// links returns the id's current links, its former links, and links that predate a reassignment.
func (r linkReference) links(key Key) []link {
	until := linkedUntil(r.periods, key)

	var linked, former []link
	for _, other := range slices.SortedFunc(maps.Keys(until), compareKeys) {
		if l := (link{Key: other, Until: until[other]}); l.Until == event.MaxTime {
			linked = append(linked, l)
		} else {
			former = append(former, l)
		}
	}

	all := slices.Concat(linked, former)
	for _, l := range all {
		for _, a := range r.periods {
			for _, b := range r.periods {
				earlier := link{Key: l.Key, Until: min(a.Until, b.Until)}
				isShared := a.of == key && b.of == l.Key && a.group == b.group
				if isShared && earlier.Until <= r.own[l.Key].ReassignedAt() && !slices.Contains(all, earlier) {
					all = append(all, earlier)
				}
			}
		}
	}
	return all
}

// joinedPeriod is a link period annotated with its id and group number.
type joinedPeriod struct {
	rules.LinkPeriod
	of    Key
	group int
}

// joinPeriods merges periods that share a link into groups, until it reaches a fixed point.
func joinPeriods(own map[Key]rules.Record, histories map[Key][]event.Event) []*joinedPeriod {
	var periods []*joinedPeriod
	for key, events := range histories {
		for _, period := range own[key].LinkPeriods(events) {
			periods = append(periods, &joinedPeriod{period, key, len(periods)})
		}
	}

	for range periods {
		for _, a := range periods {
			for _, b := range periods {
				if haveCommonLink(a, b, periods) {
					a.group = min(a.group, b.group)
				}
			}
		}
	}
	return periods
}

// linkedUntil returns, for every other id, the last time it was in the same group as key.
func linkedUntil(periods []*joinedPeriod, key Key) map[Key]consent.Time {
	until := map[Key]consent.Time{}
	for _, a := range periods {
		for _, b := range periods {
			if a.of == key && b.of != key && a.group == b.group {
				until[b.of] = max(until[b.of], min(a.Until, b.Until))
			}
		}
	}
	return until
}

// haveCommonLink reports whether two periods share a link whose ids weren't all linked anew between
// the periods.
func haveCommonLink(a, b *joinedPeriod, all []*joinedPeriod) bool {
	return slices.ContainsFunc(a.Sets, func(ids []Key) bool {
		isOfBoth := b.Has(ids) && slices.Contains(ids, a.of) && slices.Contains(ids, b.of)
		isReunionBetween := func(p *joinedPeriod) bool {
			at := p.LinkedAnewAt(ids)
			isBetween := min(a.Until, b.Until) <= at && at < max(a.Until, b.Until)
			return at != 0 && isBetween && areLinkedAnew(ids, at, all)
		}
		return isOfBoth && !slices.ContainsFunc(all, isReunionBetween)
	})
}

// areLinkedAnew reports whether every id in ids has a period in which they were linked anew at the
// given time.
func areLinkedAnew(ids []Key, at consent.Time, all []*joinedPeriod) bool {
	missing := slices.Clone(ids)
	for _, p := range all {
		if p.LinkedAnewAt(ids) == at {
			missing = slices.DeleteFunc(missing, func(id Key) bool { return id == p.of })
		}
	}
	return len(missing) == 0
}

// TestGroupsLikeReference writes random links, unlinks and retractions, and checks the groups
// against a naive implementation. That implementation merges all periods that share a set of ids
// until it reaches a fixed point.
func TestGroupsLikeReference(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		s, err := Open(Options{Logger: discardLogger, Changes: fewChanges})
		if err != nil {
			rt.Fatal(err)
		}
		f := newFeeder(t, s)
		defer closeStore(t, s)
		f.mustPutPolicy(shopPolicy(t, 1), "")
		for range rapid.IntRange(1, 12).Draw(rt, "writes") {
			c := f.command(Key{})
			c.Write.Events = nil
			key := nthKey(rapid.Uint64Range(0, linkedDrawn-1).Draw(rt, "subject"))
			switch events := history(t, s, key); rapid.IntRange(0, 3).Draw(rt, "kind") {
			case 0:
				c.Write.Events = []KeyedEvent{{key, eventAt(event.Unlinked, 0)}}
			case 1:
				if len(events) == 0 {
					continue
				}
				retracted := rapid.SampledFrom(events).Draw(rt, "retracted").Event
				c.Write.Events = []KeyedEvent{{key, retractionOf(0, retracted)}}
			default:
				other := nthKey(rapid.Uint64Range(0, linkedDrawn-1).Draw(rt, "other"))
				c.Write.Events = linkEvents(0, key, other)
			}
			f.stamp += second
			if r := f.apply(c)[0]; r.Err != nil {
				rt.Fatal(r.Err)
			}
			compareGroups(rt, f)
		}
		if !f.replaysAlike() {
			rt.Error("replaying the log produced a different state")
		}
	})
}

func compareGroups(t *rapid.T, f *feeder) {
	histories := map[Key][]event.Event{}
	for n := range uint64(linkedDrawn) {
		histories[nthKey(n)] = f.foldedEvents(nthKey(n))
	}
	periods := joinPeriods(nil, histories)

	for n := range uint64(linkedDrawn) {
		key := nthKey(n)
		var want, got []Key
		for other, until := range linkedUntil(periods, key) {
			if until == event.MaxTime {
				want = append(want, other)
			}
		}
		if f.record(key).LinkedAt() != 0 {
			links, err := readLinks(f.store.state.Load().ledger.db, key)
			if err != nil {
				t.Fatal(err)
			}
			got = (&linkState{others: links.others}).group()
		}
		slices.SortFunc(want, compareKeys)
		if !slices.Equal(got, want) {
			t.Fatalf("%v is linked with %v, want %v", key, got, want)
		}
	}
}
