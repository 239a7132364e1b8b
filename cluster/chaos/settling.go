package chaos

import (
	"cmp"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
)

// checkSettling verifies the epoch changes caused by state transfers. It does nothing unless
// h.MaySettle is set.
//
// After an upgrade, replicas converge through a state transfer, in which one of them replicates its
// state through the log. The transfer starts a new epoch, and moves all earlier events to the index
// at which it began. Unlike a restore, it loses no writes, so the other checkers treat the history
// as continuous.
//
// All replicas switch epochs at the same index, so all checks at an index must report the same
// epoch, and an epoch must not reappear after it has ended.
func checkSettling(h *History) error {
	if !h.MaySettle {
		return nil
	}

	checks := slices.DeleteFunc(slices.Clone(h.Ops), func(o Op) bool { return o.Kind != Check })
	slices.SortFunc(checks, func(a, b Op) int {
		return cmp.Compare(a.Revision.Index, b.Revision.Index)
	})

	v := &violations{checker: "settling"}
	hasEnded := map[uint64]bool{}
	for i := 1; i < len(checks); i++ {
		before, o := &checks[i-1], &checks[i]
		if o.Revision.Epoch == before.Revision.Epoch {
			continue
		}

		// It is a violation if an ended epoch reappears, or if one index has two epochs.
		if hasEnded[o.Revision.Epoch] || o.Revision.Index == before.Revision.Index {
			v.fault("the epoch of %s overlaps with the epoch of %s", o, before)
		}
		hasEnded[before.Revision.Epoch] = true
	}
	return v.err()
}

// finalRevision returns the revision that an acknowledged write's event should have at the end of
// the test. The argument named first is the lowest revision of any stored event: a state transfer
// (see checkSettling) moves all earlier events there. Withdrawals written during the last transfer
// change epoch but keep their index.
func (h *History) finalRevision(write *Op, first consent.Revision) consent.Revision {
	if !h.MaySettle || write.Revision.Epoch == first.Epoch {
		return write.Revision
	}
	return consent.Revision{Epoch: first.Epoch, Index: max(write.Revision.Index, first.Index)}
}

// writesAcrossSettling returns the acknowledged writes that may span a state transfer, because they
// began before any response showed their epoch. If such a write was first executed in an earlier
// epoch, its retry returns the original timestamp with a new index.
func (h *History) writesAcrossSettling() map[*Op]bool {
	if !h.MaySettle {
		return nil
	}

	firstReply := map[uint64]time.Duration{} // time of each epoch's first response
	for i := range h.Ops {
		o := &h.Ops[i]
		if earliest, isKnown := firstReply[o.Revision.Epoch]; !isKnown || o.Return < earliest {
			firstReply[o.Revision.Epoch] = o.Return
		}
	}

	across := map[*Op]bool{}
	for i := range h.Ops {
		o := &h.Ops[i]
		if o.Outcome == Done && o.Call <= firstReply[o.Revision.Epoch] {
			across[o] = true
		}
	}
	return across
}

// withoutUnrecorded returns the history without writes that had an unknown outcome and were never
// applied. A migration produces hundreds of these, and each can double checkLinear's search space.
func (h *History) withoutUnrecorded() *History {
	isRecorded := map[string]bool{} // keyed by Event.Reference
	for _, events := range h.anyRecorded() {
		for _, e := range events {
			isRecorded[e.Reference] = true
		}
	}

	rest := *h
	rest.Ops = slices.DeleteFunc(slices.Clone(h.Ops), func(o Op) bool {
		return o.Kind != Check && o.Outcome == Unknown && !isRecorded[o.Reference]
	})
	return &rest
}
