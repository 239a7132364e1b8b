package listlimit

import (
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"
)

// requests cover every kind of list, nested and recursive messages, oneofs and bytes fields.
var requests = []proto.Message{
	new(consentv1.ExplainRequest), new(consentv1.BatchCheckRequest),
	new(consentv1.CheckSegmentRequest), new(consentv1.ImportEventsRequest),
}

// schemaOf returns a schema in which all lists have the same limit.
func schemaOf(tb testing.TB, request proto.Message, limit Limit) *Schema {
	tb.Helper()
	schema, err := New(request.ProtoReflect().Descriptor(),
		func(protoreflect.FieldDescriptor) Limit { return limit })
	if err != nil {
		tb.Fatal(err)
	}
	return schema
}

func TestExcess(t *testing.T) {
	schema := schemaOf(t, new(consentv1.ExplainRequest),
		Limit{Each: 2, Total: 5, Slack: 1, Remedy: "send fewer"})
	tests := []struct {
		name, request string
		want          *Violation
	}{
		{"within the slack", `{"permissions": ["a", "b", "c"]}`, nil},
		{
			"beyond the slack", `{"also": [{}, {"signals": {"gppSid": [1, 2, 300, 4]}}]}`,
			&Violation{"also[1].signals.gpp_sid", "4 elements, but the limit is 2: send fewer"},
		},
		{
			"lists share the slack",
			`{"suppose": [{"linked": ["", "", ""]}, {"linked": ["", "", ""]}]}`,
			&Violation{"suppose[0].linked", "3 elements, but the limit is 2: send fewer"},
		},
		{
			"beyond the total",
			`{"also": [{"also": [{"also": [{}, {}]}, {}]}, {"also": [{}]}]}`,
			&Violation{"also[0].also[0].also", "7 elements in total, but the limit is 5: " +
				"send several requests"},
		},
		{"brackets in a text", `{"subject": "\"[{,,,", "permissions": ["],\\", "a"]}`, nil},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := schema.CountJSON([]byte(test.request)).Violation
			if diff := cmp.Diff(test.want, got); diff != "" {
				t.Errorf("CountJSON() violation mismatch (-want +got):\n%s", diff)
			}

			encoded := encode(t, new(consentv1.ExplainRequest), test.request)
			got = schema.CountBinary(encoded).Violation
			if diff := cmp.Diff(test.want, got); diff != "" {
				t.Errorf("CountBinary() violation mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// TestMergedMessagesShareTheirLists checks that the lists in duplicate occurrences of a message
// field share one limit, because the decoder concatenates them.
func TestMergedMessagesShareTheirLists(t *testing.T) {
	request := new(consentv1.ExplainRequest)
	once := encode(t, request, `{"signals": {"vendors": [1, 2]}}`)
	result := schemaOf(t, request, Limit{Each: 3}).CountBinary(append(once, once...))
	if result.Violation == nil || result.Violation.Field != "signals.vendors" {
		t.Errorf("CountBinary() violation = %+v, want field signals.vendors", result.Violation)
	}
}

func TestMapIsRefused(t *testing.T) {
	_, err := New(new(structpb.Struct).ProtoReflect().Descriptor(), nil)
	if err == nil || !strings.Contains(err.Error(), "google.protobuf.Struct.fields") {
		t.Errorf("New(message with a map) = %v, want an error that names the map field", err)
	}
}

func encode(tb testing.TB, request proto.Message, text string) []byte {
	tb.Helper()
	request = request.ProtoReflect().New().Interface()
	if err := protojson.Unmarshal([]byte(text), request); err != nil {
		tb.Fatal(err)
	}
	data, err := proto.Marshal(request)
	if err != nil {
		tb.Fatal(err)
	}
	return data
}

// seeds[i] holds valid JSON requests of the same type as requests[i].
var seeds = [][]string{
	{
		`{"permissions": ["a", ""], "also": [{"suppose": [{"scope": {"purposes": ["b"]}}]}]}`,
		`{"\u0061lso": [{}, {}, {}], "subject": "\ud83d\ude00\n\\", "signals": null}`,
		`{"at": "2026-01-31T12:00:00Z", "signals": {"gppSid": [-1, "2", 3e2], "gpc": true}}`,
	},
	{`{"questions": [{"subject": "a"}, {"alsoKnownAs": ["b", "c", "d"]}], "tenant": ""}`},
	{`{"subjects": {"packed": "Y\r\n\r\nWI=", "lengths": [1, 1]}}`, `{"subjects": {"ids": ["]"]}}`},
	{`{"rows": {"rows": [{"events": [{"kind": "EVENT_KIND_LINKED", "linked": ["a", "b"]}]}]}}`},
}

// longestList returns the length of the longest list in m, and m's nesting depth.
func longestList(m protoreflect.Message) (longest, depth int) {
	visit := func(nested protoreflect.Message) {
		length, levels := longestList(nested)
		longest, depth = max(longest, length), max(depth, levels+1)
	}
	m.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.IsList():
			longest = max(longest, value.List().Len())
			for i := 0; field.Message() != nil && i < value.List().Len(); i++ {
				visit(value.List().Get(i).Message())
			}
		case field.Message() != nil:
			visit(value.Message())
		}
		return true
	})
	return longest, depth
}

// FuzzCountJSON checks that CountJSON counts every list element that protojson decodes, even if
// decoding then fails. For a valid request, the count must be exact and MinSize must be a lower
// bound.
func FuzzCountJSON(f *testing.F) {
	for kind, texts := range seeds {
		for _, text := range texts {
			f.Add(uint8(kind), []byte(text))
			f.Add(uint8(kind), []byte(text[:len(text)/2]))
		}
	}
	f.Fuzz(func(t *testing.T, kind uint8, text []byte) {
		request := requests[int(kind)%len(requests)].ProtoReflect().New().Interface()
		err := protojson.Unmarshal(text, request)
		longest, depth := longestList(request.ProtoReflect())

		below := schemaOf(t, request, Limit{Each: longest - 1}).CountJSON(text)
		if longest > 1 && below.Violation == nil {
			t.Errorf("CountJSON(%d-element list) with limit %d found no violation, want one",
				longest, longest-1)
		}
		if err != nil || depth > maxDepth {
			return
		}

		exact := schemaOf(t, request, Limit{Each: max(longest, 1)}).CountJSON(text)
		if exact.Violation != nil || exact.MinSize > proto.Size(request) {
			t.Errorf("CountJSON() = %+v with MinSize %d, want no violation and MinSize at most %d",
				exact.Violation, exact.MinSize, proto.Size(request))
		}
	})
}

// FuzzCountBinary is like FuzzCountJSON for the binary encoding. It checks the exact count on the
// re-encoded request, because decoding a oneof discards earlier values.
func FuzzCountBinary(f *testing.F) {
	for kind, texts := range seeds {
		for _, text := range texts {
			data := encode(f, requests[kind], text)
			f.Add(uint8(kind), data)
			f.Add(uint8(kind), append(data, data[:len(data)/2]...))
		}
	}
	f.Add(uint8(2), []byte{2<<3 | 2, 6, 3 << 3, 1, 3 << 3, 1, 3 << 3, 1}) // unpacked lengths
	f.Fuzz(func(t *testing.T, kind uint8, data []byte) {
		request := requests[int(kind)%len(requests)].ProtoReflect().New().Interface()
		err := proto.Unmarshal(data, request)
		longest, depth := longestList(request.ProtoReflect())

		below := schemaOf(t, request, Limit{Each: longest - 1}).CountBinary(data)
		if longest > 1 && below.Violation == nil {
			t.Errorf("CountBinary(%d-element list) with limit %d found no violation, want one",
				longest, longest-1)
		}
		if err != nil || depth > maxDepth {
			return
		}

		if data, err = proto.Marshal(request); err != nil {
			t.Fatal(err)
		}
		exact := schemaOf(t, request, Limit{Each: max(longest, 1)}).CountBinary(data)
		if exact.Violation != nil {
			t.Errorf("CountBinary() violation = %+v, want nil", exact.Violation)
		}
	})
}
