package people

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"
)

// TestExportAllowsNobodyElse exports random histories and imports them into an empty tenant. A
// check that the source tenant denies must also be denied in the target. People without links or
// aliases must get identical decisions.
func TestExportAllowsNobodyElse(t *testing.T) {
	f := newFixture(t)
	testrapid.Check(t, func(t *rapid.T) { checkExport(t, f) })
}

func checkExport(t *rapid.T, f *fixture) {
	policy := drawPolicy(t)
	from, to := f.tenant(t, policy), f.tenant(t, policy)
	h := histories{tenant: from}
	for range rapid.IntRange(1, 12).Draw(t, "writes") {
		h.write(t)
	}
	var documents [peopleDrawn]string
	for n := range peopleDrawn {
		var text strings.Builder
		if err := from.read(t, h.idsOf(n)...).JSON(&text); err != nil {
			t.Fatalf("JSON(): %v", err)
		}
		documents[n] = text.String()
	}
	for range rapid.IntRange(1, 2).Draw(t, "imports") {
		to.load(t, strings.Join(documents[:], ""))
	}
	for n := range peopleDrawn {
		ids := h.idsOf(n)
		for i, here := range from.read(t, ids...).Subjects {
			there := to.read(t, ids...).Subjects[i]
			for a, answer := range here.Answers {
				h.compare(t, n, answer, there.Answers[a], documents[n])
			}
		}
	}
}

// TestExportKeepsConsentExpiry exports a consent that was first recorded under a linked id, and
// therefore expires earlier than its own timestamp implies.
func TestExportKeepsConsentExpiry(t *testing.T) {
	f := newFixture(t)
	policy := drawnPolicy(false, true, 30)
	from, to := f.tenant(t, policy), f.tenant(t, policy)
	grant := &consentv1.Event{
		Subject: "customer-1001", Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
		OccurredAt: timestamppb.New(time.Now().AddDate(0, 0, -20)),
		Scope:      &consentv1.Scope{Permissions: []string{"recommendations/web"}},
		Evidence: &consentv1.Evidence{
			NoticeVersion: 3, Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout",
			Reference: "f/1",
		},
	}
	again := proto.CloneOf(grant)
	again.Subject, again.OccurredAt = "anna@example.com", nil
	from.write(t, grant)
	from.write(t, &consentv1.Event{
		Subject: again.GetSubject(), Kind: consentv1.EventKind_EVENT_KIND_LINKED,
		Linked: []string{grant.GetSubject()},
	})
	from.write(t, again)
	file := from.read(t, again.GetSubject())
	var document strings.Builder
	if err := file.JSON(&document); err != nil {
		t.Fatal(err)
	}
	to.load(t, document.String())
	there := to.read(t, again.GetSubject()).Subjects[0].Answers
	for i, here := range file.Subjects[0].Answers {
		if here.Permission == "recommendations/web" && (!isAllowed(here.Usual) ||
			!isAllowed(there[i].Usual) || endsLater(there[i].Usual, here.Usual)) {
			t.Errorf("source answer = %v, target answer = %v, want both ALLOW and no later expiry "+
				"in the target; export:\n%s", here.Usual, there[i].Usual, &document)
		}
	}
}

// TestExportLeavesOutRetractedForms retracts a consent form that two other systems then replay. The
// person never opted out, so the export must contain no withdrawal.
func TestExportLeavesOutRetractedForms(t *testing.T) {
	tenant := newFixture(t).tenant(t, drawnPolicy(false, true, 30))
	const customer = "customer-1002"
	form := eventOn(customer, consentv1.EventKind_EVENT_KIND_GRANTED, 1, "newsletter/email")
	form.Evidence = &consentv1.Evidence{
		Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout", Reference: "f/1",
	}
	tenant.write(t, form)
	recorded := tenant.read(t, customer).Subjects[0].Events[0]
	tenant.write(t, &consentv1.Event{
		Subject: customer, Kind: consentv1.EventKind_EVENT_KIND_RETRACTED,
		Retraction: &consentv1.Retraction{
			Revision: recorded.GetRevision(), Position: recorded.Position, Reason: "a test", Author: "desk",
		},
	})
	for _, source := range []string{"crm", "shop"} {
		again := proto.CloneOf(form)
		again.OccurredAt, again.Evidence.Source = nil, source
		tenant.write(t, again)
	}
	document, err := tenant.read(t, customer).Document()
	if err != nil || len(document.Closed)+len(document.Events) > 0 {
		t.Errorf("Document() = events %s, closed %v, error %v, want an empty document",
			document.Events, document.Closed, err)
	}
}

// load imports documents.
func (tenant testTenant) load(t fataler, documents string) {
	list, err := lists.Open([]string{"-"}, lists.Options{
		Format: lists.Auto, Stdin: strings.NewReader(documents), Unmarked: true,
	})
	if err != nil {
		t.Fatalf("Open(): %v; input:\n%s", err, documents)
	}
	defer list.Close()
	list.KeepDenials(tenant.HeldDenials(context.Background()))
	rows := func(yield func(*consentv1.ImportRow, error) bool) {
		for {
			row, err := list.Next()
			if errors.Is(err, io.EOF) {
				return
			}
			var unusable *lists.RowError
			if errors.As(row.Err, &unusable) && unusable.Reason() == "HELD_DENIAL" {
				continue
			}
			if err = errors.Join(err, row.Err); !yield(&consentv1.ImportRow{Events: row.Events}, err) {
				return
			}
		}
	}
	for reply, err := range tenant.Client.Import(context.Background(), rows, client.ImportOptions{}) {
		if err != nil {
			t.Fatalf("Import(): %v", err)
		}
		for _, result := range reply.GetResults() {
			if result.GetStatus() != nil {
				t.Fatalf("Import() status of row %d = %v, want nil",
					result.GetRow(), result.GetStatus())
			}
		}
	}
}

const peopleDrawn = 8 // per property check

// histories holds the random histories of several people. The first half of the people have no
// linked ids.
type histories struct {
	tenant  testTenant
	written [peopleDrawn][]*consentv1.Event
}

// idsOf returns the ids to look a person up by: both ids for every fourth person, and otherwise
// only the first.
func (h *histories) idsOf(person int) []string {
	ids := []string{id(person, 0), id(person, 1)}
	if person%4 == 3 {
		return ids
	}
	return ids[:1]
}

func id(person, n int) string { return fmt.Sprintf("person-%d-%d@example.com", person, n) }

// write writes an event for each person.
func (h *histories) write(t *rapid.T) {
	for n := range peopleDrawn {
		mayLink := n >= peopleDrawn/2
		e := drawEvent(t, id(n, 0), mayLink)
		if rapid.IntRange(0, 9).Draw(t, "retraction") == 0 {
			e = h.drawRetraction(t, id(n, 0))
		}
		if mayLink && rapid.Bool().Draw(t, "of the other id") {
			e.Subject, e.Linked = id(n, 1), nil
			if e.GetKind() == consentv1.EventKind_EVENT_KIND_LINKED {
				e.Linked = []string{id(n, 0)}
			}
		}
		_, err := h.tenant.Client.Write(context.Background(), &consentv1.WriteEventsRequest{
			Events: []*consentv1.Event{e},
		})
		if errors.Is(err, client.ErrInvalid) {
			continue
		}
		if err != nil {
			t.Fatalf("Write(%v): %v", e, err)
		}
		h.written[n] = append(h.written[n], e)
	}
}

// drawRetraction draws a retraction of one of a subject's events.
func (h *histories) drawRetraction(t *rapid.T, id string) *consentv1.Event {
	e := &consentv1.Event{Subject: id, Kind: consentv1.EventKind_EVENT_KIND_RETRACTED}
	recorded := h.tenant.read(t, id).Subjects[0].Events
	if len(recorded) > 0 {
		of := recorded[rapid.IntRange(0, len(recorded)-1).Draw(t, "retracted")]
		e.Retraction = &consentv1.Retraction{
			Revision: of.GetRevision(), Position: of.Position, Reason: "a mistake", Author: "desk",
		}
	}
	return e
}

func (h *histories) compare(t *rapid.T, person int, here, there Answer, document string) {
	isSame := person < peopleDrawn/2 && len(h.idsOf(person)) == 1
	for _, pair := range [...][2]*consentv1.Answer{
		{here.Usual, there.Usual}, {here.Widest, there.Widest},
	} {
		was, is := pair[0], pair[1]
		if !isAllowed(was) && isAllowed(is) || isAllowed(is) && endsLater(is, was) ||
			isSame && (was.GetReason() != is.GetReason() || was.GetBasis() != is.GetBasis()) {
			t.Fatalf("person %d, %s: answer after import = %v, want it consistent with %v; "+
				"history:\n%v\nexport:\n%s",
				person, here.Permission, is, was, h.written[person], document)
		}
	}
}

// endsLater reports whether answer a may stay valid longer than answer b.
func endsLater(a, b *consentv1.Answer) bool {
	return b.GetNextChange() != nil && (a.GetNextChange() == nil ||
		a.GetNextChange().AsTime().After(b.GetNextChange().AsTime()))
}

func drawPolicy(t *rapid.T) string {
	return drawnPolicy(rapid.Bool().Draw(t, "double opt-in"), rapid.Bool().Draw(t, "proof required"),
		rapid.SampledFrom([]int{30, 3650}).Draw(t, "days"))
}

// drawnPolicy returns a policy that uses most of the legal bases.
func drawnPolicy(doubleOptIn, proofRequired bool, days int) string {
	return fmt.Sprintf(`
age_of_consent: 16
notice: {current: 3, min_material: 2}
purposes:
  newsletter:
    direct_marketing: true
    double_opt_in: %t
    proof_required: %t
    channels:
      email: {bases: [consent, existing_customer]}
      phone:
        bases: [consent, presumed_consent]
        presumed_consent_grounds: Spare parts for machines
        relationships: [customer]
      post: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  recommendations: {bases: [consent], expires_after: %dd, channels: {web: {}}}
  reminders: {bases: [consent, legitimate_interest], once: true, assessment: LIA-2,
    notice_at_collection: true, channels: {email: {}}}
  orders: {bases: [contract, legal_obligation], necessary_for_contract: true, statute: Sec. 147 AO}
  health: {special_category: true, bases: [consent], ends_with_contract: true, dormant_after: 4d}
`, doubleOptIn, proofRequired, days)
}

var drawnPermissions = []string{
	"newsletter/email", "newsletter/phone", "newsletter/post", "recommendations/web", "orders",
	"reminders/email", "health",
}

// drawEvent draws an event from a small set of values, so that events often interact.
func drawEvent(t *rapid.T, id string, mayLink bool) *consentv1.Event {
	last := consentv1.EventKind_EVENT_KIND_ERASED
	if mayLink {
		last = consentv1.EventKind_EVENT_KIND_UNLINKED
	}
	kind := consentv1.EventKind(rapid.IntRange(1, int(last)).Draw(t, "kind"))
	if rapid.IntRange(0, 2).Draw(t, "grant") == 0 {
		kind = consentv1.EventKind_EVENT_KIND_GRANTED
	}
	e := &consentv1.Event{Subject: id, Kind: kind, OccurredAt: drawDay(t)}
	switch kind {
	case consentv1.EventKind_EVENT_KIND_LINKED:
		e.Linked = []string{strings.Replace(id, "-0@", "-1@", 1)}
		return e
	case consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
		e.Attributes = drawAttributes(t)
		if e.Attributes.GuardianAuthorised != nil && rapid.Bool().Draw(t, "of a permission") {
			e.Scope = drawScope(t, false)
		}
		return e
	case consentv1.EventKind_EVENT_KIND_SUPPRESSED, consentv1.EventKind_EVENT_KIND_UNSUPPRESSED,
		consentv1.EventKind_EVENT_KIND_RESTRICTED, consentv1.EventKind_EVENT_KIND_UNRESTRICTED,
		consentv1.EventKind_EVENT_KIND_ERASED, consentv1.EventKind_EVENT_KIND_UNLINKED:
		return e
	case consentv1.EventKind_EVENT_KIND_OBJECTED, consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED:
		e.Objection = consentv1.ObjectionKind(rapid.IntRange(0, 3).Draw(t, "objection"))
	case consentv1.EventKind_EVENT_KIND_GRANTED:
		e.Undated = e.GetOccurredAt() != nil && rapid.IntRange(0, 4).Draw(t, "undated") == 0
		if rapid.IntRange(0, 2).Draw(t, "terms") == 0 {
			e.Terms = drawTerms(t)
		}
	}
	e.Scope = drawScope(t, EventOf(e).IsDenial())
	e.Evidence = drawEvidence(t)
	return e
}

// drawTerms draws grant terms that may start or expire within three days of today.
func drawTerms(t *rapid.T) *consentv1.GrantTerms {
	terms := &consentv1.GrantTerms{
		Explicit:             rapid.Bool().Draw(t, "explicit"),
		OverridesRestriction: rapid.Bool().Draw(t, "overrides a restriction"),
	}
	day := timestamppb.New(time.Now().AddDate(0, 0, rapid.IntRange(-3, 3).Draw(t, "term")))
	switch rapid.IntRange(0, 2).Draw(t, "kind of term") {
	case 0:
		terms.ValidFrom = day
	case 1:
		terms.ExpiresAt = day
	}
	return terms
}

func drawScope(t *rapid.T, isDenial bool) *consentv1.Scope {
	scope := &consentv1.Scope{
		Permissions: []string{rapid.SampledFrom(drawnPermissions).Draw(t, "permission")},
	}
	if isDenial {
		return rapid.SampledFrom([]*consentv1.Scope{
			scope, scope, {Purposes: []string{"newsletter"}}, {Channels: []string{"email"}}, nil,
		}).Draw(t, "scope")
	}
	return scope
}

// drawDay draws a timestamp from the last six days, or nil.
func drawDay(t *rapid.T) *timestamppb.Timestamp {
	if rapid.Bool().Draw(t, "without a time") {
		return nil
	}
	return timestamppb.New(time.Now().AddDate(0, 0, -rapid.IntRange(1, 6).Draw(t, "days ago")))
}

func drawEvidence(t *rapid.T) *consentv1.Evidence {
	e := &consentv1.Evidence{
		Method:        rapid.SampledFrom([]consentv1.Method{0, 1, 6, 6, 20}).Draw(t, "method"),
		NoticeVersion: rapid.Uint32Range(1, 3).Draw(t, "notice"), Source: "checkout",
	}
	if rapid.Bool().Draw(t, "proven") {
		e.Reference = rapid.SampledFrom([]string{"f/1", "f/2"}).Draw(t, "proof")
	}
	return e
}

func drawAttributes(t *rapid.T) *consentv1.Attributes {
	yes := rapid.Bool().Draw(t, "yes")
	birth := rapid.SampledFrom([]string{"1980-02-03", "2014-02-03"}).Draw(t, "born")
	country := rapid.SampledFrom([]string{"DE", "PL", "none"}).Draw(t, "country")
	sale := time.Now().AddDate(0, 0, -rapid.IntRange(0, 6).Draw(t, "sale")).Format(time.DateOnly)
	return rapid.SampledFrom([]*consentv1.Attributes{
		{BirthDate: &birth}, {GuardianAuthorised: &yes}, {ContractActive: &yes}, {Business: &yes},
		{GuardianAuthorised: &yes}, {Country: &country}, {LastSale: &sale},
		{
			Relationship:    consentv1.Relationship_RELATIONSHIP_CUSTOMER,
			AddressFromSale: &yes, OptOutNoticeGiven: &yes,
		},
	}).Draw(t, "attributes")
}

// TestTranslationsAreComplete checks that every reason, event kind, method and objection kind has
// display text in both languages.
func TestTranslationsAreComplete(t *testing.T) {
	missing := func(text words) bool { return slices.Contains(text[:], "") }
	for n := range consentv1.Reason_name {
		says := rules.ReasonSentences(consent.Reason(n))
		if n != 0 && (missing(says.Person) || missing(says.Staff) || missing(says.Past)) {
			t.Errorf("missing translation for reason %v", consentv1.Reason(n))
		}
	}
	for n := range consentv1.EventKind_name {
		if n != 0 && (missing(eventWords[event.Kind(n)]) ||
			missing(staffEventWords[event.Kind(n)])) {
			t.Errorf("missing translation for event kind %v", consentv1.EventKind(n))
		}
	}
	for n := range consentv1.Method_name {
		if n != 0 && missing(methodWords[event.Method(n)]) {
			t.Errorf("missing translation for method %v", consentv1.Method(n))
		}
	}
	for n := range consentv1.ObjectionKind_name {
		if missing(objectionWords[consentv1.ObjectionKind(n)]) {
			t.Errorf("missing translation for objection kind %v", consentv1.ObjectionKind(n))
		}
	}
}
