package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/testlong"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// wantAllAtSidecar fails if the fallbacks have got any request.
func (p *poolTest) wantAllAtSidecar() {
	p.Helper()
	if got := p.servers[1].asked.Load() + p.servers[2].asked.Load(); got > 0 {
		p.Errorf("the fallbacks got %d requests, want none", got)
	}
}

// TestNearlySpentDeadlineStaysAtSidecar has a few cache misses that need more time than they have.
func TestNearlySpentDeadlineStaysAtSidecar(t *testing.T) {
	const ms = time.Millisecond
	for _, left := range []time.Duration{ms, 5 * ms, 18 * ms} {
		forEachReadKind(t, func(p *poolTest, kind readKind) {
			p.setSidecar(true)
			p.servers[0].delay[newVisitor] = left + ms
			hasty := p.another()
			for range 10 {
				hasty.start(kind, newVisitor, left)
				time.Sleep(100 * ms)
				p.start(kind, anna, 50*ms)
			}

			p.wantNoFailure()
			p.wantAllAtSidecar()
		})
	}
}

// TestTightReadsFailOver has reads that are just long enough to be split, at a hung sidecar.
func TestTightReadsFailOver(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct{ byDefault, timeout, rtt time.Duration }{
		"a short default timeout": {byDefault: 10 * ms, timeout: 10 * ms},
		"a context with 20 ms":    {byDefault: defaultTimeout, timeout: 20*ms - ms/10},
		"fallbacks 19 ms away":    {byDefault: defaultTimeout, timeout: 50 * ms, rtt: 19 * ms},
	} {
		withDistantPool(t, tt.rtt, []Option{WithTimeout(tt.byDefault)}, func(p *poolTest) {
			p.setSidecar(true)
			p.servers[0].latency.Store(int64(time.Hour))
			got := p.load(readKinds["bid request"], 10*ms, time.Second, tt.timeout)
			if got.failed > 0 {
				p.Errorf("%s: got %+v, want no failure", name, got)
			}
		})
	}
}

// TestDistantReplicasDoNotBypassSidecar has rare cache misses that take a little longer than the
// round trip to the replicas. Some have less time than that.
func TestDistantReplicasDoNotBypassSidecar(t *testing.T) {
	const ms = time.Millisecond
	for _, rtt := range []time.Duration{23 * ms, 45 * ms} {
		forEachReadKindAt(t, rtt, func(p *poolTest, kind readKind) {
			p.setSidecar(true)
			p.servers[0].delay[newVisitor] = rtt + 3*ms
			hasty := p.another()
			for range 3 {
				hasty.start(kind, newVisitor, rtt-ms)
				time.Sleep(100 * ms)
				p.start(kind, newVisitor, 50*ms)
				time.Sleep(100 * ms)
				p.start(kind, anna, 50*ms)
				time.Sleep(10 * time.Second)
			}

			p.wantNoFailure()
			p.wantAllAtSidecar()
		})
	}
}

// TestHungSidecarWithDistantReplicasIsLeft loses only the reads that start within one timeout.
func TestHungSidecarWithDistantReplicasIsLeft(t *testing.T) {
	const interval, timeout = 10 * time.Millisecond, 50 * time.Millisecond
	forEachReadKindAt(t, 30*time.Millisecond, func(p *poolTest, kind readKind) {
		p.setSidecar(true)
		p.servers[0].latency.Store(int64(time.Hour))

		p.load(kind, interval, timeout, timeout)
		if got := p.load(kind, interval, time.Second, timeout); got.failed > 0 {
			p.Errorf("got %+v after the first timeouts, want no failure", got)
		}
	})
}

// TestSlowReplicasDoNotBypassSidecar has replicas that need 30 of 50 ms, and so do cache misses.
func TestSlowReplicasDoNotBypassSidecar(t *testing.T) {
	testlong.Skip(t)
	const interval, timeout = 10 * time.Millisecond, 50 * time.Millisecond
	forEachReadKind(t, func(p *poolTest, kind readKind) {
		p.setSidecar(true)
		p.setLatency(timeout * 6 / 10)
		p.servers[0].latency.Store(0)
		p.servers[0].delay[newVisitor] = timeout * 6 / 10
		missAndHits := func() {
			p.start(kind, newVisitor, timeout)
			p.load(kind, interval, 20*interval, timeout)
		}

		// The first misses have to show that the fallbacks are no faster, and that the hits are no
		// recovery.
		for range 40 {
			missAndHits()
		}
		for range 40 {
			missAndHits()
			p.wantNoFailure()
			p.wantAllAtSidecar()
		}
	})
}

// TestLostWritesKeepChecksAtSidecar has a sidecar that has seen writes which its replicas have
// lost. The replicas don't know that, and would allow.
func TestLostWritesKeepChecksAtSidecar(t *testing.T) {
	const timeout = 50 * time.Millisecond
	loss, err := status.New(codes.Unavailable, "lost writes").WithDetails(&errdetails.ErrorInfo{
		Reason: "STALE", Metadata: map[string]string{apierrors.LostWritesKey: "true"},
	})
	if err != nil {
		t.Fatal(err)
	}

	for way, opts := range map[string][]Option{"stream": nil, "unary": {WithUnaryCalls()}} {
		t.Run(way, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, n := dialSidecar(t, append(opts, WithTimeout(timeout), quietly)...)
				wantDenials := func(when string, pause time.Duration) {
					for range 10 {
						if c.Allowed(t.Context(), anna, newsletter) {
							t.Fatalf("Allowed() %s = true, want false", when)
						}
						time.Sleep(pause)
					}
				}

				n.replicas[0].stale.Store(loss)
				wantDenials("across several streams", streamLifetime/3)

				if err := c.Withdraw(t.Context(), nobody, newsletter); err != nil {
					t.Fatal(err)
				}
				n.replicas[0].latency.Store(int64(timeout * 2 / 3))
				wantDenials("after a write, at a slow sidecar", timeout)
				n.replicas[0].freeze(true)
				wantDenials("at a frozen sidecar", time.Second)
				if err := c.Withdraw(t.Context(), nobody, newsletter); err != nil {
					t.Errorf("Withdraw() at a frozen sidecar = %v, want nil from a fallback", err)
				}
				n.replicas[0].freeze(false)
				n.setDown(true, 0)
				wantDenials("while the sidecar is down", time.Second)
				n.setDown(false, 0)

				// After the repair, the fallbacks are used again.
				n.replicas[0].latency.Store(0)
				n.replicas[0].stale.Store(nil)
				time.Sleep(5 * time.Second)
				for _, isFrozen := range []bool{false, true} {
					n.replicas[0].freeze(isFrozen)
					if !c.Allowed(t.Context(), anna, newsletter) {
						t.Errorf("Allowed() after the repair = false, want true (frozen: %t)",
							isFrozen)
					}
				}
			})
		})
	}
}

// A server sends a failed check with a status and with results. The status decides, whatever the
// results say.
func TestFailedStreamCheckWithResultsFailsOver(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialSidecar(t)
		n.replicas[0].stale.Store(status.Convert(statusWithReason(t, codes.Unavailable, "STALE")))
		n.replicas[1].denies.Store(true)
		n.replicas[2].denies.Store(true)

		answer, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
		if err != nil || answer.Allowed {
			t.Errorf("Check() = allowed %t, %v, want the fallback's denial", answer.Allowed, err)
		}
	})
}
