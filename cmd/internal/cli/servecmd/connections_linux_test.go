package servecmd

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestLeakedConnections checks that clients that leak connections can't exhaust the replica's file
// descriptors. Existing connections and health probes are still served.
func TestLeakedConnections(t *testing.T) {
	t.Parallel()
	const limit = 256
	readyFile := filepath.Join(t.TempDir(), "ready")
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--http-listen",
		"127.0.0.1:0", "--ready-file", readyFile)
	var ready daemon.ReadyOutput
	if text, err := os.ReadFile(readyFile); err != nil || json.Unmarshal(text, &ready) != nil {
		t.Fatalf("failed to read or parse the ready file: %v; contents: %s", err, text)
	}
	pid := replica.Cmd.Process.Pid
	files := unix.Rlimit{Cur: limit, Max: limit}
	if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, &files, nil); err != nil {
		t.Fatal(err)
	}
	withdraw := func(client *http.Client) error {
		reply, err := client.Post("http://"+ready.HTTPListen+"/v1/events", "application/json",
			strings.NewReader(`{"events": [{"subject": "anna", "kind": "EVENT_KIND_WITHDRAWN",
				"scope": {"permissions": ["newsletter/email"]}}]}`))
		if err != nil {
			return err
		}
		defer reply.Body.Close()
		text, err := io.ReadAll(reply.Body)
		if reply.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s: %s", reply.Status, text)
		}
		return err
	}
	connected := &http.Client{Transport: &http.Transport{}}
	if err := withdraw(connected); err != nil {
		t.Fatal(err)
	}
	leaked := make([]net.Conn, limit)
	closeLeaked := func() {
		for _, conn := range leaked {
			conn.Close()
		}
	}
	for i := range leaked {
		var err error
		if leaked[i], err = net.Dial("tcp", ready.HTTPListen); err != nil {
			t.Fatal(err)
		}
	}
	defer closeLeaked()
	replica.Log.WaitMessage(t, "refusing connections")
	if log := replica.Log.Text.String(); !strings.Contains(log, `["127.0.0.1"`) {
		t.Errorf("log is missing the client address 127.0.0.1:\n%s", log)
	}
	if err := withdraw(connected); err != nil {
		t.Errorf("withdraw() on an existing connection = %v, want nil", err)
	}
	replica.WaitStatus(t, "/readyz", http.StatusOK)
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil || len(open) > limit*3/4 {
		t.Errorf("got %d open files (limit %d), error %v; want at most 3/4 of the limit",
			len(open), limit, err)
	}
	late := &http.Client{Transport: &http.Transport{}}
	if err := withdraw(late); err == nil {
		t.Error("withdraw() on a new connection succeeded, want the connection to be refused")
	}
	if got := clitest.Run(t, "cluster", "status", "--addr", replica.Addr); !strings.Contains(
		got.Stderr, "refusing connections") {
		t.Errorf("cluster status = %+v, want \"refusing connections\" on stderr", got)
	}
	closeLeaked()
	testwait.For(t, "connections to be accepted again", func() bool { return withdraw(late) == nil })
	replica.Stop(t)
}
