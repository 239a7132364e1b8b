package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster/chaos"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// bugAttempts is the number of runs in which a checker has to find a bug. Most show in the first
// run, but the rarest in about one of eight.
const bugAttempts = 60

// TestBugsFit builds the product with its deliberate bugs. A short test only finds the functions
// that the bugs wrap.
func TestBugsFit(t *testing.T) {
	t.Parallel()
	overlay := writeBugs(t)
	if !testlong.Full() {
		return
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-overlay="+overlay, ".",
		"../client/...", "../server")
	if out, err := build.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestBugsAreCaught runs TestEachBugIsCaught with the deliberate bugs in the product.
func TestBugsAreCaught(t *testing.T) {
	chosen := os.Getenv("CHAOSBUGS")
	if chosen == "" {
		t.Skip("it takes minutes: run make chaos-bugs")
	}
	run := testexec.CommandContext(t.Context(), "go", "test", "-overlay="+writeBugs(t), "-count=1",
		"-timeout=1h", "-v", "-run=^TestEachBugIsCaught$/"+chosen, ".")
	run.Env = append(os.Environ(), "CONSENTD_BUG=none")
	run.Stdout, run.Stderr = os.Stdout, os.Stderr
	if err := run.Run(); err != nil {
		t.Error(err)
	}
}

// TestEachBugIsCaught enables one bug after the other, and a checker has to find each.
// TestChaosInProcess is the control without bugs.
func TestEachBugIsCaught(t *testing.T) {
	if os.Getenv("CONSENTD_BUG") == "" {
		t.Skip("the product has no deliberate bugs: run make chaos-bugs")
	}
	for _, b := range chaosBugs {
		t.Run(b.name, func(t *testing.T) {
			t.Setenv("CONSENTD_BUG", b.name)
			attempt := 0
			for seed := range chaos.Seeds(t, bugAttempts) {
				attempt++
				plan := chaos.NewPlan(seed, b.faults, 4, 3*time.Second)
				if verdict := tryBug(t, seed, plan); verdict != nil {
					t.Logf("found in run %d, seed %d: %.400s", attempt, seed, verdict)
					return
				}
			}
			t.Errorf("%d runs, and no checker has found it", attempt)
		})
	}
}

// tryBug returns the checkers' findings, or any other failure of a run.
func tryBug(t *testing.T, seed uint64, plan chaos.Plan) (verdict error) {
	t.Helper()
	w := &recordingTB{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer w.cleanUp()
		r := newChaosRun(w, seed)
		ops := r.runPlan(plan)
		verdict = r.checkHistory(ops)
	}()
	<-done
	return errors.Join(verdict, w.err())
}

// recordingTB records failures instead of failing the test.
type recordingTB struct {
	testing.TB
	mu       sync.Mutex
	failures []error
	cleanups []func()
}

func (r *recordingTB) record(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures = append(r.failures, err)
}

func (r *recordingTB) err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return errors.Join(r.failures...)
}

func (r *recordingTB) Helper() {}

func (r *recordingTB) Context() context.Context { return context.Background() }

func (r *recordingTB) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

func (r *recordingTB) cleanUp() {
	for i := len(r.cleanups) - 1; i >= 0; i-- {
		r.cleanups[i]()
	}
}

func (r *recordingTB) Error(args ...any) {
	r.record(errors.New(fmt.Sprint(args...)))
}
func (r *recordingTB) Errorf(format string, args ...any) { r.record(fmt.Errorf(format, args...)) }

func (r *recordingTB) Fatal(args ...any) {
	r.Error(args...)
	runtime.Goexit()
}

func (r *recordingTB) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}
