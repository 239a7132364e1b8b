package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/pacer"
)

const (
	backupPrefix     = "consentd-"
	backupSuffix     = ".backup"
	partSuffix       = ".part"
	backupTimeFormat = "20060102T150405Z"

	backupPoll     = time.Minute // the maximum interval between directory scans
	policyPoll     = time.Second // the interval between scans while the first backup waits
	maxBackupPause = time.Hour   // the maximum backoff after a failure

	// maxBackupDoublings caps the backoff exponent to prevent overflow.
	maxBackupDoublings = 8
)

// Scheduler creates periodic backups on the leader, and aborts them when leadership is lost. A new
// leader determines from the file names whether a backup is due.
type Scheduler struct {
	dir     string
	every   time.Duration
	keep    int
	dataDir string

	replica  Replica
	leader   *election.Tracker
	pacer    *pacer.Pacer
	warnings *health.Warnings
	log      *slog.Logger

	// checked caches verification results by file name, for files whose mtime doesn't show them as
	// verified (see markVerified).
	checked map[string]checkedBackup
	// isShortOfSpace is set when the backup volume fills up, and stays set until the configured
	// number of backups fits again.
	isShortOfSpace bool
	// dataEpoch is the data's epoch at this replica's last backup, or else at its start. A restore
	// begins a new epoch, which makes a backup due.
	dataEpoch uint64

	// hangTimer calls warnHang if a backup or directory scan makes no progress for a minute.
	hangTimer *time.Timer
}

// Replica is the interface that a Scheduler needs from the local replica.
type Replica interface {
	// ID returns the node id.
	ID() string
	// ClusterID returns the id of the cluster.
	ClusterID() string
	// ClusterTime returns the local time, clamped to the range of the voters' plausible clocks.
	ClusterTime() time.Time
	// Head returns the newest applied state.
	Head() *backend.Head
	// WriteBackup writes a backup with all writes that were acknowledged before the call.
	WriteBackup(ctx context.Context, madeAt time.Time, w io.Writer) error
	// NoteBackup is called after each complete backup.
	NoteBackup(madeAt time.Time)
}

// SchedulerOptions configure a Scheduler.
type SchedulerOptions struct {
	Dir     string        // the backup directory
	Every   time.Duration // the interval between backups
	Keep    int           // the number of backups to keep
	DataDir string        // the replica's data directory, which should be on another disk

	Replica  Replica
	Leader   *election.Tracker
	Pacer    *pacer.Pacer
	Warnings *health.Warnings
	Logger   *slog.Logger
}

// NewScheduler returns a Scheduler. Call Run to start it.
func NewScheduler(o SchedulerOptions) *Scheduler {
	return &Scheduler{
		dir:      o.Dir,
		every:    o.Every,
		keep:     o.Keep,
		dataDir:  o.DataDir,
		replica:  o.Replica,
		leader:   o.Leader,
		pacer:    o.Pacer,
		warnings: o.Warnings,
		log:      o.Logger,
	}
}

// warnHang warns about a hung system call. It runs from a timer, because such a call returns no
// error and can't be canceled.
func (s *Scheduler) warnHang() {
	s.warn("no progress for a minute", "check the disk or mount of the directory")
}

// warn logs a failure and reports it in the cluster status.
func (s *Scheduler) warn(failure, hint string, more ...any) {
	s.log.Error("scheduled backup failed",
		append([]any{"directory", s.dir, "error", failure, "hint", hint}, more...)...)
	s.warnings.Show("backup",
		fmt.Sprintf("scheduled backup to %s failed: %s: %s", s.dir, failure, hint))
}

// progressContext resets the hang timer whenever its Err method is called, which a backup does
// before each read and write.
type progressContext struct {
	context.Context
	hangTimer *time.Timer
}

func (c progressContext) Err() error {
	// Don't restart the timer once the context is done, because Run may already have stopped it.
	if err := c.Context.Err(); err != nil {
		return err
	}
	c.hangTimer.Reset(backupPoll)
	return nil
}

// Run creates backups on schedule until ctx is done.
func (s *Scheduler) Run(ctx context.Context) {
	failures := 0 // consecutive failures
	diskCompared := false
	for {
		epoch := s.leader.Current()
		s.hangTimer = time.AfterFunc(backupPoll, s.warnHang)
		untilDue, err := s.check(ctx, epoch)
		s.hangTimer.Stop()
		if ctx.Err() != nil {
			return
		}

		// After a failure, leave leaderChanged nil so that an election doesn't cut the backoff
		// short: a new leader doesn't fix the local backup directory.
		var pause time.Duration
		var leaderChanged <-chan struct{}
		if err == nil {
			failures = 0
			pause = min(untilDue, backupPoll)
			leaderChanged = epoch.Ended().Done()

			// Check whether backups share a disk with the data. This waits for the first success,
			// when the backup directory is known to exist.
			if !diskCompared {
				s.warnIfSameDisk()
				diskCompared = true
			}
			if hadFailed := s.warnings.End("backup"); hadFailed {
				s.log.Info("scheduled backups recovered", "directory", s.dir)
			}
		} else {
			pause = min(backupPoll<<failures, maxBackupPause, s.every)
			failures = min(failures+1, maxBackupDoublings)
			s.warn(err.Error(), backupRemedy(err), "retry_in", pause)
		}

		select {
		case <-time.After(pause):
		case <-leaderChanged:
		case <-ctx.Done():
			return
		}
	}
}

func (s *Scheduler) warnIfSameDisk() {
	if IsSameDisk(s.dir, s.dataDir) {
		s.log.Warn("backups are on the same disk as the data, and would be lost with it",
			"directory", s.dir, "hint", "use another disk, or copy the backups elsewhere")
	}
}

// backupRemedy returns the advice for the operator after a failed backup.
func backupRemedy(err error) string {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "create the directory, or mount it"
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return "give the consentd user write access. In a systemd unit, add the directory to " +
			"ReadWritePaths"
	case isVolumeFull(err):
		return "free some space there, or enlarge the volume: it needs room for two backups"
	default:
		return "check 'consentd cluster status' and the backup disk"
	}
}

// check creates a backup if this replica is the leader and one is due. Other replicas only test
// that the directory is writable, to surface problems before a failover. It returns the time until
// the next backup.
func (s *Scheduler) check(
	ctx context.Context, epoch *election.Epoch,
) (untilDue time.Duration, err error) {
	head := s.replica.Head()
	s.dataEpoch = cmp.Or(s.dataEpoch, head.Revision.Epoch)

	part := filepath.Join(s.dir, s.prefix()+s.replica.ID()+partSuffix)
	if epoch.Local() == nil {
		s.warnings.End(shortageTopic) // only the leader updates this warning
		file, err := createPart(part)
		if err != nil {
			return 0, err
		}
		return s.every, errors.Join(file.Close(), os.Remove(part))
	}

	names, err := s.list()
	if err != nil {
		return 0, err
	}

	// A new cluster without a policy may have lost its volumes. Its backup would be the newest file
	// in the directory, and an operator would restore it instead of the lost cluster's.
	if len(names) == 0 && !head.HasPolicy() {
		return policyPoll, nil
	}

	now := s.replica.ClusterTime()
	isRestored := head.Revision.Epoch != s.dataEpoch
	if wait := s.timeUntilDue(names, now); wait > 0 && !isRestored {
		return wait, nil
	}
	return s.backUp(ctx, epoch, now, part)
}

// timeUntilDue returns the time until the next backup, or 0 if it is due. names lists the
// existing backups, the oldest first.
func (s *Scheduler) timeUntilDue(names []string, now time.Time) time.Duration {
	for _, name := range slices.Backward(names) {
		age := now.Sub(s.timeOf(name))

		// Ignore backups dated in the future by a wrong clock, which would delay the next backup.
		// Tolerate a small skew, because the previous leader's clock may be slightly ahead.
		if age > -backupPoll {
			return max(s.every-age, 0)
		}
	}
	return 0
}

// backUp creates a backup, using part as the temporary file's path, and deletes old backups. It
// aborts if leadership is lost. It returns the time until the next backup.
func (s *Scheduler) backUp(
	ctx context.Context, epoch *election.Epoch, now time.Time, part string,
) (untilDue time.Duration, err error) {
	ctx, cancel := epoch.Limit(ctx)
	defer cancel()
	ctx = progressContext{ctx, s.hangTimer}

	name := s.prefix() + now.Format(backupTimeFormat) + backupSuffix
	path := filepath.Join(s.dir, name)
	var info *Info
	err = s.writeFreeingSpace(ctx, now, func() (err error) {
		info, err = WriteFile(ctx, s.pacer, path, part, func(w io.Writer) error {
			return s.replica.WriteBackup(ctx, now, w)
		})
		return err
	})
	switch {
	case err != nil && epoch.Ended().Err() != nil:
		return 0, nil // leadership was lost; leave the backup to the next leader
	case err != nil:
		return 0, err
	}
	s.dataEpoch = info.Contents.Epoch
	s.replica.NoteBackup(now)
	s.log.Info("backup made", "file", path, "bytes", info.Bytes, "subjects", info.Contents.Subjects)

	// WriteFile has already verified the file. Mark it, so that it isn't verified again.
	file, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	s.markVerified(file)

	kept, err := s.deleteOld(ctx, name)
	if err != nil {
		return 0, err
	}
	s.reportShortage(kept, info.Bytes)
	return s.every, nil
}

// prefix returns the file name prefix of this cluster's backups. Clusters may share a directory.
func (s *Scheduler) prefix() string {
	id := s.replica.ClusterID()
	return backupPrefix + id[:min(8, len(id))] + "-"
}

// list returns the file names of this cluster's scheduled backups, oldest first.
func (s *Scheduler) list() (names []string, err error) {
	entries, err := os.ReadDir(s.dir)
	for _, entry := range entries {
		if entry.Type().IsRegular() && !s.timeOf(entry.Name()).IsZero() {
			names = append(names, entry.Name())
		}
	}
	return names, err
}

// timeOf parses the timestamp in a backup's file name. It returns the zero time for other names.
func (s *Scheduler) timeOf(name string) time.Time {
	text, isOwn := strings.CutPrefix(name, s.prefix())
	text, isBackup := strings.CutSuffix(text, backupSuffix)
	at, err := time.Parse(backupTimeFormat, text)
	if !isOwn || !isBackup || err != nil {
		return time.Time{}
	}
	return at
}

// IsSameDisk reports whether two directories are on the same file system. It returns false if that
// can't be determined.
func IsSameDisk(a, b string) bool {
	first, firstErr := vfs.Default.Stat(a)
	second, secondErr := vfs.Default.Stat(b)
	if firstErr != nil || secondErr != nil {
		return false
	}

	isKnown := first.DeviceID() != vfs.DeviceID{}
	return isKnown && first.DeviceID() == second.DeviceID()
}
