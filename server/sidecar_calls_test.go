package server

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/logtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
)

// fakeUpstream is a fake replica connection that returns scripted responses.
type fakeUpstream struct {
	grpc.ClientConnInterface
	calls  atomic.Int32
	answer func(ctx context.Context, request, reply proto.Message) error
}

func (u *fakeUpstream) Invoke(
	ctx context.Context, _ string, request, reply any, _ ...grpc.CallOption,
) error {
	u.calls.Add(1)
	return u.answer(ctx, request.(proto.Message), reply.(proto.Message))
}

// sidecar is a sidecar's permission service backed by a fakeUpstream.
type sidecar struct {
	memory   *memoryBackend
	cache    *memoryCache
	upstream *fakeUpstream
	service  *permissionService
}

// newSidecar returns a sidecar whose cache holds the subjects for which isCached returns true.
func newSidecar(t *testing.T, isCached func(string) bool) *sidecar {
	t.Helper()
	p := &sidecar{memory: newMemory(), upstream: &fakeUpstream{}}
	p.memory.put(t, defaultTenant, testPolicy)
	p.cache = &memoryCache{State: p.memory, isCached: isCached}
	p.service = &permissionService{sharedState: p.withState(t, p.cache)}
	return p
}

// withState returns a sharedState with the same upstream but a different cache.
func (p *sidecar) withState(t *testing.T, cache CacheState) *sharedState {
	t.Helper()
	o := Options{State: cache, Upstream: p.upstream}
	if err := o.validate(); err != nil {
		t.Fatal(err)
	}
	o.setDefaults()
	return newSharedState(o)
}

func nothingCached(string) bool { return false }

func batchRequest(subjects ...string) *consentv1.BatchCheckRequest {
	r := &consentv1.BatchCheckRequest{Permissions: []string{"crm_storage"}}
	for _, subject := range subjects {
		r.Questions = append(r.Questions, &consentv1.CheckQuestion{Subject: subject})
	}
	return r
}

// TestBatchIsNotSplit checks that a batch is served locally only if all its records are cached.
// Otherwise the whole batch is proxied to a replica, at the sidecar's revision or later.
func TestBatchIsNotSplit(t *testing.T) {
	tests := []struct {
		name     string
		subjects []string
		passed   bool
	}{
		{"all cached", []string{"held 1", "held 2"}, false},
		{"one isn't", []string{"held 1", "other", "held 2"}, true},
		{"an id that can't be used",
			[]string{"held 1", strings.Repeat("x", subjectid.MaxBytes+1)}, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := newSidecar(t, func(subject string) bool {
				return strings.HasPrefix(subject, "held")
			})
			reached := consent.Revision{Epoch: memoryEpoch, Index: p.memory.index}.String()
			p.upstream.answer = func(_ context.Context, request, reply proto.Message) error {
				got := request.(*consentv1.BatchCheckRequest).GetConsistency().GetAtLeast()
				if got != reached {
					t.Errorf("upstream at_least revision = %q, want %q", got, reached)
				}
				proto.Merge(reply, &consentv1.BatchCheckResponse{
					PolicyVersion: 42, Age: durationpb.New(0),
				})
				return nil
			}
			reply, err := p.service.batchCheckProto(background(t), t, batchRequest(tt.subjects...))
			if err != nil {
				t.Fatal(err)
			}
			if passed := reply.GetPolicyVersion() == 42; passed != tt.passed {
				t.Errorf("BatchCheck() proxied = %t, want %t", passed, tt.passed)
			}
		})
	}
}

// TestRefusedItemsHaveResults checks that the sidecar fills in results for rejected items, which
// replicas running release 0.1.0 omit.
func TestRefusedItemsHaveResults(t *testing.T) {
	p := newSidecar(t, nothingCached)
	refused := rpcerror.Status(rpcerror.Invalid("subject", "so it is")).Proto()
	p.upstream.answer = func(_ context.Context, _, reply proto.Message) error {
		proto.Merge(reply, &consentv1.BatchCheckResponse{
			Age:   durationpb.New(0),
			Items: []*consentv1.BatchCheckItem{{Status: refused}, {Status: refused}},
		})
		return nil
	}
	request := batchRequest("a", "b")
	request.Questions[1].Permissions = []string{"newsletter/email", "newsletter/phone"}
	reply, err := p.service.batchCheckProto(background(t), t, request)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range [][]string{{"crm_storage"}, {"newsletter/email", "newsletter/phone"}} {
		var got []string
		for _, result := range reply.GetItems()[i].GetResults() {
			got = append(got, result.GetPermission())
			if !proto.Equal(result.GetStatus(), refused) {
				t.Errorf("item %d: result = %v, want status %v", i, result, refused)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("item %d has results for %v, want %v", i, got, want)
		}
	}
}

// TestProxiedAnswerAge checks that a proxied response's age includes the round trip, and that
// cache_for is capped by the sidecar's staleness bound.
func TestProxiedAnswerAge(t *testing.T) {
	const second = time.Second
	tests := []struct {
		name string
		// told is the age that the replica reports, and took is the call's latency.
		told, took      time.Duration
		kept            time.Duration // cache_for in the replica's response
		age, keeps      time.Duration
		stale, unproven bool
	}{
		{name: "fresh", told: 100 * time.Millisecond, took: 200 * time.Millisecond,
			kept:  30 * second,
			age:   300 * time.Millisecond,
			keeps: 1700 * time.Millisecond},
		{name: "about to change", told: 0, took: 500 * time.Millisecond,
			kept:  700 * time.Millisecond,
			age:   500 * time.Millisecond,
			keeps: 200 * time.Millisecond},
		{name: "changed meanwhile", told: 0, took: 500 * time.Millisecond,
			kept: 500 * time.Millisecond, age: 500 * time.Millisecond},
		{name: "older than allowed here", told: 1900 * time.Millisecond,
			took: 100 * time.Millisecond, kept: second, stale: true},
		{name: "late", took: 2 * second, stale: true},
		{name: "no freshness proof", unproven: true, stale: true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newSidecar(t, nothingCached)
				p.memory.bound = 2 * second
				p.upstream.answer = func(ctx context.Context, _, reply proto.Message) error {
					select {
					case <-time.After(tt.took):
					case <-ctx.Done():
						return ctx.Err()
					}
					answer := &consentv1.Answer{CacheFor: durationpb.New(tt.kept)}
					results := []*consentv1.CheckResult{
						{Result: &consentv1.CheckResult_Answer{Answer: answer}},
					}
					r := &consentv1.BatchCheckResponse{
						Items: []*consentv1.BatchCheckItem{{Results: results}},
					}
					if !tt.unproven {
						r.Age = durationpb.New(tt.told)
					}
					proto.Merge(reply, r)
					return nil
				}
				reply, err := p.service.batchCheckProto(t.Context(), t, batchRequest("anyone"))
				if tt.stale {
					if !errors.Is(err, consent.ErrStale) {
						t.Errorf("BatchCheck() = %v, %v, want error %v",
							reply, err, consent.ErrStale)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				keeps := reply.GetItems()[0].GetResults()[0].GetAnswer().GetCacheFor().AsDuration()
				if age := reply.GetAge().AsDuration(); age != tt.age || keeps != tt.keeps {
					t.Errorf("BatchCheck() age = %s, cache_for = %s, want %s and %s",
						age, keeps, tt.age, tt.keeps)
				}
			})
		})
	}
}

// TestStaleSidecarProxiesNothing checks that a stale sidecar fails instead of proxying, because it
// can't guarantee monotonic reads.
func TestStaleSidecarProxiesNothing(t *testing.T) {
	p := newSidecar(t, nothingCached)
	p.memory.freshAsOf = func() time.Time { return time.Now().Add(-2 * time.Hour) }
	calls := map[string]func() error{
		"BatchCheck": func() error {
			_, err := p.service.batchCheckProto(t.Context(), t, batchRequest("anyone"))
			return err
		},
		"Explain": func() error {
			_, err := p.service.Explain(t.Context(), &consentv1.ExplainRequest{Subject: "anyone"})
			return err
		},
		"Check of a strange tenant": func() error {
			_, err := p.service.checkProto(t.Context(), t, &consentv1.CheckRequest{
				Tenant: "other", Subject: "a", Permissions: []string{"crm_storage"},
			})
			return err
		},
	}
	for name, call := range calls {
		if err := call(); !errors.Is(err, consent.ErrStale) {
			t.Errorf("%s on a stale sidecar = %v, want %v", name, err, consent.ErrStale)
		}
	}
	if n := p.upstream.calls.Load(); n != 0 {
		t.Errorf("got %d upstream calls, want 0", n)
	}
}

// TestOwnRevisionIsHidden checks that EPOCH_CHANGED is returned only if the client supplied the
// revision, not if the sidecar added it.
func TestOwnRevisionIsHidden(t *testing.T) {
	p := newSidecar(t, nothingCached)
	p.upstream.answer = func(
		context.Context, proto.Message, proto.Message,
	) error {
		return rpcerror.Status(consent.ErrEpoch).Err()
	}
	request := batchRequest("anyone")
	_, err := p.service.batchCheckProto(t.Context(), t, request)
	wantStatus(t, rpcerror.Status(err), codes.Unavailable, "NOT_READY")
	request.Consistency = &consentv1.Consistency{Requirement: &consentv1.Consistency_AtLeast{
		AtLeast: consent.Revision{Epoch: memoryEpoch, Index: 1}.String(),
	}}
	_, err = p.service.batchCheckProto(t.Context(), t, request)
	wantStatus(t, rpcerror.Status(err), codes.FailedPrecondition, "EPOCH_CHANGED")
}

// TestUnknownTenantIsProxied checks that requests for an unknown tenant go to a replica, because a
// sidecar may cache only some tenants.
func TestUnknownTenantIsProxied(t *testing.T) {
	p := newSidecar(t, nothingCached)
	p.upstream.answer = func(_ context.Context, _, reply proto.Message) error {
		proto.Merge(reply, &consentv1.CheckResponse{PolicyVersion: 42, Age: durationpb.New(0)})
		return nil
	}
	reply, err := p.service.checkProto(t.Context(), t, &consentv1.CheckRequest{
		Tenant: "other", Subject: "a", Permissions: []string{"crm_storage"},
	})
	if err != nil || reply.GetPolicyVersion() != 42 {
		t.Errorf("Check(unknown tenant) = %v, %v, want the replica's response (policy version 42)",
			reply, err)
	}
}

// slowState takes some time to reach a revision, and never reaches indexes above 10.
type slowState struct {
	State
	takes time.Duration
}

func (s *slowState) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	if c.AtLeast.Index > 0 {
		takes := s.takes
		if c.AtLeast.Index > 10 {
			takes = time.Hour
		}
		select {
		case <-time.After(takes):
		case <-ctx.Done():
			return backend.View{}, ctx.Err()
		}
	}
	return s.State.View(context.Background(), consent.Consistency{})
}

// TestUpstreamFailures checks that a write fails with NOT_WRITTEN if it can't have reached a
// replica, and with OUTCOME_UNKNOWN otherwise.
func TestUpstreamFailures(t *testing.T) {
	tests := []struct {
		name                 string
		cut                  bool // drop the connection after the call arrives
		read, write          string
		readWords, saidTwice string
	}{
		{"unreachable", false, "NOT_READY", "NOT_WRITTEN", "no replica can be reached (",
			"connection refused"},
		{"the connection is cut", true, "NOT_READY", "OUTCOME_UNKNOWN", "didn't respond (", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			memory := newMemory()
			memory.put(t, defaultTenant, testPolicy)
			r := &rig{memory: memory}
			sidecar, conn := serve(t, Options{
				State:    &memoryCache{State: memory, isCached: nothingCached},
				Upstream: brokenReplica(t, tt.cut),
			})
			r.connect(conn)
			calls := everyCall(r, "", "bob", "crm_storage", nil)
			maps.Copy(calls, everyClusterCall(r, "b", "localhost:1", "file"))
			for method, call := range calls {
				if method == "Introduce" || method == "Promise" || method == "Enrol" ||
					method == "Check" || method == "Compare" {
					continue // not proxied
				}
				want := tt.write
				for service := range sidecar.grpc.GetServiceInfo() {
					if auth.IsReadOnly("/" + service + "/" + method) {
						want = tt.read
					}
				}
				s := wantError(t, call(background(t)), codes.Unavailable, want)
				if want == tt.read && !strings.Contains(s.Message(), tt.readWords) ||
					!strings.Contains(s.Message(), tt.saidTwice) {
					t.Errorf("%s() error = %q, want it to contain %q and, for reads, %q",
						method, s.Message(), tt.saidTwice, tt.readWords)
				}
			}
		})
	}
}

// brokenReplica returns a connection to a port without a listener, or to a replica that disconnects
// on each call.
func brokenReplica(t *testing.T, cut bool) *grpc.ClientConn {
	t.Helper()
	address := deadAddress(t)
	if cut {
		listener := must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))
		address = listener.Addr().String()
		cutting := &cuttingListener{Listener: listener}
		replica := grpc.NewServer(grpc.UnknownServiceHandler(func(
			_ any, stream grpc.ServerStream,
		) error {
			cutting.cut()
			<-stream.Context().Done()
			return nil
		}))
		served := make(chan error, 1)
		go func() { served <- replica.Serve(cutting) }()
		t.Cleanup(func() {
			replica.Stop()
			<-served
		})
	}
	conn := must[*grpc.ClientConn](t)(grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay: time.Millisecond, MaxDelay: time.Millisecond,
			},
			MinConnectTimeout: time.Second,
		})))
	t.Cleanup(func() { conn.Close() })
	return conn
}

// cuttingListener can close the connections that it has accepted.
type cuttingListener struct {
	net.Listener
	mu    sync.Mutex
	conns []net.Conn
}

func (l *cuttingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.conns = append(l.conns, conn)
	}
	return conn, err
}

func (l *cuttingListener) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, conn := range l.conns {
		conn.Close()
	}
	l.conns = nil
}

// TestCacheMissDoesntBlockStream checks that a cache miss causes no head-of-line blocking for cache
// hits on the same stream.
func TestCacheMissDoesntBlockStream(t *testing.T) {
	memory := newMemory()
	memory.put(t, defaultTenant, testPolicy)
	fetch := make(chan struct{})
	near := &memoryCache{
		State: memory, isCached: func(subject string) bool { return subject == "held" },
		beforeFetch: func() { <-fetch },
	}
	_, conn := serve(t, Options{State: near, Upstream: &fakeUpstream{}})
	stream := must[consentv1.PermissionService_StreamCheckClient](t)(
		consentv1.NewPermissionServiceClient(conn).StreamCheck(background(t)),
	)
	for id, subject := range map[uint64]string{1: "away", 2: "held"} {
		question := &consentv1.StreamCheckRequest{
			CorrelationId: id,
			Check: &consentv1.CheckRequest{
				Subject: subject, Permissions: []string{"crm_storage"},
			},
		}
		if err := stream.Send(question); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []uint64{2, 1} {
		if got := must[*consentv1.StreamCheckResponse](t)(
			stream.Recv(),
		); got.GetCorrelationId() != want || got.GetCheck() == nil {
			t.Errorf("Recv() = %v, want a check result with correlation id %d", got, want)
		}
		if want == 2 {
			close(fetch)
		}
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
}

// TestSidecarTimesOnlyChecks checks that a sidecar logs slow calls only for checks. Replicas
// already log slow writes, and WAIT_FOR_EVERYWHERE is expected to take time.
func TestSidecarTimesOnlyChecks(t *testing.T) {
	log := new(logtest.Recorder)
	s, _ := serve(t, Options{
		State: &memoryCache{State: newMemory()}, Upstream: &fakeUpstream{}, Logger: log.Logger(),
	})

	for service, info := range s.grpc.GetServiceInfo() {
		for _, method := range info.Methods {
			call := interceptors.CallMeta{Service: service, Method: method.Name}
			reporter, _ := s.shared.calls.ServerReporter(t.Context(), call)
			reporter.PostCall(nil, time.Minute)
		}

		want := service == "consent.v1.PermissionService" || service == "grpc.health.v1.Health"
		if isTimed := len(log.Lines("method="+service+"/")) > 0; isTimed != want {
			t.Errorf("slow calls to %s logged = %t, want %t", service, isTimed, want)
		}
	}
}

func TestSidecarOptions(t *testing.T) {
	memory := newMemory()
	for name, o := range map[string]Options{
		"full state": {State: memory, Upstream: &fakeUpstream{}},
		"records": {
			State: &memoryCache{State: memory}, Upstream: &fakeUpstream{}, Records: memory,
		},
		"policies": {
			State: &memoryCache{State: memory}, Upstream: &fakeUpstream{}, Policies: memory,
		},
	} {
		if _, err := New(o); err == nil {
			t.Errorf("New(sidecar with %s) succeeded, want an error", name)
		}
	}
}

// TestWaitingWritesDoNotCountAsInFlight checks that pending WAIT_FOR_EVERYWHERE writes don't count
// toward a sidecar's MaxInFlight.
func TestWaitingWritesDoNotCountAsInFlight(t *testing.T) {
	p := newSidecar(t, func(string) bool { return true })
	begun, release := make(chan struct{}), make(chan struct{})
	p.upstream.answer = func(context.Context, proto.Message, proto.Message) error {
		close(begun)
		<-release
		return nil
	}
	_, conn := serve(t, Options{State: p.cache, Upstream: p.upstream, MaxInFlight: 1})
	written := make(chan error, 1)
	go func() {
		_, err := consentv1.NewRecordServiceClient(conn).WriteEvents(background(t),
			withdrawal(consentv1.WaitFor_WAIT_FOR_EVERYWHERE))
		written <- err
	}()
	<-begun
	_, err := consentv1.NewPermissionServiceClient(conn).Check(
		background(t), &consentv1.CheckRequest{
			Subject: anna, Permissions: []string{"crm_storage"},
		})
	if err != nil {
		t.Errorf("Check() during a pending write = %v, want nil", err)
	}
	close(release)
	if err := <-written; err != nil {
		t.Error(err)
	}
}
