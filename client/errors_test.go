package client

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/logtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestErrorsHaveTheSameTypesEverywhere checks that an error's type, reason and status are the same
// for streams, unary calls and the near cache.
func TestErrorsHaveTheSameTypesEverywhere(t *testing.T) {
	const missing = "missing"
	r, stale := readOnlyFixture(t, 2), readOnlyFixture(t, 1)
	stale.servers[0].state.failWith(func(context.Context) error { return consent.ErrStale })
	ways := map[string][]Option{
		"stream": nil, "unary": {WithUnaryCalls()},
		"near cache": {WithNearCache(nearBytes, defaultTenant, missing)},
	}
	past, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
	defer cancel()
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	tests := []struct {
		name   string
		ctx    context.Context
		tenant string
		stale  bool
		q      Question
		reason string
		code   codes.Code
		kind   error
	}{
		{name: "misspelt permission", q: Question{Subject: anna, Permission: "newsleter/email"},
			reason: "UNKNOWN_PERMISSION", code: codes.NotFound, kind: ErrUnknownPermission},
		{name: "swapped arguments", q: Question{Subject: newsletter, Permission: anna},
			reason: "UNKNOWN_PERMISSION", code: codes.NotFound, kind: ErrUnknownPermission},
		{name: "no permission", q: Question{Subject: anna},
			reason: "UNKNOWN_PERMISSION", code: codes.NotFound, kind: ErrUnknownPermission},
		{name: "empty subject", q: Question{Permission: newsletter},
			reason: "INVALID_ARGUMENT", code: codes.InvalidArgument, kind: ErrInvalid},
		{name: "long subject", q: Question{
			Subject: strings.Repeat("a", 257), Permission: newsletter,
		},
			reason: "INVALID_ARGUMENT", code: codes.InvalidArgument, kind: ErrInvalid},
		{name: "subject that isn't UTF-8", q: Question{
			Subject: "J\xfcrgen", Permission: newsletter,
		},
			reason: "INVALID_ARGUMENT", code: codes.InvalidArgument, kind: ErrInvalid},
		{name: "subject type", q: Question{
			Subject: anna, Permission: newsletter, SubjectType: 7,
		},
			reason: "INVALID_ARGUMENT", code: codes.InvalidArgument, kind: ErrInvalid},
		{name: "unknown tenant", tenant: missing, q: Question{
			Subject: anna, Permission: newsletter,
		},
			reason: "UNKNOWN_TENANT", code: codes.NotFound, kind: consent.ErrUnknownTenant},
		{name: "foreign revision",
			q: Question{Subject: anna, Permission: newsletter, Consistency: consent.Consistency{
				AtLeast: consent.Revision{Epoch: 99, Index: 1},
			}},
			reason: "EPOCH_CHANGED", code: codes.FailedPrecondition, kind: consent.ErrEpoch},
		{name: "stale", stale: true, q: Question{Subject: anna, Permission: newsletter},
			reason: "STALE", code: codes.Unavailable, kind: consent.ErrStale},
		{name: "deadline", ctx: past, q: Question{Subject: "late", Permission: newsletter},
			reason: "DEADLINE_EXCEEDED", code: codes.DeadlineExceeded,
			kind: context.DeadlineExceeded},
		{name: "cancelled", ctx: cancelled, q: Question{Subject: "gone", Permission: newsletter},
			reason: "CANCELLED", code: codes.Canceled, kind: context.Canceled},
	}
	for way, opts := range ways {
		c := r.dial(t, opts...)
		for _, tt := range tests {
			t.Run(tt.name+"/"+way, func(t *testing.T) {
				c, ctx := c, tt.ctx
				if tt.stale { // a tiny staleness bound makes the near cache stale too
					t.Parallel()
					c = stale.dial(t,
						append([]Option{WithoutWaiting(), WithMaxStaleness(time.Nanosecond)},
							opts...)...)
				}
				if ctx == nil {
					ctx = t.Context()
				}
				_, err := c.ForTenant(tt.tenant).Check(ctx, tt.q)
				wantError(t, err, tt.reason, tt.code, tt.kind)
			})
		}
	}
}

// wantError checks an error's reason, code, kind and details.
func wantError(t *testing.T, err error, reason string, code codes.Code, kind error) {
	t.Helper()
	var e *Error
	if !errors.As(err, &e) || e.Reason != reason || !errors.Is(err, kind) {
		t.Fatalf("got error %v (as *Error: %+v), want reason %s wrapping %v", err, e, reason, kind)
	}
	if strings.Contains(err.Error(), anna) {
		t.Errorf("error %q leaks the subject id", err)
	}
	s, ok := status.FromError(err)
	if !ok || s.Code() != code {
		t.Fatalf("status.FromError() = %v, want code %v", s, code)
	}
	infos := 0
	for _, detail := range s.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.GetReason() == reason &&
			info.GetDomain() == "consentd" {
			infos++
		}
	}
	// Deadline and cancellation errors may come from gRPC itself, without an ErrorInfo.
	if infos != 1 && code != codes.DeadlineExceeded && code != codes.Canceled {
		t.Errorf("got %d ErrorInfo details with reason %s, want 1; details: %v",
			infos, reason, s.Details())
	}
}

// TestResultsHaveTheSameErrors checks that an item in CheckAll or BatchCheck fails with the same
// error as a single Check.
func TestResultsHaveTheSameErrors(t *testing.T) {
	r := readOnlyFixture(t, 1)
	for way, opts := range map[string][]Option{
		"stream": nil, "near cache": {WithNearCache(nearBytes)},
	} {
		t.Run(way, func(t *testing.T) {
			c := r.dial(t, opts...)
			if !c.Allowed(t.Context(), anna, newsletter) { // also warms the near cache
				t.Fatal("Allowed() = false, want true")
			}
			all, err := c.CheckAll(t.Context(), Question{Subject: anna}, newsletter, "no/such")
			if err != nil {
				t.Fatal(err)
			}
			wantError(t, all[1].Err, "UNKNOWN_PERMISSION", codes.NotFound, ErrUnknownPermission)
			batch, err := c.BatchCheck(t.Context(), []Question{
				{Subject: anna, Permission: "no/such"}, {Permission: newsletter},
				{Subject: "\xff", Permission: newsletter},
			})
			if err != nil {
				t.Fatal(err)
			}
			wantError(t, batch[0].Err, "UNKNOWN_PERMISSION", codes.NotFound, ErrUnknownPermission)
			wantError(t, batch[1].Err, "INVALID_ARGUMENT", codes.InvalidArgument, ErrInvalid)
			wantError(t, batch[2].Err, "INVALID_ARGUMENT", codes.InvalidArgument, ErrInvalid)
			_, err = c.BatchCheck(t.Context(),
				[]Question{
					{Subject: anna, Permission: newsletter}, {Subject: anna, SubjectType: 9},
				})
			wantError(t, err, "INVALID_ARGUMENT", codes.InvalidArgument, ErrInvalid)
			if !strings.Contains(err.Error(), "questions[1].subject_type") {
				t.Errorf("BatchCheck() error = %q, want it to mention questions[1].subject_type",
					err)
			}
		})
	}
}

// TestMistakesAreLogged checks that Allowed logs a programming error once, not on every call, and
// never logs a subject id.
func TestMistakesAreLogged(t *testing.T) {
	r := readOnlyFixture(t, 1)
	const customer = "customer-4711" // also a valid permission name
	tests := []struct {
		name                string
		tenant              string
		subject, permission string
		want                string // empty if nothing is logged
	}{
		{"misspelt permission", "", customer, "newsleter/email", `newsleter/email`},
		{"swapped arguments", "", newsletter, anna, "pass the subject first"},
		{
			"swapped arguments with a plain id", "", newsletter, customer,
			"pass the subject first",
		},
		{"visitor without an id", "", "", newsletter, ""},
		{"unknown tenant", "brand-2", customer, newsletter, "tenant=brand-2"},
		{"denial", "", customer, newsletter, ""},
		{"permission", "", anna, newsletter, ""},
	}
	for way, opts := range map[string][]Option{
		"stream": nil, "near cache": {WithNearCache(nearBytes)},
	} {
		for _, tt := range tests {
			t.Run(tt.name+"/"+way, func(t *testing.T) {
				var log bytes.Buffer
				c := r.dial(t,
					append(opts, WithLogger(slog.New(slog.NewTextHandler(&log,
						nil))))...).ForTenant(tt.tenant)
				for range 100 {
					c.Allowed(t.Context(), tt.subject, tt.permission)
				}
				c.Close() // stops concurrent writes to the log
				lines := strings.Count(log.String(), "check failed, denying")
				if tt.want == "" && lines > 0 ||
					tt.want != "" && (lines != 1 || !strings.Contains(log.String(), tt.want)) {
					t.Errorf("got %d failure log lines, want one containing %q (none if that is "+
						"empty):\n%s", lines, tt.want, log.String())
				}
				for _, id := range []string{customer, anna} {
					if strings.Contains(log.String(), id) {
						t.Errorf("log leaks subject id %s:\n%s", id, log.String())
					}
				}
			})
		}
	}
}

// TestMistakesAreLoggedByDefault checks that the client uses slog.Default() if no logger is set.
func TestMistakesAreLoggedByDefault(t *testing.T) {
	var log bytes.Buffer
	before := slog.Default()
	defer slog.SetDefault(before)
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	readOnlyFixture(t, 1).dial(t).Allowed(t.Context(), anna, "no/such")
	if !strings.Contains(log.String(), "no/such") {
		t.Errorf("default log output = %q, want it to contain \"no/such\"", log.String())
	}
}

// TestGRPCErrorsAreExplained checks that errors generated by gRPC itself get a descriptive message.
func TestGRPCErrorsAreExplained(t *testing.T) {
	for text, err := range map[string]error{
		"context deadline exceeded": status.Error(codes.DeadlineExceeded,
			"context deadline exceeded"),
		"context deadline exceeded (stream terminated by RST_STREAM with error code: CANCEL)": status.Error(
			codes.DeadlineExceeded, "stream terminated by RST_STREAM with error code: CANCEL"),
		"so it is": statusWithReason(t, codes.DeadlineExceeded, "DEADLINE_EXCEEDED"),
	} {
		e := errorOf(err)
		if e.Error() != text {
			t.Errorf("errorOf(%v) = %q, want %q", err, e, text)
		}
		wantError(t, e, "DEADLINE_EXCEEDED", codes.DeadlineExceeded, context.DeadlineExceeded)
	}
}

// TestWritesHaveReasons checks that Write errors have the expected reason and status code.
func TestWritesHaveReasons(t *testing.T) {
	c := readOnlyFixture(t, 1).dial(t)
	past, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
	defer cancel()
	tried := withdrawal(anna)
	tried.ValidateOnly = true // a real write would continue in the background
	_, err := c.Write(past, tried)
	wantError(t, err, "DEADLINE_EXCEEDED", codes.DeadlineExceeded, context.DeadlineExceeded)
	_, err = c.Write(t.Context(), withdrawal("J\xfcrgen"))
	wantError(t, err, "INVALID_ARGUMENT", codes.InvalidArgument, ErrInvalid)
}

// statusServer answers every call with the same status.
type statusServer struct {
	consentv1.UnimplementedPermissionServiceServer
	status *status.Status
	// item makes StreamCheck return the status per request instead of closing the stream with it.
	item  bool
	asked atomic.Int64
}

func (s *statusServer) Check(
	context.Context, *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	s.asked.Add(1)
	return nil, s.status.Err()
}

func (s *statusServer) StreamCheck(
	stream grpc.BidiStreamingServer[consentv1.StreamCheckRequest, consentv1.StreamCheckResponse],
) error {
	for {
		message, err := stream.Recv()
		if err != nil || !s.item {
			return s.status.Err()
		}
		s.asked.Add(1)
		err = stream.Send(&consentv1.StreamCheckResponse{
			CorrelationId: message.GetCorrelationId(),
			Status:        s.status.Proto(),
		})
		if err != nil {
			return err
		}
	}
}

// TestEveryErrorFailsClosed checks that the client fails closed for every error reason and status
// code: Allowed returns false, and Check returns an error that works with errors.Is.
func TestEveryErrorFailsClosed(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		for _, known := range apierrors.Table {
			reason := known.Reason.String()
			s, err := status.New(codes.Code(known.Code),
				"so it is").WithDetails(&errdetails.ErrorInfo{Domain: "consentd", Reason: reason})
			if err != nil {
				t.Fatal(err)
			}
			wantDenied(t, reason, s, apierrors.For(known.Reason).Err)
		}
		for code := codes.Canceled; code <= codes.Unauthenticated; code++ {
			wantDenied(t, code.String(), status.New(code, "so says the library"), nil)
		}
	})
}

func wantDenied(t *testing.T, name string, s *status.Status, want error) {
	t.Helper()
	for _, item := range []bool{true, false} {
		server := fakeMemoryServer(t, func(g *grpc.Server) {
			consentv1.RegisterPermissionServiceServer(g, &statusServer{status: s, item: item})
		})
		for _, opts := range [][]Option{{server}, {server, WithUnaryCalls()}} {
			c := dial(t, oneAddress, opts...)
			if c.Allowed(t.Context(), anna, newsletter) {
				t.Errorf("Allowed() with server error %s = true, want false", name)
			}
			answer, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
			if err == nil || answer != (Answer{}) || want != nil && item && !errors.Is(err, want) {
				t.Errorf("%s (per-item status: %t): Check() = %+v, %v, want a zero Answer and an "+
					"error (sentinel: %v)", name, item, answer, err, want)
			}
			c.Close()
		}
	}
}

// TestExhaustedResources checks that the client distinguishes an oversized message from a proxy's
// rate limit, although both use ResourceExhausted.
func TestExhaustedResources(t *testing.T) {
	for message, want := range map[string]error{
		"grpc: received message larger than max (5000000 vs. 4194304)":       ErrTooLarge,
		"trying to send message larger than max (5000000 vs. 4194304)":       ErrTooLarge,
		"stream terminated by RST_STREAM with error code: ENHANCE_YOUR_CALM": consent.ErrOverloaded,
		"rate limit exceeded": consent.ErrOverloaded,
	} {
		err := errorOf(status.Error(codes.ResourceExhausted, message))
		if !errors.Is(err, want) {
			t.Errorf("errorOf(%q) = %v, want %v", message, err, want)
		}
		if again := apierrors.Question.After(err); again != errors.Is(want, consent.ErrOverloaded) {
			t.Errorf("error %q: retryable = %t, want %t", message, again, !again)
		}
	}
}

func TestOtherClusterOfSidecar(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		message  string
		metadata map[string]string
		want     bool
	}{
		{"reworded", map[string]string{"other_cluster": "true"}, true},
		{"health check failed: " + apierrors.OtherClusterRemedy, nil, true},
		{"stale for another reason", nil, false},
	} {
		s, err := status.New(codes.Unavailable, test.message).
			WithDetails(&errdetails.ErrorInfo{Reason: "STALE", Metadata: test.metadata})
		if err != nil {
			t.Fatal(err)
		}

		err = errorOf(s.Err())
		if got := apierrors.IsOtherCluster(err); got != test.want {
			t.Errorf("IsOtherCluster(%v) = %t, want %t", err, got, test.want)
		}
		if !errors.Is(err, consent.ErrStale) {
			t.Errorf("errorOf() = %v, want ErrStale", err)
		}
	}
}

// TestSwappedArgumentsHideID passes an id as the permission to every method that takes both.
func TestSwappedArgumentsHideID(t *testing.T) {
	r := newFixture(t, 1)
	proof := &consentv1.Evidence{
		Method: consentv1.Method_METHOD_WEB_FORM, Source: "settings", Reference: "forms/1",
	}
	calls := func(ctx context.Context, c *Client, permission, id string) map[string]error {
		swapped := Question{Subject: permission, Permission: id}
		form := func(yes bool) Form { return formAt(permission, 0, map[string]bool{id: yes}) }
		c.Allowed(ctx, permission, id)
		c.Compare(swapped, true)
		_, checkErr := c.Check(ctx, swapped)
		all, _ := c.CheckAll(ctx, swapped, id)
		batch, _ := c.BatchCheck(ctx, []Question{swapped})

		return map[string]error{
			"Check": checkErr, "CheckAll": all[0].Err, "BatchCheck": batch[0].Err,
			"Withdraw":         c.Withdraw(ctx, permission, id),
			"Grant":            c.Grant(ctx, permission, proof, id),
			"RecordForm (no)":  c.RecordForm(ctx, form(false)),
			"RecordForm (yes)": c.RecordForm(ctx, form(true)),
		}
	}

	for way, opts := range map[string][]Option{
		"stream": nil, "near cache": {WithNearCache(nearBytes)},
	} {
		for _, permission := range []string{newsletter, "crm_storage"} {
			for _, id := range []string{anna, "customer-4711"} {
				t.Run(way+"/"+permission+"/"+id, func(t *testing.T) {
					log := new(logtest.Recorder)
					c := r.dial(t, append(opts, WithLogger(log.Logger()))...)
					for call, err := range calls(t.Context(), c, permission, id) {
						if err == nil || strings.Contains(err.Error(), id) {
							t.Errorf("%s = %v, want an error without the id", call, err)
						}
					}

					c.Close() // sends the comparison
					if strings.Contains(log.String(), id) {
						t.Errorf("log has the id:\n%s", log)
					}
				})
			}
		}
	}
}
