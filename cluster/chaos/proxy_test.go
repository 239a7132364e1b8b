package chaos

import (
	"bufio"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

// echo starts a server that reads the connection preface and then echoes all data.
func echo(t *testing.T) (address string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				if _, _, _, err := readPreface(conn); err == nil {
					io.Copy(conn, conn)
				}
			}()
		}
	}()
	return listener.Addr().String()
}

// echoConn is a connection from a to b, through a proxy, to an echo server.
type echoConn struct {
	t       *testing.T
	links   *linkSet
	conn    net.Conn
	answers *bufio.Reader
}

func newEchoConn(t *testing.T) *echoConn {
	t.Helper()
	links := newLinkSet()
	p, err := startProxy(t.Context(), links, echo(t))
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", p.Address())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(); p.Close() })
	if _, err := io.WriteString(conn, "cnsntd\x00p\x01r\x01c\x01a\x01b"); err != nil {
		t.Fatal(err)
	}
	k := &echoConn{t, links, conn, bufio.NewReader(conn)}
	k.roundTrip("first")
	return k
}

func (c *echoConn) send(word string) {
	c.t.Helper()
	if _, err := io.WriteString(c.conn, word+"\n"); err != nil {
		c.t.Fatal(err)
	}
}

// roundTrip sends a line, waits for the response and returns the latency.
func (c *echoConn) roundTrip(word string) (after time.Duration) {
	c.t.Helper()
	began := time.Now()
	c.send(word)
	if got, err := c.answers.ReadString('\n'); err != nil || got != word+"\n" {
		c.t.Fatalf("ReadString() = %q, %v, want %q", got, err, word)
	}
	return time.Since(began)
}

func (c *echoConn) wantSilence() {
	c.t.Helper()
	if err := c.conn.SetReadDeadline(time.Now().Add(30 * time.Millisecond)); err != nil {
		c.t.Fatal(err)
	}
	if got, err := c.answers.ReadByte(); err == nil {
		c.t.Fatalf("ReadByte() on a stalled link = %q, want a timeout", got)
	}
	if err := c.conn.SetReadDeadline(time.Time{}); err != nil {
		c.t.Fatal(err)
	}
}

// TestLinks checks that each direction is a separate link regardless of which replica dialed, and
// that stalled data is delivered once the link heals.
func TestLinks(t *testing.T) {
	for name, direction := range map[string][2]string{"there": {"a", "b"}, "back": {"b", "a"}} {
		t.Run(name, func(t *testing.T) {
			k := newEchoConn(t)
			k.links.Set("b", "c", Condition{Stalled: true})
			k.roundTrip("others are no matter")

			k.links.Set(direction[0], direction[1], Condition{Stalled: true})
			k.send("held")
			k.wantSilence()
			if k.links.affectedCount() != 1 {
				t.Errorf("affectedCount() = %d, want 1", k.links.affectedCount())
			}
			k.links.heal()
			if got, err := k.answers.ReadString('\n'); err != nil || got != "held\n" {
				t.Fatalf("ReadString() after Heal = %q, %v, want %q", got, err, "held\n")
			}

			k.links.Set(direction[0], direction[1], Condition{Delay: 40 * time.Millisecond})
			if after := k.roundTrip("slow"); after < 40*time.Millisecond {
				t.Errorf("round trip on a delayed link took %s, want at least 40ms", after)
			}
			k.links.Set(direction[0], direction[1], Condition{Rate: 100})
			if after := k.roundTrip("slow"); after < 50*time.Millisecond {
				t.Errorf("sending 5 bytes at 100 B/s took %s, want at least 50ms", after)
			}
			k.links.heal()
			k.links.breakConns("a", "c")
			k.roundTrip("still there")
			k.links.breakConns("b", "a")
			if _, err := k.answers.ReadByte(); err == nil {
				t.Error("ReadByte() after Break succeeded, want an error")
			}
		})
	}
}

// TestUnreachableReplica checks that the proxy immediately closes connections to a replica that is
// down.
func TestUnreachableReplica(t *testing.T) {
	down, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := down.Close(); err != nil {
		t.Fatal(err)
	}
	p, err := startProxyBetween(t.Context(), newLinkSet(), "a", "b", down.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	conn, err := net.Dial("tcp", p.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("Read() timed out, want the proxy to close the connection")
	}
}
