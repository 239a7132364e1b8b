package checkcount

import (
	"context"
	"errors"
	"io"
	"sync"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const (
	check       = consentv1.PermissionService_Check_FullMethodName
	streamCheck = consentv1.PermissionService_StreamCheck_FullMethodName
)

// singles returns the nonzero counts of direct single checks, keyed by error reason or "answered".
func singles(c *Counter) map[string]int64 {
	s := &c.direct[callCheck]
	counts := map[string]int64{}
	if n := s.answered.sum(); n != 0 {
		counts["answered"] = n
	}
	for reason, count := range s.unanswered.Range {
		if n := count.(*stripedCount).sum(); n != 0 {
			counts[reason.(string)] = n
		}
	}
	return counts
}

func questions(n int) *wire.Questions {
	return &wire.Questions{List: make([]wire.StreamQuestion, n)}
}

func answers(n int) *wire.Answers { return &wire.Answers{List: make([]wire.Answer, n)} }

func TestEndOfStream(t *testing.T) {
	for name, tt := range map[string]struct {
		run  func(*Stream)
		want map[string]int64
	}{
		"idle and cancelled": {func(s *Stream) {
			s.Received(nil, context.Canceled)
			s.End(context.Canceled)
		}, map[string]int64{}},
		"idle and drained": {func(s *Stream) { s.End(rpcerror.ErrDraining) }, map[string]int64{}},
		"token expires after all answers": {func(s *Stream) {
			s.Received(questions(2), nil)
			s.Sent(answers(2), nil)
			s.End(apierrors.ErrUnauthenticated)
		}, map[string]int64{"answered": 2}},
		"response isn't sent": {func(s *Stream) {
			s.Received(questions(3), nil)
			s.Sent(answers(1), nil)
			s.Sent(answers(2), io.ErrClosedPipe)
			s.End(context.Canceled)
		}, map[string]int64{"answered": 1, "CANCELLED": 2}},
		"handler outlives a drain": {func(s *Stream) {
			s.Received(questions(2), nil)
			s.End(rpcerror.ErrDraining)
			s.Sent(answers(2), nil)
			s.Received(questions(1), nil)
		}, map[string]int64{"NOT_READY": 3}},
	} {
		t.Run(name, func(t *testing.T) {
			c := New()
			tt.run(c.Stream(t.Context(), streamCheck))
			if diff := cmp.Diff(tt.want, singles(c)); diff != "" {
				t.Errorf("check counts mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// TestUnknownReasonsShareALabel checks that an unknown error reason from a newer replica is counted
// as OTHER.
func TestUnknownReasonsShareALabel(t *testing.T) {
	newer, err := status.New(codes.Unavailable, "later").WithDetails(
		&errdetails.ErrorInfo{Domain: apierrors.Domain, Reason: "LATER"})
	if err != nil {
		t.Fatal(err)
	}

	c := New()
	c.Unary(t.Context(), check, new(wire.Question), nil, newer.Err())
	if diff := cmp.Diff(map[string]int64{"OTHER": 1}, singles(c)); diff != "" {
		t.Errorf("check counts mismatch (-want +got):\n%s", diff)
	}
}

// TestOutcomes pins which error reasons count against the error budget.
func TestOutcomes(t *testing.T) {
	for outcome, reasons := range map[string][]string{
		"failed": {
			"STALE", "NOT_READY", "NO_LEADER", "OVERLOADED", "DEADLINE_EXCEEDED", "CANCELLED",
			"INTERNAL", "UPGRADE_REPLICAS", "OTHER",
		},
		"rejected": {
			"UNKNOWN_PERMISSION", "UNKNOWN_TENANT", "UNAUTHENTICATED", "PERMISSION_DENIED",
			"FOREIGN_SITE", "INVALID_ARGUMENT", "MESSAGE_TOO_LARGE", "EPOCH_CHANGED",
			"PAST_UNKNOWN", "NOT_JSON", "SUBJECT_MISSING",
		},
	} {
		for _, reason := range reasons {
			if got := outcomeOf(reason); got != outcome {
				t.Errorf("outcomeOf(%s) = %s, want %s", reason, got, outcome)
			}
		}
	}
}

func TestConcurrentChecksAddUp(t *testing.T) {
	c := New()
	stream := c.Stream(t.Context(), streamCheck)
	var all sync.WaitGroup
	for range 100 {
		all.Go(func() {
			c.Unary(t.Context(), check, new(wire.Question), new(wire.Reply), nil)
			c.Unary(t.Context(), check, new(wire.Question), nil, consent.ErrNoLeader)
			c.Rejected(t.Context(), check, errors.New("undecodable"))
			stream.Received(questions(2), nil)
			stream.Sent(answers(1), nil)
		})
	}
	all.Wait()
	stream.End(nil)

	want := map[string]int64{
		"answered": 200, "NO_LEADER": 100, "INVALID_ARGUMENT": 100, "CANCELLED": 100,
	}
	if diff := cmp.Diff(want, singles(c)); diff != "" {
		t.Errorf("check counts mismatch (-want +got):\n%s", diff)
	}
}

// answeredChecks returns functions that each count one answered check, using typical call metadata.
func answeredChecks(ctx context.Context) map[string]func() {
	ctx = metadata.NewIncomingContext(ctx, metadata.Pairs(
		":authority", "localhost", "content-type", "application/grpc", "user-agent", "grpc-go"))
	c := New()
	question, reply := new(wire.Question), &wire.Reply{Results: make([]wire.Result, 1)}
	consistent := &wire.Question{Consistency: new(consentv1.Consistency)}
	stream, asked, answered := c.Stream(ctx, streamCheck), questions(1), answers(1)

	return map[string]func(){
		"unary":                    func() { c.Unary(ctx, check, question, reply, nil) },
		"unary with a consistency": func() { c.Unary(ctx, check, consistent, reply, nil) },
		"stream": func() {
			stream.Received(asked, nil)
			stream.Sent(answered, nil)
		},
	}
}

func TestAnsweredCheckAllocatesNothing(t *testing.T) {
	for name, count := range answeredChecks(t.Context()) {
		if n := testing.AllocsPerRun(100, count); n != 0 {
			t.Errorf("%s: got %v allocations, want 0", name, n)
		}
	}
}

func BenchmarkAnsweredCheck(b *testing.B) {
	for name, count := range answeredChecks(b.Context()) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				count()
			}
		})
	}
}
