package strictjson

import (
	"errors"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

func TestFaults(t *testing.T) {
	tests := []struct{ name, text, field, mistake string }{
		{"nothing", " ", "body", "empty input"},
		{"cut", `{"events": [{"subject": "anna@`, "body", "at column 30"},
		{"an extra comma", "{\n  \"tenant\": \"a\",\n}", "body", "line 3, column 1"},
		{"two objects", `{} {}`, "body", "at column 4"},
		{"bytes", "{\"tenant\": \"\xff\"}", "body", "UTF-8"},
		{"a list", `[]`, "body", "must be an object"},
		{
			"misspelt", `{"events": [{"subject": "anna@x", "occuredAt": "2026-01-31T12:00:00Z"}]}`,
			"events[0]", `unknown field at column 35: did you mean "occurred_at"?`,
		},
		{
			"misspelt below", "{\"events\": [{}, {\"scope\":\n {\"permision\": \"anna@x\"}}]}",
			"events[1].scope", `unknown field at line 2, column 3: did you mean "permissions"?`,
		},
		{"an id as a name", `{"anna@x": true}`, "body", "one of tenant, request_id, events"},
		{
			"enum", `{"events": [{"kind": "anna@x"}]}`, "events[0].kind",
			"one of GRANTED, REQUESTED, ",
		},
		{"time", `{"events": [{"occurred_at": "anna@x"}]}`, "events[0].occurred_at", "a timestamp"},
		{"text", `{"events": [{"subject": 17}]}`, "events[0].subject", "must be a string"},
		{"bool", `{"validate_only": "anna@x"}`, "validate_only", "true or false"},
		{"no list", `{"events": {}}`, "events", "must be an array"},
		{
			"element", `{"events": [{"scope": {"permissions": ["a", {"anna@x": 1}]}}]}`,
			"events[0].scope.permissions[1]", "must be a string",
		},
		{"null element", `{"events": [null]}`, "events[0]", "null"},
		{"twice", `{"tenant": "a", "tenant": "anna@x"}`, "tenant", "twice"},
		{"both names", `{"requestId": "a", "request_id": "b"}`, "request_id", "twice"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var fault *Fault
			err := Unmarshal([]byte(tt.text), new(consentv1.WriteEventsRequest))
			if !errors.As(err, &fault) {
				t.Fatalf("Unmarshal() = %v, want a *Fault", err)
			}
			if fault.Field != tt.field || !strings.Contains(fault.Mistake, tt.mistake) {
				t.Errorf("Unmarshal() = %q, want an error for field %s containing %q",
					fault, tt.field, tt.mistake)
			}
			if strings.Contains(fault.Error(), "anna") {
				t.Errorf("Unmarshal() = %q, want an error that doesn't echo the input", fault)
			}
		})
	}
}

// TestOneof checks that setting two fields of a oneof is an error.
func TestOneof(t *testing.T) {
	err := Unmarshal([]byte(`{"segment": {"permission": "a"}, "subjects": {"ids": ["b"]}}`),
		new(consentv1.CheckSegmentRequest))
	if err == nil || !strings.Contains(err.Error(), "subjects: set twice, or together with") {
		t.Errorf("Unmarshal() with two oneof fields = %v, want a \"set twice\" error", err)
	}
}

// TestBothSpellings checks that requests can use either proto field names or JSON field names.
func TestBothSpellings(t *testing.T) {
	want := &consentv1.WriteEventsRequest{RequestId: "a", ValidateOnly: true}
	for _, text := range []string{
		`{"request_id": "a", "validate_only": true, "events": null}`,
		`{"requestId": "a", "validateOnly": true}`,
	} {
		got := new(consentv1.WriteEventsRequest)
		if err := Unmarshal([]byte(text), got); err != nil || !proto.Equal(got, want) {
			t.Errorf("Unmarshal(%s) = %v, %v, want %v", text, got, err, want)
		}
	}
}

// TestShortNames checks that enum values can omit their prefix.
func TestShortNames(t *testing.T) {
	want := &consentv1.WriteEventsRequest{Tenant: "é", Events: []*consentv1.Event{
		{Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN},
		{Kind: consentv1.EventKind_EVENT_KIND_OBJECTED, Objection: consentv1.ObjectionKind_OBJECTION_KIND_PROFILING},
	}}
	got := new(consentv1.WriteEventsRequest)
	text := ` {"tenant": "é", "events": [{"kind": "withdrawn" } , {"kind":"OBJECTED","objection":"Profiling"}]}`
	if err := Unmarshal([]byte(text), got); err != nil || !proto.Equal(got, want) {
		t.Errorf("Unmarshal(%s) = %v, %v, want %v", text, got, err, want)
	}
	for _, kind := range []string{"", "with drawn", "EVENT_KIND_withdrawn"} {
		if Unmarshal([]byte(`{"events": [{"kind": "`+kind+`"}]}`), got) == nil {
			t.Errorf("Unmarshal() with kind %q succeeded, want an error", kind)
		}
	}
}

// FuzzUnmarshal checks that invalid input returns a Fault that names a field and doesn't echo any
// id.
func FuzzUnmarshal(f *testing.F) {
	for _, text := range []string{
		`{"segment": {"permission": "a@b", "form": "SEGMENT_FORM_BITS"}}`,
		`{"subjects": {"ids": ["a@b"], "packed": "YUBi", "lengths": [3]}}`,
		`{"subjects": {"lengths": [-1, 1e3, "7"]}, "segment": null}`,
		`{"segment": {"consistency": {"minimizeLatency": true, "at_least": "@"}}}`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		got, want := new(consentv1.CheckSegmentRequest), new(consentv1.CheckSegmentRequest)
		err := Unmarshal(text, got)
		if isWhole := protojson.Unmarshal(text, want) == nil; isWhole && !proto.Equal(got, want) {
			t.Fatalf("Unmarshal(%q) = %v, %v, want %v as from protojson", text, got, err, want)
		}
		if err == nil {
			return
		}
		var fault *Fault
		if !errors.As(err, &fault) || fault.Field == "" || fault.Mistake == "" {
			t.Fatalf("Unmarshal(%q) = %v, want a *Fault with Field and Mistake set", text, err)
		}
		if strings.Contains(fault.Error(), "@") || strings.Contains(fault.Error(), "not a valid") {
			t.Errorf("Unmarshal(%q) = %q, want a specific error that doesn't echo an id",
				text, fault)
		}
	})
}
