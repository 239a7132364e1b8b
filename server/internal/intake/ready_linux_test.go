package intake

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"google.golang.org/grpc/mem"
)

// readyReader is the optional interface that gRPC looks for.
type readyReader interface {
	ReadOnReady(size int, pool mem.BufferPool) (*[]byte, int, error)
}

// watchedPool counts the buffers in use, and calls onPut after the return of a buffer.
type watchedPool struct {
	inUse int
	onPut func()
}

func (p *watchedPool) Get(length int) *[]byte {
	p.inUse++
	return new(make([]byte, length))
}

func (p *watchedPool) Put(*[]byte) {
	p.inUse--
	if p.onPut != nil {
		p.onPut()
	}
}

func TestIdleConnectionHoldsNoBuffer(t *testing.T) {
	r := newConnRig(t)

	// The client sends nothing until the idle connection has returned its buffer.
	pool := &watchedPool{onPut: func() { _, _ = r.client.Write([]byte{7}) }}
	buffer, n, err := r.server.(readyReader).ReadOnReady(1, pool)
	if err != nil || n != 1 || (*buffer)[0] != 7 || pool.inUse != 1 {
		t.Errorf("ReadOnReady() = %v, %d, %v with %d buffers in use, want one buffer with [7]",
			buffer, n, err, pool.inUse)
	}
}

func TestReadOnReadyErrors(t *testing.T) {
	reset := func(r *connRig) {
		_ = r.client.(*net.TCPConn).SetLinger(0)
		r.client.Close()
	}
	for want, end := range map[error]func(*connRig){
		io.EOF:             func(r *connRig) { r.client.Close() },
		net.ErrClosed:      func(r *connRig) { r.server.Close() },
		syscall.ECONNRESET: reset,
	} {
		r, pool := newConnRig(t), new(watchedPool)
		end(r)

		buffer, n, err := r.server.(readyReader).ReadOnReady(64, pool)
		if !errors.Is(err, want) || buffer != nil || n != 0 || pool.inUse != 0 {
			t.Errorf("ReadOnReady() = %v, %d, %v with %d buffers in use, want only the error %v",
				buffer, n, err, pool.inUse, want)
		}
	}
}
