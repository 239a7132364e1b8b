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

// changeCluster makes a call through the leader, or through any running replica if there is no
// known leader.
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

// promote promotes the voters that were demoted. A later call tries those again that can't be
// promoted now.
func (r *run) promote() {
	r.demoted = slices.DeleteFunc(r.demoted, func(id string) bool {
		return r.removed != nil && r.removed.id == id ||
			r.changeCluster(func(ctx context.Context, c consentv1.ClusterServiceClient) error {
				_, err := c.PromoteMember(ctx, &consentv1.PromoteMemberRequest{Id: id})
				return err
			}) == nil
	})
}

// join starts a new replica that joins the cluster. That may take until all other faults have
// ended.
func (r *run) join(*rand.Rand) func() {
	r.addMember(r.step)
	return nil
}

// addMember starts a replica with an id that no other has had. If fault isn't empty, it has an
// effect once the replica has joined.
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

// remove removes a voter, perhaps the leader. When the fault ends, a new replica with another id
// replaces it. It does so once a run.
func (r *run) remove(d *rand.Rand) func() {
	target := r.anyFollower(d)
	if d.IntN(3) == 0 {
		target = r.knownLeader()
	}
	if !r.mayRemove(target) || !r.takeRisk("loss") {
		return nil
	}
	r.exclude(target)
	_ = r.removeMember() // waitRemoved repeats a removal that may have failed
	return func() { r.addMember("") }
}

// mayRemove reports whether a member may be the one that a run removes. Without the oldest member,
// the cluster would begin to use newer rules, and no replica could go back to the last release.
func (r *run) mayRemove(target *replica) bool {
	return target != nil && target != r.oldest && r.removed == nil
}

// exclude removes a member from the replicas that have to be healthy at the end.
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

// waitRemoved waits until the member that is being removed has left the cluster, and has ended by
// itself with the reason. A member with a damaged disk needn't notice. The checkers check its
// answers like all others.
func (r *run) waitRemoved() {
	r.t.Helper()
	o := r.removed
	if o == nil {
		return
	}
	if r.damaged != "" {
		r.t.Logf("%s: it ended by itself: %t", r.damaged, o.ended())
		o.kill()
	}
	testwait.For(r.t, o.id+" to be removed", func() bool { return r.removeMember() == nil })
	if r.damaged != "" {
		return
	}
	if o.process == nil {
		o.start()
	}
	testwait.For(r.t, o.id+", which was removed, to end by itself", o.ended)
	if tail := o.logTail(); !o.logsElsewhere && !strings.Contains(tail, "has no replica "+o.id) &&
		!strings.Contains(tail, "has removed "+o.id) {
		r.t.Errorf("%s doesn't say that it was removed:\n%s", o.id, tail)
	}
	r.effects[r.removalFault]++
}
