package daemon

import (
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/consentd/consentd/internal/test/logtest"
)

// exhaustedListener fails its first Accept with EMFILE.
type exhaustedListener struct {
	net.Listener
	failed bool
}

func (l *exhaustedListener) Accept() (net.Conn, error) {
	if !l.failed {
		l.failed = true
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.EMFILE)}
	}
	return l.Listener.Accept()
}

// TestAcceptWithoutDescriptors checks that the listener logs an EMFILE error and retries Accept.
func TestAcceptWithoutDescriptors(t *testing.T) {
	t.Parallel()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer free.Close()
	client, err := net.Dial("tcp", free.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var log logtest.Recorder
	conn, err := limitConnections(&exhaustedListener{Listener: free}, false, log.Logger()).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if warnings := log.Warnings(); len(warnings) != 1 || !strings.Contains(warnings[0],
		syscall.EMFILE.Error()) {
		t.Errorf("logged warnings = %q, want exactly one containing %q", warnings, syscall.EMFILE)
	}
}
