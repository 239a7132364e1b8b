//go:build vtprotobuf

package rivals

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/bench/internal/interleave"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// BenchmarkVTProtobuf compares vtprotobuf with package wire on StreamCheck messages. Client and
// server run in this process over an in-memory connection, and subjects are looked up in a map, so
// the codec accounts for more of the cost than in consentd. The vtprotobuf side reuses messages
// wherever possible and doesn't validate UTF-8.
func BenchmarkVTProtobuf(b *testing.B) {
	known := make(map[string]bool, population)
	for n, id := range ids {
		known[id] = interleave.Allowed(n)
	}
	for _, atOnce := range []int{1, 20, 64} {
		b.Run(fmt.Sprintf("questions=%d", atOnce), func(b *testing.B) {
			pairs(b, 1,
				exchange(b, atOnce, vtCodec{}, new(vtCaller), func() handler {
					return &vtHandler{known: known}
				}),
				exchange(b, atOnce, wire.NewCodec(), new(wireCaller), func() handler {
					return &wireHandler{known: known}
				}))
		})
	}
}

// caller builds requests and reads responses on the client side.
type caller interface {
	question(subjects []int) any
	reply() any
	read(allowed []bool)
}

// handler receives requests and builds responses on the server side.
type handler interface {
	question() any
	answer() any
}

// exchange starts a server and returns a Side that sends it messages sequentially on one stream.
func exchange(
	b *testing.B, atOnce int, codec encoding.CodecV2, c caller, newHandler func() handler,
) interleave.Side {
	b.Helper()
	listener := bufconn.Listen(1 << 20)
	server := grpc.NewServer(grpc.ForceServerCodecV2(codec),
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			for h := newHandler(); ; {
				if err := stream.RecvMsg(h.question()); errors.Is(err, io.EOF) {
					return nil
				} else if err != nil {
					return err
				}
				if err := stream.SendMsg(h.answer()); err != nil {
					return err
				}
			}
		}))
	go func() { _ = server.Serve(listener) }() // returns on Stop
	b.Cleanup(server.Stop)
	conn, err := grpc.NewClient("passthrough:///memory",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return listener.DialContext(ctx)
		}),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec)))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })
	both := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream, err := conn.NewStream(b.Context(), both, "/rivals.Codec/Check")
	if err != nil {
		b.Fatal(err)
	}
	return interleave.Side{AtOnce: atOnce, Ask: func(_ int, subjects []int, allowed []bool) error {
		if err := stream.SendMsg(c.question(subjects)); err != nil {
			return err
		}
		if err := stream.RecvMsg(c.reply()); err != nil {
			return err
		}
		c.read(allowed)
		return nil
	}}
}

const revision, age, cacheFor = "AQIDBAUGBwgJCgsMDQ4PEA", 20 * time.Millisecond, time.Second

var permissions = []string{interleave.Permission}

func decisionOf(allowed bool) (consentv1.Decision, consentv1.Reason) {
	if allowed {
		return consentv1.Decision_DECISION_ALLOW, consentv1.Reason_REASON_CONSENT
	}
	return consentv1.Decision_DECISION_DENY, consentv1.Reason_REASON_UNSPECIFIED
}

// The following types implement caller and handler with package wire.

type wireCaller struct {
	asked wire.Questions
	got   wire.Answers
}

func (c *wireCaller) question(subjects []int) any {
	c.asked.Reset()
	for i, n := range subjects {
		c.asked.List = append(c.asked.List, wire.StreamQuestion{
			ID: uint64(i), Check: wire.Question{Subject: ids[n], Permissions: permissions},
		})
	}
	return &c.asked
}

func (c *wireCaller) reply() any { return &c.got }

func (c *wireCaller) read(allowed []bool) {
	for i := range c.got.List {
		one := &c.got.List[i]
		allowed[one.ID] = one.Check.Results[0].Decision == consentv1.Decision_DECISION_ALLOW
	}
}

type wireHandler struct {
	known   map[string]bool
	asked   wire.Questions
	answers wire.Answers
}

func (h *wireHandler) question() any { return &h.asked }

func (h *wireHandler) answer() any {
	h.answers.Reset()
	for i := range h.asked.List {
		asked := &h.asked.List[i]
		reply := &h.answers.Add(asked.ID, 1).Check
		reply.Revision, reply.PolicyVersion, reply.Age = revision, 1, age
		result := &reply.Results[0]
		result.Permission, result.Answered = asked.Check.Permissions[0], true
		result.Decision, result.Reason = decisionOf(h.known[asked.Check.Subject])
		result.CacheFor = cacheFor
	}
	return &h.answers
}

// The following types implement caller and handler with vtprotobuf.

type vtMessage interface {
	SizeVT() int
	MarshalToSizedBufferVT(to []byte) (int, error)
	UnmarshalVTUnsafe(from []byte) error
}

type vtCodec struct{}

func (vtCodec) Name() string { return "proto" }

func (vtCodec) Marshal(v any) (mem.BufferSlice, error) {
	m, pool := v.(vtMessage), mem.DefaultBufferPool()
	buffer := pool.Get(m.SizeVT())
	_, err := m.MarshalToSizedBufferVT(*buffer)
	return mem.BufferSlice{mem.NewBuffer(buffer, pool)}, err
}

// Unmarshal copies the message, because gRPC reuses its buffers.
func (vtCodec) Unmarshal(data mem.BufferSlice, v any) error {
	return v.(vtMessage).UnmarshalVTUnsafe(data.Materialize())
}

type vtCaller struct {
	asked []*consentv1.StreamCheckRequest
	got   consentv1.StreamCheckResponse
}

func (c *vtCaller) question(subjects []int) any {
	for len(c.asked) < len(subjects) {
		c.asked = append(c.asked, &consentv1.StreamCheckRequest{
			CorrelationId: uint64(len(c.asked)),
			Check:         &consentv1.CheckRequest{Permissions: permissions},
		})
	}
	for i, n := range subjects {
		c.asked[i].Check.Subject = ids[n]
	}
	c.asked[0].Also = c.asked[1:]
	return c.asked[0]
}

func (c *vtCaller) reply() any {
	c.got.ResetVT()
	return &c.got
}

func (c *vtCaller) read(allowed []bool) {
	c.readOne(&c.got, allowed)
	for _, also := range c.got.GetAlso() {
		c.readOne(also, allowed)
	}
}

func (*vtCaller) readOne(m *consentv1.StreamCheckResponse, allowed []bool) {
	answer := m.GetCheck().GetResults()[0].GetAnswer()
	allowed[m.GetCorrelationId()] = answer.GetDecision() == consentv1.Decision_DECISION_ALLOW
}

type vtHandler struct {
	known   map[string]bool
	asked   consentv1.StreamCheckRequest
	answers []*consentv1.StreamCheckResponse
}

func (h *vtHandler) question() any {
	h.asked.ResetVT()
	return &h.asked
}

func (h *vtHandler) answer() any {
	h.answerOne(0, &h.asked)
	for i, also := range h.asked.GetAlso() {
		h.answerOne(i+1, also)
	}
	h.answers[0].Also = h.answers[1:]
	return h.answers[0]
}

func (h *vtHandler) answerOne(i int, asked *consentv1.StreamCheckRequest) {
	if i == len(h.answers) {
		result := &consentv1.CheckResult{Result: &consentv1.CheckResult_Answer{
			Answer: &consentv1.Answer{CacheFor: new(durationpb.Duration)},
		}}
		h.answers = append(h.answers, &consentv1.StreamCheckResponse{
			Result: &consentv1.StreamCheckResponse_Check{Check: &consentv1.CheckResponse{
				Results: []*consentv1.CheckResult{result}, Age: new(durationpb.Duration),
			}},
		})
	}
	m := h.answers[i]
	m.CorrelationId = asked.GetCorrelationId()
	reply := m.GetCheck()
	reply.Revision, reply.PolicyVersion, reply.Age.Nanos = revision, 1, int32(age)
	result := reply.GetResults()[0]
	result.Permission = asked.GetCheck().GetPermissions()[0]
	answer := result.GetAnswer()
	answer.Decision, answer.Reason = decisionOf(h.known[asked.GetCheck().GetSubject()])
	answer.Allowed = answer.GetDecision() == consentv1.Decision_DECISION_ALLOW
	answer.CacheFor.Seconds = int64(cacheFor / time.Second)
}
