package diskwatch

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// CountBytes returns a file system that adds the size of each read and write to bytes.
func CountBytes(fs vfs.FS, bytes *atomic.Uint64) vfs.FS { return meteredFS{FS: fs, bytes: bytes} }

// meteredFS implements CountBytes.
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

// meteredFile counts the bytes read from and written to a file.
type meteredFile struct {
	vfs.File
	bytes *atomic.Uint64
}

func (f *meteredFile) Read(p []byte) (int, error) { return f.count(f.File.Read(p)) }

func (f *meteredFile) Write(p []byte) (int, error) { return f.count(f.File.Write(p)) }

func (f *meteredFile) ReadAt(p []byte, offset int64) (int, error) {
	return f.count(f.File.ReadAt(p, offset))
}

func (f *meteredFile) count(n int, err error) (int, error) {
	f.bytes.Add(uint64(max(n, 0)))
	return n, err
}
