// Package bulkload fills an empty Pebble database by writing sstables and ingesting them.
//
// This is faster than committing batches, which sends each pair through the write-ahead log, a
// memtable and a growing number of compactions. Ingested tables that don't overlap go straight to
// the lowest level.
package bulkload

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// tableBytes approximates the target file size of the lowest LSM level.
	tableBytes = 16 << 20
	// syncBytes spreads the writeback of a table. One large sync would delay other files' syncs.
	syncBytes = 512 << 10
	// sizeCheckBytes is the amount of data after which the size of a table is estimated again.
	sizeCheckBytes = 64 << 10
)

// Tables writes key-value pairs to sstables. Keys with the same first byte form a section, and must
// be added consecutively, in ascending order. Sections may come in any order.
type Tables struct {
	db         *pebble.DB
	fs         vfs.FS
	dir        string
	options    sstable.WriterOptions
	tableBytes uint64

	paths     []string
	table     *sstable.Writer // nil between two tables
	section   byte
	unchecked int // bytes added since the last size estimate
}

// NewTables returns a table writer for db, which was opened with options. dir must be an existing
// directory on the database's volume. The caller must call Close, and remove dir.
func NewTables(db *pebble.DB, options *pebble.Options, dir string) *Tables {
	options = options.Clone()
	options.EnsureDefaults()
	lowestLevel := len(options.Levels) - 1
	return &Tables{
		db:         db,
		fs:         options.FS,
		dir:        dir,
		tableBytes: tableBytes,
		options:    options.MakeWriterOptions(lowestLevel, db.TableFormat()),
	}
}

// Add writes a pair. The key must not be empty.
func (t *Tables) Add(key, value []byte) error {
	if t.table == nil || key[0] != t.section || t.isFull() {
		if err := t.beginTable(key[0]); err != nil {
			return err
		}
	}

	t.unchecked += len(key) + len(value)
	return t.table.Set(key, value)
}

func (t *Tables) isFull() bool {
	if t.unchecked < sizeCheckBytes {
		return false
	}
	t.unchecked = 0
	return t.table.Raw().EstimatedSize() >= t.tableBytes
}

func (t *Tables) beginTable(section byte) error {
	if err := t.Close(); err != nil {
		return err
	}

	path := t.fs.PathJoin(t.dir, fmt.Sprintf("table-%06d", len(t.paths)))
	file, err := t.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	file = vfs.NewSyncingFile(file, vfs.SyncingFileOptions{BytesPerSync: syncBytes})

	t.paths = append(t.paths, path)
	t.table = sstable.NewWriter(objstorageprovider.NewFileWritable(file), t.options)
	t.section = section
	return nil
}

// Ingest durably moves all tables into the database. It uses hard links, so it needs no extra
// space.
func (t *Tables) Ingest(ctx context.Context) error {
	if err := errors.Join(t.Close(), ctx.Err()); err != nil || len(t.paths) == 0 {
		return err
	}
	return t.db.Ingest(ctx, t.paths)
}

// Close completes and syncs the current table, if there is one.
func (t *Tables) Close() error {
	table := t.table
	if table == nil {
		return nil
	}
	t.table = nil
	return table.Close()
}
