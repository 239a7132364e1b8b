package chaos

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestProcesses injects faults into clusters of real processes under load. All connections go
// through proxies. Afterwards, the checkers verify the operation history and the on-disk data.
//
// CHAOSRUNS sets the number of runs and CHAOSSEED sets the first seed. To reproduce a failure, use
// its seed with CHAOSRUNS=1. CHAOSFAULTS restricts the faults to a comma-separated list.
func TestProcesses(t *testing.T) {
	testlong.Skip(t)
	report := NewReport(t, "processes")
	if _, err := binary(); err != nil { // the build takes longer than a run
		t.Fatal(err)
	}
	for seed := range Seeds(t, Runs(t, 1)) {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			plan := stretch(NewPlan(seed, Faults(t, nemeses), 3, 4*time.Second))
			plan = withoutImpossibleFaults(t, plan)
			result := report.Begin(t, seed, plan)
			r := newRun(t, seed, plan)
			result.Ops = r.runPlan(plan)
			if err := r.checkHistory(result.Ops); err != nil {
				t.Error(err)
			}
			result.Refused, result.Took, result.Judged = r.load.Recorder.Refused(), r.effects, true
		})
	}
}

// run is a cluster of processes under load.
type run struct {
	*realCluster
	oldest    *replica // always runs the last release; may be nil
	maySettle bool     // mixed versions; see checkSettling

	sidecars []*sidecar
	load     *Load
	subjects []string
	step     string         // name of the current fault
	effects  map[string]int // effective injections per fault

	demoted      []string
	added        int // number of members that were added under load
	joining      []joining
	removed      *replica // removal may still be pending
	removalFault string   // fault that triggered the removal
	damaged      string   // describes the injected corruption
	lagging      []*replica
	risk         string // see takeRisk

	backupCount  int
	backups      []*backupFile
	restored     *Restore    // nil if no restore was requested
	toRestore    *backupFile // the backup to restore
	restoreDone  chan struct{}
	restoreFault string // fault that triggered the restore

	postponedRestore *rand.Rand // random source for a deferred restore; may be nil
}

// chaosSubjects is small so that callers often contend on the same subject.
const chaosSubjects = 16

func newRun(t *testing.T, seed uint64, plan Plan) *run {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 3))
	voters, learners := 3, rng.IntN(2)
	if rng.IntN(5) == 0 {
		voters = 5
	}
	if slices.ContainsFunc(plan, func(s Step) bool { return s.Fault == leftWithLearners }) {
		learners = 1
	}

	var older []string
	if slices.ContainsFunc(plan, needsLastRelease) {
		// Running the last release on more voters makes an old-version leader more likely.
		if program := olderProgram(t); program != "" {
			older = slices.Repeat([]string{program}, 1+rng.IntN(voters-1))
		}
	}
	r := newRunOf(t, seed, voters, learners, older...)
	if len(older) > 0 {
		r.oldest = r.replicas[voters-1]
	}

	r.addSidecars()
	return r
}

// newRunOf starts a chaos run in which the last voters use the binaries in older.
func newRunOf(t *testing.T, seed uint64, voters, learners int, older ...string) *run {
	t.Helper()
	r := prepareRun(seed, newProcesses(t, voters, learners, older), len(older) > 0)
	r.replicas[0].preparePolicy()
	for _, o := range r.replicas {
		testwait.For(t, "the policy on "+o.id, func() bool { // wait for replication
			_, err := o.recordedEvents(r.subjects[1:2])
			return err == nil
		})
	}
	return r
}

// prepareRun prepares the workload for a cluster, which needn't be running yet.
func prepareRun(seed uint64, p *realCluster, maySettle bool) *run {
	r := &run{realCluster: p, maySettle: maySettle, effects: map[string]int{}}
	r.unexpected.epochMayChange.Store(maySettle)

	r.subjects = []string{PolicySubject}
	for i := range chaosSubjects {
		r.subjects = append(r.subjects, fmt.Sprintf("subject-%d", i))
	}
	replicas := map[string]Replica{}
	for _, o := range r.replicas {
		replicas[o.id] = o
	}
	r.load = &Load{
		Replicas: replicas, Subjects: r.subjects, Writers: 6, Checkers: 6,
		Pause:     15 * time.Millisecond,
		WriteWait: time.Second, CheckWait: 500 * time.Millisecond, Seed: seed,
		Recorder: NewRecorder(),
	}
	return r
}

// runPlan injects the plan's faults, heals them and returns the recorded operations.
func (r *run) runPlan(plan Plan) []Op {
	r.t.Helper()
	return r.underLoad(func() {
		r.play(plan)
		r.endFaults()
	})
}

// play injects the faults of a plan.
func (r *run) play(plan Plan) {
	Play(plan, func(s Step) func() {
		r.step = s.Fault
		end := nemeses[s.Fault](r, s.Random())
		if end == nil {
			return nil
		}
		return func() { r.step = s.Fault; end() }
	})
}

// underLoad calls during while the workload is running, and returns the recorded operations.
func (r *run) underLoad(during func()) []Op {
	r.t.Helper()
	loading, stopLoad := context.WithCancel(context.Background())
	calm, stopCalm := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); r.load.Run(loading, calm) }()
	defer func() { stopLoad(); stopCalm(); <-done }()

	during()

	stopLoad()
	timeout := time.AfterFunc(20*time.Second, stopCalm)
	defer timeout.Stop()
	<-done
	return r.load.Recorder.Ops()
}

// endFaults ends all faults under load, and waits until the cluster has recovered.
func (r *run) endFaults() {
	r.t.Helper()
	r.links.heal()
	for _, o := range r.replicas {
		if o.stopped {
			r.pause(o)()
		}
	}
	r.restart(r.replicas)
	r.endSidecarFaults()
	r.waitRemoved()
	r.waitReady()
	for _, o := range r.joining {
		o.waitReady()
		r.replicas = append(r.replicas, o.replica)
		if o.fault != "" {
			r.effects[o.fault]++
		}
	}
	r.joining = nil
	testwait.For(r.t, "all replicas to be voters again", func() bool {
		r.promote()
		return len(r.demoted) == 0
	})
	for _, o := range r.lagging {
		if o.hasSnapshot() {
			r.effects[awayPastTheLog]++
		}
	}

	r.waitSettled()
	r.restorePostponed()
	r.waitRestored()
}

// waitRestored waits for a restore to finish and for the workload to make progress afterwards.
func (r *run) waitRestored() {
	r.t.Helper()
	if r.restored == nil {
		return
	}
	<-r.restoreDone
	r.waitCalls("calls after the restore")
}

// waitCalls waits until the workload has recorded over 100 more operations.
func (r *run) waitCalls(what string) {
	r.t.Helper()
	calls := len(r.load.Recorder.Ops())
	testwait.For(r.t, what, func() bool {
		return len(r.load.Recorder.Ops()) > calls+100
	})
}

// checkHistory runs all checkers and returns the violations they find.
func (r *run) checkHistory(ops []Op) error {
	r.t.Helper()
	h := &History{
		Bound: r.bound, Began: r.load.Recorder.Began(), Ops: ops, Recorded: r.readRecorded(),
		MaySettle: r.maySettle,
	}
	err := r.resolveRestore(h)
	return errors.Join(
		err, r.unexpected.err(), CheckHistory(h), r.checkBackups(h), r.checkDisks(),
		r.checkLossReports(), r.checkSendings(),
	)
}

// checkLossReports returns an error if any replica or sidecar has reported lost writes. None of the
// faults loses writes, and a false positive would stop checks until an operator intervenes.
func (r *run) checkLossReports() error {
	processes := r.withRemoved()
	for _, s := range r.sidecars {
		processes = append(processes, s.replica)
	}

	for _, o := range processes {
		for line := range strings.Lines(o.log()) {
			if strings.Contains(line, "lost acknowledged writes") {
				return fmt.Errorf("%s reported lost writes: %s", o.id, line)
			}
		}
	}
	return nil
}

// withRemoved returns all current and removed replicas.
func (r *run) withRemoved() []*replica {
	all := slices.Clone(r.replicas)
	if r.removed != nil {
		all = append(all, r.removed)
	}
	return all
}

// rereads is the maximum number of attempts to read identical events from all replicas. A write
// from a previously paused process can arrive between two reads.
const rereads = 5

// readRecorded returns the recorded events of each replica.
func (r *run) readRecorded() map[string]map[string][]Event {
	r.t.Helper()
	all := map[string]map[string][]Event{}
	for range rereads {
		for _, o := range r.replicas {
			testwait.For(r.t, "the recorded events of "+o.id, func() bool {
				var err error
				all[o.id], err = o.recordedEvents(r.subjects)
				return err == nil
			})
		}
		first := all[r.replicas[0].id]
		if !slices.ContainsFunc(r.replicas, func(o *replica) bool {
			return !maps.EqualFunc(all[o.id], first, slices.Equal)
		}) {
			break
		}
	}
	return all
}

// resolveRestore adds the restore to the history if it happened. It may have happened without an
// acknowledgement.
func (r *run) resolveRestore(h *History) error {
	if r.restored == nil {
		return nil
	}
	epoch := h.firstRecorded().Epoch
	acknowledged := r.restored.Return != Never
	switch before := r.toRestore.epoch; {
	case epoch == before && acknowledged:
		return fmt.Errorf("epoch after an acknowledged restore = %016x, want a new epoch", epoch)
	case epoch == before:
		return nil
	case acknowledged && r.restored.Revision.Epoch != epoch:
		return fmt.Errorf("epoch after an acknowledged restore = %016x, want %016x",
			epoch, r.restored.Revision.Epoch)
	}
	r.restored.Revision.Epoch = epoch
	h.Restore = r.restored
	r.effects[r.restoreFault]++
	return nil
}

// checkBackups compares the backups with the recorded events.
func (r *run) checkBackups(h *History) error {
	r.t.Helper()
	if len(r.backups) == 0 {
		return nil
	}
	noise, err := r.leaderOrAny().recordedEvents(noiseSubjects())
	if err != nil {
		return err
	}
	all := maps.Clone(h.anyRecorded())
	maps.Copy(all, noise)
	var errs []error
	for _, c := range r.backups {
		errs = append(errs, c.checkTimes(h), c.checkEvents(h, all))
	}
	return errors.Join(errs...)
}

// checkDisks stops all replicas at the same index and compares their on-disk state. If an election
// or a refold intervenes, it retries with a longer quiet period.
func (r *run) checkDisks() error {
	r.t.Helper()
	for attempt := range 5 + len(r.replicas) {
		r.waitLevel(time.Duration(attempt) * 250 * time.Millisecond)
		r.stopAll()
		level, err := r.compareDisks()
		if level || err != nil {
			return err
		}
		r.restart(r.replicas)
		r.waitReady()
		r.waitSettled()
	}
	return errors.New("the replicas never stop settled and at the same index")
}

// stopAll shuts down all replicas gracefully, because a killed replica's ledger may lag behind its
// log. The leader stops last, so that no other replica becomes leader and appends entries.
func (r *run) stopAll() {
	leader := r.leaderOrAny()
	others := slices.DeleteFunc(slices.Clone(r.replicas), func(o *replica) bool {
		return o == leader
	})
	for _, o := range append(others, leader) {
		o.signal(syscall.SIGTERM)
		o.reap()
	}
}

// compareDisks reports whether all replicas stopped at the same index, and returns an error if
// their states differ at that index.
//
// A replica that was rolled back to the last release before settling can't transfer its state. It
// is upgraded on its next start, and the caller must compare the disks again.
func (r *run) compareDisks() (level bool, err error) {
	r.t.Helper()
	type state struct {
		index uint64 // last entry that changed the state
		hash  [32]byte
	}
	states := map[state]string{}
	indexes := map[uint64]bool{}
	for _, o := range r.replicas {
		s, err := store.Open(store.Options{
			Dir: filepath.Join(o.dir, "data", "ledger"), Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			return false, fmt.Errorf("opening the ledger of %s: %w", o.id, err)
		}
		is := state{index: s.Head().Revision.Index}
		isSettled := s.Agreement() == store.Settled
		is.hash, err = s.StateHash()
		if err := errors.Join(err, s.Close()); err != nil {
			return false, fmt.Errorf("hashing the state of %s: %w", o.id, err)
		}

		switch {
		case isSettled:
		case o.program == "":
			return false, fmt.Errorf("%s has unsettled state on disk but didn't report it", o.id)
		default:
			r.t.Logf("upgrading %s: its state can't settle on the last release", o.id)
			o.program = ""
			return false, nil
		}
		states[is], indexes[is.index] = o.id, true
	}
	if len(indexes) == 1 && len(states) > 1 {
		return true, fmt.Errorf("replica states diverge at the same index: %v",
			slices.Sorted(maps.Values(states)))
	}
	return len(indexes) == 1, nil
}

// waitLevel waits until all replicas have stayed at the same index for the given duration.
func (r *run) waitLevel(rest time.Duration) {
	r.t.Helper()
	var index uint64
	var since time.Time
	testwait.For(r.t, "the replicas to reach the same index", func() bool {
		if now := r.commonIndex(); now != index {
			index = now
			since = time.Now()
		}
		return index != 0 && time.Since(since) >= rest
	})
}

// commonIndex returns the index that all replicas have applied. It returns 0 if they differ, or if
// a replica isn't healthy.
func (r *run) commonIndex() uint64 {
	members := r.status().GetMembers()
	if len(members) != len(r.replicas) {
		return 0
	}

	index := members[0].GetApplied()
	differs := func(m *consentv1.Member) bool { return !m.GetHealthy() || m.GetApplied() != index }
	if slices.ContainsFunc(members, differs) {
		return 0
	}
	return index
}
