package client

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/logtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// scriptedRecords is a RecordService that returns the scripted errors one after another, and then
// succeeds.
type scriptedRecords struct {
	consentv1.UnimplementedRecordServiceServer
	mu     sync.Mutex
	script []error
	ids    []string
}

func (s *scriptedRecords) WriteEvents(
	ctx context.Context, r *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ids = append(s.ids, r.GetRequestId())
	if len(s.script) == 0 {
		return &consentv1.WriteEventsResponse{
			Revision: consent.Revision{Epoch: 1, Index: 5}.String(), RequestId: r.GetRequestId(),
		}, nil
	}
	next := s.script[0]
	s.script = s.script[1:]
	if next == nil { // a nil entry simulates a hang
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return nil, next
}

// requestIDs returns the request ids of all writes so far.
func (s *scriptedRecords) requestIDs() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.ids)
}

func statusWithReason(t *testing.T, code codes.Code, reason string) error {
	t.Helper()
	s, err := status.New(code,
		"so it is").WithDetails(&errdetails.ErrorInfo{Domain: "consentd", Reason: reason})
	if err != nil {
		t.Fatal(err)
	}
	return s.Err()
}

// TestWritesAreRetried checks that a write is retried with the same request id after transient
// errors, and isn't retried after success or a permanent error.
func TestWritesAreRetried(t *testing.T) {
	unavailable := func(reason string) error {
		return statusWithReason(t, codes.Unavailable,
			reason)
	}
	tests := []struct {
		name    string
		script  []error
		tries   int
		unknown bool
		want    error // nil if the write succeeds
	}{
		{"at once", nil, 1, false, nil},
		{"all transient errors", []error{
			unavailable("NOT_WRITTEN"), unavailable("OUTCOME_UNKNOWN"), unavailable("NO_LEADER"),
			unavailable("NOT_READY"),
			statusWithReason(t, codes.ResourceExhausted, "OVERLOADED"),
		}, 6, false, nil},
		{
			"a broken connection", []error{status.Error(codes.Unavailable, "the connection broke")},
			2, false, nil,
		},
		{
			"wrong", []error{statusWithReason(t, codes.InvalidArgument, "INVALID_ARGUMENT")}, 1,
			false, ErrInvalid,
		},
		{
			"full", []error{statusWithReason(t, codes.ResourceExhausted, "STORAGE_FULL")}, 1, false,
			consent.ErrStorageFull,
		},
		{"once unknown, then refused", []error{
			unavailable("OUTCOME_UNKNOWN"),
			statusWithReason(t, codes.ResourceExhausted, "STORAGE_FULL"),
		}, 2, true,
			consent.ErrStorageFull},
		{"no answer", []error{nil}, 1, true, context.DeadlineExceeded},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := &scriptedRecords{script: tt.script}
				c := dial(t, oneAddress, fakeMemoryServer(t, func(g *grpc.Server) {
					consentv1.RegisterRecordServiceServer(g, server)
				}))
				reply, err := c.Write(contextFor(t, 20*time.Second), withdrawal(anna))
				if !errors.Is(err, tt.want) || (err == nil) != (tt.want == nil) {
					t.Fatalf("Write() = %v, want %v", err, tt.want)
				}
				ids := server.requestIDs()
				if len(ids) != tt.tries {
					t.Fatalf("got %d attempts, want %d", len(ids), tt.tries)
				}
				for _, id := range ids {
					if id == "" || id != ids[0] {
						t.Errorf("request ids = %q, want the same non-empty id on every attempt",
							ids)
					}
				}
				if err == nil {
					if newest := c.session.revision(); newest.Index != 5 ||
						reply.GetRequestId() != ids[0] {
						t.Errorf("Write() = %v with session revision %v, want request id %q and "+
							"index 5", reply, newest, ids[0])
					}
					return
				}
				var failed *WriteError
				if !errors.As(err, &failed) || failed.RequestID != ids[0] ||
					failed.Unknown != tt.unknown {
					t.Errorf("WriteError = %+v, want RequestID %q and Unknown %t",
						failed, ids[0], tt.unknown)
				}
				if errors.Is(err, consent.ErrOutcomeUnknown) != tt.unknown {
					t.Errorf("errors.Is(%v, ErrOutcomeUnknown) = %t, want %t",
						err, !tt.unknown, tt.unknown)
				}
			})
		})
	}
}

// TestUnsentWritesAreKnown checks that a write that was never sent is reported as a definite
// failure, not an unknown outcome.
func TestUnsentWritesAreKnown(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialNetwork(t, oneAddress)
		n.setDown(true, 0)
		synctest.Wait()
		_, err := c.Write(t.Context(), withdrawal(anna))
		if err == nil || errors.Is(err, consent.ErrOutcomeUnknown) {
			t.Errorf("Write() without a connection = %v, want an error other than "+
				"ErrOutcomeUnknown", err)
		}
	})
}

// TestValidateOnlyChangesNoRevision checks that a validate-only write doesn't advance the session
// token.
func TestValidateOnlyChangesNoRevision(t *testing.T) {
	c := readOnlyFixture(t, 1).dial(t)
	request := withdrawal(anna)
	request.ValidateOnly = true
	reply, err := c.Write(t.Context(), request)
	if err != nil || len(reply.GetEffects()) != 1 || c.session.revision() != (consent.Revision{}) {
		t.Errorf("Write(ValidateOnly) = %v, %v with session revision %v, want 1 effect and a zero "+
			"revision", reply, err, c.session.revision())
	}
	if request.GetRequestId() != "" || request.GetTenant() != "" {
		t.Errorf("Write() modified the caller's request: %v", request)
	}
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Error("Allowed() after a validate-only withdrawal = false, want true")
	}
}

// TestValidateOnlyWritesNothing checks that a validate-only write never has an unknown outcome,
// even if it times out.
func TestValidateOnlyWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dial(t, oneAddress, fakeMemoryServer(t, func(g *grpc.Server) {
			consentv1.RegisterRecordServiceServer(g, &scriptedRecords{script: []error{nil}})
		}))
		request := withdrawal(anna)
		request.ValidateOnly = true
		_, err := c.Write(contextFor(t, 20*time.Second), request)
		if err == nil || errors.Is(err, consent.ErrOutcomeUnknown) {
			t.Errorf("Write(ValidateOnly) on a hung server = %v, want an error other than "+
				"ErrOutcomeUnknown", err)
		}
	})
}

// TestStuckWritesAreSentElsewhere covers a replica that responds to probes but is partitioned from
// its peers. The client retries on another replica with the same request id, and reports an unknown
// outcome if no attempt succeeds.
func TestStuckWritesAreSentElsewhere(t *testing.T) {
	const everywhere = consentv1.WaitFor_WAIT_FOR_EVERYWHERE
	tests := []struct {
		name    string
		waitFor consentv1.WaitFor
		stuck   int // number of stuck attempts
		timeout time.Duration
		unknown bool
	}{
		{"one replica", 0, 1, 700 * time.Millisecond, false},
		{"one replica, wait everywhere",
			everywhere, 1, 700*time.Millisecond + 2*defaultBound, false},
		{"all replicas", 0, 100, 700 * time.Millisecond, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, replicas := dialMemory(t, eachReplica)
				var ids []string
				var left []time.Duration // duration of each cancelled attempt
				var mu sync.Mutex
				for _, r := range replicas {
					r.write = func(ctx context.Context, w *consentv1.WriteEventsRequest) error {
						mu.Lock()
						ids = append(ids, w.GetRequestId())
						isStuck := len(ids) <= tt.stuck
						mu.Unlock()
						if !isStuck {
							return nil
						}
						began := time.Now()
						<-ctx.Done()
						mu.Lock()
						defer mu.Unlock()
						left = append(left, time.Since(began))
						return ctx.Err()
					}
				}
				request := withdrawal(anna)
				request.WaitFor = tt.waitFor
				ctx, cancel := context.WithTimeout(t.Context(), defaultTimeout)
				defer cancel()
				_, err := c.Write(ctx, request)
				synctest.Wait()
				if errors.Is(err, consent.ErrOutcomeUnknown) != tt.unknown ||
					(err != nil) != tt.unknown {
					t.Errorf("Write() = %v, want error: %t (only ErrOutcomeUnknown)",
						err, tt.unknown)
				}
				if len(ids) < 2 || len(slices.Compact(ids)) != 1 {
					t.Errorf("request ids = %q, want at least 2 attempts with the same id", ids)
				}
				if left[0] != tt.timeout {
					t.Errorf("first attempt timed out after %s, want %s", left[0], tt.timeout)
				}
			})
		})
	}
}

// TestWritesOutlastLongOutages checks that a write succeeds once a leader is elected, even after
// hundreds of failed attempts.
func TestWritesOutlastLongOutages(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, eachReplica)
		began := time.Now()
		for _, r := range replicas {
			r.write = func(context.Context, *consentv1.WriteEventsRequest) error {
				if time.Since(began) < 3*time.Minute {
					return status.Error(codes.Unavailable, consent.ErrNoLeader.Error())
				}
				time.Sleep(20 * time.Millisecond)
				return nil
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
		defer cancel()
		if _, err := c.Write(ctx, withdrawal(anna)); err != nil {
			t.Errorf("Write() during a 3m outage = %v after %s, want nil", err, time.Since(began))
		}
	})
}

// TestWritesThatAreTooLarge checks that an oversized write is reported as a definite failure, not
// an unknown outcome.
func TestWritesThatAreTooLarge(t *testing.T) {
	const message = "grpc: received message larger than max (5000000 vs. 4194304)"
	server := &scriptedRecords{script: []error{status.Error(codes.ResourceExhausted, message)}}
	c := dial(t, fakeServer(t, func(g *grpc.Server) {
		consentv1.RegisterRecordServiceServer(g, server)
	}))
	_, err := c.Write(t.Context(), withdrawal(anna))
	if !errors.Is(err, ErrTooLarge) || errors.Is(err, consent.ErrOutcomeUnknown) {
		t.Errorf("Write(oversized request) = %v, want ErrTooLarge and not ErrOutcomeUnknown", err)
	}
}

// TestWriteWarningsAreLogged checks that the client warns about events that may have no effect on
// decisions. Each permission name is logged once, and the subject id is never logged.
func TestWriteWarningsAreLogged(t *testing.T) {
	const misspelt, calls = "newsleter/email", "newsletter/phone"
	over := func(names ...string) *consentv1.Scope { return &consentv1.Scope{Permissions: names} }
	withdrawn := func(subject string, s *consentv1.Scope) *consentv1.Event {
		return &consentv1.Event{
			Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN, Scope: s,
		}
	}
	old := withdrawn(anna, over(newsletter))
	old.OccurredAt = timestamppb.New(time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC))
	confirmed := &consentv1.Event{
		Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_CONFIRMED,
		Scope:    over(newsletter, calls),
		Evidence: &consentv1.Evidence{Method: consentv1.Method_METHOD_EMAIL},
	}
	granted := func(at *timestamppb.Timestamp, source string) *consentv1.Event {
		return &consentv1.Event{
			Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_GRANTED, Scope: over(newsletter),
			Evidence: &consentv1.Evidence{
				Method: consentv1.Method_METHOD_WEB_FORM, Source: source, Reference: "forms/9",
			},
			OccurredAt: at,
		}
	}
	for _, tt := range []struct {
		name  string
		event *consentv1.Event
		want  []string // expected substrings of the log line
	}{
		{"a consent without its source", granted(nil, ""),
			[]string{"level=WARN", "kind=permission name=" + newsletter, "without a proof"}},
		{"nothing", withdrawn(anna, over(newsletter)), nil},
		{"a misspelt permission", withdrawn(anna, over(misspelt)),
			[]string{"level=ERROR", "kind=permission name=" + misspelt, "applies to no permission"}},
		{"a misspelt permission in uppercase", withdrawn(anna, over("Nwesletter")),
			[]string{"level=ERROR", "kind=permission name=nwesletter", "applies to no permission"}},
		{"one of two names", withdrawn(anna, over(newsletter, misspelt)),
			[]string{"level=WARN", "kind=permission name=" + misspelt, "check the spelling"}},
		{"a click for mail and calls", confirmed,
			[]string{"level=WARN", "kind=permission name=" + calls, "another address"}},
		{"an old withdrawal", old,
			[]string{"level=WARN", "kind=permission name=" + newsletter, "later consent"}},
		{"an unknown subject", withdrawn(nobody, over(newsletter)),
			[]string{"level=WARN", "kind=permission name=" + newsletter, "without a record"}},
		{"a new user's first refusal", &consentv1.Event{
			Subject: nobody, Kind: consentv1.EventKind_EVENT_KIND_REFUSED, Scope: over(newsletter),
		}, nil},
		{"everything of an unknown subject", withdrawn(nobody, nil),
			[]string{"level=WARN", "kind=permission name=everything", "without a record"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			log := new(logtest.Recorder)
			c := readOnlyFixture(t, 1).dial(t, WithLogger(log.Logger()))
			for range 2 {
				if _, err := c.Write(t.Context(), &consentv1.WriteEventsRequest{
					Events: []*consentv1.Event{tt.event}, ValidateOnly: true,
				}); err != nil {
					t.Fatal(err)
				}
			}
			lines := log.Lines("tenant=default")
			if len(lines) != min(len(tt.want), 1) {
				t.Fatalf("got %d log lines, want %d: %q", len(lines), min(len(tt.want), 1), lines)
			}
			for _, want := range tt.want {
				if !strings.Contains(lines[0], want) {
					t.Errorf("log line = %q, want it to contain %q", lines[0], want)
				}
			}
			if len(lines) > 0 && strings.Contains(lines[0], tt.event.GetSubject()) {
				t.Errorf("log line %q leaks the subject id", lines[0])
			}
		})
	}
}

// RecordSignal returns the same results as WriteEvents.
func (s *scriptedRecords) RecordSignal(
	ctx context.Context, r *consentv1.RecordSignalRequest,
) (*consentv1.RecordSignalResponse, error) {
	reply, err := s.WriteEvents(ctx, &consentv1.WriteEventsRequest{RequestId: r.GetRequestId()})
	return &consentv1.RecordSignalResponse{
		Revision: reply.GetRevision(), RequestId: reply.GetRequestId(),
	}, err
}

// TestSignalsAreRecordedOnce checks that RecordSignal retries with the same request id and advances
// the session token.
func TestSignalsAreRecordedOnce(t *testing.T) {
	unknown := statusWithReason(t, codes.Unavailable, "OUTCOME_UNKNOWN")
	server := &scriptedRecords{script: []error{unknown, unknown}}
	c := dial(t, fakeServer(t,
		func(g *grpc.Server) { consentv1.RegisterRecordServiceServer(g, server) }))
	request := &consentv1.RecordSignalRequest{
		Subject: anna, Signals: &consentv1.Signals{TcString: tcAgreed},
	}
	reply, err := c.RecordSignal(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	ids := server.requestIDs()
	if len(ids) != 3 || ids[0] == "" || len(slices.Compact(ids)) != 1 ||
		reply.GetRequestId() != ids[0] || request.GetRequestId() != "" {
		t.Errorf("got request ids %q and response id %q, want one id for all 3 attempts and an "+
			"unmodified request", server.requestIDs(), reply.GetRequestId())
	}
	if newest := c.session.revision(); newest.Index != 5 {
		t.Errorf("session revision after RecordSignal = %v, want index 5", newest)
	}
	server.script = []error{statusWithReason(t, codes.InvalidArgument, "INVALID_ARGUMENT")}
	var failed *WriteError
	if _, err := c.RecordSignal(t.Context(), request); !errors.As(err, &failed) ||
		failed.Unknown || !errors.Is(err, ErrInvalid) {
		t.Errorf("rejected RecordSignal() = %v, want a WriteError with ErrInvalid and Unknown "+
			"= false", err)
	}
}

// TestWithdrawAndGrant checks that Withdraw and Grant return an error for a misspelled or missing
// permission.
func TestWithdrawAndGrant(t *testing.T) {
	c := newFixture(t, 1).dial(t, WithLogger(slog.New(slog.DiscardHandler)))
	const misspelt = "newsleter/email"
	proof := &consentv1.Evidence{
		Method: consentv1.Method_METHOD_WEB_FORM, Source: "test", Reference: "forms/2",
	}
	grant := func(names ...string) error { return c.Grant(t.Context(), anna, proof, names...) }
	withdraw := func(names ...string) error { return c.Withdraw(t.Context(), anna, names...) }
	for _, tt := range []struct {
		name   string
		err    error
		want   error
		reason string
	}{
		{"grant nothing", grant(), ErrInvalid, "INVALID_ARGUMENT"},
		{"withdraw nothing", withdraw(), ErrInvalid, "INVALID_ARGUMENT"},
		{"grant without proof", c.Grant(t.Context(), anna, nil, "crm_storage"), ErrInvalid,
			"INVALID_ARGUMENT"},
		{"grant a misspelt one", grant("crm_storage", misspelt), ErrUnknownPermission,
			"UNKNOWN_PERMISSION"},
		{"withdraw a misspelt one", withdraw(misspelt), ErrUnknownPermission, "UNCOVERED"},
	} {
		var failed *Error
		if !errors.Is(tt.err, tt.want) || !errors.As(tt.err, &failed) || failed.Reason != tt.reason {
			t.Errorf("%s: got error %v, want reason %s", tt.name, tt.err, tt.reason)
		}
	}
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Error("Allowed() after invalid withdrawals = false, want true")
	}
	if err := grant("crm_storage"); err != nil || !c.Allowed(t.Context(), anna, "crm_storage") {
		t.Errorf("Grant(crm_storage) = %v, want nil and the permission allowed", err)
	}
	if err := withdraw(newsletter, misspelt); !errors.Is(err, ErrUnknownPermission) ||
		c.Allowed(t.Context(), anna, newsletter) {
		t.Errorf("Withdraw(valid, misspelled) = %v, want ErrUnknownPermission and the valid "+
			"permission withdrawn", err)
	}
}

// TestDroppedObjectionFails checks that RecordSignal doesn't report success if an outdated replica
// records the TC string, but neither records nor mentions the objection.
func TestDroppedObjectionFails(t *testing.T) {
	c := dial(t, fakeServer(t,
		func(g *grpc.Server) { consentv1.RegisterRecordServiceServer(g, &scriptedRecords{}) }))

	_, err := c.RecordSignal(t.Context(), &consentv1.RecordSignalRequest{
		Subject: anna, Signals: &consentv1.Signals{TcString: tcAgreed, Gpc: true},
	})
	if !errors.Is(err, consent.ErrUpgrade) {
		t.Errorf("RecordSignal() with a dropped objection = %v, want ErrUpgrade", err)
	}
}
