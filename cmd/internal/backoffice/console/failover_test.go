package console

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/peerrpc"
)

// startReplica starts one replica of a new cluster, and returns a function that stops it.
func startReplica(
	t *testing.T, id, key string, listener net.Listener, addresses []string,
) (stop func()) {
	t.Helper()
	mux, err := cluster.OpenPeerMux(t.Context(), cluster.PeerMuxOptions{Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	peers := peerrpc.NewClient(peerrpc.ClientOptions{Dial: mux.DialPeer})

	quiet := slog.New(slog.DiscardHandler)
	node, err := cluster.New(cluster.Options{
		DataDir:          t.TempDir(),
		NodeID:           id,
		PseudonymKeyFile: key,
		MinFreeBytes:     -1,
		Wire:             mux,
		Peers:            peers,
		BootstrapExpect:  len(addresses),
		Join:             addresses,
		Listen:           []string{listener.Addr().String()},
		Logger:           quiet,
		// A busy machine delays heartbeats and freshness proofs.
		ElectionTimeout: time.Second,
		MaxStaleness:    4 * time.Second,
	})
	if err != nil {
		t.Fatal(err)
	}

	api, err := server.New(server.Options{
		State:     node,
		Records:   onlyProcess{node},
		Policies:  node,
		Cluster:   node,
		Discovery: node,
		Watching:  node,
		Ready:     node.Ready,
		Logger:    quiet,
	})
	if err != nil {
		t.Fatal(err)
	}
	peerAPI, err := peerrpc.NewServer(peerrpc.ServerOptions{Backend: node})
	if err != nil {
		t.Fatal(err)
	}

	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	running.Go(func() { api.Serve(listener) })
	running.Go(func() { peerAPI.Serve(mux.PeerListener()) })
	running.Go(func() { node.Start(ctx) })

	// The canceled context ends calls in progress, as a crash would.
	stop = sync.OnceFunc(func() {
		cancel()
		api.Drain(ctx)
		peerAPI.Stop(ctx)
		if err := errors.Join(node.Close(), peers.Close(), mux.Close()); err != nil {
			t.Errorf("failed to stop replica %s: %v", id, err)
		}
		running.Wait()
	})
	t.Cleanup(stop)
	return stop
}

// startCluster starts three replicas with testPolicy. It returns their addresses, and a function
// that stops the leader.
func startCluster(t *testing.T) (servers string, stopLeader func()) {
	t.Helper()
	key := filepath.Join(t.TempDir(), "pseudonym.key")
	if err := cluster.NewKeyFile(key); err != nil {
		t.Fatal(err)
	}

	listeners := map[string]net.Listener{}
	var addresses []string
	for _, id := range []string{"n1", "n2", "n3"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		listeners[id] = listener
		addresses = append(addresses, listener.Addr().String())
	}
	stops := map[string]func(){}
	for id, listener := range listeners {
		stops[id] = startReplica(t, id, key, listener, addresses)
	}

	servers = strings.Join(addresses, ",")
	c := dial(t, servers)
	awaitLeader := func() (id string) {
		testwait.For(t, "a healthy cluster", func() bool {
			health, _ := clusterStatus(t.Context(), c)
			id = health.GetLeader()
			return health.GetFailuresTolerated() == 1
		})
		return id
	}
	awaitLeader()
	putPolicy(t, c, testPolicy)
	return servers, func() { stops[awaitLeader()]() }
}

// TestFailoverDuringForm stops the leader after a preview, or after it has committed the write but
// before its reply arrives. The opt-out must be recorded once.
func TestFailoverDuringForm(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for name, losesReply := range map[string]bool{"before the write": false, "during it": true} {
		t.Run(name, func(t *testing.T) {
			servers, stopLeader := startCluster(t)
			c := dial(t, servers, client.WithWriteTimeout(time.Minute))
			write(t, c, grant(time.Hour, "newsletter/email"))

			var isLost atomic.Bool
			loseReply := grpc.WithChainUnaryInterceptor(func(
				ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
				call grpc.UnaryInvoker, options ...grpc.CallOption,
			) error {
				err := call(ctx, method, request, reply, conn, options...)
				sent, isWrite := request.(*consentv1.WriteEventsRequest)
				if err == nil && isWrite && !sent.GetValidateOnly() && isLost.Load() {
					return status.Error(codes.Unknown, "the connection broke")
				}
				return err
			})
			b := open(t, dial(t, servers, client.WithWriteTimeout(time.Minute),
				client.WithDialOptions(loseReply)))
			path := b.find(anna).path + "/record/withdraw"
			form := b.post(path, http.StatusOK, url.Values{"scope": {"newsletter/email"}}).fields()

			if losesReply {
				isLost.Store(true)
				failed := b.post(path, http.StatusBadGateway, form)
				failed.mustHave(t, "It isn&#39;t known whether this was recorded")
				form = failed.fields()
				isLost.Store(false)
			}
			stopLeader()

			b.post(path, http.StatusOK, form).mustHave(t, "The withdrawal is recorded")
			if isAllowed(t, c, "newsletter/email") {
				t.Error("isAllowed(newsletter/email) after the failover = true, want false")
			}
			if n := countEvents(t, c); n != 2 {
				t.Errorf("got %d events, want 2 (the consent and one withdrawal)", n)
			}
		})
	}
}
