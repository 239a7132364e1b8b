package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/internal/test/testwait"
)

// receiverDisk is the disk of a replica that receives a snapshot.
type receiverDisk struct {
	vfs.FS
	isFull      atomic.Bool
	onNewLedger atomic.Pointer[func()] // called once, when the next install starts
}

func (d *receiverDisk) wrap(fs vfs.FS) vfs.FS {
	d.FS = errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpMkdirAll || !strings.HasSuffix(op.Path, "ledger-000002") {
			return nil
		}
		if f := d.onNewLedger.Swap(nil); f != nil {
			(*f)()
			<-time.After(time.Second) // Virtual time advances once the test blocks.
		}
		return nil
	}))
	return d
}

func (d *receiverDisk) GetDiskUsage(dir string) (vfs.DiskUsage, error) {
	if d.isFull.Load() {
		return vfs.DiskUsage{AvailBytes: 1 << 10}, nil
	}
	return d.FS.GetDiskUsage(dir)
}

// newClusterWithReceiver returns a cluster whose stopped learner l1 needs a snapshot.
func newClusterWithReceiver(t *testing.T) (*testCluster, *receiverDisk) {
	t.Helper()
	disk := &receiverDisk{}
	c := newCluster(t, 1, 1, func(o *Options) {
		o.tuning.trailingLogs, o.tuning.snapshotInterval = 1, time.Hour
		if o.NodeID == "l1" {
			o.FS = disk
		}
	})

	c.stop("l1")
	for i := range 3 {
		mustWrite(t, c.node("n1"), grants(t, fmt.Sprint("missed ", i), 5))
	}
	takeSnapshot(t, c.node("n1"))
	return c, disk
}

// TestStopDuringAnInstallation stops a replica during a snapshot install, and again when startup
// retries the install. Neither shutdown may wait for the install or report a fatal error.
func TestStopDuringAnInstallation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, disk := newClusterWithReceiver(t)
		installing := make(chan struct{})
		disk.onNewLedger.Store(new(func() { close(installing) }))
		c.start("l1")
		n := c.node("l1")
		<-installing
		c.stop("l1")
		if n.store.Applied() >= n.snapshots.Latest().Covers || n.failStop.Err() != nil {
			t.Fatalf("Applied() = %d, failStop.Err() = %v, want an unfinished install and no error",
				n.store.Applied(), n.failStop.Err())
		}

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		disk.onNewLedger.Store(new(func() { cancel() }))
		_, err := Open(ctx, c.replicas["l1"].o)
		if !errors.Is(err, context.Canceled) || errors.Is(err, datadir.ErrUnusable) {
			t.Fatalf("interrupted Open() = %v, want context.Canceled and not ErrUnusable", err)
		}
		if !n.snapshots.HasStream(n.snapshots.Latest()) {
			t.Error("HasStream() after an interrupted startup = false, want true")
		}

		c.start("l1")
		mustWrite(t, c.node("n1"), grant(t, "after"))
		c.waitEqual()
		n = c.node("l1")
		if n.snapshots.HasStream(n.snapshots.Latest()) {
			t.Error("HasStream() after the install = true, want false")
		}

		// The replica can restart after the stream file has been deleted.
		c.stop("l1")
		c.start("l1")
		c.waitReady("l1")
	})
}

func TestReceiverWithoutDiskSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, disk := newClusterWithReceiver(t)
		disk.isFull.Store(true)
		c.start("l1")
		warns := func() bool {
			warnings := strings.Join(c.node("l1").reportedWarnings(), "\n")
			return strings.Contains(warnings, snapshot.ErrNoSpace.Error())
		}
		testwait.For(t, "a warning", warns)

		disk.isFull.Store(false)
		c.waitReady("l1")
		c.waitEqual()
		if warns() {
			t.Error("disk space warning is still reported after the install, want it cleared")
		}
	})
}
