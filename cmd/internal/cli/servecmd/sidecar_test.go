package servecmd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/cmd/internal/cli/sidecarcmd"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestStandaloneBinary reruns the sidecar tests against the standalone consentd-sidecar binary,
// which lacks anything that consentd's other imports register.
func TestStandaloneBinary(t *testing.T) {
	testrace.Skip(t)
	testlong.SkipUnlessFull(t)
	path := filepath.Join(t.TempDir(), "consentd-sidecar")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false",
		"-o", path, "github.com/consentd/consentd/cmd/consentd-sidecar",
	).CombinedOutput(); err != nil {
		t.Fatalf("failed to build consentd-sidecar: %v\n%s", err, out)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	tests := testexec.CommandContext(t.Context(), self, "-test.run=Sidecar", "-test.v")
	tests.Env = append(os.Environ(), "RUN_AS_CONSENTD=", "RUN_AS_SIDECAR="+path)
	out, err := tests.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: TestSidecarOfACluster") {
		t.Errorf("sidecar tests did not pass with the standalone binary: %v\n%s", err, out)
	}
}

// TestSidecarReflectionAndHealth checks that reflection and health match those of a replica.
func TestSidecarReflectionAndHealth(t *testing.T) {
	t.Parallel()
	replica := clitest.ShareServer(t)
	sidecar := clitest.Plain.Sidecar(t, replica).Addr
	if diff := cmp.Diff(describe(t, replica), describe(t, sidecar)); diff != "" {
		t.Errorf("reflection and health mismatch (-replica +sidecar):\n%s", diff)
	}
}

// describe returns the health status of every service, and the size of its descriptors.
func describe(t *testing.T, addr string) map[string]string {
	t.Helper()
	conn := clitest.Dial(t, addr)
	stream, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ask := func(r *reflectionpb.ServerReflectionRequest) *reflectionpb.ServerReflectionResponse {
		t.Helper()
		if err := stream.Send(r); err != nil {
			t.Fatal(err)
		}
		reply, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return reply
	}
	listed := ask(
		&reflectionpb.ServerReflectionRequest{
			MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{},
		},
	)
	services := map[string]string{}
	for _, service := range listed.GetListServicesResponse().GetService() {
		name := service.GetName()
		health, err := healthpb.NewHealthClient(conn).Check(
			t.Context(), &healthpb.HealthCheckRequest{Service: name},
		)
		if err != nil {
			t.Fatal(err)
		}
		files := ask(&reflectionpb.ServerReflectionRequest{
			MessageRequest: &reflectionpb.ServerReflectionRequest_FileContainingSymbol{
				FileContainingSymbol: name,
			},
		}).GetFileDescriptorResponse().GetFileDescriptorProto()
		services[name] = fmt.Sprint(
			health.GetStatus(), " ", len(files), " files of ", len(slices.Concat(files...)),
			" bytes",
		)
	}
	return services
}

// recordConsent records and confirms a newsletter consent, so that checks return ALLOW.
func recordConsent(t *testing.T, addr string) {
	t.Helper()
	clitest.Must(t, addr, "record", "grant", clitest.Subject, "newsletter/email",
		"--notice-version", "3", "--method", "web_form", "--source", "checkout", "--proof",
		"forms/1", "--at", "2026-01-10T09:00:00Z")
	clitest.Must(
		t, addr, "record", "confirm", clitest.Subject, "newsletter/email", "--at",
		"2026-01-10T10:00:00Z",
	)
}

// decisionOrReason returns ALLOW, DENY, or the reason of an error.
func decisionOrReason(reply *consentv1.CheckResponse, err error) string {
	if err != nil {
		return cli.ReasonOf(status.Convert(err).Proto())
	}
	return cli.NameOf(reply.GetResults()[0].GetAnswer().GetDecision())
}

// checkConsent checks the test subject's newsletter permission and returns the decision or the
// error reason.
func checkConsent(ctx context.Context, conn *grpc.ClientConn) string {
	ctx, cancel := context.WithTimeout(ctx, clitest.Timeout)
	defer cancel()
	return decisionOrReason(consentv1.NewPermissionServiceClient(conn).Check(ctx,
		&consentv1.CheckRequest{
			Subject: clitest.Subject, Permissions: []string{"newsletter/email"},
		}))
}

// waitDecision retries a check until the result is want. It returns the preceding results, with
// consecutive duplicates removed.
func waitDecision(t *testing.T, conn *grpc.ClientConn, want string) (before []string) {
	t.Helper()
	testwait.For(t, "the check to return "+want, func() bool {
		got := checkConsent(t.Context(), conn)
		if got != want && (len(before) == 0 || before[len(before)-1] != got) {
			before = append(before, got)
		}
		return got == want
	})
	return before
}

// TestSidecarWithoutReplica kills the only replica. The sidecar must serve from its cache until the
// staleness bound expires, then return STALE, and recover when the replica restarts.
func TestSidecarWithoutReplica(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	data, addr := filepath.Join(t.TempDir(), "data"),
		"unix://"+filepath.Join(clitest.ShortDir(t), "s.sock")
	replica := clitest.Plain.ReplicaAt(t, addr, data, "--max-staleness", "1s")
	recordConsent(t, replica.Addr)
	ready := filepath.Join(t.TempDir(), "ready.json")
	sidecar := clitest.Checked.Sidecar(t, addr, "--ready-file", ready)
	conn := clitest.Dial(t, sidecar.Addr)
	waitDecision(t, conn, "ALLOW") // warms the cache
	replica.Kill(t)
	if before := waitDecision(t, conn, "STALE"); !slices.Equal(before, []string{"ALLOW"}) &&
		len(before) > 0 {
		t.Errorf("results before STALE = %v, want only ALLOW", before)
	}
	why := sidecar.WaitStatus(t, "/readyz", http.StatusServiceUnavailable)
	if !strings.Contains(why, "last confirmed fresh") {
		t.Errorf("GET /readyz = %q, want it to contain \"last confirmed fresh\"", why)
	}
	for name, args := range map[string][]string{
		"cached subject":             {"check", clitest.Subject, "newsletter/email"},
		"uncached subject":           {"check", "bert@example.com", "newsletter/email"},
		"one whose decision is easy": {"check", clitest.Subject, "crm_storage"},
		"an explanation":             {"check", clitest.Subject, "newsletter/email", "--explain"},
		"a record":                   {"subject", "show", clitest.Subject},
	} {
		if got := clitest.Ask(t, sidecar.Addr, args...); got.Code != cli.ExitFailed ||
			!strings.Contains(got.Stderr, "(STALE)") {
			t.Errorf("%s: command result = %+v, want a STALE error", name, got)
		}
	}
	_, err := consentv1.NewRecordServiceClient(conn).WriteEvents(t.Context(),
		&consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
			Subject: clitest.Subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		}}})
	if !strings.Contains(status.Convert(err).Message(), "no replica can be reached") ||
		cli.ReasonOf(status.Convert(err).Proto()) != "NOT_WRITTEN" {
		t.Errorf("WriteEvents() with the replica down = %v, want NOT_WRITTEN and \"no replica can "+
			"be reached\"", err)
	}
	sidecar.Log.WaitMessage(t, "no replica confirms freshness")

	clitest.Plain.ReplicaAt(t, addr, data)
	if before := waitDecision(t, conn, "ALLOW"); slices.Contains(before, "DENY") {
		t.Errorf("results during recovery = %v, want no DENY", before)
	}
	sidecar.Log.WaitMessage(t, "answering checks again")
	sidecar.WaitStatus(t, "/readyz", http.StatusOK)
	clitest.Must(t, sidecar.Addr, "record", "withdraw", clitest.Subject, "newsletter/email")
	if before := waitDecision(t, conn, "DENY"); slices.Contains(before, "ALLOW") {
		t.Errorf("results after a withdrawal through the sidecar = %v, want no ALLOW", before)
	}
	sidecar.Stop(t)
	for _, path := range []string{ready, strings.TrimPrefix(sidecar.Addr, "unix://")} {
		if _, err := os.Stat(path); err == nil {
			t.Errorf("%s still exists after shutdown, want it removed", path)
		}
	}
}

// TestPausedSidecar pauses a sidecar for longer than the staleness bound. After it resumes, pending
// checks must return the current decision or STALE, never the old decision. The bound is guaranteed
// to have elapsed once a withdrawal with --everywhere is acknowledged.
func TestPausedSidecar(t *testing.T) {
	t.Parallel()
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--max-staleness", "1s")
	recordConsent(t, replica.Addr)
	sidecar := clitest.Checked.Sidecar(t, replica.Addr)
	conn := clitest.Dial(t, sidecar.Addr)
	waitDecision(t, conn, "ALLOW")
	sidecar.Signal(t, syscall.SIGSTOP)
	clitest.Must(t, replica.Addr, "record", "withdraw", clitest.Subject, "newsletter/email",
		"--everywhere")
	const callers = 16
	asking, answers := make(chan struct{}, callers), make(chan string, callers)
	for range callers {
		go func() {
			asking <- struct{}{}
			answers <- checkConsent(t.Context(), conn)
		}()
	}
	for range callers {
		<-asking
	}
	sidecar.Signal(t, syscall.SIGCONT)
	for range callers {
		if got := <-answers; got != "STALE" && got != "DENY" {
			t.Errorf("check after SIGCONT = %s, want STALE or DENY", got)
		}
	}
	if before := waitDecision(t, conn, "DENY"); slices.ContainsFunc(before, func(v string) bool {
		return v != "STALE"
	}) {
		t.Errorf("results between SIGCONT and the first DENY = %v, want only STALE", before)
	}
}

// TestSidecarOfACluster kills each replica in turn and checks that the sidecar keeps serving.
func TestSidecarOfACluster(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Plain.Cluster(t, 3, clitest.RealTimers)
	recordConsent(t, c.Members[0].Addr)
	sidecar := clitest.Plain.Sidecar(t, strings.Join(c.Addrs(), ","))
	conn := clitest.Dial(t, sidecar.Addr)
	waitDecision(t, conn, "ALLOW")
	for _, m := range c.Members {
		m.Kill(t)
		// Keep checking for longer than the staleness bound, after which cached records expire.
		for began := time.Now(); time.Since(began) < 2500*time.Millisecond; {
			time.Sleep(clitest.PollInterval)
			got := checkConsent(t.Context(), conn)
			if got != "ALLOW" && got != "STALE" { // a slow election can exceed the bound
				t.Fatalf("checkConsent() = %s after killing %s, want ALLOW or STALE", got, m.ID)
			}
		}
		waitDecision(t, conn, "ALLOW") // served by the two remaining replicas
		m.Start(t)
	}
	clitest.Must(t, sidecar.Addr, "record", "withdraw", clitest.Subject, "newsletter/email")
	if before := waitDecision(t, conn, "DENY"); slices.Contains(before, "ALLOW") {
		t.Errorf("results after a withdrawal through the sidecar = %v, want no ALLOW", before)
	}
}

// TestSidecarWaitsForAReplica starts a sidecar with no reachable replica. The sidecar must report
// why it isn't ready, and shut down gracefully.
func TestSidecarWaitsForAReplica(t *testing.T) {
	t.Parallel()
	nobody, ops := testnet.FreeAddress(t), testnet.FreeAddress(t)
	sidecar := clitest.Checked.StartSidecar(t, nobody, "--ops-listen", ops)
	sidecar.Log.WaitMessage(t, "waiting for a change stream")
	for _, args := range [][]string{
		{"ready", ops}, {"sidecar", "--check-ready", "--ops-listen", ops},
		{"check", clitest.Subject, "newsletter/email", "--addr", sidecar.Addr},
	} {
		got := clitest.Run(t, args...)
		if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "connection refused by "+nobody) {
			t.Errorf("consentd %v: exit code = %d, want ExitFailed and \"connection refused\":\n%s",
				args, got.Code, got.Stderr)
		}
	}
	if got := checkConsent(t.Context(), clitest.Dial(t, sidecar.Addr)); got != "NOT_READY" {
		t.Errorf("checkConsent() without a replica = %s, want NOT_READY", got)
	}
	health, err := healthpb.NewHealthClient(clitest.Dial(t, sidecar.Addr)).Check(
		t.Context(), &healthpb.HealthCheckRequest{},
	)
	if err != nil || health.GetStatus() != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("health Check() = %v, %v, want NOT_SERVING", health, err)
	}
	sidecar.Signal(t, os.Interrupt)
	if code := sidecar.Wait(t); code != cli.ExitDone {
		t.Errorf("exit code after SIGINT = %d, want 0:\n%s", code, sidecar.Log.Text.String())
	}
	for _, words := range []string{"starting, waiting for a replica", "refused by " + nobody, `"stopped"`} {
		if !strings.Contains(sidecar.Log.Text.String(), words) {
			t.Errorf("log is missing %q:\n%s", words, sidecar.Log.Text.String())
		}
	}
}

// TestReadyServers runs the ready command against a replica's --ops-listen address and against
// several wrong addresses.
func TestReadyServers(t *testing.T) {
	t.Parallel()
	replica := clitest.Plain.Replica(t, t.TempDir())
	if got := clitest.Run(t, "ready", replica.Ops); got.Code != cli.ExitDone || got.Stderr != "" {
		t.Errorf("ready: got exit code %d and stderr %q, want 0 and no output",
			got.Code, got.Stderr)
	}
	for of, want := range map[string]string{
		testnet.FreeAddress(t): "failed to connect", "nowhere": "use host:port",
		replica.Addr: "failed to connect",
	} {
		if got := clitest.Run(t, "ready", of); got.Code == cli.ExitDone || !strings.Contains(got.Stderr, want) {
			t.Errorf("ready %s: got exit code %d and stderr %q, want an error containing %q",
				of, got.Code, got.Stderr, want)
		}
	}
}

// TestSidecarUsage checks that the sidecar rejects invalid settings.
func TestSidecarUsage(t *testing.T) {
	notPEM := clitest.WriteFile(t, "ca.pem", "no certificate")
	tests := []struct {
		name  string
		args  []string
		words string
	}{
		{"no upstream", nil, "--upstream: specify the replica addresses, such as n1:7433"},
		{"an address without a port", []string{"--upstream", "localhost"}, "host:port"},
		{"a URL", []string{"--upstream", "http://localhost:7433"}, "host:port"},
		{"another machine", []string{"--upstream", "192.0.2.1:7433"}, "--allow-plaintext-upstream"},
		{"itself", []string{"--upstream", "dns:///127.0.0.1:7433"}, "use a replica address"},
		{
			"a size without a unit", []string{"--upstream", "localhost:1", "--cache-size", "256"},
			"as 512MiB",
		},
		{
			"a size in another unit",
			[]string{"--upstream", "localhost:1", "--cache-size", "256MB"}, "KiB, MiB or GiB",
		},
		{
			"a huge cache", []string{"--upstream", "localhost:1", "--cache-size", "2000GiB"},
			"at most 1024GiB",
		},
		{
			"a small cache", []string{"--upstream", "localhost:1", "--cache-size", "15MiB"},
			"at least 16MiB",
		},
		{"a short bound", []string{"--upstream", "localhost:1", "--max-staleness", "1ms"}, "100ms"},
		{"an argument", []string{"localhost:1"}, "argument"},
		{
			"half a certificate",
			[]string{"--upstream", "localhost:1", "--upstream-tls-cert", "c.pem"}, "must be set together",
		},
		{"a certificate without TLS",
			[]string{
				"--upstream", "localhost:1", "--upstream-tls-cert", "c.pem", "--upstream-tls-key",
				"k.pem",
			},
			"--upstream-tls-ca FILE"},
		{
			"a CA without a certificate",
			[]string{"--upstream", "localhost:1", "--upstream-tls-ca", notPEM},
			"no certificate in PEM",
		},
		{
			"both",
			[]string{
				"--upstream", "localhost:1", "--upstream-tls-ca", notPEM,
				"--allow-plaintext-upstream",
			},
			"can't be combined",
		},
		{"one tenant", []string{"--upstream", "localhost:1", "--tenant", "shop"}, "--tenants"},
		{"no valid port", []string{"--upstream", "localhost:nothing"}, "number up to 65535"},
		{
			"an empty tenant", []string{"--upstream", "localhost:1", "--tenants", "shop,"},
			"empty name",
		},
		{
			"other commands' flag", []string{"--upstream", "localhost:1", "--addr", "localhost:2"},
			"--upstream",
		},
		{
			"wildcard address", []string{"--upstream", "localhost:1", "--listen", "0.0.0.0:0"},
			daemon.AllowNetworkFlag,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			args := append([]string{"sidecar", "--ops-listen", "127.0.0.1:0"}, tt.args...)
			var stderr strings.Builder
			code := cli.Run(t.Context(), sidecarcmd.NewRoot, args[1:], cli.Process{
				Stdout: io.Discard, Stderr: &stderr, Environ: func() []string { return nil },
			})
			for _, got := range []clitest.Result{
				clitest.Run(t, args...), {Code: code, Stderr: stderr.String()},
			} {
				if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, tt.words) {
					t.Errorf("exit code = %d, want %d and %q on stderr:\n%s",
						got.Code, cli.ExitUsage, tt.words, got.Stderr)
				}
			}
		})
	}
	got := clitest.Run(
		t, "sidecar", "--upstream", "localhost:1", "--ops-listen", "127.0.0.1:0",
		"--upstream-tls-ca", "nowhere.pem",
	)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "nowhere.pem") {
		t.Errorf("sidecar with a missing CA file = %+v, want an error that mentions nowhere.pem",
			got)
	}
}

// TestRestoreThroughSidecar takes a backup and restores it through the sidecar. The restore must
// invalidate cached records and start a new epoch.
func TestRestoreThroughSidecar(t *testing.T) {
	t.Parallel()
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), clitest.SeparateKey(t))
	sidecar := clitest.Checked.Sidecar(t, replica.Addr)
	conn := clitest.Dial(t, sidecar.Addr)
	recordConsent(t, sidecar.Addr)
	waitDecision(t, conn, "ALLOW")
	backup := filepath.Join(t.TempDir(), "consentd.backup")
	clitest.Must(t, sidecar.Addr, "cluster", "backup", backup)
	written := clitest.Decode[struct{ Revision string }](t,
		clitest.Must(t, sidecar.Addr, "record", "withdraw", clitest.Subject, "newsletter/email",
			"-o", "json"))
	if got := checkConsent(t.Context(), conn); got != "DENY" {
		t.Fatalf("checkConsent() after a withdrawal = %s, want DENY", got)
	}
	if got := clitest.Ask(t, sidecar.Addr, "cluster", "restore",
		backup); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, "--replace") {
		t.Errorf("cluster restore without --replace = %+v, want an error that suggests --replace",
			got)
	}
	clitest.Must(t, sidecar.Addr, "cluster", "restore", backup, "--replace", "--drop-denials")
	waitDecision(t, conn, "ALLOW")
	got := clitest.Ask(
		t, sidecar.Addr, "check", clitest.Subject, "newsletter/email", "--at-least",
		written.Revision,
	)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "EPOCH_CHANGED") {
		t.Errorf("check at a pre-restore revision = %+v, want EPOCH_CHANGED", got)
	}
	sidecar.WaitMetric(t, "consentd_watch_resets_total 2")
	clitest.Must(t, sidecar.Addr, "record", "withdraw", clitest.Subject, "newsletter/email")
	if got := checkConsent(t.Context(), conn); got != "DENY" {
		t.Errorf("checkConsent() after a withdrawal in the new epoch = %s, want DENY", got)
	}
}

// TestSidecarStaysWithItsCluster restarts a sidecar's replica with an empty data directory, and
// then with the original directory. The sidecar must accept only the original cluster.
func TestSidecarStaysWithItsCluster(t *testing.T) {
	t.Parallel()
	volume := t.TempDir()
	replica := clitest.Plain.Replica(t, volume)
	clitest.Must(t, replica.Addr, "record", "withdraw", clitest.Subject, "newsletter/email")
	sidecar := clitest.Plain.Sidecar(t, replica.Addr)
	check := []string{"check", clitest.Subject, "newsletter/email"}

	replica.Stop(t)
	empty := clitest.Plain.ReplicaAt(t, replica.Addr, t.TempDir())
	sidecar.WaitMetric(t, "consentd_upstream_cluster_mismatch 1")
	for _, args := range [][]string{check, {"record", "withdraw", "ben", "newsletter/email"}} {
		testwait.For(t, args[0]+" to fail with the remedy", func() bool {
			got := clitest.Ask(t, sidecar.Addr, append(args, "--timeout", "1s")...)
			return strings.Contains(got.Stderr, "original data directory")
		})
	}

	empty.Stop(t)
	clitest.Plain.ReplicaAt(t, replica.Addr, volume)
	sidecar.WaitMetric(t, "consentd_upstream_cluster_mismatch 0")
	testwait.For(t, "the withdrawal", func() bool {
		return strings.Contains(clitest.Ask(t, sidecar.Addr, check...).Stdout, "WITHDRAWN")
	})
}

// TestSidecarFollowsDev checks that a sidecar reconnects to a restarted dev server, even though the
// restart creates a new cluster.
func TestSidecarFollowsDev(t *testing.T) {
	t.Parallel()
	addr := "unix://" + filepath.Join(clitest.ShortDir(t), "s.sock")
	start := func() *clitest.ServerProcess {
		dev := clitest.Plain.Start(t, addr, "serve", "--dev", "--listen", addr,
			"--log-level", "info")
		dev.WaitReady(t)
		return dev
	}
	dev := start()
	sidecar := clitest.Plain.Sidecar(t, addr)

	dev.Stop(t)
	start()
	clitest.Must(t, addr, "record", "withdraw", "anna", "newsletter/email")
	testwait.For(t, "the withdrawal", func() bool {
		got := clitest.Ask(t, sidecar.Addr, "check", "anna", "newsletter/email")
		return strings.Contains(got.Stdout, "WITHDRAWN")
	})
}

// TestSidecarOverTLS connects to a replica behind a proxy with mutual TLS: with a certificate,
// without one, and with the wrong CA.
func TestSidecarOverTLS(t *testing.T) {
	t.Parallel()
	authority := newTestAuthority(t)
	files := authority.issue(t, "localhost")
	cert, key := files[1], files[3]
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"))
	proxy := startTLSProxy(t, strings.TrimPrefix(replica.Addr, "unix://"), authority, cert, key)

	certified := []string{
		"--upstream-tls-ca", authority.file, "--upstream-tls-cert", cert, "--upstream-tls-key", key,
	}
	sidecar := clitest.Plain.Sidecar(t, proxy, certified...)
	if got := clitest.Ask(
		t, sidecar.Addr, "check", "anna@example.com", "crm_storage",
	); got.Code != cli.ExitDone {
		t.Errorf("check over mutual TLS = %+v, want success", got)
	}
	_, metrics := sidecar.Get(t, "/metrics")
	if !strings.Contains(metrics, "\nconsentd_upstream_certificate_expiry_timestamp_seconds ") {
		t.Error("/metrics is missing consentd_upstream_certificate_expiry_timestamp_seconds")
	}
	for words, args := range map[string][]string{
		"certificate required": {"--upstream-tls-ca", authority.file},
		"unknown authority": append(
			[]string{"--upstream-tls-ca", newTestAuthority(t).file}, certified[2:]...,
		),
	} {
		waitErrorText(t, clitest.Plain.StartSidecar(t, proxy, args...).Addr, words)
	}
}

// TestSidecarCertificateExpires renews a nearly expired certificate while the sidecar is running.
func TestSidecarCertificateExpires(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	authority := testca.New(t)
	files := authority.Issue(t, "sidecar", func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(time.Minute)
	})
	sidecar := clitest.Plain.StartSidecar(t, testnet.FreeAddress(t), "--upstream-tls-ca", files.CA,
		"--upstream-tls-cert", files.Cert, "--upstream-tls-key", files.Key)
	sidecar.Log.WaitMessage(t, "certificate expires soon")
	waitErrorText(t, sidecar.Addr, "") // wait for startup, which needs a matching key pair
	authority.IssueInto(t, files, "sidecar")
	sidecar.Log.WaitMessage(t, "reloaded a certificate")
}

// waitErrorText retries a forwarded request until its error contains words. The error reflects the
// most recent connection attempt.
func waitErrorText(t *testing.T, addr, words string) {
	t.Helper()
	testwait.For(t, "an error containing "+words, func() bool {
		got := clitest.Ask(t, addr, "policy", "list")
		return got.Code == cli.ExitFailed && strings.Contains(got.Stderr, words) &&
			strings.Contains(got.Stderr, "NOT_READY")
	})
}

// startTLSProxy starts a proxy to a unix socket that requires a client certificate.
func startTLSProxy(t *testing.T, socket string, a *testAuthority, cert, key string) (addr string) {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	trusted := x509.NewCertPool()
	signed, err := x509.ParseCertificate(a.sign(t, a.certificate, a.key))
	if err != nil {
		t.Fatal(err)
	}
	trusted.AddCert(signed)
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAndVerifyClientCert,
		ClientCAs: trusted, NextProtos: []string{"h2"}, MinVersion: tls.VersionTLS13,
	})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			outer, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { copyBothWays(outer, socket) })
		}
	})
	t.Cleanup(func() {
		listener.Close()
		running.Wait()
	})
	return strings.Replace(listener.Addr().String(), "127.0.0.1", "localhost", 1)
}

// copyBothWays copies in both directions until either side closes.
func copyBothWays(outer net.Conn, socket string) {
	defer outer.Close()
	inner, err := net.Dial("unix", socket)
	if err != nil {
		return
	}
	go func() {
		io.Copy(inner, outer)
		inner.Close()
	}()
	io.Copy(outer, inner)
}
