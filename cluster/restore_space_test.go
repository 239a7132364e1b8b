package cluster

import (
	"bytes"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testwait"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// announcingReader is an upload whose declared size differs from its actual size.
type announcingReader struct {
	*bytes.Reader
	size int64
}

func (r announcingReader) Size() int64 { return r.size }

// If any member is short of memory or disk space, the restore fails without appending to the log.
// It fails before the upload if the declared size or the member's usage already reveals the
// shortage.
func TestRestoreThatDoesNotFit(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	synctest.Test(t, func(t *testing.T) {
		var editor reportEditor
		c := newCluster(t, 1, 1, editor.install)
		n := c.node("n1")
		plain := makeBackup(t, c.keyPath(), 1250)
		file := compress(t, plain)

		// A restore may use up to 928 MiB of the 1,024 MiB limit. The smallest restore needs 16
		// MiB.
		using := func(used int64) func(*peerv1.ReportResponse) {
			return func(r *peerv1.ReportResponse) {
				r.MemoryBytes, r.MemoryLimitBytes = used, 1024*mib
			}
		}
		free := func(bytes int64) func(*peerv1.ReportResponse) {
			return func(r *peerv1.ReportResponse) {
				r.DiskFreeBytes = r.GetDiskFloorBytes() + bytes
			}
		}
		for name, tt := range map[string]struct {
			edit      func(*peerv1.ReportResponse)
			announced int64
			want      string
			isEarly   bool
		}{
			"memory for all but the records": {
				edit: using(912*mib - 2*int64(len(plain)) - 1250*30), want: "memory",
			},
			"no memory":   {edit: using(920 * mib), want: "memory", isEarly: true},
			"little disk": {edit: free(mib), want: "disk"},
			"a large backup": {
				edit: free(1000 * mib), announced: 600 * mib, want: "disk", isEarly: true,
			},
		} {
			editor.set("l1", tt.edit)
			last := n.Stats().Last
			upload := announcingReader{bytes.NewReader(file), tt.announced}
			_, err := n.Restore(t.Context(), true, upload)
			if !errors.Is(err, consent.ErrStorageFull) ||
				!strings.Contains(err.Error(), "Replica l1") ||
				!strings.Contains(err.Error(), tt.want) {
				t.Fatalf("%s: Restore() = %v, want ErrStorageFull mentioning l1 and %s",
					name, err, tt.want)
			}
			if isEarly := upload.Len() > 0; isEarly != tt.isEarly || n.Stats().Last != last {
				t.Errorf("%s: rejected early = %t (%d unread bytes), %d new entries, want %t, 0",
					name, isEarly, upload.Len(), n.Stats().Last-last, tt.isEarly)
			}
			if names, err := snapshotFiles(n); err != nil || len(names) > 0 {
				t.Errorf("%s: snapshotFiles() = %q, %v, want no files", name, names, err)
			}
		}

		// A member that is down must not block disaster recovery.
		c.stop("l1")
		restoreInto(t, n, true, file)
	})
}

// If a replica doesn't have enough memory for two copies of the state, the cluster reports a
// warning and keeps running.
func TestSettlingThatDoesNotFit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMigratedCluster(t)
		var used atomic.Int64
		used.Store(1 << 30)
		c.replicas["n3"].o.Memory = func() (int64, int64) { return used.Load(), 1 << 30 }
		for _, id := range c.ids {
			c.start(id)
		}

		testwait.For(t, "a warning", func() bool {
			warnings := strings.Join(c.node("n1").reportedWarnings(), " ")
			return strings.Contains(warnings, "Replica n3")
		})
		used.Store(0)
		c.waitSettled()
	})
}

// After a restore, each replica truncates the backup chunks from its log, unless another member may
// still need them.
func TestLogIsReclaimedAfterRestore(t *testing.T) {
	t.Parallel()
	for _, isMemberDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 1, nil)
			if isMemberDown {
				c.stop("l1")
			}
			n := c.node("n1")
			step := func(step store.RestoreStep, piece []byte) uint64 {
				command := &store.RestoreCommand{Epoch: 5, Step: step, Piece: piece}
				result, err := n.commit(t.Context(), store.Command{Restore: command})
				if err != nil {
					t.Fatal(err)
				}
				return result.Revision.Index
			}

			piece := step(store.RestorePiece, []byte("half"))
			time.Sleep(2 * reclaimInterval) // virtual time
			step(store.RestoreAbort, nil)
			time.Sleep(3 * reclaimInterval)

			for _, id := range c.running() {
				first, _ := c.node(id).logs.Bounds()
				snapshot := c.node(id).snapshots.Latest()
				if snapshot == nil || snapshot.Meta.Index <= piece ||
					(first <= piece) != isMemberDown {
					t.Errorf("%s: first index = %d, snapshot = %+v, want a snapshot past entry %d "+
						"and entry kept = %t", id, first, snapshot, piece, isMemberDown)
				}
			}

			for _, id := range c.running() {
				c.crash(id, vfs.CrashCloneCfg{})
			}
			for _, id := range c.ids {
				c.start(id)
			}
			c.waitReady(c.ids...)
			mustWrite(t, c.node("n1"), grant(t, "anna"))
			c.waitEqual()
		})
	}
}

// An uploaded backup is stored compressed, even if it was sent uncompressed.
func TestUploadIsStoredCompressed(t *testing.T) {
	t.Parallel()
	o := memoryOptions(t, vfs.NewMem())
	n := openNode(t, o)
	plain := makeBackup(t, o.PseudonymKeyFile, 300)

	for _, upload := range [][]byte{plain, compress(t, plain)} {
		before := n.restoreActivity.work.Load()
		backup, err := n.prepareBackup(t.Context(), bytes.NewReader(upload))
		if err != nil {
			t.Fatal(err)
		}
		if stored := backup.file.Size(); stored > int64(len(plain))/2 {
			t.Errorf("stored size = %d bytes, want at most half of %d", stored, len(plain))
		}
		if n.restoreActivity.work.Load() == before {
			t.Error("prepareBackup() did not advance the progress counter")
		}
		backup.discard()
	}
}
