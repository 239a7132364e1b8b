package chaos

import (
	"cmp"
	"math"
	"time"

	"github.com/consentd/consentd/consent"
)

// Restore describes a backup and restore under load. Writes acknowledged after the backup are lost,
// as intended. The restore divides a history into two eras with different epochs.
type Restore struct {
	// Began and Ended are the start and end of the backup, relative to the start of the history.
	Began, Ended time.Duration
	// Call and Return are when the restore was requested and acknowledged. Return is Never if the
	// restore happened without an acknowledgement.
	Call, Return time.Duration
	// Revision holds the new epoch and, if the restore was acknowledged, its index.
	Revision consent.Revision
}

// Never is the value of Restore.Return for a restore that was never acknowledged.
const Never = time.Duration(math.MaxInt64)

// before reports whether o's response came from the pre-restore state.
func (r *Restore) before(o *Op) bool { return r != nil && o.Revision.Epoch != r.Revision.Epoch }

// keeps reports whether o is a withdrawal made during the restore. Such withdrawals are also
// applied to the restored state, and may share a log entry with the last restore step.
func (r *Restore) keeps(o *Op) bool { return o.Kind == Withdraw && o.Return > r.Call }

// firstRecorded returns the lowest recorded revision. After a restore, all events from the backup
// share this revision.
func (h *History) firstRecorded() consent.Revision {
	first := consent.Revision{Index: math.MaxUint64}
	for _, events := range h.anyRecorded() {
		for _, e := range events {
			if e.Revision.Index < first.Index {
				first = e.Revision
			}
		}
	}
	return first
}

// anyRecorded returns an arbitrary replica's events. checkWrites verifies that all replicas agree.
func (h *History) anyRecorded() map[string][]Event {
	for _, recorded := range h.Recorded {
		return recorded
	}
	return nil
}

// eras splits the history at the restore, if any, for the per-subject checkers.
func (h *History) eras() []*History {
	switch {
	case h.Restore != nil:
		return []*History{h.eraBeforeRestore(), h.eraAfterRestore()}
	case h.MaySettle:
		return []*History{h.withoutUnrecorded()}
	default:
		return []*History{h}
	}
}

// eraBeforeRestore returns the operations that may have run against the pre-restore state. A write
// that was in flight during the restore may have been applied to both states, so it is included
// with an unknown outcome.
func (h *History) eraBeforeRestore() *History {
	era := &History{Bound: h.Bound}
	for _, op := range h.Ops {
		switch {
		case h.Restore.before(&op) && op.answered():
			era.Ops = append(era.Ops, op)
		case op.Kind != Check && op.Outcome != NotDone && op.Call <= h.Restore.Return:
			op.Outcome = Unknown
			era.Ops = append(era.Ops, op)
		}
	}
	return era
}

// eraAfterRestore returns the part of the history after the restore. Each subject's initial state
// is set by its last event in the backup.
func (h *History) eraAfterRestore() *History {
	restored := h.firstRecorded().Index
	byReference := map[string]Event{}
	lastInBackup := map[string]consent.Time{} // by subject
	for subject, events := range h.anyRecorded() {
		for _, event := range events {
			byReference[event.Reference] = event
			if event.Revision.Index == restored {
				lastInBackup[subject] = max(lastInBackup[subject], event.Dated)
			}
		}
	}

	era := &History{Bound: h.Bound}
	for _, op := range h.Ops {
		event, isRecorded := byReference[op.Reference]
		switch {
		case op.Kind == Check:
			if h.Restore.before(&op) {
				continue
			}
		case !isRecorded:
			// This write was never applied to the restored state.
			continue
		case event.Revision.Index == restored:
			// Keep only each subject's last event from the backup, which determines its initial
			// state.
			if event.Dated < lastInBackup[op.Subject] {
				continue
			}
			// Use negative times to order this write before every other operation.
			op.Outcome = Done
			op.Call, op.Return = -2, -1
		case op.Outcome != Done || h.Restore.before(&op):
			// The write was applied at an unknown time after the restore. If it was acknowledged
			// before the restore, a delayed duplicate of the request was executed again.
			op.Outcome = Unknown
		}
		era.Ops = append(era.Ops, op)
	}
	return era
}

// checkRestore verifies the responses before and after a restore. No response may show the restored
// state before the restore is requested. Once it is acknowledged, only checks may show the old
// state, and only within the staleness bound. If there was no restore, all responses must have the
// same epoch, unless History.MaySettle is set.
//
// A restore involves two log indexes: the one assigned to the backup's events, and a later one at
// which they become visible. The acknowledgement reports the latter, or a higher index if the
// restore's final step was retried.
func checkRestore(h *History) error {
	v := &violations{checker: "restore"}
	restored := h.firstRecorded().Index
	var firstOld *Op // the first response from before the restore
	for i := range h.Ops {
		op := &h.Ops[i]
		if !op.answered() {
			continue
		}

		if h.Restore != nil && !h.Restore.before(op) {
			h.Restore.checkNewReply(v, op, restored)
			continue
		}

		firstOld = cmp.Or(firstOld, op)
		if !h.MaySettle && op.Revision.Epoch != firstOld.Revision.Epoch {
			v.fault("%s has a different epoch than %s", op, firstOld)
		}
		if h.Restore != nil {
			h.Restore.checkOldReply(v, op, h.Bound)
		}
	}
	return v.err()
}

// checkNewReply verifies a response served from the restored state. The restored argument is the
// log index assigned to the backup's events.
func (r *Restore) checkNewReply(v *violations, op *Op, restored uint64) {
	switch {
	case op.Return < r.Call:
		v.fault("%s has the restored epoch, but the restore was only requested at %.6fs", op,
			r.Call.Seconds())
	case op.Kind == Check && op.Revision.Index < restored:
		v.fault("%s has the restored epoch, but precedes the restored events at index %d",
			op, restored)
	}
}

// checkOldReply checks a response served from the pre-restore state.
func (r *Restore) checkOldReply(v *violations, op *Op, bound time.Duration) {
	sharesLastStep := r.keeps(op) && op.Revision.Index == r.Revision.Index
	hasNewIndex := r.Return != Never && op.Revision.Index >= r.Revision.Index

	beganAfter := op.Call > r.Return
	claimsNewerData := op.Call-op.Age > r.Return || (op.Level == Full && beganAfter)

	switch {
	case hasNewIndex && !sharesLastStep:
		// The old epoch ends at the restore's acknowledged index. Only a withdrawal in that same
		// log entry may still return the old epoch.
		v.fault("%s has the old epoch, but follows the restore at index %d", op,
			r.Revision.Index)
	case op.Kind == Check && op.Call-bound > r.Return:
		v.fault("%s read the old state more than the staleness bound after the restore at %.6fs",
			op, r.Return.Seconds())
	case op.Kind == Check && claimsNewerData:
		v.fault("%s lacks a restore acknowledged before its data was proven fresh, at %.6fs", op,
			r.Return.Seconds())
	case op.Kind != Check && beganAfter:
		v.fault("%s was written to a state that was replaced at %.6fs", op, r.Return.Seconds())
	}
}
