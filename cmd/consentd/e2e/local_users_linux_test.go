package e2e

import (
	"errors"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testnet"
)

// statusAs sends a request on a socket that belongs to a user, and returns the response's status.
func statusAs(t *testing.T, uid int, method, url, body string) int {
	t.Helper()
	dialer := net.Dialer{Control: func(_, _ string, socket syscall.RawConn) (err error) {
		controlErr := socket.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), uid, -1) })
		return errors.Join(controlErr, err)
	}}
	caller := http.Client{Transport: &http.Transport{DialContext: dialer.DialContext}}
	defer caller.CloseIdleConnections()

	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	reply, err := caller.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	return reply.StatusCode
}

// checkLocalUsers calls a server's API and its ops port. other is the status that another user gets
// for a reserved call.
func checkLocalUsers(t *testing.T, api, ops string, other int) {
	t.Helper()
	const root, nobody = 0, 65534
	const question = `{"subject": "anna", "permissions": ["recommendations/web"]}`

	for _, tt := range []struct {
		uid               int
		method, url, body string
		want              int
	}{
		{nobody, http.MethodPost, api + "/v1/check", question, http.StatusOK},
		{nobody, http.MethodGet, ops + "/metrics", "", http.StatusOK},
		{nobody, http.MethodPost, api + "/v1/explain", question, other},
		{nobody, http.MethodGet, ops + "/debug/settings", "", other},
		{root, http.MethodPost, api + "/v1/explain", question, http.StatusOK},
		{root, http.MethodGet, ops + "/debug/settings", "", http.StatusOK},
	} {
		if got := statusAs(t, tt.uid, tt.method, "http://"+tt.url, tt.body); got != tt.want {
			t.Errorf("%s %s as uid %d = %d, want %d", tt.method, tt.url, tt.uid, got, tt.want)
		}
	}
}

// TestOtherLocalUser checks which servers reserve roles for their own user.
func TestOtherLocalUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a socket to another user")
	}

	t.Run("replica", func(t *testing.T) {
		api := testnet.FreeAddress(t)
		replica := clitest.Plain.Replica(t, t.TempDir(), "--http-listen", api)
		checkLocalUsers(t, api, replica.Ops, http.StatusForbidden)
	})
	t.Run("sidecar", func(t *testing.T) {
		api := testnet.FreeAddress(t)
		sidecar := clitest.Plain.Sidecar(t, clitest.StartServer(t), "--http-listen", api)
		checkLocalUsers(t, api, sidecar.Ops, http.StatusForbidden)
	})
	t.Run("callers file", func(t *testing.T) {
		file := clitest.WriteFile(t, "callers.yaml",
			"callers:\n  app: {token_sha256: "+strings.Repeat("ab", 32)+", roles: [check]}\n")
		ops := "http://" + clitest.Plain.Replica(t, t.TempDir(), "--callers", file).Ops
		for uid, want := range map[int]int{0: http.StatusOK, 65534: http.StatusForbidden} {
			if got := statusAs(t, uid, http.MethodGet, ops+"/debug/settings", ""); got != want {
				t.Errorf("GET /debug/settings as uid %d = %d, want %d", uid, got, want)
			}
		}
	})
	t.Run("unauthenticated network access", func(t *testing.T) {
		api := testnet.FreeAddress(t)
		replica := clitest.Plain.Replica(t, t.TempDir(), "--http-listen", api,
			"--allow-unauthenticated-network-access")
		checkLocalUsers(t, api, replica.Ops, http.StatusOK)
	})
	t.Run("dev", func(t *testing.T) {
		api := testnet.FreeAddress(t)
		dev := clitest.Plain.Start(t, "", "serve", "--dev", "--log-level=info",
			"--http-listen", api)
		dev.WaitReady(t)
		checkLocalUsers(t, api, dev.Ops, http.StatusOK)
	})
}
