package cluster

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Release 0.1.0 may have recorded a consent under a non-canonical form of an email address.
// Reads and withdrawals that use the canonical form must apply to that consent too.
func TestAddressSpellings(t *testing.T) {
	const kept, canonical = "anna@xn--mller-kva.de", "anna@müller.de"
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	if _, err := n.Write(t.Context(), grant(t, kept)); err != nil {
		t.Fatal(err)
	}
	state := func(subject string) rules.State {
		t.Helper()
		view, err := n.View(t.Context(), consent.Consistency{Full: true})
		if err != nil {
			t.Fatal(err)
		}
		tenant := view.Tenants["shop"]
		id := tenant.Names.ID(event.PermissionName, "newsletter/email")
		p := &policy.Permission{ID: id}
		p.PurposeID, p.ChannelID = tenant.Names.Parts(id)
		var buffer rules.Buffer
		record, err := n.Record(t.Context(), tenant, subject, &buffer)
		if err != nil {
			t.Fatal(err)
		}
		own, served, err := n.OwnRecord(t.Context(), tenant, subject)
		if err != nil || !slices.Equal(own, record) || !slices.Equal(served, record) {
			t.Errorf("OwnRecord(%q) = %v, %v, %v, want both records to be %v",
				subject, own, served, err, record)
		}
		block := new(rules.Block)
		if err := n.Records(t.Context(), tenant, []string{subject}, block); err != nil {
			t.Fatal(err)
		}
		if together := block.Records[0].Consent(p); together != record.Consent(p) {
			t.Errorf("Records(%q) has consent %+v, want %+v as returned by Record()",
				subject, together, record.Consent(p))
		}
		return record.Consent(p).State
	}
	if got := state(canonical); got != rules.StateGiven {
		t.Errorf("state(canonical address) = %d, want StateGiven", got)
	}
	result, err := n.Write(t.Context(), withdrawal(t, canonical))
	if err != nil || len(result.Effects) != 1 {
		t.Fatalf("Write(withdrawal) = %+v, %v, want 1 effect", result, err)
	}
	for _, subject := range []string{canonical, kept} {
		if got := state(subject); got != rules.StateWithdrawn {
			t.Errorf("state(%q) after the withdrawal = %d, want StateWithdrawn", subject, got)
		}
	}
	checkHistory(t, n, canonical, event.Granted, event.Withdrawn)

	write := func(kind event.Kind) {
		t.Helper()
		w := withdrawal(t, canonical)
		w.Events[0].Event = event.Event{Kind: kind}
		if _, err := n.Write(t.Context(), w); err != nil {
			t.Fatal(err)
		}
	}
	write(event.Suppressed)
	write(event.Unsuppressed)
	var buffer rules.Buffer
	record, err := n.Record(t.Context(), n.store.Head().Tenants["shop"], canonical, &buffer)
	if err != nil || record.SuppressedAt() != 0 {
		t.Errorf("SuppressedAt() after Unsuppressed = %v (err = %v), want 0",
			record.SuppressedAt(), err)
	}
	checkHistory(t, n, canonical, event.Granted, event.Withdrawn, event.Suppressed,
		event.Unsuppressed)
}

// An opt-out for an id that contains an email address also applies to the bare address, and reads
// of the id include the address's record. Nothing else is shared between the two.
func TestTextAroundAddresses(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	record := func(subject string) rules.Record {
		t.Helper()
		var buffer rules.Buffer
		r, err := n.Record(t.Context(), n.store.Head().Tenants["shop"], subject, &buffer)
		if err != nil {
			t.Fatal(err)
		}
		return slices.Clone(r)
	}
	write := func(subject string, kind event.Kind) {
		t.Helper()
		w := withdrawal(t, subject)
		w.Events[0].Event = event.Event{Kind: kind}
		if _, err := n.Write(t.Context(), w); err != nil {
			t.Fatal(err)
		}
	}
	for id, people := range map[string][]string{
		"Bo Li <Bo@Example.com>":           {"bo@example.com"},
		"mailto:ann@example.com":           {"ann@example.com"},
		"eve%40example.com":                {"eve@example.com"},
		"'fay@example.com'":                {"fay@example.com"},
		"\ufeffgus@example.com":            {"gus@example.com"},
		"hal@example.com.":                 {"hal@example.com"},
		"dan@example.com, zoe@example.com": {"dan@example.com", "zoe@example.com"},
	} {
		if _, err := n.Write(t.Context(), grant(t, id)); err != nil {
			t.Fatal(err)
		}
		for _, address := range people {
			if own := record(address); own != nil {
				t.Errorf("after a grant for %q, record(%q) = %v, want nil", id, address, own)
			}
		}
		write(id, event.Suppressed)
		write(id, event.Unsuppressed)
		for _, address := range people {
			if record(address).SuppressedAt() == 0 {
				t.Errorf("after suppressing %q, SuppressedAt() for %q = 0, want non-zero",
					id, address)
			}
			write(address, event.Restricted)
		}
		if isRead := record(id).RestrictedAt() != 0; isRead != (len(people) == 1) {
			t.Errorf("record(%q) after restricting %s: restricted = %t, want %t",
				id, people, isRead, len(people) == 1)
		}
	}
}

// Restrictive attributes propagate from an id to the email address it contains. Permissive
// attributes don't.
func TestRestrictiveAttributesApplyToEmbeddedAddress(t *testing.T) {
	const text, address = "Eli <eli@example.com>", "eli@example.com"
	child := event.Date{Year: 2013, Month: 1, Day: 1}
	adult := event.Date{Year: 1980, Month: 1, Day: 1}
	yes, no, country := true, false, "DE"
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	record := func(subject string) rules.Record {
		t.Helper()
		var buffer rules.Buffer
		r, err := n.Record(t.Context(), n.store.Head().Tenants["shop"], subject, &buffer)
		if err != nil {
			t.Fatal(err)
		}
		return slices.Clone(r)
	}
	set := func(subject string, a event.Attributes) {
		t.Helper()
		w := grant(t, subject)
		w.Events[0].Event = event.Event{Kind: event.AttributesSet, Attributes: a}
		mustWrite(t, n, w)
		mustWrite(t, n, w) // A retry must be idempotent.
	}
	mustWrite(t, n, withdrawal(t, "Joe <joe@example.com>")) // the tenant's first write
	if record("joe@example.com") == nil {
		t.Error("record(bare address) after the tenant's first withdrawal = nil, want a record")
	}
	set(text, event.Attributes{
		GuardianAuthorised: &yes, AddressFromSale: &yes, OptOutNoticeGiven: &yes,
		ContractActive: &yes, Business: &yes, LastSale: &adult,
		Relationship: event.RelationshipCustomer,
	})
	if r := record(address); r != nil {
		t.Errorf("record(bare address) after setting permissive attributes = %v, want nil", r)
	}
	set(text, event.Attributes{BirthDate: &child, Country: &country, ContractActive: &yes})
	if r := record(address); r.BirthDate() != child || r.Country() != [2]byte{'D', 'E'} ||
		r.ContractActive() {
		t.Errorf("got birth date %v, country %s, contract %t, want 2013-01-01, DE, false",
			r.BirthDate(), r.Country(), r.ContractActive())
	}
	set(text, event.Attributes{BirthDate: &adult})
	set(text, event.Attributes{BirthDate: &event.Date{}})
	if got := record(address).BirthDate(); got != child {
		t.Errorf("BirthDate() = %v, want %v", got, child)
	}
	set(address, event.Attributes{
		ContractActive: &yes, Relationship: event.RelationshipCustomer,
	})
	set(text, event.Attributes{
		ContractActive: &no, Relationship: event.RelationshipFormerCustomer,
	})
	if r := record(address); r.ContractActive() ||
		r.Relationship() != event.RelationshipFormerCustomer {
		t.Errorf("ContractActive(), Relationship() = %t, %v, want false, "+
			"RelationshipFormerCustomer", r.ContractActive(), r.Relationship())
	}
}

// checkHistory reads a subject's history one event per page and compares the event kinds with want.
func checkHistory(t *testing.T, n *Node, subject string, want ...event.Kind) {
	t.Helper()
	page := backend.HistoryPage{Limit: 1}
	var kinds []event.Kind
	for more := true; more && len(kinds) <= len(want); {
		events, follow, err := n.History(t.Context(), n.store.Head().Tenants["shop"], subject, page)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range events {
			kinds = append(kinds, e.Event.Kind)
			page.AfterTime = e.Event.OccurredAt
			page.AfterIndex, page.AfterOrdinal = e.Index, e.Ordinal
		}
		more = follow
	}
	if !slices.Equal(kinds, want) {
		t.Errorf("History() event kinds = %v, want %v", kinds, want)
	}
}

// A sidecar from release 0.1.0 requests addresses in a legacy form. That form must map to the
// same bucket as the canonical address, so that the sidecar receives its changes.
func TestOldReadersReceiveChanges(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	result, err := n.Write(t.Context(), grant(t, "anna@müller.de"))
	if err != nil {
		t.Fatal(err)
	}
	want, err := n.Fill(t.Context(), "shop", "anna@müller.de", result.Revision)
	if err != nil {
		t.Fatal(err)
	}
	for _, form := range subjectid.LegacyForms("anna@müller.de") {
		if got, err := n.Fill(t.Context(), "shop", form, result.Revision); err != nil ||
			got.Bucket != want.Bucket {
			t.Errorf("Fill(%q) = bucket %d, %v, want bucket %d", form, got.Bucket, err, want.Bucket)
		}
	}
}

// This test records an opt-out for id "16", then replays the original consent without a timestamp
// for id "16.0". Explanations and point-in-time reads must deny, just as checks do.
func TestAllReadsMergeChangedIDsAlike(t *testing.T) {
	t.Parallel()
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	form := grant(t, "16")
	mustWrite(t, n, form)

	optOut := grant(t, "16")
	optOut.Events[0].Event.Kind = event.Withdrawn
	optOut.Events[0].Event.Evidence = event.Evidence{}
	mustWrite(t, n, optOut)

	copied := grant(t, "16.0")
	copied.Events[0].Event = form.Events[0].Event
	mustWrite(t, n, copied)

	tenant := n.store.Head().Tenants["shop"]
	p := &policy.Permission{ID: tenant.Names.ID(event.PermissionName, "newsletter/email")}
	p.PurposeID, p.ChannelID = tenant.Names.Parts(p.ID)

	checked, err := n.Record(t.Context(), tenant, "16.0", new(rules.Buffer))
	if err != nil {
		t.Fatal(err)
	}
	own, served, err := n.OwnRecord(t.Context(), tenant, "16.0")
	if err != nil {
		t.Fatal(err)
	}
	past, err := n.PastRecord(t.Context(), tenant, "16.0", event.MaxTime)
	if err != nil {
		t.Fatal(err)
	}

	for name, record := range map[string]rules.Record{
		"checked": checked, "own": own, "served": served,
		"past own": past.Then.IDs[0].Own, "past served": past.Then.Served,
		"own in hindsight": past.Today.IDs[0].Own, "served in hindsight": past.Today.Served,
	} {
		if got := record.Consent(p).State; got != rules.StateWithdrawn {
			t.Errorf("%s record: state = %v, want StateWithdrawn", name, got)
		}
	}
}
