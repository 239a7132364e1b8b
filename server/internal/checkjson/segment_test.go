package checkjson

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"
)

// clientChunks are segment request lines as sent by the Python, JavaScript and PHP clients.
var clientChunks = []string{
	`{"segment": {"permission": "news/email", "similar_goods": false, "form": ` +
		`"SEGMENT_FORM_REASONS", "tenant": "", "consistency": {"fully_consistent": true}}}` + "\n",
	`{"segment":{"permission":"news\/email","similar_goods":true,"form":"SEGMENT_FORM_ALLOWED",` +
		`"tenant":"shop","consistency":{"at_least":"AQ"}}}`,
	`{"subjects": {"ids": ["anna@example.org", "", "j\u00fcrgen \ud83d\ude00"]}}`,
	`{"subjects":{"ids":["jürgen","a\/b","\"c\\"]}}` + "\r\n",
}

// unusualChunks fall back to protojson, which rejects most of them.
var unusualChunks = []string{
	`{}`, `{"segment": null}`, `{"subjects": null}`, `{"subjects": {}}`,
	`{"subjects": {"ids": []}}`, `{"subjects": {"ids": ["a", 1]}}`, `{"subjects": {"ids": [null]}}`,
	`{"subjects": {"ids": ["a"], "ids": ["b"]}}`, `{"subjects": {"ids": ["a"], "packed": "Yg=="}}`,
	`{"subjects": {"ids": ["a"]}, "subjects": {"ids": ["b"]}}`, `{"subjects": {"ids": ["a"`,
	`{"segment": {}, "subjects": {"ids": ["a"]}}`, `{"subjects": {"ids": ["a"]}, "segment": {}}`,
	`{"subjects": {"ids": ["\ud83d"]}}`, `{"segment": {"form": "allowed"}}`,
	`{"segment": {"form": 3}}`, `{"segment": {"similarGoods": true}}`, `{"segment": {"vendor": 1}}`,
	// Each id is half of a UTF-8 sequence, so the packed ids would be valid UTF-8.
	"{\"subjects\": {\"ids\": [\"\xc3\", \"\xbc\"]}}",
}

func TestReadKnowsTheChunksOfClients(t *testing.T) {
	for _, text := range clientChunks {
		if !compareChunk(t, text) {
			t.Errorf("Read(%s) = false, want true", text)
		}
	}
}

func TestReadLeavesUnusualChunks(t *testing.T) {
	for _, text := range unusualChunks {
		if Read(text, new(wire.Chunk)) {
			t.Errorf("Read(%s) = true, want false", text)
		}
	}
}

// TestReadKnowsEveryFieldOfASegment sets every Segment field by reflection, so new fields are
// covered automatically.
func TestReadKnowsEveryFieldOfASegment(t *testing.T) {
	segment := new(consentv1.Segment)
	fill(segment.ProtoReflect())
	if text := `{"segment": ` + Options.Format(segment) + `}`; !compareChunk(t, text) {
		t.Errorf("Read(%s) = false, want true", text)
	}
}

// TestReadChunk compares Read with protojson on valid lines and on random mutations of them.
func TestReadChunk(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		ids := rapid.SliceOfN(rapid.String(), 1, 8).Draw(t, "ids")
		list, err := json.Marshal(ids)
		if err != nil {
			t.Fatal(err)
		}
		line := `{"subjects": {"ids": ` + string(list) + `}}`

		// A string with both U+FFFD and an escape sequence falls back to protojson. See unescape.
		if !compareChunk(t, line) && !strings.ContainsRune(line, '\ufffd') {
			t.Errorf("Read(%s) = false, want true", line)
		}

		text := rapid.SampledFrom(append([]string{line}, clientChunks...)).Draw(t, "text")
		for range 20 {
			from := rapid.IntRange(0, len(text)).Draw(t, "from")
			to := rapid.IntRange(from, min(from+3, len(text))).Draw(t, "to")
			insert := rapid.StringMatching(`[][{}",:\\ u0\n]{0,3}`).Draw(t, "insert")
			compareChunk(t, text[:from]+insert+text[to:])
		}
	})
}

// FuzzReadChunk checks that Read either agrees with protojson or returns false.
func FuzzReadChunk(f *testing.F) {
	for _, text := range slices.Concat(clientChunks, unusualChunks) {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) { compareChunk(t, text) })
}

// compareChunk reports whether Read accepts text. If so, it checks the result against protojson.
func compareChunk(t rapid.TB, text string) bool {
	t.Helper()

	// The handler reuses its chunk, so Read must clear the previous message's fields.
	chunk := &wire.Chunk{
		Packed: "a", Lengths: []uint32{1}, Other: new(consentv1.CheckSegmentRequest),
	}
	if !Read(text, chunk) {
		return false
	}

	want := new(consentv1.CheckSegmentRequest)
	if err := protojson.Unmarshal([]byte(text), want); err != nil {
		t.Fatalf("Read accepted %q, but protojson.Unmarshal failed: %v", text, err)
	}
	if list := want.GetSubjects(); list != nil {
		for _, id := range list.GetIds() {
			list.Packed = append(list.Packed, id...)
			list.Lengths = append(list.Lengths, uint32(len(id)))
		}
		list.Ids = nil
	}

	got := chunk.Message()
	if !proto.Equal(want, got) {
		diff := cmp.Diff(want, got, protocmp.Transform())
		t.Errorf("Read(%q) mismatch (-protojson +got):\n%s", text, diff)
	}
	if size := proto.Size(got); size > len(text) {
		t.Errorf("proto.Size(%q) = %d, want at most the JSON size of %d", text, size, len(text))
	}
	return true
}

// TestMarshalSegment checks that Marshal matches protojson, including in rejecting invalid
// timestamps and durations.
func TestMarshalSegment(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		reply := drawSegmentReply(t)
		if _, err := Options.Marshal(reply); err != nil {
			if text, err := Marshal(reply); err == nil {
				t.Errorf("Marshal(invalid response) = %s, want an error", text)
			}
			return
		}
		if diff := differenceOf(t, reply, reply); diff != "" {
			t.Errorf("Marshal() mismatch (-protojson +got):\n%s", diff)
		}
	})
}

func drawSegmentReply(t *rapid.T) *consentv1.CheckSegmentResponse {
	numbers := rapid.SliceOf(rapid.Uint32())
	reply := &consentv1.CheckSegmentResponse{
		Answers:          rapid.SliceOf(rapid.Byte()).Draw(t, "answers"),
		Subjects:         rapid.Uint32().Draw(t, "subjects"),
		Unusable:         numbers.Draw(t, "unusable"),
		Revision:         drawText(t),
		PolicyVersion:    rapid.Int64().Draw(t, "version"),
		Age:              drawAnyDuration(t),
		CacheFor:         drawAnyDuration(t),
		Allowed:          numbers.Draw(t, "allowed"),
		Buckets:          numbers.Draw(t, "buckets"),
		StalenessBoundMs: rapid.Uint32().Draw(t, "bound"),
	}
	if since := drawAnyDuration(t); since != nil {
		reply.NextChange = &timestamppb.Timestamp{Seconds: since.Seconds, Nanos: since.Nanos}
	}

	for _, n := range rapid.SliceOfN(rapid.Int32Range(0, 80), 0, 3).Draw(t, "enums") {
		reply.Obligations = append(reply.Obligations, consentv1.Obligation(n%5))
		reply.Counts = append(reply.Counts, &consentv1.ReasonCount{
			Reason: consentv1.Reason(n), Count: rapid.Int64().Draw(t, "count"),
		})
	}
	return reply
}

// drawAnyDuration returns nil, a typical duration, or an edge case (negative, huge or invalid).
func drawAnyDuration(t *rapid.T) *durationpb.Duration {
	switch rapid.IntRange(0, 5).Draw(t, "kind") {
	case 0:
		return nil
	case 1:
		return &durationpb.Duration{
			Seconds: rapid.SampledFrom([]int64{-1, 0, 1e10, math.MaxInt64}).Draw(t, "seconds"),
			Nanos:   rapid.SampledFrom([]int32{-1, 0, 1e9}).Draw(t, "nanos"),
		}
	default:
		return durationpb.New(drawDuration(t))
	}
}
