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
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestChaosInProcess injects faults into in-process clusters of three voters and a learner. Disks
// lose power, clocks are skewed, and logs are truncated as early as Raft allows. Afterwards, the
// checkers verify the operation history.
//
// CHAOSRUNS sets the number of runs and CHAOSSEED sets the first seed. To reproduce a failure, use
// its seed with CHAOSRUNS=1. CHAOSLOG=1 prints the replica logs.
func TestChaosInProcess(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	report := chaos.NewReport(t, "in one process")
	for seed := range chaos.Seeds(t, chaosRuns(t, 2)) {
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
	clockOffsets map[string]*atomic.Int64 // per-replica skew in nanoseconds
	wrongClock   *atomic.Int64            // offset of the clock that is hours off, or nil
	demoted      int                      // number of currently demoted voters
	load         *chaos.Load
	subjects     []string
	bound        time.Duration
	step         string         // name of the current fault
	effects      map[string]int // effective injections per fault

	apis           *chaosAPIs
	near           []*chaosNear
	streamFaults   *streamFaults
	replacedCaches int          // number of near caches that were replaced
	largeRecord    rules.Record // filler record for thrashing a cache

	restored     *chaos.Restore // nil if no restore was requested
	oldEpoch     uint64         // the epoch before the restore
	restoreDone  chan struct{}
	restoreFault string // the fault that restored the backup
}

// chaosChanges is the number of changes that a replica retains for near caches. It is small enough
// to force a near cache to resync after a disconnect.
const chaosChanges = 64

// Replica clocks start within firstSkew of the test clock. Faults push at most one clock at a time
// beyond chaosSkew.
const firstSkew, chaosSkew = 10 * time.Second, 20 * time.Second

// chaosSubjects is small so that callers often contend on the same subject.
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

// prepare installs the policies used by the workload's checks.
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
		if _, _, err := n.PutPolicy(ctx, backend.PolicyPut{
			Tenant: tenant, RequestID: newRequestID(r.tb), Document: []byte(document),
		}); err != nil {
			r.tb.Fatal(err)
		}
	}
	if _, err := n.Write(ctx, chaosEvent(chaos.PolicyTenant, holder)); err != nil {
		r.tb.Fatal(err)
	}
}

// run executes a plan, verifies the history and returns the recorded operations.
func (r *chaosRun) run(plan chaos.Plan) []chaos.Op {
	r.tb.Helper()
	ops := r.runPlan(plan)
	if err := r.checkHistory(ops); err != nil {
		r.tb.Error(err)
	}
	return ops
}

// runPlan injects the plan's faults, heals them and returns the recorded operations.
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
			r.tb.Errorf("%s: StateDifferences = %d, want 0", id, found)
		}
		// A lost-write report persists until an operator clears it, so checking once is enough.
		if err := r.c.node(id).LostWrites(); err != nil {
			r.tb.Errorf("%s: LostWrites() = %v, want nil", id, err)
		}
	}
	timeout := time.AfterFunc(time.Minute, stopCalm)
	defer timeout.Stop()
	<-done

	for _, n := range r.near {
		r.wantNoLoss(n)
	}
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

// stopProbes stops the leader from appending an empty entry every 50 ms. A loaded machine can't
// compare four replica states within that interval.
func (r *chaosRun) stopProbes() {
	r.tb.Helper()
	for _, id := range r.c.ids {
		testwait.For(r.tb, "the last probe of "+id, func() bool {
			return r.c.node(id).probing.CompareAndSwap(false, true)
		})
	}
}

// checkHistory runs all checkers and returns the violations they find.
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

// chaosRuns is like chaos.Runs, but defaults to one run in the quick suite.
func chaosRuns(t *testing.T, runs int) int {
	t.Helper()
	if !testlong.Full() {
		runs = 1
	}
	return chaos.Runs(t, runs)
}
