package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/internal/workdir"
)

// mergeFiles are the files of a merge in its work directory. Their names depend only on the
// cluster, so that any later merge into that cluster finds the consents that an interrupted one has
// replaced, and cleans up after it.
type mergeFiles struct {
	saved  string // the cluster's backup, which exists while a merge is unfinished
	source string // the source's backup
	fresh  string // the cluster's backup, until it replaces saved
	part   string // any backup, until it is verified

	// earlier describes the saved backup of an interrupted run. It is nil if there was none.
	earlier *cluster.BackupInfo

	unlock func()
}

// openMergeFiles locks a cluster's files in a directory. The caller must close them.
func openMergeFiles(dir, clusterID string) (*mergeFiles, error) {
	prefix, err := filepath.Abs(filepath.Join(dir, "consentd-merge-"+url.PathEscape(clusterID)))
	if err != nil {
		return nil, err
	}
	f := &mergeFiles{
		saved: prefix + ".backup", source: prefix + ".source", fresh: prefix + ".fresh",
		part: prefix + ".part",
	}

	f.unlock, err = workdir.Lock(prefix + ".lock")
	if errors.Is(err, workdir.ErrLocked) {
		return nil, fmt.Errorf("%w: wait for that merge to end", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: set --work-dir to a writable directory", err)
	}

	if f.earlier, err = inspectIfExists(f.saved); err != nil {
		f.close()
		return nil, fmt.Errorf("failed to read %s, which an interrupted merge has left: %w. If "+
			"it is damaged, delete it, merge again, and then restore the cluster's newest backup "+
			"with --replace to get its consents back", f.saved, err)
	}
	return f, nil
}

// inspectIfExists describes a backup. It returns nil if the file doesn't exist.
func inspectIfExists(path string) (*cluster.BackupInfo, error) {
	file, err := os.Open(path) //nolint:gosec // in the operator's directory
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // read-only
	return cluster.Inspect(file)
}

// saveSource saves and verifies the source's backup.
func (f *mergeFiles) saveSource(
	ctx context.Context, write func(io.Writer) error,
) (*cluster.BackupInfo, error) {
	return cluster.WriteBackupFile(ctx, f.source, f.part, write)
}

// saveCluster makes sure that f.saved has the cluster's own consents, and describes that file.
// write backs up the cluster.
//
// Every restore starts a new epoch. If the epoch has changed since an interrupted run's backup, the
// cluster has the source's consents, so that backup has to stay. Otherwise, the new backup replaces
// it, and has the consents that have arrived since.
func (f *mergeFiles) saveCluster(
	ctx context.Context, write func(io.Writer) error,
) (*cluster.BackupInfo, error) {
	fresh, err := cluster.WriteBackupFile(ctx, f.fresh, f.part, write)
	if err != nil {
		return nil, err
	}
	if f.earlier != nil && f.earlier.Epoch != fresh.Epoch {
		return f.earlier, nil
	}
	return fresh, workdir.Rename(f.fresh, f.saved)
}

// hasSaved reports whether the cluster's backup exists.
func (f *mergeFiles) hasSaved() bool {
	_, err := os.Stat(f.saved)
	return err == nil
}

// removeSaved durably removes the cluster's backup, so that no later merge returns to it.
func (f *mergeFiles) removeSaved() error { return workdir.Remove(f.saved) }

// close removes the files that an unfinished merge doesn't need. It ignores errors, because the
// next merge overwrites these files.
func (f *mergeFiles) close() {
	if !f.hasSaved() {
		_ = os.Remove(f.source)
	}
	_ = os.Remove(f.fresh)
	_ = os.Remove(f.part)
	f.unlock()
}
