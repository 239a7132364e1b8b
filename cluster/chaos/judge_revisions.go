package chaos

import (
	"cmp"
	"slices"
	"time"
)

// JudgeRevisions compares the revisions of all replies, in O(n log n):
//
//   - A write's revision is above every revision that was returned before the write began. So only
//     writes that overlap can share a revision.
//   - Stamps increase with revisions, and an entry has one stamp. Where clocks disagree, each stamp
//     is within the skew of the write's call.
//   - A fully consistent check's revision is at least every revision returned before the check
//     began, and an at_least check's revision is at least the required one.
//   - The age in a check's reply is below the staleness bound. It gives the time at which the data
//     was current, and the check's revision is at least that of every write acknowledged before.
//   - The revisions of a replica's replies never decrease, from one check to another that begins
//     after it.
//
// Indexes continue after a restore, so the rules hold across it, with one exception: all events of
// the backup have the same index and their old stamps. JudgeRestore checks the epochs.
func JudgeRevisions(h *History) error {
	v := &verdict{judge: "revisions"}
	var answered, checks, writes, stamped []*Op
	byReplica := map[string][]*Op{}
	restored := h.firstRecorded().Index
	mayBeMoved := h.writesAcrossSettling()
	for i := range h.Ops {
		o := &h.Ops[i]
		if !o.answered() {
			continue
		}
		answered = append(answered, o)
		if o.Kind == Check {
			checks, byReplica[o.Replica] = append(checks, o), append(byReplica[o.Replica], o)
			continue
		}
		writes = append(writes, o)

		isFromBackup := h.Restore != nil && !h.Restore.before(o) && o.Revision.Index == restored
		if !isFromBackup && !mayBeMoved[o] {
			stamped = append(stamped, o)
		}
	}
	slices.SortFunc(stamped, func(a, b *Op) int {
		return cmp.Compare(a.Revision.Index, b.Revision.Index)
	})
	for i, o := range stamped {
		since := o.Stamp.Std().Sub(h.Began.Std())
		switch {
		case h.Skew > 0 && (since < o.Call-h.Skew || since > o.Return+h.Skew):
			v.fault("%s is stamped %s, and most clocks are within %s of the callers'", o, o.Stamp,
				h.Skew)
		case h.Skew == 0 && i > 0:
			before := stamped[i-1]
			if cmp.Compare(before.Stamp, o.Stamp) !=
				cmp.Compare(before.Revision.Index, o.Revision.Index) {
				v.fault("%s is stamped %s, and %s is stamped %s", before, before.Stamp, o, o.Stamp)
			}
		}
	}
	called := func(o *Op) time.Duration { return o.Call }
	withNewestReply(answered, answered, called, func(o, newest *Op) {
		switch {
		case o.Kind != Check && o.Revision.Index <= newest.Revision.Index:
			v.fault("%s isn't above a revision seen before: %s", o, newest)
		case o.Kind == Check && o.Level == Full && o.Revision.Index < newest.Revision.Index:
			v.fault("%s is below a revision seen before: %s", o, newest)
		}
	})
	for _, o := range checks {
		if o.Age < 0 || o.Age >= h.Bound {
			v.fault("%s: its data is older than %s", o, h.Bound)
		}
		if o.Level == AtLeast && o.Revision.Index < o.Asked.Index {
			v.fault("%s is below the revision asked for, %d", o, o.Asked.Index)
		}
	}
	proven := func(o *Op) time.Duration { return o.Call - o.Age }
	withNewestReply(checks, writes, proven, func(o, newest *Op) {
		if o.Revision.Index < newest.Revision.Index {
			v.fault("%s lacks a write acknowledged before its data was proven new: %s", o, newest)
		}
	})
	for _, checks := range byReplica {
		withNewestReply(checks, checks, called, func(o, newest *Op) {
			if o.Revision.Index < newest.Revision.Index {
				v.fault("%s goes backward behind %s", o, newest)
			}
		})
	}
	return v.err()
}

// withNewestReply calls judge with each call, and with the newest of the replies that were returned
// before a time of that call.
func withNewestReply(
	calls, replies []*Op, timeOf func(*Op) time.Duration, judge func(o, newest *Op),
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
			judge(o, newest)
		}
	}
}
