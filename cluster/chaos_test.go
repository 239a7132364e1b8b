package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster/chaos"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestChaosInProcess injects faults into clusters of three voters and a learner, all in one
// process. Disks lose power, clocks are wrong, and logs are truncated as early as Raft allows.
// Afterwards the checkers check the history of the calls.
//
// CHAOSRUNS sets the number of runs and CHAOSSEED the first seed: set a failed run's seed and
// CHAOSRUNS=1 to repeat it. CHAOSLOG=1 prints the replicas' logs.
func TestChaosInProcess(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	report := chaos.NewReport(t, "in one process")
	for seed := range chaos.Seeds(t, chaos.Runs(t, 2)) {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			plan := chaos.NewPlan(seed, chaos.Faults(t, chaosFaults), 3, 2500*time.Millisecond)
			run := report.Begin(t, seed, plan)
			r := newChaosRun(t, seed)
			run.Ops, run.Judged = r.run(plan), true
			run.Refused, run.Took = r.load.Recorder.Refused(), r.effects
		})
	}
}

// chaosRun is a cluster under load.
type chaosRun struct {
	tb           testing.TB
	c            *testCluster
	unexpected   *unexpectedErrors
	disks        map[string]*chaosDisk
	clockOffsets map[string]*atomic.Int64 // of the replicas' clocks, in nanoseconds
	wrongClock   *atomic.Int64            // the one of them that is wrong by hours, or nil
	demoted      int                      // number of voters that are learners at the moment
	load         *chaos.Load
	subjects     []string
	bound        time.Duration
	step         string         // the fault that begins or ends
	effects      map[string]int // how often each fault had an effect

	apis           *chaosAPIs
	near           []*chaosNear
	streamFaults   *streamFaults
	replacedCaches int            // number of near caches that were replaced
	largeRecord    consent.Record // the record of every subject that fills a thrashed cache

	restored     *chaos.Restore // nil if no restore was requested
	oldEpoch     uint64         // the epoch before the restore
	restoreDone  chan struct{}
	restoreFault string // the fault that restored the backup
}

// chaosChanges is the number of changes that a replica keeps for near caches. It is so low that a
// near cache has to start over after a disconnect.
const chaosChanges = 64

// The replicas' clocks start within firstSkew of the test's clock. They stay within chaosSkew of it
// when faults move them, except one clock at a time.
const firstSkew, chaosSkew = 10 * time.Second, 20 * time.Second

// chaosSubjects is so low that callers often use the same subject.
const chaosSubjects = 12

func newChaosRun(tb testing.TB, seed uint64) *chaosRun {
	tb.Helper()
	r := &chaosRun{
		tb: tb, unexpected: &unexpectedErrors{}, disks: map[string]*chaosDisk{},
		clockOffsets: map[string]*atomic.Int64{}, bound: 500 * time.Millisecond,
		effects: map[string]int{},
	}
	rng := rand.New(rand.NewPCG(seed, 3))
	r.c = newCluster(tb, 3, 1, func(o *Options) {
		disk := &chaosDisk{}
		r.disks[o.NodeID] = disk
		o.MaxStaleness, o.MinFreeBytes = r.bound, 1<<20
		offset := &atomic.Int64{}
		offset.Store(int64(rng.IntN(2*int(firstSkew))) - int64(firstSkew))
		r.clockOffsets[o.NodeID], o.Now = offset, skewedClock(offset)
		o.tuning.trailingLogs, o.tuning.snapshotEntries = 1, 32
		o.tuning.snapshotInterval = 50 * time.Millisecond
		o.tuning.keptChanges, o.tuning.stateInterval = chaosChanges, 50*time.Millisecond
		o.tuning.leaderSync = 300 * time.Millisecond // shorter than most stalls
		o.FS = chaosFS{disk: disk}
		if os.Getenv("CHAOSLOG") != "" {
			o.Logger = slog.New(slog.NewTextHandler(
				tb.Output(), &slog.HandlerOptions{Level: slog.LevelDebug},
			)).With("node", o.NodeID)
		}
	})
	r.prepare()
	replicas := map[string]chaos.Replica{}
	for _, id := range r.c.ids {
		replicas[id] = &chaosReplica{net: r.c.net, id: id, unexpected: r.unexpected}
	}
	r.subjects = append(r.subjects, chaos.PolicySubject)
	for i := range chaosSubjects {
		r.subjects = append(r.subjects, fmt.Sprintf("subject-%d", i))
	}
	r.load = &chaos.Load{
		Replicas: replicas, Subjects: r.subjects, Writers: 6, Checkers: 6,
		Pause:     8 * time.Millisecond,
		WriteWait: 700 * time.Millisecond, CheckWait: 300 * time.Millisecond, Seed: seed,
		Recorder: chaos.NewRecorder(),
	}
	r.addCaches(seed)
	return r
}

// prepare puts the policies that the load's checks are decided by.
func (r *chaosRun) prepare() {
	r.tb.Helper()
	n, ctx := r.c.node("n1"), r.tb.Context()
	holder := chaos.Write{
		Kind: chaos.Grant, Subject: chaos.PolicyHolder, Reference: "holder",
		RequestID: newRequestID(r.tb),
	}
	for tenant, document := range map[string]string{
		"shop": chaosPolicy, chaos.PolicyTenant: string(chaos.PolicyOf(
			chaos.Write{Kind: chaos.Withdraw},
		)),
	} {
		if _, _, err := n.PutPolicy(ctx, consent.PolicyPut{
			Tenant: tenant, RequestID: newRequestID(r.tb), Document: []byte(document),
		}); err != nil {
			r.tb.Fatal(err)
		}
	}
	if _, err := n.Write(ctx, chaosEvent(chaos.PolicyTenant, holder)); err != nil {
		r.tb.Fatal(err)
	}
}

// run plays a plan, checks the history and returns the calls.
func (r *chaosRun) run(plan chaos.Plan) []chaos.Op {
	r.tb.Helper()
	ops := r.runPlan(plan)
	if err := r.checkHistory(ops); err != nil {
		r.tb.Error(err)
	}
	return ops
}

// runPlan injects the plan's faults, ends them all and returns the calls.
func (r *chaosRun) runPlan(plan chaos.Plan) []chaos.Op {
	r.tb.Helper()
	loading, stopLoad := context.WithCancel(context.Background())
	calm, stopCalm := context.WithCancel(context.Background())
	defer stopCalm()
	done := make(chan struct{})
	go func() { defer close(done); r.load.Run(loading, calm) }()
	defer func() { stopLoad(); stopCalm(); <-done }()

	chaos.Play(plan, r.beginFault)
	r.endFaults()
	stopLoad() // with one trailing entry, a lagging replica may never catch up under load
	r.c.waitReady(r.c.ids...)
	for _, id := range r.c.ids {
		if found := r.c.node(id).Stats().StateDifferences; found > 0 {
			r.tb.Errorf("%s found other records on another replica %d times", id, found)
		}
		// A report of a loss stays until an operator acts, so none can have come and gone.
		if err := r.c.node(id).LostWrites(); err != nil {
			r.tb.Errorf("%s reports a loss: %v", id, err)
		}
	}
	timeout := time.AfterFunc(time.Minute, stopCalm)
	defer timeout.Stop()
	<-done
	return r.load.Recorder.Ops()
}

func (r *chaosRun) beginFault(s chaos.Step) (end func()) {
	r.step = s.Fault
	ends := chaosFaults[s.Fault](r, s.Random())
	if ends == nil {
		return nil
	}
	return func() { r.step = s.Fault; ends() }
}

// countEffect records that the current fault had an effect.
func (r *chaosRun) countEffect() { r.effects[r.step]++ }

// endFaults ends all faults.
func (r *chaosRun) endFaults() {
	r.tb.Helper()
	r.c.heal()
	r.streamFaults.heal()
	r.streamFaults.longStreams.Store(true)
	for _, disk := range r.disks {
		disk.full.Store(false)
		disk.resume()
	}
	r.restart(r.c.ids)
	testwait.For(r.tb, "the learner to be a member", func() bool { return r.addLearner() == nil })
	r.waitRestored()
}

// stopProbes ends the empty entries that a leader writes every 50 ms. A busy machine can't compare
// four states between two of them.
func (r *chaosRun) stopProbes() {
	r.tb.Helper()
	for _, id := range r.c.ids {
		testwait.For(r.tb, "the last probe of "+id, func() bool {
			return r.c.node(id).probing.CompareAndSwap(false, true)
		})
	}
}

// checkHistory returns the checkers' findings.
func (r *chaosRun) checkHistory(ops []chaos.Op) error {
	r.tb.Helper()
	r.stopProbes()
	r.c.waitEqual()
	r.waitCaches()
	h := &chaos.History{
		Bound: r.bound, Began: r.load.Recorder.Began(), Skew: chaosSkew, Ops: ops,
		Recorded: map[string]map[string][]chaos.Event{},
	}
	for _, id := range r.c.ids {
		var err error
		if h.Recorded[id], err = recordedEvents(r.c.node(id), r.subjects); err != nil {
			return err
		}
	}
	err := r.resolveRestore(h)
	return errors.Join(append(r.unexpected.all, err, chaos.CheckHistory(h), r.compareCaches())...)
}
