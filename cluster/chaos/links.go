package chaos

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

// Condition describes the faults of a link. The zero value is a healthy link.
type Condition struct {
	Stalled bool          // data is held until the stall ends, as with packet loss
	Delay   time.Duration // one-way latency
	Rate    int           // bytes per second; 0 for no limit
}

// linkSet simulates the network of a cluster. Each ordered pair of replicas has one link, which
// carries all their connections.
type linkSet struct {
	mu       sync.Mutex
	links    map[[2]string]*link
	pipes    map[*pipe]struct{}
	affected atomic.Int64
}

// link is a one-way network path from one replica to another.
type link struct {
	mu        sync.Mutex
	condition Condition
	changed   chan struct{} // closed when the condition changes
	affected  *atomic.Int64
}

// newLinkSet returns links without faults.
func newLinkSet() *linkSet {
	return &linkSet{links: map[[2]string]*link{}, pipes: map[*pipe]struct{}{}}
}

func (l *linkSet) link(from, to string) *link {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := [2]string{from, to}
	if l.links[key] == nil {
		l.links[key] = &link{changed: make(chan struct{}), affected: &l.affected}
	}
	return l.links[key]
}

// Set changes the condition of a link.
func (l *linkSet) Set(from, to string, c Condition) { l.link(from, to).set(c) }

// heal clears all injected link faults.
func (l *linkSet) heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, link := range l.links {
		link.set(Condition{})
	}
}

// affectedCount returns the number of sends affected by a link fault.
func (l *linkSet) affectedCount() int64 { return l.affected.Load() }

// breakConns closes the connections between two replicas, whichever of them dialed.
func (l *linkSet) breakConns(a, b string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for p := range l.pipes {
		if (p.from == a && p.to == b) || (p.from == b && p.to == a) {
			p.close()
		}
	}
}

func (l *link) set(c Condition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.condition = c
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *link) state() (Condition, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.condition, l.changed
}

// chunk is in-flight data with its delivery time.
type chunk struct {
	bytes []byte
	due   time.Time
}

// A link buffers at most maxChunks chunks per connection and direction. Beyond that the sender
// blocks, as with a full TCP window.
const (
	chunkBytes = 16 << 10
	maxChunks  = 64
)

// carry copies from a reader to a writer, subject to the link's faults, until either fails.
func (l *link) carry(ctx context.Context, to io.Writer, from io.Reader) {
	ctx, cancel := context.WithCancel(ctx)
	chunks := make(chan chunk, maxChunks)
	go func() {
		defer cancel()
		l.deliver(ctx, to, chunks)
	}()

	// Chunks in flight are still delivered after the reader ends.
	defer func() {
		close(chunks)
		<-ctx.Done()
	}()

	for {
		buf := make([]byte, chunkBytes)
		n, err := from.Read(buf)
		if n > 0 {
			condition, _ := l.state()
			select {
			case chunks <- chunk{buf[:n], time.Now().Add(condition.Delay)}:
			case <-ctx.Done():
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// deliver writes each chunk when it is due, until the channel is closed or an error occurs.
func (l *link) deliver(ctx context.Context, to io.Writer, chunks <-chan chunk) {
	for c := range chunks {
		if l.pass(ctx, c) != nil {
			return
		}
		if _, err := to.Write(c.bytes); err != nil {
			return
		}
	}
}

// pass waits until a chunk is due and the link isn't stalled.
func (l *link) pass(ctx context.Context, c chunk) error {
	condition, _ := l.state()
	if condition != (Condition{}) {
		l.affected.Add(1)
	}

	wait := time.Until(c.due)
	if condition.Rate > 0 {
		wait = max(wait, time.Duration(len(c.bytes))*time.Second/time.Duration(condition.Rate))
	}
	if err := ctxsleep.For(ctx, wait); err != nil {
		return err
	}

	for {
		condition, changed := l.state()
		if !condition.Stalled {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
