package cluster

import (
	"testing"
	"time"
)

func TestHistogram(t *testing.T) {
	var d histogram
	for _, took := range []time.Duration{
		time.Microsecond, time.Millisecond, 2 * time.Millisecond, time.Minute,
	} {
		d.observe(took)
	}
	got := d.read()
	if got.Count != 4 || got.Sum != time.Minute+3*time.Millisecond+time.Microsecond {
		t.Errorf("histogram Count = %d, Sum = %s, want 4, 1m0.003001s", got.Count, got.Sum)
	}
	for bound, want := range map[time.Duration]uint64{
		100 * time.Microsecond: 1, 500 * time.Microsecond: 1, time.Millisecond: 2,
		2500 * time.Microsecond: 3, 20 * time.Second: 3,
	} {
		if got.AtMost[bound] != want {
			t.Errorf("AtMost[%s] = %d, want %d", bound, got.AtMost[bound], want)
		}
	}
}

// TestStatsOfTheDisk verifies the metrics for log syncs, disk usage and snapshot streams.
func TestStatsOfTheDisk(t *testing.T) {
	n := openNode(t, Options{DataDir: t.TempDir(), MaxStaleness: time.Hour, tuning: nodeTuning})
	before := n.Stats()
	mustWrite(t, n, grant(t, "anna"))
	after := n.Stats()
	if after.LogSyncs.Count <= before.LogSyncs.Count || after.LogSyncs.Sum <= before.LogSyncs.Sum {
		t.Errorf("LogSyncs after a write = %+v, want more than %+v",
			after.LogSyncs, before.LogSyncs)
	}
	if after.LogBytes == 0 || after.FreeBytes <= 0 {
		t.Errorf("LogBytes = %d, FreeBytes = %d, want both positive",
			after.LogBytes, after.FreeBytes)
	}
	if _, stream, err := n.snapshots.Open(snapshotOf(t, n)); err != nil {
		t.Error(err)
	} else if err := stream.Close(); err != nil {
		t.Error(err)
	}
	if s := n.Stats(); s.Streams.Count != 1 || s.StreamBytes == 0 {
		t.Errorf("got %d snapshot streams totaling %d bytes, want 1 non-empty stream",
			s.Streams.Count, s.StreamBytes)
	}
}

// snapshotOf takes a snapshot and returns its name.
func snapshotOf(t *testing.T, n *Node) string {
	t.Helper()
	if _, err := n.TakeSnapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	return n.snapshots.Latest().Meta.ID
}
