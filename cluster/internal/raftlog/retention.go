package raftlog

import (
	"maps"
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Retention configures how much of the log is kept after a snapshot, so that a replica can catch up
// after an outage. Raft only supports a limit on the entry count, but entries range from 100 bytes
// to 1 MB. Raft's limit is therefore set low, and the Store retains more by age and total size.
type Retention struct {
	MaxBytes uint64 // maximum size on disk; 0 disables the extra retention
	// DiskLimit caps maxBytes according to the available disk space. It may be nil.
	DiskLimit func(maxBytes uint64) uint64
	// DiskFull reports whether the disk is full, in which case nothing is retained. It may be nil.
	DiskFull func() bool
}

const (
	// MinTrailing is how many entries Raft keeps after a snapshot. On a nearly full disk, their
	// total size is limited too.
	MinTrailing = 256
	// DefaultRetention is the default for Retention.MaxBytes: a few minutes of writes under load.
	DefaultRetention = 256 << 20
	// retentionAge is how long an entry is kept for an unreachable replica. Without it, a quiet
	// cluster would keep erased data in its log for years.
	retentionAge = time.Hour
)

// truncateAt returns the last index to delete when Raft asks to delete [lowest, highest]. It
// excludes entries that a follower needs or that Retention keeps. A result below lowest means that
// nothing is deleted. It uses binary search on entry ages and Pebble's size estimates, to avoid
// scanning the log.
func (s *Store) truncateAt(lowest, highest uint64) uint64 {
	// On a full disk, freeing space for writes takes priority over lagging replicas.
	retention := &s.options.Retention
	if retention.DiskFull != nil && retention.DiskFull() {
		return highest
	}

	highest = s.excludeRetained(lowest, highest)
	keptBytes := retention.MaxBytes
	if keptBytes > 0 && retention.DiskLimit != nil {
		keptBytes = retention.DiskLimit(keptBytes)
	}
	if keptBytes == 0 || highest < lowest {
		return highest
	}

	// Keep the entries newer than retentionAge that fit into keptBytes. Ignore errLogClosed, which
	// the deletion will report.
	firstYoung := searchIndex(lowest, highest, s.mayBeYoung)
	_ = s.use(func() error {
		highest = s.firstWithin(firstYoung, highest, keptBytes) - 1
		return nil
	})
	return highest
}

// excludeRetained shrinks the deletion range [lowest, highest] to exclude the entries that
// followers still need, and returns its new end. Those entries are limited only by disk space, not
// by age or MaxBytes.
func (s *Store) excludeRetained(lowest, highest uint64) uint64 {
	unneeded := s.truncateLimit(highest)
	diskLimit := s.options.Retention.DiskLimit
	if unneeded == highest || diskLimit == nil || highest < lowest {
		return unneeded
	}

	// Ignore errLogClosed, which the deletion will report.
	budget := diskLimit(math.MaxInt64)
	_ = s.use(func() error {
		unneeded = s.firstWithin(max(lowest, unneeded+1), highest, budget) - 1
		return nil
	})
	return unneeded
}

// mayBeYoung reports whether an entry is newer than retentionAge, or has an unknown age.
func (s *Store) mayBeYoung(index uint64) bool {
	var entry raft.Log
	if err := s.GetLog(index, &entry); err != nil {
		return true
	}
	return entry.AppendedAt.IsZero() || time.Since(entry.AppendedAt) < retentionAge
}

// NewestWithin returns how many of the newest entries fit in maxBytes. The result is at least 1.
func (s *Store) NewestWithin(maxBytes uint64) (entries uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	first, last := s.Bounds()
	if s.db == nil || first == 0 {
		return 1
	}
	return last - s.firstWithin(first, last-1, maxBytes) + 1
}

// firstWithin returns the first index in [lowest, highest] from which the rest of the log fits into
// maxBytes, or highest+1. The caller holds s.mu, and s.db must be open.
//
// EstimateDiskUsage is cheap but ignores the memtable, so the size of the cached recent entries is
// checked too.
func (s *Store) firstWithin(lowest, highest, maxBytes uint64) uint64 {
	lowest = min(max(lowest, s.recent.firstWithin(maxBytes)), highest+1)
	return searchIndex(lowest, highest, func(index uint64) bool {
		size, err := s.db.EstimateDiskUsage(entryKey(index), []byte{indexEnd})
		return err != nil || size <= maxBytes
	})
}

// searchIndex binary-searches [lowest, highest] for the first index that satisfies the predicate,
// like sort.Search. It returns highest+1 if there is none.
func searchIndex(lowest, highest uint64, holds func(index uint64) bool) uint64 {
	count := int(highest - lowest + 1)
	return lowest + uint64(sort.Search(count, func(i int) bool {
		return holds(lowest + uint64(i))
	}))
}

// truncationGuard retains the log entries that a follower needs while it receives a snapshot or
// catches up. Otherwise Raft would truncate them at its next snapshot, and the follower would need
// another full snapshot.
type truncationGuard struct {
	mu       sync.Mutex
	holds    []*logHold         // for followers that are receiving a snapshot
	backlogs map[string]logHold // for the followers that are catching up, by id
}

// logHold keeps entries for one follower.
type logHold struct {
	after   uint64    // entries after this index are kept
	expires time.Time // zero (no expiry) while a snapshot is being sent
}

func (h *logHold) hasExpired() bool { return !h.expires.IsZero() && time.Now().After(h.expires) }

const (
	// holdGrace is how long entries stay retained after a snapshot is sent, giving the follower
	// time to resume replication.
	holdGrace = 10 * time.Second
	// backlogGrace is how long entries stay retained for a follower that makes no progress.
	backlogGrace = time.Minute
	// minBacklog is how many entries a follower must lag by before the log is retained for it.
	// Raft's trailing entries are enough for a smaller lag.
	minBacklog = MinTrailing / 2
)

// NoteReplicated records a follower's match index and the leader's commit index. If the follower is
// lagging, the entries that it needs are retained as long as it makes progress.
func (g *truncationGuard) NoteReplicated(follower string, match, committed uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if match+minBacklog > committed {
		delete(g.backlogs, follower)
		return
	}

	// Retain the entry at match too, because Raft reads its term to build the next request.
	if g.backlogs == nil {
		g.backlogs = map[string]logHold{}
	}
	g.backlogs[follower] = logHold{after: match - 1, expires: time.Now().Add(backlogGrace)}
}

// RetainAfter retains the entries after index for a follower that is receiving a snapshot. The hold
// expires holdGrace after the returned function is called.
func (g *truncationGuard) RetainAfter(index uint64) (release func()) {
	hold := &logHold{after: index}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.holds = append(g.holds, hold)

	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		hold.expires = time.Now().Add(holdGrace)
	}
}

// truncateLimit caps a truncation index, so that the entries retained for followers are kept.
func (g *truncationGuard) truncateLimit(index uint64) uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.holds = slices.DeleteFunc(g.holds, (*logHold).hasExpired)
	maps.DeleteFunc(g.backlogs, func(_ string, hold logHold) bool { return hold.hasExpired() })

	for _, hold := range g.holds {
		index = min(index, hold.after)
	}
	for _, hold := range g.backlogs {
		index = min(index, hold.after)
	}
	return index
}
