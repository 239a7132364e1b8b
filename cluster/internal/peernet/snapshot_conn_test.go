package peernet

import (
	"errors"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftfix"
)

// TestSlowSnapshotOutlivesRaftsDeadline checks that a snapshot transfer can exceed Raft's deadline
// while it makes progress, but times out if the receiver stalls.
func TestSlowSnapshotOutlivesRaftsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer near.Close()
		defer far.Close()

		const size = 100
		go func() {
			for range size {
				time.Sleep(raftfix.SnapshotStall / 2)
				_, _ = far.Read(make([]byte, 1))
			}
			time.Sleep(time.Minute)
			_, _ = far.Write([]byte("answer"))
		}()

		conn := &snapshotConn{Conn: near}
		if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		for range size {
			if _, err := conn.Write([]byte("x")); err != nil {
				t.Fatalf("Write() to a slow receiver = %v, want nil", err)
			}
		}
		if _, err := conn.Read(make([]byte, 10)); err != nil {
			t.Errorf("Read() of the install response = %v, want nil", err)
		}

		if _, err := conn.Write([]byte("x")); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("Write() to a stalled receiver = %v, want ErrDeadlineExceeded", err)
		}
	})
}
