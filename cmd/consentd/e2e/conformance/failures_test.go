//go:build unix

//nolint:thelper // the functions for forEachPath are subtests, not helpers
package conformance_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// defaultTimeout is the clients' default check timeout, in milliseconds.
const defaultTimeout = 5000

func expectError(t *testing.T, got string) {
	t.Helper()
	if !isError(got) {
		t.Errorf("outcome = %q, want an error", got)
	}
}

func TestAnswerOutlivesStalenessBound(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	forEachTCPPath(t, func(t *testing.T, p path) {
		replica := startReplica(t, clitest.Checked, "--max-staleness", "2s")
		network := testnet.NewProxy(t, p.address(replica), 0)
		c := p.use(t, replica, clientConfig{URL: p.url(network.Address), Timeout: defaultTimeout})

		network.SetRoundTrip(300 * time.Millisecond)
		testwait.For(t, "responses from a remote server", func() bool {
			return c.check(anna) == allowed && c.filter(anna) == anna
		})

		network.SetRoundTrip(2100 * time.Millisecond)
		filtered := make(chan string)
		go func() { filtered <- c.filter(anna) }()
		expectError(t, c.check(anna))
		expect(t, <-filtered, "")
	})
}

func TestHungServerCostsBoundedResources(t *testing.T) {
	testlong.Skip(t)
	if runtime.GOOS != "linux" {
		t.Skip("requires /proc")
	}
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachTCPPath(t, func(t *testing.T, p path) {
		sidecar := startSidecar(t, clitest.Checked, replica)
		network := testnet.NewProxy(t, p.address(sidecar), 0)
		c := p.use(t, sidecar, clientConfig{URL: p.url(network.Address), Timeout: defaultTimeout})

		callers, maxDescriptors, maxThreads := 800, 512, 64
		switch p.name {
		case "PHP":
			callers = 1
		case "Python", "Java", "JavaRequests":
			maxThreads += callers // the driver starts a thread for each call
		}

		thaw := network.Freeze()
		defer thaw()
		var isDone atomic.Bool
		go func() {
			defer isDone.Store(true)
			concurrently(callers, func(int) { expectError(t, c.check(anna)) })
		}()

		var descriptors, threads int
		for ; !isDone.Load(); time.Sleep(50 * time.Millisecond) {
			if p.driver == nil { // the SDK shares this process with other tests
				descriptors = network.Connections()
				continue
			}
			descriptors = max(descriptors, c.count(t, "fd"))
			threads = max(threads, c.count(t, "task"))
		}
		if descriptors > maxDescriptors || threads > maxThreads {
			t.Errorf("%d checks used %d file descriptors and %d threads, want at most %d and %d",
				callers, descriptors, threads, maxDescriptors, maxThreads)
		}

		thaw()
		expectDenials(t, c)
	})
}

// count returns the number of entries in /proc/PID/directory for the driver process.
func (c caller) count(t *testing.T, directory string) int {
	entries, err := os.ReadDir("/proc/" + c(driverCall{Action: "pid"}) + "/" + directory)
	if err != nil {
		t.Error(err)
	}
	return len(entries)
}

// TestClosedSocketRaisesNoSignal fails if SIGPIPE kills the driver.
func TestClosedSocketRaisesNoSignal(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		sidecar := startSidecar(t, clitest.Checked, replica)
		c := p.use(t, sidecar, clientConfig{Timeout: defaultTimeout})

		sidecar.Kill(t)
		expectError(t, c.check(anna))
	})
}

// TestNoFailoverToAnotherCluster restarts a sidecar's only replica without its data.
func TestNoFailoverToAnotherCluster(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	forEachPath(t, func(t *testing.T, p path) {
		replica := &server{httpAddr: newSocket(t)}
		addr := newSocket(t)
		start := func(dataDir string) {
			replica.ServerProcess = clitest.Checked.ReplicaAt(t, addr, dataDir,
				"--http-listen", replica.httpAddr)
		}
		volume := filepath.Join(t.TempDir(), "data")
		start(volume)
		replica.grant(t, anna)

		sidecar := startSidecar(t, clitest.Checked, replica)
		c := p.use(t, sidecar, clientConfig{
			Fallback: p.address(replica), Timeout: 4000, WriteTimeout: 1000,
		})

		replica.Kill(t)
		start(filepath.Join(t.TempDir(), "empty"))
		sidecar.awaitOtherCluster(t)

		expectError(t, c.check(anna))
		expectError(t, c.withdraw(ben))
		sidecar.whileFrozen(t, func() { expectError(t, c.withdraw(ben)) })

		// Failover works again once the original cluster is back.
		replica.Kill(t)
		start(volume)
		isAllowed := func() bool { return c.check(anna) == allowed }
		testwait.For(t, "the original cluster", isAllowed)
		sidecar.Kill(t)
		testwait.For(t, "the failover", isAllowed)
	})
}

// TestNoFailoverAfterLostWrites resets a sidecar's only replica to a copy of its volume that lacks
// an opt-out. The replica can't know that, so it would allow.
func TestNoFailoverAfterLostWrites(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	forEachPath(t, func(t *testing.T, p path) {
		replica := &server{httpAddr: newSocket(t)}
		addr := newSocket(t)
		start := func(dataDir string) {
			replica.ServerProcess = clitest.Checked.ReplicaAt(t, addr, dataDir,
				"--http-listen", replica.httpAddr)
		}
		volume, snapshot := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "copy")
		start(volume)
		replica.grant(t, anna)
		replica.Stop(t)
		if err := os.CopyFS(snapshot, os.DirFS(volume)); err != nil {
			t.Fatal(err)
		}

		start(volume)
		sidecar := startSidecar(t, clitest.Checked, replica)

		// A client that gives up on a slow sidecar asks the fallback, and never learns of the loss.
		c := p.use(t, sidecar, clientConfig{
			Fallback: p.address(replica), Timeout: 10_000, WriteTimeout: 2000,
		})

		// Another caller writes, so the client's revision doesn't protect it.
		other := clitest.SDK(t, sidecar.Addr)
		withdraw := func(subject string) {
			if err := other.Withdraw(t.Context(), subject, permission); err != nil {
				t.Fatal(err)
			}
		}
		for i := range 20 {
			withdraw(fmt.Sprint("visitor-", i))
		}
		withdraw(anna)
		question := client.Question{Subject: anna, Permission: permission}
		if answer, err := other.Check(t.Context(), question); err != nil || answer.Allowed {
			t.Fatalf("Check(anna) = %+v, %v, want a denial", answer, err)
		}

		replica.Kill(t)
		start(snapshot)
		testwait.For(t, "the sidecar to report the loss", func() bool {
			_, err := clitest.SDK(t, sidecar.Addr, client.WithoutWaiting()).Check(
				t.Context(), question)
			return errors.Is(err, consent.ErrLostWrites)
		})
		for i := range 5 { // ordinary traffic, after which the replica has the client's revision
			replica.grant(t, fmt.Sprint("customer-", i))
		}

		expectError(t, c.check(anna))
		expect(t, c.filter(anna), "")

		// A write doesn't show that the sidecar has recovered, even if it succeeds.
		c.withdraw(ben)
		sidecar.whileFrozen(t, func() { expectError(t, c.check(anna)) })
	})
}

// awaitOtherCluster waits until the sidecar reports that it is stale because its replica now
// belongs to a different cluster.
func (s *server) awaitOtherCluster(t *testing.T) {
	testwait.For(t, "the cluster mismatch", func() bool {
		_, cause := s.Get(t, "/readyz")
		return strings.Contains(cause, apierrors.OtherClusterRemedy)
	})
}

// TestSidecarReportsOtherCluster connects the sidecar's first client after the replica has lost its
// data. The Go SDK relies on the cluster id, and the other clients on the error detail.
func TestSidecarReportsOtherCluster(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica := startReplica(t, clitest.Checked, "--max-staleness", "5m") // the cache stays fresh
	sidecar := startSidecar(t, clitest.Checked, replica)
	replica.Stop(t)
	clitest.Checked.ReplicaAt(t, replica.Addr, filepath.Join(t.TempDir(), "empty"))
	sidecar.awaitOtherCluster(t)

	conn, err := grpc.NewClient(sidecar.Addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	var header metadata.MD
	_, err = healthpb.NewHealthClient(conn).Check(t.Context(), nil, grpc.Header(&header))
	if id := strings.Join(header.Get(apierrors.ClusterHeader), ""); id == "" {
		t.Errorf("health check = %v, %v, want the id of the original cluster", header, err)
	}

	_, checkErr := consentv1.NewPermissionServiceClient(conn).Check(t.Context(),
		&consentv1.CheckRequest{Subject: anna, Permissions: []string{permission}})
	_, writeErr := consentv1.NewRecordServiceClient(conn).WriteEvents(t.Context(),
		&consentv1.WriteEventsRequest{Events: []*consentv1.Event{
			{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN},
		}})
	for reason, err := range map[string]error{"STALE": checkErr, "NOT_WRITTEN": writeErr} {
		if status.Code(err) != codes.Unavailable {
			t.Fatalf("error = %v, want UNAVAILABLE with %s", err, reason)
		}
		info := status.Convert(err).Details()[0].(*errdetails.ErrorInfo)
		if info.GetReason() != reason || info.GetMetadata()["other_cluster"] != "true" {
			t.Errorf("error detail = %v, want %s with other_cluster", info, reason)
		}
	}
}
