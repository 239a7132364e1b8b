// Package diskwatch monitors a replica's disk for free space, hung operations and I/O volume.
package diskwatch

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/consent"
)

// Space rejects writes before the disk fills up, because Pebble can't compact on a full disk. The
// headroom keeps the replica readable, and writes resume once enough space is free.
//
// Rejecting an opt-out would leave the consent in effect, so blocking events are still accepted
// when free space is between floor and blockingFloor. The space below blockingFloor is reserved for
// compactions.
//
// The ballast is a file that only reserves space. If the disk fills up anyway, it is deleted, so
// that blocking events, compactions or the next start have room. It is created again when there is
// enough space.
//
// The zero Space has no limit. All methods except Check are safe for concurrent use.
type Space struct {
	fs            vfs.FS
	dir           string
	floor         uint64 // minimum free bytes
	blockingFloor uint64 // minimum free bytes for blocking events
	ballast       uint64 // size of the ballast file in bytes
	log           *slog.Logger

	full       atomic.Bool  // free space is below floor
	exhausted  atomic.Bool  // free space is below blockingFloor
	free       atomic.Int64 // free bytes at the last check; -1 before the first
	hasBallast bool         // the ballast file exists

	noSuccessor atomic.Pointer[string] // why no other replica can lead; nil if unknown
}

// CheckInterval is the interval between calls of Space.Check.
const CheckInterval = time.Second

const (
	ballastFile      = "ballast"
	ballastShare     = 4 // the ballast is floor/ballastShare
	blockingShare    = 4 // blockingFloor is floor/blockingShare, up to maxBlockingFloor
	maxBlockingFloor = 64 << 20
)

// OpenSpace returns a Space after an initial disk check. A floor of 0 or less disables the limit.
func OpenSpace(fs vfs.FS, dir string, floor int64, log *slog.Logger) (*Space, error) {
	s := &Space{fs: fs, dir: dir, floor: uint64(max(floor, 0)), log: log}
	s.ballast = s.floor / ballastShare
	s.blockingFloor = min(s.floor/blockingShare, maxBlockingFloor)
	s.free.Store(-1)

	_, err := s.fs.Stat(s.ballastPath())
	s.hasBallast = err == nil

	err = s.Check()
	return s, err
}

// Check compares the free space with the limits, and creates or deletes the ballast as needed.
func (s *Space) Check() error {
	if s.floor == 0 {
		return nil
	}

	free, err := s.measure()
	if errors.Is(err, vfs.ErrUnsupported) {
		return nil // this file system can't report its free space, so no limit applies
	}
	if err != nil {
		return err
	}

	// Measure again after deleting the ballast, or blocking events would be rejected needlessly.
	adjusted, ballastErr := s.adjustBallast(free)
	if adjusted {
		free, err = s.measure()
		if err != nil {
			return err
		}
	}

	s.publish(free)
	return ballastErr
}

// publish updates the full and exhausted flags, and logs any change.
func (s *Space) publish(free uint64) {
	s.free.Store(int64(min(free, math.MaxInt64)))
	full := free < s.floor
	exhausted := free < s.blockingFloor
	wasFull := s.full.Swap(full)
	wasExhausted := s.exhausted.Swap(exhausted)
	if full == wasFull && exhausted == wasExhausted {
		return
	}

	switch {
	case exhausted:
		// Make the leader look for a successor again: another replica may still have space for
		// blocking events.
		s.noSuccessor.Store(nil)
		s.log.Error("disk nearly full, refusing all writes", "free_bytes", free,
			"needed_bytes", s.floor, "needed_bytes_for_denials", s.blockingFloor)
	case full:
		s.log.Error("disk nearly full, accepting only blocking events", "free_bytes", free,
			"needed_bytes", s.floor)
	default:
		s.log.Info("disk has space again, accepting all writes", "free_bytes", free)
	}
}

// Err returns consent.ErrStorageFull while free space is below the minimum.
func (s *Space) Err() error {
	if s.full.Load() {
		return consent.ErrStorageFull
	}
	return nil
}

// IsFull reports whether free space is below the minimum for writes other than blocking events.
func (s *Space) IsFull() bool { return s.full.Load() }

// IsExhausted reports whether the disk is too full even for blocking events.
func (s *Space) IsExhausted() bool { return s.exhausted.Load() }

// Free returns the free bytes at the last check, or -1 if they aren't monitored.
func (s *Space) Free() int64 { return s.free.Load() }

// Floor returns the minimum free space for ordinary writes, in bytes.
func (s *Space) Floor() uint64 { return s.floor }

// BlockingFloor returns the minimum free space for blocking events, in bytes.
func (s *Space) BlockingFloor() uint64 { return s.blockingFloor }

// NoSuccessor returns why no other replica can take over from this leader, which is low on disk
// space, or nil if no reason is known. Check clears the reason when IsExhausted becomes true.
func (s *Space) NoSuccessor() *string { return s.noSuccessor.Load() }

// SetNoSuccessor sets the reason returned by NoSuccessor, and returns the previous reason.
func (s *Space) SetNoSuccessor(reason *string) (previous *string) {
	return s.noSuccessor.Swap(reason)
}

// measure returns the number of free bytes.
func (s *Space) measure() (uint64, error) {
	usage, err := s.fs.GetDiskUsage(s.dir)
	if err != nil {
		return 0, fmt.Errorf("reading the free disk space of %s: %w", s.dir, err)
	}
	return usage.AvailBytes, nil
}

// adjustBallast deletes or creates the ballast file, depending on the free space. After an error,
// the next check tries again.
func (s *Space) adjustBallast(free uint64) (adjusted bool, err error) {
	switch {
	case s.hasBallast && free < s.ballast:
		// The threshold for deleting the ballast is far below that for creating it, to avoid
		// flapping.
		if err := s.fs.Remove(s.ballastPath()); err != nil && !errors.Is(err, os.ErrNotExist) {
			return false, fmt.Errorf("removing the ballast file: %w", err)
		}
		s.hasBallast = false
		s.log.Warn("deleted the ballast file to make space for compactions", "bytes", s.ballast)
		return true, nil

	case !s.hasBallast && free >= s.floor+s.ballast:
		// Create the ballast only if the minimum free space remains afterward, so that it never
		// causes writes to be rejected.
		if err := s.createBallast(); err != nil {
			return false, fmt.Errorf("creating the ballast file: %w", err)
		}
		s.hasBallast = true
		return true, nil

	default:
		return false, nil
	}
}

// createBallast creates and preallocates the ballast file, and removes it again on failure.
func (s *Space) createBallast() error {
	file, err := s.fs.Create(s.ballastPath(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	// Some file systems, such as NFS before 4.2 and many FUSE drivers, don't support preallocation
	// and may return EINVAL. Leave the ballast file empty on those.
	reserveErr := file.Preallocate(0, int64(s.ballast))
	if nodeerr.IsAny(reserveErr, errors.ErrUnsupported, vfs.ErrUnsupported, syscall.EINVAL) {
		reserveErr = nil
	}

	if err := errors.Join(reserveErr, file.Sync(), file.Close()); err != nil {
		return errors.Join(err, s.fs.Remove(s.ballastPath()))
	}
	return nil
}

func (s *Space) ballastPath() string { return s.fs.PathJoin(s.dir, ballastFile) }
