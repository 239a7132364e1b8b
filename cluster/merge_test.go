package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// makeSource returns a backup of a separate cluster in which the subjects "NAME 0", "NAME 1" and so
// on have withdrawn. Each takes about 600 bytes, half of which can't be compressed.
func makeSource(t *testing.T, key, name string, subjects int) []byte {
	t.Helper()
	o := memoryOptions(t, vfs.NewMem())
	o.PseudonymKeyFile = key
	n := openNode(t, o)
	defer closeNode(t, n)

	random := rand.NewChaCha8([32]byte{})
	for from := 0; from < subjects; from += 500 {
		w := withdrawal(t, "")
		one := w.Events[0]
		w.Events = nil
		for i := from; i < min(from+500, subjects); i++ {
			var reference [250]byte
			_, _ = random.Read(reference[:])
			one.Subject = fmt.Sprint(name, " ", i)
			one.Event.Evidence.Reference = fmt.Sprintf("%x", reference)
			w.Events = append(w.Events, one)
		}
		mustWrite(t, n, w)
	}
	return backupOf(t, n)
}

// countKnown returns how many of the subjects of makeSource have one event.
func countKnown(t *testing.T, n *Node, name string, subjects int) (known int) {
	t.Helper()
	for i := range subjects {
		if len(historyOf(t, n, fmt.Sprint(name, " ", i))) == 1 {
			known++
		}
	}
	return known
}

// wantNoScratch checks that a merge has removed its temporary files.
func wantNoScratch(t *testing.T, n *Node) {
	t.Helper()
	scratch, _ := n.dir.FS().List(n.dir.Join(datadir.OfflineDir))
	spooled, err := snapshotFiles(n)
	isSpool := func(name string) bool { return strings.HasPrefix(name, "backup-") }
	for _, name := range spooled {
		if isSpool(name) {
			scratch = append(scratch, name)
		}
	}
	if err != nil || len(scratch) > 0 {
		t.Errorf("temporary files = %q, %v, want none", scratch, err)
	}
}

// mixedLoad alternates consents and withdrawals, each for a new subject.
type mixedLoad struct {
	stop         func()
	acknowledged []string // the subjects; valid after stop
	rejected     atomic.Int32
}

func startMixedLoad(t *testing.T, n *Node, name string) *mixedLoad {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	load := &mixedLoad{stop: func() { cancel(); writer.Wait() }}

	writer.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			subject := fmt.Sprint(name, " ", i)
			write, isOptOut := grant(t, subject), i%2 == 1
			if isOptOut {
				write = withdrawal(t, subject)
			}

			_, err := n.Write(ctx, write)
			switch isRejected := errors.Is(err, consent.ErrRestoring); {
			case err == nil:
				load.acknowledged = append(load.acknowledged, subject)
			case isRejected && isOptOut:
				t.Errorf("Write(withdrawal) during a merge = %v, want it accepted", err)
			case isRejected:
				load.rejected.Add(1)
			}
		}
	})
	return load
}

func (l *mixedLoad) wantKept(t *testing.T, n *Node) {
	t.Helper()
	for _, subject := range l.acknowledged {
		if events := historyOf(t, n, subject); len(events) != 1 {
			t.Errorf("%q has %d events, want its acknowledged write", subject, len(events))
		}
	}
}

// newSlowCluster returns three voters with latency, so that virtual time passes during a merge.
func newSlowCluster(t *testing.T) *testCluster {
	t.Helper()
	c := newCluster(t, 3, 0, nil)
	for _, from := range c.ids {
		for _, to := range c.ids {
			c.delay(from, to, 2*time.Millisecond)
		}
	}
	return c
}

// TestInterruptedMerge interrupts a merge under writes, at each of its log entries in turn. The
// replicas must agree on all of the source or none, and keep every acknowledged write.
func TestInterruptedMerge(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, victim := range []string{"caller", "merger", "leader", "merging leader"} {
		t.Run(victim, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newSlowCluster(t)
				outcomes := map[bool]int{}
				for round := range 6 {
					outcomes[interruptMerge(t, c, victim, round)]++
				}

				// Another replica's merge outlasts a failover.
				if outcomes[true] == 0 || (outcomes[false] == 0) != (victim == "leader") {
					t.Errorf("rounds by whether they merged = %v, want both outcomes", outcomes)
				}
			})
		})
	}
}

// interruptMerge runs one round of TestInterruptedMerge, and reports whether the source was merged.
func interruptMerge(t *testing.T, c *testCluster, victim string, round int) (isMerged bool) {
	t.Helper()
	const subjects = 200
	name := fmt.Sprint("source ", round)
	source := makeSource(t, c.keyPath(), name, subjects)

	leader, merger, bystander := c.leader(), c.followers()[0], c.followers()[1]
	if victim == "merging leader" {
		merger = leader
	}
	epoch := c.node(leader).store.Head().Revision.Epoch
	load := startMixedLoad(t, c.node(bystander), fmt.Sprint("written ", round))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var mergeErr error
	done := make(chan struct{})
	n := c.node(merger)
	go func() {
		defer close(done)
		_, mergeErr = n.Merge(ctx, bytes.NewReader(source))
	}()

	// Each step takes 4 to 8 ms of virtual time. The last round lets the merge finish.
	for !n.store.Restoring() && !isClosed(done) {
		time.Sleep(time.Millisecond) // virtual time
	}
	time.Sleep(time.Duration(round*round) * 3 * time.Millisecond) // virtual time
	if round == 5 {
		<-done
	}

	switch victim {
	case "caller":
		cancel()
	case "leader":
		c.kill(leader)
		c.start(leader)
	default:
		c.kill(merger)
		cancel()
		c.start(merger)
	}
	<-done
	load.stop()

	c.waitReady(c.ids...)
	testwait.For(t, "the abandoned merge to end", func() bool {
		_, err := c.node(c.leader()).Write(t.Context(), grant(t, "after"))
		return err == nil
	})
	c.waitEqual()

	n = c.node(merger)
	isMerged = n.store.Head().Revision.Epoch != epoch
	known := countKnown(t, n, name, subjects)
	if isMerged != (known == subjects) || isMerged != (known > 0) || mergeErr == nil && !isMerged {
		t.Errorf("round %d: Merge() = %v, new epoch = %t, %d of %d ids merged, want all or none",
			round, mergeErr, isMerged, known, subjects)
	}
	load.wantKept(t, n)
	wantNoScratch(t, n)
	return isMerged
}

// The copy of one side becomes unreadable while the two are combined. Like any disk error, that
// also stops the replica.
func TestMergeWithFailedRead(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()

	// A Merger starts with an empty ledger, and then creates these.
	const sourceLedger, clusterLedger = "000002/", "000003/"
	for side, ledger := range map[string]string{"source": sourceLedger, "cluster": clusterLedger} {
		t.Run(side, func(t *testing.T) {
			var isBroken, isMerging atomic.Bool
			fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				_, path, isScratch := strings.Cut(op.Path, "/merge-")
				if isScratch && strings.Contains(path, clusterLedger) {
					isMerging.Store(true)
				}
				isRead := op.Kind == errorfs.OpFileReadAt && strings.Contains(path, ledger)
				if isRead && isMerging.Load() && isBroken.Load() {
					return errorfs.ErrInjected
				}
				return nil
			}))
			o := memoryOptions(t, fs)
			n := openNode(t, o)
			source := makeSource(t, o.PseudonymKeyFile, "source", 10)
			mustWrite(t, n, withdrawal(t, "anna"))
			epoch := n.store.Head().Revision.Epoch

			isBroken.Store(true)
			_, err := n.Merge(t.Context(), bytes.NewReader(source))
			if !errors.Is(err, errorfs.ErrInjected) {
				t.Errorf("Merge() = %v, want the failed read", err)
			}

			isBroken.Store(false)
			_ = n.Close() // the replica has stopped
			n = openNode(t, o)
			isSame := n.store.Head().Revision.Epoch == epoch && len(historyOf(t, n, "anna")) == 1
			if !isSame || countKnown(t, n, "source", 10) != 0 {
				t.Error("the failed merge changed the cluster, want the same epoch and events")
			}
			wantNoScratch(t, n)
		})
	}
}

// Two merges that start together take turns, and neither loses the other's source or a write.
func TestConcurrentMerges(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSlowCluster(t)
		sources := map[string][]byte{}
		for _, id := range c.ids[:2] {
			sources[id] = makeSource(t, c.keyPath(), id, 50)
		}
		load := startMixedLoad(t, c.node(c.ids[2]), "written")

		var merges sync.WaitGroup
		var waits atomic.Int32
		for id, source := range sources {
			merges.Go(func() {
				_, err := c.node(id).Merge(t.Context(), bytes.NewReader(source))
				for ; errors.Is(err, consent.ErrRestoring); waits.Add(1) {
					_, err = c.node(id).Merge(t.Context(), bytes.NewReader(source))
				}
				if err != nil {
					t.Errorf("Merge() on %s = %v, want nil or ErrRestoring", id, err)
				}
			})
		}
		merges.Wait()
		load.stop()
		c.waitEqual()

		n := c.node(c.leader())
		load.wantKept(t, n)
		for id := range sources {
			if known := countKnown(t, n, id, 50); known != 50 {
				t.Errorf("%d ids of the source of %s were merged, want 50", known, id)
			}
		}
		if waits.Load() == 0 || load.rejected.Load() == 0 {
			t.Errorf("%d merges and %d consents were rejected, want some of each", waits.Load(),
				load.rejected.Load())
		}
	})
}

// A member has room for the cluster's data or the source, but not for both. So the source fits only
// once the cluster has its ids.
func TestMergeThatDoesNotFit(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const subjects = 3000
	for _, resource := range []string{"memory", "disk"} {
		t.Run(resource, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var editor reportEditor
				c := newCluster(t, 1, 1, editor.install)
				n := c.node("n1")
				known := makeSource(t, c.keyPath(), "known", subjects)
				unknown := makeSource(t, c.keyPath(), "unknown", subjects)
				restoreInto(t, n, true, known)

				// Find the least room, in steps of 256 KiB, in which the known ids can be merged.
				var room int64
				editor.set("l1", func(r *peerv1.ReportResponse) {
					if resource == "disk" {
						r.DiskFreeBytes = r.GetDiskFloorBytes() + room
						return
					}
					// A restore may use 928 MiB of this limit, and needs at least 16 MiB.
					r.MemoryBytes, r.MemoryLimitBytes = 912<<20-room, 1024<<20
				})
				err := consent.ErrStorageFull
				for room = 2 << 20; errors.Is(err, consent.ErrStorageFull); {
					room += 256 << 10
					_, err = n.Merge(t.Context(), bytes.NewReader(known))
				}
				if err != nil {
					t.Fatal(err)
				}

				before, last := n.store.Head().Revision.Epoch, n.Stats().Last
				_, err = n.Merge(t.Context(), bytes.NewReader(unknown))
				if !errors.Is(err, consent.ErrStorageFull) ||
					!strings.Contains(err.Error(), "Replica l1") ||
					!strings.Contains(err.Error(), resource) {
					t.Fatalf("Merge(unknown ids) = %v, want ErrStorageFull for the %s of l1", err,
						resource)
				}
				if n.store.Head().Revision.Epoch != before || n.Stats().Last != last {
					t.Error("the rejected merge has appended to the log, want no entry")
				}
				wantNoScratch(t, n)
			})
		})
	}
}

// The space runs out after the estimate, so only the check of the merged state can reject it.
func TestMergedStateThatDoesNotFit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var editor reportEditor
		c := newCluster(t, 1, 1, editor.install)
		n := c.node("n1")
		source := makeSource(t, c.keyPath(), "source", 10)
		editor.set("l1", func(r *peerv1.ReportResponse) {
			if n.store.Restoring() {
				r.MemoryBytes, r.MemoryLimitBytes = 1<<30, 1<<30
			}
		})

		_, err := n.Merge(t.Context(), bytes.NewReader(source))
		if !errors.Is(err, consent.ErrStorageFull) || countKnown(t, n, "source", 10) != 0 {
			t.Errorf("Merge() = %v, want ErrStorageFull and no id of the source", err)
		}
		if n.store.Restoring() {
			t.Error("Restoring() = true after the rejection, want the restore aborted")
		}
		wantNoScratch(t, n)
	})
}
