package wire

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"
)

// countingPacer counts its calls.
type countingPacer int

func (c *countingPacer) Pace() { *c++ }

// agreeInParts compares UnmarshalPaced with proto.Unmarshal. It also tests data next to large
// fields and inside a large nested message.
func agreeInParts(t rapid.TB, data []byte) {
	t.Helper()
	field := func(number protowire.Number, content []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), content)
	}
	unknown := field(99, make([]byte, partBytes))
	padded := slices.Concat(data, unknown, data)
	nested := field(2, padded)

	for _, data := range [][]byte{data, padded, nested, slices.Concat(nested, data, nested)} {
		for _, got := range []proto.Message{
			new(consentv1.ImportEventsRequest), new(consentv1.CheckSegmentRequest),
		} {
			want := proto.Clone(got)
			err, wantErr := UnmarshalPaced(data, got, unpaced{}), proto.Unmarshal(data, want)
			if (err == nil) != (wantErr == nil) || err == nil && !proto.Equal(got, want) {
				t.Fatalf("UnmarshalPaced(%x) into %T = %v, %v, want %v, %v",
					data, got, got, err, want, wantErr)
			}
		}
	}
}

func TestPartsOfArbitraryBytes(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		for range 10 {
			agreeInParts(t, drawFields(t, 3))
		}
	})
}

func TestLargeRequestsArePaced(t *testing.T) {
	const n = 10 * partItems
	id := strings.Repeat("a", partBytes/partItems)
	batchOf := func(questions int) proto.Message {
		return &consentv1.BatchCheckRequest{
			Questions: slices.Repeat([]*consentv1.CheckQuestion{{Subject: id}}, questions),
		}
	}
	chunk := &consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Subjects{
		Subjects: &consentv1.SubjectList{Ids: slices.Repeat([]string{id}, n)},
	}}
	row := &consentv1.ImportRow{Events: []*consentv1.Event{{Subject: id}}}
	rows := &consentv1.ImportEventsRequest{Message: &consentv1.ImportEventsRequest_Rows{
		Rows: &consentv1.ImportRows{Rows: slices.Repeat([]*consentv1.ImportRow{row}, n)},
	}}

	for _, test := range []struct {
		name        string
		request     proto.Message
		into        any
		least, most countingPacer
	}{
		{"a small batch", batchOf(partItems - 1), new(BatchQuestions), 0, 0},
		{"a large batch", batchOf(n), new(BatchQuestions), 10, 10},
		{"separate ids", chunk, new(Chunk), 10, 20},
		{"rows", rows, new(consentv1.ImportEventsRequest), 10, 20},
	} {
		data, err := proto.Marshal(test.request)
		if err != nil {
			t.Fatal(err)
		}

		var calls countingPacer
		if err := UnmarshalPaced(data, test.into, &calls); err != nil {
			t.Fatalf("UnmarshalPaced(%s): %v", test.name, err)
		}
		if calls < test.least || calls > test.most {
			t.Errorf("%s: got %d calls to Pace, want %d to %d",
				test.name, calls, test.least, test.most)
		}
	}
}

// TestLargeRepliesKeepTheirBuffers checks that encoding a response doesn't overwrite an earlier
// buffer that gRPC still holds.
func TestLargeRepliesKeepTheirBuffers(t *testing.T) {
	var calls countingPacer
	replyOf := func(permission string) *BatchReply {
		item := Item{Results: []Result{{Permission: strings.Repeat(permission, 50), Answered: true}}}
		return &BatchReply{Items: slices.Repeat([]Item{item}, 10*partItems), Pacer: &calls}
	}

	first, err := NewCodec().Marshal(replyOf("a"))
	if err != nil {
		t.Fatal(err)
	}
	defer first.Free()
	if first.Len() <= maxCopiedBytes || calls != 10 {
		t.Errorf("Marshal() produced %d bytes with %d calls to Pace, want more than %d bytes and "+
			"10 calls", first.Len(), calls, maxCopiedBytes)
	}

	before := first.Materialize()
	for range 10 {
		later, err := NewCodec().Marshal(replyOf("b"))
		if err != nil {
			t.Fatal(err)
		}
		later.Free()
	}
	if !bytes.Equal(first.Materialize(), before) {
		t.Error("a later Marshal() overwrote the first response's buffer")
	}
}
