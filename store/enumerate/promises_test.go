package enumerate

// promise is something that the manual says of every history.
type promise struct {
	name     string
	sentence string
	example  string // policy and options, a history, and the answer for the id a

	// brokenBy is the predicate. It returns the questions whose answers break the promise.
	brokenBy func(*trial) questionSet
	// needsStore is set if the predicate asks the store again, so that a preview isn't enough.
	needsStore bool
}

var promises = []*promise{
	{
		name:     "reason",
		sentence: "An ALLOW has a reason that is newer than each opt-out.",
		// Anna unsubscribes. At night, the CRM sends her old consent again.
		example: "consent: grant a; withdraw a; nightly#1 => DENY",
		brokenBy: func(t *trial) questionSet {
			return t.allowed &^ t.where(t.allowed, t.view.hasReason)
		},
	},
	{
		name: "consent",
		sentence: "A new consent with proof and confirmation allows, until something ends it. " +
			"A child needs a guardian too, but an erasure removes a child's age.",
		// Lena's data is erased with her birth date. She signs up again, and is taken for an adult.
		example: "consent: child a; erase a; grant a => ALLOW",
		brokenBy: func(t *trial) questionSet {
			return t.where(t.denied(), t.view.hasNewConsent)
		},
	},
	{
		name: "basis",
		sentence: "A basis other than consent allows if its conditions are met, " +
			"and each blocking event that concerns it is lifted.",
		// A customer objects to the newsletter, and takes that back.
		example: "customer: sale a; object a; lift a => ALLOW",
		brokenBy: func(t *trial) questionSet {
			return t.where(t.denied(), t.view.hasUnblockedBasis)
		},
	},
	{
		name: "harmless",
		sentence: "A blocking event, a replay, a link, a use, a request or a restore allows " +
			"nothing, at once or later. The exceptions are an erasure that removes a child's " +
			"age, and an opt-out that its own source lifts afterwards.",
		// Anna once took an objection back. The CRM replays that after her next objection.
		example: "interest: lift a; object a; nightly#1 => DENY",
		brokenBy: func(t *trial) (broken questionSet) {
			for _, s := range t.view.story {
				isHarmless := func(q question) bool { return t.view.isHarmless(s, q) }
				broken |= t.where(t.allowed&t.changedBy(s.index), isHarmless)
			}
			return broken
		},
	},
	{
		name:     "correction",
		sentence: "After a retraction or an undo, all is as if the mistake had never happened.",
		// The withdrawal was another Anna's.
		example: "consent: grant a; withdraw a; retract#2 => ALLOW",
		brokenBy: func(t *trial) (broken questionSet) {
			for _, s := range t.view.story {
				if t.view.isFullCorrection(s) {
					broken |= t.changedBy(s.index, s.target)
				}
			}
			return broken
		},
	},
	{
		name:     "order",
		sentence: "Dated events give the same answers in any order of arrival.",
		// Anna signs up and unsubscribes. Then an older form of hers arrives.
		example:  "consent: grant a dated; withdraw a dated; grant a before#2 => DENY",
		brokenBy: func(t *trial) questionSet { return t.allowed ^ t.inFirstOrder() },
	},
	{
		name: "operation",
		sentence: "A restart, a snapshot, or a policy that is replaced again changes no answer, " +
			"at once or later.",
		// Anna unsubscribes while the policy lacks the newsletter, which returns in the end.
		example: "consent: grant a; policy lacking; withdraw a; restart; policy => DENY",
		brokenBy: func(t *trial) (broken questionSet) {
			for _, s := range t.view.story {
				if s.is("restart", "snapshot", "policy") {
					broken |= t.changedBy(s.index)
				}
			}
			return broken
		},
	},
	{
		name:     "also",
		sentence: "An alias in a check can only take permissions away.",
		// Somebody has consented on the tablet that Anna uses.
		example:  "consent also: grant b => DENY",
		brokenBy: func(t *trial) questionSet { return t.allowed &^ t.allowedAlone },
	},
	{
		name: "past",
		sentence: "A past answer is the answer of that time. " +
			"It may be unknown after an erasure, an undo or a restore.",
		// Anna asks why she got a mail before she unsubscribed. The answer of then stays ALLOW.
		example:    "consent past: grant a; withdraw a => DENY",
		needsStore: true,
		brokenBy: func(t *trial) (broken questionSet) {
			for steps := 1; t.has("past") && steps <= len(t.view.story); steps++ {
				broken |= t.wrongInPast(steps)
			}
			return broken
		},
	},
	{
		name:       "preview",
		sentence:   "A preview gives the answers that the write will give.",
		example:    "consent: grant a; withdraw a => DENY",
		needsStore: true,
		brokenBy:   func(t *trial) questionSet { return t.allowed ^ t.previewed },
	},
	{
		name:       "replica",
		sentence:   "A replica that starts from a snapshot gives the same answers.",
		example:    "interest replica: link a b; object b => DENY",
		needsStore: true,
		brokenBy:   func(t *trial) questionSet { return t.allowed ^ t.inVariant("replica") },
	},
	{
		name:       "together",
		sentence:   "Dated events give the same answers in one write as in a write each.",
		example:    "consent together: grant a dated; withdraw a dated => DENY",
		needsStore: true,
		brokenBy:   func(t *trial) questionSet { return t.allowed ^ t.inVariant("together") },
	},
	{
		name:       "summaries",
		sentence:   "The summary of a long history gives the same answers as its events.",
		example:    "consent summaries: grant a; withdraw a; nightly#1 => DENY",
		needsStore: true,
		brokenBy:   func(t *trial) questionSet { return t.allowed ^ t.inVariant("summaries") },
	},
	{
		name: "forgetting",
		sentence: "The passes of forget_after change no answer, with two limits: an id's replays " +
			"are recognized only as long as the id is kept, and a deleted alias no longer " +
			"cancels another id's consent that has no time of its own.",
		// A pass chooses Anna's expired consent. She withdraws before the deletion is committed.
		example:  "tcf forgets racing: grant a dated; wait; withdraw a => DENY",
		brokenBy: func(t *trial) questionSet { return t.allowed ^ t.inVariant("forgets") },
	},
}

// isHarmless reports whether a step may never turn the answer to a question into an ALLOW.
func (v *view) isHarmless(s *step, q question) bool {
	// What an erasure has deleted stays deleted if the erasure is retracted.
	hasLostEvents := v.ever(func(e *step) bool { return e.is("erase") && !v.applies(e) })
	isErasedAge := func(c *step) bool { return c.is("child") && c.id == s.id && c.at <= s.at }
	isSameLink := func(other *step) bool { return other != s && other.letter == s.letter }

	switch {
	case v.hasNewOwner() && !s.is("restore"): // the opt-outs were somebody else's
		return false
	case s.is("erase") && v.some(isErasedAge) && v.mayShare(q.id, s.id, s.at):
		return false
	case s.is("link") && v.restore != nil && v.lastUnlink != 0: // it decides whether an unlink stays
		return false
	case s.is("link") && v.some(isSameLink): // the other link takes its place, at another time
		return false
	case s.has(synced) && !s.has(offers) && v.story[s.index:].ever((*step).isRevocation):
		return false // the revocation is new, because its source has sent the opt-out
	case s.written.is("again", "nightly"): // a lost event can be recorded again
		return !hasLostEvents && v.restore == nil && v.isRecognizable(s)
	case s.written.is("copy"):
		return !hasLostEvents && v.restore == nil && v.isRecognizable(s) && v.addsNothing(s)
	case s.is("restore"):
		// Somebody whose consent a restore drops "looks like somebody who was never asked".
		return !hasLostEvents && !q.answerDecides() && !v.awaitsUnlinkAgain()
	default:
		return s.written.onlyRestricts
	}
}

// addsNothing reports whether a replay under another id says nothing that this id lacks. A consent,
// a proof or a fact is the id's own. A revocation isn't, if no opt-out is older than the original.
func (v *view) addsNothing(replay *step) bool {
	original := v.story[replay.target]
	isOlder := func(s *step) bool { return s.isBlocking && s.at <= original.at }
	return replay.isRevocation() && v.areLinked(replay.id, original.id) && !v.ever(isOlder)
}

// isRecognizable reports whether the store can tell a replay from a new event.
func (v *view) isRecognizable(replay *step) bool {
	switch {
	case replay.is("confirm") && replay.form == 0:
		return false
	case replay.form == 0 && v.isBlockedBetween(v.story[replay.target], replay):
		return false
	case replay.isUndatedRow() && replay.onlyRestricts: // it dates the same row of later imports
		return false
	}

	first := v.story[replay.target]
	if first.is("germany") && v.mayBeErased(first) { // "until you record these again"
		return false
	}
	staysRetracted := v.story[:replay.index].isRetracted(first) && v.isRetracted(first)
	return v.applies(first) || staysRetracted
}

// isFullCorrection reports whether a step takes back all that an earlier step did.
func (v *view) isFullCorrection(s *step) bool {
	if !s.is("retract", "undo") || v.restore != nil {
		return false
	}

	mistake := v.story[s.target]
	for retracted := mistake; retracted.is("retract"); {
		retracted = v.story[retracted.target]
		if retracted.is("erase") || v.isUndone(retracted) {
			return false
		}
	}

	// Erased events are gone, and what was sent twice is one event.
	isSentTwice := !mistake.onlyRestricts && v.ever(func(other *step) bool {
		isItsProof := other.is("evidence") && other.form != 0
		isAlike := other.verb == mistake.verb || isItsProof
		return other != mistake && isAlike && other.form == mistake.form
	})
	hasTwin := s.is("retract") && v.ever(func(other *step) bool { return isTwin(mistake, other) })
	return !mistake.is("erase") && !isSentTwice && !hasTwin
}
