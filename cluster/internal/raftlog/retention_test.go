package raftlog

import (
	"crypto/rand"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// TestTruncationGuard verifies that truncation keeps the entries following a snapshot while the
// snapshot is being sent, and for a grace period afterwards.
func TestTruncationGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h truncationGuard
		first, second := h.RetainAfter(10), h.RetainAfter(20)
		check := func(when string, want uint64) {
			t.Helper()
			if got := h.truncateLimit(100); got != want {
				t.Errorf("%s: truncateLimit(100) = %d, want %d", when, got, want)
			}
		}
		check("with two holds", 10)
		first()
		check("right after the first release", 10)
		time.Sleep(holdGrace + 1)
		check("after the first grace period", 20)
		if got := h.truncateLimit(15); got != 15 {
			t.Errorf("truncateLimit(15) = %d, want 15", got)
		}
		second()
		time.Sleep(holdGrace + 1)
		check("after both grace periods", 100)
	})
}

// Prefix truncation stops at retained entries. The guard doesn't apply when Raft deletes a suffix
// or the entire log.
func TestTruncationGuardInLogStore(t *testing.T) {
	s := openTestLog(t, vfs.NewMem())
	for index := uint64(1); index <= 30; index++ {
		if err := s.StoreLog(&raft.Log{Index: index, Data: []byte("x")}); err != nil {
			t.Fatal(err)
		}
	}
	s.RetainAfter(10)
	for _, tt := range []struct{ lowest, highest, first, last uint64 }{
		{1, 5, 6, 30},
		{6, 20, 11, 30},
		{11, 20, 11, 30},
		{25, 30, 11, 24},
		{11, 24, 0, 0},
	} {
		if err := s.DeleteRange(tt.lowest, tt.highest); err != nil {
			t.Fatal(err)
		}
		wantBounds(t, s, tt.first, tt.last)
	}
}

// TestLogRetention truncates a log of 60 incompressible 100 KiB entries, as Raft does after a
// snapshot at index 50. The first ten entries are older than the retention period.
func TestLogRetention(t *testing.T) {
	const entry = 100 << 10
	little := func(uint64) uint64 { return 20 * entry }
	tests := []struct {
		name          string
		most          uint64
		limit         func(uint64) uint64
		full          bool
		least, newest uint64 // expected range of the first remaining index
	}{
		{"nothing is retained", 0, nil, false, 51, 51},
		{"all fits, and some is old", 100 * entry, nil, false, 11, 11},
		{"a third fits", 20 * entry, nil, false, 35, 45},
		{"limit below the entries after the snapshot", entry, nil, false, 51, 51},
		{"the disk has less space", 100 * entry, little, false, 35, 45},
		{"the disk is nearly full", 100 * entry, nil, true, 51, 51},
	}
	fs := vfs.NewMem()
	s := openTestLog(t, fs)
	for index := uint64(1); index <= 60; index++ {
		data := make([]byte, entry)
		rand.Read(data)
		at := time.Now()
		if index <= 10 {
			at = at.Add(-2 * retentionAge)
		}
		if err := s.StoreLog(&raft.Log{Index: index, Data: data, AppendedAt: at}); err != nil {
			t.Fatal(err)
		}
	}
	for _, place := range []string{"the memtable", "tables"} {
		for _, tt := range tests {
			s.options.Retention = Retention{
				MaxBytes: tt.most, DiskLimit: tt.limit, DiskFull: func() bool { return tt.full },
			}
			if first := s.truncateAt(1, 50) + 1; first < tt.least || first > tt.newest {
				t.Errorf("%s, entries in %s: first index = %d, want %d to %d",
					tt.name, place, first, tt.least, tt.newest)
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = openTestLog(t, fs) // Reopening flushes all entries to sstables.
	}
	s.options.Retention = Retention{MaxBytes: 20 * entry}
	if err := s.DeleteRange(1, 50); err != nil {
		t.Fatal(err)
	}
	first, last := s.Bounds()
	if first < 35 || first > 45 || last != 60 {
		t.Errorf("log bounds = [%d, %d], want about [40, 60]", first, last)
	}
	s.RetainAfter(45)
	s.options.Retention.DiskFull = func() bool { return true }
	if at := s.truncateAt(first, 50); at != 50 {
		t.Errorf("truncateAt() with retained entries on a full disk = %d, want 50", at)
	}
}

// TestRecentEntriesMatchLog compares the cache of recent entries with a model log that is
// appended to, truncated at both ends, and replaced after a snapshot.
func TestRecentEntriesMatchLog(t *testing.T) {
	space := make([]byte, recentBytes/3)
	testrapid.Check(t, func(t *rapid.T) {
		var recent recentEntries
		log := map[uint64]*raft.Log{}
		first, next := uint64(1), uint64(1)
		for range rapid.IntRange(1, 50).Draw(t, "steps") {
			switch rapid.SampledFrom([]string{
				"append", "append", "append", "cut front", "cut tail", "replace",
			}).Draw(t, "step") {
			case "append":
				var added []*raft.Log
				for range rapid.IntRange(1, 5).Draw(t, "added") {
					l := &raft.Log{
						Index: next, Term: rapid.Uint64().Draw(t, "term"),
						Data: space[:rapid.IntRange(0, len(space)).Draw(t, "size")],
					}
					added, log[next] = append(added, l), l
					next++
				}
				recent.add(added)
			case "cut front":
				to := rapid.Uint64Range(first, next).Draw(t, "to")
				recent.remove(first, to-1)
				for ; first < to; first++ {
					delete(log, first)
				}
			case "cut tail":
				from := rapid.Uint64Range(first, next).Draw(t, "from")
				recent.remove(from, next-1)
				for ; next > from; next-- {
					delete(log, next-1)
				}
			case "replace":
				recent.remove(first, next-1)
				clear(log)
				next += 10
				first = next
			}
			bytes := 0
			for index := range next + 2 {
				var got raft.Log
				if !recent.get(index, &got) {
					continue
				}
				if want := log[index]; want == nil || got.Index != index || got.Term != want.Term {
					t.Fatalf("get(%d) = %v, want %v", index, got, want)
				}
				bytes += EntryBytes(&got)
			}
			if bytes != recent.bytes || bytes > recentBytes {
				t.Fatalf("cache holds %d bytes and reports %d, want them equal and at most %d",
					bytes, recent.bytes, recentBytes)
			}
			limit := rapid.IntRange(0, recentBytes).Draw(t, "limit")
			fits := func(from uint64) bool {
				bytes := 0
				for _, l := range recent.entries {
					if l.Index >= from {
						bytes += EntryBytes(l)
					}
				}
				return bytes <= limit
			}
			if at := recent.firstWithin(uint64(limit)); !fits(at) || at > 0 && fits(at-1) {
				t.Fatalf("firstWithin(%d) = %d, want the start of the longest suffix that fits",
					limit, at)
			}
		}
	})
}

// A follower's backlog is retained for as long as the follower makes progress.
func TestBacklogIsKeptWhileAFollowerAdvances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const committed = 10_000
		var g truncationGuard
		check := func(when string, want uint64) {
			t.Helper()
			if got := g.truncateLimit(committed); got != want {
				t.Errorf("%s: truncateLimit() = %d, want %d", when, got, want)
			}
		}

		for match := uint64(10); match < 1000; match++ {
			g.NoteReplicated("slow", match, committed)
			time.Sleep(backlogGrace)
			check("while the follower advances", match-1)
		}
		time.Sleep(time.Nanosecond)
		check("after the follower stalls", committed)

		g.NoteReplicated("slow", 2000, committed)
		g.NoteReplicated("slow", committed-1, committed)
		check("after the follower catches up", committed)
	})
}

// A follower's backlog may exceed the retention age and size limits, but not the disk limit.
func TestBacklogIsLimitedByTheDisk(t *testing.T) {
	const entry = 10 << 10
	s := openTestLog(t, vfs.NewMem())
	for index := uint64(1); index <= 60; index++ {
		old := time.Now().Add(-2 * retentionAge)
		err := s.StoreLog(&raft.Log{Index: index, Data: make([]byte, entry), AppendedAt: old})
		if err != nil {
			t.Fatal(err)
		}
	}
	s.NoteReplicated("slow", 5, 5+minBacklog)

	for disk, want := range map[uint64]uint64{100 * entry: 4, 21 * entry: 40, 0: 50} {
		s.options.Retention = Retention{
			MaxBytes: entry, DiskLimit: func(most uint64) uint64 { return min(most, disk) },
		}
		if got := s.truncateAt(1, 50); got != want {
			t.Errorf("truncateAt() with a disk limit of %d bytes = %d, want %d", disk, got, want)
		}
	}
}
