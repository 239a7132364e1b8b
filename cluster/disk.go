package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/consent"
)

// diskSpace refuses writes before the disk is full. Pebble can't compact on a full disk. With some
// free space the replica can still be read, and accepts writes again once there is enough.
//
// If Anna's opt-out is refused, she goes on getting the newsletter. So the space below the floor is
// reserved for blocking events, and only below denialFloor are they refused too. The rest is for
// compactions.
//
// The ballast is a file that only reserves space. If the disk fills up anyway, it is deleted, so
// that blocking events, compactions or the next start have room. It is created again when there is
// enough space.
type diskSpace struct {
	fs          vfs.FS
	dir         string
	floor       uint64 // minimum free bytes
	denialFloor uint64 // minimum free bytes for blocking events
	ballast     uint64 // size of the ballast file in bytes
	log         *slog.Logger

	full       atomic.Bool  // less than the floor is free
	exhausted  atomic.Bool  // less than denialFloor is free
	free       atomic.Int64 // free bytes at the last check; -1 before the first
	hasBallast bool         // the ballast file exists

	noSuccessor atomic.Pointer[string] // why no other replica can lead; nil if unknown
}

const (
	spaceInterval  = time.Second
	ballastShare   = 4 // the ballast is this fraction of the floor
	denialShare    = 4 // denialFloor is this fraction of the floor, and at most maxDenialFloor
	maxDenialFloor = 64 << 20
)

// openDiskSpace checks the disk for the first time. A floor of 0 or less disables the limit.
func openDiskSpace(dir *dataDir, floor int64, log *slog.Logger) (*diskSpace, error) {
	d := &diskSpace{fs: dir.fs, dir: dir.path, floor: uint64(max(floor, 0)), log: log}
	d.ballast = d.floor / ballastShare
	d.denialFloor = min(d.floor/denialShare, maxDenialFloor)
	d.free.Store(-1)

	_, err := d.fs.Stat(d.ballastPath())
	d.hasBallast = err == nil

	err = d.check()
	return d, err
}

// check compares the free space with the limits, and adjusts the ballast to it.
func (d *diskSpace) check() error {
	if d.floor == 0 {
		return nil
	}

	free, err := d.measure()
	if errors.Is(err, vfs.ErrUnsupported) {
		return nil // this file system can't report its free space, so no limit applies
	}
	if err != nil {
		return err
	}

	// A deleted ballast has made space. With the old figure, blocking events would be refused.
	adjusted, ballastErr := d.adjustBallast(free)
	if adjusted {
		free, err = d.measure()
		if err != nil {
			return err
		}
	}

	d.publish(free)
	return ballastErr
}

// publish sets the flags by which writes are refused, and logs if they change.
func (d *diskSpace) publish(free uint64) {
	d.free.Store(int64(min(free, math.MaxInt64)))
	full := free < d.floor
	exhausted := free < d.denialFloor
	wasFull := d.full.Swap(full)
	wasExhausted := d.exhausted.Swap(exhausted)
	if full == wasFull && exhausted == wasExhausted {
		return
	}

	switch {
	case exhausted:
		// Another replica may still take blocking events, so spaceHandover looks for one again.
		d.noSuccessor.Store(nil)
		d.log.Error("disk nearly full, refusing all writes", "free_bytes", free,
			"needed_bytes", d.floor, "needed_bytes_for_denials", d.denialFloor)
	case full:
		d.log.Error("disk nearly full, accepting only blocking events", "free_bytes", free,
			"needed_bytes", d.floor)
	default:
		d.log.Info("disk has space again, accepting all writes", "free_bytes", free)
	}
}

// Err returns consent.ErrStorageFull while less than the floor is free.
func (d *diskSpace) Err() error {
	if d.full.Load() {
		return consent.ErrStorageFull
	}
	return nil
}

// measure returns the number of free bytes.
func (d *diskSpace) measure() (uint64, error) {
	usage, err := d.fs.GetDiskUsage(d.dir)
	if err != nil {
		return 0, fmt.Errorf("reading the free disk space of %s: %w", d.dir, err)
	}
	return usage.AvailBytes, nil
}

// adjustBallast deletes or creates the ballast file, depending on the free space. After an error,
// the next check tries again.
func (d *diskSpace) adjustBallast(free uint64) (adjusted bool, err error) {
	switch {
	case d.hasBallast && free < d.ballast:
		// This limit is far below the limit for creating the file, so the two don't alternate.
		if err := d.fs.Remove(d.ballastPath()); err != nil && !errors.Is(err, os.ErrNotExist) {
			return false, fmt.Errorf("removing the ballast file: %w", err)
		}
		d.hasBallast = false
		d.log.Warn("deleted the ballast file to make space for compactions", "bytes", d.ballast)
		return true, nil

	case !d.hasBallast && free >= d.floor+d.ballast:
		// The floor stays free, so the ballast itself makes no write fail.
		if err := d.createBallast(); err != nil {
			return false, fmt.Errorf("creating the ballast file: %w", err)
		}
		d.hasBallast = true
		return true, nil

	default:
		return false, nil
	}
}

// createBallast creates the ballast file. It removes a file whose space it has failed to reserve.
func (d *diskSpace) createBallast() error {
	file, err := d.fs.Create(d.ballastPath(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	// Some file systems can't reserve space, like NFS before 4.2 and many on FUSE. POSIX allows
	// EINVAL for it. Then the file stays empty, and only the floor applies.
	reserveErr := file.Preallocate(0, int64(d.ballast))
	if nodeerr.IsAny(reserveErr, errors.ErrUnsupported, vfs.ErrUnsupported, syscall.EINVAL) {
		reserveErr = nil
	}

	if err := errors.Join(reserveErr, file.Sync(), file.Close()); err != nil {
		return errors.Join(err, d.fs.Remove(d.ballastPath()))
	}
	return nil
}

func (d *diskSpace) ballastPath() string { return d.fs.PathJoin(d.dir, ballastFile) }

// watchDisk returns a file system that reports operations which hang. Raft doesn't notice a hanging
// disk: the leader would keep its leadership and acknowledge nothing (hashicorp/raft issue 503).
func watchDisk(
	fs vfs.FS, stall time.Duration, report func(error),
) (watched vfs.FS, stop func() error) {
	hangs := hangingDisk{operations: map[string]hangingOperation{}}
	watched, closer := vfs.WithDiskHealthChecks(fs, stall, nil, func(slow vfs.DiskSlowInfo) {
		if hangs.confirm(slow) {
			report(fmt.Errorf("the disk hangs: %s of %s has taken %s so far", slow.OpType,
				slow.Path, slow.Duration.Round(time.Second)))
		}
	})
	return watched, closer.Close
}

// hangingDisk distinguishes a disk that hangs from a process that was suspended during an
// operation, as with its virtual machine. After such a pause the operation looks old, and ends
// within moments. So an operation hangs if Pebble reports it again, which it does every 2 s.
type hangingDisk struct {
	mu         sync.Mutex
	operations map[string]hangingOperation // by path
}

// hangingOperation has the times of an operation's start, and of Pebble's first report about it.
type hangingOperation struct{ started, reported time.Time }

// hangConfirmation is the time between two reports of an operation that hangs.
const hangConfirmation = time.Second

// confirm records Pebble's report of a slow operation, and reports whether the operation hangs.
func (h *hangingDisk) confirm(slow vfs.DiskSlowInfo) bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	started := now.Add(-slow.Duration)

	// Operations have no ids. A later start shows that this is another operation on the same file.
	first, found := h.operations[slow.Path]
	isNew := !found || started.Sub(first.started) > hangConfirmation
	if isNew {
		h.operations[slow.Path] = hangingOperation{started, now}
		return false
	}
	return now.Sub(first.reported) >= hangConfirmation
}

// logBudget returns how many bytes of retained entries the disk has space for: half of the sum of
// the log's size and the free space above the floor. So the log never takes more than it leaves
// free, and shrinks long before writes are refused.
func (n *Node) logBudget(maxBytes uint64) uint64 {
	free := n.space.free.Load()
	if free < 0 { // free space isn't monitored
		return maxBytes
	}

	aboveFloor := uint64(free) - min(uint64(free), n.space.floor)
	return min(maxBytes, (aboveFloor+n.logs.Size())/2)
}

const (
	// fullLogBytes limits the entries that a snapshot covers, on a nearly full disk.
	fullLogBytes = 16 << 20
	// shrinkInterval is the time between two comparisons of the log's size with fullLogBytes.
	shrinkInterval = 10 * time.Second
)

// shrinkLog takes a snapshot and truncates the log if it takes more than maxBytes. It keeps as many
// entries as Raft does after each snapshot, but no more than fit into maxBytes.
//
// On a nearly full disk, the space below the floor is for blocking events, and not for entries that
// have been applied. Few blocking events arrive, and Raft takes its next snapshot after 1,024
// entries.
func (n *Node) shrinkLog(ctx context.Context, maxBytes uint64) error {
	fitting := n.logs.NewestWithin(maxBytes)
	if first, last := n.logs.Bounds(); last-first < fitting {
		return nil // all entries fit
	}

	// Raft truncates the log only after a snapshot, so the lower limit is set for one snapshot.
	usual := n.options.tuning.trailingLogs
	if err := n.transport.SetTrailingLogs(min(usual, fitting)); err != nil {
		return err
	}
	_, err := n.TakeSnapshot(ctx)
	return errors.Join(err, n.transport.SetTrailingLogs(usual), n.logs.Flush())
}
