package raftfix

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/hashicorp/raft"
)

func TestLimitEntries(t *testing.T) {
	for _, tt := range []struct {
		sizes []int
		want  int
	}{
		{nil, 0},
		{[]int{raftlog.MaxAppendBytes / 2, raftlog.MaxAppendBytes / 2}, 1},
		{[]int{1, raftlog.MaxAppendBytes / 2, raftlog.MaxAppendBytes / 2}, 2},
		{[]int{raftlog.MaxAppendBytes + 1, 1}, 1}, // the first entry is always sent
		{[]int{1, 2, 3}, 3},
	} {
		var request raft.AppendEntriesRequest
		for _, size := range tt.sizes {
			request.Entries = append(request.Entries, &raft.Log{
				Data: make([]byte, size/2), Extensions: make([]byte, size-size/2),
			})
		}
		request.Term = 1
		if err := new(commitNotifier).recordRequest("b", "b", &request); err != nil {
			t.Fatal(err)
		}
		if len(request.Entries) != tt.want {
			t.Errorf("recordRequest(entry sizes %v) kept %d entries, want %d",
				tt.sizes, len(request.Entries), tt.want)
		}
	}
}

// hookedLog is a log that calls a function before each read.
type hookedLog struct {
	raft.LogStore
	beforeRead func(index uint64) error
}

func (l hookedLog) GetLog(index uint64, entry *raft.Log) error {
	if err := l.beforeRead(index); err != nil {
		return err
	}
	return l.LogStore.GetLog(index, entry)
}

// TestExtendEntries resizes term 2 requests that start at index 2.
func TestExtendEntries(t *testing.T) {
	const (
		stored  = 200
		full    = MaxAppendEntries
		fitting = 100 // medium-sized entries that fit in an extended request
		trouble = 150 // reading this index triggers the hook
	)
	medium := maxExtendedBytes/fitting - raftlog.EntryBytes(new(raft.Log))

	for _, test := range []struct {
		name        string
		size        int // payload bytes per entry
		given, want int // entries in the request
		happens     func(*scriptedRaft) error
	}{
		{name: "to the end of the log", given: full, want: stored},
		{name: "a request that isn't full", given: full - 1, want: full - 1},
		{name: "to the limit of bytes", size: medium, given: full, want: fitting},
		{name: "a request above that limit", size: 2 * medium, given: full, want: full},
		{
			name: "to a missing entry", given: full, want: trouble - 2,
			happens: func(*scriptedRaft) error { return raft.ErrLogNotFound },
		},
		{
			name: "a later leader replaces entries", given: full, want: full,
			happens: func(p *scriptedRaft) error {
				p.append(3, trouble-1, 2, 0, slices.Repeat([]uint64{3}, stored)...)
				return nil
			},
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := openScripted(t, newMemLog(0))
			defer p.close()

			var entries []*raft.Log
			for i := range uint64(stored) {
				data := make([]byte, test.size)
				entries = append(entries, &raft.Log{Index: i + 2, Term: 2, Data: data})
			}
			request := &raft.AppendEntriesRequest{
				RPCHeader: rpcHeader("b"), Term: 2, PrevLogEntry: 1, PrevLogTerm: 1,
				Entries: entries,
			}
			p.deliver(request, nil)

			sizer := requestSizer{raft: new(raftRef)}
			sizer.raft.Store(p.Raft)
			sizer.logs = hookedLog{p.logs, func(index uint64) error {
				if index == trouble && test.happens != nil {
					return test.happens(p)
				}
				return nil
			}}

			request.Entries = slices.Clone(entries[:test.given])
			sizer.resize(request, maxExtendedBytes)
			isSame := func(a, b *raft.Log) bool { return a.Index == b.Index && a.Term == b.Term }
			if !slices.EqualFunc(request.Entries, entries[:test.want], isSame) {
				t.Errorf("%s: resize() produced %d entries, want the first %d log entries",
					test.name, len(request.Entries), test.want)
			}
		})
	}
}

// TestExtendedRequestIsResent drops the response to an extended request. The follower receives the
// entries again after it has applied them and truncated most of them.
func TestExtendedRequestIsResent(t *testing.T) {
	const first, second = 20 * MaxAppendEntries, 30 * MaxAppendEntries
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(0))
		defer p.close()

		p.append(2, 1, 1, first+1, slices.Repeat([]uint64{2}, first)...)
		if err := p.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}

		// The leader's commit index is beyond the last entry in the request.
		accepted := p.append(2, 1, 1, 2*second, slices.Repeat([]uint64{2}, second)...)
		if applied := len(p.fsm.Logs()); !accepted || applied != second {
			t.Errorf("append() = %t with %d entries applied, want true with %d",
				accepted, applied, second)
		}
	})
}

func TestDistantFollowerCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if fallsBehind(t, false) {
			t.Error("high-latency follower did not catch up")
		}
	})
}

// fallsBehind reports whether a follower with a 150ms round-trip time still lags by more than three
// round trips 3s after a 1s outage. The leader writes 3,000 entries/s throughout.
func fallsBehind(t *testing.T, plain bool) bool {
	t.Helper()
	const roundTrip, tick, perTick = 150 * time.Millisecond, 10 * time.Millisecond, 30

	m := startMemCluster(t, 3, testCommitTimeout, plain)
	defer m.close()
	leader, others := m.leader()
	distant := others[0]
	m.setDistance(distant, roundTrip)

	write := func(duration time.Duration) {
		for range duration / tick {
			for range perTick {
				leader.Apply(nil, 0)
			}
			time.Sleep(tick) // virtual time
		}
	}
	m.setStalled(true, distant)
	write(time.Second)
	m.setStalled(false, distant)
	write(3 * time.Second)

	if leader.State() != raft.Leader {
		t.Fatalf("leader.State() = %v, want Leader", leader.State())
	}
	return leader.LastIndex()-distant.LastIndex() > uint64(3*perTick*roundTrip/tick)
}

// TestFollowerOnSlowLinkCatchesUp throttles a fast link so that a maximum-size request can't be
// sent within the transport timeout.
func TestFollowerOnSlowLinkCatchesUp(t *testing.T) {
	for _, bandwidth := range []int{20 << 10, 250 << 10} {
		synctest.Test(t, func(t *testing.T) {
			m := startMemCluster(t, 3, testCommitTimeout, false)
			defer m.close()
			leader, others := m.leader()
			distant := others[0]
			m.setDistance(distant, 150*time.Millisecond)

			const backlog = 2 * maxExtendedBytes
			write := func() {
				for range backlog / 200 {
					leader.Apply(make([]byte, 200-raftlog.EntryBytes(new(raft.Log))), 0)
				}
			}
			write()
			time.Sleep(10 * time.Second) // virtual time

			m.mu.Lock()
			m.bandwidth = bandwidth
			m.mu.Unlock()
			write()
			time.Sleep(5*time.Second + 2*backlog*time.Second/time.Duration(bandwidth))
			if lag := leader.LastIndex() - distant.LastIndex(); lag > 0 {
				t.Errorf("follower lag at %d bytes/s = %d entries, want 0", bandwidth, lag)
			}
		})
	}
}
