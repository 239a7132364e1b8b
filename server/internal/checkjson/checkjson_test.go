package checkjson

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/anypb"
	"pgregory.net/rapid"
)

// clientQuestions are requests as the client libraries encode them. Python escapes non-ASCII
// characters, PHP also escapes slashes, and JavaScript escapes neither.
var clientQuestions = []string{
	`{"subject": "anna@example.org", "permissions": ["newsletter/email"], "also_known_as": [],` +
		` "signals": {}, "similar_goods": false, "tenant": "", "consistency": {"at_least": ""}}`,
	`{"subject": "j\u00fcrgen \ud83d\ude00", "permissions": ["a", "b"], "also_known_as": ["c"],` +
		` "signals": {"tc_string": "CQ", "gpp": "D", "gpp_sid": [2, 7], "gpc": true,` +
		` "vendors": [1, 755]}, "similar_goods": true, "tenant": "shop",` +
		` "consistency": {"fully_consistent": true}}`,
	`{"subject":"jürgen","permissions":["newsletter\/email"],"also_known_as":[],"signals":{},` +
		`"similar_goods":false,"tenant":"","consistency":{"at_least":"1.2"}}`,
	`{"signals":{"gpp_sid":[-1]}}`, `{"signals": {"gpp_sid": [0, -1, 8], "vendors": []}}`,
	`{"signals":{"tc_string":null,"gpp":null,"gpp_sid":null,"gpc":null,"vendors":null}}`,
}

const batch = `{"questions": [{"subject": "a", "permissions": ["p"], "similar_goods": true,
	"also_known_as": ["b"], "signals": {"gpc": true}, "subject_type": "SUBJECT_TYPE_CONSUMER"},
	{"subject": "c"}], "permissions": ["q"], "subject_type": "SUBJECT_TYPE_BUSINESS",
	"similar_goods": true, "tenant": "t", "consistency": {"minimize_latency": true}}`

// streamLines are stream messages that Read can parse.
var streamLines = []string{
	`{}`, `{"correlation_id": 0}`, `{"check": {}, "also": []}`,
	`{"correlation_id": "18446744073709551615", "check": ` + clientQuestions[0] + "}\n",
	`{"also": [{"check": ` + clientQuestions[1] + `, "correlation_id": "2"}, {}],` +
		` "correlation_id": 9007199254740993, "check": ` + clientQuestions[2] + `}`,
	`{"also": [` + strings.Repeat(`{"check": {"subject": "a"}}, `, 64) + `{}]}`,
	`{"correlation_id":1,"list":{"segment":{"permission":"a","form":"SEGMENT_FORM_ALLOWED"},` +
		`"timeout_ms":100,"subjects":{"ids":["b","j\u00fcrgen"]}}}`,
	`{"also": [{"list": {}}, {"check": {}, "list": {"subjects": {}}}]}`,
}

// unusualStreamLines are stream messages that fall back to protojson.
var unusualStreamLines = []string{
	`{"correlation_id": 1, "correlation_id": 1}`, `{"check": {}, "check": {}}`,
	`{"list": {}, "list": {}}`, `{"list": {"timeout_ms": -1}}`, `{"list": null}`,
	`{"also": [], "also": []}`, `{"also": [{"check": {}, "check": {}}]}`,
	`{"also": [{"also": [{}]}]}`, `{"also": [null]}`, `{"check": null}`, `{"correlationId": 1}`,
	`{"correlation_id": 18446744073709551616}`, `{"correlation_id": -1}`,
	`{"correlation_id": 100000000000000000000}`,
	`{"correlation_id": 1e3}`, `{"correlation_id": 01}`, `{"correlation_id": "01"}`,
	`{"correlation_id": ""}`, `{"correlation_id": " 1"}`, `{"correlation_id": "1 "}`,
	`{"correlation_id": "1}`, `{"correlation_id": 1"}`,
}

func TestReadOfStreamLines(t *testing.T) {
	for _, text := range slices.Concat(streamLines, unusualStreamLines) {
		want := slices.Contains(streamLines, text)
		if got := Read(text, new(wire.Questions)); got != want {
			t.Errorf("Read(%s) = %t, want %t", text, got, want)
		}
	}
}

func TestReadKnowsWhatClientsSend(t *testing.T) {
	for _, text := range clientQuestions {
		if !Read(text, new(wire.Question)) {
			t.Errorf("Read(%s) = false, want true", text)
		}
	}
	if !Read(batch, new(wire.BatchQuestions)) {
		t.Error("Read(batch) = false, want true")
	}
}

func TestReadAllocatesOnceForVendors(t *testing.T) {
	allocations := func(vendors int) float64 {
		text := `{"signals":{"vendors":[` + strings.Repeat("755,", vendors-1) + `1]}}`
		return testing.AllocsPerRun(10, func() { Read(text, new(wire.Question)) })
	}
	if got, want := allocations(1000), allocations(1); got != want {
		t.Errorf("Read(1,000 vendors) made %v allocations, want %v as for one", got, want)
	}
}

// TestReadFallsBackToProtojson checks that unusual or invalid input falls back to protojson.
func TestReadFallsBackToProtojson(t *testing.T) {
	for _, text := range []string{
		``, `null`, `[]`, `{`, `{}}`, `{} {}`, `{"subject": "a",}`, `{"subject": null}`,
		`{"subject" "a"}`, `{"subject": "a", "subject": "a"}`, `{"Subject": "a"}`,
		`{"alsoKnownAs": []}`, `{"unknown": 1}`, `{"subject": "\ud83d"}`, `{"subject": "\x"}`,
		"{\"subject\": \"\n\"}", "{\"subject\": \"\xff\"}",
		`{"subject": "a`, `{"subject": "a\`, `{"permissions": ["a",]}`, `{"permissions": "a"}`,
		`{"similar_goods": 1}`, `{"similar_goods": truetrue}`, `{"subject_type": 1}`,
		`{"subject_type": "CONSUMER"}`, `{"signals": {"vendors": [01]}}`,
		`{"signals": {"vendors": [-1]}}`, `{"signals": {"gpp_sid": [-1, -1]}}`,
		`{"signals": {"gpp_sid": [-12]}}`, `{"signals": {"gpp_sid": [null]}}`,
		`{"signals": {"gpc": null, "gpc": true}}`, `{"signals": {"gpc": nulltrue}}`,
		`{"signals": {"vendors": [1.0]}}`, `{"signals": {"vendors": [4294967296]}}`,
		`{"signals": {"vendors": ["1"]}}`, `{"signals": {"vendors": [,]}}`, `{"questions": []}`,
		`{"consistency": {"at_least": "", "fully_consistent": true}}`,
	} {
		if Read(text, new(wire.Question)) {
			t.Errorf("Read(%s) = true, want false", text)
		}
	}
}

// FuzzRead checks that Read and protojson agree on every request that Read accepts. It also checks
// that the JSON is never shorter than the protobuf encoding, because the size limits are defined
// for gRPC.
func FuzzRead(f *testing.F) {
	for _, text := range slices.Concat(clientQuestions, streamLines, unusualStreamLines) {
		f.Add(text)
	}
	f.Add(batch)

	f.Fuzz(func(t *testing.T, text string) {
		compare(t, text, new(wire.Question), new(wire.Question), new(consentv1.CheckRequest))
		compare(t, text, new(wire.BatchQuestions), new(wire.BatchQuestions),
			new(consentv1.BatchCheckRequest))

		// A stream reuses its message.
		used := &wire.Questions{List: []wire.StreamQuestion{{ID: 1}}, Deep: true}
		compare(t, text, used, new(wire.Questions), new(consentv1.StreamCheckRequest))
	})
}

func compare(t *testing.T, text string, got, want any, message proto.Message) {
	t.Helper()
	if !Read(text, got) {
		return
	}
	if err := protojson.Unmarshal([]byte(text), message); err != nil {
		t.Fatalf("Read accepted %q, but protojson.Unmarshal failed: %v", text, err)
	}
	encoded, err := proto.Marshal(message)
	if err != nil || len(encoded) > len(text) {
		t.Fatalf("proto.Marshal(%q) = %d bytes, %v, want at most %d bytes",
			text, len(encoded), err, len(text))
	}
	err = wire.NewCodec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(encoded)}, want)
	if err != nil {
		t.Fatal(err)
	}
	diff := cmp.Diff(want, got, protocmp.Transform(), cmpopts.EquateEmpty(),
		cmpopts.IgnoreUnexported(wire.Question{}, wire.Questions{}, wire.BatchQuestions{}))
	if diff != "" {
		t.Errorf("Read(%q) mismatch (-protojson +got):\n%s", text, diff)
	}
}

func TestMarshal(t *testing.T) { testrapid.Check(t, compareReplies) }

// compareReplies checks that Marshal encodes random responses exactly as protojson encodes the
// equivalent protobuf messages.
func compareReplies(t *rapid.T) {
	reply := &wire.Reply{
		Results: results(t), Revision: drawText(t), PolicyVersion: rapid.Int64().Draw(t, "version"),
		Age: drawDuration(t), Considered: considered(t),
	}
	compareJSON(t, reply, new(consentv1.CheckResponse))

	answers := new(wire.Answers)
	for range rapid.IntRange(1, 3).Draw(t, "answers") {
		answer := wire.Answer{ID: rapid.Uint64().Draw(t, "id"), Check: *reply}
		if rapid.Bool().Draw(t, "failed") {
			answer.Status = fault(t)
		}
		answers.List = append(answers.List, answer)
	}
	compareJSON(t, answers, new(consentv1.StreamCheckResponse))

	written := 0
	compareJSON(t, &wire.BatchReply{
		Items: []wire.Item{
			{Results: reply.Results, Considered: reply.Considered}, {Status: fault(t)},
		},
		Revision: reply.Revision, PolicyVersion: reply.PolicyVersion, Age: reply.Age,
		Written: func() { written++ },
	}, new(consentv1.BatchCheckResponse))
	if written != 2 { // once by the gRPC codec and once by Marshal
		t.Errorf("batch memory was released %d times, want 2", written)
	}
}

func compareJSON(t *rapid.T, reply any, message proto.Message) {
	encoded, err := wire.NewCodec().Marshal(reply)
	if err == nil {
		err = proto.Unmarshal(encoded.Materialize(), message)
	}
	if err != nil {
		t.Fatal(err)
	}
	if diff := differenceOf(t, reply, message); diff != "" {
		t.Errorf("Marshal() mismatch (-protojson +got):\n%s", diff)
	}
}

// differenceOf returns the diff between the JSON encodings of reply and the generated message.
func differenceOf(t rapid.TB, reply any, message proto.Message) string {
	want, err := Options.Marshal(message)
	got, gotErr := Marshal(reply)
	if err != nil || gotErr != nil {
		t.Fatalf("failed to marshal: protojson error = %v, Marshal error = %v", err, gotErr)
	}
	return cmp.Diff(compacted(t, want), compacted(t, got))
}

// compacted strips the whitespace that protojson adds at random.
func compacted(t rapid.TB, text []byte) string {
	var b bytes.Buffer
	if err := json.Compact(&b, text); err != nil {
		t.Fatalf("json.Compact(%s): %v", text, err)
	}
	return b.String()
}

func results(t *rapid.T) (all []wire.Result) {
	for range rapid.IntRange(0, 3).Draw(t, "results") {
		r := wire.Result{Permission: drawText(t)}
		switch rapid.IntRange(0, 5).Draw(t, "kind") {
		case 0:
		case 1:
			r.Status = fault(t)
		default:
			r.Answered = true
			r.Decision = consentv1.Decision(rapid.Int32Range(0, 3).Draw(t, "decision"))
			r.Reason = consentv1.Reason(rapid.Int32Range(0, 80).Draw(t, "reason"))
			r.Basis = consentv1.Basis(rapid.Int32Range(0, 20).Draw(t, "basis"))
			r.Obligations = wire.Obligations(rapid.Uint64().Draw(t, "obligations"))
			r.CacheFor = drawDuration(t)
			r.NextChange = drawTime(t)
			r.IgnoredSignals = wire.SignalSet(rapid.Uint8Range(0, 7).Draw(t, "ignored"))
			if rapid.Bool().Draw(t, "rare") {
				r.SetRare().AllowedVendors = rapid.SliceOf(rapid.Uint32()).Draw(t, "vendors")
				r.SetRare().MayAskFrom = drawTime(t)
			}
		}
		all = append(all, r)
	}
	return all
}

func considered(t *rapid.T) wire.Considered {
	if rapid.Bool().Draw(t, "considered") {
		return wire.Considered{}
	}
	return wire.Considered{
		AlsoKnownAs: rapid.Uint32().Draw(t, "ids"), TCString: rapid.Bool().Draw(t, "tc"),
		GPP: rapid.Bool().Draw(t, "gpp"), GPC: rapid.Bool().Draw(t, "gpc"),
		Vendors: rapid.Uint32Range(0, 2).Draw(t, "vendors"),
	}
}

func fault(t *rapid.T) *statuspb.Status {
	detail, err := anypb.New(&errdetails.ErrorInfo{Reason: "NOT_READY"})
	if err != nil {
		t.Fatal(err)
	}
	return &statuspb.Status{Code: 5, Message: drawText(t), Details: []*anypb.Any{detail}}
}

func drawText(t *rapid.T) string {
	return rapid.OneOf(rapid.Just("newsletter/email"), rapid.String()).Draw(t, "text")
}

// drawDuration returns a duration whose seconds have 0, 3, 6 or 9 decimal places.
func drawDuration(t *rapid.T) time.Duration {
	unit := rapid.SampledFrom([]time.Duration{1, 1e3, 1e6, 1e9}).Draw(t, "unit")
	return unit * time.Duration(rapid.Int64Range(0, 1e9).Draw(t, "units"))
}

func drawTime(t *rapid.T) time.Time {
	if rapid.Bool().Draw(t, "no time") {
		return time.Time{}
	}
	return time.Unix(rapid.Int64Range(0, 1e10).Draw(t, "seconds"), 0).Add(drawDuration(t) % 1e9)
}

// TestMarshalKnowsEveryField sets every response field by reflection, so new fields are covered
// automatically.
func TestMarshalKnowsEveryField(t *testing.T) {
	for _, tt := range []struct {
		message proto.Message
		reply   any
	}{
		{new(consentv1.CheckResponse), new(wire.Reply)},
		{new(consentv1.BatchCheckResponse), new(wire.BatchReply)},
		{new(consentv1.CheckSegmentResponse), new(consentv1.CheckSegmentResponse)},
	} {
		fill(tt.message.ProtoReflect())
		encoded, err := proto.Marshal(tt.message)
		if err == nil {
			err = wire.NewCodec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(encoded)}, tt.reply)
		}
		if err != nil {
			t.Fatal(err)
		}
		if diff := differenceOf(t, tt.reply, tt.message); diff != "" {
			t.Errorf("Marshal() mismatch (-protojson +got):\n%s", diff)
		}
	}
}

// fill sets every field of m to a non-default value. It skips Status fields, which a successful
// result doesn't have.
func fill(m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		value := m.NewField(field)
		switch {
		case field.Message() != nil && field.Message().Name() == "Status":
			continue
		case field.IsList() && field.Message() != nil:
			fill(value.List().AppendMutable().Message())
		case field.IsList():
			value.List().Append(one(field))
		case field.Message() != nil:
			fill(value.Message())
		default:
			value = one(field)
		}
		m.Set(field, value)
	}
}

func one(field protoreflect.FieldDescriptor) protoreflect.Value {
	switch field.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.StringKind:
		if field.Name() == "ignored_signals" {
			return protoreflect.ValueOfString("gpc")
		}
		return protoreflect.ValueOfString("a")
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte{0xff})
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(1)
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(1)
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(1)
	default:
		return protoreflect.ValueOfUint32(1)
	}
}

// TestIsPlain tries every byte at every position, with and without overlapping words.
func TestIsPlain(t *testing.T) {
	for length := 8; length <= 25; length++ {
		for position := range length {
			text := []byte(strings.Repeat(" ", length))
			for value := range 256 {
				text[position] = byte(value)
				want := value >= ' ' && value < 0x80 && value != '\\'
				if got := isPlain(string(text)); got != want {
					t.Fatalf("isPlain(%q) = %t, want %t", text, got, want)
				}
			}
		}
	}
}
