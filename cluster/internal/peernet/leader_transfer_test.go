package peernet

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/hashicorp/raft"
)

// stallingLog is an in-memory log store whose writes can be stalled.
type stallingLog struct {
	*raftlog.Store
	stalled atomic.Pointer[chan struct{}] // closed when the stall ends
	writes  atomic.Int64                  // number of StoreLogs calls
}

func openStallingLog(t *testing.T) *stallingLog {
	t.Helper()
	s, err := raftlog.Open(raftlog.Options{
		FS: vfs.NewMem(), Dir: "log", Logger: logs.Pebble{Log: slog.New(slog.DiscardHandler)},
		OnDamage: func(err error) { t.Error(err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return &stallingLog{Store: s}
}

func (s *stallingLog) stall() (goOn func()) {
	stalled := make(chan struct{})
	s.stalled.Store(&stalled)
	return func() { s.stalled.Store(nil); close(stalled) }
}

// StoreLogs implements raft.LogStore.
func (s *stallingLog) StoreLogs(logs []*raft.Log) error {
	if stalled := s.stalled.Load(); stalled != nil {
		<-*stalled
	}
	s.writes.Add(1)
	return s.Store.StoreLogs(logs)
}

// TestTransferOverMux is like TestTransferToAStalledVoter, but uses real connections, on which
// Raft pipelines its requests.
func TestTransferOverMux(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	wires := map[string]*Mux{}
	for _, id := range []string{"a", "b", "c"} {
		wires[id] = openMuxAs(t, id, Options{})
	}
	rafts := openMuxRafts(t, wires)
	for i := range 10 {
		apply(t, rafts, i)
	}
	var successor muxRaft
	leader := waitLeader(t, rafts)
	var from muxRaft
	for _, r := range rafts {
		if r.Raft == leader {
			from = r
		} else {
			successor = r
		}
	}
	address := wires[successor.id].Address()
	goOn := successor.logs.stall()
	for i := range 5 {
		if err := from.transfer.Apply(
			fmt.Appendf(nil, "%d that the heir lacks", i),
		).Error(); err != nil {
			t.Fatalf("Apply() after %d failed transfers = %v, want nil", i, err)
		}
		if err := from.transfer.To(successor.id, address); err == nil {
			t.Fatal("transfer.To(stalled voter) succeeded, want an error")
		}
	}
	if !from.network.Unresponsive(successor.id, 0) {
		t.Error("Unresponsive(stalled voter) = false, want true")
	}
	goOn()
	testwait.For(t, "the transfer target to lead", func() bool {
		for _, r := range rafts { // the leader may have changed
			if r.id != successor.id && r.State() == raft.Leader {
				_ = r.transfer.To(successor.id, address) // retried on the next poll
			}
		}
		return successor.State() == raft.Leader
	})
	apply(t, rafts, 100)
}
