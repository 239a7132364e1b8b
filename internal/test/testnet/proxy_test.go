package testnet

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

// dialEcho connects to an echo server through a new proxy.
func dialEcho(t *testing.T, roundTrip time.Duration) (*Proxy, net.Conn) {
	t.Helper()
	listener, err := net.Listen("tcp", FreeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		if conn, err := listener.Accept(); err == nil {
			_, _ = io.Copy(conn, conn)
			conn.Close()
		}
	}()

	proxy := NewProxy(t, listener.Addr().String(), roundTrip)
	conn, err := net.Dial("tcp", proxy.Address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return proxy, conn
}

func TestProxyAddsRoundTrip(t *testing.T) {
	const roundTrip = 40 * time.Millisecond
	proxy, conn := dialEcho(t, roundTrip)

	began := time.Now()
	_, _ = conn.Write([]byte("ping"))
	echo := make([]byte, 4)
	if _, err := io.ReadFull(conn, echo); err != nil || string(echo) != "ping" {
		t.Fatalf("ReadFull() = %q, %v, want \"ping\"", echo, err)
	}
	if took := time.Since(began); took < roundTrip || proxy.Connections() != 1 {
		t.Errorf("round trip took %v with %d connections, want at least %v with 1",
			took, proxy.Connections(), roundTrip)
	}
}

func TestFrozenProxyHoldsBytesBack(t *testing.T) {
	proxy, conn := dialEcho(t, 0)
	thaw := proxy.Freeze()
	_, _ = conn.Write([]byte("ping"))

	echo := make([]byte, 4)
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
	if _, err := conn.Read(echo); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("Read() from a frozen proxy = %v, want a timeout", err)
	}

	thaw()
	_ = conn.SetReadDeadline(time.Time{})
	if _, err := io.ReadFull(conn, echo); err != nil || string(echo) != "ping" {
		t.Errorf("ReadFull() after unfreezing = %q, %v, want \"ping\"", echo, err)
	}
}
