package sockowner

import (
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func listen(t *testing.T, network, address string) net.Listener {
	t.Helper()
	l, err := net.Listen(network, address)
	if err != nil {
		t.Skipf("this machine can't listen on %s: %v", address, err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func accept(t *testing.T, l net.Listener) net.Conn {
	t.Helper()
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// connect returns both ends of a new connection.
func connect(t *testing.T, network, address string) (client, server net.Conn) {
	t.Helper()
	l := listen(t, network, address)
	client, err := net.Dial(network, l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client, accept(t, l)
}

func wantOwner(t *testing.T, conn net.Conn, want int) {
	t.Helper()
	if got, err := Lookup(conn); got != want || err != nil {
		t.Errorf("Lookup() = %d, %v, want %d", got, err, want)
	}
}

func TestLookup(t *testing.T) {
	for name, tt := range map[string]struct{ network, address string }{
		"IPv4":                   {"tcp", "127.0.0.1:0"},
		"other loopback address": {"tcp", "127.0.0.2:0"},
		"IPv6":                   {"tcp", "[::1]:0"},
		"Unix socket":            {"unix", filepath.Join(t.TempDir(), "s")},
	} {
		t.Run(name, func(t *testing.T) {
			client, server := connect(t, tt.network, tt.address)
			wantOwner(t, server, os.Geteuid())

			// A client may end its request by closing its sending side.
			client.(interface{ CloseWrite() error }).CloseWrite()
			io.Copy(io.Discard, server)
			wantOwner(t, server, os.Geteuid())
		})
	}
}

// TestMappedAddress connects an IPv6 socket to an IPv4 address, as Java does.
func TestMappedAddress(t *testing.T) {
	l := listen(t, "tcp", "127.0.0.1:0")
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Skipf("this machine has no IPv6: %v", err)
	}
	defer unix.Close(fd)

	// Root can give the socket away, which shows that the lookup doesn't find the server's end.
	owner := os.Geteuid()
	if unix.Fchown(fd, owner+1, -1) == nil {
		owner++
	}

	to := l.Addr().(*net.TCPAddr)
	mapped := &unix.SockaddrInet6{Port: to.Port, Addr: [16]byte(to.IP.To16())}
	if err := unix.Connect(fd, mapped); err != nil {
		t.Fatal(err)
	}
	wantOwner(t, accept(t, l), owner)
}

// TestClosedClient checks that a closed socket is taken neither for root's nor for a system that
// reports no owners.
func TestClosedClient(t *testing.T) {
	for name, tt := range map[string]struct{ resets, isPortReused bool }{
		"closed":                      {},
		"reset":                       {resets: true},
		"reset, and its port listens": {resets: true, isPortReused: true},
	} {
		t.Run(name, func(t *testing.T) {
			client, server := connect(t, "tcp", "127.0.0.1:0")
			if tt.resets {
				client.(*net.TCPConn).SetLinger(0)
			}
			client.Close()
			io.Copy(io.Discard, server)
			if tt.isPortReused {
				listen(t, "tcp", client.LocalAddr().String())
			}

			if uid, err := Lookup(server); !errors.Is(err, errNoClient) {
				t.Errorf("Lookup() = %d, %v, want %v", uid, err, errNoClient)
			}
		})
	}
}

func TestClosedUnixSocket(t *testing.T) {
	client, server := connect(t, "unix", filepath.Join(t.TempDir(), "s"))
	client.Close()
	wantOwner(t, server, os.Geteuid())

	server.Close()
	if uid, err := Lookup(server); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Lookup(closed connection) = %d, %v, want %v", uid, err, net.ErrClosed)
	}
}

// TestMissingProtocol checks the premise of explainMissing with a protocol that no kernel has.
func TestMissingProtocol(t *testing.T) {
	const experimental = 253
	listing := newRequest(unix.AF_INET)
	listing.Header.Flags |= unix.NLM_F_DUMP
	listing.Protocol = experimental

	if _, err := query(listing); !errors.Is(err, unix.ENOENT) {
		t.Errorf("query(listing of protocol %d) = %v, want ENOENT", experimental, err)
	}
}
