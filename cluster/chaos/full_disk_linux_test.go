package chaos

import (
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// TestFullDisk fills a replica's disk under load, first to the free-space reserve and then
// completely, and finally frees the space.
func TestFullDisk(t *testing.T) {
	if os.Getenv("CHAOSRUNS") == "" {
		t.Skip("mounts a file system; set CHAOSRUNS to run")
	}
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=420m"); err != nil {
		if os.Getenv("CI") != "" {
			t.Fatalf("failed to mount tmpfs: %v", err)
		}
		t.Skipf("cannot mount tmpfs: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(disk, 0) })
	r := newRunOf(t, 1, 3, 0)
	victim := r.anyFollower(rand.New(rand.NewPCG(1, 1)))
	r.kill(victim)
	if err := errors.Join(
		os.CopyFS(disk, os.DirFS(victim.dir)), os.RemoveAll(victim.dir),
		os.Symlink(disk, victim.dir),
	); err != nil {
		t.Fatal(err)
	}
	r.restart(r.replicas)
	r.waitReady()
	fill := func(bytes int64) error {
		f, err := os.Create(filepath.Join(disk, "filling"))
		if err != nil {
			return err
		}
		_, err = io.CopyN(f, zeros{}, bytes)
		return errors.Join(err, f.Close())
	}
	nemeses["disk full"] = func(r *run, _ *rand.Rand) func() {
		if err := fill(150 << 20); err != nil {
			t.Error(err)
		}
		r.countEffect()
		return nil
	}
	nemeses["disk quite full"] = func(r *run, _ *rand.Rand) func() {
		if err := fill(1 << 30); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("fill(1 GiB) = %v, want ENOSPC", err)
		}
		return func() {
			if err := os.Remove(filepath.Join(disk, "filling")); err != nil {
				t.Error(err)
			}
			if victim.ended() {
				r.countEffect()
				t.Logf("%s exited because its disk was full", victim.id)
				victim.reap()
			}
		}
	}
	defer delete(nemeses, "disk full")
	defer delete(nemeses, "disk quite full")
	plan := Plan{
		{Fault: "disk full", At: time.Second},
		{Fault: "disk quite full", At: 3 * time.Second, For: 3 * time.Second},
	}
	result := NewReport(t, "full disk").Begin(t, 1, plan)
	result.Ops, result.Judged = r.runPlan(plan), true
	result.Refused, result.Took = r.load.Recorder.Refused(), r.effects
	if err := r.checkHistory(result.Ops); err != nil {
		t.Error(err)
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return copy(p, make([]byte, len(p))), nil }
