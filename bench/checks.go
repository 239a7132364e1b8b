package bench

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// errNoAnswer is recorded when a response contains no result.
var errNoAnswer = errors.New("missing result in response")

// subject returns the subject id for an index chosen by keyPicker.
func (l *load) subject(n uint64) string { return string(l.appendSubject(make([]byte, 0, 32), n)) }

func (l *load) appendSubject(to []byte, n uint64) []byte {
	if n == newVisitor {
		return l.appendNewSubject(to)
	}
	return l.data.appendSubject(to, n)
}

// newCheckCaller makes unary Checks without the SDK, which would retry them.
func newCheckCaller(l *load, conn *grpc.ClientConn) callerFunc {
	const method = consentv1.PermissionService_Check_FullMethodName
	question := wire.Question{Tenant: l.o.Tenant, Permissions: []string{permission}}
	var reply wire.Reply
	return func(ctx context.Context, i uint64) outcome {
		n := l.keys.pick(i)
		question.Subject = l.subject(n)
		if err := conn.Invoke(ctx, method, &question, &reply); err != nil {
			return outcome{err: err}
		}
		return l.verify(reply.Results, n)
	}
}

// verify compares a subject's single answer with the expected answer.
func (l *load) verify(results []wire.Result, n uint64) outcome {
	switch {
	case len(results) == 1 && results[0].Status != nil:
		return outcome{err: status.ErrorProto(results[0].Status)}
	case len(results) != 1 || !results[0].Answered:
		return outcome{err: errNoAnswer}
	}
	expected := consentv1.Decision_DECISION_DENY
	if l.data.allows(n) {
		expected = consentv1.Decision_DECISION_ALLOW
	}
	return answered(results[0].Decision == expected)
}

// answered returns the outcome of a single-result request.
func answered(isRight bool) outcome {
	if isRight {
		return outcome{units: 1, checked: 1}
	}
	return outcome{units: 1, checked: 1, wrong: 1}
}

// newSDKCaller sends checks through the Go SDK, as an application would. The SDK retries when that
// is safe, which hides some errors from the report.
func newSDKCaller(l *load, _ *grpc.ClientConn) callerFunc {
	check := l.sdkCheck()
	return func(ctx context.Context, i uint64) outcome {
		n := l.keys.pick(i)
		question := client.Question{Subject: l.subject(n), Permission: permission}
		answer, err := check(ctx, question)
		if err != nil {
			return outcome{err: err}
		}
		return answered(answer.Allowed == l.data.allows(n))
	}
}

// newBidCaller sends an ad server's checks through the Go SDK. The TC string decides the answer,
// so new visitors accept all bidders as often as the subjects of the data set do.
func newBidCaller(l *load, _ *grpc.ClientConn) callerFunc {
	check := l.sdkCheck()
	return func(ctx context.Context, i uint64) outcome {
		n := l.keys.pick(i)
		visitor := n
		if n == newVisitor {
			visitor = l.runID + l.newSubjects.Add(1)
		}
		acceptsAll := l.data.allows(visitor)

		answer, err := check(ctx, l.visitors.Question(l.subject(n), visitor, acceptsAll))
		if err != nil {
			return outcome{err: err}
		}
		return answered(l.visitors.IsRight(answer, acceptsAll))
	}
}

// newBatchCaller makes BatchCheck calls of the given size.
func newBatchCaller(size uint64) func(*load, *grpc.ClientConn) callerFunc {
	const method = consentv1.PermissionService_BatchCheck_FullMethodName
	return func(l *load, conn *grpc.ClientConn) callerFunc {
		question := &consentv1.BatchCheckRequest{
			Tenant:      l.o.Tenant,
			Permissions: []string{permission},
		}
		for range size {
			question.Questions = append(question.Questions, &consentv1.CheckQuestion{})
		}

		var reply wire.BatchReply
		return func(ctx context.Context, i uint64) outcome {
			for k := range size {
				question.Questions[k].Subject = l.subject(l.keys.pick(i*size + k))
			}

			if err := conn.Invoke(ctx, method, question, &reply); err != nil {
				return outcome{err: err}
			}
			if uint64(len(reply.Items)) != size {
				return outcome{err: errNoAnswer}
			}

			all := outcome{units: size, checked: size}
			for k := range size {
				item := &reply.Items[k]
				if item.Status != nil {
					return outcome{err: status.ErrorProto(item.Status)}
				}

				verified := l.verify(item.Results, l.keys.pick(i*size+k))
				if verified.err != nil {
					return verified
				}
				all.wrong += verified.wrong
			}
			return all
		}
	}
}

// mix combines two callerFuncs: the first handles every nth request, and the second handles the
// rest. Each request counts as one unit, and is labeled with nthKind or restKind.
func mix(n uint64, nthKind string, nth callerFunc, restKind string, rest callerFunc) callerFunc {
	return func(ctx context.Context, i uint64) outcome {
		kind, ask := restKind, rest
		if i%n == 0 {
			kind, ask = nthKind, nth
		}
		o := ask(ctx, i)

		o.kind = kind
		o.units = min(o.units, 1)
		return o
	}
}

// newCheckAndBatchCaller alternates between a check and a batch of 100.
func newCheckAndBatchCaller(l *load, conn *grpc.ClientConn) callerFunc {
	return mix(2, "check", newCheckCaller(l, conn), "batch", newBatchCaller(100)(l, conn))
}

// segmentChunk is the number of subjects per CheckSegment message.
const segmentChunk = 10_000

// newSegmentCaller makes CheckSegment calls of the given size, with packed subjects in chunks.
func newSegmentCaller(size uint64) func(*load, *grpc.ClientConn) callerFunc {
	return func(l *load, conn *grpc.ClientConn) callerFunc {
		client := consentv1.NewPermissionServiceClient(conn)
		list := &consentv1.SubjectList{}

		return func(ctx context.Context, i uint64) (all outcome) {
			stream, err := client.CheckSegment(ctx)
			if err != nil {
				return outcome{err: err}
			}

			segment := &consentv1.CheckSegmentRequest_Segment{Segment: &consentv1.Segment{
				Tenant:     l.o.Tenant,
				Permission: permission,
				Form:       consentv1.SegmentForm_SEGMENT_FORM_BITS,
			}}
			// A failed Send ends the stream, and Recv returns the reason.
			_ = stream.Send(&consentv1.CheckSegmentRequest{Message: segment})

			for from := i * size; from < (i+1)*size; from += segmentChunk {
				l.packChunk(list, from)
				subjects := &consentv1.CheckSegmentRequest_Subjects{Subjects: list}
				_ = stream.Send(&consentv1.CheckSegmentRequest{Message: subjects})

				reply, err := stream.Recv()
				if err != nil {
					all.err = err
					break
				}
				if len(reply.GetAnswers()) != segmentChunk/8 || len(reply.GetUnusable()) > 0 {
					all.err = errNoAnswer
					break
				}

				all.units += segmentChunk
				all.checked += segmentChunk
				all.wrong += l.countWrongBits(reply.GetAnswers(), from)
			}
			return all
		}
	}
}

// packChunk packs one chunk of subject ids into list, reusing its memory.
func (l *load) packChunk(list *consentv1.SubjectList, from uint64) {
	list.Packed = list.GetPacked()[:0]
	list.Lengths = list.GetLengths()[:0]

	for k := range uint64(segmentChunk) {
		before := len(list.GetPacked())
		list.Packed = l.appendSubject(list.GetPacked(), l.keys.pick(from+k))
		length := uint32(len(list.GetPacked()) - before)
		list.Lengths = append(list.GetLengths(), length)
	}
}

// countWrongBits returns the number of answers in a chunk's bitmap that contradict the data set.
func (l *load) countWrongBits(answers []byte, from uint64) (wrong uint64) {
	for k := range uint64(segmentChunk) {
		allowed := answers[k/8]>>(k%8)&1 == 1
		if allowed != l.data.allows(l.keys.pick(from+k)) {
			wrong++
		}
	}
	return wrong
}
