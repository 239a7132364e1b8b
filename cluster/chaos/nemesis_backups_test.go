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

	"github.com/consentd/consentd/internal/test/testexec"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/uuid"

	"github.com/consentd/consentd/consent"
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

// pastTheLog is more entries than remain in the log after a snapshot, if no bytes are retained
// (raftlog.MinTrailing).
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

// killInstalling also keeps a replica down for so long. It kills the replica again as soon as that
// has received a snapshot, and restarts it.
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
// than two replicas run.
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

// killPastLog kills a replica, and writes more entries on the others than these keep in their logs.
// The function that it returns waits for these writes, and reports whether the logs were truncated.
func (r *run) killPastLog(target *replica) (cut func() bool) {
	target.kill()
	flooded := make(chan uint64, 1)
	through := r.running()
	go func() { flooded <- flood(through, pastTheLog) }()
	return func() bool {
		if entries := <-flooded; entries < pastTheLog {
			r.t.Logf("%s was away for %d entries only", target.id, entries)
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

// flood writes entries about subjects that the load doesn't check, and returns how many it has
// written. On a busy machine they take a while. It gives up if there are none for some seconds,
// because another fault may have left no majority.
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
	id, err := uuid.NewV7()
	if err != nil {
		return 0, err
	}
	reply, err := r.Write(ctx, Write{
		Kind: Withdraw, Subject: subject, Reference: "noise", RequestID: consent.RequestID(id),
	})
	return reply.Revision.Index, err
}

// hasSnapshot reports whether a replica has received a snapshot from another one.
func (r *replica) hasSnapshot() bool {
	streams, err := filepath.Glob(filepath.Join(r.dir, "data", "snapshots", "*.state"))
	return err == nil && len(streams) > 0
}

// waitSnapshot waits until a replica has received a snapshot, and reports whether it has before the
// timeout.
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

// preparedEvents is how many events were written before the load began.
const preparedEvents = 1

// backupFile is a backup, and when it was made.
type backupFile struct {
	file         string
	began, ended time.Duration
	index        uint64
	epoch        uint64
	events       int // number of events that the load has written
}

// backUp makes a backup through a random replica, and verifies it.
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
		r.unexpected.add(fmt.Errorf("a backup that was made can't be read: %w", err))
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

// checkTimes checks for each write whether the backup has to contain it, or mustn't.
func (b *backupFile) checkTimes(h *History) error {
	v := &violations{checker: "backup"}
	for i := range h.Ops {
		o := &h.Ops[i]
		switch {
		case o.Kind == Check || o.Outcome != Done || o.Revision.Epoch != b.epoch:
		case o.Return < b.began && o.Revision.Index > b.index:
			v.fault(
				"%s was acknowledged before a backup was begun at %.6fs, which only reaches to %d",
				o, b.began.Seconds(), b.index,
			)
		case o.Call > b.ended && o.Revision.Index <= b.index:
			v.fault(
				"%s was written after a backup was whole at %.6fs, which reaches to %d", o,
				b.ended.Seconds(), b.index,
			)
		}
	}
	return v.err()
}

// checkEvents checks the number of events in the backup, if these are still distinguishable from
// newer ones.
func (b *backupFile) checkEvents(h *History, recorded map[string][]Event) error {
	index, last := b.index, Never // of the events in the backup
	switch {
	case b.epoch == h.firstRecorded().Epoch:
	case h.Restore != nil && h.Restore.Began == b.began:
		// Withdrawals during the restore may share the log entry of its last step.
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
		return fmt.Errorf(
			"backup: that at index %d holds %d events, and %d were recorded up to there", b.index,
			b.events, count,
		)
	}
	return nil
}

// tryBinary runs a command of the binary, and returns its error.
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

// restore makes a backup, and restores it under load when the fault ends. It does so once a run.
//
// Beside the last release, it waits for the end of the other faults. Until then replicas may
// settle, and the checkers couldn't tell the events of the backup from later ones.
func (r *run) restore(d *rand.Rand) func() {
	if r.maySettle {
		r.restoreFault = r.step
		r.postponedRestore = d
		return nil
	}
	return r.beginRestore(d)
}

// restorePostponed makes and restores a backup if that had to wait until the replicas have settled.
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

// beginRestore makes a backup, and returns the function that restores it, or nil.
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

// restoreBackup restores a backup. If the command fails, resolveRestore finds out whether the
// restore happened. The checkers expect the backup's state without the denials that followed it.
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
