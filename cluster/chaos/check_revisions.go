package chaos

import (
	"cmp"
	"slices"
	"time"
)

// checkRevisions verifies these invariants for all responses, in O(n log n):
//
//   - A write's revision is greater than any revision returned before the write began, so only
//     concurrent writes can share a revision.
//   - Timestamps increase with revisions, and each log entry has one timestamp. If clocks are
//     skewed, each timestamp is within History.Skew of the write's call.
//   - A fully consistent check returns a revision no older than any returned before it began. An
//     at_least check returns a revision no older than the requested one.
//   - The data age that a check reports is below the staleness bound. The check's revision includes
//     every write acknowledged before the time that this age implies.
//   - Sequential checks on one replica never return decreasing revisions.
//
// Log indexes keep increasing after a restore, so the invariants still hold, with one exception:
// all restored events share one index and keep their original timestamps. checkRestore verifies the
// epochs.
func checkRevisions(h *History) error {
	v := &violations{checker: "revisions"}
	var answered, checks, writes []*Op
	for i := range h.Ops {
		op := &h.Ops[i]
		if !op.answered() {
			continue
		}
		answered = append(answered, op)
		if op.Kind == Check {
			checks = append(checks, op)
		} else {
			writes = append(writes, op)
		}
	}

	h.checkStamps(v, writes)
	checkOrderOfReplies(v, answered)
	h.checkFreshness(v, checks, writes)
	checkMonotonicChecks(v, checks)
	return v.err()
}

// checkStamps verifies the timestamps of acknowledged writes.
func (h *History) checkStamps(v *violations, writes []*Op) {
	// A restore or state transfer changes a write's log index, but preserves its timestamp.
	restored := h.firstRecorded().Index
	mayBeMoved := h.writesAcrossSettling()
	stamped := slices.DeleteFunc(slices.Clone(writes), func(op *Op) bool {
		isFromBackup := h.Restore != nil && !h.Restore.before(op) && op.Revision.Index == restored
		return isFromBackup || mayBeMoved[op]
	})
	slices.SortFunc(stamped, func(a, b *Op) int {
		return cmp.Compare(a.Revision.Index, b.Revision.Index)
	})

	for i, op := range stamped {
		stampedAt := op.Stamp.Std().Sub(h.Began.Std())
		isOutsideCall := stampedAt < op.Call-h.Skew || stampedAt > op.Return+h.Skew
		switch {
		case h.Skew > 0 && isOutsideCall:
			v.fault("%s is stamped %s, outside the allowed clock skew of %s", op, op.Stamp,
				h.Skew)
		case h.Skew == 0 && i > 0:
			before := stamped[i-1]
			byStamp := cmp.Compare(before.Stamp, op.Stamp)
			byIndex := cmp.Compare(before.Revision.Index, op.Revision.Index)
			if byStamp != byIndex {
				v.fault("%s is stamped %s, and %s is stamped %s, want timestamps in revision order",
					before, before.Stamp, op, op.Stamp)
			}
		}
	}
}

// checkOrderOfReplies verifies that writes return a higher revision than all earlier responses, and
// that fully consistent checks never return a lower one.
func checkOrderOfReplies(v *violations, answered []*Op) {
	withNewestReply(answered, answered, callTime, func(op, newest *Op) {
		switch {
		case op.Kind != Check && op.Revision.Index <= newest.Revision.Index:
			v.fault("%s doesn't have a higher revision than an earlier response: %s", op, newest)
		case op.Kind == Check && op.Level == Full && op.Revision.Index < newest.Revision.Index:
			v.fault("%s has a lower revision than an earlier response: %s", op, newest)
		}
	})
}

// checkFreshness verifies that each check's data is as fresh as requested and as reported.
func (h *History) checkFreshness(v *violations, checks, writes []*Op) {
	for _, check := range checks {
		if check.Age < 0 || check.Age >= h.Bound {
			v.fault("%s: data is older than %s", check, h.Bound)
		}
		if check.Level == AtLeast && check.Revision.Index < check.Asked.Index {
			v.fault("%s is below the requested revision %d", check, check.Asked.Index)
		}
	}

	provenAt := func(check *Op) time.Duration { return check.Call - check.Age }
	withNewestReply(checks, writes, provenAt, func(check, write *Op) {
		if check.Revision.Index < write.Revision.Index {
			v.fault("%s lacks a write acknowledged before its data was proven fresh: %s",
				check, write)
		}
	})
}

// checkMonotonicChecks verifies monotonic reads: sequential checks on one replica must never return
// decreasing revisions.
func checkMonotonicChecks(v *violations, checks []*Op) {
	byReplica := map[string][]*Op{}
	for _, check := range checks {
		byReplica[check.Replica] = append(byReplica[check.Replica], check)
	}

	for _, ofReplica := range byReplica {
		withNewestReply(ofReplica, ofReplica, callTime, func(check, newest *Op) {
			if check.Revision.Index < newest.Revision.Index {
				v.fault("%s has a lower revision than the earlier %s", check, newest)
			}
		})
	}
}

func callTime(op *Op) time.Duration { return op.Call }

// withNewestReply invokes compare(call, newest) for each call, where newest has the highest
// revision of all responses returned before timeOf(call). It skips calls that no response precedes.
func withNewestReply(
	calls, replies []*Op, timeOf func(*Op) time.Duration, compare func(o, newest *Op),
) {
	calls, replies = slices.Clone(calls), slices.Clone(replies)
	slices.SortFunc(calls, func(a, b *Op) int { return cmp.Compare(timeOf(a), timeOf(b)) })
	slices.SortFunc(replies, func(a, b *Op) int { return cmp.Compare(a.Return, b.Return) })

	var newest *Op
	for _, o := range calls {
		for len(replies) > 0 && replies[0].Return < timeOf(o) {
			if newest == nil || replies[0].Revision.Index > newest.Revision.Index {
				newest = replies[0]
			}
			replies = replies[1:]
		}
		if newest != nil {
			compare(o, newest)
		}
	}
}
