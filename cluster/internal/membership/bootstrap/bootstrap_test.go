package bootstrap

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/failstop"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// TestBoundReplicaDoesNotBootstrap covers a replica that joins a cluster, or promises to join,
// while discovery is selecting it as the founder. It must not bootstrap a second cluster with the
// same cluster id.
func TestBoundReplicaDoesNotBootstrap(t *testing.T) {
	t.Parallel()
	for name, founder := range map[string]string{"joined": "", "promised": "c"} {
		t.Run(name, func(t *testing.T) {
			all := newTestNetwork(t, "a", "b", "c")
			a, b := all.replicas["a"], all.replicas["b"]
			if err := a.dir.Bind("01234567-89ab-4def-8123-456789abcdef", founder); err != nil {
				t.Fatal(err)
			}

			others := []peerInfo{{api: "b", IntroduceResponse: b.Introduce()}, {api: "c"}}
			if wait, err := a.bootstrapWith(t.Context(), others); wait != "" || err != nil {
				t.Errorf("bootstrapWith() = %q, %v, want \"\", nil", wait, err)
			}
			if got := b.dir.Binding(); got.State != datadir.StateNew {
				t.Errorf("b.dir.Binding() = %+v, want StateNew", got)
			}
		})
	}
}

// TestFounderWaitsForAllPromises checks that the first log entry is written only after every
// replica has promised to join.
func TestFounderWaitsForAllPromises(t *testing.T) {
	t.Parallel()
	all := newTestNetwork(t, "a", "b", "c")
	a, c := all.replicas["a"], all.replicas["c"]

	c.options.KeyCheck[0]++
	if done, err := a.next(t.Context()); done || err != nil || all.HasEntries() {
		t.Fatalf("next() with a missing promise = %t, %v with members %v, want false, nil and no "+
			"members", done, err, all.firstEntry)
	}
	if reason := a.WaitReason(); !strings.Contains(reason, "pseudonym key mismatch between c and") {
		t.Errorf("WaitReason() = %q, want a pseudonym key mismatch for replica c", reason)
	}

	c.options.KeyCheck[0]--
	if err := a.Run(t.Context()); err != nil || len(all.firstEntry) != 3 {
		t.Fatalf("Run() = %v with members %v, want nil and 3 members", err, all.firstEntry)
	}
	for id, replica := range all.replicas {
		if got, want := replica.dir.Binding(), a.dir.Binding(); got.ClusterID != want.ClusterID {
			t.Errorf("Binding() of %s = %+v, want the same ClusterID as %+v", id, got, want)
		}
	}
}

// testNetwork connects new replicas that use their ids as addresses and share one Raft log.
type testNetwork struct {
	Peers
	Replica
	replicas   map[string]*Bootstrapper
	firstEntry []raft.Server
}

func newTestNetwork(t *testing.T, ids ...string) *testNetwork {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	all := &testNetwork{replicas: map[string]*Bootstrapper{}}
	for _, id := range ids {
		dir, err := datadir.Open(vfs.NewMem(), "data", id)
		if err != nil {
			t.Fatal(err)
		}
		all.replicas[id] = New(Options{
			Replica: all, Peers: all, Dir: dir, FailStop: failstop.New(log, func(error) {}),
			Logger: log, Address: raft.ServerAddress(id), Instance: fmt.Appendf(nil, "%16s", id),
			Join: ids, Expect: len(ids),
		})
	}
	return all
}

func (n *testNetwork) HasEntries() bool { return n.firstEntry != nil }

func (n *testNetwork) WriteFirstEntry(members []raft.Server) error {
	n.firstEntry = members
	return nil
}

func (n *testNetwork) Introduce(_ context.Context, id string) (*peerv1.IntroduceResponse, error) {
	return n.replicas[id].Introduce(), nil
}

func (n *testNetwork) Promise(_ context.Context, id string, p *peerv1.PromiseRequest) error {
	return n.replicas[id].Promise(p)
}

// TestWaitLogger checks that a long wait escalates to WARN, and that the next wait starts at INFO
// again.
func TestWaitLogger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		l := waitLogger{log: slog.New(slog.NewTextHandler(&log, nil))}
		for range 20 {
			l.waiting("waiting")
			time.Sleep(time.Second)
		}
		if lines := strings.Count(log.String(), "level=INFO"); lines < 5 || lines > 7 ||
			strings.Contains(log.String(), "WARN") {
			t.Errorf("log after 20s = %q, want 5 to 7 INFO lines and no WARN", log.String())
		}
		time.Sleep(waitWarnAfter)
		if l.waiting("waiting"); !strings.Contains(log.String(), "level=WARN msg=waiting waited=50s") {
			t.Errorf("log after waitWarnAfter = %q, want a WARN line with waited=50s", log.String())
		}
		l.endWait()
		l.endWait()
		if got := strings.Count(log.String(), "in contact with the leader"); got != 1 {
			t.Errorf("logged the end of the wait %d times, want 1", got)
		}
		log.Reset()
		time.Sleep(waitLogInterval)
		if l.waiting("waiting"); !strings.Contains(log.String(), "level=INFO msg=waiting\n") {
			t.Errorf("log for a new wait = %q, want an INFO line", log.String())
		}
	})
}

// TestDiscoveryOfOwnAddressOnly checks that the log gives the likely cause when a replica discovers
// only itself.
func TestDiscoveryOfOwnAddressOnly(t *testing.T) {
	self := &peerv1.IntroduceResponse{NodeId: "a", Instance: []byte("a")}
	seen, err := newDiscovery(self, []peerInfo{{api: "api-a", IntroduceResponse: self}})
	if got := fmt.Sprint(seen.logFields()...); err != nil ||
		!strings.Contains(got, "addresses of the other replicas to --join") {
		t.Errorf("newDiscovery(): log fields = %q, err = %v, want a --join hint and nil", got, err)
	}
}
