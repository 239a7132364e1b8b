package backups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/consent"
)

// Only this cluster's intact backups count toward the retention limit and are eligible for
// deletion. Verifying them all after every restart or failover would be too slow: it takes as long
// as creating them.
//
// Instead, a verified file is marked by setting its modification time to the timestamp in its name.
// Any later write clears the mark, and every replica that shares the directory can see it. Files
// from older releases, copies and modified files are unmarked. After each backup, a few unmarked
// files are verified, newest first. The rest count as intact if their header is valid, unless a
// damaged file was found in the directory.
//
// Trade-off: a verified file isn't read again, so later silent corruption, such as a flipped bit,
// goes undetected.

const (
	// readsPerBackup is the number of unverified backup files to verify after each new backup.
	readsPerBackup = 2
	// headerReadBytes limits each read of a header, to avoid reading much of the data after it.
	headerReadBytes = 1 << 10
	// shortageTopic is the warning topic for a backup volume that is too small.
	shortageTopic = "backup space"
)

// backupState is the verification status of a file that is named like a scheduled backup.
type backupState int

const (
	backupUnread   backupState = iota // the header names this cluster; the rest is unverified
	backupVerified                    // fully verified, and unchanged since
	backupDamaged
	backupForeign // belongs to another cluster
)

// checkedBackup caches the state of a file until the file changes.
type checkedBackup struct {
	file  os.FileInfo
	state backupState
}

// deleteOld deletes backups beyond the number to keep, and returns the number of kept backups.
func (s *Scheduler) deleteOld(ctx context.Context, justMade string) (kept int, err error) {
	names, err := s.list()
	if err != nil || len(names) <= s.keep {
		return len(names), err
	}

	// Always keep the new backup, even if a wrong clock gave older ones later dates.
	names = slices.DeleteFunc(names, func(name string) bool { return name == justMade })
	intact, err := s.intactBackups(ctx, names)
	if err != nil {
		return 0, err
	}

	surplus := max(len(intact)+1-s.keep, 0)
	for _, name := range intact[:surplus] {
		if err := s.remove(name); err != nil {
			return 0, err
		}
		s.log.Info("deleted an old backup", "file", filepath.Join(s.dir, name))
	}
	return len(intact) + 1 - surplus, nil
}

// intactBackups filters names down to the intact backups, preserving order.
func (s *Scheduler) intactBackups(ctx context.Context, names []string) ([]string, error) {
	states := map[string]backupState{}
	readsLeft := readsPerBackup
	hasDamage := false
	for _, name := range slices.Backward(names) {
		state, err := s.stateOf(ctx, name)
		if err == nil && state == backupUnread && readsLeft > 0 {
			readsLeft--
			state, err = s.verify(ctx, name)
		}

		switch {
		case errors.Is(err, fs.ErrNotExist):
			// Skip a file just deleted by an operator, or by another leader sharing the directory.
		case err != nil:
			return nil, err
		default:
			states[name] = state
			hasDamage = hasDamage || state == backupDamaged
		}
	}

	// If any file is damaged, don't trust the unverified files either.
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		state, exists := states[name]
		isTrusted := state == backupVerified || state == backupUnread && !hasDamage
		return !exists || !isTrusted
	}), nil
}

// stateOf returns the state of a file. It reads at most the header.
func (s *Scheduler) stateOf(ctx context.Context, name string) (backupState, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	file, err := os.Stat(filepath.Join(s.dir, name))
	if err != nil {
		return 0, err
	}

	if file.ModTime().Equal(s.timeOf(name)) {
		return backupVerified, nil
	}
	if known, ok := s.checked[name]; ok && isUnchangedFile(known.file, file) {
		return known.state, nil
	}

	return s.read(ctx, name, backupUnread, func(r io.Reader) (clusterID string, err error) {
		backup, err := NewReader(shortReader{r})
		if err != nil {
			return "", err
		}
		return backup.Origin().ClusterID, nil
	})
}

// verify reads a whole file, and returns its state.
func (s *Scheduler) verify(ctx context.Context, name string) (backupState, error) {
	return s.read(ctx, name, backupVerified, func(r io.Reader) (clusterID string, err error) {
		info, err := Inspect(r, s.pacer)
		if err != nil {
			return "", err
		}
		return info.ClusterID, nil
	})
}

// read decodes a backup file, and records and returns its state: backupDamaged, backupForeign or,
// for a valid backup of this cluster, the state given as an argument.
func (s *Scheduler) read(
	ctx context.Context, name string, passed backupState,
	decode func(io.Reader) (clusterID string, err error),
) (backupState, error) {
	path := filepath.Join(s.dir, name)
	opened, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer opened.Close() //nolint:errcheck // read-only

	file, err := opened.Stat()
	if err != nil {
		return 0, err
	}

	state := passed
	clusterID, err := decode(&guardedReader{ctx, opened})
	switch {
	case errors.Is(err, consent.ErrBackup):
		state = backupDamaged
		s.log.Warn("ignoring a damaged backup", "file", path, "error", err)
	case err != nil:
		return 0, err
	case clusterID != s.replica.ClusterID():
		state = backupForeign
		s.log.Warn("ignoring a backup of another cluster", "file", path, "cluster", clusterID)
	}

	if state == backupVerified {
		s.markVerified(file)
	} else {
		s.remember(file, state)
	}
	return state, nil
}

// markVerified marks a file as verified by setting its modification time. If that fails, it caches
// the result in memory instead.
func (s *Scheduler) markVerified(file os.FileInfo) {
	path := filepath.Join(s.dir, file.Name())
	mark := s.timeOf(file.Name())

	// Stat the file again, because some file systems ignore or round the time.
	if err := os.Chtimes(path, time.Time{}, mark); err == nil {
		if marked, err := os.Stat(path); err == nil {
			file = marked
		}
	}
	if file.ModTime().Equal(mark) {
		delete(s.checked, file.Name())
	} else {
		s.remember(file, backupVerified)
	}
}

func (s *Scheduler) remember(file os.FileInfo, state backupState) {
	if s.checked == nil {
		s.checked = map[string]checkedBackup{}
	}
	s.checked[file.Name()] = checkedBackup{file, state}
}

func isUnchangedFile(before, now os.FileInfo) bool {
	return os.SameFile(before, now) && before.Size() == now.Size() &&
		before.ModTime().Equal(now.ModTime())
}

// remove deletes a file from the backup directory. A missing file isn't an error.
func (s *Scheduler) remove(name string) error {
	err := os.Remove(filepath.Join(s.dir, name))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("failed to delete an old backup: %w", err)
	}
	delete(s.checked, name)
	return nil
}

// shortReader reads at most headerReadBytes at a time.
type shortReader struct{ from io.Reader }

func (r shortReader) Read(p []byte) (int, error) {
	return r.from.Read(p[:min(len(p), headerReadBytes)])
}

func isVolumeFull(err error) bool { return nodeerr.IsAny(err, syscall.ENOSPC, syscall.EDQUOT) }

// writeFreeingSpace creates a backup using the write callback. While the volume is full, it deletes
// the oldest backups and retries, because a new backup contains opt-outs that older ones lack.
func (s *Scheduler) writeFreeingSpace(
	ctx context.Context, now time.Time, write func() error,
) error {
	// If the volume was full last time, free space first, to avoid writing most of a backup only to
	// fail.
	if s.isShortOfSpace && s.lacksRoom() {
		if _, err := s.makeRoom(ctx, now, 1); err != nil {
			return err
		}
	}

	// Delete twice as many files on each retry, because one large backup may need the space of many
	// small ones.
	for count := 1; ; count *= 2 {
		writeErr := write()
		if !isVolumeFull(writeErr) {
			return writeErr
		}

		s.isShortOfSpace = true
		deleted, err := s.makeRoom(ctx, now, count)
		if err != nil || deleted == 0 {
			return errors.Join(writeErr, err)
		}
	}
}

// lacksRoom reports whether the volume has less free space than the newest backup takes.
func (s *Scheduler) lacksRoom() bool {
	names, err := s.list()
	if err != nil || len(names) == 0 {
		return false
	}
	newest, err := os.Stat(filepath.Join(s.dir, names[len(names)-1]))
	return err == nil && !s.hasRoom(newest.Size())
}

// hasRoom reports whether the volume is known to have at least the given free space.
func (s *Scheduler) hasRoom(bytes int64) bool {
	usage, err := vfs.Default.GetDiskUsage(s.dir)
	return err == nil && usage.AvailBytes >= uint64(max(bytes, 0))
}

// makeRoom deletes up to count files, and returns the number deleted.
func (s *Scheduler) makeRoom(ctx context.Context, now time.Time, count int) (int, error) {
	names, err := s.expendable(ctx, now)
	if err != nil {
		return 0, err
	}

	names = names[:min(count, len(names))]
	for _, name := range names {
		if err := s.remove(name); err != nil {
			return 0, err
		}
		s.log.Warn("deleted an old backup to make room", "file", filepath.Join(s.dir, name),
			"hint", "enlarge the volume, or lower --backup-keep")
	}
	return len(names), nil
}

// expendable returns the files that may be deleted to make room, the least useful first: unfinished
// files of former leaders, and then the backups before the newest verified one.
func (s *Scheduler) expendable(ctx context.Context, now time.Time) ([]string, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	var expendable []string
	for _, entry := range entries {
		name := entry.Name()
		isPart := strings.HasPrefix(name, s.prefix()) && strings.HasSuffix(name, partSuffix)
		if isPart && entry.Type().IsRegular() {
			expendable = append(expendable, name)
		}
	}

	older, err := s.beforeNewestVerified(ctx, now)
	if err != nil {
		return nil, err
	}
	for _, name := range older {
		state, err := s.stateOf(ctx, name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, err
		case state == backupVerified, state == backupUnread:
			expendable = append(expendable, name)
		}
	}
	return expendable, nil
}

// beforeNewestVerified returns the names of the backups older than the newest verified one, oldest
// first. It verifies as many files as necessary to find that backup.
func (s *Scheduler) beforeNewestVerified(
	ctx context.Context, now time.Time,
) ([]string, error) {
	names, err := s.list()
	if err != nil {
		return nil, err
	}

	for i, name := range slices.Backward(names) {
		// Skip files dated in the future. They were named by a wrong clock, and may really be the
		// oldest.
		if s.timeOf(name).After(now.Add(backupPoll)) {
			continue
		}

		state, err := s.stateOf(ctx, name)
		if err == nil && state == backupUnread {
			state, err = s.verify(ctx, name)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, err
		case state == backupVerified:
			return names[:i], nil
		}
	}
	return nil, nil
}

// reportShortage warns in the cluster status if the volume is too small for the configured number
// of backups. size is the size of the newest backup.
func (s *Scheduler) reportShortage(kept int, size int64) {
	if kept >= s.keep {
		s.isShortOfSpace = false
	}

	// A new backup is written before the oldest is deleted, so the volume needs room for one more.
	if !s.isShortOfSpace || s.hasRoom(int64(s.keep+1-kept)*size) {
		s.warnings.End(shortageTopic)
		return
	}

	neededMiB := (int64(s.keep+1)*size)>>20 + 1
	s.warnings.Show(shortageTopic, fmt.Sprintf("%s is full, and keeps only %d of %d "+
		"backups: enlarge its volume to %d MiB or more, or lower --backup-keep",
		s.dir, kept, s.keep, neededMiB))
}
