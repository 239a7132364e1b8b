package proposal

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/internal/api/writetrace"
	"github.com/hashicorp/raft"
)

// Progress records when recent log entries were stored and committed locally, for write tracing.
// Raft reports neither time. It is a ring buffer keyed by log index.
type Progress [4 * maxInflightEntries]struct {
	index             atomic.Uint64
	stored, committed atomic.Int64 // nanoseconds since 1970
}

// noteStored records the time at which an entry was written to the local disk.
func (p *Progress) noteStored(index uint64) {
	slot := &p[index%uint64(len(p))]
	slot.stored.Store(time.Now().UnixNano())
	slot.index.Store(index)
}

// NoteCommitted records that an entry has reached the state machine now. p may be nil.
func (p *Progress) NoteCommitted(index uint64) {
	if p != nil {
		p[index%uint64(len(p))].committed.Store(time.Now().UnixNano())
	}
}

// timesOf returns when an applied entry was stored and committed. ok is false if its slot was
// reused.
func (p *Progress) timesOf(index uint64) (stored, committed time.Time, ok bool) {
	slot := &p[index%uint64(len(p))]
	stored = time.Unix(0, slot.stored.Load())
	committed = time.Unix(0, slot.committed.Load())

	// If the slot is being reused, its index may still be the old one, because noteStored writes
	// the time first. Detect that by a store time later than the commit time.
	return stored, committed, slot.index.Load() == index && !committed.Before(stored)
}

// Watch wraps a Raft log so that p records when each entry is stored.
func (p *Progress) Watch(log *raftlog.Store) raftfix.Log {
	return timedLog{Store: log, progress: p}
}

// timedLog implements Progress.Watch.
type timedLog struct {
	*raftlog.Store
	progress *Progress
}

// StoreLogs implements raft.LogStore.
func (l timedLog) StoreLogs(entries []*raft.Log) error {
	err := l.Store.StoreLogs(entries)
	for _, entry := range entries {
		l.progress.noteStored(entry.Index)
	}
	return err
}

// batchTrace records the steps of a batch for its traced commands. It is empty for most batches.
type batchTrace struct {
	// recorders is deduplicated, because commands forwarded in one call share a recorder.
	recorders []*writetrace.Recorder
	submitted time.Time
}

// traceBatch begins the trace of a batch that is being submitted. Its first step is the time that
// each traced command has spent in the queue.
func traceBatch(batch []*Pending) (trace batchTrace) {
	for _, pending := range batch {
		if pending.steps == nil || slices.Contains(trace.recorders, pending.steps) {
			continue
		}

		if trace.submitted.IsZero() {
			trace.submitted = time.Now()
		}
		pending.steps.Add(writetrace.Queue, pending.queued, trace.submitted)
		trace.recorders = append(trace.recorders, pending.steps)
	}
	return trace
}

func (t *batchTrace) isTraced() bool { return len(t.recorders) > 0 }

// addEntry records the steps of the batch's log entry, which has just been applied.
func (t *batchTrace) addEntry(progress *Progress, index uint64) {
	applied := time.Now()
	stored, committed, ok := progress.timesOf(index)
	if !ok {
		return
	}

	t.add(writetrace.SyncLog, t.submitted, stored)
	t.add(writetrace.Replicate, stored, committed)
	t.add(writetrace.Apply, committed, applied)
}

// addForward records the batch's call to the leader, which has just ended, and the steps that the
// leader has reported.
func (t *batchTrace) addForward(leaderSteps *writetrace.Recorder) {
	t.add(writetrace.Forward, t.submitted, time.Now())
	for _, step := range leaderSteps.List() {
		t.add(step.Name, step.Began, step.Ended)
	}
}

func (t *batchTrace) add(name string, began, ended time.Time) {
	for _, recorder := range t.recorders {
		recorder.Add(name, began, ended)
	}
}
