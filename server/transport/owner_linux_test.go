package transport

import (
	"errors"
	"net"
	"os"
	"testing"
)

// TestOwnerIsLookedUpOnce closes a client, whose owner the kernel then no longer reports.
func TestOwnerIsLookedUpOnce(t *testing.T) {
	listener, err := Listen(t.Context(), "127.0.0.1:0", ListenOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	client, dialErr := net.Dial("tcp", listener.Addr().String())
	conn, err := listener.Accept()
	if err := errors.Join(dialErr, err); err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	asked, unasked := WithSocket(t.Context(), conn), WithSocket(t.Context(), conn)
	OwnerOf(asked)
	client.Close()

	if uid, err := OwnerOf(asked); uid != os.Geteuid() || err != nil {
		t.Errorf("second OwnerOf() = %d, %v, want %d", uid, err, os.Geteuid())
	}
	if uid, err := OwnerOf(unasked); err == nil || errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("first OwnerOf() after the close = %d, %v, want an error that denies", uid, err)
	}
}
