package proxy

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/pacer"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/readview"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/tasks"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	testEpoch = 7
	testBound = 2 * time.Second
)

// fakeState is the state of a sidecar without tenants. It doesn't wait for later revisions.
type fakeState struct {
	index  atomic.Uint64
	lostAt atomic.Pointer[time.Time] // time of the last freshness proof; nil while connected
}

func (s *fakeState) View(_ context.Context, c consent.Consistency) (backend.View, error) {
	revision := consent.Revision{Epoch: testEpoch, Index: s.index.Load()}
	if c.AtLeast.Index > revision.Index {
		return backend.View{}, consent.ErrStale
	}

	freshAsOf := *cmp.Or(s.lostAt.Load(), new(time.Now()))
	head := &backend.Head{Revision: revision}
	return backend.View{Head: head, FreshAsOf: freshAsOf, Bound: testBound}, nil
}

// revision returns the sidecar's revision, plus an offset.
func (s *fakeState) revision(offset uint64) string {
	return consent.Revision{Epoch: testEpoch, Index: s.index.Load() + offset}.String()
}

// advance moves the sidecar to the next revision.
func (s *fakeState) advance() { s.index.Add(1) }

// loseReplicas simulates losing all replicas, so that no more freshness proofs arrive.
func (s *fakeState) loseReplicas() { s.lostAt.Store(new(time.Now())) }

func newProxy(state readview.State, upstream grpc.ClientConnInterface) *Proxy {
	log := slog.New(slog.DiscardHandler)
	return New(Options{
		Upstream: upstream,
		Views:    readview.NewLoader(readview.Options{State: state, Now: time.Now}),
		Gate:     auth.NewGate(auth.Options{Capacity: 8192, Logger: log, Now: time.Now}),
		Tasks:    tasks.NewGroup(log),
		Pacer:    pacer.New(),
		Now:      time.Now,
	})
}

func TestOnlyChecksUseTheSidecarsCredential(t *testing.T) {
	p := newProxy(new(fakeState), nil)
	sent := metadata.Pairs("authorization", "Bearer x", apierrors.ClusterHeader, "one")
	forwarded := metadata.Join(sent, metadata.Pairs("consentd-forwarded", "1"))

	for method, want := range map[string]metadata.MD{
		consentv1.PermissionService_Check_FullMethodName:   nil,
		consentv1.PermissionService_Explain_FullMethodName: forwarded,
		consentv1.RecordService_WriteEvents_FullMethodName: forwarded,
	} {
		ctx, err := p.withCredentials(metadata.NewIncomingContext(t.Context(), sent), method)
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := metadata.FromOutgoingContext(ctx); !maps.EqualFunc(got, want, slices.Equal) {
			t.Errorf("withCredentials(%s) metadata = %v, want %v", method, got, want)
		}
	}
}

// TestSidecarsOwnCredentialIsRefused checks that a check fails with NOT_READY rather than
// PERMISSION_DENIED if the replica rejects the sidecar's own credential.
func TestSidecarsOwnCredentialIsRefused(t *testing.T) {
	refused := rpcerror.Status(apierrors.ErrPermissionDenied).Err()
	for method, reason := range map[string]string{
		consentv1.PermissionService_Check_FullMethodName:   "NOT_READY",
		consentv1.RecordService_WriteEvents_FullMethodName: "PERMISSION_DENIED",
	} {
		err := convertError(t.Context(), method, refused, new(peer.Peer))
		if got := rpcerror.ReasonOf(rpcerror.Status(err).Err()); got != reason {
			t.Errorf("convertError(%s) reason = %s, want %s", method, got, reason)
		}
	}
}

func TestUnknownServiceIsNotProxied(t *testing.T) {
	p := newProxy(new(fakeState), nil)
	if _, err := p.proxiedService(&grpc.ServiceDesc{ServiceName: "no.such.Service"}); err == nil {
		t.Error("proxiedService(unknown service) succeeded, want an error")
	}
}

// TestWaitForWrite checks that the response to a proxied write is held until the local state
// catches up or a timeout expires.
func TestWaitForWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProxy(new(slowState), nil)
		at := func(index uint64) string {
			return consent.Revision{Epoch: testEpoch, Index: index}.String()
		}
		written := func(index uint64) proto.Message {
			return &consentv1.WriteEventsResponse{Revision: at(index)}
		}
		for name, tt := range map[string]struct {
			reply proto.Message
			ctx   time.Duration
			takes time.Duration
		}{
			"soon reached":  {written(1), time.Hour, 100 * time.Millisecond},
			"never reached": {written(99), time.Hour, 250 * time.Millisecond},
			"with a short deadline": {
				written(99), 300 * time.Millisecond, 150 * time.Millisecond,
			},
			"a policy": {
				&consentv1.PutPolicyResponse{Policy: &consentv1.Policy{Revision: at(1)}}, time.Hour,
				100 * time.Millisecond,
			},
			"nothing written": {&consentv1.GetPolicyResponse{}, time.Hour, 0},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), tt.ctx)
			began := time.Now()
			p.waitForWrite(ctx, tt.reply)
			if took := time.Since(began); took != tt.takes {
				t.Errorf("%s: waitForWrite() took %s, want %s", name, took, tt.takes)
			}
			cancel()
		}
	})
}

// slowState takes 100 ms to reach index 1, and never reaches a higher index.
type slowState struct{ fakeState }

func (s *slowState) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	switch c.AtLeast.Index {
	case 0:
	case 1:
		time.Sleep(100 * time.Millisecond)
	default:
		<-ctx.Done()
		return backend.View{}, ctx.Err()
	}
	return s.fakeState.View(ctx, consent.Consistency{})
}
