package store

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/pacer"
)

// Pebble's disk write categories for sstables.
const (
	flushedTable   vfs.DiskWriteCategory = "pebble-memtable-flush"
	compactedTable vfs.DiskWriteCategory = "pebble-compaction"
)

// maxPacedSublevels is the depth of level 0 up to which compactions yield to checks. Pebble counts
// sublevels, not bytes, and stalls writes at eight times this depth.
const maxPacedSublevels = maxUncompactedBytes / memTableBytes / 8

// pacedCompactions is a vfs.FS that throttles compaction writes in favor of checks. An unthrottled
// compaction adds milliseconds to check latency for about a second.
//
// Withdrawals must never wait for the pacer, so the WAL and flushes aren't throttled. Neither are
// compactions that fall behind or block a caller.
type pacedCompactions struct {
	vfs.FS
	pacer *pacer.Pacer

	db       atomic.Pointer[pebble.DB] // nil until the database is open
	keepsUp  atomic.Bool               // the backlog was small when the last table was created
	awaiting atomic.Int64              // number of callers that have suspended throttling
}

// suspendThrottling lets compactions run at full speed until end is called.
func (fs *pacedCompactions) suspendThrottling() (end func()) {
	fs.awaiting.Add(1)
	return func() { fs.awaiting.Add(-1) }
}

// mayThrottle reports whether compactions may yield to checks now.
func (fs *pacedCompactions) mayThrottle() bool {
	return fs.keepsUp.Load() && fs.awaiting.Load() == 0
}

// Create implements vfs.FS. It also measures the backlog of compactions. That takes Pebble's lock,
// which Pebble doesn't hold while it creates a table.
func (fs *pacedCompactions) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	isTable := category == flushedTable || category == compactedTable
	if db := fs.db.Load(); db != nil && isTable {
		fs.keepsUp.Store(db.Metrics().Levels[0].Sublevels < maxPacedSublevels)
	}

	file, err := fs.FS.Create(name, category)
	if err != nil || category != compactedTable {
		return file, err
	}
	return &pacedTable{File: file, fs: fs, loop: fs.pacer.Loop()}, nil
}

// Unwrap implements vfs.FS.
func (fs *pacedCompactions) Unwrap() vfs.FS { return fs.FS }

// pacedTable is a table that a compaction writes.
type pacedTable struct {
	vfs.File
	fs   *pacedCompactions
	loop pacer.Loop
}

// Write writes a block. It sleeps instead of yielding the CPU: another goroutine builds the blocks,
// so yielding wouldn't slow the work down.
func (t *pacedTable) Write(block []byte) (int, error) {
	if t.fs.mayThrottle() {
		t.loop.Rest()
	}
	return t.File.Write(block)
}
