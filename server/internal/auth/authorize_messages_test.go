package auth

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/google/go-cmp/cmp"
	dto "github.com/prometheus/client_model/go"
)

func mayWrite(roles callers.Roles, events ...*consentv1.Event) bool {
	_, err := checkMessage(&callers.Caller{Roles: roles},
		&consentv1.WriteEventsRequest{Events: events})
	return err == nil
}

// TestKindsOfNarrowRoles also tries unknown kinds, including those that are a known kind if they
// are truncated to a byte.
func TestKindsOfNarrowRoles(t *testing.T) {
	for role, want := range map[callers.Roles][]string{
		callers.Forms: {
			"GRANTED", "REQUESTED", "CONFIRMED", "REFUSED", "WITHDRAWN", "OBJECTED", "USED",
			"SUPPRESSED", "UNDELIVERABLE", "RESTRICTED", "LINKED",
		},
		callers.ErasePerson: {"ERASED"},
	} {
		var got []string
		for kind := consentv1.EventKind(-256); kind < 512; kind++ {
			// The handler rejects an event without a kind.
			if kind != 0 && mayWrite(role, &consentv1.Event{Kind: kind}) {
				got = append(got, strings.TrimPrefix(kind.String(), "EVENT_KIND_"))
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("kinds that the role %s may write (-want +got):\n%s", role, diff)
		}
	}
}

func TestFormsWritesOnlyBlockingAttributes(t *testing.T) {
	type attributes = consentv1.Attributes
	yes, no := new(true), new(false)
	for name, tt := range map[string]struct {
		attributes *attributes
		want       bool
	}{
		"end of a contract":  {&attributes{ContractActive: no}, true},
		"guardian's refusal": {&attributes{GuardianAuthorised: no}, true},
		"former customer": {&attributes{
			Relationship: consentv1.Relationship_RELATIONSHIP_FORMER_CUSTOMER, Business: no,
		}, true},
		"customer":                 {&attributes{Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER}, false},
		"guardian's authorization": {&attributes{GuardianAuthorised: yes}, false},
		"partly blocking":          {&attributes{ContractActive: no, AddressFromSale: yes}, false},
		"birth date":               {&attributes{ContractActive: no, BirthDate: new("1990-01-01")}, false},
		"cleared birth date":       {&attributes{ContractActive: no, BirthDate: new("none")}, false},
		"cleared country":          {&attributes{ContractActive: no, Country: new("none")}, false},
		"sale":                     {&attributes{ContractActive: no, LastSale: new("2026-01-01")}, false},
	} {
		event := &consentv1.Event{
			Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, Attributes: tt.attributes,
		}
		if got := mayWrite(callers.Forms, event); got != tt.want {
			t.Errorf("%s: mayWrite(forms) = %t, want %t", name, got, tt.want)
		}
		if mayWrite(callers.Refuse, event) || !mayWrite(callers.Record, event) {
			t.Errorf("%s: want the event to be allowed for record, but not for refuse", name)
		}
	}
}

func TestOneEventRejectsTheWrite(t *testing.T) {
	_, err := checkMessage(&callers.Caller{Name: "shop", Roles: callers.Forms},
		&consentv1.WriteEventsRequest{Events: []*consentv1.Event{
			{Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN},
			{Kind: consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED},
		}})

	const want = `caller "shop" lacks a role: an event of kind objection_lifted requires record`
	if !errors.Is(err, apierrors.ErrPermissionDenied) || err.Error() != want {
		t.Errorf("checkMessage() = %v, want %q", err, want)
	}
}

// TestNarrowRolesDoNotWidenImports uses a caller that may import blocking events.
func TestNarrowRolesDoNotWidenImports(t *testing.T) {
	caller := &callers.Caller{Roles: callers.Refuse | callers.Forms | callers.ErasePerson}
	for kind, want := range map[consentv1.EventKind]callers.Roles{
		consentv1.EventKind_EVENT_KIND_WITHDRAWN: 0,
		consentv1.EventKind_EVENT_KIND_GRANTED:   callers.Record,
		consentv1.EventKind_EVENT_KIND_ERASED:    callers.Erase,
	} {
		rows := &consentv1.ImportRows{
			Rows: []*consentv1.ImportRow{{Events: []*consentv1.Event{{Kind: kind}}}},
		}
		got, err := checkMessage(caller,
			&consentv1.ImportEventsRequest{Message: &consentv1.ImportEventsRequest_Rows{Rows: rows}})
		if got != want || (err == nil) != (want == 0) {
			t.Errorf("import of %s: missing roles = %s (%v), want %s", kind, got, err, want)
		}
	}
}

// TestRefusalLabelsOmitNarrowRoles protects the label values that users' alerts match on.
func TestRefusalLabelsOmitNarrowRoles(t *testing.T) {
	gate := newGate(Options{Callers: callers.Fixed(testCallers(t))})
	for method, label := range map[string]string{
		consentv1.RecordService_WriteEvents_FullMethodName:  "record|refuse|erase",
		consentv1.RecordService_RecordSignal_FullMethodName: "record",
	} {
		_, _ = gate.Authorize(tokenStream{token: "check"}.Context(), method)

		var counted dto.Metric
		err := gate.refused.WithLabelValues("check", label).Write(&counted)
		if got := counted.GetCounter().GetValue(); err != nil || got != 1 {
			t.Errorf("refusals of %s with the role label %q = %v, want 1", method, label, got)
		}
	}
}
