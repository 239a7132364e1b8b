package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testwait"
)

// newClone prepares a process with the id and the flags of a voter, a copy of its data, and
// addresses of its own.
func (r *run) newClone(of *replica, running bool) *replica {
	r.t.Helper()
	clone := newReplica(r.t, r.links, r.unexpected, of.id, r.t.TempDir())
	clone.args = append(append(clone.args, r.common...), "--join", r.addresses())
	if err := os.Rename(r.copyData(of, running), filepath.Join(clone.dir, "data")); err != nil {
		r.t.Fatal(err)
	}
	return clone
}

// cloneable returns a follower, or nil if a member is down or can't recognize clones.
func (r *run) cloneable(d *rand.Rand) *replica {
	if len(r.current()) < len(r.replicas) || r.oldest != nil || !r.takeRisk("clone") {
		return nil
	}
	return r.anyFollower(d)
}

// startClone runs a clone of a voter until the fault ends. A clone that lacks nothing may take the
// place of a voter that another fault hides. That voter is replaced then: see replaceSuperseded.
func (r *run) startClone(d *rand.Rand) func() {
	target := r.cloneable(d)
	if target == nil {
		return nil
	}
	clone := r.newClone(target, true)
	r.cloned = append(r.cloned, target)
	clone.start()
	r.countEffect()
	return clone.kill
}

// cloneAfterPowerLoss hides writes from a follower, kills all other replicas, and starts a clone
// that lacks the same writes. The two must not elect a leader.
func (r *run) cloneAfterPowerLoss(d *rand.Rand) func() {
	target := r.cloneable(d)
	if target == nil {
		return nil
	}
	others := slices.DeleteFunc(r.running(), func(o *replica) bool {
		return o == target || o.id[0] == 'l'
	})
	if leader := r.knownLeader(); len(others) > 1 {
		others = slices.DeleteFunc(others, func(o *replica) bool { return o == leader })
	}
	behind, clone := others[0], r.newClone(target, true)
	heal := r.hideWrites(behind)
	<-time.After(time.Duration(100+d.IntN(400)) * time.Millisecond) // the load writes
	restart := r.kill(slices.DeleteFunc(r.running(), func(o *replica) bool { return o == behind })...)
	r.cloned = append(r.cloned, target)
	heal()
	clone.start()
	<-time.After(2 * time.Second) // several elections
	clone.kill()
	return restart
}

// hideWrites keeps all data from a replica. The returned function drops that data, and heals the
// links.
func (r *run) hideWrites(from *replica) (heal func()) {
	for _, o := range r.replicas {
		r.links.Set(o.id, from.id, Condition{Stalled: true})
	}
	return func() {
		for _, o := range r.replicas {
			r.links.Break(o.id, from.id)
			r.links.Set(o.id, from.id, Condition{})
		}
	}
}

// replaceSuperseded waits for the voters that were cloned. One that has stopped because its clone
// has taken its place gets an empty disk.
func (r *run) replaceSuperseded() {
	r.t.Helper()
	for _, o := range r.cloned {
		if !slices.Contains(r.replicas, o) {
			continue
		}
		others := slices.DeleteFunc(r.running(), func(other *replica) bool { return other == o })
		o.kill() // a new start is compared with the starts that the others remember
		o.start()
		if o.process.WaitReady(r.t.Context()) == nil {
			continue
		}
		if tail := o.logTail(); !o.ended() || !strings.Contains(tail, "copy") {
			r.t.Fatalf("%s isn't ready, and doesn't name a copy:\n%s", o.id, tail)
		}
		r.t.Logf("a clone has taken the place of %s", o.id)
		o.reap()
		r.replace(o, others[0])
	}
}

// TestCloneAfterPowerLoss starts a clone for the first time while the only replicas with the newest
// writes are down. The clone and a follower that lacks those writes are a majority by their names.
func TestCloneAfterPowerLoss(t *testing.T) {
	if testing.Short() {
		t.Skip("without -short, this clones a real replica")
	}
	r := newRunOf(t, 1, 3, 0, "")
	leader := r.knownLeader()
	followers := slices.DeleteFunc(r.running(), func(o *replica) bool { return o == leader })
	behind, original := followers[0], followers[1]
	clone := r.newClone(original, true)
	heal := r.hideWrites(behind)
	loading, stop := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer stop()
	r.load.Run(loading, loading)
	r.kill(leader, original)
	heal()
	clone.start()
	testwait.For(t, "the clone to wait for the voter that is down", func() bool {
		if r.status() != nil {
			t.Fatal("the clone has helped to elect a leader without the newest writes")
		}
		return strings.Contains(clone.log(), "waiting for other voters")
	})
	original.start()
	original.waitReady()
	testwait.For(t, "the clone to be refused", clone.ended)
	want := fmt.Sprintf("%s is at %s, and a replica that advertises %s", original.id,
		original.proxy.Address(), clone.proxy.Address())
	if !strings.Contains(clone.log(), want) {
		t.Errorf("the clone doesn't say %q:\n%s", want, clone.logTail())
	}
	leader.start()
	r.waitReady()
	if err := r.judge(r.load.Recorder.Ops()); err != nil {
		t.Error(err)
	}
}

// TestMoveWithoutThirdVoter stops a voter, and starts it at another address while another is down.
// It waits, and the remedy that it logs works.
func TestMoveWithoutThirdVoter(t *testing.T) {
	if testing.Short() {
		t.Skip("without -short, this moves a real replica")
	}
	r := newRunOf(t, 1, 3, 0, "")
	moved := r.replicas[2]
	r.replicas[0].kill()
	moved.signal(syscall.SIGTERM)
	moved.reap()
	former := moved.proxy
	moved.advertise(newPeerProxy(t, r.links, moved.peerAddress))
	moved.start()
	remedy := "move it back from " + moved.proxy.Address() + " to " + former.Address()
	testwait.For(t, "the remedy", func() bool { return strings.Contains(moved.log(), remedy) })
	moved.kill()
	moved.advertise(former)
	moved.start()
	moved.waitReady()
}
