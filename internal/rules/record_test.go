package rules

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// fourGrants returns the record of a subject with four permissions, each given, proven and
// confirmed under a known notice.
func fourGrants(tb testing.TB, c FoldContext) Record {
	tb.Helper()
	e := withScope(granted(1_700_000_000_000), event.Scope{Permissions: foldPermissions})
	e.Evidence.NoticeVersion = 2024050101
	confirmation := withScope(emailEvent(e.OccurredAt+3_600_000, event.Confirmed), e.Scope)
	return FoldHistory([]event.Event{e, confirmation}, c)
}

// TestFourGrantsTakeTenWords guards the memory use per subject. Ten words, a 16-byte key, about 10
// bytes of index and 12.5% slack add up to less than 128 bytes. A confirmed form adds one word.
func TestFourGrantsTakeTenWords(t *testing.T) {
	c := foldContext(t)
	r := fourGrants(t, c)
	if len(r) != 11 || len(r.submissionTimes()) != 1 {
		t.Errorf("len(record with four grants) = %d words, want 11, including one for the form",
			len(r))
	}
	got := r.Consent(boundPermission(c.Names, phone))
	want := Consent{State: StateGiven, Since: 1_700_000_000_000, ConfirmedAt: 1_700_003_600_000,
		NoticeVersion: 2024050101, Proven: true}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("Consent() mismatch (-want +got):\n%s", diff)
	}
}

func TestHeader(t *testing.T) {
	c := foldContext(t)
	c.Index, c.Tenant = 1<<42-1, MaxTenant
	r, _ := Fold(nil, granted(event.MaxTime), c)
	if r.Index() != c.Index || r.Tenant() != c.Tenant || r.Newest() != event.MaxTime {
		t.Errorf("Index(), Tenant(), Newest() = %d, %d, %d, want %d, %d, %d",
			r.Index(), r.Tenant(), r.Newest(), c.Index, c.Tenant, event.MaxTime)
	}
	if err := r.Validate(); err != nil {
		t.Error(err)
	}
}

func TestIndexTracksLastChange(t *testing.T) {
	c := foldContext(t)
	r, _ := Fold(nil, granted(10), c)
	c.Index++
	r, effect := Fold(r, emailEvent(20, event.Requested), c)
	if effect != event.Superseded || r.Index() != c.Index-1 || r.Newest() != 20 {
		t.Errorf("Fold() = effect %d, index %d, newest %d, want Superseded, the previous index, 20",
			effect, r.Index(), r.Newest())
	}
	r, _ = Fold(r, emailEvent(30, event.Confirmed), c)
	if r.Index() != c.Index {
		t.Errorf("Index() after a change = %d, want %d", r.Index(), c.Index)
	}
}

func TestNilRecord(t *testing.T) {
	var r Record
	p := &policy.Permission{ID: 1, PurposeID: 2, ChannelID: 3}
	if got := r.Consent(p); got != (Consent{}) {
		t.Errorf("Record(nil).Consent() = %+v, want the zero value", got)
	}
	if diff := cmp.Diff(Details{}, r.Expand(foldContext(t).Names)); diff != "" {
		t.Errorf("Record(nil).Expand() mismatch (-want +got):\n%s", diff)
	}
	if r.Validate() == nil {
		t.Error("Record(nil).Validate() = nil, want an error")
	}
}

func TestConfirmationTimes(t *testing.T) {
	const day = 24 * 3600 * 1000
	for _, tt := range []struct{ delay, want consent.Time }{
		{0, 0}, {1, 1}, {day, day}, {maxMillis, maxMillis},
		{maxMillis + 1, (maxMillis/1000 + 1) * 1000}, {30 * day, 30 * day},
		{30*day + 1, 30*day + 1000}, {365*day - 1, 365 * day}, {60 * 365 * day, 60 * 365 * day},
	} {
		g := grant{permission: 1, at: 10, confirmedAt: 10 + tt.delay}
		if got := grantOf(g.words()).confirmedAt; got != 10+tt.want {
			t.Errorf("confirmation delay of %d ms decoded as %d ms, want %d",
				tt.delay, got-10, tt.want)
		}
	}
	g := grant{permission: 1, at: 10, confirmedAt: 10 + 70*365*day}
	if got := grantOf(g.words()).confirmedAt; got != 0 {
		t.Errorf("confirmedAt for a 70-year delay decoded as %d, want 0", got)
	}
}

func TestAttributes(t *testing.T) {
	yes, no, country, none := true, false, "AT", ""
	set := func(a event.Attributes) event.Event {
		return event.Event{Kind: event.AttributesSet, OccurredAt: onDay(10), Attributes: a}
	}
	c := foldContext(t)
	everything := event.Attributes{
		BirthDate: new(dateOf(2011, 7, 24)), Country: &country,
		Relationship: event.RelationshipCustomer, GuardianAuthorised: &yes, AddressFromSale: &yes,
		OptOutNoticeGiven: &no, ContractActive: &yes, Business: &yes,
		LastSale: new(dateOf(1970, 1, 2)),
	}
	r, _ := Fold(nil, set(everything), c)
	if diff := cmp.Diff(everything, r.Expand(c.Names).Attributes); diff != "" {
		t.Errorf("Expand().Attributes mismatch (-want +got):\n%s", diff)
	}
	if r.BirthDate() != (dateOf(2011, 7, 24)) || r.Country() != [2]byte{'A', 'T'} ||
		r.Relationship() != event.RelationshipCustomer ||
		!r.guardianAuthorised() || !r.addressFromSale() || r.optOutNoticeGiven() ||
		!r.ContractActive() || !r.business() {
		t.Errorf("attribute getters don't match the folded attributes %+v",
			r.Expand(c.Names).Attributes)
	}
	change := set(event.Attributes{BirthDate: &event.Date{}, Country: &none, ContractActive: &no,
		OptOutNoticeGiven: &no})
	change.OccurredAt = onDay(20)
	r, effect := Fold(r, change, c)
	want := event.Attributes{
		Relationship: event.RelationshipCustomer, GuardianAuthorised: &yes, AddressFromSale: &yes,
		OptOutNoticeGiven: &no, ContractActive: &no, Business: &yes,
		LastSale: new(dateOf(1970, 1, 2)),
	}
	if diff := cmp.Diff(want, r.Expand(c.Names).Attributes); diff != "" || effect != event.Applied {
		t.Errorf("Fold() effect = %d, want Applied; attributes diff (-want +got):\n%s",
			effect, diff)
	}
	change.OccurredAt = onDay(30)
	if _, effect := Fold(r, change, c); effect != event.Unchanged {
		t.Errorf("Fold(same attributes) effect = %d, want Unchanged", effect)
	}
}

func TestExpand(t *testing.T) {
	c := foldContext(t)
	names, err := c.Names.Add(event.PermissionName, "ads/phone") // gets the highest name ID
	if err != nil {
		t.Fatal(err)
	}
	c.Names = names
	r := FoldHistory([]event.Event{
		granted(10), emailEvent(11, event.Confirmed), granted(12, unproven),
		withScope(globalEvent(20, event.Withdrawn), event.Scope{Channels: []string{"phone"}}),
		globalEvent(30, event.Suppressed),
	}, c)
	want := Details{
		Permissions: []PermissionDetails{{email, given(10, confirmed(11))},
			{phone, Consent{State: StateWithdrawn, Since: 20}},
			{"ads/phone", Consent{State: StateWithdrawn, Since: 20}}},
		Marks:        []MarkDetails{{MarkWithdrawn, event.ChannelName, "phone", 20}},
		SuppressedAt: 30, Newest: 30, Index: 100,
	}
	if diff := cmp.Diff(want, r.Expand(c.Names)); diff != "" {
		t.Errorf("Expand() mismatch (-want +got):\n%s", diff)
	}
}

// readAll calls every Record method that Decide uses.
func readAll(r Record, p *policy.Permission) Consent {
	for kind := range markKinds {
		r.Mark(kind, p)
	}
	r.ErasedAt()
	r.SuppressedAt()
	r.RestrictedAt()
	r.BirthDate()
	r.Country()
	r.Relationship()
	r.guardianAuthorised()
	r.Newest()
	r.Index()
	return r.Consent(p)
}

func TestReadingAllocatesNothing(t *testing.T) {
	c := foldContext(t)
	p := boundPermission(c.Names, email)
	p.ProofRequired, p.DoubleOptIn = true, true
	marked, _ := Fold(fourGrants(t, c), globalEvent(1_800_000_000_000, event.Objected), c)
	limited := FoldHistory([]event.Event{granted(10, until(90)), granted(20, unproven, until(95)),
		granted(30, explicit, unproven)}, c)
	for _, r := range []Record{nil, fourGrants(t, c), marked, limited} {
		if n := testing.AllocsPerRun(100, func() { readAll(r, p) }); n != 0 {
			t.Errorf("reading a record of %d words allocated %v times, want 0", len(r), n)
		}
	}
}

func TestValidateRejects(t *testing.T) {
	c := foldContext(t)
	whole := FoldHistory([]event.Event{
		granted(10, until(90)), granted(20), withScope(granted(20),
			event.Scope{Permissions: []string{phone}}), withScope(emailEvent(25, event.Requested),
			event.Scope{Permissions: []string{"ads/email"}}), globalEvent(30, event.Objected),
		{Kind: event.AttributesSet, OccurredAt: 30, Attributes: event.Attributes{
			Relationship: event.RelationshipCustomer}},
	}, c)
	if err := whole.Validate(); err != nil {
		t.Fatal(err)
	}
	facts := len(whole) - len(whole.facts())
	requested, _ := findFact(whole.facts(), factRequested,
		c.Names.ID(event.PermissionName, "ads/email"))
	requested += facts
	// Under ImportUndoRules, later grants never have narrower terms.
	twoEnds := []event.Event{granted(10, until(90)), granted(20, unproven, until(95))}
	old := newFoldState(FoldHistory(twoEnds, c), 0, c)
	id := old.record.grant(0).permission
	list := old.record.limitedGrants(nil, id)
	for i := range list {
		list[i].grantNote, list[i].hash = grantNote{}, 0
		limitAll(list[:i], list[i])
	}
	old.setGrants(id, list)
	old.dropFacts(func(kind factKind, id event.NameID, _ consent.Time) bool {
		return factRules(kind, id) > version.ImportUndoRules
	})
	old.record.setFormat(formatOf(version.ImportUndoRules))
	limited := old.record
	if err := limited.Validate(); err != nil || limited.grantCount() != 2 {
		t.Fatalf("grantCount() = %d, Validate() = %v, want 2, nil", limited.grantCount(), err)
	}
	crowded := func(r Record) Record {
		first, second := grant{permission: 1, at: 1}.words()
		for i := range uint64(maxGrants) {
			r = slices.Insert(r, headerWords, first+(maxGrants-i-1)<<flagBits, second)
		}
		r[0] += maxGrants << countShift
		return r
	}
	for _, tt := range []struct {
		name   string
		damage func(Record) Record
	}{
		{"of nothing", func(Record) Record { return Record{firstFormat, 0} }},
		{"too many grants of one permission", crowded},
		{"cut within the header", func(r Record) Record { return r[:1] }},
		{"cut within the grants", func(r Record) Record { return r[:3] }},
		{"too long", func(Record) Record { return make(Record, MaxRecordWords+1) }},
		{"another format", func(r Record) Record { r[0]++; return r }},
		{"unused bits", func(r Record) Record { r[0] |= 1 << formatBits; return r }},
		{"no time", func(r Record) Record { r[0] &= 1<<(64-timeBits) - 1; return r }},
		{"a grant more", func(r Record) Record { r[0] += 1 << countShift; return r }},
		{"a grant less", func(r Record) Record { r[0] -= 1 << countShift; return r }},
		{"a grant without a name", func(r Record) Record {
			r[2] &= 1<<(64-nameBits) - 1
			return r
		}},
		{"a grant later than the newest", func(r Record) Record {
			r[2] |= uint64(1) << 40
			return r
		}},
		{"grants out of order", func(r Record) Record { r[2], r[4] = r[4], r[2]; return r }},
		{"a grant twice", func(r Record) Record { r[4] = r[2]; return r }},
		{"confirmed later than the newest", func(r Record) Record { r[3] |= 1 << 30; return r }},
		{"facts out of order", func(r Record) Record {
			r[facts], r[facts+1] = r[facts+1], r[facts]
			return r
		}},
		{"a fact twice", func(r Record) Record { return slices.Insert(r, facts, r[facts]-1) }},
		{"an unknown fact", func(r Record) Record { return append(r, factKey(factKinds, 0)|1) }},
		{"a fact of zero", func(r Record) Record { r[facts] &^= uint64(event.MaxTime); return r }},
		{"a fact later than the newest", func(r Record) Record { r[facts] |= 1 << 40; return r }},
		{"a suppression with a name", func(r Record) Record {
			return slices.Insert(r, facts+2, factKey(factSuppressed, 1)|1)
		}},
		{"requested of nothing", func(r Record) Record {
			return slices.Insert(r, facts+2, factKey(factRequested, 0)|1)
		}},
		{"requested later than the newest", func(r Record) Record {
			r[requested] |= 1 << 40
			return r
		}},
		{"terms of no grant", func(r Record) Record {
			return slices.Insert(r, len(r)-1, factKey(factExpiresAt, 999)|1)
		}},
		{"terms of a second grant that isn't there", func(r Record) Record {
			return slices.Insert(r, len(r)-1, factKey(factExpiresAt+1,
				c.Names.ID(event.PermissionName, email))|95)
		}},
		{"a later grant that ends first", func(Record) Record {
			return append(limited[:len(limited)-1:len(limited)-1], limited[len(limited)-1]-10)
		}},
		{"a later grant that ends alone", func(Record) Record {
			return slices.Delete(slices.Clone(limited), len(limited)-2, len(limited)-1)
		}},
		{"a later grant that is earlier", func(Record) Record {
			r := FoldHistory([]event.Event{granted(10), granted(20, unproven, explicit)}, c)
			r[2], r[3], r[4], r[5] = r[4], r[5], r[2], r[3]
			return r
		}},
		{"invalid boolean", func(r Record) Record { r[len(r)-1] |= 3; return r }},
		{"no letter", func(r Record) Record { r[len(r)-1] |= 31 << countryShift; return r }},
		{"no date", func(r Record) Record { r[len(r)-1] |= 31 << dateShift; return r }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := tt.damage(slices.Clone(whole))
			if r.Validate() == nil {
				t.Errorf("Record(%x).Validate() = nil, want an error", []uint64(r))
			}
		})
	}
}

// TestValidateReportsUnsupportedFormat checks that Validate rejects a record in an older format,
// and reports the format version in the error.
func TestValidateReportsUnsupportedFormat(t *testing.T) {
	r := fourGrants(t, foldContext(t))
	r[0] -= newestFormat - 1
	if err := r.Validate(); !errors.Is(err, errRecord) ||
		!strings.Contains(err.Error(), "unsupported format 1") {
		t.Errorf("Validate(format 1 record) = %v, want errRecord containing \"unsupported "+
			"format 1\"", err)
	}
	r = fourGrants(t, foldContext(t))
	r[0] |= 1 << formatBits // set an unused header bit
	if err := r.Validate(); !errors.Is(err, errRecord) || errors.Is(err, version.ErrUnknownFormat) {
		t.Errorf("Validate(corrupt header) = %v, want errRecord and not ErrUnknownFormat", err)
	}
}

// TestOneGrantAllowsOrNone checks that the grant selected by Record.Consent is valid exactly when
// at least one individual grant is valid. Properties of different grants must never be combined.
func TestOneGrantAllowsOrNone(t *testing.T) {
	c := foldContext(t)
	testrapid.Check(t, func(t *rapid.T) {
		var events []event.Event
		var single []limitedGrant // every grant with its limits
		now := consent.Time(0)
		for range rapid.IntRange(1, maxGrants).Draw(t, "grants") {
			now += consent.Time(rapid.Int64Range(1, 30).Draw(t, "gap"))
			e := emailEvent(now, event.Granted)
			e.Evidence, e.Terms = drawEvidence(t), drawTerms(t, now)
			if e.Evidence.Reference != "" {
				e.Evidence.Reference = proofOf(now).Reference
			}
			events = append(events, e)
			g := limitedGrant{grant: newGrant(c.Names.ID(event.PermissionName, email), &e),
				expiresAt: e.Terms.ExpiresAt}
			single = append(single, g)
			if rapid.Bool().Draw(t, "confirm") {
				now += consent.Time(rapid.Int64Range(0, 30).Draw(t, "gap"))
				events = append(events, emailEvent(now, event.Confirmed))
				for i := range single {
					if single[i].confirmedAt == 0 {
						single[i].confirmedAt = now
					}
				}
			}
		}
		p := boundPermission(c.Names, email)
		p.ProofRequired, p.DoubleOptIn = rapid.Bool().Draw(t, "proof"),
			rapid.Bool().Draw(t, "double opt-in")
		p.ConfirmWithin = rapid.Int64Range(0, 30).Draw(t, "within")
		p.SpecialCategory = rapid.Bool().Draw(t, "special")
		p.NoticeMin = rapid.Uint32Range(0, 3).Draw(t, "notice")
		p.ExpiresAfter = rapid.Int64Range(1, 60).Draw(t, "expires after")
		now += consent.Time(rapid.Int64Range(0, 60).Draw(t, "asked"))

		want := false
		for i, g := range single {
			for _, later := range single[i+1:] {
				isHers := !p.DoubleOptIn || g.confirmedAt == 0 || later.confirmedAt != 0
				if isHers && later.expiresAt != 0 && (g.expiresAt == 0 || g.expiresAt > later.expiresAt) {
					g.expiresAt = later.expiresAt
				}
			}
			ended := g.expiresAt != 0 && now >= g.expiresAt
			want = want || g.requirementsMet(nil, p, &factSet{}) == grantRequirements && !ended &&
				now < g.at+consent.Time(p.ExpiresAfter)
		}
		got := FoldHistory(events, c).Consent(p)
		g := grant{at: got.Since, confirmedAt: got.ConfirmedAt}
		g.notice = got.NoticeVersion
		if got.Proven {
			g.flags |= grantProof
		}
		if got.Explicit {
			g.flags |= grantExplicit
		}
		ended := got.ExpiresAt != 0 && now >= got.ExpiresAt
		if allows := g.requirementsMet(nil, p, &factSet{}) == grantRequirements && !ended &&
			now < g.at+consent.Time(p.ExpiresAfter); allows != want {
			t.Fatalf("validity of consent %+v at time %d = %v, want %v", got, now, allows, want)
		}
	})
}

// TestGrantCoveredByDenialIsNotGiven checks that Record.Consent ignores a grant covered by a
// blocking event, even though Fold normally removes such grants.
func TestGrantCoveredByDenialIsNotGiven(t *testing.T) {
	c := foldContext(t)
	r, _ := Fold(nil, granted(10), c)
	for kind, state := range map[MarkKind]State{MarkWithdrawn: StateWithdrawn,
		MarkRefused: StateRefused, MarkInvalidated: StateInvalidated} {
		damaged := append(slices.Clone(r), factKey(factKind(kind), 0)|10)
		if err := damaged.Validate(); err != nil {
			t.Fatal(err)
		}
		got := damaged.Consent(boundPermission(c.Names, email))
		if got != (Consent{State: state, Since: 10}) {
			t.Errorf("Consent() with mark kind %d = %+v, want state %v since time 10",
				kind, got, state)
		}
	}
}

// FuzzRecord checks that an accepted record can be read, and that folding an event onto it gives a
// valid record.
func FuzzRecord(f *testing.F) {
	c := foldContext(f)
	for _, r := range []Record{
		fourGrants(f, c),
		FoldHistory([]event.Event{granted(10, until(90)), granted(20), emailEvent(25, event.Used),
			globalEvent(30, event.Objected), globalEvent(40, event.Restricted)}, c),
		FoldHistory([]event.Event{granted(10), granted(20, unprovenUnder(2), until(90)),
			granted(20, unprovenUnder(1)), granted(30, unprovenUnder(0), until(95))}, c),
		FoldHistory([]event.Event{globalEvent(10, event.Erased),
			{
				Kind: event.AttributesSet, OccurredAt: 20,
				Attributes: event.Attributes{Relationship: 2},
			}}, c),
	} {
		var data []byte
		for _, word := range r {
			data = binary.BigEndian.AppendUint64(data, word)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r := make(Record, len(data)/8)
		for i := range r {
			r[i] = binary.BigEndian.Uint64(data[8*i:])
		}
		if r.Validate() != nil {
			return
		}
		for _, name := range foldPermissions {
			readAll(r, boundPermission(c.Names, name))
		}
		r.Expand(c.Names)
		if r.Newest() == event.MaxTime {
			return
		}
		for _, e := range sampleEvents() {
			e = e.Clamped(r.Newest() + 1)
			e.OccurredAt = r.Newest() + 1
			if event.Validate(e) != nil {
				continue
			}
			if next, _ := Fold(r, e, c); next.Validate() != nil {
				t.Fatalf("Fold(%v) on record %x = %x, want a valid record",
					e.Kind, []uint64(r), []uint64(next))
			}
		}
	})
}

// TestFactSetReadMatchesSearch checks that reading all facts gives the same result as searching for
// each kind.
func TestFactSetReadMatchesSearch(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		r := s.record()
		var read, found factSet
		read.read(r, r.facts(), s.p)
		found.search(r, s.p)
		if diff := cmp.Diff(found, read); diff != "" {
			t.Fatalf("factSet for %v in record %v mismatch (-search +read):\n%s", s.p.Name, r, diff)
		}
	})
}

// TestForDecisions checks that the trimmed record is valid, gives the same decisions, and uses the
// caller's buffer.
func TestForDecisions(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		whole := s.record()
		before := slices.Clone(whole)
		var space Buffer
		cut := whole.ForDecisions(space[:0])
		if len(whole) == 0 {
			if cut != nil {
				t.Fatalf("ForDecisions() of an empty record = %x, want nil", cut)
			}
			return
		}
		if err := cut.Validate(); err != nil {
			t.Fatalf("Record(%x).ForDecisions() = %x, want a valid record: %v", whole, cut, err)
		}
		if len(cut) <= len(space) && &cut[0] != &space[0] {
			t.Fatal("ForDecisions() allocated a new slice, want it to use the given buffer")
		}
		if cut.Index() != whole.Index() || cut.Tenant() != whole.Tenant() || len(cut) > len(whole) {
			t.Fatalf("Record(%x).ForDecisions() = %x, want the same index and tenant, and no "+
				"greater length", whole, cut)
		}
		for range questionsPerHistory {
			q, now := drawQuestion(t), drawNow(t)
			want, got := Decide(s.p, whole, q, now), Decide(s.p, cut, q, now)
			if got != want {
				t.Fatalf("Decide(trimmed record %x) = %v, want %v as for the full record %x",
					cut, got, want, whole)
			}
		}
		clear(cut)
		if !slices.Equal(whole, before) {
			t.Fatal("ForDecisions() aliases the original record, want a copy")
		}
	})
}
