package server

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/peerrpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
)

// replica is a complete in-process replica on loopback: peer mux, peer client, node, API server and
// peer server.
type replica struct {
	id   string
	node *cluster.Node
	stop func()
	link *testnet.Proxy // carries the connections from the other replicas
	rig                 // clients connected to this replica
}

// startReplica starts a replica that bootstraps a cluster with the replicas at the given addresses.
func startReplica(
	t *testing.T, id, key string, listener net.Listener, addresses []string,
) (r *replica, started <-chan error) {
	t.Helper()
	raftAddress := testnet.FreeAddress(t)
	link := testnet.NewProxy(t, raftAddress, 0)
	wire := must[*cluster.PeerMux](t)(cluster.OpenPeerMux(background(t), cluster.PeerMuxOptions{
		Listen:    raftAddress,
		Advertise: link.Address,
	}))
	peers := peerrpc.NewClient(peerrpc.ClientOptions{Dial: wire.DialPeer})
	node := must[*cluster.Node](t)(cluster.New(cluster.Options{
		DataDir: t.TempDir(), NodeID: id, PseudonymKeyFile: key, MinFreeBytes: -1, Wire: wire,
		Peers:           peers,
		BootstrapExpect: len(addresses), Join: addresses,
		Listen: []string{listener.Addr().String()},
		// Use generous timeouts, because a busy machine delays heartbeats and freshness proofs.
		ElectionTimeout: time.Second, MaxStaleness: 4 * time.Second,
	}))
	r = &replica{id: id, node: node, link: link}
	r.server = must[*Server](t)(New(Options{
		State: node, Records: node, Policies: node, Cluster: node, Discovery: node, Watching: node,
		Ready: node.Ready,
	}))
	among := must[*peerrpc.Server](t)(peerrpc.NewServer(peerrpc.ServerOptions{Backend: node}))
	r.connect(t, listener.Addr().String())

	ctx, cancel := context.WithCancel(context.Background())
	served, ran := make(chan error, 2), make(chan error, 1)
	go func() { served <- r.server.Serve(listener) }()
	go func() { served <- among.Serve(wire.PeerListener()) }()
	go func() { ran <- node.Start(ctx) }()
	r.stop = sync.OnceFunc(func() {
		cancel()
		soon, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		err := errors.Join(r.conn.Close(), r.server.Drain(soon), among.Stop(soon), node.Close(),
			peers.Close(), wire.Close(), <-served, <-served)
		if err != nil {
			t.Errorf("failed to stop replica %s: %v", id, err)
		}
	})
	t.Cleanup(r.stop)
	return r, ran
}

func (r *replica) connect(t *testing.T, address string) {
	t.Helper()
	r.conn = must[*grpc.ClientConn](t)(grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials())))
	r.permissions = consentv1.NewPermissionServiceClient(r.conn)
	r.records = consentv1.NewRecordServiceClient(r.conn)
	r.policies = consentv1.NewPolicyServiceClient(r.conn)
	r.cluster = consentv1.NewClusterServiceClient(r.conn)
	r.watch = consentv1.NewWatchServiceClient(r.conn)
}

// startCluster bootstraps a cluster of three replicas over DiscoveryService, and returns the leader
// and the followers.
func startCluster(t *testing.T) (leader *replica, followers []*replica) {
	t.Helper()
	key := filepath.Join(t.TempDir(), "pseudonym.key")
	if err := cluster.NewKeyFile(key); err != nil {
		t.Fatal(err)
	}
	var listeners []net.Listener
	var addresses []string
	for range 3 {
		listeners = append(listeners,
			mustListen(t, "127.0.0.1:0"))
		addresses = append(addresses, listeners[len(listeners)-1].Addr().String())
	}
	var replicas []*replica
	var starts []<-chan error
	for i, id := range []string{"a", "b", "c"} {
		r, started := startReplica(t, id, key, listeners[i], addresses)
		replicas, starts = append(replicas, r), append(starts, started)
	}
	for _, started := range starts {
		if err := <-started; err != nil {
			t.Fatal(err)
		}
	}
	for _, r := range replicas {
		testwait.For(t, r.id+" to be ready", func() bool { return r.node.Ready() == nil })
	}
	status := replicas[0].statusWhen(t, "all to be healthy", func(
		s *consentv1.GetClusterStatusResponse,
	) bool {
		return len(s.GetMembers()) == 3 &&
			!slices.ContainsFunc(s.GetMembers(), func(m *consentv1.Member) bool {
				return !m.GetHealthy()
			})
	})
	for _, r := range replicas {
		if r.id == status.GetLeader() {
			leader = r
		} else {
			followers = append(followers, r)
		}
	}
	return leader, followers
}

func (r *replica) statusWhen(
	t *testing.T, what string, holds func(*consentv1.GetClusterStatusResponse) bool,
) (status *consentv1.GetClusterStatusResponse) {
	t.Helper()
	testwait.For(t, what, func() bool {
		var err error
		status, err = r.cluster.GetClusterStatus(background(t),
			&consentv1.GetClusterStatusRequest{})
		return err == nil && holds(status)
	})
	return status
}

func (r *replica) put(t *testing.T, document string) {
	t.Helper()
	if _, err := r.policies.PutPolicy(background(t), &consentv1.PutPolicyRequest{
		Document: document,
	}); err != nil {
		t.Fatalf("PutPolicy() on %s: %v", r.id, err)
	}
}

// decides returns a replica's decision on a permission, or DECISION_UNSPECIFIED after an error.
func (r *replica) decides(
	t *testing.T, subject, permission string, c *consentv1.Consistency,
) consentv1.Decision {
	t.Helper()
	reply, err := r.permissions.Check(background(t), &consentv1.CheckRequest{
		Subject: subject, Permissions: []string{permission}, Consistency: c,
	})
	if err != nil {
		t.Errorf("Check() on %s: %v", r.id, err)
		return consentv1.Decision_DECISION_UNSPECIFIED
	}
	return reply.GetResults()[0].GetAnswer().GetDecision()
}

func atLeast(revision string) *consentv1.Consistency {
	return &consentv1.Consistency{Requirement: &consentv1.Consistency_AtLeast{AtLeast: revision}}
}

var fullyConsistent = &consentv1.Consistency{
	Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
}

const (
	allow = consentv1.Decision_DECISION_ALLOW
	deny  = consentv1.Decision_DECISION_DENY
)

// TestThreeReplicas runs the usual operations on a cluster with real connections.
func TestThreeReplicas(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	leader, followers := startCluster(t)
	all := append([]*replica{leader}, followers...)
	t.Run("replicas agree on membership", func(t *testing.T) { statusAgrees(t, all) })
	t.Run("their changes are the same", func(t *testing.T) { changesAgree(t, all) })
	t.Run("a policy is known everywhere at once", func(t *testing.T) { newPoliciesApply(t, all) })
	t.Run("what one writes the others read", func(t *testing.T) { writesAreRead(t, all) })
	t.Run("retry on another replica is idempotent", func(t *testing.T) { repeatsWriteOnce(t, all) })
	t.Run("backup and restore", func(t *testing.T) { backupsRestore(t, leader, followers) })
	t.Run("leadership moves", func(t *testing.T) { leadershipTransfers(t, leader, followers) })
	t.Run("leader loss", func(t *testing.T) {
		leaderStops(t, followers[0], []*replica{leader, followers[1]})
	})
}

func statusAgrees(t *testing.T, all []*replica) {
	t.Helper()
	first := all[0].statusWhen(t, "a status", func(*consentv1.GetClusterStatusResponse) bool {
		return true
	})
	if first.GetClusterId() == "" || first.GetLeader() != all[0].id ||
		first.GetFailuresTolerated() != 1 {
		t.Errorf("GetClusterStatus() = %v, want a cluster id, leader %s and 1 failure tolerated",
			first, all[0].id)
	}
	for _, r := range all {
		status := must[*consentv1.GetClusterStatusResponse](t)(r.cluster.GetClusterStatus(
			background(t), &consentv1.GetClusterStatusRequest{},
		))
		if status.GetNodeId() != r.id || status.GetClusterId() != first.GetClusterId() ||
			status.GetLeader() != first.GetLeader() {
			t.Errorf("GetClusterStatus() on %s = %v, want its own node id and the same cluster id "+
				"and leader", r.id, status)
		}
		_, err := r.cluster.RemoveMember(background(t), &consentv1.RemoveMemberRequest{
			Id: "nobody",
		})
		wantError(t, err, codes.NotFound, "UNKNOWN_MEMBER")
	}
}

// newPoliciesApply puts a policy on one replica and immediately writes an event that depends on it
// to another replica, before the policy can have replicated there.
func newPoliciesApply(t *testing.T, all []*replica) {
	t.Helper()
	document := testPolicy
	for i := range 9 {
		name := fmt.Sprintf("round_%d", i)
		document += "  " + name + ": {bases: [consent]}\n"
		putAt, writeAt := all[i%3], all[(i+1)%3]
		putAt.put(t, document)
		writeAt.write(t, grant(anna, name))
	}
}

func writesAreRead(t *testing.T, all []*replica) {
	t.Helper()
	const permission = "recommendations/web"
	for i, r := range all {
		subject := fmt.Sprintf("subject-%d", i)
		granted := r.write(t, grant(subject, permission)).GetRevision()
		for _, other := range all {
			if got := other.decides(t, subject, permission, atLeast(granted)); got != allow {
				t.Errorf("after a grant on %s, Check() on %s = %v, want ALLOW", r.id, other.id, got)
			}
		}
		r.write(t, eventOf(subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN, permission))
		for _, other := range all {
			if got := other.decides(t, subject, permission, fullyConsistent); got != deny {
				t.Errorf("after a withdrawal on %s, Check() on %s = %v, want DENY",
					r.id, other.id, got)
			}
		}
	}
	// Set no deadline, so that the replica waits for the staleness bound. With a deadline, the
	// response would have only the last 20 ms to arrive.
	current := must[consent.Revision](t)(consent.ParseRevision(
		all[1].check(t, anna, permission).GetRevision(),
	))
	_, err := all[1].permissions.Check(t.Context(), &consentv1.CheckRequest{
		Subject: anna, Permissions: []string{permission},
		Consistency: atLeast(consent.Revision{Epoch: current.Epoch, Index: 1 << 40}.String()),
	})
	if s := wantError(
		t, err, codes.Unavailable, "STALE",
	); !strings.Contains(s.Message(), "only at") {
		t.Errorf("STALE message = %q, want it to include the replica's current revision",
			s.Message())
	}
}

func repeatsWriteOnce(t *testing.T, all []*replica) {
	t.Helper()
	first := all[1].write(t, eventOf("repeated", consentv1.EventKind_EVENT_KIND_ERASED))
	for _, r := range all {
		again := must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(
			background(t), &consentv1.WriteEventsRequest{
				RequestId: first.GetRequestId(),
				Events: []*consentv1.Event{
					eventOf("repeated", consentv1.EventKind_EVENT_KIND_ERASED),
				},
			}))
		if again.GetRevision() != first.GetRevision() {
			t.Errorf("retried WriteEvents() on %s: revision = %s, want the original %s",
				r.id, again.GetRevision(), first.GetRevision())
		}
	}
}

func backupsRestore(t *testing.T, leader *replica, followers []*replica) {
	t.Helper()
	const permission = "recommendations/web"
	followers[0].write(t, grant("kept", permission))
	file := must[[]byte](t)(downloadBackup(background(t), &followers[1].rig))
	before := followers[0].write(t, grant("lost", permission)).GetRevision()

	_, err := uploadBackup(background(t), &leader.rig, true, string(file[:len(file)-1]))
	wantError(t, err, codes.FailedPrecondition, "BACKUP_UNUSABLE")
	if got := leader.decides(t, "lost", permission, fullyConsistent); got != allow {
		t.Errorf("Check() after a failed restore of a truncated backup = %v, want ALLOW", got)
	}
	_, err = uploadBackup(background(t), &leader.rig, false, string(file))
	wantError(t, err, codes.FailedPrecondition, "BACKUP_UNUSABLE")

	half := len(file) / 2
	reply := must[*consentv1.RestoreResponse](t)(uploadBackup(background(t), &followers[0].rig,
		true, string(file[:half]), string(file[half:])))
	if reply.GetSubjects() == 0 || reply.GetTenants() != 1 || reply.GetBackedUpAt() == nil {
		t.Errorf("Restore() = %v, want some subjects, 1 tenant and a backup time", reply)
	}
	for _, r := range append(followers, leader) {
		if kept, lost := r.decides(
			t, "kept", permission, atLeast(reply.GetRevision()),
		), r.decides(t, "lost", permission, fullyConsistent); kept != allow || lost != deny {
			t.Errorf("after the restore on %s: Check(kept) = %v, Check(lost) = %v, want ALLOW "+
				"and DENY", r.id, kept, lost)
		}
		_, err := r.permissions.Check(background(t), &consentv1.CheckRequest{
			Subject: "kept", Permissions: []string{permission}, Consistency: atLeast(before),
		})
		wantError(t, err, codes.FailedPrecondition, "EPOCH_CHANGED")
	}
}

func leadershipTransfers(t *testing.T, leader *replica, followers []*replica) {
	t.Helper()
	to := followers[0].id
	reply := must[*consentv1.TransferLeadershipResponse](t)(leader.cluster.TransferLeadership(
		background(t), &consentv1.TransferLeadershipRequest{Id: to},
	))
	if reply.GetLeader() != to {
		t.Errorf("TransferLeadership() leader = %s, want %s", reply.GetLeader(), to)
	}
	for _, r := range append(followers, leader) {
		r.write(t, eventOf("after", consentv1.EventKind_EVENT_KIND_ERASED))
	}
}

// leaderStops stops the leader while clients write through the other replicas. Every write must
// succeed after the failover, and none may be applied twice.
func leaderStops(t *testing.T, leader *replica, others []*replica) {
	t.Helper()
	const permission = "recommendations/web"
	var writers sync.WaitGroup
	gone := make(chan struct{})
	for i, r := range others {
		writers.Go(func() {
			for n := 0; ; n++ {
				subject := fmt.Sprintf("writer-%d-%d", i, n)
				reply, err := r.records.WriteEvents(background(t),
					events(grant(subject, permission)))
				if err != nil {
					t.Errorf("WriteEvents() on %s during failover = %v, want nil", r.id, err)
					return
				}
				if got := r.decides(
					t, subject, permission, atLeast(reply.GetRevision()),
				); got != allow {
					t.Errorf("Check() on %s after a grant = %v, want ALLOW", r.id, got)
				}
				select {
				case <-gone:
					return
				default:
				}
			}
		})
	}
	leader.stop()
	close(gone)
	writers.Wait()
	status := others[0].statusWhen(t, "a new leader", func(
		s *consentv1.GetClusterStatusResponse,
	) bool {
		// The status may briefly still report the old leader.
		return s.GetLeader() != "" && s.GetLeader() != leader.id
	})
	if status.GetFailuresTolerated() != 0 {
		t.Errorf("GetClusterStatus() after losing a replica = %v, want 0 failures tolerated",
			status)
	}
}

// writeLog records a test's writes by log index.
type writeLog struct {
	mu       sync.Mutex
	newest   uint64
	subjects map[uint64][]string
	versions map[uint64]int64 // policy versions
}

// changeLog records the positions that a near cache passed through, and the changes in each step.
type changeLog struct {
	epoch    uint64
	position uint64
	steps    []changeStep
}

type changeStep struct {
	from, to uint64
	buckets  []uint32
	versions []int64
}

// follow reads changes from the replica, resuming at the last position. It returns after the given
// number of fully consistent pongs. Each pong must cover all writes acknowledged before its ping.
func (r *replica) follow(t *testing.T, seen *changeLog, all *writeLog, pongs uint64) {
	t.Helper()
	w := r.watchFrom(t, &consentv1.WatchStart{Epoch: seen.epoch, Position: seen.position})
	for ping, acknowledged := uint64(0), uint64(0); ping <= pongs; {
		m := w.next(t)
		switch {
		case m.GetReset_() != nil:
			if seen.epoch != 0 {
				t.Errorf("Watch() on %s sent %v, want it to resume without a reset", r.id, m)
			}
			seen.epoch, seen.position = m.GetReset_().GetEpoch(), m.GetReset_().GetPosition()
		case m.GetChanges() != nil:
			seen.add(t, m.GetChanges())
			continue
		case m.GetPong() != nil &&
			(m.GetPong().GetPosition() != seen.position || seen.position < acknowledged ||
				m.GetPong().GetAge() == nil):
			t.Errorf("%s: pong = %v, want an age and position %d, covering the acknowledged "+
				"index %d", r.id, m, seen.position, acknowledged)
		}
		if m.GetReset_() == nil {
			ping++
			all.mu.Lock()
			acknowledged = all.newest
			all.mu.Unlock()
			w.send(t, pingMessage(ping, true))
		}
	}
}

func (seen *changeLog) add(t *testing.T, c *consentv1.WatchChanges) {
	t.Helper()
	step := changeStep{from: seen.position, to: c.GetPosition(), buckets: decodeBuckets(t, c)}
	for _, tenant := range c.GetTenants() {
		step.versions = append(step.versions, tenant.GetPolicyVersion())
	}
	if step.to <= step.from {
		t.Errorf("position moved from %d to %d, want it to increase", step.from, step.to)
	}
	seen.position = step.to
	seen.steps = append(seen.steps, step)
}

// check verifies each step against the writes in its index range.
func (seen *changeLog) check(t *testing.T, all *writeLog, bucket map[string]uint32) {
	t.Helper()
	for _, step := range seen.steps {
		var buckets []uint32
		var versions []int64
		for index := step.from + 1; index <= step.to; index++ {
			for _, subject := range all.subjects[index] {
				buckets = append(buckets, bucket[subject])
			}
			if version, found := all.versions[index]; found {
				versions = []int64{version}
			}
		}
		slices.Sort(buckets)
		if buckets = slices.Compact(buckets); !slices.Equal(buckets, step.buckets) ||
			!slices.Equal(versions, step.versions) {
			t.Errorf("changes in (%d, %d] = buckets %v, policy versions %v, want %v, %v",
				step.from, step.to, step.buckets, step.versions, buckets, versions)
		}
	}
}

// changesAgree writes to all replicas while reading the change feed from each replica in turn. Each
// step must contain exactly the writes in its index range, and a pong must follow all writes
// acknowledged before its ping.
func changesAgree(t *testing.T, replicas []*replica) {
	t.Helper()
	leader := replicas[0]
	all := &writeLog{subjects: map[uint64][]string{}, versions: map[uint64]int64{}}
	all.put(t, leader, testPolicy)
	stop, wrote := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(wrote)
		writeOn(t, replicas, all, stop)
	}()
	readers := make([]changeLog, 2)
	var following sync.WaitGroup
	for i := range readers {
		following.Go(func() {
			for turn := 0; turn < 4 || len(readers[i].steps) == 0; turn++ { // the writer may lag
				replicas[(i+turn)%3].follow(t, &readers[i], all, 6)
			}
		})
	}
	following.Wait()
	close(stop)
	<-wrote
	bucket := map[string]uint32{}
	for i := range watchedSubjects {
		subject := fmt.Sprint("watched-", i)
		filled := must[*consentv1.FillResponse](t)(leader.watch.Fill(
			background(t), &consentv1.FillRequest{
				Subject: subject, Epoch: readers[0].epoch, Position: readers[0].position,
				Rules: newestRules,
			}))
		bucket[subject] = filled.GetBucket()
	}
	for i := range readers {
		if len(readers[i].steps) == 0 {
			t.Errorf("reader %d received no changes, want at least one", i)
		}
		readers[i].check(t, all, bucket)
	}
}

const watchedSubjects = 20

// writeOn writes to the replicas round-robin until stop is closed.
func writeOn(t *testing.T, replicas []*replica, all *writeLog, stop chan struct{}) {
	t.Helper()
	random := rand.New(rand.NewPCG(testcrash.Seed(t), 0))
	for n := 0; ; n++ {
		select {
		case <-stop:
			return
		default:
		}
		r := replicas[n%3]
		if n%10 == 9 {
			all.put(t, r, testPolicy+fmt.Sprint("#", n))
			continue
		}
		var events []*consentv1.Event
		var subjects []string
		for range 1 + random.IntN(3) {
			subject := fmt.Sprint("watched-", random.IntN(watchedSubjects))
			events = append(events, eventOf(subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN))
			subjects = append(subjects, subject)
		}
		reply, err := r.records.WriteEvents(background(t), &consentv1.WriteEventsRequest{
			Events: events,
		})
		if err != nil {
			t.Error(err)
			return
		}
		all.record(t, reply.GetRevision(), func(index uint64) { all.subjects[index] = subjects })
	}
}

// put stores a policy through r and records the write.
func (all *writeLog) put(t *testing.T, r *replica, document string) {
	t.Helper()
	reply, err := r.policies.PutPolicy(background(t), &consentv1.PutPolicyRequest{
		Document: document,
	})
	if err != nil {
		t.Error(err)
		return
	}
	all.record(t, reply.GetPolicy().GetRevision(), func(index uint64) {
		all.versions[index] = reply.GetPolicy().GetVersion()
	})
}

// record stores an acknowledged write.
func (all *writeLog) record(t *testing.T, token string, f func(index uint64)) {
	t.Helper()
	revision, err := consent.ParseRevision(token)
	if err != nil {
		t.Error(err)
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	f(revision.Index)
	all.newest = max(all.newest, revision.Index)
}
