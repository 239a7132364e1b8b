// Package raftnet implements an in-memory Raft network with fault injection.
package raftnet

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Net is a simulated network between replicas. Each one-way link can be cut, delayed or held. As on
// a real network, a message is delivered even if the sender has stopped waiting, in which case the
// response is discarded.
type Net struct {
	Affected    atomic.Int64 // messages that were subject to a fault
	DropCommits atomic.Bool  // drop messages that only carry a commit index

	mu         sync.Mutex
	links      map[[2]string]*Link
	transports map[string]*Transport
	messages   sync.WaitGroup // messages in flight
	closed     chan struct{}
}

// New returns a network without faults.
func New() *Net {
	return &Net{
		links:      map[[2]string]*Link{},
		transports: map[string]*Transport{},
		closed:     make(chan struct{}),
	}
}

// Close drops in-flight messages, and waits for their goroutines. Close all replicas first.
func (n *Net) Close() {
	close(n.closed)
	n.messages.Wait()
}

// Closed returns a channel that is closed by Close.
func (n *Net) Closed() <-chan struct{} { return n.closed }

// Link is one direction between two replicas.
type Link struct {
	mu    sync.Mutex
	Cut   bool
	Delay time.Duration
	Held  chan struct{} // if not nil, messages wait until it is closed
}

func (l *Link) state() (cut bool, delay time.Duration, held chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Cut, l.Delay, l.Held
}

func (n *Net) link(from, to string) *Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.links[[2]string{from, to}]
	if l == nil {
		l = &Link{}
		n.links[[2]string{from, to}] = l
	}
	return l
}

// Change calls f to modify a link, with the link's lock held.
func (n *Net) Change(from, to string, f func(*Link)) {
	l := n.link(from, to)
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l)
}

// carry applies the link's faults to a message, and then calls deliver. The message is dropped if
// the link is cut at send time or at delivery time. A held message survives a later cut.
func (n *Net) carry(from, to string, deliver func()) {
	l := n.link(from, to)
	n.messages.Go(func() {
		cut, delay, held := l.state()
		if cut || delay > 0 || held != nil {
			n.Affected.Add(1)
		}

		switch {
		case cut:
			return
		case held != nil:
			select {
			case <-held:
			case <-n.closed:
				return
			}
		case delay > 0:
			select {
			case <-time.After(delay):
			case <-n.closed:
				return
			}
		}

		isCutNow, _, _ := l.state()
		if !isCutNow || held != nil {
			deliver()
		}
	})
}

// Exchange simulates an RPC that is served by handle. It returns the context's error if the round
// trip doesn't complete in time.
func Exchange[T any](
	ctx context.Context, n *Net, from, to string, handle func() (T, error),
) (value T, err error) {
	type answer struct {
		value T
		err   error
	}
	answers := make(chan answer, 1)
	n.carry(from, to, func() {
		v, err := handle()
		n.carry(to, from, func() { answers <- answer{v, err} })
	})
	select {
	case a := <-answers:
		return a.value, a.err
	case <-ctx.Done():
		return value, ctx.Err()
	}
}
