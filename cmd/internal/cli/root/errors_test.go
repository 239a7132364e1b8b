package root

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// failingServer returns an error for every check and write.
type failingServer struct {
	consentv1.UnimplementedPermissionServiceServer
	consentv1.UnimplementedRecordServiceServer
	err error
}

func (r failingServer) Check(
	context.Context, *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	return nil, r.err
}

func (r failingServer) WriteEvents(
	context.Context, *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, error) {
	return nil, r.err
}

func TestServerErrorFormatting(t *testing.T) {
	t.Parallel()
	violation := func(field, text string) *errdetails.BadRequest_FieldViolation {
		return &errdetails.BadRequest_FieldViolation{Field: field, Description: text}
	}
	tests := []struct {
		name string
		err  error
		code int
		want string
	}{
		{
			"unknown permission",
			clitest.StatusError(
				t, codes.NotFound, "UNKNOWN_PERMISSION", `the policy doesn't declare "a/b"`,
			),
			cli.ExitFailed,
			`consentd: the policy doesn't declare "a/b" (UNKNOWN_PERMISSION): ` +
				"'consentd policy show' lists the permissions\n",
		},
		{
			"one fault",
			clitest.StatusError(t, codes.InvalidArgument, "INVALID_ARGUMENT", "subject: too long",
				&errdetails.BadRequest{
					FieldViolations: []*errdetails.BadRequest_FieldViolation{
						violation("subject", "too long"),
					},
				}),
			cli.ExitUsage,
			"consentd: subject: too long (INVALID_ARGUMENT)\nSee 'consentd check --help'.\n",
		},
		{
			"a field of an event",
			clitest.StatusError(t, codes.InvalidArgument, "INVALID_ARGUMENT",
				"events[0].attributes.birth_date: nobody",
				&errdetails.BadRequest{FieldViolations: []*errdetails.BadRequest_FieldViolation{
					violation("events[0].attributes.birth_date", "nobody"),
					violation("events[0].occurred_at", "never")}}),
			cli.ExitUsage,
			"consentd: birth_date: nobody (INVALID_ARGUMENT)\n  occurred_at: never\nSee " +
				"'consentd check --help'.\n",
		},
		{
			"two faults",
			clitest.StatusError(t, codes.InvalidArgument, "INVALID_ARGUMENT", "subject: too long",
				&errdetails.BadRequest{FieldViolations: []*errdetails.BadRequest_FieldViolation{
					violation("subject", "too long"), violation("permissions[0]", "empty")}}),
			cli.ExitUsage,
			"consentd: subject: too long (INVALID_ARGUMENT)\n  permissions[0]: empty\nSee " +
				"'consentd check --help'.\n",
		},
		{
			"shed", clitest.StatusError(t, codes.ResourceExhausted, "OVERLOADED", "overloaded",
				&errdetails.RetryInfo{RetryDelay: durationpb.New(100 * time.Millisecond)}),
			cli.ExitFailed, "consentd: overloaded (OVERLOADED)\n  retry after 100ms\n",
		},
		{
			"no reason", clitest.StatusError(t, codes.Internal, "", "boom"), cli.ExitFailed,
			"consentd: boom (Internal)\n",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			addr := clitest.StartFake(t, func(s *grpc.Server) {
				consentv1.RegisterPermissionServiceServer(s, failingServer{err: tt.err})
			})
			got := clitest.Run(t, "check", "anna", "a/b", "--addr", addr)
			if diff := cmp.Diff(
				clitest.Result{Code: tt.code, Stderr: tt.want}, got,
				cmp.AllowUnexported(clitest.Result{}),
			); diff != "" {
				t.Errorf("command result mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// TestUnknownOutcome checks that the error for a write that may have been applied includes the
// request id for a retry.
func TestUnknownOutcome(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		err  error
		open bool
	}{
		{
			"leadership lost",
			clitest.StatusError(t, codes.Unavailable, "OUTCOME_UNKNOWN", "it isn't known"), true,
		},
		{"too slow", clitest.StatusError(t, codes.DeadlineExceeded, "DEADLINE_EXCEEDED",
			"too slow"), true},
		{"broken", clitest.StatusError(t, codes.Internal, "INTERNAL", "boom"), true},
		{"no room", clitest.StatusError(t, codes.ResourceExhausted, "STORAGE_FULL", "not written"),
			false},
		{"refused", clitest.StatusError(t, codes.InvalidArgument, "INVALID_ARGUMENT", "no"), false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if status.Code(tt.err) == codes.Unavailable {
				testlong.Skip(t) // the command retries until its timeout
			}
			addr := clitest.StartFake(t, func(s *grpc.Server) {
				consentv1.RegisterRecordServiceServer(s, failingServer{err: tt.err})
			})

			got := clitest.Run(t, "record", "withdraw", "anna", "--all", "--addr", addr,
				"--timeout", clitest.ExpiringTimeout)
			open := strings.Contains(got.Stderr, "retry the command with --request-id 0")
			if open != tt.open || got.Code == cli.ExitDone {
				t.Errorf("record withdraw = %+v, want a failure with retry hint = %t", got, tt.open)
			}
		})
	}
	if got := clitest.Run(
		t, "record", "withdraw", "anna", "--all", "--addr", "127.0.0.1:1",
	); strings.Contains(got.Stderr, "--request-id") {
		t.Errorf("stderr for an unsent write = %q, want no --request-id hint", got.Stderr)
	}
}

// hangingServer blocks every request until it is canceled.
type hangingServer struct {
	consentv1.UnimplementedPermissionServiceServer
}

func (hangingServer) Check(
	ctx context.Context, _ *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (hangingServer) CheckSegment(s consentv1.PermissionService_CheckSegmentServer) error {
	<-s.Context().Done()
	return s.Context().Err()
}

func TestTimeout(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterPermissionServiceServer(s, hangingServer{})
	})
	commands := [][]string{{"check", "anna", "a/b"}}
	if testlong.Full() { // segment retries for a minute
		commands = append(commands, []string{"segment", "a/b", "--in", "-"})
	}

	const want = "timed out after " + clitest.ExpiringTimeout
	for _, args := range commands {
		t.Run(args[0], func(t *testing.T) {
			t.Parallel()
			args = append(args, "--addr", addr, "--timeout", clitest.ExpiringTimeout)
			got := clitest.Call{Args: args, Stdin: "anna\n"}.Run(t)
			if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, want) {
				t.Errorf("consentd %v = %+v, want ExitFailed and %q", args, got, want)
			}
		})
	}
}
