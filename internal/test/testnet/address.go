// Package testnet provides free addresses and a delaying proxy for tests that start servers.
package testnet

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/internal/test/testwait"
)

// host returns a loopback IP unique to this test process, so that other processes can't take a
// restarting server's port. Only Linux provides enough loopback addresses.
var host = sync.OnceValue(func() string {
	pid := os.Getpid()
	own := net.IPv4(127, byte(1+pid>>16%254), byte(pid>>8), byte(pid)).String()
	listener, err := net.Listen("tcp", net.JoinHostPort(own, "0"))
	if err != nil {
		return "127.0.0.1"
	}
	_ = listener.Close() // the listener was only a probe
	return own
})

// nextPort allocates ports sequentially, below the ephemeral port range.
var nextPort atomic.Int32

const firstPort, ports = 10_000, 20_000

// FreeAddress returns a loopback address that no process listens on. It returns each address once.
func FreeAddress(tb testing.TB) string {
	tb.Helper()
	nextPort.CompareAndSwap(0, rand.Int32N(ports)+1)
	for {
		address := net.JoinHostPort(host(), fmt.Sprint(firstPort+nextPort.Add(1)%ports))
		if isFree(address) {
			return address
		}
	}
}

// WaitFree waits until a server can listen on a TCP address. A test calls it before it restarts a
// server in its own process. If a parallel test starts a program meanwhile, the forked process
// holds a copy of the closed listener, and thereby the port, until it calls exec.
func WaitFree(tb testing.TB, address string) {
	tb.Helper()
	testwait.For(tb, address+" to be free", func() bool { return isFree(address) })
}

// SocketPath returns an unused path for a Unix socket. macOS limits such a path to 103 bytes, and
// its TMPDIR takes 49, which leaves no room for the test's name that [testing.T.TempDir] adds.
func SocketPath(tb testing.TB) string {
	tb.Helper()
	dir, err := os.MkdirTemp("", "socket")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = os.RemoveAll(dir) })
	return filepath.Join(dir, "s")
}

// isFree reports whether a server can listen on an address.
func isFree(address string) bool {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return false
	}
	defer listener.Close()

	// A concurrently forked process holds a copy of the socket until it calls exec, so Close may
	// not release the port immediately. On Linux, shutting the socket down does.
	if file, err := listener.(*net.TCPListener).File(); err == nil {
		defer file.Close()
		if socket, err := net.FileConn(file); err == nil {
			defer socket.Close()
			_ = socket.(*net.TCPConn).CloseRead()
		}
	}
	return true
}
