package cluster

import (
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/datadir"
)

// backupTimeFile holds the creation time of the newest complete backup from this replica.
const backupTimeFile = "last-backup"

// backupTime tracks when this replica last created a backup. It is persisted, so that stale-backup
// alerts work immediately after a restart.
type backupTime struct {
	dir *datadir.Dir
	log *slog.Logger

	// The timestamp is atomic so that status reports never block while it is being saved to disk.
	// Freshness proofs depend on those reports.
	at     atomic.Pointer[time.Time]
	saving sync.Mutex // serializes updates to the timestamp and its file
}

// loadBackupTime loads the last backup time. A missing or invalid file yields the zero time.
func loadBackupTime(dir *datadir.Dir, log *slog.Logger) *backupTime {
	text, _ := dir.Read(backupTimeFile)
	at, _ := time.Parse(time.RFC3339, strings.TrimSpace(text))

	b := &backupTime{dir: dir, log: log}
	b.at.Store(&at)
	return b
}

// last returns the creation time of the newest backup from this replica, or the zero time.
func (b *backupTime) last() time.Time { return *b.at.Load() }

// record saves the creation time of a complete backup, unless a newer backup is known.
func (b *backupTime) record(madeAt time.Time) {
	b.saving.Lock()
	defer b.saving.Unlock()
	if !madeAt.After(b.last()) {
		return
	}

	b.at.Store(&madeAt)
	if err := b.dir.Write(backupTimeFile, madeAt.UTC().Format(time.RFC3339)+"\n"); err != nil {
		// The backup itself succeeded, so only log the error.
		b.log.Warn("failed to save the time of the last backup", "error", err)
	}
}
