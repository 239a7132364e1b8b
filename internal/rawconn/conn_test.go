package rawconn_test

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/rawconn"
)

// connect returns both ends of a TCP connection.
func connect(t *testing.T) (client, server net.Conn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	client, dialErr := net.Dial("tcp", listener.Addr().String())
	server, acceptErr := rawconn.Listener{Listener: listener}.Accept()
	if err := errors.Join(dialErr, acceptErr); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		client.Close()
		server.Close()
	})
	return rawconn.Wrap(client), server
}

func TestWriteLargerThanTheBuffers(t *testing.T) {
	client, server := connect(t)
	sent := make([]byte, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent)

	go func() {
		defer client.Close()
		if n, err := client.Write(sent); n != len(sent) || err != nil {
			t.Errorf("wrote %d bytes: %v", n, err)
		}
	}()

	if received, err := io.ReadAll(server); err != nil || !bytes.Equal(received, sent) {
		t.Errorf("received %d bytes that differ: %v", len(received), err)
	}
}

// net/http and gRPC tell errors apart by their type and operation.
func TestErrorsAreThoseOfPackageNet(t *testing.T) {
	client, server := connect(t)
	wantError := func(err error, op string, cause error) {
		t.Helper()
		failure, ok := errors.AsType[*net.OpError](err)
		if !ok || failure.Op != op || (cause != nil && !errors.Is(err, cause)) {
			t.Errorf("error %v, want %v in a %s", err, cause, op)
		}
	}

	_ = server.SetReadDeadline(time.Now().Add(time.Millisecond))
	_, err := server.Read(make([]byte, 1))
	wantError(err, "read", os.ErrDeadlineExceeded)

	_ = server.SetReadDeadline(time.Time{})
	go server.Close()
	_, err = server.Read(make([]byte, 1))
	wantError(err, "read", net.ErrClosed)

	for err = nil; err == nil; {
		_, err = client.Write([]byte("until the reset arrives"))
	}
	wantError(err, "write", nil)
}
