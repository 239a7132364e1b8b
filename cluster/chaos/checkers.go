package chaos

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/consentd/consentd/consent"
)

// maxFaults limits the violations that a checker lists. The first few are the most informative.
const maxFaults = 10

// CheckHistory returns all violations of a cluster's guarantees in a history, or nil if there are
// none.
func CheckHistory(h *History) error {
	err := errors.Join(
		checkWrites(h), checkRevisions(h), checkRestore(h), checkSettling(h), checkExact(h),
	)
	for _, era := range h.eras() {
		err = errors.Join(err, checkStale(era), checkLinear(era))
	}
	return err
}

// violations collects the findings of a checker.
type violations struct {
	checker string
	faults  []error
	more    int // the number of violations beyond maxFaults
}

func (v *violations) fault(format string, args ...any) {
	if len(v.faults) == maxFaults {
		v.more++
		return
	}
	v.faults = append(v.faults, fmt.Errorf(v.checker+": "+format, args...))
}

func (v *violations) err() error {
	if v.more > 0 {
		v.faults = append(v.faults, fmt.Errorf("%s: and %d more", v.checker, v.more))
	}
	return errors.Join(v.faults...)
}

func (k Kind) String() string { return [...]string{"check", "grant", "withdrawal"}[k] }

func (l Level) String() string {
	return [...]string{"minimize_latency", "at_least", "fully_consistent"}[l]
}

func (o *Op) String() string {
	call := fmt.Sprintf(
		"[%.6fs %.6fs] %s of %s", o.Call.Seconds(), o.Return.Seconds(), o.Kind, o.Subject,
	)
	if o.Kind == Check {
		return fmt.Sprintf(
			"%s on %s (%s): allowed %t at %d, %s old", call, o.Replica, o.Level, o.Allowed,
			o.Revision.Index, o.Age,
		)
	}
	outcome := [...]string{"unknown", "done", "not done"}[o.Outcome]
	return fmt.Sprintf(
		"%s, %s on %s: %s at %d", call, o.Reference, o.Replica, outcome, o.Revision.Index,
	)
}

// checkStale detects stale ALLOW results: checks that began more than the staleness bound after a
// withdrawal was acknowledged, with no possible grant in between. It ignores revisions and
// consistency levels.
func checkStale(h *History) error {
	v := &violations{checker: "stale"}
	for _, ops := range bySubject(h.Ops) {
		for _, op := range ops {
			if op.Kind != Check || !op.Allowed {
				continue
			}

			withdrawal := newestWithdrawal(ops, op.Call-h.Bound)
			switch {
			case mayBeGranted(ops, op, withdrawal):
				// A grant may explain this ALLOW, so don't report it.
			case withdrawal == nil:
				v.fault("%s, but nothing was granted", op)
			default:
				v.fault("%s, which began %s after it was withdrawn: %s", op,
					op.Call-withdrawal.Return, withdrawal)
			}
		}
	}
	return v.err()
}

// newestWithdrawal returns the most recently started withdrawal that was acknowledged before the
// given time, or nil.
func newestWithdrawal(ops []*Op, before time.Duration) (newest *Op) {
	for _, op := range ops {
		if op.Kind != Withdraw || op.Outcome != Done || op.Return >= before {
			continue
		}
		if newest == nil || op.Call > newest.Call {
			newest = op
		}
	}
	return newest
}

// mayBeGranted reports whether a grant could have taken effect after withdrawal and before check
// returned. withdrawal may be nil.
func mayBeGranted(ops []*Op, check, withdrawal *Op) bool {
	return slices.ContainsFunc(ops, func(grant *Op) bool {
		if grant.Kind != Grant || grant.Outcome == NotDone || grant.Call > check.Return {
			return false
		}
		// A grant with an unknown outcome may take effect at any time after it was sent.
		return withdrawal == nil || grant.Outcome == Unknown || grant.Return >= withdrawal.Call
	})
}

func bySubject(ops []Op) map[string][]*Op {
	groups := map[string][]*Op{}
	for i := range ops {
		groups[ops[i].Subject] = append(groups[ops[i].Subject], &ops[i])
	}
	return groups
}

// checkWrites verifies each replica's final events. An acknowledged write must appear exactly once,
// with the acknowledged revision and timestamp. A write with an unknown outcome may appear at most
// once. Rejected writes and any other events must not appear. All replicas must agree.
//
// If there was a restore, the backup must contain every write acknowledged before the backup began.
// It must not contain writes that began after the backup ended, except withdrawals made during the
// restore. A delayed duplicate of a request may be executed again after the restore, because its
// request id isn't in the backup.
func checkWrites(h *History) error {
	v := &violations{checker: "writes"}
	replicas := slices.Sorted(maps.Keys(h.Recorded))
	if len(replicas) == 0 {
		v.fault("the history has no recorded events from any replica")
	}

	first := h.firstRecorded()
	for _, replica := range replicas {
		h.checkReplicaWrites(v, replica, first)
		if !maps.EqualFunc(h.Recorded[replicas[0]], h.Recorded[replica], slices.Equal) {
			v.fault("%s and %s have recorded different events", replicas[0], replica)
		}
	}
	return v.err()
}

// checkReplicaWrites compares all writes with the events of one replica. first is the lowest
// recorded revision.
func (h *History) checkReplicaWrites(v *violations, replica string, first consent.Revision) {
	byReference := map[string][]Event{}
	total := 0
	for _, events := range h.Recorded[replica] {
		total += len(events)
		for _, event := range events {
			byReference[event.Reference] = append(byReference[event.Reference], event)
		}
	}

	written := 0 // number of recorded events that match a write in the history
	for i := range h.Ops {
		write := &h.Ops[i]
		if write.Kind == Check {
			continue
		}
		found := byReference[write.Reference]
		written += len(found)

		switch {
		case len(found) > 1:
			v.fault("%s was executed %d times on %s", write, len(found), replica)
		case write.Outcome == Done && h.Restore.before(write):
			// A restore intentionally discards writes made after the backup, so this write may be
			// missing.
			isInBackup := len(found) > 0 && found[0].Revision.Index == first.Index
			h.Restore.checkEarlierWrite(v, replica, write, found, isInBackup)
		case write.Outcome == Done && len(found) == 0:
			v.fault("%s was acknowledged, but is lost on %s", write, replica)
		case write.Outcome == NotDone && len(found) > 0:
			v.fault("%s was reported as not written, but %s has it", write, replica)
		case write.Outcome == Done:
			event := found[0]
			if event.Revision != h.finalRevision(write, first) || event.Stamp != write.Stamp {
				v.fault("%s has a different revision or stamp on %s: %d, %s", write, replica,
					event.Revision.Index, event.Stamp)
			}
		}
	}

	if total != written {
		v.fault("%s has recorded %d events, but only %d match a write", replica, total, written)
	}
}

// checkEarlierWrite verifies a write acknowledged before the restore against a replica's recorded
// events. A write concurrent with the backup may or may not be included in it.
func (r *Restore) checkEarlierWrite(
	v *violations, replica string, write *Op, found []Event, isInBackup bool,
) {
	switch {
	case !isInBackup && write.Return < r.Began:
		v.fault("%s was acknowledged before the backup began at %.6fs, but is missing from it on "+
			"%s", write, r.Began.Seconds(), replica)
	case isInBackup && write.Call > r.Ended && !r.keeps(write):
		v.fault("%s was written after the backup ended at %.6fs, but is in it on %s",
			write, r.Ended.Seconds(), replica)
	case isInBackup && found[0].Stamp != write.Stamp:
		v.fault("%s has a different stamp on %s: %s", write, replica, found[0].Stamp)
	}
}

// linearTimeout limits porcupine's search per subject. A timeout counts as a violation.
const linearTimeout = 20 * time.Second

// consentModel models one subject's consent as a boolean register.
var consentModel = porcupine.Model{
	Init: func() any { return false },
	Step: func(state, input, _ any) (bool, any) {
		o, ok := input.(*Op)
		switch {
		case !ok:
			return false, state
		case o.Kind == Check:
			return state == o.Allowed, state
		default:
			return true, o.Kind == Grant
		}
	},
}

// checkLinear uses porcupine to verify that the writes and the fully consistent checks are
// linearizable. A write with an unknown outcome may take effect at any time after its call, even
// after all other operations. Subjects are independent, so each is verified separately.
func checkLinear(h *History) error {
	v := &violations{checker: "linearizability"}
	for subject, ops := range bySubject(h.Ops) {
		history := linearHistory(ops)
		switch porcupine.CheckOperationsTimeout(consentModel, history, linearTimeout) {
		case porcupine.Ok:
		case porcupine.Unknown:
			v.fault("the history of %s can't be checked in %s", subject, linearTimeout)
		default:
			text := ""
			for _, o := range history {
				text += fmt.Sprintf("  %s\n", o.Input)
			}
			v.fault("the history of %s isn't linearizable:\n%s", subject, text)
		}
	}
	return v.err()
}

// linearHistory converts the operations that must be linearizable to porcupine's format.
func linearHistory(ops []*Op) (history []porcupine.Operation) {
	for _, op := range ops {
		mayBeStale := op.Kind == Check && op.Level != Full
		isRefusedWrite := op.Kind != Check && op.Outcome == NotDone
		if mayBeStale || isRefusedWrite {
			continue
		}

		end := int64(op.Return)
		if !op.answered() {
			end = math.MaxInt64
		}
		history = append(history, porcupine.Operation{Input: op, Call: int64(op.Call), Return: end})
	}
	return history
}
