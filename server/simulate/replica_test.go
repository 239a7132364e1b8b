package simulate

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
)

// replica is an in-memory single-node cluster with its API server and clients.
//
// It runs in a synctest bubble, so a busy machine can't cause timeouts. The simulated clock is
// separate from the bubble's clock, because Raft's timers would fire billions of times in three
// years.
type replica struct {
	t     *testing.T
	node  *cluster.Node
	clock atomic.Int64 // the simulated time, in Unix milliseconds

	records     consentv1.RecordServiceClient
	policies    consentv1.PolicyServiceClient
	permissions consentv1.PermissionServiceClient
}

// startReplica runs a replica until the test ends. Its clock moves only when advanceTo is called.
// If trustsClock is set, retention deletes records according to that clock.
func startReplica(t *testing.T, now time.Time, trustsClock bool) *replica {
	t.Helper()
	r := &replica{t: t}
	r.clock.Store(now.UnixMilli())

	// A single replica caps the time used for retention at its first clock reading plus the elapsed
	// synctest time. To lift that cap, make the first reading later than the end of the simulation.
	var wasRead atomic.Bool
	readClock := func() time.Time {
		if trustsClock && !wasRead.Swap(true) {
			return now.AddDate(100, 0, 0)
		}
		return r.now()
	}

	node, err := cluster.Open(t.Context(), cluster.Options{InMemory: true, Now: readClock})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	})
	r.node = node
	r.advanceTo(now)

	conn := serve(t, server.Options{State: node, Records: node, Policies: node, Now: r.now})
	r.records = consentv1.NewRecordServiceClient(conn)
	r.policies = consentv1.NewPolicyServiceClient(conn)
	r.permissions = consentv1.NewPermissionServiceClient(conn)
	return r
}

// serve runs a server until the test ends, and returns an in-memory connection to it.
func serve(t *testing.T, options server.Options) *grpc.ClientConn {
	t.Helper()
	s, err := server.New(options)
	if err != nil {
		t.Fatal(err)
	}

	listener := bufconn.Listen(1 << 20)
	served := make(chan error, 1)
	go func() { served <- s.Serve(listener) }()
	t.Cleanup(func() {
		if err := s.Drain(context.Background()); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	})

	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return listener.DialContext(ctx)
	}
	conn, err := grpc.NewClient("passthrough:///replica",
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func (r *replica) now() time.Time { return time.UnixMilli(r.clock.Load()).UTC() }

// advanceTo sets the clock. It first lets background work finish, as it would have in the skipped
// time, because the cost of a write depends on which summaries are ready.
func (r *replica) advanceTo(now time.Time) {
	r.t.Helper()
	synctest.Wait()
	r.clock.Store(now.UnixMilli())

	// The clock jump made the freshness proof stale. A fully consistent view renews it.
	if _, err := r.node.View(r.t.Context(), consent.Consistency{Full: true}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *replica) putPolicy(document string) {
	r.t.Helper()
	request := &consentv1.PutPolicyRequest{Document: document, AllowOptedOut: true}
	if _, err := r.policies.PutPolicy(r.t.Context(), request); err != nil {
		r.t.Fatal(err)
	}
}

// write sends the messages' events in one call and returns the effect of each.
func (r *replica) write(messages []message) ([]consentv1.Effect, error) {
	// The request id has the simulated time, which dates the consents that lack one.
	id := uuid.NewV7()
	binary.BigEndian.PutUint64(id[:],
		uint64(r.clock.Load())<<16|uint64(binary.BigEndian.Uint16(id[6:])))

	request := &consentv1.WriteEventsRequest{RequestId: id.String()}
	for _, m := range messages {
		request.Events = append(request.Events, m.event)
	}

	response, err := r.records.WriteEvents(r.t.Context(), request)
	return response.GetEffects(), err
}

// recordSignal sends the message's signal and returns the effect on each permission.
func (r *replica) recordSignal(m message) (effects []consentv1.Effect, err error) {
	response, err := r.records.RecordSignal(r.t.Context(), m.signal)
	for _, recorded := range response.GetRecorded() {
		effects = append(effects, recorded.GetEffect())
	}
	return effects, err
}

// check runs the given checks in one batch and returns the answers in order.
func (r *replica) check(questions []question) (answers []*consentv1.Answer) {
	r.t.Helper()
	request := new(consentv1.BatchCheckRequest)
	var last *consentv1.CheckQuestion
	for _, q := range questions {
		if last.GetSubject() != q.id {
			last = &consentv1.CheckQuestion{Subject: q.id}
			request.Questions = append(request.Questions, last)
		}
		last.Permissions = append(last.Permissions, q.permission)
	}

	response, err := r.permissions.BatchCheck(r.t.Context(), request)
	if err != nil {
		r.t.Fatal(err)
	}

	for _, item := range response.GetItems() {
		if item.GetStatus() != nil {
			r.t.Fatalf("BatchCheck() item status = %v, want nil", item.GetStatus())
		}
		for _, result := range item.GetResults() {
			if result.GetAnswer() == nil {
				r.t.Fatalf("BatchCheck() result = %v, want an answer", result)
			}
			answers = append(answers, result.GetAnswer())
		}
	}
	if len(answers) != len(questions) {
		r.t.Fatalf("BatchCheck() returned %d answers, want %d", len(answers), len(questions))
	}
	return answers
}
