package client

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/client/internal/serverstate"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
)

// monitor detects a silent connection, and measures its round-trip time.
//
// A process that is frozen or partitioned doesn't close its connections. Calls on them would block
// until gRPC's keepalive fails, which servers allow only every ten seconds. From outside, a long
// batch on a healthy replica looks the same and must not be cut off, so attempts have no timeout of
// their own. A probe tells the two apart: a health check on the same connection, which a busy
// server answers between its other work.
//
// Monitoring starts with a request and stops when any data arrives, even if the caller has given
// up. Failure detection is therefore independent of deadlines, and busy connections are never
// probed.
type monitor struct {
	replica *replica
	conn    *trackedConn
	ctx     context.Context // used by probes; ends with the connection
	stop    context.CancelFunc

	// owed is the value that conn.reads must reach. Until it does, a response is outstanding.
	owed      atomic.Uint64
	isRunning atomic.Bool

	mu    sync.Mutex
	timer *time.Timer
	reads uint64 // conn.reads at the start of the quiet period
	// The time without received data, in total and since a probe was sent. Both advance by ticks
	// rather than by the clock, so that a pause of this process adds only one tick.
	quiet, probed time.Duration
	isProbing     bool
	isProbeSent   bool
}

func newMonitor(r *replica) *monitor {
	m := &monitor{replica: r, conn: r.conn.Load()}
	if m.conn == nil {
		// With custom credentials, the connection's reads aren't counted. Use a placeholder, which
		// counts only probe responses.
		m.conn = new(trackedConn)
	}
	ctx := metadata.AppendToOutgoingContext(r.group.policy.ctx, apierrors.ProbeHeader, "1")
	m.ctx, m.stop = context.WithCancel(ctx)
	m.timer = time.AfterFunc(time.Hour, m.tick)
	m.timer.Stop()
	go m.remeasure()
	return m
}

// expect records that a response is outstanding.
func (m *monitor) expect() {
	reads := m.conn.reads.Load()
	m.owed.Store(reads + 1)
	if m.isRunning.Load() {
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.isRunning.Swap(true) {
		m.reads = reads
		m.timer.Reset(serverstate.Tick)
	}
}

// tick reports the connection's read activity to the state machine.
func (m *monitor) tick() {
	r := m.replica
	before := r.health.State()
	m.advance()
	r.refresh()

	state := r.health.State()
	isOverdue := state == serverstate.Suspect || isSilent(state)
	if isOverdue && before.IsResponsive() {
		// Calls may have to fail over, so find out which other servers respond.
		r.group.policy.probeAll()
	}
	if isSilent(state) {
		// Abort on every tick, to catch calls that were routed here during the previous abort.
		r.abortCalls(r.group.policy.servers.Load())
	}
}

// advance updates how long the connection has been silent, and probes it if necessary. It schedules
// the next tick if a response is outstanding.
func (m *monitor) advance() {
	health := m.replica.health
	hasWaiting, hasBulk := m.replica.describeCalls()

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		return
	}

	if m.noteReads() {
		// Clear isRunning before reading owed. A concurrent call of expect then either restarts the
		// timer itself, or its update of owed is visible below.
		m.isRunning.Store(false)
		if !hasWaiting && m.owed.Load() <= m.reads {
			return
		}
		m.isRunning.Store(true)
		m.timer.Reset(serverstate.Tick)
		return
	}

	m.quiet += serverstate.Tick
	switch {
	case m.isProbeSent:
		m.probed += serverstate.Tick
		if !m.replica.isPatientWith(m.probed) {
			health.Unresponsive(m.probed, hasBulk)
		}
	case m.quiet >= health.ProbeDelay():
		m.startProbe()
	}
	m.timer.Reset(serverstate.Tick)
}

// noteReads reports whether bytes have arrived since the last call, and if so resets the silence
// counters. The caller holds the lock.
func (m *monitor) noteReads() bool {
	reads := m.conn.reads.Load()
	if reads == m.reads {
		return false
	}

	m.reads = reads
	m.quiet, m.probed = 0, 0
	m.replica.health.Responded()
	return true
}

// poll reports newly received data to the state machine without waiting for the next tick.
func (m *monitor) poll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.noteReads()
}

// isQuiet reports whether a health probe has been unanswered for at least one tick, and no other
// data has arrived either. It also works after the monitor has stopped.
func (m *monitor) isQuiet() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.probed > 0 && m.conn.reads.Load() == m.reads
}

// probeNow sends a probe without waiting for a quiet period.
func (m *monitor) probeNow() {
	m.expect()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.startProbe()
}

// startProbe starts a probe, unless one is unanswered. The caller holds the lock.
func (m *monitor) startProbe() {
	if m.isProbing {
		return
	}
	m.isProbing = true

	go func() {
		m.probe()

		// Update the state now, so that a recovered server gets calls without waiting for the next
		// tick.
		m.mu.Lock()
		m.isProbing, m.isProbeSent = false, false
		if m.ctx.Err() == nil && m.probed > 0 {
			m.noteReads()
		}
		m.mu.Unlock()
		m.replica.refresh()
	}()
}

// probe sends a health check, and returns when it is answered or the connection ends.
func (m *monitor) probe() {
	calls, release := m.replica.pinnedConn()
	defer release()
	ctx, cancel := context.WithCancel(m.ctx)
	defer cancel()

	// Count the probe as sent only after NewStream returns. It blocks at the concurrent stream
	// limit, which doesn't mean that the server is unresponsive.
	check, err := calls.NewStream(ctx, &grpc.StreamDesc{}, healthpb.Health_Check_FullMethodName)
	if err != nil || sendCheck(check) != nil {
		return
	}
	m.mu.Lock()
	m.isProbeSent = true
	m.mu.Unlock()

	_ = check.RecvMsg(new(healthpb.HealthCheckResponse)) // an error is a response too
	if m.ctx.Err() == nil {
		m.conn.reads.Add(1)
	}
}

// A high round-trip time may be due to temporary load, such as a reconnect storm after a restart.
// It is therefore resampled up to remeasurements times, at doubling intervals.
const (
	remeasurements   = 8
	remeasureBackoff = 100 * time.Millisecond
)

// remeasure samples the round-trip time again, in case a high first measurement was an outlier.
func (m *monitor) remeasure() {
	health := m.replica.health
	for i := range remeasurements {
		if ctxsleep.For(m.ctx, ctxsleep.Jittered(remeasureBackoff<<i)) != nil {
			return
		}
		if health.IsCertainlyNear() {
			return
		}

		calls, release := m.replica.pinnedConn()
		began := time.Now()
		_, err := checkHealth(m.ctx, calls, new(healthpb.HealthCheckResponse))
		release()
		if err == nil {
			health.Measured(time.Since(began))
		}
	}
}

// sendCheck sends a health check request and half-closes the stream.
func sendCheck(check grpc.ClientStream) error {
	return errors.Join(check.SendMsg(&healthpb.HealthCheckRequest{}), check.CloseSend())
}

// trackedConn counts its reads.
type trackedConn struct {
	net.Conn
	reads atomic.Uint64
}

// Read counts the reads that return bytes.
func (c *trackedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.reads.Add(1)
	}
	return n, err
}
