package testnet

import (
	"bytes"
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

// Each direction buffers up to maxChunks reads of chunkBytes each.
const maxChunks, chunkBytes = 4096, 64 << 10

// Proxy is a TCP proxy that simulates a distant or a hung server. It delays bytes without limiting
// the bandwidth. It is safe for concurrent use.
type Proxy struct {
	// Address is the proxy's loopback listen address.
	Address string

	ctx         context.Context // ends on test cleanup
	target      atomic.Pointer[string]
	roundTrip   atomic.Int64
	connections atomic.Int64
	goroutines  sync.WaitGroup

	mu     sync.Mutex
	thawed chan struct{} // closed while the proxy isn't frozen
}

// NewProxy starts a TCP proxy to target that adds the given round-trip latency. It is closed on
// test cleanup.
func NewProxy(tb testing.TB, target string, roundTrip time.Duration) *Proxy {
	tb.Helper()
	listener, err := net.Listen("tcp", FreeAddress(tb))
	if err != nil {
		tb.Fatal(err)
	}

	p := NewLink(tb)
	p.Address = listener.Addr().String()
	p.SetTarget(target)
	p.SetRoundTrip(roundTrip)

	p.goroutines.Go(func() { p.accept(listener) })
	tb.Cleanup(func() { listener.Close() })
	return p
}

// NewLink returns a proxy without a listener, for use with Wrap in a synctest bubble. It is closed
// on test cleanup.
func NewLink(tb testing.TB) *Proxy {
	tb.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	p := &Proxy{ctx: ctx, thawed: make(chan struct{})}
	close(p.thawed)
	tb.Cleanup(func() {
		cancel()
		p.goroutines.Wait()
	})
	return p
}

// Wrap returns an in-memory connection that leads through the proxy to server.
func (p *Proxy) Wrap(server net.Conn) net.Conn {
	near, far := net.Pipe()
	p.connections.Add(1)
	p.goroutines.Go(func() {
		defer far.Close()
		p.forward(far, server)
	})
	return near
}

// SetTarget sends new connections to another address, as a load balancer does. Open connections
// keep their target.
func (p *Proxy) SetTarget(address string) { p.target.Store(&address) }

// SetRoundTrip changes the delay of the bytes that arrive from now on.
func (p *Proxy) SetRoundTrip(d time.Duration) { p.roundTrip.Store(int64(d)) }

// Connections returns the number of connections that were accepted so far.
func (p *Proxy) Connections() int { return int(p.connections.Load()) }

// Freeze holds back all bytes until thaw is called, as a suspended process does. Connections stay
// open, and new connections are accepted. thaw may be called more than once.
func (p *Proxy) Freeze() (thaw func()) {
	thawed := make(chan struct{})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.thawed = thawed
	return sync.OnceFunc(func() { close(thawed) })
}

func (p *Proxy) accept(listener net.Listener) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		p.connections.Add(1)
		p.goroutines.Go(func() {
			defer client.Close()
			if server, err := Dial(p.ctx, *p.target.Load()); err == nil {
				p.forward(client, server)
			}
		})
	}
}

// forward copies both directions of a connection until one of them ends, and closes server.
func (p *Proxy) forward(client, server net.Conn) {
	defer server.Close()

	ctx, end := context.WithCancel(p.ctx)
	defer end()
	for _, ends := range [][2]net.Conn{{client, server}, {server, client}} {
		chunks := make(chan chunk, maxChunks)
		p.goroutines.Go(func() { p.read(ctx, ends[0], chunks) })
		p.goroutines.Go(func() {
			defer end()
			p.write(ctx, ends[1], chunks)
		})
	}
	<-ctx.Done()
}

// Dial connects to host:port or unix://path.
func Dial(ctx context.Context, address string) (net.Conn, error) {
	if path, isSocket := strings.CutPrefix(address, "unix://"); isSocket {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

// chunk is the result of one read.
type chunk struct {
	data []byte
	due  time.Time
}

func (p *Proxy) read(ctx context.Context, from net.Conn, chunks chan<- chunk) {
	defer close(chunks)
	buffer := make([]byte, chunkBytes)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}

		due := time.Now().Add(time.Duration(p.roundTrip.Load()) / 2)
		select {
		case chunks <- chunk{bytes.Clone(buffer[:n]), due}:
		case <-ctx.Done():
			return
		}
	}
}

func (p *Proxy) write(ctx context.Context, to net.Conn, chunks <-chan chunk) {
	for c := range chunks {
		if ctxsleep.For(ctx, time.Until(c.due)) != nil || !p.waitUntilThawed(ctx) {
			return
		}
		if _, err := to.Write(c.data); err != nil {
			return
		}
	}
}

// waitUntilThawed blocks while the proxy is frozen. It returns false if ctx is done first.
func (p *Proxy) waitUntilThawed(ctx context.Context) bool {
	p.mu.Lock()
	thawed := p.thawed
	p.mu.Unlock()

	select {
	case <-thawed:
		return true
	case <-ctx.Done():
		return false
	}
}
