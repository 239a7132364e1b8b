package chaos

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// maxFaults is how many violations a judge lists. The first ones explain most.
const maxFaults = 10

// Judge returns all violations of a cluster's guarantees in a history, or nil if there are none.
func Judge(h *History) error {
	err := errors.Join(
		JudgeWrites(h), JudgeRevisions(h), JudgeRestore(h), JudgeSettling(h), JudgeExact(h),
	)
	for _, era := range h.eras() {
		err = errors.Join(err, JudgeStale(era), JudgeLinear(era))
	}
	return err
}

// verdict collects the violations that a judge finds.
type verdict struct {
	judge  string
	faults []error
	more   int
}

func (v *verdict) fault(format string, args ...any) {
	if len(v.faults) == maxFaults {
		v.more++
		return
	}
	v.faults = append(v.faults, fmt.Errorf(v.judge+": "+format, args...))
}

func (v *verdict) err() error {
	if v.more > 0 {
		v.faults = append(v.faults, fmt.Errorf("%s: and %d more", v.judge, v.more))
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

// JudgeStale looks for a check that allowed a permission too long after its withdrawal: the check
// began later than the staleness bound after the withdrawal was acknowledged, and no grant can have
// come between. It ignores revisions and consistency levels.
func JudgeStale(h *History) error {
	v := &verdict{judge: "stale"}
	for _, ops := range bySubject(h.Ops) {
		var withdrawn, granted []*Op
		for _, o := range ops {
			switch {
			case o.Kind == Withdraw && o.Outcome == Done:
				withdrawn = append(withdrawn, o)
			case o.Kind == Grant && o.Outcome != NotDone:
				granted = append(granted, o)
			}
		}
		for _, o := range ops {
			if o.Kind != Check || !o.Allowed {
				continue
			}
			var last *Op // the newest withdrawal that the check had to reflect
			for _, w := range withdrawn {
				if w.Return+h.Bound < o.Call && (last == nil || w.Call > last.Call) {
					last = w
				}
			}
			isGranted := slices.ContainsFunc(granted, func(g *Op) bool {
				return g.Call <= o.Return &&
					(last == nil || g.Outcome == Unknown || g.Return >= last.Call)
			})
			switch {
			case isGranted:
			case last == nil:
				v.fault("%s, and nothing was granted", o)
			default:
				v.fault("%s, which began %s after it was withdrawn: %s", o, o.Call-last.Return,
					last)
			}
		}
	}
	return v.err()
}

func bySubject(ops []Op) map[string][]*Op {
	groups := map[string][]*Op{}
	for i := range ops {
		groups[ops[i].Subject] = append(groups[ops[i].Subject], &ops[i])
	}
	return groups
}

// JudgeWrites checks the events that each replica has recorded at the end. An acknowledged write is
// there once, with the acknowledged revision and stamp. A write of unknown outcome is there once or
// not at all. A write that was reported as not done isn't there, and neither are any other events.
// All replicas have the same events.
//
// Of the writes that were acknowledged before a restore, the backup has to contain those that were
// acknowledged before it began, and can't contain those that began after it was complete, except
// withdrawals during the restore. A late copy of a request may have been written again after the
// restore, because the backup doesn't know its request id.
func JudgeWrites(h *History) error {
	v := &verdict{judge: "writes"}
	replicas := slices.Sorted(maps.Keys(h.Recorded))
	if len(replicas) == 0 {
		v.fault("no replica was asked what it has recorded")
	}

	first := h.firstRecorded()
	for _, replica := range replicas {
		recorded := map[string][]Event{} // by reference
		total, expected := 0, 0
		for _, events := range h.Recorded[replica] {
			total += len(events)
			for _, e := range events {
				recorded[e.Reference] = append(recorded[e.Reference], e)
			}
		}
		for i := range h.Ops {
			o := &h.Ops[i]
			if o.Kind == Check {
				continue
			}
			found, isReplaced := recorded[o.Reference], o.Outcome == Done && h.Restore.before(o)
			expected += len(found)
			isRestored := len(found) > 0 && found[0].Revision.Index == first.Index
			switch {
			case len(found) > 1:
				v.fault("%s was executed %d times, says %s", o, len(found), replica)
			case isReplaced && !isRestored && o.Return < h.Restore.Began:
				v.fault("%s was acknowledged before the backup was begun, at %.6fs, and isn't in "+
					"it, says %s", o, h.Restore.Began.Seconds(), replica)
			case isReplaced && isRestored && o.Call > h.Restore.Ended && !h.Restore.keeps(o):
				v.fault("%s was written after the backup was whole, at %.6fs, and is in it, says "+
					"%s", o, h.Restore.Ended.Seconds(), replica)
			case isReplaced && isRestored && found[0].Stamp != o.Stamp:
				v.fault("%s has another stamp on %s: %s", o, replica, found[0].Stamp)
			case isReplaced:
			case o.Outcome == Done && len(found) == 0:
				v.fault("%s was acknowledged, and is lost on %s", o, replica)
			case o.Outcome == NotDone && len(found) > 0:
				v.fault("%s was said not to be written, and %s has it", o, replica)
			case o.Outcome == Done &&
				(found[0].Revision != h.finalRevision(o, first) || found[0].Stamp != o.Stamp):
				v.fault("%s has another revision or stamp on %s: %d, %s", o, replica,
					found[0].Revision.Index, found[0].Stamp)
			}
		}
		if total != expected {
			v.fault("%s has recorded %d events, and %d of them were written", replica, total,
				expected)
		}
		if !maps.EqualFunc(h.Recorded[replicas[0]], h.Recorded[replica], slices.Equal) {
			v.fault("%s and %s have recorded different events", replicas[0], replica)
		}
	}
	return v.err()
}

// linearTimeout limits porcupine's search in the history of a subject. A history that takes longer
// counts as a violation.
const linearTimeout = 20 * time.Second

// consentModel is the consent of one subject: given or not given.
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

// JudgeLinear checks linearizability with porcupine: the writes and the fully consistent checks
// need an order in which each takes effect between its call and its return. A write of unknown
// outcome may take effect at any time after its call, or after everything else. Subjects are
// independent, so each has its own history.
func JudgeLinear(h *History) error {
	v := &verdict{judge: "linearizability"}
	for subject, ops := range bySubject(h.Ops) {
		var history []porcupine.Operation
		for _, o := range ops {
			if o.Kind == Check && o.Level != Full || o.Kind != Check && o.Outcome == NotDone {
				continue
			}
			end := int64(o.Return)
			if !o.answered() {
				end = math.MaxInt64
			}
			history = append(history, porcupine.Operation{
				Input: o, Call: int64(o.Call), Return: end,
			})
		}
		switch porcupine.CheckOperationsTimeout(consentModel, history, linearTimeout) {
		case porcupine.Ok:
		case porcupine.Unknown:
			v.fault("the history of %s can't be judged in %s", subject, linearTimeout)
		default:
			text := ""
			for _, o := range history {
				text += fmt.Sprintf("  %s\n", o.Input)
			}
			v.fault("the history of %s has no legal order:\n%s", subject, text)
		}
	}
	return v.err()
}
