package cluster

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/chaos"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testwait"
)

// nearFaults returns the faults that target near caches and their connections.
func nearFaults() map[string]chaosFault {
	return map[string]chaosFault{
		"streams cut": func(r *chaosRun, _ *rand.Rand) func() {
			r.streamFaults.shortStreams.Store(true)
			return r.countStreamEffect()
		},
		"stream messages slow": func(r *chaosRun, d *rand.Rand) func() {
			r.streamFaults.messageDelay.Store(int64(5+d.IntN(200)) * int64(time.Millisecond))
			return r.countStreamEffect()
		},
		"fills slow": func(r *chaosRun, d *rand.Rand) func() {
			r.streamFaults.fillDelay.Store(int64(5+d.IntN(200)) * int64(time.Millisecond))
			return r.countStreamEffect()
		},
		"stream messages lost": func(r *chaosRun, d *rand.Rand) func() {
			r.streamFaults.dropOneIn.Store(2 + d.Int32N(8))
			return r.countStreamEffect()
		},
		"stream messages doubled": func(r *chaosRun, d *rand.Rand) func() {
			r.streamFaults.duplicateOneIn.Store(2 + d.Int32N(8))
			return r.countStreamEffect()
		},
		"stream messages reordered": func(r *chaosRun, d *rand.Rand) func() {
			r.streamFaults.swapOneIn.Store(2 + d.Int32N(8))
			return r.countStreamEffect()
		},
		"near caches cut off":  (*chaosRun).isolateCaches,
		"near cache suspended": (*chaosRun).suspendCache,
		"near cache replaced": func(r *chaosRun, d *rand.Rand) func() {
			r.replaceCache(d.IntN(len(r.near)), d.Uint64())
			r.countEffect()
			return nil
		},
		"backup restored": (*chaosRun).restore,
	}
}

// countStreamEffect returns a function that ends a stream fault. The fault counts as effective if
// it affected any message.
func (r *chaosRun) countStreamEffect() func() {
	before := r.streamFaults.affected.Load()
	return func() {
		if r.streamFaults.affected.Load() > before {
			r.countEffect()
		}
		r.streamFaults.heal()
	}
}

// isolateCaches disconnects all near caches from the replicas. The fault counts as effective if a
// near cache becomes stale.
func (r *chaosRun) isolateCaches(*rand.Rand) func() {
	r.streamFaults.disconnected.Store(true)
	return func() {
		for _, n := range r.near {
			if n.Ready() != nil {
				r.countEffect()
				break
			}
		}
		r.streamFaults.disconnected.Store(false)
	}
}

// suspendCache advances a near cache's clock to simulate a system suspend.
func (r *chaosRun) suspendCache(d *rand.Rand) func() {
	n := r.near[d.IntN(len(r.near))]
	n.clockOffset.Add(int64(r.bound) + int64(d.IntN(3000))*int64(time.Millisecond))
	r.countEffect()
	return nil
}

// restore takes a backup and restores it under load when the fault ends, at most once per run.
func (r *chaosRun) restore(d *rand.Rand) func() {
	running := r.c.running()
	if r.restored != nil || len(running) == 0 || !r.hasWritten() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	var file bytes.Buffer
	restored := &chaos.Restore{Began: r.load.Recorder.Now(), Return: chaos.Never}
	if r.c.node(running[d.IntN(len(running))]).BackUp(ctx, &file) != nil {
		return nil
	}
	restored.Ended = r.load.Recorder.Now()
	return func() {
		running := r.c.running()
		if len(running) == 0 || r.restored != nil { // an overlapping step may have restored
			return
		}
		n := r.c.node(running[d.IntN(len(running))])
		r.oldEpoch = n.store.Head().Revision.Epoch
		restored.Call = r.load.Recorder.Now()
		r.restored, r.restoreFault, r.restoreDone = restored, r.step, make(chan struct{})
		go func() {
			defer close(r.restoreDone)
			r.restoreBackup(n, file.Bytes())
		}()
	}
}

// hasWritten reports whether any write has been acknowledged, which guarantees a non-empty backup.
func (r *chaosRun) hasWritten() bool {
	return slices.ContainsFunc(r.load.Recorder.Ops(), func(o chaos.Op) bool {
		return o.Kind != chaos.Check && o.Outcome == chaos.Done
	})
}

// restoreBackup restores a backup. If the call fails, resolveRestore determines whether the restore
// took effect. The restored state matches the backup exactly, as the checkers expect.
func (r *chaosRun) restoreBackup(n *Node, file []byte) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	answer, err := n.RestoreWithoutDenials(ctx, bytes.NewReader(file))
	if err != nil {
		return
	}
	r.restored.Return = r.load.Recorder.Now()
	if r.restored.Revision, err = consent.ParseRevision(answer.GetRevision()); err != nil {
		r.unexpected.add(err)
	}
}

// waitRestored waits for a restore to finish and for the workload to make progress afterwards.
func (r *chaosRun) waitRestored() {
	if r.restored == nil {
		return
	}
	<-r.restoreDone
	calls := len(r.load.Recorder.Ops())
	testwait.For(r.tb, "calls after the restore", func() bool {
		return len(r.load.Recorder.Ops()) > calls+100
	})
}

// resolveRestore adds the restore to the history if it happened. It may have happened without an
// acknowledgement.
func (r *chaosRun) resolveRestore(h *chaos.History) error {
	if r.restored == nil {
		return nil
	}
	epoch := r.c.node(r.c.ids[0]).store.Head().Revision.Epoch
	acknowledged := r.restored.Return != chaos.Never
	switch {
	case epoch == r.oldEpoch && acknowledged:
		return fmt.Errorf("epoch after an acknowledged restore = %016x, want a new epoch", epoch)
	case epoch == r.oldEpoch:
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
