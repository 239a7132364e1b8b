package policytestcmd

import (
	"os"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestEventsOfTheHTTPAPI checks that an event in the API's JSON, which is also YAML, is unchanged.
func TestEventsOfTheHTTPAPI(t *testing.T) {
	testrapid.Check(t, func(r *rapid.T) {
		text := rapid.StringMatching(`[ -~ä]{1,12}`)
		want := &consentv1.Event{
			Subject:    text.Draw(r, "subject"),
			Kind:       consentv1.EventKind(rapid.Int32Range(1, 22).Draw(r, "kind")),
			OccurredAt: &timestamppb.Timestamp{Seconds: rapid.Int64Range(0, 1<<30).Draw(r, "time")},
			Scope:      &consentv1.Scope{Permissions: rapid.SliceOf(text).Draw(r, "permissions")},
			Attributes: &consentv1.Attributes{Business: new(rapid.Bool().Draw(r, "business"))},
			Evidence: &consentv1.Evidence{
				NoticeVersion: rapid.Uint32().Draw(r, "notice"),
				NoticeHash:    rapid.SliceOf(rapid.Byte()).Draw(r, "hash"),
			},
		}
		encoded := protojson.MarshalOptions{UseProtoNames: true}.Format(want)

		f := parseFile([]byte("policy: p\ntests: [{name: a, expect: {a: DENY}, events: [" +
			encoded + "]}]"))
		if len(f.Faults) > 0 {
			r.Fatalf("parseFile(%s) has errors %v, want none", encoded, f.Faults)
		}
		if got := f.tests[0].events[0].Event; !proto.Equal(got, want) {
			r.Fatalf("parseFile() has the event %v, want %v", got, want)
		}
	})
}

// FuzzParseFile checks that a file without errors always tests something.
func FuzzParseFile(f *testing.F) {
	example, err := os.ReadFile("../../../../examples/shop/policy_test.yaml")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(example)
	f.Add([]byte("policy: p\ntests: [{name: a, expect: }, 1, {events: [[]]}]"))

	f.Fuzz(func(t *testing.T, text []byte) {
		parsed := parseFile(text)
		if len(parsed.Faults) > 0 {
			return
		}
		if len(parsed.tests) == 0 {
			t.Fatal("parseFile() has neither errors nor tests, want either")
		}
		for _, test := range parsed.tests {
			if len(test.expect) == 0 || test.check.GetSubject() == "" {
				t.Errorf("parseFile() accepted %+v, want a subject and an expectation", test)
			}
		}
	})
}
