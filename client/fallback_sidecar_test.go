package client

import (
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testlong"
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
