package servecmd

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/cmd/internal/cli/listcmd"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestBinary starts a replica, writes, checks, imports twice, stops and restarts.
func TestBinary(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	ready := filepath.Join(t.TempDir(), "ready.json")
	p := clitest.Checked.Replica(t, data, "--ready-file", ready, "--listen", "127.0.0.1:0")
	text, err := os.ReadFile(ready)
	if err != nil {
		t.Fatal(err)
	}
	addresses := clitest.Decode[daemon.ReadyOutput](t, string(text))
	if len(addresses.Listen) != 2 || addresses.OpsListen != p.Ops ||
		addresses.PID != p.Cmd.Process.Pid {
		t.Errorf("ready file = %s, want two listen addresses, the ops address and the server's PID",
			text)
	}
	config := clitest.WriteFile(t, "consentd.yaml", "addr: 127.0.0.1:1\noutput: json\n")
	// The environment overrides the file.
	env := []string{"CONSENTD_CONFIG=" + config, "CONSENTD_ADDR=" + addresses.Listen[1]}
	expect := func(code int, args ...string) string {
		t.Helper()
		got := clitest.Plain.Run(t, env, args...)
		if got.Code != code {
			t.Fatalf(
				"consentd %s: exit code %d, want %d:\n%s%s", strings.Join(args, " "), got.Code,
				code, got.Stdout, got.Stderr,
			)
		}
		return got.Stdout
	}
	expect(cli.ExitDenied, "check", "anna@example.com", "newsletter/email")
	expect(cli.ExitDone, "record", "grant", "anna@example.com", "newsletter/email",
		"--notice-version", "3", "--method", "web_form", "--source", "checkout", "--proof",
		"forms/8812", "--at", "2026-01-10T09:00:00Z")
	expect(cli.ExitDenied, "check", "anna@example.com", "newsletter/email")
	expect(
		cli.ExitDone, "record", "confirm", "anna@example.com", "newsletter/email", "--at",
		"2026-01-10T10:00:00Z",
	)
	expect(cli.ExitDone, "check", "anna@example.com", "newsletter/email")
	expect(cli.ExitFailed, "check", "anna@example.com", "newsletter/pigeon")
	expect(cli.ExitUsage, "check")
	// A flag overrides the environment.
	expect(cli.ExitFailed, "check", "anna@example.com", "newsletter/email", "--addr", "127.0.0.1:1")

	list := []string{
		clitest.ShopLists, "--format", "mailchimp", "--permission", "newsletter/email",
		"--notice-version", "3",
	}
	first := clitest.Decode[listcmd.ImportOutput](t,
		expect(cli.ExitDone, append([]string{"import"}, list...)...))
	second := clitest.Decode[listcmd.ImportOutput](t,
		expect(cli.ExitDone, append([]string{"import"}, list...)...))
	if first.Written == 0 || second.Written != 0 {
		t.Errorf("importing twice wrote %d and %d rows, want > 0 and 0",
			first.Written, second.Written)
	}

	p.Stop(t)
	for _, path := range []string{ready, strings.TrimPrefix(p.Addr, "unix://")} {
		if _, err := os.Stat(path); err == nil {
			t.Errorf("%s still exists after shutdown, want it removed", path)
		}
	}
	p = clitest.Checked.Replica(t, data)
	env[1] = "CONSENTD_ADDR=" + p.Addr
	expect(cli.ExitDone, "check", "anna@example.com", "newsletter/email")
	for path, want := range map[string]string{
		"/livez": "ok", "/readyz": "ok", "/metrics": "consentd_applied_index",
		"/debug/pprof/": "profiling is disabled", "/debug/settings": "log-level=INFO pprof=false",
	} {
		if _, body := p.Get(t, path); !strings.Contains(body, want) {
			t.Errorf("GET %s = %s, want it to contain %q", path, body, want)
		}
	}
}

// TestSecondProcess starts processes with a directory, socket or policy that can't be used, and
// expects a clear message.
func TestSecondProcess(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	ready := filepath.Join(t.TempDir(), "ready.json")
	p := clitest.Plain.Replica(t, data, "--ready-file", ready)
	file := clitest.WriteFile(t, "data", "no directory")
	for name, args := range map[string][]string{
		"the same directory": {"--data-dir", data, "--listen", "127.0.0.1:0"},
		"the same socket": {
			"--data-dir", filepath.Join(t.TempDir(), "other"), "--listen", p.Addr,
		},
		"a file": {"--data-dir", file, "--listen", "127.0.0.1:0"},
		"a policy with faults": {"--data-dir", filepath.Join(t.TempDir(), "other"), "--listen",
			"127.0.0.1:0", "--policy", "../../../consentd/e2e/testdata/policy_faulty.yaml"},
		"a policy that isn't there": {
			"--data-dir", filepath.Join(t.TempDir(), "other"), "--listen", "127.0.0.1:0",
			"--policy", "nowhere.yaml",
		},
	} {
		got := clitest.Plain.Run(t, nil, append(
			[]string{"serve", "--ops-listen", "127.0.0.1:0", "--ready-file", ready}, args...,
		)...)
		if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "consentd: ") ||
			strings.Contains(got.Stderr, "goroutine ") {
			t.Errorf("serve with %s: exit code = %d, want ExitFailed and an error without a stack "+
				"trace:\n%s", name, got.Code, got.Stderr)
		}
	}
	if text, err := os.ReadFile(ready); err != nil ||
		clitest.Decode[daemon.ReadyOutput](t, string(text)).PID != p.Cmd.Process.Pid {
		t.Errorf("ReadFile(ready file) = %s, %v, want the PID of the first process", text, err)
	}
	if got := clitest.Ask(t, p.Addr, "check", "anna", "crm_storage"); got.Code != cli.ExitDone {
		t.Errorf("check against the first process = %+v, want success", got)
	}
}

// TestUnreadableDirectory checks that serve fails if it has no access to the data directory.
func TestUnreadableDirectory(t *testing.T) {
	t.Parallel()
	if os.Geteuid() == 0 {
		t.Skip("file permissions don't apply to root")
	}
	data := filepath.Join(t.TempDir(), "data")
	clitest.Plain.Replica(t, data).Kill(t)
	if err := os.Chmod(data, 0); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.Chmod(data, 0o700) })
	got := clitest.Plain.Run(
		t, nil, "serve", "--data-dir", data, "--listen", "127.0.0.1:0", "--ops-listen",
		"127.0.0.1:0",
	)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "permission denied") {
		t.Errorf("serve exit code = %d, want ExitFailed and \"permission denied\":\n%s",
			got.Code, got.Stderr)
	}
}

// TestShutdownDelay checks that during the shutdown delay, readiness probes fail but the replica
// still serves requests, even on new connections.
func TestShutdownDelay(t *testing.T) {
	t.Parallel()
	p := clitest.Checked.Replica(t, filepath.Join(t.TempDir(), "data"), "--shutdown-delay", "1h")
	conn := clitest.Dial(t, p.Addr)
	conn.Connect()
	p.Signal(t, syscall.SIGTERM)
	p.Log.WaitMessage(t, "shutting down")
	if status, _ := p.Get(t, "/readyz"); status != http.StatusServiceUnavailable {
		t.Errorf("GET /readyz during shutdown = %d, want 503", status)
	}
	health, err := healthpb.NewHealthClient(conn).Check(
		t.Context(), &healthpb.HealthCheckRequest{},
	)
	if err != nil || health.GetStatus() != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("health Check() during shutdown = %v, %v, want NOT_SERVING", health, err)
	}
	if got := clitest.Ask(t, p.Addr, "check", "anna",
		"newsletter/email"); got.Code != cli.ExitDenied {
		t.Errorf("check during the shutdown delay = %+v, want ExitDenied", got)
	}
	clitest.Must(t, p.Addr, "record", "withdraw", "anna", "newsletter/email")
	p.Signal(t, syscall.SIGTERM) // a second signal exits immediately
	p.Wait(t)
}

// TestSidecarOutlivesItsApplication sends SIGTERM to a sidecar while its application is still
// running. The application's last withdrawals must still be recorded.
func TestSidecarOutlivesItsApplication(t *testing.T) {
	t.Parallel()
	replica := clitest.StartServer(t)
	p := clitest.Checked.Sidecar(t, replica, "--shutdown-delay", "1h")
	application := clitest.SDK(t, p.Addr, client.WithTimeout(clitest.Timeout))
	p.Signal(t, syscall.SIGTERM)
	p.Log.WaitMessage(t, "shutting down, still accepting calls")
	p.WaitStatus(t, "/readyz", http.StatusServiceUnavailable)
	withdrawal := &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: "anna", Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
	}}}
	if _, err := application.Write(t.Context(), withdrawal); err != nil {
		t.Error(err)
	}
	if got := clitest.Ask(t, p.Addr, "check", "anna", "newsletter/email"); got.Code !=
		cli.ExitDenied {
		t.Errorf("check during the shutdown delay = %+v, want ExitDenied", got)
	}
	p.Signal(t, syscall.SIGTERM) // a second signal exits immediately
	p.Wait(t)
	clitest.Checked.Sidecar(t, replica, "--shutdown-delay", "100ms").Stop(t)
}

// TestStoppingSidecarReleasesItsClients uses a sidecar that has lost its replica, but is still
// fresh. Its failed writes have keep_connection only until the shutdown begins.
func TestStoppingSidecarReleasesItsClients(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica := clitest.Checked.Replica(t, filepath.Join(t.TempDir(), "data"), "--max-staleness=1h")
	p := clitest.Checked.StartSidecar(t, replica.Addr,
		"--shutdown-delay", "1h", "--http-listen", "127.0.0.1:0")
	url := "http://" + p.Log.WaitReady(t).HTTPListen + "/v1/events"
	replica.Kill(t)

	wantKept := func(want bool) {
		t.Helper()
		const write = `{"events": [{"subject": "anna", "kind": "suppressed"}]}`
		response, err := http.Post(url, "application/json", strings.NewReader(write))
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()

		body, _ := io.ReadAll(response.Body)
		isKept := strings.Contains(string(body), "keep_connection")
		if response.StatusCode != http.StatusServiceUnavailable || isKept != want {
			t.Errorf("POST /v1/events = %d %s, want 503 with keep_connection: %t",
				response.StatusCode, body, want)
		}
	}

	wantKept(true)
	p.Signal(t, syscall.SIGTERM)
	p.Log.WaitMessage(t, "shutting down, still accepting calls")
	wantKept(false)
}

// TestShutdownDelayEnds checks for a graceful shutdown after the delay.
func TestShutdownDelayEnds(t *testing.T) {
	t.Parallel()
	p := clitest.Checked.Replica(t, filepath.Join(t.TempDir(), "data"), "--shutdown-delay", "100ms")
	p.Stop(t)
	if !strings.Contains(p.Log.Text.String(), "still accepting calls") {
		t.Errorf("log is missing \"still accepting calls\":\n%s", p.Log.Text.String())
	}
}

// TestSecondSignal checks that a second signal aborts a drain that is blocked on an in-flight
// request.
func TestSecondSignal(t *testing.T) {
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	p := clitest.Checked.Replica(t, data, "--drain-timeout", "1h")
	written := clitest.Decode[struct{ Revision string }](
		t, clitest.Must(t, p.Addr, "record", "withdraw", "anna", "newsletter/email", "-o", "json"),
	)
	revision, err := consent.ParseRevision(written.Revision)
	if err != nil {
		t.Fatal(err)
	}
	revision.Index += 1000
	asked := make(chan clitest.Result, 1)
	go func() {
		asked <- clitest.Run(
			t, "check", "anna", "newsletter/email", "--at-least", revision.String(), "--addr",
			p.Addr, "--timeout", "1h",
		)
	}()
	p.WaitMetric(
		t,
		`grpc_server_started_total{grpc_method="Check",grpc_service="consent.v1.PermissionService",grpc_type="unary"} 1`,
	)
	p.Signal(t, syscall.SIGTERM)
	p.Log.WaitMessage(t, "shutting down")
	p.Signal(t, syscall.SIGTERM)
	p.Wait(t)
	if ended, ok := p.Cmd.ProcessState.Sys().(syscall.WaitStatus); !ok ||
		ended.Signal() != syscall.SIGTERM {
		t.Errorf("process state = %v, want termination by SIGTERM:\n%s",
			p.Cmd.ProcessState, p.Log.Text.String())
	}
	if got := <-asked; got.Code != cli.ExitFailed {
		t.Errorf("in-flight check = %+v, want ExitFailed", got)
	}
	p = clitest.Plain.Replica(t, data)
	clitest.CheckWithdrawn(t, p.Addr, []string{"anna"})
}

// TestSignalWhileWaiting checks that a replica exits with code 0 if it is interrupted while waiting
// for its cluster.
func TestSignalWhileWaiting(t *testing.T) {
	t.Parallel()
	dir := clitest.ShortDir(t)
	key := clitest.NewKey(t, dir)
	for name, args := range map[string][]string{
		"for bootstrap peers":   {"--bootstrap-expect", "3"},
		"for a cluster to join": {"--join", "unix://" + filepath.Join(dir, "nobody.sock")},
	} {
		t.Run(name, func(t *testing.T) {
			args := append(
				[]string{"--raft-listen", "127.0.0.1:0", "--pseudonym-key-file", key}, args...,
			)
			p := clitest.Checked.StartReplica(
				t, "unix://"+filepath.Join(clitest.ShortDir(t), "s.sock"),
				filepath.Join(t.TempDir(), "data"), args...,
			)
			p.Log.WaitMessage(t, "waiting")
			if got := clitest.Ask(
				t, p.Addr, "check", "anna", "newsletter/email",
			); got.Code != cli.ExitFailed {
				t.Errorf("check before the cluster exists = %+v, want ExitFailed", got)
			}
			p.Signal(t, os.Interrupt)
			if code := p.Wait(t); code != cli.ExitDone {
				t.Errorf("exit code after SIGINT = %d, want 0:\n%s", code, p.Log.Text.String())
			}
		})
	}
}
