package chaos

import (
	"context"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestDamagedFiles kills a replica and then truncates one of its files or flips a bit in it. On
// restart, the replica must fail to start, exit, or serve the same data as the other replicas.
func TestDamagedFiles(t *testing.T) {
	testlong.SkipUnlessFull(t)
	damages := Runs(t, 1)
	report := NewReport(t, "damaged files")
	result := report.Begin(t, 1, nil)
	r := newRunOf(t, 1, 3, 0)
	refused, right := 0, 0
	for seed := range Seeds(t, damages) {
		rng := rand.New(rand.NewPCG(seed, 4))
		r.writeSome(20)
		victim := r.anyFollower(rng)
		r.kill(victim)
		description := damageFile(t, rng, filepath.Join(victim.dir, "data"))
		t.Logf("CHAOSSEED=%d: injected %s on %s", seed, description, victim.id)
		victim.start()
		if r.answersRight(victim) {
			right++
		} else {
			refused++
		}
		victim.kill()
		r.replace(victim, r.running()[0])
	}
	report.logf(t, "%d corruptions: %d rejected, %d harmless", damages, refused, right)
	result.Ops, result.Judged = r.load.Recorder.Ops(), true
	if err := r.checkHistory(result.Ops); err != nil {
		t.Error(err)
	}
}

// damage kills a voter, corrupts one of its files and restarts it. When the fault ends, a new
// replica with an empty disk replaces the voter, as the manual recommends. The Raft log is left
// intact: a quorum may depend on its last entries, and lost entries are indistinguishable from
// unsynced entries. The fault runs at most once per run, and never while another voter is demoted,
// because one of two voters isn't a quorum.
func (r *run) damage(d *rand.Rand) func() {
	target := r.anyFollower(d)
	if !r.mayRemove(target) || len(r.demoted) > 0 || !r.takeRisk("loss") {
		return nil
	}
	r.exclude(target)
	target.kill()
	data := filepath.Join(target.dir, "data")
	r.damaged = damageFile(
		r.t, d, filepath.Join(data, "ledger"), filepath.Join(data, "snapshots"),
		filepath.Join(data, "FORMAT"),
	)
	r.countEffect()
	target.start()
	return func() { r.addMember("") }
}

// damageFile corrupts a random file under the given paths and returns a description of the
// corruption.
func damageFile(t *testing.T, rng *rand.Rand, below ...string) (description string) {
	t.Helper()
	var files []string
	for _, root := range below {
		if err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			if info, err := entry.Info(); err == nil && info.Size() > 0 {
				files = append(files, path)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	path := files[rng.IntN(len(files))]
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	at := rng.IntN(len(text))
	description = "a flipped bit in "
	if rng.IntN(3) == 0 {
		text, description = text[:at], "a cut in "
	} else {
		text[at] ^= 1 << rng.IntN(8)
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return description + filepath.Base(path)
}

// writeSome issues the given number of workload writes. All must have a known outcome before the
// timeout.
func (r *run) writeSome(calls int) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), waitTimeout)
	defer cancel()
	r.load.retryCtx = ctx
	for i := range calls {
		c := r.load.caller(i, 'd')
		c.name += time.Now().Format("150405.000000000")
		c.write(ctx)
	}
	if ctx.Err() != nil {
		r.t.Fatalf("timed out after %s waiting for %d writes", waitTimeout, calls)
	}
}

// answersRight waits until victim responds or exits, and reports whether its events match the
// leader's.
func (r *run) answersRight(victim *replica) (right bool) {
	r.t.Helper()
	leader := r.leaderOrAny()
	testwait.For(r.t, victim.id+" to respond or exit", func() bool {
		if victim.ended() {
			return true
		}
		got, err := victim.recordedEvents(r.subjects)
		if err != nil {
			return false
		}
		want, err := leader.recordedEvents(r.subjects)
		if err != nil {
			return false
		}
		if right = maps.EqualFunc(got, want, slices.Equal); !right {
			r.t.Errorf("events on %s differ from events on %s, want identical",
				victim.id, leader.id)
		}
		return true
	})
	return right
}
