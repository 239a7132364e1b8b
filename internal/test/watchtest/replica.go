// Package watchtest provides a scriptable fake replica for change stream tests.
package watchtest

import (
	"context"
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/durationpb"
)

// Replica is a WatchService whose streams are controlled by the test.
type Replica struct {
	consentv1.UnimplementedWatchServiceServer
	Opened chan *Stream // receives each stream that the client opens
	// OnFill handles Fill requests. A stream declines its fills, so they arrive here, unless the
	// test has called ScriptFills.
	OnFill func(context.Context, *consentv1.FillRequest) (*consentv1.FillResponse, error)
}

// Stream is the replica's end of a change stream.
type Stream struct {
	t        *testing.T
	sendMu   sync.Mutex
	Sequence uint64 // number of the last message
	Start    *consentv1.WatchStart
	Pings    chan *consentv1.WatchPing
	Fills    chan *consentv1.WatchFills
	Out      chan *consentv1.WatchResponse
	Over     chan error    // a value sent here ends the stream
	Gone     chan struct{} // closed when the client disconnects

	scriptsFills atomic.Bool
}

// NewReplica serves a Replica over an in-memory connection until the test ends.
func NewReplica(t *testing.T) (*Replica, *grpc.ClientConn) {
	t.Helper()
	f := &Replica{Opened: make(chan *Stream, 100)}
	listener := bufconn.Listen(1 << 20)
	server := grpc.NewServer()
	consentv1.RegisterWatchServiceServer(server, f)
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	conn, err := grpc.NewClient("passthrough:///fake",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return listener.DialContext(ctx)
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
		server.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return f, conn
}

// Watch serves a change stream.
func (f *Replica) Watch(
	stream grpc.BidiStreamingServer[consentv1.WatchRequest, consentv1.WatchResponse],
) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}

	s := &Stream{
		Start: first.GetStart(),
		Pings: make(chan *consentv1.WatchPing, 1000),
		Fills: make(chan *consentv1.WatchFills, 1000),
		Out:   make(chan *consentv1.WatchResponse, 1000),
		Over:  make(chan error, 1),
		Gone:  make(chan struct{}),
	}

	go func() {
		defer close(s.Gone)
		for {
			m, err := stream.Recv()
			if err != nil {
				return
			}
			switch fills := m.GetFills(); {
			case fills == nil:
				s.Pings <- m.GetPing()
			case s.scriptsFills.Load():
				s.Fills <- fills
			default:
				s.Send(Declined(fills))
			}
		}
	}()

	f.Opened <- s
	for {
		select {
		case m := <-s.Out:
			if err := stream.Send(m); err != nil {
				return err
			}
		case err := <-s.Over:
			return err
		case <-s.Gone:
			return nil
		}
	}
}

// Declined returns an empty response for each fill, as a replica does for a large record.
func Declined(fills *consentv1.WatchFills) *consentv1.WatchResponse {
	filled := &consentv1.WatchFilled{Id: fills.GetId()}
	for range fills.GetRequests() {
		filled.Responses = append(filled.Responses, &consentv1.FillResponse{})
	}
	return &consentv1.WatchResponse{Message: &consentv1.WatchResponse_Filled{Filled: filled}}
}

// ScriptFills passes the stream's later fills to the channel Fills, for the test to answer.
func (s *Stream) ScriptFills() { s.scriptsFills.Store(true) }

// Fill delegates to OnFill.
func (f *Replica) Fill(
	ctx context.Context, r *consentv1.FillRequest,
) (*consentv1.FillResponse, error) {
	return f.OnFill(ctx, r)
}

// Next returns the next stream that the client opens.
func (f *Replica) Next(t *testing.T) *Stream {
	t.Helper()
	s := receive(t, "a stream to be opened", f.Opened)
	s.t = t
	return s
}

// receive receives from a channel, and fails the test if that takes more than a minute.
func receive[T any](t *testing.T, what string, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(time.Minute):
		t.Fatalf("timed out waiting for %s", what)
		panic("not reached")
	}
}

// Send assigns sequence numbers to messages and sends them.
func (s *Stream) Send(messages ...*consentv1.WatchResponse) {
	s.sendMu.Lock()
	defer s.sendMu.Unlock()
	for _, m := range messages {
		s.Sequence++
		m.Sequence = s.Sequence
		s.Out <- m
	}
}

// Ping returns the next ping.
func (s *Stream) Ping() *consentv1.WatchPing {
	s.t.Helper()
	return receive(s.t, "a ping", s.Pings)
}

// Begin resets the stream to position in epoch 7 with the tenant "shop", and sends a freshness
// proof.
func (s *Stream) Begin(position uint64) {
	s.t.Helper()
	s.Send(Reset(7, position, Tenant("shop", 1, 1)), CaughtUp())
	s.Prove(position)
}

// Prove answers the next ping with a freshness proof of age 0.
func (s *Stream) Prove(position uint64) {
	s.t.Helper()
	s.Send(Pong(s.Ping(), position, 0))
	synctest.Wait()
}

// Reset returns a message that begins a stream at a revision.
func Reset(epoch, position uint64, tenants ...*consentv1.WatchTenant) *consentv1.WatchResponse {
	reset := &consentv1.WatchReset{
		Epoch:    epoch,
		Position: position,
		Reason:   consentv1.WatchResetReason_WATCH_RESET_REASON_START,
		Tenants:  tenants,
	}
	return &consentv1.WatchResponse{Message: &consentv1.WatchResponse_Reset_{Reset_: reset}}
}

// Changes returns a WatchChanges message that advances to position. buckets must be sorted.
func Changes(
	position uint64, buckets []uint32, tenants ...*consentv1.WatchTenant,
) *consentv1.WatchResponse {
	changes := &consentv1.WatchChanges{
		Position: position,
		Buckets:  EncodeBuckets(buckets),
		Tenants:  tenants,
	}
	return &consentv1.WatchResponse{Message: &consentv1.WatchResponse_Changes{Changes: changes}}
}

// CaughtUp returns the message that marks the end of a stream's catch-up phase.
func CaughtUp() *consentv1.WatchResponse {
	return &consentv1.WatchResponse{
		Message: &consentv1.WatchResponse_CaughtUp{CaughtUp: &consentv1.WatchCaughtUp{}},
	}
}

// Bound is the staleness bound in each Pong.
const Bound = 2 * time.Second

// Pong answers a ping with a freshness proof, or without one if the age is negative.
func Pong(ping *consentv1.WatchPing, position uint64, age time.Duration) *consentv1.WatchResponse {
	pong := &consentv1.WatchPong{Id: ping.GetId(), Position: position, Bound: durationpb.New(Bound)}
	if age >= 0 {
		pong.Age = durationpb.New(age)
	}
	return &consentv1.WatchResponse{Message: &consentv1.WatchResponse_Pong{Pong: pong}}
}

// EncodeBuckets delta-encodes sorted bucket numbers as varints.
func EncodeBuckets(buckets []uint32) []byte {
	var text []byte
	last := uint32(0)
	for _, b := range buckets {
		text = binary.AppendUvarint(text, uint64(b-last))
		last = b
	}
	return text
}

// Policy is the policy document that all fake tenants share.
const Policy = "purposes:\n  newsletter: {bases: [consent]}\n"

// Tenant returns a tenant that uses Policy at the given version. Version 0 means no policy.
func Tenant(name string, number uint32, version int64) *consentv1.WatchTenant {
	t := &consentv1.WatchTenant{Name: name, Number: number, PolicyVersion: version}
	if version > 0 {
		t.PolicyDocument = []byte(Policy)
		t.Permissions = []*consentv1.WatchPermission{{Name: "newsletter", Id: 1, PurposeId: 2}}
	}
	return t
}
