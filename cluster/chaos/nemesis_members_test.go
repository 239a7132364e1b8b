package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// changeCluster sends a request to the leader, or to any running replica if the leader is unknown.
func (r *run) changeCluster(
	call func(context.Context, consentv1.ClusterServiceClient) error,
) error {
	target := r.leaderOrAny()
	if target == nil {
		return errNoneRunning
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	return call(ctx, target.members)
}

func (r *run) transferLeadership(*rand.Rand) func() {
	if r.changeCluster(func(ctx context.Context, c consentv1.ClusterServiceClient) error {
		_, err := c.TransferLeadership(ctx, &consentv1.TransferLeadershipRequest{})
		return err
	}) == nil {
		r.countEffect()
	}
	return nil
}

func (r *run) demote(d *rand.Rand) func() {
	target := r.anyFollower(d)
	if target == nil {
		return nil
	}
	if r.changeCluster(func(ctx context.Context, c consentv1.ClusterServiceClient) error {
		_, err := c.DemoteMember(ctx, &consentv1.DemoteMemberRequest{Id: target.id})
		return err
	}) == nil {
		r.countEffect()
	}
	r.demoted = append(r.demoted, target.id)
	return r.promote
}

// promote promotes the demoted voters. Failed promotions are retried on the next call.
func (r *run) promote() {
	r.demoted = slices.DeleteFunc(r.demoted, func(id string) bool {
		return r.removed != nil && r.removed.id == id ||
			r.changeCluster(func(ctx context.Context, c consentv1.ClusterServiceClient) error {
				_, err := c.PromoteMember(ctx, &consentv1.PromoteMemberRequest{Id: id})
				return err
			}) == nil
	})
}

// join starts a new replica that joins the cluster. The join may not complete until all other
// faults have ended.
func (r *run) join(*rand.Rand) func() {
	r.addMember(r.step)
	return nil
}

// addMember starts a replica with a fresh id. If fault is non-empty, that fault counts as effective
// once the replica has joined.
func (r *run) addMember(fault string) {
	r.added++
	o := newReplica(r.t, r.links, r.unexpected, fmt.Sprintf("m%d", r.added), r.dir)
	o.args = append(append(o.args, r.common...), "--join", r.addresses())
	r.joining = append(r.joining, joining{o, fault})
	r.load.Add(o.id, o)
	o.start()
}

// joining is a replica that may not have joined yet.
type joining struct {
	*replica
	fault string
}

// remove removes a voter, possibly the leader, at most once per run. When the fault ends, a replica
// with a new id replaces the voter.
func (r *run) remove(d *rand.Rand) func() {
	target := r.anyFollower(d)
	if d.IntN(3) == 0 {
		target = r.knownLeader()
	}
	if !r.mayRemove(target) || !r.takeRisk("loss") {
		return nil
	}
	r.exclude(target)
	_ = r.removeMember() // waitRemoved retries on failure
	return func() { r.addMember("") }
}

// mayRemove reports whether target can be this run's removed member. Removing the old-version
// member would activate newer rules, which prevents rollback to the last release.
func (r *run) mayRemove(target *replica) bool {
	return target != nil && target != r.oldest && r.removed == nil
}

// exclude drops target from the set of replicas that must be healthy at the end of the run.
func (r *run) exclude(target *replica) {
	r.removed, r.removalFault = target, r.step
	r.replicas = slices.DeleteFunc(r.replicas, func(o *replica) bool { return o == target })
}

func (r *run) removeMember() error {
	err := r.changeCluster(func(ctx context.Context, c consentv1.ClusterServiceClient) error {
		_, err := c.RemoveMember(ctx, &consentv1.RemoveMemberRequest{Id: r.removed.id})
		return err
	})
	if reasonOf(err) == "UNKNOWN_MEMBER" {
		return nil
	}
	return err
}

// waitRemoved waits until the removed member has left the cluster, logged the reason and exited. A
// member with a corrupt disk isn't required to detect its removal, but the checkers still verify
// its responses.
func (r *run) waitRemoved() {
	r.t.Helper()
	o := r.removed
	if o == nil {
		return
	}
	if r.damaged != "" {
		r.t.Logf("after %s: replica exited = %t", r.damaged, o.ended())
		o.kill()
	}
	testwait.For(r.t, o.id+" to be removed", func() bool { return r.removeMember() == nil })
	if r.damaged != "" {
		return
	}
	if o.process == nil {
		o.start()
	}
	testwait.For(r.t, o.id+" to exit after its removal", o.ended)
	if tail := o.logTail(); !o.logsElsewhere && !strings.Contains(tail, "has no replica "+o.id) &&
		!strings.Contains(tail, "has removed "+o.id) {
		r.t.Errorf("log of %s doesn't mention its removal:\n%s", o.id, tail)
	}
	r.effects[r.removalFault]++
}
