package bench_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/consentd/consentd/bench/internal/empty"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
)

const (
	tenant     = "default"
	permission = "newsletter/email"
	subjects   = 10_000
)

// transports lists the client-server transports to benchmark.
var transports = []string{"memory", "unix"}

// service is a client for a running PermissionService, either consentd or a baseline.
type service struct {
	client consentv1.PermissionServiceClient
	conn   *grpc.ClientConn
	ids    []string
}

// subjectID returns the ID of the n-th subject. Even numbers are allowed, odd ones denied.
func subjectID(n int) string { return fmt.Sprintf("subject%d@example.com", n) }

// subjectIDs returns the IDs of all subjects, in an order unrelated to their memory addresses.
func subjectIDs() []string {
	ids := make([]string, subjects)
	for i, n := range shuffled(subjects) {
		ids[i] = subjectID(n)
	}
	return ids
}

// shuffled returns a deterministic permutation of the numbers from 0 to size-1.
func shuffled(size int) []int { return rand.New(rand.NewPCG(1, 2)).Perm(size) }

// startReplica starts a replica with the example shop's policy and consents for half of the
// subjects, behind the default interceptors.
func startReplica(tb testing.TB, transport string) service {
	tb.Helper()
	node := startNode(tb)
	return serve(tb, transport, replicaOptions(node))
}

// startNode starts a replica with all subjects, without its server.
func startNode(tb testing.TB) *cluster.Node {
	tb.Helper()
	node := openNode(tb)
	writeSubjects(tb, node)
	return node
}

// openNode starts a replica that has only the example shop's policy.
func openNode(tb testing.TB) *cluster.Node {
	tb.Helper()
	_, isTest := tb.(*testing.T)
	return openNodeIn(tb, isTest) // benchmarks include the disk
}

// openNodeIn is like openNode, but lets the caller choose in-memory or on-disk storage.
func openNodeIn(tb testing.TB, memory bool) *cluster.Node {
	tb.Helper()
	o := cluster.Options{
		DataDir:  filepath.Join(tb.TempDir(), "data"),
		Logger:   slog.New(slog.DiscardHandler),
		InMemory: memory,
	}
	if _, isTest := tb.(*testing.T); isTest {
		o.MaxStaleness = time.Minute // no answer goes stale on a busy machine
	}

	node, err := cluster.Open(tb.Context(), o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := node.Close(); err != nil {
			tb.Error(err)
		}
	})
	awaitReady(tb, node)
	document, err := os.ReadFile("../examples/shop/policy.yaml")
	if err != nil {
		tb.Fatal(err)
	}
	putPolicy(tb, node, tenant, string(document))
	return node
}

func putPolicy(tb testing.TB, node *cluster.Node, tenant, document string) {
	tb.Helper()
	put := backend.PolicyPut{Tenant: tenant, RequestID: newRequestID(), Document: []byte(document)}
	if _, _, err := node.PutPolicy(tb.Context(), put); err != nil {
		tb.Fatal(err)
	}
}

func replicaOptions(node *cluster.Node) server.Options {
	return server.Options{
		State: node, Records: node, Policies: node, Watching: node, Ready: node.Ready,
		Logger: slog.New(slog.DiscardHandler),
	}
}

// serve starts a server, and returns it with a client.
func serve(
	tb testing.TB, transport string, o server.Options, more ...grpc.DialOption,
) service {
	tb.Helper()
	listener, dial := listen(tb, transport)
	startServer(tb, listener, o)
	return connect(tb, dial, more...)
}

func startServer(tb testing.TB, listener net.Listener, o server.Options) {
	tb.Helper()
	srv, err := server.New(o)
	if err != nil {
		tb.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- srv.Serve(listener) }()
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := srv.Drain(ctx); err != nil {
			tb.Error(err)
		}
		if err := <-served; err != nil {
			tb.Error(err)
		}
	})
}

// awaitReady waits until the replica is the leader and has a freshness proof.
func awaitReady(tb testing.TB, node *cluster.Node) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute)
	defer cancel()
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for node.Ready() != nil {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			tb.Fatalf("Ready() after a minute = %v, want nil", node.Ready())
		}
	}
}

// writeSubjects writes consents for half of the subjects.
func writeSubjects(tb testing.TB, node *cluster.Node) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute)
	defer cancel()
	began := time.Now().Add(-time.Hour)
	write := backend.Write{Tenant: tenant}
	for n := 0; n < subjects; n += 2 {
		scope := event.Scope{Permissions: []string{permission}}
		write.Events = append(write.Events,
			event.SubjectEvent{Subject: subjectID(n), Event: event.Event{
				Kind: event.Granted, OccurredAt: consent.TimeOf(began), Scope: scope,
				Evidence: event.Evidence{
					NoticeVersion: 3, Method: event.MethodWebForm, Source: "bench",
					Reference: "forms/1",
				},
			}},
			event.SubjectEvent{Subject: subjectID(n), Event: event.Event{
				Kind: event.Confirmed, OccurredAt: consent.TimeOf(began.Add(time.Minute)),
				Scope: scope,
			}})
		if len(write.Events) < 1000 && n+2 < subjects {
			continue
		}
		write.RequestID = newRequestID()
		if _, err := node.Write(ctx, write); err != nil {
			tb.Fatal(err)
		}
		write.Events = write.Events[:0]
	}
}

// startEmpty starts a baseline handler without interceptors. The handler only decodes the request
// and encodes a response of realistic size.
func startEmpty(tb testing.TB, transport string) service {
	tb.Helper()
	return startHandler(tb, transport, empty.NewHandler())
}

// startHandler serves a handler without interceptors.
func startHandler(
	tb testing.TB, transport string, handler consentv1.PermissionServiceServer,
) service {
	tb.Helper()
	srv := empty.NewPlainServer()
	consentv1.RegisterPermissionServiceServer(srv, handler)
	listener, dial := listen(tb, transport)
	served := make(chan error, 1)
	go func() { served <- srv.Serve(listener) }()
	tb.Cleanup(func() {
		srv.Stop()
		if err := <-served; err != nil {
			tb.Error(err)
		}
	})
	return connect(tb, dial)
}

type dialer func(context.Context, string) (net.Conn, error)

func listen(tb testing.TB, transport string) (net.Listener, dialer) {
	tb.Helper()
	if transport == "memory" {
		l := bufconn.Listen(1 << 20)
		return l, func(ctx context.Context, _ string) (net.Conn, error) {
			return l.DialContext(ctx)
		}
	}
	path := filepath.Join(shortDir(tb), "s")
	l, err := (&net.ListenConfig{}).Listen(tb.Context(), "unix", path)
	if err != nil {
		tb.Fatal(err)
	}
	return l, func(ctx context.Context, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", path)
	}
}

func connect(tb testing.TB, dial dialer, more ...grpc.DialOption) service {
	tb.Helper()
	conn, err := grpc.NewClient("passthrough:///bench", append(more, grpc.WithContextDialer(dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = conn.Close() })
	return service{
		client: consentv1.NewPermissionServiceClient(conn), conn: conn, ids: subjectIDs(),
	}
}

// shortDir returns a temporary directory with a short path, because socket paths are limited to
// about 100 bytes.
func shortDir(tb testing.TB) string {
	tb.Helper()
	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// emptySocketEnv names an environment variable that holds a socket path. If it is set, the test
// binary serves an empty handler there instead of running tests. This lets the baseline run in a
// separate process, like the server it is compared with.
const emptySocketEnv = "CONSENTD_BENCH_EMPTY_AT"

func TestMain(m *testing.M) {
	if path := os.Getenv(emptySocketEnv); path != "" {
		serveEmpty(path)
		return
	}
	os.Exit(m.Run())
}

// serveEmpty serves until standard input is closed.
func serveEmpty(path string) {
	listener, err := (&net.ListenConfig{}).Listen(context.Background(), "unix", path)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	srv := empty.NewServer(permission)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		srv.Stop()
	}()
	if err := srv.Serve(listener); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// startEmptyProcess starts an empty handler in its own process, and returns its target.
func startEmptyProcess(b *testing.B) (target string) {
	b.Helper()
	path := filepath.Join(shortDir(b), "s")
	cmd := testexec.Command(os.Args[0])
	cmd.Env, cmd.Stderr = append(os.Environ(), emptySocketEnv+"="+path), os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = stdin.Close()
		if err := cmd.Wait(); err != nil {
			b.Error(err)
		}
	})
	testwait.For(b, "the empty handler to listen", func() bool {
		_, err := os.Stat(path)
		return err == nil
	})
	return "unix://" + path
}
