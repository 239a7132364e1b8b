package chaos

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/consentd/consentd/internal/test/testlong"
)

// nemeses maps fault names to injectors for a multi-process cluster. Each injector starts a fault
// and returns a function that ends it, or nil. It calls countEffect once the fault has taken
// effect.
var nemeses = map[string]func(*run, *rand.Rand) func(){
	"kill -9 of the leader": func(r *run, _ *rand.Rand) func() {
		return r.kill(r.knownLeader())
	},
	"kill -9 of a follower": func(r *run, d *rand.Rand) func() {
		return r.kill(r.anyFollower(d))
	},
	"kill -9 of all": func(r *run, _ *rand.Rand) func() {
		return r.kill(r.replicas...)
	},
	pauseOfLeader: (*run).pauseLeader,
	"SIGSTOP of a follower": func(r *run, d *rand.Rand) func() {
		return r.pause(r.anyFollower(d))
	},
	"SIGTERM of the leader":                (*run).stopLeader,
	frozenForLong:                          (*run).freeze,
	slowDisk:                               (*run).slowDisk,
	"log unread":                           (*run).ignoreLog,
	"SIGHUP and SIGPIPE":                   (*run).sendSignals,
	otherVersion:                           (*run).changeVersion,
	versionsForgotten:                      (*run).forgetVersions,
	"sidecar of another version":           (*run).changeSidecarVersion,
	"address passed on":                    (*run).reuseAddress,
	"new address":                          (*run).changeAddress,
	"new addresses of all":                 (*run).changeAllAddresses,
	"new addresses after a loss":           (*run).moveAfterLoss,
	"new addresses after a missed removal": (*run).moveAfterMissedRemoval,
	"kill -9 while installing a snapshot":  (*run).killInstalling,
	"leader cut off": func(r *run, d *rand.Rand) func() {
		return r.isolate(d, r.knownLeader())
	},
	"follower cut off": func(r *run, d *rand.Rand) func() {
		return r.isolate(d, r.anyFollower(d))
	},
	leftWithLearners: (*run).isolateWithLearners,
	"leader can't send": func(r *run, _ *rand.Rand) func() {
		return r.stallOutgoing(r.knownLeader())
	},
	"leader can't hear": func(r *run, _ *rand.Rand) func() {
		return r.stallIncoming(r.knownLeader())
	},
	"follower can't hear": func(r *run, d *rand.Rand) func() {
		return r.stallIncoming(r.anyFollower(d))
	},
	"one direction cut": func(r *run, d *rand.Rand) func() {
		return r.stallOneWay(r.knownLeader(), r.anyFollower(d))
	},
	"flapping links":             (*run).flapLinks,
	"slow links":                 (*run).slowLinks,
	"narrow links":               (*run).limitRate,
	"leadership transferred":     (*run).transferLeadership,
	"snapshots":                  (*run).snapshot,
	awayPastTheLog:               (*run).outlastLog,
	"voter demoted and promoted": (*run).demote,
	"member added":               (*run).join,
	"member removed":             (*run).remove,
	"files damaged":              (*run).damage,
	"SIGSTOP of a sidecar":       (*run).pauseSidecar,
	"kill -9 of a sidecar":       (*run).killSidecar,
	"sidecar cut off": func(r *run, d *rand.Rand) func() {
		return r.degradeSidecarLinks(d, Condition{Stalled: true})
	},
	"sidecar's links slow": func(r *run, d *rand.Rand) func() {
		return r.degradeSidecarLinks(d, Condition{
			Delay: time.Duration(1+d.IntN(250)) * time.Millisecond,
		})
	},
	"sidecars' connections broken": (*run).breakSidecars,
	"backup":                       (*run).backup,
	"backup restored":              (*run).restore,
}

// leftWithLearners names a fault that requires a learner in the cluster.
const leftWithLearners = "leader left with learners"

// awayPastTheLog names a fault that counts as effective once the restarted replica has received a
// snapshot.
const awayPastTheLog = "follower away past the log"

// pauseOfLeader names a fault with a custom duration. See stretch.
const pauseOfLeader = "SIGSTOP of the leader"

// frozenForLong names a fault that outlasts all inter-replica timeouts. See stretch.
const frozenForLong = "SIGSTOP for up to a minute"

// slowDisk names a fault that lasts long enough to cause a failover, but not long enough to make
// the process exit. See stretch.
const slowDisk = "slow disk"

// stretch sets the durations of three faults: a leader is paused for 0.2 to 5 s, any replica is
// frozen for 10 to 60 s (2 to 12 s in short tests), and a disk is slow for 2 to 8 s.
func stretch(p Plan) Plan {
	for i := range p {
		between := func(least, most time.Duration) time.Duration {
			return least + time.Duration(p[i].Random().Int64N(int64(most-least)))
		}
		switch p[i].Fault {
		case pauseOfLeader:
			p[i].For = between(200*time.Millisecond, 5*time.Second)
		case frozenForLong:
			p[i].For = between(10*time.Second, time.Minute)
			if !testlong.Full() { // still several times the staleness bound
				p[i].For /= 5
			}
		case slowDisk:
			p[i].For = between(2*time.Second, 8*time.Second)
		}
	}
	return p
}

// countEffect records that the current fault had an effect.
func (r *run) countEffect() { r.effects[r.step]++ }

// takeRisk reports whether a voter fault of the given kind ("move" or "loss") may start. A
// mixed-version run allows only one kind, because forgetVersions deletes the file that also has the
// new addresses of moved members.
func (r *run) takeRisk(kind string) bool {
	r.risk = cmp.Or(r.risk, kind)
	return r.risk == kind || r.oldest == nil
}

// anyFollower returns a random running voter other than the leader, or nil.
func (r *run) anyFollower(d *rand.Rand) *replica {
	leader := r.leaderOrAny()
	others := slices.DeleteFunc(r.running(), func(o *replica) bool {
		return o == leader || o.id[0] == 'l'
	})
	if len(others) == 0 {
		return nil
	}
	return others[d.IntN(len(others))]
}

func (r *run) learners() []*replica {
	return slices.DeleteFunc(r.running(), func(o *replica) bool { return o.id[0] != 'l' })
}

// kill kills the given replicas and restarts them when the fault ends.
func (r *run) kill(targets ...*replica) func() {
	var down []*replica
	for _, o := range targets {
		if o != nil && o.process != nil {
			o.process.Signal(syscall.SIGKILL)
			down = append(down, o)
		}
	}
	for _, o := range down {
		o.reap()
	}
	if len(down) > 0 {
		r.countEffect()
	}
	return func() { r.restart(down) }
}

func (r *run) restart(down []*replica) {
	for _, o := range down {
		if o.process == nil && slices.Contains(r.replicas, o) {
			o.start()
		}
	}
}

// pause suspends a process until the fault ends.
func (r *run) pause(target *replica) func() {
	if target == nil {
		return nil
	}
	target.signal(syscall.SIGSTOP)
	r.countEffect()
	return func() { target.signal(syscall.SIGCONT) }
}

// pauseLeader suspends the leader. The fault counts as effective if a new leader commits a write
// before the old leader resumes.
func (r *run) pauseLeader(*rand.Rand) func() {
	target := r.knownLeader()
	if target == nil {
		return nil
	}
	target.signal(syscall.SIGSTOP)
	seen := r.load.Recorder.newestRevision()
	return func() {
		if next := r.knownLeader(); next != nil && next != target &&
			r.load.Recorder.newestRevision().Index > seen.Index {
			r.countEffect()
		}
		target.signal(syscall.SIGCONT)
	}
}

// freeze suspends a random replica long enough for connections and requests to time out.
func (r *run) freeze(d *rand.Rand) func() {
	running := r.running()
	if len(running) < len(r.replicas) {
		return nil // would lose quorum
	}
	return r.pause(running[d.IntN(len(running))])
}

// stopLeader shuts the leader down gracefully.
func (r *run) stopLeader(*rand.Rand) func() {
	target := r.knownLeader()
	if target == nil {
		return nil
	}
	target.signal(syscall.SIGTERM)
	target.reap()
	r.countEffect()
	return func() { r.restart([]*replica{target}) }
}
