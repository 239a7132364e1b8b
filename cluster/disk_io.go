package cluster

import (
	"fmt"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A replica applies no entries while it loads its records or installs a snapshot. Its disk I/O then
// shows whether it makes progress: see 'consentd cluster status --wait-healthy'.

// loadingText returns the end of the sentence "this replica is starting". The command line
// parses it, because a starting replica sends no report.
func (n *Node) loadingText() string {
	mib := n.diskIOBytes.Load() >> 20
	if mib == 0 {
		return ""
	}
	return fmt.Sprintf(", and has read or written %d MiB", mib)
}

// meteredFS counts the bytes that are read from opened files, and written to created files.
type meteredFS struct {
	vfs.FS
	bytes *atomic.Uint64
}

// Open implements vfs.FS.
func (fs meteredFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	return fs.metered(fs.FS.Open(name, options...))
}

// Create implements vfs.FS.
func (fs meteredFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return fs.metered(fs.FS.Create(name, category))
}

// Unwrap implements vfs.FS.
func (fs meteredFS) Unwrap() vfs.FS { return fs.FS }

func (fs meteredFS) metered(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &meteredFile{File: file, bytes: fs.bytes}, nil
}

// meteredFile is a file of a meteredFS.
type meteredFile struct {
	vfs.File
	bytes *atomic.Uint64
}

func (f *meteredFile) Read(p []byte) (int, error)  { return f.count(f.File.Read(p)) }
func (f *meteredFile) Write(p []byte) (int, error) { return f.count(f.File.Write(p)) }

func (f *meteredFile) ReadAt(p []byte, offset int64) (int, error) {
	return f.count(f.File.ReadAt(p, offset))
}

func (f *meteredFile) count(n int, err error) (int, error) {
	f.bytes.Add(uint64(max(n, 0))) //nolint:gosec // it isn't negative
	return n, err
}
