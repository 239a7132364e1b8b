package chaos

import (
	"cmp"
	"math"
	"time"

	"github.com/consentd/consentd/consent"
)

// Restore is the restore of a backup under load. Writes that were acknowledged after the backup are
// lost, as intended. The restore divides a history into two eras with different epochs.
type Restore struct {
	// Began and Ended are when the backup began and was complete, since the history began.
	Began, Ended time.Duration
	// Call and Return are when the restore was requested and acknowledged. Return is Never if the
	// restore happened without an acknowledgement.
	Call, Return time.Duration
	// Revision has the new epoch, and the index of the acknowledgement if there was one.
	Revision consent.Revision
}

// Never is the time of an acknowledgement that never came.
const Never = time.Duration(math.MaxInt64)

// before reports whether a reply belongs to the era before the restore.
func (r *Restore) before(o *Op) bool { return r != nil && o.Revision.Epoch != r.Revision.Epoch }

// keeps reports whether a write is a withdrawal during the restore. Those are written to the
// restored state too, and may share the log entry of its last step.
func (r *Restore) keeps(o *Op) bool { return o.Kind == Withdraw && o.Return > r.Call }

// firstRecorded returns the lowest revision of the recorded events. After a restore, all events
// from the backup have it.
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

// anyRecorded returns the recorded events of one replica. JudgeWrites checks that all replicas have
// the same.
func (h *History) anyRecorded() map[string][]Event {
	for _, recorded := range h.Recorded {
		return recorded
	}
	return nil
}

// eras splits the history at the restore, for judges that check single subjects. Without a restore
// there is one era.
//
// A write that was acknowledged in the second era may also have been done in the first, without an
// acknowledgement. The second era begins with the last event of each subject in the backup. Writes
// of unknown outcome have been done there if they are recorded. These include writes that were
// acknowledged in the first era and aren't in the backup, if a late copy of the request was written
// again.
func (h *History) eras() []*History {
	if h.Restore == nil && h.MaySettle {
		return []*History{h.withoutUnrecorded()}
	}
	if h.Restore == nil {
		return []*History{h}
	}
	first, second := &History{Bound: h.Bound}, &History{Bound: h.Bound}
	for _, o := range h.Ops {
		switch {
		case h.Restore.before(&o) && o.answered():
			first.Ops = append(first.Ops, o)
		case o.Kind != Check && o.Outcome != NotDone && o.Call <= h.Restore.Return:
			o.Outcome = Unknown
			first.Ops = append(first.Ops, o)
		}
	}
	restored, recorded := h.firstRecorded().Index, map[string]Event{}
	last := map[string]consent.Time{} // each subject's last event in the backup
	for subject, events := range h.anyRecorded() {
		for _, e := range events {
			recorded[e.Reference] = e
			if e.Revision.Index == restored {
				last[subject] = max(last[subject], e.Dated)
			}
		}
	}
	for _, o := range h.Ops {
		e, isRecorded := recorded[o.Reference]
		switch {
		case o.Kind == Check:
			if h.Restore.before(&o) {
				continue
			}
		case !isRecorded:
			continue
		case e.Revision.Index == restored:
			if e.Dated < last[o.Subject] {
				continue
			}
			o.Outcome, o.Call, o.Return = Done, -2, -1
		case o.Outcome != Done || h.Restore.before(&o):
			o.Outcome = Unknown
		}
		second.Ops = append(second.Ops, o)
	}
	return []*History{first, second}
}

// JudgeRestore checks the replies before and after a restore. Once the restore is acknowledged,
// only checks within the staleness bound may return the old state. Before the restore was
// requested, no reply returns the new state. Without a restore, all replies have the same epoch,
// unless History.MaySettle is set.
//
// The restored state becomes visible at a later index than that of the events from the backup. The
// acknowledgement has that index, or a higher one if the last step was repeated.
func JudgeRestore(h *History) error {
	v := &verdict{judge: "restore"}
	var first *Op
	restored, r := h.firstRecorded().Index, h.Restore
	for i := range h.Ops {
		o := &h.Ops[i]
		if !o.answered() {
			continue
		}
		isOld := r.before(o)
		if !h.MaySettle && (r == nil || isOld) {
			first = cmp.Or(first, o)
			if o.Revision.Epoch != first.Revision.Epoch {
				v.fault("%s is of another epoch than %s", o, first)
			}
		}
		switch {
		case r == nil:
		case !isOld && o.Return < r.Call:
			v.fault("%s is of the restored state, and that was asked for at %.6fs", o,
				r.Call.Seconds())
		case !isOld && o.Kind == Check && o.Revision.Index < restored:
			v.fault("%s is of the restored state, and before it: its events stand at %d", o,
				restored)
		case isOld && r.Return != Never && o.Revision.Index >= r.Revision.Index &&
			(!r.keeps(o) || o.Revision.Index != r.Revision.Index):
			v.fault("%s is of the state before the restore, and behind it: that stands at %d", o,
				r.Revision.Index)
		case isOld && o.Kind == Check && o.Call-h.Bound > r.Return:
			v.fault("%s began later than the bound after another state was restored, at %.6fs", o,
				r.Return.Seconds())
		case isOld && o.Kind == Check &&
			(o.Call-o.Age > r.Return || o.Level == Full && o.Call > r.Return):
			v.fault("%s lacks a restore acknowledged before its data was proven new, at %.6fs", o,
				r.Return.Seconds())
		case isOld && o.Kind != Check && o.Call > r.Return:
			v.fault("%s was written to a state that was replaced at %.6fs", o, r.Return.Seconds())
		}
	}
	return v.err()
}
