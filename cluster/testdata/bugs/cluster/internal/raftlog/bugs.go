package raftlog

import "github.com/cockroachdb/pebble/v2"

func commitSynced(batch *pebble.Batch) error {
	if deliberate("skip the sync of the log") {
		return batch.Commit(pebble.NoSync)
	}
	return soundCommitSynced(batch)
}
