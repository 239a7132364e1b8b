package store

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/pacer"
)

// pacedFS paces Pebble's flushes and compactions where they write a block of a table. Commits go to
// the log, which isn't paced.
type pacedFS struct {
	vfs.FS
	pacer *pacer.Pacer
}

// Create implements vfs.FS.
func (fs pacedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return file, err
	}
	return &pacedTable{File: file, loop: fs.pacer.Loop()}, nil
}

// Unwrap implements vfs.FS.
func (fs pacedFS) Unwrap() vfs.FS { return fs.FS }

type pacedTable struct {
	vfs.File
	loop pacer.Loop
}

func (t *pacedTable) Write(p []byte) (int, error) {
	t.loop.Pace()
	return t.File.Write(p)
}
