package raftlog

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

// ReadConfiguration returns the data of the newest configuration entry after an index, or nil. It
// opens a closed log read-only, and uses only the options FS, Dir and Logger.
func ReadConfiguration(o Options, after uint64) (data []byte, err error) {
	db, err := store.OpenDatabase(o.Dir, &pebble.Options{
		FS:       o.FS,
		Logger:   o.Logger,
		ReadOnly: true,
		// Without a listener, Pebble exits the process on a corrupt block.
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	entries, err := db.NewIter(&pebble.IterOptions{
		LowerBound: entryKey(after + 1),
		UpperBound: []byte{indexEnd},
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, entries.Close()) }()

	for found := entries.Last(); found; found = entries.Prev() {
		var entry raft.Log
		if err := decodeEntry(indexOf(entries.Key()), entries.Value(), &entry); err != nil {
			return nil, err
		}
		if entry.Type == raft.LogConfiguration {
			return append(data, entry.Data...), nil // a copy, because the iterator owns the data
		}
	}
	return nil, nil
}
