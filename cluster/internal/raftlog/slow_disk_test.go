package raftlog

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"
)

// gate blocks the first goroutine that passes it once it is armed, until the test opens it.
type gate struct {
	armed   atomic.Bool
	reached chan struct{}
	opened  chan struct{}
	once    sync.Once
}

func newGate() *gate { return &gate{reached: make(chan struct{}), opened: make(chan struct{})} }

func (g *gate) pass() {
	if g.armed.CompareAndSwap(true, false) {
		close(g.reached)
		<-g.opened
	}
}

func (g *gate) open() { g.once.Do(func() { close(g.opened) }) }

// block starts f, and returns once a goroutine waits at the gate.
func (g *gate) block(t *testing.T, f func() error) (done <-chan error) {
	t.Helper()
	t.Cleanup(g.open) // Otherwise Close would hang after a failure.
	g.armed.Store(true)

	done = start(f)
	await(t, "the call to reach the gate", g.reached)
	return done
}

func start(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return done
}

// await receives from a channel. The timeout only ends a test that has failed: testing/synctest
// can't detect a goroutine that waits for a mutex.
func await[T any](t *testing.T, what string, c <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-c:
	case <-time.After(30 * time.Second):
		t.Fatalf("timed out waiting for %s", what)
	}
	return value
}

func awaitSuccess(t *testing.T, call string, done <-chan error) {
	t.Helper()
	if err := await(t, call, done); err != nil {
		t.Fatalf("%s = %v, want nil", call, err)
	}
}

func isWALSync(op errorfs.Op) bool {
	_, isWAL := walNumber(op.Path)
	return isWAL && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData)
}

func isTableRead(op errorfs.Op) bool {
	return strings.HasSuffix(op.Path, ".sst") && op.Kind == errorfs.OpFileReadAt
}

// openSlowLog returns a log with the applied entries 1 to 10 in a table, and the term 5 in the
// memtable. The matching disk operations pass the gate.
func openSlowLog(t *testing.T, matches func(errorfs.Op) bool) (*Store, *gate) {
	t.Helper()
	disk := newGate()
	s := openTestLog(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if matches(op) {
			disk.pass()
		}
		return nil
	})))
	s.options.Applied = func() uint64 { return 10 }

	for index := uint64(1); index <= 10; index++ {
		if err := s.StoreLog(&raft.Log{Index: index}); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(s.Flush(), s.SetUint64(CurrentTermKey, 5)); err != nil {
		t.Fatal(err)
	}
	return s, disk
}

// wantReadsToReturn makes the reads of a freshness proof, a heartbeat and a member's report.
func wantReadsToReturn(t *testing.T, s *Store, wantLast uint64) {
	t.Helper()
	awaitSuccess(t, "reads during disk I/O", start(func() error {
		term, err := s.GetUint64(CurrentTermKey)
		if err != nil || term < 5 {
			return errors.Join(err, fmt.Errorf("GetUint64(term) = %d, want at least 5", term))
		}
		s.RunInTerm(term, func() bool { return true })
		s.SyncTime()

		if _, last := s.Bounds(); last != wantLast {
			return fmt.Errorf("last index = %d, want %d", last, wantLast)
		}
		return s.GetLog(7, new(raft.Log))
	}))
}

// Each write blocks in its sync, and another write queues behind it. The bounds must not include an
// entry before it is synced.
func TestReadsDuringSync(t *testing.T) {
	writes := map[string]func(*Store) error{
		"SaveApplied":   (*Store).SaveApplied,
		"StoreLog":      func(s *Store) error { return s.StoreLog(&raft.Log{Index: 11}) },
		"delete prefix": func(s *Store) error { return s.DeleteRange(1, 3) },
		"delete suffix": func(s *Store) error { return s.DeleteRange(9, 10) },
		"Reclaim":       func(s *Store) error { return s.Reclaim(4) },
		"term":          func(s *Store) error { return s.SetUint64(CurrentTermKey, 6) },
		"vote":          func(s *Store) error { return s.Set([]byte("vote"), []byte("n2")) },
	}
	for name, write := range writes {
		t.Run(name, func(t *testing.T) {
			s, disk := openSlowLog(t, isWALSync)
			blocked := disk.block(t, func() error { return write(s) })
			queued := start(func() error { return s.Discard(1, 1) })

			wantReadsToReturn(t, s, 10)

			disk.open()
			awaitSuccess(t, name, blocked)
			awaitSuccess(t, "Discard(1, 1)", queued)
		})
	}
}

// StoreLogs updates the bounds after its sync, when the next sync may have begun. If the update
// waited for that sync with a sync.RWMutex, all reads would queue behind the update.
func TestBoundsAdvanceDuringSync(t *testing.T) {
	s, disk := openSlowLog(t, isWALSync)
	afterSync := newGate()
	s.SetBeforeAck(func() error {
		afterSync.pass()
		return nil
	})
	stored := afterSync.block(t, func() error { return s.StoreLog(&raft.Log{Index: 11}) })
	saved := disk.block(t, s.SaveApplied)

	afterSync.open()
	awaitSuccess(t, "StoreLog(11) during the sync of SaveApplied", stored)
	wantReadsToReturn(t, s, 11)

	disk.open()
	awaitSuccess(t, "SaveApplied()", saved)
}

// Discard reads the new bounds from the tables. That must neither block reads, nor overwrite the
// result of a later StoreLogs.
func TestReadsWhileBoundsLoad(t *testing.T) {
	s, disk := openSlowLog(t, isTableRead)
	discarded := disk.block(t, func() error { return s.Discard(1, 3) })
	wantReadsToReturn(t, s, 10)

	stored := start(func() error { return s.StoreLog(&raft.Log{Index: 11}) })
	disk.open()
	awaitSuccess(t, "Discard(1, 3)", discarded)
	awaitSuccess(t, "StoreLog(11)", stored)
	wantBounds(t, s, 4, 11)
}

// Raft truncates the log on one goroutine while it appends on another. Only StoreLogs may raise the
// last index, because the iterator of a truncation can see an entry before its sync.
func TestTruncationDuringAppends(t *testing.T) {
	s := openTestLog(t, vfs.NewMem())
	var synced atomic.Uint64
	s.SetBeforeAck(func() error {
		if _, last := s.Bounds(); last != synced.Load() {
			return fmt.Errorf("last index before the update = %d, want %d", last, synced.Load())
		}
		synced.Add(1)
		return nil
	})

	const entries = 300
	var isDone atomic.Bool
	truncated := start(func() (err error) {
		for err == nil && !isDone.Load() {
			if first, last := s.Bounds(); first < last {
				err = s.Discard(first, first)
			}
			runtime.Gosched()
		}
		return err
	})

	for index := uint64(1); index <= entries && !t.Failed(); index++ {
		if err := s.StoreLog(&raft.Log{Index: index}); err != nil {
			t.Errorf("StoreLog(%d) = %v, want nil", index, err)
		}
	}
	isDone.Store(true)
	awaitSuccess(t, "Discard()", truncated)

	if err := s.Verify(0, func(*raft.Log) error { return nil }); err != nil {
		t.Errorf("Verify() = %v, want nil", err)
	}
}
