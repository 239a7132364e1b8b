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
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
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

// wantViolation fails the test unless err is a validation error for field that doesn't leak the
// subject id.
func wantViolation(t *testing.T, err error, field string) {
	t.Helper()
	invalid, ok := errors.AsType[*rpcerror.InvalidError](err)
	if !ok || !strings.HasPrefix(invalid.Error(), field+": ") {
		t.Fatalf("error = %v, want a validation error for %s", err, field)
	}
	if strings.Contains(strings.ToLower(invalid.Error()), "anna") {
		t.Errorf("error = %v, want it not to contain the subject id", err)
	}
}

// TestEnumsMatchContract checks that the enums in the rules and in the API have the same
// numbers and names, because the conversions between them are plain casts.
func TestEnumsMatchContract(t *testing.T) {
	tests := []struct {
		enum protoreflect.Enum
		// law returns the uppercase name in the rules, or "" for an unknown number.
		law func(number int) string
	}{
		{consentv1.Reason(0),
			func(n int) string { return enumName(consent.Reason(n).String(), "UNSPECIFIED", n) }},
		{consentv1.Remedy(0),
			func(n int) string { return enumName(rules.Remedy(n).String(), "UNSPECIFIED", n) }},
		{consentv1.EventKind(0),
			func(n int) string { return enumName(event.Kind(n).String(), "unknown", n) }},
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
			int(event.Applied): "APPLIED", int(event.Unchanged): "UNCHANGED",
			int(event.Superseded): "SUPERSEDED", int(event.Uncovered): "UNCOVERED",
		})},
		{consentv1.ObjectionKind(0), named(map[int]string{
			int(event.ObjectionMarketing):  "MARKETING",
			int(event.ObjectionProcessing): "PROCESSING",
			int(event.ObjectionProfiling):  "PROFILING",
		})},
		{consentv1.Relationship(0), named(map[int]string{
			int(event.RelationshipNone): "NONE", int(event.RelationshipCustomer): "CUSTOMER",
			int(event.RelationshipFormerCustomer): "FORMER_CUSTOMER",
		})},
		{consentv1.PermissionState(0), named(map[int]string{
			int(rules.StateRequested): "REQUESTED", int(rules.StateGiven): "GIVEN",
			int(rules.StateRefused):   "REFUSED",
			int(rules.StateWithdrawn): "WITHDRAWN", int(rules.StateInvalidated): "INVALIDATED",
		})},
		{consentv1.Method(0), named(map[int]string{
			int(event.MethodWebForm): "WEB_FORM", int(event.MethodApp): "APP",
			int(event.MethodEmail): "EMAIL",
			int(event.MethodSMS):   "SMS", int(event.MethodPhone): "PHONE",
			int(event.MethodPaper):    "PAPER",
			int(event.MethodInPerson): "IN_PERSON", int(event.MethodBanner): "BANNER",
			int(event.MethodPreTicked): "PRE_TICKED",
			int(event.MethodImplied):   "IMPLIED", int(event.MethodBoughtList): "BOUGHT_LIST",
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
				t.Errorf("%s(%d) = %q in package consent, want %q as in the API",
					descriptor.Name(), n, got, want)
			}
		}
	}
}

// enumName returns name in uppercase, or "" if name is the placeholder for unknown values.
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

// TestMethodsMatchContract checks that package event accepts exactly the values of the API's
// Method enum.
func TestMethodsMatchContract(t *testing.T) {
	for n := range 256 {
		e := event.Event{
			Kind: event.Granted, Scope: event.Scope{Permissions: []string{"a"}},
			Evidence: event.Evidence{Method: event.Method(n)},
		}
		_, inContract := consentv1.Method_name[int32(n)]
		if err := event.Validate(e); (err == nil) != inContract {
			t.Errorf("Validate(method %d) = %v, want error: %t", n, err, !inContract)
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
		ev, err := Event(want)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, protoevent.Message(&ev), protocmp.Transform()); diff != "" {
			t.Errorf("event round trip mismatch (-want +got):\n%s", diff)
		}
	}
}

// TestBlockingEventsIgnoreCase checks that the log gets lowercase names, which are the only ones
// that older replicas accept, and that the case of any other event stays an error.
func TestBlockingEventsIgnoreCase(t *testing.T) {
	scopes := func(spell func(string) string) []*consentv1.Scope {
		return []*consentv1.Scope{
			{Permissions: []string{"ads", spell("Recommendations/Web")}},
			{Purposes: []string{spell("ADS")}, Channels: []string{spell("Email")}},
		}
	}
	events := []*consentv1.Event{
		{
			Kind:     consentv1.EventKind_EVENT_KIND_GRANTED,
			Evidence: &consentv1.Evidence{Method: consentv1.Method_METHOD_PRE_TICKED},
		},
		attributes(&consentv1.Attributes{GuardianAuthorised: new(false)}),
		attributes(&consentv1.Attributes{GuardianAuthorised: new(true)}),
	}
	for kind := range consentv1.EventKind_name {
		events = append(events, &consentv1.Event{Kind: consentv1.EventKind(kind)})
	}

	for _, sent := range events {
		for i, mixed := range scopes(strings.Clone) {
			sent.Scope = scopes(strings.ToLower)[i]
			want, err := Event(sent)
			isAccepted := err == nil && event.IsBlocking(&want)

			sent.Scope = mixed
			got, err := Event(sent)
			if (err == nil) != isAccepted || isAccepted && got.ID() != want.ID() {
				t.Errorf("Event(%v) = %+v, %v, want accepted in lowercase: %t",
					sent, got.Scope, err, isAccepted)
			}
			if diff := cmp.Diff(scopes(strings.Clone)[i], mixed, protocmp.Transform()); diff != "" {
				t.Errorf("Event(%v) changed the request (-want +got):\n%s", sent, diff)
			}
		}
	}
}

func TestInvalidNameGetsValidExample(t *testing.T) {
	type scope = consentv1.Scope
	for field, scopeOf := range map[string]func(...string) *scope{
		"permissions": func(names ...string) *scope { return &scope{Permissions: names} },
		"purposes":    func(names ...string) *scope { return &scope{Purposes: names} },
		"channels":    func(names ...string) *scope { return &scope{Channels: names} },
	} {
		sent := &consentv1.Event{Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN}
		sent.Scope = scopeOf(anna)
		_, err := Event(sent)
		wantViolation(t, err, "scope."+field)

		_, example, _ := strings.Cut(err.Error(), "such as ")
		sent.Scope = scopeOf(example)
		if _, err := Event(sent); err != nil {
			t.Errorf("Event(%v) with the error's example failed: %v", sent, err)
		}
	}
}

func TestTimes(t *testing.T) {
	for _, at := range []consent.Time{1, 999, 1000, 1_700_000_000_123, event.MaxTime, -1, -1001} {
		if got := consent.TimeOf(protoevent.Timestamp(at).AsTime()); got != at ||
			protoevent.Timestamp(at).CheckValid() != nil {
			t.Errorf("Timestamp(%d) round trip = %d, want a valid timestamp with the same value",
				at, got)
		}
	}
	if protoevent.Timestamp(0) != nil || protoevent.Time(nil) != 0 {
		t.Errorf("Timestamp(0) = %v, Time(nil) = %v, want nil and 0",
			protoevent.Timestamp(0), protoevent.Time(nil))
	}
	if protoevent.Time(timestamppb.New(time.UnixMilli(0))) == 0 {
		t.Error("Time(Unix epoch) = 0, want nonzero")
	}
}

// TestImplausibleTimes checks that attributes from devices with wrong clocks are treated as
// undated, so that they can't appear newer than an opt-out.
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
		got, err := subjectEvent(e, &policy.Tenant{}, now, false)
		if err != nil || got.Event.Undated != tt.undated ||
			(got.Event.OccurredAt == 0) != tt.undated {
			t.Errorf("subjectEvent(%s) = time %d, undated %t, error %v, want undated %t",
				tt.name, got.Event.OccurredAt, got.Event.Undated, err, tt.undated)
		}
	}
}

// reasonComment matches each reason in the proto file and captures the first word of its comment.
var reasonComment = regexp.MustCompile(
	`  // (Allowed|Denied): (?:.*\n  //)*.*\n  (REASON_\w+) =`)

// TestReasonsAllowByNumber checks that exactly the reasons 1 to 19 mean ALLOW, which clients rely
// on to decode segments. Each reason needs an "Allowed" or "Denied" comment in the proto file, so
// new reasons are covered too.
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
			t.Errorf("proto comment for %s (%d) starts with %q, want %q",
				name, number, said[name], want)
		}
		if got := consent.Reason(number).Allows(); got != allows {
			t.Errorf("Reason(%d).Allows() = %t, want %t", number, got, allows)
		}
	}
}

func TestPageTokens(t *testing.T) {
	last := HistoryPosition{OccurredAt: 1_700_000_000_123, Index: 1 << 40, Ordinal: 7}
	var place HistoryPosition
	err := HistoryPages.Parse(HistoryPages.Token(last), &place)
	if err != nil || place != last {
		t.Errorf("HistoryPages.Parse() = %v, %v, want %v", place, err, last)
	}
	if got, want := HistoryPages.Token(last), "AQAAAYvP5Wh7AAABAAAAAAAAAAAH"; got != want {
		t.Errorf("HistoryPages.Token() = %s, want %s for backward compatibility", got, want)
	}
	var version int64
	err = PolicyPages.Parse(PolicyPages.Token(int64(12)), &version)
	if err != nil || version != 12 {
		t.Errorf("PolicyPages.Parse() = %d, %v, want 12", version, err)
	}
	if HistoryPages.Parse(PolicyPages.Token(int64(12)), &place) == nil {
		t.Error("HistoryPages.Parse(policy token) = nil, want an error")
	}
}

// FuzzPageTokens checks that every accepted page token round-trips unchanged.
func FuzzPageTokens(f *testing.F) {
	f.Add(PolicyPages.Token(int64(3)))
	f.Add(HistoryPages.Token(HistoryPosition{Index: 1}))
	f.Add("")
	f.Add("AQ==")
	f.Fuzz(func(t *testing.T, token string) {
		var place HistoryPosition
		if HistoryPages.Parse(token, &place) == nil && token != "" &&
			HistoryPages.Token(place) != token {
			t.Errorf("history token %q round trip = %q, want it unchanged",
				token, HistoryPages.Token(place))
		}
		var version int64
		if PolicyPages.Parse(token, &version) == nil && token != "" &&
			PolicyPages.Token(version) != token {
			t.Errorf("policy token %q round trip = %q, want it unchanged",
				token, PolicyPages.Token(version))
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
		{"placeholder id", linked, []string{"app-7", "0"}, nil, "linked[1]"},
		{"prefixed placeholder id", linked, []string{"customer-undefined"}, nil, "linked[0]"},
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
			events, err := SubjectEvents([]*consentv1.Event{e}, nil, event.MaxTime)
			if tt.field != "" {
				wantViolation(t, err, "events[0]."+tt.field)
				return
			}
			if err != nil || !slices.Equal(events[0].Linked, tt.want) {
				t.Errorf("SubjectEvents() = %+v, %v, want linked ids %q", events, err, tt.want)
			}
		})
	}
}

// TestPlaceholderIDCannotBeLinked checks that a placeholder id such as "0" can be unlinked but not
// linked.
func TestPlaceholderIDCannotBeLinked(t *testing.T) {
	e := &consentv1.Event{
		Subject: "0", Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{"customer-50"},
	}
	_, err := SubjectEvents([]*consentv1.Event{e}, nil, event.MaxTime)
	wantViolation(t, err, "events[0].subject")
	e.Kind, e.Linked = consentv1.EventKind_EVENT_KIND_UNLINKED, nil
	if _, err := SubjectEvents([]*consentv1.Event{e}, nil, event.MaxTime); err != nil {
		t.Error(err)
	}
}
