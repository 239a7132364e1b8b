package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"golang.org/x/sys/unix"
)

// TestLargeRequestsUnderMemoryCap checks that oversized requests are rejected before they are
// decoded. Decoding them would exceed the memory limit and kill the process.
func TestLargeRequestsUnderMemoryCap(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	dir := clitest.ShortDir(t)
	replicaAPI := filepath.Join(dir, "replica.sock")
	sidecarAPI := filepath.Join(dir, "sidecar.sock")
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"),
		"--http-listen", "unix://"+replicaAPI)
	sidecar := clitest.Plain.Sidecar(t, replica.Addr, "--http-listen", "unix://"+sidecarAPI)

	elements := strings.Repeat("{},", 5_500_000) + "{}"
	events := &consentv1.WriteEventsRequest{
		Events: slices.Repeat([]*consentv1.Event{{}}, 2_000_000),
	}
	for _, test := range []struct {
		name, api, path, list string
		process               *clitest.ServerProcess
	}{
		{"sidecar", sidecarAPI, "/v1/checks", "questions", sidecar},
		{"replica", replicaAPI, "/v1/events", "events", replica},
	} {
		body := `{"` + test.list + `":[` + elements + `]}`
		capMemory(t, test.process.Cmd.Process.Pid, 5*len(body))

		status, reply := postToSocket(t, test.api, test.path, body)
		if status != http.StatusRequestEntityTooLarge ||
			!strings.Contains(reply, test.list+": 5500001 elements") {
			t.Errorf("%s: oversized HTTP request = %d %s, want 413 with the element count",
				test.name, status, reply)
		}

		records := consentv1.NewRecordServiceClient(clitest.Dial(t, test.process.Addr))
		_, err := records.WriteEvents(t.Context(), events)
		if !strings.Contains(fmt.Sprint(err), "events: 2000000 elements") {
			t.Errorf("%s: WriteEvents(2000000 events) = %v, want an error with the element count",
				test.name, err)
		}
	}
}

// capMemory limits a process to its current data size plus the given number of bytes. It uses
// RLIMIT_DATA, because Go reserves far more address space than it uses.
func capMemory(t *testing.T, pid, more int) {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	_, data, _ := strings.Cut(string(status), "VmData:")
	var kibibytes int
	if _, err := fmt.Sscan(data, &kibibytes); err != nil {
		t.Fatal(err)
	}

	most := uint64(kibibytes<<10 + more)
	limit := &unix.Rlimit{Cur: most, Max: most}
	if err := unix.Prlimit(pid, unix.RLIMIT_DATA, limit, nil); err != nil {
		t.Fatal(err)
	}
}

func postToSocket(t *testing.T, socket, path, body string) (status int, reply string) {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
	defer client.CloseIdleConnections()

	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost,
		"http://localhost"+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}
