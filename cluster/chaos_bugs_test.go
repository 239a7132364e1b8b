package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster/chaos"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
)

// bugAttempts is the maximum number of runs allowed to detect a bug. Most bugs surface in the first
// run, but the rarest only in about one run in eight.
const bugAttempts = 60

// TestBugsFit checks that the code compiles with the deliberate bugs. In short mode, it only checks
// that the wrapped functions exist with the same signatures.
func TestBugsFit(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	overlay := writeBugs(t)
	if !testlong.Full() {
		return
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-overlay="+overlay, ".",
		"../client/...", "../server")
	if out, err := build.CombinedOutput(); err != nil {
		t.Errorf("go build with the bug overlay failed: %v\n%s", err, out)
	}
}

func TestBugNeedsItsTarget(t *testing.T) {
	dir := t.TempDir()
	code := []byte("package p; func (n *Node) View(from, to int) error { return nil }")
	if err := os.WriteFile(filepath.Join(dir, "node.go"), code, 0o600); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		name, dir, wrapper string
		fits               bool
	}{
		{"the same types", dir, "(*Node) View(a int, b int) (err error)", true},
		{"renamed method", dir, "(*Node) Look(from, to int) error", false},
		{"renamed type", dir, "(*Replica) View(from, to int) error", false},
		{"changed parameters", dir, "(*Node) View(from int) error", false},
		{"changed results", dir, "(*Node) View(from, to int)", false},
		{"moved package", filepath.Join(dir, "moved"), "(*Node) View(from, to int) error", false},
	} {
		err := overlay{}.addBugs(tt.dir, []byte("package p; func "+tt.wrapper+" {}"))
		if (err == nil) != tt.fits {
			t.Errorf("addBugs(%s) = %v, want success: %t", tt.name, err, tt.fits)
		}
	}
}

// TestBugsAreCaught runs TestEachBugIsCaught in a build that includes the deliberate bugs.
func TestBugsAreCaught(t *testing.T) {
	chosen := os.Getenv("CHAOSBUGS")
	if chosen == "" {
		t.Skip("skipping slow test; run make chaos-bugs")
	}
	run := testexec.CommandContext(t.Context(), "go", "test", "-overlay="+writeBugs(t), "-count=1",
		"-timeout=1h", "-v", "-run=^TestEachBugIsCaught$/"+chosen, ".")
	run.Env = append(os.Environ(), "CONSENTD_BUG=none")
	run.Stdout, run.Stderr = os.Stdout, os.Stderr
	if err := run.Run(); err != nil {
		t.Error(err)
	}
}

// TestEachBugIsCaught enables each bug in turn and verifies that a checker detects it.
// TestChaosInProcess is the bug-free control.
func TestEachBugIsCaught(t *testing.T) {
	if os.Getenv("CONSENTD_BUG") == "" {
		t.Skip("requires a build with deliberate bugs; run make chaos-bugs")
	}

	tried := 0
	for _, b := range chaosBugs {
		t.Run(b.name, func(t *testing.T) {
			tried++
			t.Setenv("CONSENTD_BUG", b.name)
			attempt := 0
			for seed := range chaos.Seeds(t, bugAttempts) {
				attempt++
				plan := chaos.NewPlan(seed, b.faults, 4, 3*time.Second)
				if verdict := tryBug(t, seed, plan); verdict != nil {
					t.Logf("bug detected in run %d, seed %d: %.400s", attempt, seed, verdict)
					return
				}
			}
			t.Errorf("no checker detected the bug in %d runs", attempt)
		})
	}
	if tried == 0 {
		t.Errorf("CHAOSBUGS=%s matches no bug in chaosBugs", os.Getenv("CHAOSBUGS"))
	}
}

// tryBug runs the plan and returns any checker violations or other failures.
func tryBug(t *testing.T, seed uint64, plan chaos.Plan) (verdict error) {
	t.Helper()
	w := &recordingTB{TB: t}
	hasStarted := false
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer w.cleanUp()
		r := newChaosRun(w, seed)
		hasStarted = true
		ops := r.runPlan(plan)
		verdict = r.checkHistory(ops)
	}()
	<-done

	// A broken setup fails with every bug, and would hide that no checker has run.
	if !hasStarted {
		t.Fatalf("setting up the run with seed %d: %v", seed, w.err())
	}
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
