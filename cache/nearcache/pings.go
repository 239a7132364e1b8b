package nearcache

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/api/freshness"
)

// pings holds the unanswered pings of one stream. Ping ids are unique across streams, so a
// duplicate pong, or a pong on the wrong stream, matches no ping.
type pings struct {
	last *atomic.Uint64 // last ping id issued; shared by all streams

	mu      sync.Mutex
	pending map[uint64]*ping
}

// ping is an in-flight stream request, for either a freshness proof or records.
type ping struct {
	id     uint64
	sentAt time.Time        // read just before the ping was sent
	round  *freshness.Round // freshness request that awaits the pong; nil for a periodic ping
	timer  *time.Timer      // runs onTimeout; nil for a ping without a time limit
	fills  []*fill          // records to fetch; nil if the ping only checks freshness
}

func newPings(last *atomic.Uint64) *pings { return &pings{last: last, pending: map[uint64]*ping{}} }

// add registers a ping that is about to be sent. If no pong arrives within the timeout, onTimeout
// is called. A zero timeout means no limit.
func (p *pings) add(sent *ping, timeout time.Duration, onTimeout func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	sent.id = p.last.Add(1)
	if timeout > 0 {
		sent.timer = time.AfterFunc(timeout, onTimeout)
	}
	p.pending[sent.id] = sent
}

// take removes and returns the pending ping that a response belongs to. It returns nil unless both
// the id and the number of requested records match. For a pong, records is 0.
func (p *pings) take(id uint64, records int) *ping {
	p.mu.Lock()
	defer p.mu.Unlock()

	sent := p.pending[id]
	if sent == nil || len(sent.fills) != records {
		return nil
	}
	p.remove(sent)
	return sent
}

// isRenewing reports whether one of the periodic pings that keep the cache fresh is in flight.
func (p *pings) isRenewing() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, sent := range p.pending {
		if sent.round == nil && sent.fills == nil {
			return true
		}
	}
	return false
}

// end fails all pending pings with the given error. It returns the record fetches that they
// carried, oldest first.
func (p *pings) end(why error) (unanswered []*fill) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(p.pending)) {
		sent := p.pending[id]
		p.remove(sent)
		sent.finish(why)
		unanswered = append(unanswered, sent.fills...)
	}
	return unanswered
}

func (p *pings) remove(sent *ping) {
	delete(p.pending, sent.id)
	if sent.timer != nil {
		sent.timer.Stop()
	}
}

// provenAt converts the proof age in a pong to the time at which the state was known to be fresh.
// The replica measured the age at some point after the ping was sent, so subtracting it from the
// send time is conservative.
func (p *ping) provenAt(age time.Duration) time.Time { return p.sentAt.Add(-age) }

// finish passes err to any callers that are waiting for this ping to confirm that the cache is
// fresh.
func (p *ping) finish(err error) {
	if p.round != nil {
		p.round.End(err)
	}
}
