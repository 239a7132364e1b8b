package cluster

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/subjectid"
)

// TestAddressSpellings reads a consent that the first release recorded under another spelling of an
// address, and withdraws it there too.
func TestAddressSpellings(t *testing.T) {
	const kept, canonical = "anna@xn--mller-kva.de", "anna@müller.de"
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	if _, err := n.Write(t.Context(), grant(t, kept)); err != nil {
		t.Fatal(err)
	}
	state := func(subject string) consent.State {
		t.Helper()
		view, err := n.View(t.Context(), consent.Consistency{Full: true})
		if err != nil {
			t.Fatal(err)
		}
		tenant := view.Tenants["shop"]
		id := tenant.Names.ID(consent.PermissionName, "newsletter/email")
		p := &consent.Permission{ID: id}
		p.PurposeID, p.ChannelID = tenant.Names.Parts(id)
		var buffer consent.Buffer
		record, err := n.Record(t.Context(), tenant, subject, &buffer)
		if err != nil {
			t.Fatal(err)
		}
		own, served, err := n.OwnRecord(t.Context(), tenant, subject)
		if err != nil || !slices.Equal(own, record) || !slices.Equal(served, record) {
			t.Errorf("%s: the own record is %v, and the served one %v (%v), want %v", subject, own,
				served, err, record)
		}
		block := new(consent.Block)
		if err := n.Records(t.Context(), tenant, []string{subject}, block); err != nil {
			t.Fatal(err)
		}
		if together := block.Records[0].Consent(p); together != record.Consent(p) {
			t.Errorf("%s: %+v together with others, %+v alone", subject, together,
				record.Consent(p))
		}
		return record.Consent(p).State
	}
	if got := state(canonical); got != consent.StateGiven {
		t.Errorf("the consent under the other spelling isn't found: state %d", got)
	}
	result, err := n.Write(t.Context(), withdrawal(t, canonical))
	if err != nil || len(result.Effects) != 1 {
		t.Fatalf("%+v, %v, want one effect for the one event", result, err)
	}
	for _, subject := range []string{canonical, kept} {
		if got := state(subject); got != consent.StateWithdrawn {
			t.Errorf("%s: state %d after the withdrawal", subject, got)
		}
	}
	checkHistory(t, n, canonical, consent.Granted, consent.Withdrawn)

	write := func(kind consent.EventKind) {
		t.Helper()
		w := withdrawal(t, canonical)
		w.Events[0].Event = consent.Event{Kind: kind}
		if _, err := n.Write(t.Context(), w); err != nil {
			t.Fatal(err)
		}
	}
	write(consent.Suppressed)
	write(consent.Unsuppressed)
	var buffer consent.Buffer
	record, err := n.Record(t.Context(), n.store.Head().Tenants["shop"], canonical, &buffer)
	if err != nil || record.SuppressedAt() != 0 {
		t.Errorf("the suppression that was lifted stands since %v, %v", record.SuppressedAt(), err)
	}
	checkHistory(t, n, canonical, consent.Granted, consent.Withdrawn, consent.Suppressed,
		consent.Unsuppressed)
}

// TestTextAroundAddresses: a denial under an id with an address in it counts for the address, and
// the record of the address is read with the id. Nothing else passes from one to the other.
func TestTextAroundAddresses(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	record := func(subject string) consent.Record {
		t.Helper()
		var buffer consent.Buffer
		r, err := n.Record(t.Context(), n.store.Head().Tenants["shop"], subject, &buffer)
		if err != nil {
			t.Fatal(err)
		}
		return slices.Clone(r)
	}
	write := func(subject string, kind consent.EventKind) {
		t.Helper()
		w := withdrawal(t, subject)
		w.Events[0].Event = consent.Event{Kind: kind}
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
				t.Errorf("after a grant under %q, %s has the record %v", id, address, own)
			}
		}
		write(id, consent.Suppressed)
		write(id, consent.Unsuppressed)
		for _, address := range people {
			if record(address).SuppressedAt() == 0 {
				t.Errorf("the suppression under %q doesn't count for %s", id, address)
			}
			write(address, consent.Restricted)
		}
		if isRead := record(id).RestrictedAt() != 0; isRead != (len(people) == 1) {
			t.Errorf("the record of %q has the restriction of %s: %t", id, people, isRead)
		}
	}
}

// TestLimitsUnderTextAroundAddresses: what limits a person counts for the address in an id too, and
// what allows something doesn't.
func TestLimitsUnderTextAroundAddresses(t *testing.T) {
	const text, address = "Eli <eli@example.com>", "eli@example.com"
	child := consent.Date{Year: 2013, Month: 1, Day: 1}
	adult := consent.Date{Year: 1980, Month: 1, Day: 1}
	yes, no, country := true, false, "DE"
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	record := func(subject string) consent.Record {
		t.Helper()
		var buffer consent.Buffer
		r, err := n.Record(t.Context(), n.store.Head().Tenants["shop"], subject, &buffer)
		if err != nil {
			t.Fatal(err)
		}
		return slices.Clone(r)
	}
	set := func(subject string, a consent.Attributes) {
		t.Helper()
		w := grant(t, subject)
		w.Events[0].Event = consent.Event{Kind: consent.AttributesSet, Attributes: a}
		mustWrite(t, n, w)
		mustWrite(t, n, w) // a repeated request must be the same one
	}
	mustWrite(t, n, withdrawal(t, "Joe <joe@example.com>")) // the first write of the tenant
	if record("joe@example.com") == nil {
		t.Error("the first withdrawal of a tenant didn't reach the address")
	}
	set(text, consent.Attributes{
		GuardianAuthorised: &yes, AddressFromSale: &yes, OptOutNoticeGiven: &yes,
		ContractActive: &yes, Business: &yes, LastSale: &adult,
		Relationship: consent.RelationshipCustomer,
	})
	if r := record(address); r != nil {
		t.Errorf("attributes that only allow reached the address: %v", r)
	}
	set(text, consent.Attributes{BirthDate: &child, Country: &country, ContractActive: &yes})
	if r := record(address); r.BirthDate() != child || r.Country() != [2]byte{'D', 'E'} ||
		r.ContractActive() {
		t.Errorf("the address has the birth date %v, country %s and contract %t", r.BirthDate(),
			r.Country(), r.ContractActive())
	}
	set(text, consent.Attributes{BirthDate: &adult})
	set(text, consent.Attributes{BirthDate: &consent.Date{}})
	if got := record(address).BirthDate(); got != child {
		t.Errorf("the text makes the child's birth date %v", got)
	}
	set(address, consent.Attributes{
		ContractActive: &yes, Relationship: consent.RelationshipCustomer,
	})
	set(text, consent.Attributes{
		ContractActive: &no, Relationship: consent.RelationshipFormerCustomer,
	})
	if r := record(address); r.ContractActive() ||
		r.Relationship() != consent.RelationshipFormerCustomer {
		t.Errorf("the end of the contract is lost: %t, %v", r.ContractActive(), r.Relationship())
	}
}

// checkHistory reads a subject's history in pages of one event.
func checkHistory(t *testing.T, n *Node, subject string, want ...consent.EventKind) {
	t.Helper()
	page := consent.HistoryPage{Limit: 1}
	var kinds []consent.EventKind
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
		t.Errorf("the history has events of the kinds %v, want %v", kinds, want)
	}
}

// TestOldReadersReceiveChanges: a sidecar of the first release requests another spelling of an
// address, and has to receive changes of the same bucket.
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
			t.Errorf("%q is in bucket %d, %v; changes are told for %d", form, got.Bucket, err,
				want.Bucket)
		}
	}
}

// TestAllReadsMergeChangedIDsAlike has an opt-out under 16, and then an undated copy of the consent
// under 16.0. Explanations and past answers have to deny, as checks do.
func TestAllReadsMergeChangedIDsAlike(t *testing.T) {
	t.Parallel()
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	form := grant(t, "16")
	mustWrite(t, n, form)

	optOut := grant(t, "16")
	optOut.Events[0].Event.Kind = consent.Withdrawn
	optOut.Events[0].Event.Evidence = consent.Evidence{}
	mustWrite(t, n, optOut)

	copied := grant(t, "16.0")
	copied.Events[0].Event = form.Events[0].Event
	mustWrite(t, n, copied)

	tenant := n.store.Head().Tenants["shop"]
	p := &consent.Permission{ID: tenant.Names.ID(consent.PermissionName, "newsletter/email")}
	p.PurposeID, p.ChannelID = tenant.Names.Parts(p.ID)

	checked, err := n.Record(t.Context(), tenant, "16.0", new(consent.Buffer))
	if err != nil {
		t.Fatal(err)
	}
	own, served, err := n.OwnRecord(t.Context(), tenant, "16.0")
	if err != nil {
		t.Fatal(err)
	}
	past, err := n.PastRecord(t.Context(), tenant, "16.0", consent.MaxTime)
	if err != nil {
		t.Fatal(err)
	}

	for name, record := range map[string]consent.Record{
		"checked": checked, "own": own, "served": served,
		"past own": past.Then.IDs[0].Own, "past served": past.Then.Served,
		"own in hindsight": past.Today.IDs[0].Own, "served in hindsight": past.Today.Served,
	} {
		if got := record.Consent(p).State; got != consent.StateWithdrawn {
			t.Errorf("the %s record has the state %v, want a withdrawal", name, got)
		}
	}
}
