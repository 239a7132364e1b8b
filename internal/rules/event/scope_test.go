package event

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSetScope(t *testing.T) {
	yes, no := true, false
	of := func(kind Kind) Event { return Event{Kind: kind} }
	set := func(a Attributes) Event { return Event{Kind: AttributesSet, Attributes: a} }
	names, none := &Scope{Purposes: []string{"ads"}}, &Scope{Permissions: []string{}}
	const everything, refused = true, "refused"
	tests := []struct {
		name       string
		event      Event
		sent       *Scope
		everything bool
		want       string // "everything", "names" or "refused"
	}{
		{"a denial without a scope", of(Withdrawn), nil, false, "everything"},
		{"a denial of nothing", of(Withdrawn), none, false, "everything"},
		{"a denial of names", of(Withdrawn), names, false, "names"},
		{"a denial of everything", of(Suppressed), nil, everything, "everything"},
		{"a denial of names and everything", of(Objected), names, everything, "everything"},
		{"a void grant of everything", Event{
			Kind: Granted, Evidence: Evidence{Method: MethodPreTicked},
		}, names, everything, "everything"},

		{"a lift without a scope", of(ObjectionLifted), nil, false, "everything"},
		{"a lift of nothing", of(ObjectionLifted), none, false, refused},
		{"a lift of names", of(ObjectionLifted), names, false, "names"},
		{"a lift of everything", of(ObjectionLifted), none, everything, "everything"},
		{"a lift of names and everything", of(ObjectionLifted), names, everything, refused},
		{"a delivery of nothing", of(Deliverable), none, false, refused},
		{"grounds for nothing", of(GroundsRecorded), none, false, refused},
		{"the end of a suppression of nothing", of(Unsuppressed), none, false, refused},
		{"the end of a restriction of nothing", of(Unrestricted), none, false, refused},
		{"the end of a link of nothing", of(Unlinked), none, false, refused},
		{"the end of a link", of(Unlinked), nil, everything, "everything"},

		{"an authorisation of nothing", set(Attributes{GuardianAuthorised: &yes}), none, false,
			refused},
		{"an authorisation of everything", set(Attributes{GuardianAuthorised: &yes}), nil,
			everything, "everything"},
		{"a guardian's no to nothing", set(Attributes{GuardianAuthorised: &no}), none, false,
			"everything"},
		{"a guardian's no to names and everything", set(Attributes{GuardianAuthorised: &no}), names,
			everything, "everything"},
		{"a sale of nothing", set(Attributes{AddressFromSale: &yes}), none, false, "everything"},
		{"a retraction of nothing", of(Retracted), none, false, "everything"},

		{"a grant of everything", of(Granted), nil, everything, refused},
		{"a grant of names and everything", of(Granted), names, everything, refused},
		{"a use of everything", of(Used), nil, everything, refused},
		{"a grant of nothing, which Validate refuses", of(Granted), none, false, "everything"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			e := tt.event
			err := e.SetScope(tt.sent, tt.everything)
			var fault *EventError
			if errors.As(err, &fault) != (tt.want == refused) ||
				fault != nil && fault.Field != "scope.everything" {
				t.Fatalf("SetScope() = %v, want outcome %q", err, tt.want)
			}
			want := Scope{}
			if tt.want == "names" {
				want = *names
			}
			if diff := cmp.Diff(want, e.Scope); diff != "" {
				t.Errorf("SetScope() scope mismatch (-want +got):\n%s", diff)
			}
		})
	}
}
