package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/peernet"
)

// linkProxy sits in front of a replica's peer port. The replica advertises the proxy's address
// instead of its own. Each connection starts with a plaintext preface that names both replicas
// (cluster/internal/peernet/preface.go), which tells the proxy which simulated network links apply.
type linkProxy struct {
	links    *linkSet
	target   atomic.Pointer[string]
	from, to string // source and destination; empty if taken from the preface
	listener net.Listener
	life     context.Context
	end      context.CancelFunc
	working  sync.WaitGroup
}

// pipe is a connection through a proxy.
type pipe struct {
	from, to string // source and destination replicas
	close    func()
}

// prefaceWait limits the wait for a preface, and the time to connect to the replica.
const prefaceWait = 5 * time.Second

// startProxy listens on a free port of this machine, and forwards connections to target.
func startProxy(ctx context.Context, links *linkSet, target string) (*linkProxy, error) {
	return newProxy(ctx, &linkProxy{links: links}, target)
}

// startProxyBetween is like startProxy, but has a fixed source and destination and expects no
// preface.
func startProxyBetween(
	ctx context.Context, links *linkSet, from, to, target string,
) (*linkProxy, error) {
	return newProxy(ctx, &linkProxy{links: links, from: from, to: to}, target)
}

func newProxy(ctx context.Context, p *linkProxy, target string) (*linkProxy, error) {
	p.setTarget(target)
	var config net.ListenConfig
	listener, err := config.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("listening for a proxy: %w", err)
	}
	p.listener = listener
	p.life, p.end = context.WithCancel(context.Background())
	p.working.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			p.working.Go(func() { p.serve(conn) })
		}
	})
	return p, nil
}

// Address returns the address that the proxy listens on.
func (p *linkProxy) Address() string { return p.listener.Addr().String() }

// setTarget sets the target of new connections.
func (p *linkProxy) setTarget(target string) { p.target.Store(&target) }

// Close closes the proxy and all connections through it.
func (p *linkProxy) Close() error {
	p.end()
	err := p.listener.Close()
	p.working.Wait()
	return err
}

// serve forwards conn until either side closes it.
func (p *linkProxy) serve(conn net.Conn) {
	ctx, cancel := context.WithCancel(p.life)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })

	var preface []byte
	from, to := p.from, p.to
	if from == "" {
		var err error
		if preface, from, to, err = readPreface(conn); err != nil {
			return
		}
	}

	dialer := net.Dialer{Timeout: prefaceWait}
	replica, err := dialer.DialContext(ctx, "tcp", *p.target.Load())
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = replica.Close() })

	through := &pipe{from: from, to: to, close: cancel}
	p.links.mu.Lock()
	p.links.pipes[through] = struct{}{}
	p.links.mu.Unlock()
	defer func() {
		p.links.mu.Lock()
		defer p.links.mu.Unlock()
		delete(p.links.pipes, through)
	}()

	var replies sync.WaitGroup
	replies.Go(func() {
		defer cancel()
		p.links.link(to, from).carry(ctx, conn, replica)
	})
	p.links.link(from, to).carry(ctx, replica, io.MultiReader(bytes.NewReader(preface), conn))
	cancel()
	replies.Wait()
}

// readPreface reads the connection preface without consuming any further bytes.
func readPreface(conn net.Conn) (preface []byte, from, to string, err error) {
	var read bytes.Buffer
	err = conn.SetReadDeadline(time.Now().Add(prefaceWait))
	if err != nil {
		return nil, "", "", err
	}

	from, to, err = peernet.ReadEnds(io.TeeReader(conn, &read))
	return read.Bytes(), from, to, errors.Join(err, conn.SetReadDeadline(time.Time{}))
}
