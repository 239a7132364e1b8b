package store

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
)

// newLinkFeeder returns a feeder with the shop policy, and a function that writes events for
// several subjects in one command.
func newLinkFeeder(t *testing.T) (f *feeder, write func(events ...KeyedEvent) Result) {
	t.Helper()
	f = newFeeder(t, openStore(t, Options{FS: vfs.NewMem(), Dir: "dir"}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	return f, func(events ...KeyedEvent) Result {
		t.Helper()
		c := f.command(Key{})
		c.Write.Events = events
		return f.apply(c)[0]
	}
}

// decisions reports whether newsletter/email and recommendations/web are allowed for the subject.
func (f *feeder) decisions(key Key) (email, web bool) {
	p := f.store.Head().Tenants[testTenant].Policy
	allowed := func(name string) bool {
		return rules.Decide(
			p.Permission(name), f.record(key), rules.Question{}, f.stamp+1).Allowed
	}
	return allowed("newsletter/email"), allowed("recommendations/web")
}

func consented(key Key) KeyedEvent { return KeyedEvent{key, granted(0, "recommendations/web")} }

// TestLinkedBlockingEvents checks that a withdrawal applies to both of two linked subjects, until
// the link is retracted.
func TestLinkedBlockingEvents(t *testing.T) {
	t.Parallel()
	a, b, alone := nthKey(1), nthKey(2), nthKey(3)
	f, write := newLinkFeeder(t)
	write(consented(a), consented(b), consented(alone))
	own := f.record(b)
	checkEffects(t, write(linkEvents(0, a, b)...), event.Applied, event.Applied)
	before := f.store.Head().Revision
	if _, web := f.decisions(b); !web {
		t.Fatal("decision for b after linking = DENY, want ALLOW")
	}

	checkEffects(t, write(KeyedEvent{a, eventAt(event.Withdrawn, 0, "recommendations/web")}),
		event.Applied)
	for n, key := range []Key{a, b} {
		if _, web := f.decisions(key); web {
			t.Errorf("decision for subject %d after a withdrawal under subject 0 = ALLOW, "+
				"want DENY", n)
		}
	}
	if _, web := f.decisions(alone); !web {
		t.Error("decision for an unrelated subject after the withdrawal = DENY, want ALLOW")
	}
	changes, err := f.store.Changes(before, 100, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []Key{a, b} {
		changed := backend.ChangedSubject{Tenant: f.record(key).Tenant(), Bucket: key.Bucket()}
		if !slices.Contains(changes.Subjects, changed) {
			t.Errorf("Changes() = %v, want it to include bucket %d", changes.Subjects, key.Bucket())
		}
	}

	checkEffects(t, write(KeyedEvent{b, eventAt(event.Unlinked, 0)}), event.Applied)
	if _, web := f.decisions(b); web {
		t.Error("decision for b after unlinking = ALLOW, want DENY from the shared withdrawal")
	}
	write(KeyedEvent{b, f.retractionOfLast(b, event.Linked)})
	write(KeyedEvent{b, f.retractionOfLast(b, event.Unlinked)})
	if diff := cmp.Diff(factsOf(own), factsOf(f.record(b))); diff != "" {
		t.Errorf("record after retracting the link mismatch (-want +got):\n%s", diff)
	}
	if _, web := f.decisions(a); web {
		t.Error("decision for a after retracting the link = ALLOW, want DENY")
	}
	again := consented(a)
	again.Event.Evidence.Reference = "form-2"
	write(again) // a's history still has the link
	if _, web := f.decisions(a); !web {
		t.Error("decision for a after a new consent = DENY, want ALLOW")
	}
}

// TestLinkAgain replays a link, as an application does at each login.
func TestLinkAgain(t *testing.T) {
	t.Parallel()
	a, b, c := nthKey(1), nthKey(2), nthKey(3)
	f, write := newLinkFeeder(t)
	write(linkEvents(0, a, b)...)
	write(linkEvents(0, b, c)...)
	write(linkEvents(0, a, c)...)
	for _, again := range [][]Key{{a, b}, {a, c}, {b, c}, {b}} {
		for _, effect := range write(linkEvents(0, again...)...).Effects {
			if effect != event.Unchanged {
				t.Errorf("effect of relinking %d subjects = %d, want Unchanged", len(again), effect)
			}
		}
	}

	for range 100 {
		write(linkEvents(0, a, b)...)
		write(linkEvents(0, a, c)...)
	}
	if got := f.record(a).LinkedAt(); got != f.stamp {
		t.Errorf("LinkedAt() = %s, want %s", got, f.stamp)
	}
	if got := len(history(t, f.store, a)); got != 4 {
		t.Errorf("history has %d events, want 4 (the first and last event of each link)", got)
	}

	events := append([]KeyedEvent{{a, eventAt(event.Unlinked, 0)}}, linkEvents(0, a, b)...)
	write(events...)
	write(KeyedEvent{c, eventAt(event.Suppressed, 0)})
	if f.record(a).SuppressedAt() == 0 {
		t.Error("SuppressedAt() after an unlink and relink in one write = 0, want the linked id's " +
			"suppression")
	}
}

// TestLinkInGroup directly links two subjects that are already in the same group, and then removes
// their indirect links.
func TestLinkInGroup(t *testing.T) {
	t.Parallel()
	a, b, c := nthKey(1), nthKey(2), nthKey(3)
	f, write := newLinkFeeder(t)
	write(linkEvents(0, a, b)...)
	all := linkEvents(f.stamp, a, b, c)
	write(all...)
	write(linkEvents(0, a, c)...)
	write(KeyedEvent{b, eventAt(event.Unlinked, 0)})
	write(KeyedEvent{a, retractionOf(0, all[0].Event)})
	write(KeyedEvent{c, eventAt(event.Suppressed, 0)})
	if f.record(a).SuppressedAt() == 0 {
		t.Error("SuppressedAt() of a = 0, want the suppression from linked id c")
	}
	if f.record(b).SuppressedAt() != 0 {
		t.Errorf("SuppressedAt() of unlinked id b = %v, want 0", f.record(b).SuppressedAt())
	}
}

// TestLinkWinsOverSimultaneousUnlink writes Linked and Unlinked events with the same timestamp. The
// link must win, whether or not it already existed.
func TestLinkWinsOverSimultaneousUnlink(t *testing.T) {
	t.Parallel()
	a, b := nthKey(1), nthKey(2)
	f, write := newLinkFeeder(t)
	for _, when := range []string{"first", "again"} {
		write(append(linkEvents(0, a, b), KeyedEvent{a, eventAt(event.Unlinked, 0)})...)
		write(KeyedEvent{b, eventAt(event.Suppressed, 0)})
		if f.record(a).SuppressedAt() == 0 {
			t.Errorf("%s: SuppressedAt() = 0, want the linked id's suppression", when)
		}
		write(KeyedEvent{b, eventAt(event.Unsuppressed, 0)})
	}
}

// TestTooManyLinks grows a group to its size limit, and checks that every way of exceeding the
// limit is rejected.
func TestTooManyLinks(t *testing.T) {
	t.Parallel()
	f, write := newLinkFeeder(t)
	keys := func(from, to uint64) (keys []Key) {
		for n := from; n < to; n++ {
			keys = append(keys, nthKey(n))
		}
		return keys
	}
	write(linkEvents(0, keys(0, 60)...)...)
	write(linkEvents(0, keys(100, 140)...)...)
	if r := write(linkEvents(0, nthKey(1), nthKey(101))...); r.Err != nil {
		t.Fatalf("failed to link 100 subjects: %v", r.Err)
	}
	write(KeyedEvent{nthKey(101), eventAt(event.Suppressed, 0)})
	if f.record(nthKey(59)).SuppressedAt() == 0 {
		t.Error("SuppressedAt() of subject 59 = 0, want the suppression to reach the whole group")
	}
	refuse := func(name string, events ...KeyedEvent) {
		t.Helper()
		if r := write(events...); !errors.Is(r.Err, consent.ErrTooManyLinks) {
			t.Errorf("%s: write error = %v, want ErrTooManyLinks", name, r.Err)
		}
		if len(history(t, f.store, nthKey(200))) != 0 {
			t.Errorf("%s: rejected write was partially applied", name)
		}
	}
	denial := KeyedEvent{nthKey(200), eventAt(event.Withdrawn, 0)}
	refuse("one link too many", append(linkEvents(0, nthKey(2), nthKey(200)), denial)...)
	refuse("a chain in one write", append(append(linkEvents(0, nthKey(201), nthKey(200)),
		linkEvents(0, nthKey(201), nthKey(3))...), denial)...)

	// Unlink subject 1. The unlink can't be retracted once another subject has filled the group.
	end := eventAt(event.Unlinked, f.stamp)
	write(KeyedEvent{nthKey(1), end})
	write(linkEvents(0, nthKey(102), nthKey(201))...)
	refuse("a retraction", KeyedEvent{nthKey(1), f.retractionOfLast(nthKey(1), event.Unlinked)},
		denial)

	// Unlink both ends of a link, and grow their groups separately. The groups merge again only if
	// both unlinks are retracted.
	first, second := nthKey(300), nthKey(400)
	write(linkEvents(f.stamp-minute, first, second)...)
	end = eventAt(event.Unlinked, f.stamp)
	write(KeyedEvent{first, end}, KeyedEvent{second, end})
	for _, group := range [][]Key{keys(300, 360), keys(400, 460)} {
		if r := write(linkEvents(0, group...)...); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	refuse("two retractions", KeyedEvent{first, f.retractionOfLast(first, event.Unlinked)},
		KeyedEvent{second, f.retractionOfLast(second, event.Unlinked)}, denial)
}

// TestRetractedLinks retracts a link, and then the retraction.
func TestRetractedLinks(t *testing.T) {
	t.Parallel()
	a, b := nthKey(1), nthKey(2)
	f, write := newLinkFeeder(t)
	write(KeyedEvent{a, eventAt(event.Suppressed, 0)}, consented(b))
	own := f.record(b)
	link := linkEvents(f.stamp, a, b)
	write(link...)
	if f.record(b).SuppressedAt() == 0 {
		t.Fatal("SuppressedAt() after linking = 0, want the linked id's earlier suppression")
	}
	retraction := retractionOf(f.stamp, link[0].Event)
	checkEffects(t, write(KeyedEvent{a, retraction}), event.Applied)
	if f.record(b).SuppressedAt() != 0 {
		t.Errorf("SuppressedAt() after retracting the link = %v, want 0",
			f.record(b).SuppressedAt())
	}
	checkEffects(t, write(KeyedEvent{a, retractionOf(0, retraction)}), event.Applied)
	if f.record(b).SuppressedAt() == 0 {
		t.Error("SuppressedAt() after reinstating the link = 0, want nonzero")
	}
	checkEffects(t, write(KeyedEvent{b, retractionOf(0, link[1].Event)}), event.Applied)
	if diff := cmp.Diff(factsOf(own), factsOf(f.record(b))); diff != "" {
		t.Errorf("record after retracting the link mismatch (-want +got):\n%s", diff)
	}
}

// TestErasureOfLinked erases one of two linked subjects.
func TestErasureOfLinked(t *testing.T) {
	t.Parallel()
	a, b := nthKey(1), nthKey(2)
	f, write := newLinkFeeder(t)
	write(consented(a), consented(b))
	write(linkEvents(0, a, b)...)
	write(KeyedEvent{a, eventAt(event.Erased, 0)})
	kinds := func(key Key) (kinds []event.Kind) {
		for _, e := range history(t, f.store, key) {
			kinds = append(kinds, e.Event.Kind)
		}
		return kinds
	}
	if diff := cmp.Diff([]event.Kind{event.Linked, event.Erased}, kinds(a)); diff != "" {
		t.Errorf("history of the erased subject mismatch (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]event.Kind{event.Granted, event.Linked}, kinds(b)); diff != "" {
		t.Errorf("history of the linked subject mismatch (-want +got):\n%s", diff)
	}
	if f.record(b).SuppressedAt() == 0 {
		t.Error("SuppressedAt() of the linked subject after the erasure = 0, want nonzero")
	}
	subjects, next, err := f.store.UnerasedSubjects(testTenant, nil, 10)
	if err != nil || next != nil || !slices.Equal(subjects, []Key{b}) {
		t.Errorf("UnerasedSubjects() = %x, %v, %v, want only %x", subjects, next, err, b)
	}
	write(KeyedEvent{b, eventAt(event.Erased, 0)})
	if subjects, _, _ := f.store.UnerasedSubjects(testTenant, nil, 10); len(subjects) != 0 {
		t.Errorf("UnerasedSubjects() after erasing both subjects = %x, want none", subjects)
	}
}

// TestLinkedTimes checks that events of linked subjects are ordered as if they belonged to a single
// subject.
func TestLinkedTimes(t *testing.T) {
	t.Parallel()
	a, b := nthKey(1), nthKey(2)
	f, write := newLinkFeeder(t)
	write(linkEvents(0, a, b)...)
	consentedAt := f.stamp
	write(KeyedEvent{a, granted(consentedAt, "recommendations/web")})
	write(KeyedEvent{b, eventAt(event.Withdrawn, consentedAt-minute, "recommendations/web")})
	if _, web := f.decisions(a); web {
		t.Error("decision after a withdrawal from a slow clock = ALLOW, want DENY")
	}

	now := f.stamp
	f.applyAt(now+hour, f.commandAt(now+hour, a, granted(0, "recommendations/web")))
	c := f.commandAt(now+2*minute, b, eventAt(event.Withdrawn, 0, "recommendations/web"))
	c.Rules = version.NewestRules
	checkEffects(t, f.applyAt(now+2*minute, c)[0], event.Applied)
	if _, web := f.decisions(a); web {
		t.Error("decision after withdrawing a future-dated consent = ALLOW, want DENY")
	}
}

// TestLinksRestored restores a backup with links in another cluster, and changes them there.
func TestLinksRestored(t *testing.T) {
	t.Parallel()
	a, b := nthKey(1), nthKey(2)
	f, write := newLinkFeeder(t)
	f.apply(Command{TermStart: &TermStart{Term: 1, Epoch: 5, CheckValue: [16]byte{1}}})
	write(KeyedEvent{a, eventAt(event.Suppressed, 0)})
	write(consented(b))
	own := f.record(b)
	write(linkEvents(0, a, b)...)
	stream := snapshotOf(t, f.store)
	held, err := Inspect(bytes.NewReader(stream))
	if err != nil || held.Subjects != 2 || held.Rules != version.NewestRules {
		t.Fatalf("Inspect() = %+v, %v, want 2 subjects and NewestRules", held, err)
	}

	to := restoreTarget(t, Options{})
	to.stamp = f.stamp
	to.sendStream(stream, 3)
	if err := to.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
		t.Fatal(err)
	}
	record := to.record(b)
	if record.SuppressedAt() == 0 || record.Index() == f.record(b).Index() {
		t.Errorf("restored record has SuppressedAt() = %s, Index() = %d, want a suppression and a "+
			"new index", record.SuppressedAt(), record.Index())
	}
	to.write(b, to.retractionOfLast(b, event.Linked))
	if diff := cmp.Diff(factsOf(own), factsOf(to.record(b))); diff != "" {
		t.Errorf("record after retracting the link mismatch (-want +got):\n%s", diff)
	}
	if _, err := to.store.StateHash(); err != nil {
		t.Error(err)
	}
}

// TestInspectIncompleteLinks checks that inspection rejects a snapshot that lacks a linked
// subject's own record.
func TestInspectIncompleteLinks(t *testing.T) {
	t.Parallel()
	f, write := newLinkFeeder(t)
	write(linkEvents(0, nthKey(1), nthKey(2))...)
	i, err := newInspector(rules.KnownRules())
	if err != nil {
		t.Fatal(err)
	}
	defer i.ledger.release()
	left := false
	err = readSnapshot(bytes.NewReader(snapshotOf(t, f.store)), func(key, value []byte) error {
		if key[0] == prefixLinks && !left {
			left = true
			return nil
		}
		return i.add(key, value)
	})
	if err != nil || !left {
		t.Fatalf("readSnapshot() = %v, skipped a links entry = %t, want nil, true", err, left)
	}
	if err := i.finish(); !errors.Is(err, errLedger) {
		t.Errorf("finish() = %v, want errLedger", err)
	}
}

// TestPreviewLinks checks that previewing a link doesn't modify the state.
func TestPreviewLinks(t *testing.T) {
	t.Parallel()
	a, b := nthKey(1), nthKey(2)
	f, write := newLinkFeeder(t)
	write(consented(a), consented(b))
	preview := func(want ...event.Effect) {
		t.Helper()
		w := WriteCommand{Tenant: testTenant, Events: linkEvents(0, a, b)}
		r, err := f.store.Preview(w, f.stamp+1)
		if err != nil {
			t.Fatal(err)
		}
		checkEffects(t, r, want...)
	}
	before := stateHash(t, f.store)
	preview(event.Applied, event.Applied)
	if stateHash(t, f.store) != before {
		t.Error("Preview() modified the state")
	}
	write(linkEvents(0, a, b)...)
	preview(event.Unchanged, event.Unchanged)
}

// TestUnlinkKeepsOthersTogether unlinks the id that connects a person's other ids. The other ids
// must stay linked to each other.
func TestUnlinkKeepsOthersTogether(t *testing.T) {
	t.Parallel()
	customer, old, phone, email := nthKey(1), nthKey(2), nthKey(3), nthKey(4)
	for name, test := range map[string]struct {
		unlink []Key
		linked bool // whether customer and phone stay linked
	}{
		"the middle":                  {[]Key{old}, true},
		"the middle and an end":       {[]Key{old, email}, true},
		"the middle and the customer": {[]Key{old, customer}, false},
	} {
		t.Run(name, func(t *testing.T) {
			f, write := newLinkFeeder(t)
			write(consented(phone))
			for _, other := range []Key{customer, phone, email} {
				write(linkEvents(0, old, other)...)
			}
			c := f.command(Key{})
			c.Write.Events = nil
			for _, key := range test.unlink {
				c.Write.Events = append(c.Write.Events, KeyedEvent{key, eventAt(event.Unlinked, 0)})
			}
			if r := f.apply(c)[0]; r.Err != nil || len(r.Effects) != len(test.unlink) {
				t.Fatalf("apply(unlink) = %+v, want no error and %d effects", r, len(test.unlink))
			}
			events := history(t, f.store, old)
			unlinked := events[len(events)-1].Event
			if got := unlinked.RequiredRules(); got < version.SharedUnlinkRules {
				t.Errorf("RequiredRules() = %d for %+v, want at least SharedUnlinkRules",
					got, unlinked)
			}
			write(KeyedEvent{customer, eventAt(event.Objected, 0)})
			if _, web := f.decisions(phone); web == test.linked {
				t.Errorf("phone allowed after the customer's objection = %t, want %t",
					web, !test.linked)
			}
			write(consented(old), KeyedEvent{phone, eventAt(event.Objected, 0)})
			if _, web := f.decisions(old); !web {
				t.Error("decision for the unlinked id = DENY, want ALLOW")
			}
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state")
			}
		})
	}
}

// TestPreviewRecords checks that the previewed records of an unlink match the records after the
// real write.
func TestPreviewRecords(t *testing.T) {
	t.Parallel()
	a, b := nthKey(1), nthKey(2)
	f, write := newLinkFeeder(t)
	write(consented(b))
	write(linkEvents(0, a, b)...)
	write(KeyedEvent{a, eventAt(event.Objected, 0)})
	before := [...]rules.Record{f.record(a), f.record(b)}
	c := f.command(Key{})
	c.Write.Events = []KeyedEvent{{a, eventAt(event.Unlinked, 0)}}
	preview, err := f.store.Preview(*c.Write, f.stamp+second)
	if err != nil || len(preview.Records) != 2 {
		t.Fatalf("Preview() = %+v, %v, want 2 records", preview, err)
	}
	f.apply(c)
	for i, key := range []Key{a, b} {
		got := preview.Records[key]
		if !slices.Equal(got.Before, before[i]) || !got.After.EqualFacts(f.record(key)) {
			t.Errorf("Preview() for subject %d = before %v, after %v, want %v, %v",
				i, got.Before, got.After, before[i], f.record(key))
		}
	}
	if _, web := f.decisions(b); web {
		t.Error("decision for b after unlinking = ALLOW, want DENY from the shared objection")
	}
}

// A confirmation delay of more than 24 days is rounded up to whole seconds. It is rounded again
// when the replayed consent takes the timestamp of the linked id's original.
func TestLateConfirmationOfReplayedForm(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	a, b := nthKey(1), nthKey(2)

	f.write(a, granted(firstStamp-hour-100, "newsletter/email"))
	f.apply(f.linked(0, a, b))
	f.write(b, granted(0, "newsletter/email"))
	f.stamp += 30*24*hour + 100
	f.write(b, eventAt(event.Confirmed, 0, "newsletter/email"))

	if _, err := f.store.StateHash(); err != nil {
		t.Errorf("StateHash(): %v", err)
	}
}
