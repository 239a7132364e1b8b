package chaos

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// countLinkEffect returns a function that ends a network fault. The fault counts as effective if it
// affected any traffic.
func (r *run) countLinkEffect(end func()) func() {
	before := r.links.affectedCount()
	return func() {
		if r.links.affectedCount() > before {
			r.countEffect()
		}
		end()
	}
}

// isolate partitions the given replicas from the rest. Their connections either break immediately
// or stall until the fault ends.
func (r *run) isolate(d *rand.Rand, some ...*replica) func() {
	breaks := d.IntN(2) == 0
	some = slices.DeleteFunc(some, func(o *replica) bool { return o == nil })
	for _, a := range some {
		for _, b := range r.replicas {
			if slices.Contains(some, b) {
				continue
			}
			r.links.Set(a.id, b.id, Condition{Stalled: true})
			r.links.Set(b.id, a.id, Condition{Stalled: true})
			if breaks {
				r.links.breakConns(a.id, b.id)
			}
		}
	}
	return r.countLinkEffect(r.links.heal)
}

// isolateWithLearners partitions the leader and the learners from the other voters.
func (r *run) isolateWithLearners(d *rand.Rand) func() {
	leader, learners := r.knownLeader(), r.learners()
	if leader == nil || len(learners) == 0 {
		return nil
	}
	return r.isolate(d, append(learners, leader)...)
}

func (r *run) stallOutgoing(target *replica) func() {
	if target == nil {
		return nil
	}
	return r.stall(target, nil)
}

func (r *run) stallIncoming(target *replica) func() {
	if target == nil {
		return nil
	}
	return r.stall(nil, target)
}

func (r *run) stallOneWay(from, to *replica) func() {
	if from == nil || to == nil {
		return nil
	}
	return r.stall(from, to)
}

// stall stalls traffic from one replica to another. A nil argument matches all replicas.
func (r *run) stall(from, to *replica) func() {
	for _, a := range r.replicas {
		for _, b := range r.replicas {
			if a != b && (from == nil || from == a) && (to == nil || to == b) {
				r.links.Set(a.id, b.id, Condition{Stalled: true})
			}
		}
	}
	return r.countLinkEffect(r.links.heal)
}

func (r *run) randomPair(d *rand.Rand) (from, to string) {
	i := d.IntN(len(r.replicas))
	j := (i + 1 + d.IntN(len(r.replicas)-1)) % len(r.replicas)
	return r.replicas[i].id, r.replicas[j].id
}

// flapLinks repeatedly stalls links for a short time.
func (r *run) flapLinks(d *rand.Rand) func() {
	var flapping sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	for range 3 {
		from, to := r.randomPair(d)
		stalled := time.Duration(50+d.IntN(300)) * time.Millisecond
		flapping.Go(func() {
			tick := time.NewTicker(stalled)
			defer tick.Stop()
			for on := true; ; on = !on {
				r.links.Set(from, to, Condition{Stalled: on})
				select {
				case <-tick.C:
				case <-ctx.Done():
					r.links.Set(from, to, Condition{})
					return
				}
			}
		})
	}
	return r.countLinkEffect(func() { cancel(); flapping.Wait() })
}

func (r *run) slowLinks(d *rand.Rand) func() {
	for range 4 {
		from, to := r.randomPair(d)
		r.links.Set(from, to, Condition{Delay: time.Duration(1+d.IntN(250)) * time.Millisecond})
	}
	return r.countLinkEffect(r.links.heal)
}

func (r *run) limitRate(d *rand.Rand) func() {
	for range 4 {
		from, to := r.randomPair(d)
		r.links.Set(from, to, Condition{Rate: 2_000 + d.IntN(20_000)})
	}
	return r.countLinkEffect(r.links.heal)
}
