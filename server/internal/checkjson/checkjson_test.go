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

// clientQuestions are what the packages in clients send: Python escapes letters beyond ASCII, PHP
// slashes too, and JavaScript nothing.
var clientQuestions = []string{
	`{"subject": "anna@example.org", "permissions": ["newsletter/email"], "also_known_as": [],` +
		` "signals": {}, "similar_goods": false, "tenant": "", "consistency": {"at_least": ""}}`,
	`{"subject": "j\u00fcrgen \ud83d\ude00", "permissions": ["a", "b"], "also_known_as": ["c"],` +
		` "signals": {"tc_string": "CQ", "gpp": "D", "gpp_sid": [2, 7], "gpc": true,` +
		` "vendors": [1, 755]}, "similar_goods": true, "tenant": "shop",` +
		` "consistency": {"fully_consistent": true}}`,
	`{"subject":"jürgen","permissions":["newsletter\/email"],"also_known_as":[],"signals":{},` +
		`"similar_goods":false,"tenant":"","consistency":{"at_least":"1.2"}}`,
}

const batch = `{"questions": [{"subject": "a", "permissions": ["p"], "similar_goods": true,
	"also_known_as": ["b"], "signals": {"gpc": true}, "subject_type": "SUBJECT_TYPE_CONSUMER"},
	{"subject": "c"}], "permissions": ["q"], "subject_type": "SUBJECT_TYPE_BUSINESS",
	"similar_goods": true, "tenant": "t", "consistency": {"minimize_latency": true}}`

// streamLines are messages of a stream that Read knows.
var streamLines = []string{
	`{}`, `{"correlation_id": 0}`, `{"check": {}, "also": []}`,
	`{"correlation_id": "18446744073709551615", "check": ` + clientQuestions[0] + "}\n",
	`{"also": [{"check": ` + clientQuestions[1] + `, "correlation_id": "2"}, {}],` +
		` "correlation_id": 9007199254740993, "check": ` + clientQuestions[2] + `}`,
	`{"also": [` + strings.Repeat(`{"check": {"subject": "a"}}, `, 64) + `{}]}`,
}

// unusualStreamLines are left to protojson.
var unusualStreamLines = []string{
	`{"correlation_id": 1, "correlation_id": 1}`, `{"check": {}, "check": {}}`,
	`{"also": [], "also": []}`, `{"also": [{"check": {}, "check": {}}]}`,
	`{"also": [{"also": [{}]}]}`, `{"also": [null]}`, `{"check": null}`, `{"correlationId": 1}`,
	`{"correlation_id": 18446744073709551616}`, `{"correlation_id": -1}`,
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
			t.Errorf("not read: %s", text)
		}
	}
	if !Read(batch, new(wire.BatchQuestions)) {
		t.Error("the batch isn't read")
	}
}

// TestReadStepsAside: protojson reads, or refuses, what is unusual.
func TestReadStepsAside(t *testing.T) {
	for _, text := range []string{
		``, `null`, `[]`, `{`, `{}}`, `{} {}`, `{"subject": "a",}`, `{"subject": null}`,
		`{"subject" "a"}`, `{"subject": "a", "subject": "a"}`, `{"Subject": "a"}`,
		`{"alsoKnownAs": []}`, `{"unknown": 1}`, `{"subject": "\ud83d"}`, `{"subject": "\x"}`,
		"{\"subject\": \"\n\"}", "{\"subject\": \"\xff\"}",
		`{"subject": "a`, `{"subject": "a\`, `{"permissions": ["a",]}`, `{"permissions": "a"}`,
		`{"similar_goods": 1}`, `{"similar_goods": truetrue}`, `{"subject_type": 1}`,
		`{"subject_type": "CONSUMER"}`, `{"signals": {"vendors": [01]}}`,
		`{"signals": {"vendors": [-1]}}`,
		`{"signals": {"vendors": [1.0]}}`, `{"signals": {"vendors": [4294967296]}}`,
		`{"signals": {"vendors": ["1"]}}`, `{"signals": {"vendors": [,]}}`, `{"questions": []}`,
		`{"consistency": {"at_least": "", "fully_consistent": true}}`,
	} {
		if Read(text, new(wire.Question)) {
			t.Errorf("read: %s", text)
		}
	}
}

// FuzzRead compares with protojson: each question that Read reads is the same one there. It also
// requires that JSON isn't shorter than gRPC's encoding, because the limits are those of gRPC.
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
		t.Fatalf("protojson refuses %q: %v", text, err)
	}
	encoded, err := proto.Marshal(message)
	if err != nil || len(encoded) > len(text) {
		t.Fatalf("%q has %d bytes in gRPC, and the error %v", text, len(encoded), err)
	}
	err = wire.NewCodec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(encoded)}, want)
	if err != nil {
		t.Fatal(err)
	}
	diff := cmp.Diff(want, got, protocmp.Transform(), cmpopts.EquateEmpty(),
		cmpopts.IgnoreUnexported(wire.Question{}, wire.Questions{}, wire.BatchQuestions{}))
	if diff != "" {
		t.Errorf("%q is read differently (-protojson):\n%s", text, diff)
	}
}

func TestMarshal(t *testing.T) { testrapid.Check(t, compareReplies) }

// compareReplies compares a reply with the JSON of the message that gRPC's encoding has.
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
	if written != 2 { // by gRPC's codec, and here
		t.Errorf("the memory of the batch was released %d times", written)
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
		t.Errorf("the JSON differs (-protojson):\n%s", diff)
	}
}

// differenceOf compares the JSON of a reply with that of the generated message.
func differenceOf(t rapid.TB, reply any, message proto.Message) string {
	want, err := Options.Marshal(message)
	got, gotErr := Marshal(reply)
	if err != nil || gotErr != nil {
		t.Fatal(err, gotErr)
	}
	return cmp.Diff(compacted(t, want), compacted(t, got))
}

// compacted removes the spaces, which protojson adds at random.
func compacted(t rapid.TB, text []byte) string {
	var b bytes.Buffer
	if err := json.Compact(&b, text); err != nil {
		t.Fatalf("%v: %s", err, text)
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

// drawDuration returns a duration with 0, 3, 6 or 9 digits after the point.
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

// TestMarshalKnowsEveryField fills in every field of the replies, also those of later versions.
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
			t.Errorf("the JSON differs (-protojson):\n%s", diff)
		}
	}
}

// fill sets each field of a message to a value other than its default. An answer has no status.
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
