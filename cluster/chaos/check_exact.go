package chaos

import (
	"cmp"
	"math"
	"slices"

	"github.com/consentd/consentd/consent"
)

// checkExact verifies every check result against the recorded events. A result must match the state
// at the response's revision, or a later state that the check could have observed, because a
// replica reads the revision before the record. That later state is bounded by Op.Upto, if known,
// and excludes writes that began after the response. Near caches report Upto, which usually leaves
// only one candidate state.
//
// For an epoch that ended with a restore, only the acknowledged writes are known, so subjects that
// may have other writes are skipped. PolicySubject is skipped too, because the order of two policy
// versions within one entry is no longer known.
func checkExact(h *History) error {
	v := &violations{checker: "exactness"}
	timelines := h.timelines()
	for i := range h.Ops {
		check := &h.Ops[i]
		if check.Kind != Check {
			continue
		}
		line := timelines[subjectEpoch{check.Revision.Epoch, check.Subject}]
		if line == nil || line.isUncertainFor(check) {
			continue
		}

		last := line.lastIndexFor(check)
		if !line.hadState(check.Allowed, check.Revision.Index, last) {
			v.fault("%s, but no state from that index up to %d gives this answer", check, last)
		}
	}
	return v.err()
}

// isUncertainFor reports whether check could have observed a write missing from the timeline.
func (t *timeline) isUncertainFor(check *Op) bool {
	return slices.ContainsFunc(t.uncertain, func(write *Op) bool {
		return write.Call <= check.Return
	})
}

// lastIndexFor returns the highest index that a check may have read.
func (t *timeline) lastIndexFor(check *Op) uint64 {
	if check.Upto != 0 {
		return check.Upto
	}

	last := check.Revision.Index
	for _, c := range t.changes {
		if c.write.Call <= check.Return {
			last = max(last, c.index)
		}
	}
	return last
}

// hadState reports whether the consent was in the given state at any log index in [first, last].
func (t *timeline) hadState(granted bool, first, last uint64) bool {
	// The loop examines the state before each change, so append a sentinel to cover the final
	// state.
	state := false
	for _, c := range append(slices.Clone(t.changes), change{index: math.MaxUint64}) {
		if state == granted && c.index > first {
			return true
		}
		if c.index > last {
			break
		}
		state = c.write.Kind == Grant
	}
	return false
}

// subjectEpoch is the map key for one subject's timeline in one epoch.
type subjectEpoch struct {
	epoch   uint64
	subject string
}

// timeline records how a subject's consent changed over time.
type timeline struct {
	changes   []change
	uncertain []*Op // writes that may be missing from changes
}

// change is a write that takes effect at a log index.
type change struct {
	index uint64
	dated consent.Time
	write *Op
}

// timelines returns the timeline of each subject in each epoch.
func (h *History) timelines() map[subjectEpoch]*timeline {
	all := map[subjectEpoch]*timeline{}
	for i := range h.Ops {
		all[subjectEpoch{h.Ops[i].Revision.Epoch, h.Ops[i].Subject}] = &timeline{}
	}

	// Only the final epoch's events are recorded, so reconstruct earlier epochs from the write
	// responses.
	finalEpoch := h.firstRecorded().Epoch
	writes := map[string]*Op{} // keyed by Op.Reference
	for i := range h.Ops {
		write := &h.Ops[i]
		if write.Kind == Check || write.Outcome == NotDone {
			continue
		}
		writes[write.Reference] = write

		for key, line := range all {
			if key.epoch != finalEpoch && key.subject == write.Subject {
				line.addByReply(write, key.epoch)
			}
		}
	}

	// Reconstruct the final epoch from the recorded events.
	for subject, events := range h.anyRecorded() {
		line := all[subjectEpoch{finalEpoch, subject}]
		for _, event := range events {
			if write := writes[event.Reference]; line != nil && write != nil {
				recorded := change{event.Revision.Index, event.Dated, write}
				line.changes = append(line.changes, recorded)
			}
		}
	}

	for key, line := range all {
		line.keepDecidingChanges(key.subject)
	}
	return all
}

// addByReply adds write to a past epoch's timeline at its acknowledged revision, or marks it as
// uncertain.
func (t *timeline) addByReply(write *Op, epoch uint64) {
	// A write that wasn't acknowledged in this epoch may still have been applied in it. Policy
	// writes are always uncertain, because responses don't reveal their order within an entry.
	isAcknowledgedHere := write.Outcome == Done && write.Revision.Epoch == epoch
	if isAcknowledgedHere && write.Subject != PolicySubject {
		t.changes = append(t.changes, change{write.Revision.Index, write.Stamp, write})
	} else {
		t.uncertain = append(t.uncertain, write)
	}
}

// keepDecidingChanges sorts the changes and keeps only the latest change at each index. On a tie, a
// withdrawal wins over a grant. For policy versions, the version recorded last wins.
func (t *timeline) keepDecidingChanges(subject string) {
	// Sort the winning change first within each index, because CompactFunc keeps the first
	// duplicate.
	slices.Reverse(t.changes)
	slices.SortStableFunc(t.changes, func(a, b change) int {
		order := cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(b.dated, a.dated))
		if subject == PolicySubject {
			return order
		}
		return cmp.Or(order, cmp.Compare(b.write.Kind, a.write.Kind))
	})
	t.changes = slices.CompactFunc(t.changes, func(a, b change) bool { return a.index == b.index })
}
