// Package raftnet implements an in-memory Raft network with fault injection.
package raftnet

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Net carries the messages between replicas. Each direction between two replicas is a link that can
// be cut, delayed or held. A message that was sent arrives even if the sender has given up, as on a
// real network. Its response is ignored then.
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
		links: map[[2]string]*Link{}, transports: map[string]*Transport{},
		closed: make(chan struct{}),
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

// Change changes a link. f is called with the link locked.
func (n *Net) Change(from, to string, f func(*Link)) {
	l := n.link(from, to)
	l.mu.Lock()
	defer l.mu.Unlock()
	f(l)
}

// carry applies the link's faults to a message, and then calls deliver. The message is dropped if
// the link is cut at send time or, unless the message was held, at delivery time.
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

// Exchange calls handle on the other replica, and returns the result if request and response arrive
// before the context ends.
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
