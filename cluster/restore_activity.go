package cluster

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// restoreActivity reports this replica's progress on an uploaded backup in the cluster status. The
// client gives up if the progress stops.
type restoreActivity struct {
	stage atomic.Pointer[string]
	work  atomic.Uint64 // bytes processed while preparing the restore
}

// setStage describes the current stage. The empty string means idle.
func (a *restoreActivity) setStage(stage string) { a.stage.Store(&stage) }

// Write adds len(p) to the progress counter. It never fails.
func (a *restoreActivity) Write(p []byte) (int, error) {
	a.work.Add(uint64(len(p)))
	return len(p), nil
}

func (a *restoreActivity) fillStatus(status *consentv1.GetClusterStatusResponse) {
	status.RestoreWork = a.work.Load()
	if stage := a.stage.Load(); stage != nil {
		status.RestoreStage = *stage
	}
}

// activeFS counts file I/O as restore progress.
type activeFS struct {
	vfs.FS
	activity *restoreActivity
}

func (fs activeFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	return activeFile{file, fs.activity}, nil
}

func (fs activeFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	file, err := fs.FS.Open(name, options...)
	if err != nil {
		return nil, err
	}
	return activeFile{file, fs.activity}, nil
}

// activeFile is a file opened through activeFS.
type activeFile struct {
	vfs.File
	activity *restoreActivity
}

func (f activeFile) Write(p []byte) (int, error) {
	f.activity.work.Add(uint64(len(p)))
	return f.File.Write(p)
}

func (f activeFile) ReadAt(p []byte, offset int64) (int, error) {
	f.activity.work.Add(uint64(len(p)))
	return f.File.ReadAt(p, offset)
}
