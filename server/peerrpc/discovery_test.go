package peerrpc

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
)

// TestWrongPort dials a port that speaks a different protocol, such as the peer port.
func TestWrongPort(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			conn.Write([]byte("\x20something else than HTTP/2"))
			io.Copy(io.Discard, conn) // until the caller disconnects
			conn.Close()
		}
	}()
	_, err = clientWith(nil).Introduce(t.Context(), listener.Addr().String())
	if err == nil || !strings.Contains(err.Error(), "use a --listen address") {
		t.Errorf("Introduce(non-gRPC port) = %v, want an error suggesting a --listen address", err)
	}
}

// TestConnectionRefused checks that the error includes the cause reported by the OS.
func TestConnectionRefused(t *testing.T) {
	address := deadAddress(t)
	want := fmt.Sprintf("%s: connection refused by %s", address, address)
	_, err := clientWith(nil).Introduce(t.Context(), address)
	if err == nil || err.Error() != want {
		t.Errorf("Introduce(closed port) = %v, want %s", err, want)
	}
}
