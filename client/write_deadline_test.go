package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pause"
	"github.com/consentd/consentd/internal/test/logtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestWithdrawalOutlivesItsRequest checks that somebody who closes the page while consentd is slow
// has withdrawn nevertheless. A write without an end ends some time after its caller.
func TestWithdrawalOutlivesItsRequest(t *testing.T) {
	for name, deadline := range map[string]time.Duration{
		"no deadline": 0, "a long deadline": time.Hour,
	} {
		t.Run(name, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, replicas := dialMemory(t, oneAddress)
				var isUp atomic.Bool
				replicas[0].write = func(context.Context, *consentv1.WriteEventsRequest) error {
					if !isUp.Load() {
						return status.Error(codes.Unavailable, consent.ErrNoLeader.Error())
					}
					return nil
				}
				request, leave := context.WithCancel(t.Context())
				if deadline > 0 {
					request, leave = context.WithTimeout(request, deadline)
				}
				time.AfterFunc(time.Second, leave)
				time.AfterFunc(2*time.Second, func() { isUp.Store(true) })
				if err := c.Withdraw(request, anna, newsletter); err != nil {
					t.Errorf("the withdrawal of a closed page: %v", err)
				}
				isUp.Store(false)
				began := time.Now()
				if err := c.Withdraw(request, anna, newsletter); err == nil ||
					time.Since(began) > 2*c.o.writeTimeout {
					t.Errorf("after %s, a write that nobody waits for ended with %v",
						time.Since(began), err)
				}
			})
		})
	}
}

// TestWithdrawalOutlivesItsDeadline covers handlers with little time left, as under
// http.TimeoutHandler. The caller goes on at its deadline, and the withdrawal in the background.
func TestWithdrawalOutlivesItsDeadline(t *testing.T) {
	const short = 50 * time.Millisecond
	for _, tt := range []struct {
		name             string
		deadline, outage time.Duration
		hangs, closes    bool // the replica during the outage; the client after the call
		recorded         bool
	}{
		{name: "passed", deadline: -time.Second, recorded: true},
		{name: "passed, then Close", deadline: -time.Second, closes: true, recorded: true},
		{name: "no leader", deadline: short, outage: 2 * time.Second, recorded: true},
		{name: "slow", deadline: short, outage: 2 * time.Second, hangs: true, recorded: true},
		{name: "long outage", deadline: short, outage: time.Hour},
		{name: "long outage, then Close", deadline: short, outage: time.Hour, hangs: true,
			closes: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				log := new(logtest.Recorder)
				c, replicas := dialMemory(t, oneAddress, WithLogger(log.Logger()))
				began := time.Now()
				var written atomic.Pointer[consentv1.WriteEventsRequest]
				replicas[0].write = func(ctx context.Context, w *consentv1.WriteEventsRequest) error {
					if tt.hangs {
						_ = pause.For(ctx, tt.outage-time.Since(began))
					}
					if time.Since(began) < tt.outage {
						return status.Error(codes.Unavailable, consent.ErrNoLeader.Error())
					}
					written.Store(w)
					return nil
				}
				names := []string{newsletter}
				err := c.ForTenant("shop").Withdraw(contextFor(t, tt.deadline), anna, names...)
				names[0] = "reused"
				failed, ok := errors.AsType[*WriteError](err)
				if !ok || !failed.Unknown || time.Since(began) > max(tt.deadline, 0) {
					t.Fatalf("%v after %s, want an unknown outcome at the deadline", err,
						time.Since(began))
				}
				if tt.closes {
					if c.Close(); time.Since(began) > short+time.Second {
						t.Errorf("Close returned after %s", time.Since(began))
					}
				}
				time.Sleep(c.o.writeTimeout)
				synctest.Wait()
				w := written.Load()
				if lost := log.Lines(failed.RequestID); (w != nil) != tt.recorded ||
					(len(lost) == 0) != tt.recorded {
					t.Fatalf("written: %v, logged: %q, want recorded: %t", w, lost, tt.recorded)
				}
				if w != nil && (w.GetRequestId() != failed.RequestID || w.GetTenant() != "shop" ||
					w.GetEvents()[0].GetScope().GetPermissions()[0] != newsletter) {
					t.Errorf("another request was written: %v", w)
				}
			})
		})
	}
}

// TestOptOutsOutliveTheirDeadline covers the other calls that can carry an opt-out.
func TestOptOutsOutliveTheirDeadline(t *testing.T) {
	write := func(events ...*consentv1.Event) func(context.Context, *Client) error {
		return func(ctx context.Context, c *Client) error {
			_, err := c.Write(ctx, &consentv1.WriteEventsRequest{Events: events})
			for _, e := range events {
				e.Subject = "reused"
			}
			return err
		}
	}
	for name, call := range map[string]func(context.Context, *Client) error{
		"objection": write(&consentv1.Event{
			Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_OBJECTED,
		}),
		"attributes that also allow": write(&consentv1.Event{
			Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
			Attributes: &consentv1.Attributes{ContractActive: new(true), Business: new(false)},
		}),
		"consent string": func(ctx context.Context, c *Client) error {
			_, err := c.RecordSignal(ctx, &consentv1.RecordSignalRequest{Subject: anna})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := new(subjectRecords)
				c := dial(t, oneAddress, fakeMemoryServer(t, func(g *grpc.Server) {
					consentv1.RegisterRecordServiceServer(g, server)
				}))
				err := call(contextFor(t, -time.Second), c)
				synctest.Wait()
				if got := server.subject.Load(); !errors.Is(err, consent.ErrOutcomeUnknown) || got != anna {
					t.Errorf("error %v, written for %v", err, got)
				}
			})
		})
	}
}

// subjectRecords remembers the subject of the last write.
type subjectRecords struct {
	consentv1.UnimplementedRecordServiceServer
	subject atomic.Value
}

func (s *subjectRecords) WriteEvents(
	_ context.Context, r *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, error) {
	s.subject.Store(r.GetEvents()[0].GetSubject())
	return new(consentv1.WriteEventsResponse), nil
}

func (s *subjectRecords) RecordSignal(
	_ context.Context, r *consentv1.RecordSignalRequest,
) (*consentv1.RecordSignalResponse, error) {
	s.subject.Store(r.GetSubject())
	return new(consentv1.RecordSignalResponse), nil
}

// TestConsentEndsAtItsDeadline checks that only opt-outs go on in the background.
func TestConsentEndsAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(scriptedRecords)
		c := dial(t, oneAddress, fakeMemoryServer(t, func(g *grpc.Server) {
			consentv1.RegisterRecordServiceServer(g, server)
		}))
		proof := &consentv1.Evidence{
			Method: consentv1.Method_METHOD_WEB_FORM, Source: "test", Reference: "forms/2",
		}
		err := c.Grant(contextFor(t, -time.Second), anna, proof, newsletter)
		use := withdrawal(anna)
		use.Events[0].Kind = consentv1.EventKind_EVENT_KIND_USED
		_, useErr := c.Write(contextFor(t, -time.Second), use)
		err = errors.Join(err, useErr)
		synctest.Wait()
		if err == nil || errors.Is(err, consent.ErrOutcomeUnknown) || len(server.requestIDs()) > 0 {
			t.Errorf("error %v, requests %q", err, server.requestIDs())
		}
	})
}
