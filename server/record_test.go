package server

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
)

func TestGetRecord(t *testing.T) {
	r := newRig(t)
	get := func() *consentv1.GetRecordResponse {
		return must[*consentv1.GetRecordResponse](t)(r.records.GetRecord(background(t),
			&consentv1.GetRecordRequest{Subject: " Anna@example.org"}))
	}
	if reply := get(); reply.GetRecord() != nil || reply.GetRevision() == "" ||
		reply.GetAge() == nil {
		t.Errorf("GetRecord(unknown subject) = %v, want a revision and an age but no record", reply)
	}
	born := attributes(&consentv1.Attributes{
		BirthDate: text("1990-02-03"), Country: text("DE"),
		Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER,
	})
	objected := eventOf(anna, consentv1.EventKind_EVENT_KIND_OBJECTED)
	objected.Scope, objected.Objection =
		&consentv1.Scope{Purposes: []string{"newsletter"}},
		consentv1.ObjectionKind_OBJECTION_KIND_PROCESSING
	r.write(t, grant(anna, "recommendations/web"), born, objected)
	record := get().GetRecord()
	if len(record.GetPermissions()) != 1 ||
		record.GetPermissions()[0].GetState() != consentv1.PermissionState_PERMISSION_STATE_GIVEN ||
		!record.GetPermissions()[0].GetProven() ||
		record.GetPermissions()[0].GetPermission() != "recommendations/web" {
		t.Errorf("record permissions = %v, want only recommendations/web, given and proven",
			record.GetPermissions())
	}
	if a := record.GetAttributes(); a.GetBirthDate() != "1990-02-03" || a.GetCountry() != "DE" ||
		record.GetNewestEventAt() == nil {
		t.Errorf("record = %v, want birth date 1990-02-03, country DE and NewestEventAt set",
			record)
	}
	if len(record.GetMarks()) != 1 ||
		record.GetMarks()[0].GetKind() != consentv1.EventKind_EVENT_KIND_OBJECTED ||
		!slices.Equal(record.GetMarks()[0].GetScope().GetPurposes(), []string{"newsletter"}) {
		t.Errorf("record marks = %v, want one objection to newsletter", record.GetMarks())
	}
}

// TestGetRecordOfLinkedSubject erases an id that is linked to a customer number. The customer
// number's own record must be kept.
func TestGetRecordOfLinkedSubject(t *testing.T) {
	r := newRig(t)
	linked := eventOf("1001", consentv1.EventKind_EVENT_KIND_LINKED)
	linked.Scope, linked.Linked = nil, []string{anna}
	withdrawn := eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "newsletter/phone")
	r.write(t, grant("1001", "recommendations/web"), linked)
	r.write(t, eventOf(anna, consentv1.EventKind_EVENT_KIND_ERASED), withdrawn)

	record := must[*consentv1.GetRecordResponse](t)(r.records.GetRecord(background(t),
		&consentv1.GetRecordRequest{Subject: "1001"})).GetRecord()
	if p := record.GetPermissions(); len(p) != 1 ||
		p[0].GetState() != consentv1.PermissionState_PERMISSION_STATE_GIVEN ||
		len(record.GetMarks()) != 0 || record.GetErasedAt() != nil ||
		record.GetSuppressedAt() != nil || record.GetLinkedAt() == nil {
		t.Errorf("GetRecord(1001) = %v, want one consent and a link, with no opt-outs or erasure",
			record)
	}
	denials := record.GetLinkedDenials()
	if len(denials) != 2 || denials[0].GetKind() != consentv1.EventKind_EVENT_KIND_ERASED ||
		denials[1].GetKind() != consentv1.EventKind_EVENT_KIND_WITHDRAWN ||
		!slices.Equal(denials[1].GetScope().GetPermissions(), []string{"newsletter/phone"}) ||
		denials[1].GetAt() == nil {
		t.Errorf("LinkedDenials = %v, want an erasure and a withdrawal of newsletter/phone",
			denials)
	}
	explained := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t),
		&consentv1.ExplainRequest{Subject: "1001", Permissions: []string{"recommendations/web"}}))
	if e := explained.GetExplanations()[0]; !e.GetDeniedByLinked() {
		t.Errorf("Explain() = %v with DeniedByLinked = false, want true", e.GetAnswer())
	}
}

// TestObjectionKindsInRecord checks that GetRecord preserves the kind of every objection.
func TestObjectionKindsInRecord(t *testing.T) {
	r := newRig(t)
	var want []consentv1.ObjectionKind
	for number := range consentv1.ObjectionKind_name {
		if kind := consentv1.ObjectionKind(number); kind != 0 {
			objected := eventOf(anna, consentv1.EventKind_EVENT_KIND_OBJECTED)
			objected.Objection = kind
			r.write(t, objected)
			want = append(want, kind)
		}
	}
	var got []consentv1.ObjectionKind
	for _, mark := range must[*consentv1.GetRecordResponse](t)(r.records.GetRecord(background(t),
		&consentv1.GetRecordRequest{Subject: anna})).GetRecord().GetMarks() {
		if mark.GetKind() != consentv1.EventKind_EVENT_KIND_OBJECTED {
			t.Errorf("mark = %v, want kind OBJECTED", mark)
		}
		got = append(got, mark.GetObjection())
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("objection kinds = %v, want %v", got, want)
	}
}

// TestEachEvent reads a history that spans several pages.
func TestEachEvent(t *testing.T) {
	r := newRig(t)
	r.memory.use(t, anna, "recommendations/web", 2*convert.MaxPageSize+1)
	var got []uint32
	err := r.server.shared.histories.eachEvent(t.Context(), r.memory.tenants[defaultTenant], anna,
		backend.HistoryPage{}, func(e *backend.RecordedEvent) { got = append(got, e.Ordinal) })
	if err != nil {
		t.Fatal(err)
	}
	for i, ordinal := range got {
		if ordinal != uint32(i) {
			t.Fatalf("eachEvent() visited ordinal %d, want %d", ordinal, i)
		}
	}
	if len(got) != 2*convert.MaxPageSize+1 {
		t.Errorf("eachEvent() visited %d events, want %d", len(got), 2*convert.MaxPageSize+1)
	}
}

func TestListEvents(t *testing.T) {
	r := newRig(t)
	for i := range 5 {
		e := eventOf(anna, consentv1.EventKind_EVENT_KIND_REQUESTED, "recommendations/web")
		e.OccurredAt = ago(time.Duration(10-i) * time.Minute)
		e.Evidence = &consentv1.Evidence{Source: fmt.Sprint(i)}
		r.write(t, e)
	}
	var sources []string
	request := &consentv1.ListEventsRequest{Subject: anna, PageSize: 2}
	for {
		reply := must[*consentv1.ListEventsResponse](t)(r.records.ListEvents(background(t),
			request))
		for _, e := range reply.GetEvents() {
			sources = append(sources, e.GetEvent().GetEvidence().GetSource())
			if e.GetEvent().GetSubject() != "" || e.GetRevision() == "" || e.GetStamp() == nil {
				t.Errorf("listed event = %v, want a revision and a stamp but no subject", e)
			}
		}
		if request.PageToken = reply.GetNextPageToken(); request.PageToken == "" {
			break
		}
	}
	if want := []string{"0", "1", "2", "3", "4"}; !slices.Equal(sources, want) {
		t.Errorf("ListEvents() sources = %v, want %v", sources, want)
	}
	for field, q := range map[string]*consentv1.ListEventsRequest{
		"page_size":  {Subject: anna, PageSize: -1},
		"page_token": {Subject: anna, PageToken: "nonsense"},
		"subject":    {},
	} {
		_, err := r.records.ListEvents(background(t), q)
		wantViolation(t, err, field)
	}
	_, err := r.records.ListEvents(background(t), &consentv1.ListEventsRequest{
		Subject: anna, PageToken: convert.PolicyPages.Token(int64(3)),
	})
	wantViolation(t, err, "page_token")
}

func TestHistoryNamesCallers(t *testing.T) {
	r := newRig(t, withCallers(t))
	request := &consentv1.WriteEventsRequest{Events: []*consentv1.Event{
		eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "recommendations/web"),
	}}
	must[*consentv1.WriteEventsResponse](t)(
		r.records.WriteEvents(as(background(t), "record"), request))
	reply := must[*consentv1.ListEventsResponse](t)(r.records.ListEvents(
		as(background(t), "read"), &consentv1.ListEventsRequest{Subject: anna}))
	if events := reply.GetEvents(); len(events) != 1 || events[0].GetCaller() != "record" {
		t.Errorf("ListEvents() = %v, want one event from the caller \"record\"", events)
	}
}

// TestMaxPageSize checks that a page size above the maximum is clamped.
func TestMaxPageSize(t *testing.T) {
	r := newRig(t)
	r.memory.use(t, anna, "recommendations/web", convert.MaxPageSize+1)
	reply := must[*consentv1.ListEventsResponse](t)(r.records.ListEvents(background(t),
		&consentv1.ListEventsRequest{Subject: anna, PageSize: 5 * convert.MaxPageSize}))
	if n := len(reply.GetEvents()); n != convert.MaxPageSize || reply.GetNextPageToken() == "" {
		t.Errorf("ListEvents() = %d events with next page token %q, want MaxPageSize events and "+
			"a token", n, reply.GetNextPageToken())
	}
}

// TestHistoryCountsLinkedIDs checks that LinkedIds excludes the subject, although the stored event
// includes the subject's pseudonym.
func TestHistoryCountsLinkedIDs(t *testing.T) {
	for linked, want := range map[int]uint32{0: 0, 2: 1, 8: 7} {
		e := &backend.RecordedEvent{
			Event: event.Event{Kind: event.Linked, Linked: make([]event.Pseudonym, linked)},
		}
		if got := new(pageRetractions).protoRecordedEvent(e, 1).GetLinkedIds(); got != want {
			t.Errorf("LinkedIds = %d for %d pseudonyms, want %d", got, linked, want)
		}
	}
}

// TestLinkName checks that each set of linked ids gets a stable, distinct name.
func TestLinkName(t *testing.T) {
	nameOf := func(ids ...event.Pseudonym) string {
		e := &backend.RecordedEvent{Event: event.Event{Kind: event.Linked, Linked: ids}}
		return new(pageRetractions).protoRecordedEvent(e, 1).GetLink()
	}
	a, b, c := event.Pseudonym{1, 2}, event.Pseudonym{1, 3}, event.Pseudonym{2, 2}
	if again := nameOf(a, b); again == "" || again != nameOf(a, b) {
		t.Errorf("link names for the same ids = %q and %q, want them equal and non-empty",
			again, nameOf(a, b))
	}
	names := map[string]bool{nameOf(a, b): true, nameOf(a, c): true, nameOf(a, b, c): true}
	if len(names) != 3 || nameOf() != "" {
		t.Errorf("link names = %v, name without ids = %q, want 3 distinct names and \"\"",
			names, nameOf())
	}
}
