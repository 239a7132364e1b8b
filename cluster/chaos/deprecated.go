package chaos

import "github.com/consentd/consentd/consent"

// Troubled returns the number of sends affected by a link fault.
//
// Deprecated: use [Links.Affected].
func (l *Links) Troubled() int64 { return l.Affected() }

// PolicyEvent converts a policy version to a recorded event, omitting the version number.
//
// Deprecated: use [PolicyVersionEvent].
func PolicyEvent(document string, revision consent.Revision, stamp consent.Time) Event {
	return PolicyVersionEvent(0, document, revision, stamp)
}

// Judge returns all violations of a cluster's guarantees in a history, or nil if there are none.
//
// Deprecated: use [CheckHistory].
func Judge(h *History) error { return CheckHistory(h) }

// JudgeStale detects stale ALLOW results after a withdrawal.
//
// Deprecated: use [CheckStale].
func JudgeStale(h *History) error { return CheckStale(h) }

// JudgeWrites verifies each replica's final events.
//
// Deprecated: use [CheckWrites].
func JudgeWrites(h *History) error { return CheckWrites(h) }

// JudgeLinear checks that the writes and the fully consistent checks are linearizable.
//
// Deprecated: use [CheckLinear].
func JudgeLinear(h *History) error { return CheckLinear(h) }

// JudgeExact compares the answer of every check with the recorded events.
//
// Deprecated: use [CheckExact].
func JudgeExact(h *History) error { return CheckExact(h) }

// JudgeRevisions compares the revisions of all responses.
//
// Deprecated: use [CheckRevisions].
func JudgeRevisions(h *History) error { return CheckRevisions(h) }

// JudgeRestore checks the responses before and after a restore.
//
// Deprecated: use [CheckRestore].
func JudgeRestore(h *History) error { return CheckRestore(h) }
