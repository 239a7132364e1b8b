package server

import (
	"context"
	"errors"
	"math"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/auth"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

func TestLimits(t *testing.T) {
	r := newRig(t)
	big := &consentv1.CheckRequest{
		Subject: anna, Permissions: []string{strings.Repeat("x", 64<<10)},
	}
	_, err := r.permissions.Check(background(t), big)
	wantError(t, err, codes.ResourceExhausted, "MESSAGE_TOO_LARGE")

	stream := must[consentv1.PermissionService_StreamCheckClient](t)(r.permissions.StreamCheck(
		background(t),
	))
	if err := stream.Send(ask(1, big)); err != nil {
		t.Fatal(err)
	}
	wantStatus(t,
		status.FromProto(must[*consentv1.StreamCheckResponse](t)(stream.Recv()).GetStatus()),
		codes.ResourceExhausted, "MESSAGE_TOO_LARGE")

	// gRPC itself rejects messages over 4 MiB, without an ErrorInfo.
	_, err = segmentOnce(t, r, &consentv1.Segment{Permission: "crm_storage"},
		packed(strings.Repeat("x", 4<<20)))
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("CheckSegment(chunk over 4 MiB) = %v, want ResourceExhausted", err)
	}
	_, err = r.permissions.BatchCheck(background(t), &consentv1.BatchCheckRequest{
		Permissions: []string{strings.Repeat("x", 4<<20)},
	})
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("BatchCheck(request over 4 MiB) = %v, want ResourceExhausted", err)
	}

	for size, wantOK := range map[int]bool{9 << 10: true, 64 << 10: true, 80 << 10: false} {
		ctx := metadata.AppendToOutgoingContext(background(t), "baggage", strings.Repeat("y", size))
		_, err = r.permissions.Check(ctx, &consentv1.CheckRequest{
			Subject: anna, Permissions: []string{"crm_storage"},
		})
		if (err == nil) != wantOK {
			t.Errorf("Check(header of %d bytes) = %v, want success = %t", size, err, wantOK)
		}
	}
}

// TestStreamsOfAConnectionAreBounded checks that a stream beyond the per-connection limit blocks
// until another stream ends.
func TestStreamsOfAConnectionAreBounded(t *testing.T) {
	r := newRig(t)
	good := ask(1, &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}})
	const maxStreams = 1024
	var last consentv1.PermissionService_StreamCheckClient
	open := background(t)
	for range maxStreams {
		last = must[consentv1.PermissionService_StreamCheckClient](t)(
			r.permissions.StreamCheck(open),
		)
	}
	if err := last.Send(good); err != nil {
		t.Fatal(err)
	}
	must[*consentv1.StreamCheckResponse](t)(last.Recv())
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if _, err := r.permissions.Check(
		ctx, good.GetCheck(),
	); status.Code(err) != codes.DeadlineExceeded {
		t.Errorf("Check() at the stream limit = %v, want DeadlineExceeded", err)
	}
	if err := last.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if _, err := r.permissions.Check(background(t), good.GetCheck()); err != nil {
		t.Errorf("Check() after closing a stream = %v, want nil", err)
	}
}

// TestShedding checks that large requests are rejected at half capacity, and single checks at full
// capacity.
func TestShedding(t *testing.T) {
	r := newRig(t, func(o *Options) { o.MaxInFlight = 4 })
	check := func() error {
		_, err := r.permissions.Check(background(t), &consentv1.CheckRequest{
			Subject: anna, Permissions: []string{"crm_storage"},
		})
		return err
	}
	batch := func() error {
		_, err := r.permissions.BatchCheck(background(t), &consentv1.BatchCheckRequest{
			Permissions: []string{"crm_storage"},
			Questions:   []*consentv1.CheckQuestion{{Subject: anna}},
		})
		return err
	}
	if err := errors.Join(check(), batch()); err != nil {
		t.Fatal(err)
	}
	gate := r.server.shared.gate
	releaseHalf := occupy(t, gate, 2)
	if err := check(); err != nil {
		t.Errorf("Check() at half capacity = %v, want nil", err)
	}
	wantError(t, batch(), codes.ResourceExhausted, "OVERLOADED")
	releaseRest := occupy(t, gate, 2)
	wantError(t, check(), codes.ResourceExhausted, "OVERLOADED")
	if _, err := healthpb.NewHealthClient(r.conn).Check(
		background(t), &healthpb.HealthCheckRequest{},
	); err != nil {
		t.Errorf("health check at full capacity = %v, want nil", err)
	}
	releaseHalf()
	releaseRest()
	if err := errors.Join(check(), batch()); err != nil {
		t.Errorf("Check() and BatchCheck() after releasing all capacity = %v, want nil", err)
	}
	testwait.For(t, "all slots to be released", func() bool { return isIdle(gate) })
}

// TestBusyCallerDoesNotStarveOthers checks that a caller at its concurrency limit is rejected while
// other callers are still served, and that opt-outs are accepted under any load.
func TestBusyCallerDoesNotStarveOthers(t *testing.T) {
	r := newRig(t, withCallers(t), func(o *Options) { o.MaxInFlight = 8 })
	busy := r.callAs(t, "check")
	defer occupyBy(t, 5, func() (auth.Reservation, error) { return busy.Acquire(nil) })()
	wantError(t, r.checkAs(as(background(t), "check")), codes.ResourceExhausted, "OVERLOADED")
	if err := r.checkAs(as(background(t), "sidecar")); err != nil {
		t.Errorf("Check() by another caller = %v, want nil", err)
	}
	if !strings.Contains(r.metrics(t), `consentd_caller_overloads_total{caller="check"} 1`) {
		t.Error("consentd_caller_overloads_total for the busy caller is missing or wrong, want 1")
	}
	defer occupy(t, r.server.shared.gate, 3)()
	write := func(kind consentv1.EventKind) error {
		_, err := r.records.WriteEvents(as(background(t), "record"), &consentv1.WriteEventsRequest{
			Events: []*consentv1.Event{eventOf(anna, kind, "newsletter/email")},
		})
		return err
	}
	wantError(t, write(consentv1.EventKind_EVENT_KIND_GRANTED), codes.ResourceExhausted,
		"OVERLOADED")
	if err := write(consentv1.EventKind_EVENT_KIND_WITHDRAWN); err != nil {
		t.Errorf("WriteEvents(withdrawal) at full capacity = %v, want nil", err)
	}
}

// occupy reserves weight units of the server's capacity, simulating in-flight calls.
func occupy(t *testing.T, gate *auth.Gate, weight int) (release func()) {
	t.Helper()
	acquire := func() (auth.Reservation, error) { return gate.Acquire(t.Context()) }
	return occupyBy(t, weight, acquire)
}

func occupyBy(t *testing.T, weight int, acquire func() (auth.Reservation, error)) (release func()) {
	t.Helper()
	held := make([]auth.Reservation, weight)
	for i := range held {
		held[i] = must[auth.Reservation](t)(acquire())
	}

	return func() {
		for _, reservation := range held {
			reservation.Release()
		}
	}
}

// callAs returns a Check call that is authorized with the given token.
func (r *rig) callAs(tb testing.TB, token string) *auth.Call {
	tb.Helper()
	ctx := peer.NewContext(tb.Context(), &peer.Peer{Addr: new(net.UnixAddr)})
	ctx = metadata.NewIncomingContext(ctx, metadata.Pairs("authorization", "Bearer "+token))

	const method = consentv1.PermissionService_Check_FullMethodName
	return new(must[auth.Call](tb)(r.server.shared.gate.Authorize(ctx, method)))
}

// exhaustRate uses up an hour of quota for a caller that is limited to one check per second.
func (r *rig) exhaustRate(tb testing.TB, token string) {
	tb.Helper()
	hour := &wire.Chunk{Lengths: make([]uint32, 3600)}
	if err := r.callAs(tb, token).Check(tb.Context(), hour); err != nil {
		tb.Fatal(err)
	}
}

// isIdle reports whether no call holds any capacity. A maximum-size batch is admitted only in that
// state.
func isIdle(gate *auth.Gate) bool { return admitsBatch(gate, math.MaxInt32) }

func admitsBatch(gate *auth.Gate, checks int) bool {
	held, err := gate.AcquireLarge(context.Background(), checks)
	held.Release()
	return err == nil
}
