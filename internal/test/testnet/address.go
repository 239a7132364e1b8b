// Package testnet provides free addresses and a delaying proxy for tests that start servers.
package testnet

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
)

// host returns an address of this machine that no other test process uses. So no other process can
// take a server's port during a restart. Only Linux has enough loopback addresses.
var host = sync.OnceValue(func() string {
	pid := os.Getpid()
	own := net.IPv4(127, byte(1+pid>>16%254), byte(pid>>8), byte(pid)).String()
	listener, err := net.Listen("tcp", net.JoinHostPort(own, "0"))
	if err != nil {
		return "127.0.0.1"
	}
	_ = listener.Close() // nobody has connected
	return own
})

// nextPort counts through ports below the range that the system uses for outgoing connections.
var nextPort atomic.Int32

const firstPort, ports = 10_000, 20_000

// FreeAddress returns a loopback address that no process listens on. It returns each address once.
func FreeAddress(tb testing.TB) string {
	tb.Helper()
	nextPort.CompareAndSwap(0, rand.Int32N(ports)+1)
	for {
		address := net.JoinHostPort(host(), fmt.Sprint(firstPort+nextPort.Add(1)%ports))
		listener, err := net.Listen("tcp", address)
		if err == nil {
			_ = listener.Close() // nobody has connected
			return address
		}
	}
}
