package cluster

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/hashicorp/raft"
)

// chaosFault starts a fault and returns a function that ends it, or nil. It calls countEffect once
// the fault has taken effect.
type chaosFault = func(*chaosRun, *rand.Rand) (end func())

// chaosFaults lists the faults that can be injected into an in-process cluster.
var chaosFaults = merged(chaosDiskFaults(), merged(nearFaults(), map[string]chaosFault{
	"power loss of the leader": func(r *chaosRun, d *rand.Rand) func() {
		return r.losePower(d, r.leaderOrAny())
	},
	"power loss of a follower": func(r *chaosRun, d *rand.Rand) func() {
		return r.losePower(d, r.anyFollower(d))
	},
	"power loss of all": func(r *chaosRun, d *rand.Rand) func() {
		return r.losePower(d, r.c.ids...)
	},
	"kill of the leader": func(r *chaosRun, _ *rand.Rand) func() {
		return r.kill(r.leaderOrAny())
	},
	"kill of a follower": func(r *chaosRun, d *rand.Rand) func() {
		return r.kill(r.anyFollower(d))
	},
	"leader cut off": func(r *chaosRun, _ *rand.Rand) func() {
		return r.isolate(r.leaderOrAny())
	},
	"follower cut off": func(r *chaosRun, d *rand.Rand) func() {
		return r.isolate(r.anyFollower(d))
	},
	"leader left with learners": func(r *chaosRun, _ *rand.Rand) func() {
		return r.isolate(r.leaderOrAny(), "l1")
	},
	"leader cut off by a coup": (*chaosRun).depose,
	"leader can't send": func(r *chaosRun, _ *rand.Rand) func() {
		return r.cutOutgoing(r.leaderOrAny())
	},
	"leader can't hear": func(r *chaosRun, _ *rand.Rand) func() {
		return r.cutIncoming(r.leaderOrAny())
	},
	"follower can't hear": func(r *chaosRun, d *rand.Rand) func() {
		return r.cutIncoming(r.anyFollower(d))
	},
	"one direction cut":            (*chaosRun).cutOneWay,
	"slow links":                   (*chaosRun).slowLinks,
	"messages held back":           (*chaosRun).holdMessages,
	"commits untold":               (*chaosRun).dropCommits,
	"leadership transferred":       (*chaosRun).transferLeadership,
	"snapshots":                    (*chaosRun).takeSnapshots,
	"voter demoted and promoted":   (*chaosRun).demote,
	"learner promoted and demoted": (*chaosRun).promote,
	"learner removed and added":    (*chaosRun).remove,
	"clock jumps ahead":            (*chaosRun).jumpClock,
	"clock wrong by hours":         (*chaosRun).breakClock,
	"backup":                       (*chaosRun).backUp,
	"learner away past the log": func(r *chaosRun, d *rand.Rand) func() {
		return r.losePower(d, "l1")
	},
	"power loss while it starts up": (*chaosRun).losePowerTwice,
}))

func merged[K comparable, V any](into, more map[K]V) map[K]V {
	maps.Copy(into, more)
	return into
}

// leaderOrAny returns the leader, or any running replica if there is none.
func (r *chaosRun) leaderOrAny() string {
	running := r.c.running()
	for _, id := range running {
		if n := r.c.replicas[id].Node; n.raft.State() == raft.Leader {
			return id
		}
	}
	if len(running) == 0 {
		return ""
	}
	return running[0]
}

// anyFollower returns a random running voter other than the leader, or "".
func (r *chaosRun) anyFollower(d *rand.Rand) string {
	leader := r.leaderOrAny()
	others := slices.DeleteFunc(r.c.running(), func(id string) bool {
		return id == leader || id[0] == 'l'
	})
	if len(others) == 0 {
		return ""
	}
	return others[d.IntN(len(others))]
}

// losePower simulates a simultaneous power loss on the given replicas, and restarts them when the
// fault ends.
func (r *chaosRun) losePower(d *rand.Rand, ids ...string) func() {
	var down []string
	for _, id := range ids {
		if slices.Contains(r.c.running(), id) {
			down = append(down, id)
		}
	}
	r.c.crashAll(testcrash.Config(d), down...)
	if len(down) > 0 {
		r.countEffect()
	}
	return func() { r.restart(down) }
}

func (r *chaosRun) kill(id string) func() {
	if id == "" {
		return nil
	}
	r.c.kill(id)
	r.countEffect()
	return func() { r.restart([]string{id}) }
}

func (r *chaosRun) losePowerTwice(d *rand.Rand) func() {
	id := r.anyFollower(d)
	if id == "" {
		return nil
	}
	r.c.crash(id, testcrash.Config(d))
	r.c.start(id)
	r.c.crash(id, testcrash.Config(d))
	r.countEffect()
	return func() { r.restart([]string{id}) }
}

func (r *chaosRun) restart(ids []string) {
	for _, id := range ids {
		if r.c.replicas[id].Node == nil {
			r.c.start(id)
		}
	}
}

// countLinkEffect returns a function that ends a network fault. The fault counts as effective if it
// affected any message.
func (r *chaosRun) countLinkEffect(end func()) func() {
	before := r.c.net.Affected.Load()
	return func() {
		if r.c.net.Affected.Load() > before {
			r.countEffect()
		}
		end()
	}
}

func (r *chaosRun) isolate(ids ...string) func() {
	r.c.isolate(ids...)
	return r.countLinkEffect(r.c.heal)
}

// depose partitions the leader and the learner from the other voters, and immediately triggers an
// election among those voters, as a leadership transfer would. A new leader is elected long before
// the old leader steps down, which maximizes the time that the old leader holds an invalid lease.
func (r *chaosRun) depose(d *rand.Rand) func() {
	leader, next := r.leaderOrAny(), r.anyFollower(d)
	if next == "" {
		return nil
	}
	r.c.isolate(leader, "l1")
	startElection(r.c.net.Find(next), leader)
	return func() {
		if r.otherLeads(leader) {
			r.countEffect()
		}
		r.c.heal()
	}
}

// startElection sends TimeoutNow to a voter, as a leader does during a leadership transfer.
func startElection(voter *raftnet.Transport, leader string) {
	_, _ = voter.Handle(&raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader), Addr: []byte(leader),
	}}, nil, raftnet.RPCTimeout) // the voter may have stopped
}

// otherLeads reports whether a different replica is leader, even if the old leader hasn't stepped
// down yet.
func (r *chaosRun) otherLeads(than string) bool {
	return slices.ContainsFunc(r.c.running(), func(id string) bool {
		return id != than && r.c.node(id).raft.State() == raft.Leader
	})
}

func (r *chaosRun) cutOutgoing(id string) func() {
	for _, other := range r.c.ids {
		r.c.cut(id, other)
	}
	return r.countLinkEffect(r.c.heal)
}

func (r *chaosRun) cutIncoming(id string) func() {
	for _, other := range r.c.ids {
		r.c.cut(other, id)
	}
	return r.countLinkEffect(r.c.heal)
}

func (r *chaosRun) randomPair(d *rand.Rand) (from, to string) {
	i := d.IntN(len(r.c.ids))
	j := (i + 1 + d.IntN(len(r.c.ids)-1)) % len(r.c.ids)
	return r.c.ids[i], r.c.ids[j]
}

func (r *chaosRun) cutOneWay(d *rand.Rand) func() {
	r.c.cut(r.randomPair(d))
	return r.countLinkEffect(r.c.heal)
}

func (r *chaosRun) slowLinks(d *rand.Rand) func() {
	for range 4 {
		from, to := r.randomPair(d)
		r.c.delay(from, to, time.Duration(1+d.IntN(120))*time.Millisecond)
	}
	return r.countLinkEffect(r.c.heal)
}

// dropCommits drops the messages that only carry a commit index. A follower then receives the
// commit index with later entries, and a new leader may lack it.
func (r *chaosRun) dropCommits(*rand.Rand) func() {
	r.c.net.DropCommits.Store(true)
	return r.countLinkEffect(func() { r.c.net.DropCommits.Store(false) })
}

func (r *chaosRun) holdMessages(d *rand.Rand) func() {
	return r.countLinkEffect(r.c.hold(r.randomPair(d)))
}

func (r *chaosRun) transferLeadership(d *rand.Rand) func() {
	leader, target := r.leaderOrAny(), r.anyFollower(d)
	if target == "" {
		return nil
	}
	done, transfer := make(chan error, 1), r.c.node(leader).transfer
	go func() { done <- transfer.To(target, target) }()
	return func() {
		if <-done == nil { // fails if leadership changed or the target can't take over
			r.countEffect()
		}
	}
}

func (r *chaosRun) takeSnapshots(*rand.Rand) func() {
	var taken []raft.SnapshotFuture
	for _, id := range r.c.running() {
		taken = append(taken, r.c.node(id).raft.Snapshot())
	}
	return func() {
		done := false
		for _, s := range taken {
			err := s.Error()
			done = done || err == nil
			if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) &&
				!errors.Is(err, raft.ErrRaftShutdown) &&
				// Raft doesn't wrap these errors, so match their messages.
				!strings.Contains(err.Error(), snapshot.ErrNewer.Error()) &&
				!strings.Contains(err.Error(), raftfix.ErrInstalling.Error()) {
				r.unexpected.add(err)
			}
		}
		if done {
			r.countEffect()
		}
	}
}

// demote makes a voter a learner until the fault ends.
func (r *chaosRun) demote(d *rand.Rand) func() {
	leader, id := r.leaderOrAny(), r.anyFollower(d)
	if id == "" || r.wrongClock != nil { // see breakClock
		return nil
	}
	r.demoted++
	// DemoteVoter fails if this replica isn't the leader.
	if r.c.node(leader).raft.DemoteVoter(raft.ServerID(id), 0, time.Second).Error() == nil {
		r.countEffect()
	}
	return func() {
		r.demoted--
		if leader := r.leaderOrAny(); leader != "" {
			// AddVoter fails if this replica isn't the leader.
			_ = r.c.node(leader).raft.AddVoter(
				raft.ServerID(id), raft.ServerAddress(id), 0, time.Second,
			).Error()
		}
	}
}

// changeMembers calls change on the leader. It fails if the replica has lost leadership or a quorum
// doesn't commit the change in time.
func (r *chaosRun) changeMembers(change func(*raft.Raft) raft.IndexFuture) error {
	leader := r.leaderOrAny()
	if leader == "" {
		return errCrashed
	}
	return change(r.c.node(leader).raft).Error()
}

// promote makes the learner a voter until the fault ends.
func (r *chaosRun) promote(*rand.Rand) func() {
	if r.changeMembers(func(n *raft.Raft) raft.IndexFuture {
		return n.AddVoter("l1", "l1", 0, time.Second)
	}) == nil {
		r.countEffect()
	}
	return func() {
		_ = r.changeMembers(func(n *raft.Raft) raft.IndexFuture {
			return n.DemoteVoter("l1", 0, time.Second)
		})
	}
}

// remove removes the learner until the fault ends. The learner keeps running, and isn't notified.
func (r *chaosRun) remove(*rand.Rand) func() {
	if r.changeMembers(func(n *raft.Raft) raft.IndexFuture {
		return n.RemoveServer("l1", 0, time.Second)
	}) == nil {
		r.countEffect()
	}
	return func() { _ = r.addLearner() }
}

// addLearner adds the learner, if it isn't a member.
func (r *chaosRun) addLearner() error {
	return r.changeMembers(func(n *raft.Raft) raft.IndexFuture {
		return n.AddNonvoter("l1", "l1", 0, time.Second)
	})
}

// jumpClock permanently advances a random replica's clock.
func (r *chaosRun) jumpClock(d *rand.Rand) func() {
	offset := r.clockOffsets[r.c.ids[d.IntN(len(r.c.ids))]]
	offset.Add(int64(1+d.IntN(3000)) * int64(time.Millisecond))
	r.countEffect()
	return nil
}

// breakClock skews a voter's clock by up to a day until the fault ends. The other clocks are
// correct, so this fault must not cause writes to be rejected.
func (r *chaosRun) breakClock(d *rand.Rand) func() {
	if r.wrongClock != nil || r.demoted > 0 {
		return nil // a quorum must keep correct clocks
	}
	r.wrongClock = r.clockOffsets[[]string{"n1", "n2", "n3"}[d.IntN(3)]]
	by := int64(10+d.IntN(23*60)) * int64(time.Minute)
	if d.IntN(2) == 0 {
		by = -by
	}
	r.wrongClock.Add(by)
	r.countEffect()
	return func() {
		r.wrongClock.Add(-by)
		r.wrongClock = nil
	}
}

// backUp starts a backup on a replica, and reads the file when the fault ends.
func (r *chaosRun) backUp(d *rand.Rand) func() {
	running := r.c.running()
	if len(running) == 0 {
		return nil
	}
	n := r.c.node(running[d.IntN(len(running))])
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	var file bytes.Buffer
	made := make(chan error, 1)
	go func() { made <- n.BackUp(ctx, &file) }()
	return func() {
		defer cancel()
		if <-made != nil { // the replica was stale or has stopped
			return
		}
		r.countEffect()
		if _, err := Inspect(&file); err != nil {
			r.unexpected.add(err)
		}
	}
}
