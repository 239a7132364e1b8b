package store

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/google/go-cmp/cmp"
)

const (
	year  = 365 * 24 * 60 * minute
	phone = "newsletter/phone" // a permission with evidence that must be kept (Sec. 7a UWG)
)

// summary returns the kind of each event, and the number of events retained as evidence.
func summary(events []backend.RecordedEvent) (kinds []event.Kind, retained int) {
	for _, e := range events {
		kinds = append(kinds, e.Event.Kind)
		if e.RetainedUntil != 0 {
			retained++
		}
	}
	return kinds, retained
}

// visible returns the event kinds that History lists when retained evidence is excluded.
func visible(tb testing.TB, s *Store, key Key) []event.Kind {
	tb.Helper()
	events, _, err := s.History(key, backend.HistoryPage{Limit: 100})
	if err != nil {
		tb.Fatal(err)
	}
	kinds, _ := summary(events)
	return kinds
}

// TestErasureByEvent checks which events an erasure deletes, keeps in effect, or retains as
// evidence, for several arrival orders.
func TestErasureByEvent(t *testing.T) {
	t.Parallel()
	at := firstStamp - 10*minute
	before := []event.Event{
		granted(at, "newsletter/email"), granted(at+1, phone),
		eventAt(event.Withdrawn, at+2, "newsletter/post"),
		eventAt(event.Used, at+3, phone),
	}
	erased, after := eventAt(event.Erased, at+5), granted(at+6, "newsletter/email")
	tests := []struct {
		name   string
		writes [][]event.Event
	}{
		{"dated last", [][]event.Event{before, {erased}, {after}}},
		{
			"in one write",
			[][]event.Event{append(append([]event.Event{}, before...), erased, after)},
		},
		{"late", [][]event.Event{append(append([]event.Event{}, before...), after), {erased}}},
		{"twice", [][]event.Event{before, {erased}, {erased}, {after}}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.mustPutPolicy(shopPolicy(t, 1), "")
			for _, events := range tt.writes {
				f.write(nthKey(1), events...)
			}
			kinds, retained := summary(history(t, f.store, nthKey(1)))
			want := []event.Kind{
				event.Granted, event.Withdrawn, event.Used, event.Erased, event.Granted,
			}
			if diff := cmp.Diff(want, kinds); diff != "" || retained != 2 {
				t.Errorf("got %d retained events, want 2 (the phone grant and its use); event "+
					"kinds diff (-want +got):\n%s", retained, diff)
			}
			want = []event.Kind{event.Withdrawn, event.Erased, event.Granted}
			if diff := cmp.Diff(want, visible(t, f.store, nthKey(1))); diff != "" {
				t.Errorf("History() without retained evidence mismatch (-want +got):\n%s", diff)
			}
			p := f.store.Head().Tenants[testTenant].Policy.Permission("newsletter/email")
			if got := f.record(nthKey(1)); got.ErasedAt() != at+5 || got.Consent(p).Since != at+6 {
				t.Errorf("ErasedAt() = %d, Consent().Since = %d, want %d, %d",
					got.ErasedAt(), got.Consent(p).Since, at+5, at+6)
			}
		})
	}
}

// TestLateEventsAfterAnErasure writes events dated before an erasure. Only blocking events take
// effect, and retained evidence isn't folded back into the record.
func TestLateEventsAfterAnErasure(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	at := firstStamp - 10*minute
	f.write(nthKey(1), granted(at, phone))
	f.write(nthKey(1), eventAt(event.Erased, at+5))
	checkEffects(t, f.write(nthKey(1), granted(at+1, "newsletter/email")), event.Superseded)
	// Replaying a retained grant has the same effect as if it hadn't been retained.
	checkEffects(t, f.write(nthKey(1), granted(at, phone)), event.Superseded)
	checkEffects(t, f.write(nthKey(1), eventAt(event.Withdrawn, at+2, "newsletter/email")),
		event.Applied)
	p := f.store.Head().Tenants[testTenant].Policy.Permission(phone)
	if got := f.record(nthKey(1)).Consent(p).State; got == rules.StateGiven {
		t.Error("Consent().State of an erased consent retained as evidence = StateGiven, want " +
			"another state")
	}
	if diff := cmp.Diff(
		[]event.Kind{event.Withdrawn, event.Erased}, visible(t, f.store, nthKey(1)),
	); diff != "" {
		t.Errorf("History() mismatch (-want +got):\n%s", diff)
	}
}

// TestEvidenceIsDeletedWhenDue checks that History omits evidence once its retention period ends,
// and that each log entry deletes a bounded number of events, even after a restart.
func TestEvidenceIsDeletedWhenDue(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	f.mustPutPolicy(shopPolicy(t, 1), "")
	const subjects = maxRemovals + 10
	at := f.stamp - minute
	for i := range uint64(subjects) {
		f.write(nthKey(i), granted(at, phone), eventAt(event.Erased, at+5))
	}
	if n := evidence(t, s); n != subjects {
		t.Fatalf("got %d retained events, want %d", n, subjects)
	}
	f.stamp = at + 4*year
	f.write(nthKey(9999), granted(0, "newsletter/email"))
	if n, listed := evidence(t, s), len(history(t, s, nthKey(0))); n != subjects || listed != 2 {
		t.Errorf("after four years: got %d retained events in total and %d events in one "+
			"subject's history, want %d and 2", n, listed, subjects)
	}
	closeStore(t, s)
	s = openStore(t, o)
	f.store = s
	f.stamp = at + 6*year
	for _, want := range []int{subjects - maxRemovals, 0, 0} {
		f.write(nthKey(9999), eventAt(event.Used, 0, "newsletter/email"))
		if got := evidence(t, s); got != want {
			t.Errorf("after six years: got %d retained events, want %d", got, want)
		}
		for i := range uint64(subjects) {
			if n := len(history(t, s, nthKey(i))); n != 1 {
				t.Fatalf("History(subject %d) returned %d events, want only the erasure", i, n)
			}
		}
	}
	if got := s.state.Load().nextDue; got != neverDue {
		t.Errorf("nextDue = %d, want neverDue", got)
	}
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state, want the same state")
	}
}

// evidence returns the number of retained events in the ledger, and checks that all are indexed.
func evidence(tb testing.TB, s *Store) (indexed int) {
	tb.Helper()
	db := s.state.Load().ledger.db
	err := scanPrefix(db, []byte{prefixDue}, func(_, _ []byte) error {
		indexed++
		return nil
	})
	if err != nil {
		tb.Fatal(err)
	}
	events := 0
	err = scanPrefix(db, []byte{prefixEvent}, func(key, value []byte) error {
		e, err := decodeEventValue(key, value)
		if e.retainedUntil != 0 {
			events++
		}
		return err
	})
	if err != nil || events != indexed {
		tb.Fatalf("ledger scan = %d retained events, %v, want %d (the number of index entries)",
			events, err, indexed)
	}
	return indexed
}

// TestEvidenceIsDeletedAtItsOwnDeadline retains evidence for two subjects with deadlines one year
// apart, and checks that each is deleted at its own deadline.
func TestEvidenceIsDeletedAtItsOwnDeadline(t *testing.T) {
	t.Parallel()
	s := openStore(t, Options{})
	f := newFeeder(t, s)
	f.mustPutPolicy(shopPolicy(t, 1), "")
	first := f.stamp
	for i := range uint64(2) {
		f.stamp = first + consent.Time(i)*year
		f.write(nthKey(i), granted(f.stamp, phone), eventAt(event.Erased, f.stamp+5))
	}
	for years, want := range []int{2, 2, 2, 2, 2, 1, 0} {
		if years == 0 {
			continue
		}
		f.stamp = max(f.stamp, first+consent.Time(years)*year+30*24*hour)
		f.write(nthKey(9), granted(0, "newsletter/email"))
		if got := evidence(t, s); got != want {
			t.Errorf("after %d years and one month: got %d retained events, want %d",
				years, got, want)
		}
	}
}

// TestEvidenceWaitsForAllClocks checks that evidence is deleted only once the slowest clock reaches
// its deadline, regardless of the entry's timestamp and the cluster's clock.
func TestEvidenceWaitsForAllClocks(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	at := f.stamp - minute
	f.write(nthKey(1), granted(at, phone), eventAt(event.Erased, at+5))
	due := f.store.NextDue()
	for _, tt := range []struct {
		dueBy consent.Time
		want  int
	}{{due - 1, 1}, {due, 0}} {
		f.stamp = max(f.stamp+1, due+hour)
		f.applyTimes(EntryTimes{Stamp: f.stamp, Now: due + minute, DueBy: tt.dueBy})
		listed := 0
		for _, e := range history(t, f.store, nthKey(1)) {
			if e.RetainedUntil != 0 {
				listed++
			}
		}
		if got := evidence(t, f.store); got != tt.want || listed != tt.want {
			t.Errorf("slowest clock at %s: got %d retained and %d listed events, want %d of each "+
				"(deadline %s)", tt.dueBy, got, listed, tt.want, due)
		}
	}
}

const phonePolicy = `
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent]}
      phone: {bases: [consent]}
`

// TestTenantStats checks a tenant's statistics before and after its subjects are erased.
func TestTenantStats(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	put := f.apply(Command{
		Policy: &PolicyCommand{
			Tenant: testTenant, RequestID: f.id(), Document: []byte(phonePolicy),
		},
	})
	if put[0].Err != nil {
		t.Fatal(put[0].Err)
	}
	const day = 86_400_000
	f.write(nthKey(1), granted(firstStamp-3*day, "newsletter/phone"),
		granted(firstStamp-3*day, "newsletter/email"))
	f.write(nthKey(2), granted(firstStamp-2*day, "newsletter/email"),
		eventAt(event.Withdrawn, firstStamp-day, "newsletter/email"))
	f.write(nthKey(2), event.Event{Kind: event.Unlinked}) // not a blocking event
	other := f.command(nthKey(3), granted(firstStamp, "newsletter/phone"))
	other.Write.Tenant = "another"
	f.apply(other)

	before := tenantStats(t, f.store)
	if before.Subjects != 2 || before.Events != 5 || before.Denials != 1 || before.Evidence != 1 {
		t.Errorf("TenantStats() = %+v, want Subjects 2, Events 5, Denials 1, Evidence 1", before)
	}
	years := (before.EvidenceUntil - firstStamp) / (365 * day)
	if years != rules.RetentionYears-1 {
		t.Errorf("TenantStats().EvidenceUntil = %v (%d full years from now), want %d full years",
			before.EvidenceUntil, years, rules.RetentionYears-1)
	}
	for i := range uint64(2) {
		f.write(nthKey(i+1), event.Event{Kind: event.Erased})
	}
	after := tenantStats(t, f.store)
	if after.Evidence != before.Evidence || after.EvidenceUntil != before.EvidenceUntil ||
		after.Events != 1+1+1+2 {
		t.Errorf("TenantStats() after the erasures = %+v, want 5 events and the same evidence "+
			"as in %+v", after, before)
	}
	if _, err := f.store.TenantStats(
		t.Context(), "nobody",
	); !errors.Is(err, consent.ErrUnknownTenant) {
		t.Errorf("TenantStats(unknown tenant) = %v, want ErrUnknownTenant", err)
	}
}

func tenantStats(t *testing.T, s *Store) TenantStats {
	t.Helper()
	h, err := s.TenantStats(t.Context(), testTenant)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// TestUnerasedSubjects erases all subjects page by page, and checks that UnerasedSubjects then
// returns only subjects with newer events.
func TestUnerasedSubjects(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	const subjects = 25
	for i := range uint64(subjects) {
		f.write(nthKey(i), granted(0, "newsletter/email"))
		other := f.command(nthKey(1000+i), granted(0, "newsletter/email"))
		other.Write.Tenant = "another"
		f.apply(other)
	}
	if got := eraseAll(t, f, 10); got != subjects {
		t.Errorf("eraseAll() = %d subjects, want %d", got, subjects)
	}
	if got := eraseAll(t, f, 10); got != 0 {
		t.Errorf("second eraseAll() = %d subjects, want 0", got)
	}
	again := granted(0, "newsletter/email")
	again.Evidence.Reference = "form-2"
	f.write(nthKey(7), again)
	if got := eraseAll(t, f, 10); got != 1 {
		t.Errorf("eraseAll() after one new grant = %d subjects, want 1", got)
	}
	if r := f.record(nthKey(1007)); r.ErasedAt() != 0 {
		t.Errorf("ErasedAt() of another tenant's subject = %v, want 0", r.ErasedAt())
	}
}

// eraseAll erases the tenant's subjects page by page, and returns how many it erased.
func eraseAll(t *testing.T, f *feeder, page int) (erased int) {
	t.Helper()
	for after := (*Key)(nil); ; {
		subjects, next, err := f.store.UnerasedSubjects(testTenant, after, page)
		if err != nil || len(subjects) > page {
			t.Fatalf("UnerasedSubjects() = %d subjects, %v, want at most %d",
				len(subjects), err, page)
		}
		for _, subject := range subjects {
			f.write(subject, event.Event{Kind: event.Erased})
		}
		erased += len(subjects)
		if after = next; next == nil {
			return erased
		}
	}
}

// TestEvidenceDueDuringARestore aborts a restore that began after some evidence was due for
// deletion. The next log entry must delete that evidence.
func TestEvidenceDueDuringARestore(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	f.write(nthKey(1), granted(f.stamp, phone), eventAt(event.Erased, f.stamp+5))
	f.stamp = f.store.NextDue()
	for _, c := range []RestoreCommand{
		{Replace: true, Piece: []byte("half")}, {Step: RestoreAbort},
	} {
		if err := f.restoreStep(c); err != nil {
			t.Fatal(err)
		}
	}
	f.write(nthKey(2), granted(0, "newsletter/email"))
	if n := evidence(t, f.store); n != 0 {
		t.Errorf("got %d retained events after the aborted restore, want 0", n)
	}
}

// TestErasureKeepsGuardiansRefusal erases attributes that include a guardian's refusal, and then
// replays them with their original date. Only a single copy of the refusal must remain.
func TestErasureKeepsGuardiansRefusal(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.stamp = 1_000_000 * second
	set := eventAt(event.AttributesSet, f.stamp-5*second)
	set.Attributes = event.Attributes{
		GuardianAuthorised: new(bool), BirthDate: &event.Date{Year: 1980, Month: 1, Day: 1},
	}
	want := eventAt(event.AttributesSet, set.OccurredAt)
	want.Attributes.GuardianAuthorised = new(bool)
	for _, e := range []event.Event{set, eventAt(event.Erased, 0), set, set} {
		f.stamp += second
		f.apply(f.command(nthKey(1), e))
	}
	events := history(t, f.store, nthKey(1))
	if len(events) != 2 || events[0].Event.ID() != want.ID() ||
		events[1].Event.Kind != event.Erased {
		t.Errorf("History() = %+v, want only the guardian's refusal and the erasure", events)
	}
	if r := f.record(nthKey(1)); r.BirthDate() != (event.Date{}) {
		t.Errorf("BirthDate() after the erasure = %v, want the zero date", r.BirthDate())
	}
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state, want the same state")
	}
}
