package chaos

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"time"
	"uuid"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testexec"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

var errNoneRunning = errors.New("nobody runs")

func (r *run) snapshot(*rand.Rand) func() {
	if r.takeSnapshots() {
		r.countEffect()
	}
	return nil
}

// takeSnapshots makes all running replicas take a snapshot and truncate their logs. It reports
// whether any has done so.
func (r *run) takeSnapshots() (taken bool) {
	for _, o := range r.running() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		_, err := o.members.TakeSnapshot(ctx, &consentv1.TakeSnapshotRequest{})
		cancel()
		taken = taken || err == nil
	}
	return taken
}

// pastTheLog exceeds the number of log entries kept after a snapshot when size-based retention is
// off (raftlog.MinTrailing).
const pastTheLog = 300

// outlastLog keeps a replica down until the others have truncated the entries that it needs, so
// that it has to receive a snapshot.
func (r *run) outlastLog(d *rand.Rand) func() {
	target := r.anyButLeader(d)
	if target == nil {
		return nil
	}
	cut := r.killPastLog(target)
	return func() {
		if cut() {
			r.lagging = append(r.lagging, target)
		}
		r.restart([]*replica{target})
	}
}

// killInstalling is like outlastLog, but also kills and restarts the replica as soon as it receives
// a snapshot.
func (r *run) killInstalling(d *rand.Rand) func() {
	target := r.anyButLeader(d)
	if target == nil || target.hasSnapshot() {
		return nil
	}
	cut := r.killPastLog(target)
	return func() {
		behind := cut()
		r.restart([]*replica{target})
		if behind && target.waitSnapshot(3*time.Second) {
			target.kill()
			r.countEffect()
			target.start()
		}
	}
}

// anyButLeader returns a random follower or learner. It returns nil if there is none, or if fewer
// than two replicas are running.
func (r *run) anyButLeader(d *rand.Rand) *replica {
	target := r.anyFollower(d)
	if learners := r.learners(); len(learners) > 0 && d.IntN(2) == 0 {
		target = learners[0]
	}
	if len(r.running()) < 2 {
		return nil
	}
	return target
}

// killPastLog kills target and writes more entries than the other replicas retain in their logs.
// The returned function waits for the writes and reports whether the logs were truncated.
func (r *run) killPastLog(target *replica) (cut func() bool) {
	target.kill()
	flooded := make(chan uint64, 1)
	through := r.running()
	go func() { flooded <- flood(through, pastTheLog) }()
	return func() bool {
		if entries := <-flooded; entries < pastTheLog {
			r.t.Logf("%s missed only %d entries while it was down", target.id, entries)
			return false
		}
		return r.takeSnapshots()
	}
}

// noiseSubjects returns the subjects that flood uses.
func noiseSubjects() (subjects []string) {
	for i := range 8 {
		subjects = append(subjects, fmt.Sprintf("noise-%d", i))
	}
	return subjects
}

// flood writes entries for subjects that the workload doesn't check, and returns the number
// written. This can be slow on a loaded machine. It gives up after five seconds without progress,
// because another fault may have caused a loss of quorum.
func flood(through []*replica, entries uint64) (written uint64) {
	var writing sync.WaitGroup
	defer writing.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	indexes := make(chan uint64)
	for i, subject := range noiseSubjects() {
		o := through[i%len(through)]
		writing.Go(func() {
			for ctx.Err() == nil {
				index, err := o.writeNoise(ctx, subject)
				if err != nil {
					<-time.After(10 * time.Millisecond) // the replica may be down
					continue
				}
				select {
				case indexes <- index:
				case <-ctx.Done():
				}
			}
		})
	}
	for first := uint64(0); written < entries; {
		select {
		case index := <-indexes:
			first = cmp.Or(first, index)
			written = max(written, index-min(index, first))
		case <-time.After(5 * time.Second):
			return written
		case <-ctx.Done():
			return written
		}
	}
	return written
}

func (r *replica) writeNoise(ctx context.Context, subject string) (index uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	id := uuid.NewV7()
	reply, err := r.Write(ctx, Write{
		Kind: Withdraw, Subject: subject, Reference: "noise", RequestID: backend.RequestID(id),
	})
	return reply.Revision.Index, err
}

// hasSnapshot reports whether the replica has received a snapshot from a peer.
func (r *replica) hasSnapshot() bool {
	streams, err := filepath.Glob(filepath.Join(r.dir, "data", "snapshots", "*.state"))
	return err == nil && len(streams) > 0
}

// waitSnapshot waits for the replica to receive a snapshot. It returns false on timeout.
func (r *replica) waitSnapshot(timeout time.Duration) bool {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for expired := time.After(timeout); !r.hasSnapshot(); {
		select {
		case <-tick.C:
		case <-expired:
			return false
		}
	}
	return true
}

// preparedEvents is the number of events written before the workload starts.
const preparedEvents = 1

// backupFile describes a backup and when it was taken.
type backupFile struct {
	file         string
	began, ended time.Duration
	index        uint64
	epoch        uint64
	events       int // number of events written by the workload
}

// backUp takes a backup through a random replica and verifies it.
func (r *run) backUp(d *rand.Rand) (*backupFile, error) {
	running := r.running()
	if len(running) == 0 {
		return nil, errNoneRunning
	}
	r.backupCount++
	c := &backupFile{
		file:  filepath.Join(r.dir, fmt.Sprintf("%d.backup", r.backupCount)),
		began: r.load.Recorder.Now(),
	}
	if _, err := tryBinary(
		"cluster", "backup", c.file, "--addr", running[d.IntN(len(running))].api, "--timeout", "3s",
	); err != nil {
		return nil, err
	}
	c.ended = r.load.Recorder.Now()
	text, err := tryBinary("cluster", "inspect", c.file, "-o", "json")
	if err != nil {
		r.unexpected.add(fmt.Errorf("failed to inspect a completed backup: %w", err))
		return nil, err
	}
	var info struct {
		Index  uint64
		Epoch  string
		Events int
	}
	if err := json.Unmarshal(text, &info); err != nil {
		return nil, err
	}
	c.index, c.events = info.Index, info.Events-preparedEvents
	c.epoch, err = strconv.ParseUint(info.Epoch, 16, 64)
	return c, err
}

// checkTimes verifies that the backup includes all writes acknowledged before it started, and no
// writes issued after it finished.
func (b *backupFile) checkTimes(h *History) error {
	v := &violations{checker: "backup"}
	for i := range h.Ops {
		o := &h.Ops[i]
		switch {
		case o.Kind == Check || o.Outcome != Done || o.Revision.Epoch != b.epoch:
		case o.Return < b.began && o.Revision.Index > b.index:
			v.fault(
				"%s was acknowledged before a backup began at %.6fs, but the backup ends at %d",
				o, b.began.Seconds(), b.index,
			)
		case o.Call > b.ended && o.Revision.Index <= b.index:
			v.fault(
				"%s was written after a backup finished at %.6fs, but the backup ends at %d", o,
				b.ended.Seconds(), b.index,
			)
		}
	}
	return v.err()
}

// checkEvents verifies the backup's event count, provided that its events can still be
// distinguished from newer events.
func (b *backupFile) checkEvents(h *History, recorded map[string][]Event) error {
	index, last := b.index, Never // upper bounds for events in the backup
	switch {
	case b.epoch == h.firstRecorded().Epoch:
	case h.Restore != nil && h.Restore.Began == b.began:
		// Withdrawals concurrent with the restore may share a log entry with the restore's final
		// step.
		index, last = h.firstRecorded().Index, b.ended
	default:
		return nil
	}
	count := 0
	for subject, events := range recorded {
		for _, e := range events {
			if subject != PolicySubject && e.Revision.Index <= index &&
				e.Stamp.Std().Sub(h.Began.Std()) <= last {
				count++
			}
		}
	}
	if count != b.events {
		return fmt.Errorf("backup at index %d has %d events, want %d", b.index, b.events, count)
	}
	return nil
}

// tryBinary runs a consentd command and returns its output and error.
func tryBinary(args ...string) (stdout []byte, err error) {
	path, err := binary()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	out, err := testexec.CommandContext(ctx, path, args...).Output()
	var failed *exec.ExitError
	if errors.As(err, &failed) {
		err = fmt.Errorf("consentd %v: %w: %s", args, err, failed.Stderr)
	}
	return out, err
}

func (r *run) backup(d *rand.Rand) func() {
	if c, err := r.backUp(d); err == nil {
		r.backups = append(r.backups, c)
		r.countEffect()
	}
	return nil
}

// restore takes a backup and restores it under load when the fault ends, at most once per run.
//
// In a mixed-version cluster, the restore is deferred until the other faults end. Before then,
// replicas may still settle, and the checkers couldn't distinguish the backup's events from later
// events.
func (r *run) restore(d *rand.Rand) func() {
	if r.maySettle {
		r.restoreFault = r.step
		r.postponedRestore = d
		return nil
	}
	return r.beginRestore(d)
}

// restorePostponed runs a backup and restore that were deferred until the replicas settled, if any.
func (r *run) restorePostponed() {
	if r.postponedRestore == nil {
		return
	}

	r.step = r.restoreFault
	if end := r.beginRestore(r.postponedRestore); end != nil {
		r.waitCalls("calls after the backup")
		end()
	}
}

// beginRestore takes a backup and returns a function that restores it, or nil if the restore is
// skipped.
func (r *run) beginRestore(d *rand.Rand) func() {
	if r.restored != nil {
		return nil
	}
	c, err := r.backUp(d)
	if err != nil || c.events == 0 {
		return nil
	}
	r.backups = append(r.backups, c)
	r.restored, r.toRestore = &Restore{Began: c.began, Ended: c.ended, Return: Never}, c
	r.restoreDone, r.restoreFault = make(chan struct{}), r.step
	r.unexpected.epochMayChange.Store(true)
	return func() {
		running := r.running()
		r.restored.Call = r.load.Recorder.Now()
		go func() {
			defer close(r.restoreDone)
			if len(running) > 0 {
				r.restoreBackup(c, running[d.IntN(len(running))])
			}
		}()
	}
}

// restoreBackup restores a backup. If the command fails, resolveRestore determines whether the
// restore took effect. Later opt-outs are dropped, because the checkers expect exactly the backup's
// state.
func (r *run) restoreBackup(c *backupFile, at *replica) {
	text, err := tryBinary(
		"cluster", "restore", c.file, "--replace", "--drop-denials", "--addr", at.api, "-o", "json",
	)
	if err != nil {
		return
	}
	var result struct{ Revision string }
	if err := json.Unmarshal(text, &result); err != nil {
		r.unexpected.add(err)
		return
	}
	reply, err := revisionOf(result.Revision)
	if err != nil {
		r.unexpected.add(err)
		return
	}
	r.restored.Return, r.restored.Revision = r.load.Recorder.Now(), reply.Revision
}
