package peernet

import (
	"io"
	"net"
	"testing"
)

// BenchmarkWire measures connection setup between replicas and the round trip of a 256-byte
// message. The "bare" mode is plain TCP without TLS or a preface.
func BenchmarkWire(b *testing.B) {
	ca := newCA(b)
	for _, mode := range []string{"bare", "plaintext", "TLS"} {
		var dial func() (net.Conn, error)
		if mode == "bare" {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				b.Fatal(err)
			}
			b.Cleanup(func() { l.Close() })
			go serveEcho(l)
			dial = func() (net.Conn, error) { return net.Dial("tcp", l.Addr().String()) }
		} else {
			var of, to Options
			if mode == "TLS" {
				of.TLS, to.TLS = ca.issue(b, "a"), ca.issue(b, "b")
			}
			from, called := openMuxAs(b, "a", of), openMuxAs(b, "b", to)
			go serveEcho(called.PeerListener())
			dial = func() (net.Conn, error) {
				return from.DialPeer(b.Context(), "b", called.Address())
			}
		}
		b.Run("begin/"+mode, func(b *testing.B) {
			for b.Loop() {
				conn, err := dial()
				if err != nil {
					b.Fatal(err)
				}
				conn.Close()
			}
		})
		b.Run("message/"+mode, func(b *testing.B) {
			conn, err := dial()
			if err != nil {
				b.Fatal(err)
			}
			defer conn.Close()
			message := make([]byte, 256)
			for b.Loop() {
				if _, err := conn.Write(message); err != nil {
					b.Fatal(err)
				}
				if _, err := io.ReadFull(conn, message); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
