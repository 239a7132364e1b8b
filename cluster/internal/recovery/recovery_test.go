package recovery

import (
	"log/slog"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/hashicorp/raft"
)

// TestDropReplaced covers the ways in which a log can overlap a snapshot at index 8, term 4.
func TestDropReplaced(t *testing.T) {
	for _, tt := range []struct {
		name        string
		first, last uint64
		term        uint64
		own         bool // the snapshot was taken locally
		kept        bool
	}{
		{"same entry, followed by others", 5, 12, 4, false, true},
		{"the same entry at its end", 5, 8, 4, false, true},
		{"another entry there", 5, 12, 3, false, false},
		{"ends before", 5, 7, 4, false, false},
		{"begins after", 9, 12, 4, false, true},
		{"empty", 0, 0, 0, false, true},
		{"another entry, under an own snapshot", 5, 12, 3, true, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			logs := openTestLog(t, vfs.NewMem(), "log")
			for index := tt.first; index != 0 && index <= tt.last; index++ {
				if err := logs.StoreLog(&raft.Log{Index: index, Term: tt.term}); err != nil {
					t.Fatal(err)
				}
			}
			d := &Databases{Log: logs, Logger: slog.New(slog.DiscardHandler)}
			newest := &snapshot.Info{Meta: raft.SnapshotMeta{Index: 8, Term: 4}, Streamed: !tt.own}
			if err := d.dropReplaced(newest); err != nil {
				t.Fatal(err)
			}
			want := []uint64{tt.first, tt.last}
			if !tt.kept {
				want = []uint64{0, 0}
			}
			if first, last := logs.Bounds(); first != want[0] || last != want[1] {
				t.Errorf("Bounds() after dropReplaced() = %d, %d, want %d, %d",
					first, last, want[0], want[1])
			}
		})
	}
}

// openTestLog opens a Raft log that is closed when the test ends.
func openTestLog(tb testing.TB, fs vfs.FS, dir string) *raftlog.Store {
	tb.Helper()
	s, err := raftlog.Open(raftlog.Options{
		FS: fs, Dir: dir, Logger: logs.Pebble{Log: slog.New(slog.DiscardHandler)},
		OnDamage: func(err error) { tb.Error(err) },
	})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { s.Close() })
	return s
}
