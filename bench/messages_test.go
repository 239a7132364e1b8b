package bench_test

import (
	"context"
	"errors"
	"io"
	"runtime"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/consentd/consentd/bench/internal/empty"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// These constants are the numbers of subjects per message. The segment chunk is small, to limit the
// share of background work.
const (
	streamed = 64
	batched  = 100
	chunked  = 1000
)

// BenchmarkMany measures the allocations and latency of multi-subject messages. The baseline
// handler decodes the same messages and looks up each subject in a Go map. The client verifies the
// decisions once, and then sends pre-encoded bytes. Both servers run throughout, so the replica's
// background work affects both results.
func BenchmarkMany(b *testing.B) {
	sides := []struct {
		name string
		service
	}{{"map", startHandler(b, "memory", newMapHandler())}, {"check", startReplica(b, "memory")}}
	for _, way := range []struct {
		name string
		open func(*testing.B, service) (exchange func() error)
	}{{"stream", openManyStream}, {"batch", openManyBatch}, {"segment", openManySegment}} {
		for _, s := range sides {
			b.Run(way.name+"/"+s.name, func(b *testing.B) {
				reportExchanges(b, way.open(b, s.service))
			})
		}
	}
}

// reportExchanges sends messages one after the other. It reports fractional allocations, which
// allocs/op rounds.
func reportExchanges(b *testing.B, exchange func() error) {
	b.Helper()
	if err := exchange(); err != nil {
		b.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	b.ResetTimer()
	for range b.N {
		if err := exchange(); err != nil {
			b.Fatal(err)
		}
	}
	b.StopTimer()
	runtime.ReadMemStats(&after)
	b.ReportMetric(float64(after.Mallocs-before.Mallocs)/float64(b.N), "allocs/check")
	b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/float64(b.N), "B/check")
}

// openManyStream opens a stream, and returns a function that sends 64 checks in one message.
func openManyStream(b *testing.B, s service) func() error {
	b.Helper()
	question := &consentv1.StreamCheckRequest{}
	for n := range streamed {
		one := &consentv1.StreamCheckRequest{
			CorrelationId: uint64(n + 1),
			Check: &consentv1.CheckRequest{
				Subject: s.ids[n], Permissions: []string{permission},
			},
		}
		if n == 0 {
			question = one
		} else {
			question.Also = append(question.Also, one)
		}
	}
	stream := s.openRaw(b, consentv1.PermissionService_StreamCheck_FullMethodName, countingCodec{})
	text := encoded(b, question)
	return func() error {
		if err := stream.SendMsg(text); err != nil {
			return err
		}
		for answers := 0; answers < streamed; {
			if err := stream.RecvMsg(&answers); err != nil {
				return err
			}
		}
		return nil
	}
}

// countingCodec counts the check responses in a stream message.
type countingCodec struct{ rawCodec }

func (countingCodec) Unmarshal(data mem.BufferSlice, v any) error {
	const check, also = 2, 4
	answers := v.(*int)
	for text := data.Materialize(); len(text) > 0; {
		number, kind, tag := protowire.ConsumeTag(text)
		if tag < 0 {
			return protowire.ParseError(tag)
		}
		value := protowire.ConsumeFieldValue(number, kind, text[tag:])
		if value < 0 {
			return protowire.ParseError(value)
		}
		if number == check || number == also {
			*answers++
		}
		text = text[tag+value:]
	}
	return nil
}

func openManyBatch(b *testing.B, s service) func() error {
	b.Helper()
	question, allowed := &consentv1.BatchCheckRequest{Permissions: []string{permission}}, 0
	for _, id := range s.ids[:batched] {
		question.Questions = append(question.Questions, &consentv1.CheckQuestion{Subject: id})
	}
	reply, err := s.client.BatchCheck(b.Context(), question)
	if err != nil {
		b.Fatal(err)
	}
	for _, item := range reply.GetItems() {
		if item.GetResults()[0].GetAnswer().GetDecision() == consentv1.Decision_DECISION_ALLOW {
			allowed++
		}
	}
	if want := allowedOf(s.ids[:batched]); allowed != want {
		b.Fatalf("BatchCheck() allowed %d subjects, want %d", allowed, want)
	}
	text := encoded(b, question)
	return func() error {
		return s.conn.Invoke(
			context.Background(), consentv1.PermissionService_BatchCheck_FullMethodName, text, nil,
			grpc.ForceCodecV2(rawCodec{}),
		)
	}
}

func openManySegment(b *testing.B, s service) func() error {
	b.Helper()
	return openSegment(b, s, consentv1.SegmentForm_SEGMENT_FORM_BITS)
}

func openSegment(b *testing.B, s service, form consentv1.SegmentForm) func() error {
	b.Helper()
	segment := &consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Segment{
		Segment: &consentv1.Segment{Permission: permission, Form: form},
	}}
	list := &consentv1.SubjectList{}
	for _, id := range s.ids[:chunked] {
		list.Packed = append(list.Packed, id...)
		list.Lengths = append(list.Lengths, uint32(len(id)))
	}
	chunk := &consentv1.CheckSegmentRequest{
		Message: &consentv1.CheckSegmentRequest_Subjects{Subjects: list},
	}
	if form == consentv1.SegmentForm_SEGMENT_FORM_BITS {
		verifySegment(b, s, segment, chunk)
	}
	stream, text := s.openRaw(
		b, consentv1.PermissionService_CheckSegment_FullMethodName, rawCodec{},
	), encoded(b, chunk)
	if err := stream.SendMsg(encoded(b, segment)); err != nil {
		b.Fatal(err)
	}
	return func() error {
		if err := stream.SendMsg(text); err != nil {
			return err
		}
		return stream.RecvMsg(nil)
	}
}

// verifySegment sends one chunk and verifies the number of allowed subjects.
func verifySegment(b *testing.B, s service, segment, chunk *consentv1.CheckSegmentRequest) {
	b.Helper()
	stream, err := s.client.CheckSegment(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	for _, message := range []*consentv1.CheckSegmentRequest{segment, chunk} {
		if err := stream.Send(message); err != nil {
			b.Fatal(err)
		}
	}
	reply, err := stream.Recv()
	if err != nil {
		b.Fatal(err)
	}
	allowed := 0
	for n := range chunked {
		allowed += int(reply.GetAnswers()[n/8] >> (n % 8) & 1)
	}
	if want := allowedOf(s.ids[:chunked]); allowed != want {
		b.Fatalf("CheckSegment() allowed %d subjects, want %d", allowed, want)
	}
}

// allowedOf returns the number of allowed subjects.
func allowedOf(ids []string) (allowed int) {
	known := newMapHandler().allowed
	for _, id := range ids {
		if known[id] {
			allowed++
		}
	}
	return allowed
}

// openRaw opens a stream on which the client sends prepared bytes.
func (s service) openRaw(b *testing.B, method string, codec encoding.CodecV2) grpc.ClientStream {
	b.Helper()
	stream, err := s.conn.NewStream(
		b.Context(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method,
		grpc.ForceCodecV2(codec),
	)
	if err != nil {
		b.Fatal(err)
	}
	return stream
}

func encoded(b *testing.B, message proto.Message) []byte {
	b.Helper()
	text, err := proto.Marshal(message)
	if err != nil {
		b.Fatal(err)
	}
	return text
}

// mapHandler answers from a Go map, without evaluating a policy.
type mapHandler struct {
	empty.Handler
	allowed map[string]bool
	items   map[bool]*consentv1.BatchCheckItem
}

func newMapHandler() mapHandler {
	h := mapHandler{
		Handler: empty.NewHandler(), allowed: make(map[string]bool, subjects),
		items: map[bool]*consentv1.BatchCheckItem{},
	}
	for n := range subjects {
		h.allowed[subjectID(n)] = n%2 == 0
	}
	for allowed, decision := range map[bool]consentv1.Decision{
		true: consentv1.Decision_DECISION_ALLOW, false: consentv1.Decision_DECISION_DENY,
	} {
		results := proto.CloneOf(h.Reply).GetResults()
		answer := results[0].GetAnswer()
		answer.Allowed, answer.Decision = allowed, decision
		h.items[allowed] = &consentv1.BatchCheckItem{Results: results}
	}
	return h
}

func (h mapHandler) BatchCheck(
	_ context.Context, question *consentv1.BatchCheckRequest,
) (*consentv1.BatchCheckResponse, error) {
	reply := &consentv1.BatchCheckResponse{
		Items:    make([]*consentv1.BatchCheckItem, len(question.GetQuestions())),
		Revision: h.Reply.GetRevision(), PolicyVersion: 1,
	}
	for i, q := range question.GetQuestions() {
		reply.Items[i] = h.items[h.allowed[q.GetSubject()]]
	}
	return reply, nil
}

func (h mapHandler) CheckSegment(stream consentv1.PermissionService_CheckSegmentServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	for {
		question, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		list := question.GetSubjects()
		answers, at := make([]byte, (len(list.GetLengths())+7)/8), uint32(0)
		for n, length := range list.GetLengths() {
			if h.allowed[string(list.GetPacked()[at:at+length])] {
				answers[n/8] |= 1 << (n % 8)
			}
			at += length
		}
		subjects := uint32(len(list.GetLengths()))
		reply := &consentv1.CheckSegmentResponse{Answers: answers, Subjects: subjects}
		if err := stream.Send(reply); err != nil {
			return err
		}
	}
}
