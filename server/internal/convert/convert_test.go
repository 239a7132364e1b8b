package convert

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/protoevent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const anna = "anna@example.org"

func evidence() *consentv1.Evidence {
	return &consentv1.Evidence{
		NoticeVersion: 3, Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout",
		Reference: "forms/1",
	}
}

func attributes(a *consentv1.Attributes) *consentv1.Event {
	return &consentv1.Event{
		Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, Attributes: a,
	}
}

// wantViolation fails unless an error is about a field, and doesn't quote Anna's id.
func wantViolation(t *testing.T, err error, field string) {
	t.Helper()
	invalid, ok := errors.AsType[*rpcerror.InvalidError](err)
	if !ok || !strings.HasPrefix(invalid.Error(), field+": ") {
		t.Fatalf("error %v, want a violation of %s", err, field)
	}
	if strings.Contains(strings.ToLower(invalid.Error()), "anna") {
		t.Errorf("%v quotes the id", err)
	}
}

// TestEnumsMatchContract compares every number and name of the types in package consent with the
// API's enums, in both directions. The conversions are casts.
func TestEnumsMatchContract(t *testing.T) {
	tests := []struct {
		enum protoreflect.Enum
		// the name in package consent in capitals, or an empty string for an unknown number
		law func(number int) string
	}{
		{consentv1.Reason(0),
			func(n int) string { return enumName(consent.Reason(n).String(), "UNSPECIFIED", n) }},
		{consentv1.Remedy(0),
			func(n int) string { return enumName(consent.Remedy(n).String(), "UNSPECIFIED", n) }},
		{consentv1.EventKind(0),
			func(n int) string { return enumName(consent.EventKind(n).String(), "unknown", n) }},
		{consentv1.Basis(0), func(n int) string {
			if name := consent.Basis(n).String(); name != "unknown" && n > 0 {
				return strings.ToUpper(name)
			}
			return enumName("", "", n)
		}},
		{
			consentv1.Obligation(0),
			named(map[int]string{
				bit(consent.LogUse): "LOG_USE", bit(consent.ShowOptOut): "SHOW_OPT_OUT",
			}),
		},
		{
			consentv1.SubjectType(0),
			named(map[int]string{
				int(consent.Consumer): "CONSUMER", int(consent.Business): "BUSINESS",
			}),
		},
		{consentv1.Effect(0), named(map[int]string{
			int(consent.Applied): "APPLIED", int(consent.Unchanged): "UNCHANGED",
			int(consent.Superseded): "SUPERSEDED", int(consent.Uncovered): "UNCOVERED",
		})},
		{consentv1.ObjectionKind(0), named(map[int]string{
			int(consent.ObjectionMarketing):  "MARKETING",
			int(consent.ObjectionProcessing): "PROCESSING",
			int(consent.ObjectionProfiling):  "PROFILING",
		})},
		{consentv1.Relationship(0), named(map[int]string{
			int(consent.RelationshipNone): "NONE", int(consent.RelationshipCustomer): "CUSTOMER",
			int(consent.RelationshipFormerCustomer): "FORMER_CUSTOMER",
		})},
		{consentv1.PermissionState(0), named(map[int]string{
			int(consent.StateRequested): "REQUESTED", int(consent.StateGiven): "GIVEN",
			int(consent.StateRefused):   "REFUSED",
			int(consent.StateWithdrawn): "WITHDRAWN", int(consent.StateInvalidated): "INVALIDATED",
		})},
		{consentv1.Method(0), named(map[int]string{
			int(consent.MethodWebForm): "WEB_FORM", int(consent.MethodApp): "APP",
			int(consent.MethodEmail): "EMAIL",
			int(consent.MethodSMS):   "SMS", int(consent.MethodPhone): "PHONE",
			int(consent.MethodPaper):    "PAPER",
			int(consent.MethodInPerson): "IN_PERSON", int(consent.MethodBanner): "BANNER",
			int(consent.MethodPreTicked): "PRE_TICKED",
			int(consent.MethodImplied):   "IMPLIED", int(consent.MethodBoughtList): "BOUGHT_LIST",
		})},
	}
	for _, tt := range tests {
		descriptor := tt.enum.Descriptor()
		prefix := strings.TrimSuffix(string(descriptor.Values().ByNumber(0).Name()), "UNSPECIFIED")
		for n := range 256 {
			want := ""
			if value := descriptor.Values().ByNumber(protoreflect.EnumNumber(n)); value != nil {
				want = strings.TrimPrefix(string(value.Name()), prefix)
			}
			if got := tt.law(n); got != want {
				t.Errorf("%s %d is %q in the law, %q in the contract", descriptor.Name(), n, got,
					want)
			}
		}
	}
}

// enumName returns a name in capitals, or an empty string for the name of unknown numbers.
func enumName(name, unknown string, n int) string {
	switch {
	case n == 0:
		return "UNSPECIFIED"
	case name == unknown:
		return ""
	}
	return strings.ToUpper(name)
}

func named(names map[int]string) func(int) string {
	return func(n int) string { return enumName(names[n], "", n) }
}

func bit(o consent.Obligations) int {
	for n := range 8 {
		if o == 1<<n {
			return n
		}
	}
	return -1
}

// TestMethodsMatchContract compares the valid methods of package consent with the API's.
func TestMethodsMatchContract(t *testing.T) {
	for n := range 256 {
		e := consent.Event{
			Kind: consent.Granted, Scope: consent.Scope{Permissions: []string{"a"}},
			Evidence: consent.Evidence{Method: consent.Method(n)},
		}
		_, inContract := consentv1.Method_name[int32(n)]
		if err := consent.ValidateEvent(e); (err == nil) != inContract {
			t.Errorf("method %d: %v, in the contract: %t", n, err, inContract)
		}
	}
}

func TestEventRoundTrip(t *testing.T) {
	yes, no := true, false
	want := &consentv1.Event{
		Kind:       consentv1.EventKind_EVENT_KIND_GRANTED,
		OccurredAt: &timestamppb.Timestamp{Seconds: 1700000000, Nanos: 5e6},
		Scope:      &consentv1.Scope{Permissions: []string{"a/b", "c"}},
		Evidence:   evidence(),
		Terms: &consentv1.GrantTerms{
			Explicit: true, OverridesRestriction: true,
			ValidFrom: &timestamppb.Timestamp{Seconds: 1700000001},
			ExpiresAt: &timestamppb.Timestamp{Seconds: 1800000000},
		},
		Stamped: true,
	}
	want.Evidence.NoticeHash = []byte(strings.Repeat("h", 32))
	facts := attributes(&consentv1.Attributes{
		BirthDate: new("2011-07-24"), Country: new("DE"), GuardianAuthorised: &yes,
		Relationship: 2, AddressFromSale: &no,
		OptOutNoticeGiven: &yes, ContractActive: &no, Business: &yes,
	})
	facts.Subject = ""
	objected := &consentv1.Event{
		Kind: consentv1.EventKind_EVENT_KIND_OBJECTED, Objection: 1,
		Scope: &consentv1.Scope{Purposes: []string{"a"}, Channels: []string{"b"}},
	}
	proof := &consentv1.Event{
		Kind:       consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED,
		OccurredAt: &timestamppb.Timestamp{Seconds: 1700000000},
		GrantAt:    &timestamppb.Timestamp{Seconds: 1600000000},
		Scope:      &consentv1.Scope{Permissions: []string{"a"}},
		Evidence:   evidence(),
	}
	forgotten := attributes(&consentv1.Attributes{BirthDate: new("none"), Country: new("none")})
	forgotten.Subject = ""
	for _, want := range []*consentv1.Event{want, facts, objected, proof, forgotten} {
		event, err := Event(want)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, protoevent.Message(&event), protocmp.Transform()); diff != "" {
			t.Errorf("came back otherwise (-want +got):\n%s", diff)
		}
	}
}

func TestTimes(t *testing.T) {
	for _, at := range []consent.Time{1, 999, 1000, 1_700_000_000_123, consent.MaxTime, -1, -1001} {
		if got := consent.TimeOf(protoevent.Timestamp(at).AsTime()); got != at ||
			protoevent.Timestamp(at).CheckValid() != nil {
			t.Errorf("%d comes back as %d", at, got)
		}
	}
	if protoevent.Timestamp(0) != nil || protoevent.Time(nil) != 0 {
		t.Error("no time is some time")
	}
	if protoevent.Time(timestamppb.New(time.UnixMilli(0))) == 0 {
		t.Error("1970 is no time")
	}
}

// TestImplausibleTimes sends attributes from devices with wrong clocks. No opt-out may be older
// than these.
func TestImplausibleTimes(t *testing.T) {
	t.Parallel()
	const now = consent.Time(1_800_000_000_000)
	for _, tt := range []struct {
		name    string
		at      consent.Time
		undated bool
	}{
		{"yesterday", now - 24*3600*1000, false}, {"two minutes ahead", now + 2*60*1000, false},
		{"tomorrow", now + 24*3600*1000, true},
		{"seconds taken for milliseconds", now / 1000, true},
	} {
		e := attributes(&consentv1.Attributes{Country: new("DE")})
		e.OccurredAt = protoevent.Timestamp(tt.at)
		got, err := subjectEvent(e, &consent.Tenant{}, now)
		if err != nil || got.Event.Undated != tt.undated ||
			(got.Event.OccurredAt == 0) != tt.undated {
			t.Errorf("%s: the time is %d, undated: %t, %v", tt.name, got.Event.OccurredAt,
				got.Event.Undated, err)
		}
	}
}

// reasonComment matches the reasons in the proto file, with the first word of their comments.
var reasonComment = regexp.MustCompile(
	`  // (Allowed|Denied): (?:.*\n  //)*.*\n  (REASON_\w+) =`)

// TestReasonsAllowByNumber: clients decode segments by the rule that the reasons 1 to 19 allow, and
// no others do. The required comment extends the test to reasons that are added later.
func TestReasonsAllowByNumber(t *testing.T) {
	contract, err := os.ReadFile("../../../proto/consent/v1/decision.proto")
	if err != nil {
		t.Fatal(err)
	}
	said := map[string]string{}
	for _, m := range reasonComment.FindAllStringSubmatch(string(contract), -1) {
		said[m[2]] = m[1]
	}
	for number := range 256 {
		allows, want := number >= 1 && number <= 19, "Denied"
		if allows {
			want = "Allowed"
		}
		name, known := consentv1.Reason_name[int32(number)]
		if known && number != 0 && said[name] != want {
			t.Errorf("the comment of %s = %d says %q, and its number %s", name, number, said[name],
				want)
		}
		if got := consent.Reason(number).Allows(); got != allows {
			t.Errorf("reason %d allows: %t, want %t", number, got, allows)
		}
	}
}

func TestPageTokens(t *testing.T) {
	last := HistoryPosition{OccurredAt: 1_700_000_000_123, Index: 1 << 40, Ordinal: 7}
	var place HistoryPosition
	err := HistoryPages.Parse(HistoryPages.Token(last), &place)
	if err != nil || place != last {
		t.Errorf("place %v, error %v", place, err)
	}
	if got, want := HistoryPages.Token(last), "AQAAAYvP5Wh7AAABAAAAAAAAAAAH"; got != want {
		t.Errorf("token %s, want %s as in earlier versions", got, want)
	}
	var version int64
	err = PolicyPages.Parse(PolicyPages.Token(int64(12)), &version)
	if err != nil || version != 12 {
		t.Errorf("version %d, error %v", version, err)
	}
	if HistoryPages.Parse(PolicyPages.Token(int64(12)), &place) == nil {
		t.Error("a token of policies pages through a history")
	}
}

// FuzzPageTokens: every accepted token is one that the server could have returned.
func FuzzPageTokens(f *testing.F) {
	f.Add(PolicyPages.Token(int64(3)))
	f.Add(HistoryPages.Token(HistoryPosition{Index: 1}))
	f.Add("")
	f.Add("AQ==")
	f.Fuzz(func(t *testing.T, token string) {
		var place HistoryPosition
		if HistoryPages.Parse(token, &place) == nil && token != "" &&
			HistoryPages.Token(place) != token {
			t.Errorf("%q is read as another token", token)
		}
		var version int64
		if PolicyPages.Parse(token, &version) == nil && token != "" &&
			PolicyPages.Token(version) != token {
			t.Errorf("%q is read as another token", token)
		}
	})
}

// TestLinkedIDs converts events with linked ids.
func TestLinkedIDs(t *testing.T) {
	const linked, unlinked = consentv1.EventKind_EVENT_KIND_LINKED,
		consentv1.EventKind_EVENT_KIND_UNLINKED
	for _, tt := range []struct {
		name  string
		kind  consentv1.EventKind
		ids   []string
		want  []string
		field string
	}{
		{"of nobody", linked, []string{"app-7", "0"}, nil, "linked[1]"},
		{"of nobody, after a word", linked, []string{"customer-undefined"}, nil, "linked[0]"},
		{"an address in text", linked, []string{"Bob <bob@example.org>"},
			[]string{"Bob <bob@example.org>"}, ""},
		{"normalized, once", linked, []string{" Bob@Example.org", "app-7", "bob@example.org"},
			[]string{"app-7", "bob@example.org"}, ""},
		{"none", linked, nil, nil, "linked"},
		{"too many", linked, make([]string, 8), nil, "linked"},
		{"unusable", linked, []string{"app-7", ""}, nil, "linked[1]"},
		{"the subject", linked, []string{"ANNA@example.org"}, nil, "linked[0]"},
		{"of another kind", unlinked, []string{"app-7"}, nil, "linked"},
		{"a withdrawal", consentv1.EventKind_EVENT_KIND_WITHDRAWN, []string{"app-7"}, nil,
			"linked"},
		{"the end of a link", unlinked, nil, nil, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			e := &consentv1.Event{Subject: anna, Kind: tt.kind, Linked: tt.ids}
			events, err := SubjectEvents([]*consentv1.Event{e}, nil, consent.MaxTime)
			if tt.field != "" {
				wantViolation(t, err, "events[0]."+tt.field)
				return
			}
			if err != nil || !slices.Equal(events[0].Linked, tt.want) {
				t.Errorf("%+v, error %v, want %q", events, err, tt.want)
			}
		})
	}
}

// TestLinksOfNobody: a subject of nobody can't be linked, but its link can still be ended.
func TestLinksOfNobody(t *testing.T) {
	e := &consentv1.Event{
		Subject: "0", Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{"customer-50"},
	}
	_, err := SubjectEvents([]*consentv1.Event{e}, nil, consent.MaxTime)
	wantViolation(t, err, "events[0].subject")
	e.Kind, e.Linked = consentv1.EventKind_EVENT_KIND_UNLINKED, nil
	if _, err := SubjectEvents([]*consentv1.Event{e}, nil, consent.MaxTime); err != nil {
		t.Error(err)
	}
}
