package enumerate

// promise is a property that the manual guarantees for every history.
type promise struct {
	name     string
	sentence string
	example  string // "policy and options: history => decision for id a"

	// brokenBy is the predicate. It returns the checks whose decisions violate the property.
	brokenBy func(*trial) questionSet
	// needsStore is true if the predicate queries the store, so the history must be applied and not
	// just previewed.
	needsStore bool
}

var promises = []*promise{
	{
		name:     "reason",
		sentence: "An ALLOW has a reason that is newer than each opt-out.",
		// Anna unsubscribes. The CRM's nightly sync then replays her old consent.
		example: "consent: grant a; withdraw a; nightly#1 => DENY",
		brokenBy: func(t *trial) questionSet {
			return t.allowed &^ t.where(t.allowed, t.view.hasReason)
		},
	},
	{
		name: "consent",
		sentence: "A new consent with proof and confirmation allows, until something ends it. " +
			"A child needs a guardian too, but an erasure removes a child's age.",
		// Lena's data is erased, including her birth date. She signs up again and is treated as an
		// adult.
		example: "consent: child a; erase a; grant a => ALLOW",
		brokenBy: func(t *trial) questionSet {
			return t.where(t.denied(), t.view.hasNewConsent)
		},
	},
	{
		name: "basis",
		sentence: "A basis other than consent allows if its conditions are met, " +
			"and each blocking event that concerns it is lifted.",
		// A customer objects to the newsletter and then revokes the objection.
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
		// Anna revokes an objection and later objects again. The CRM then replays the old
		// revocation.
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
		// The withdrawal was recorded for the wrong person and is retracted.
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
		// Anna signs up and unsubscribes. A consent form dated before the withdrawal then arrives
		// late.
		example:  "consent: grant a dated; withdraw a dated; grant a before#2 => DENY",
		brokenBy: func(t *trial) questionSet { return t.allowed ^ t.inFirstOrder() },
	},
	{
		name: "operation",
		sentence: "A restart, a snapshot, or a policy that is replaced again changes no answer, " +
			"at once or later.",
		// Anna unsubscribes while the newsletter is temporarily removed from the policy.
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
		// Someone else has consented on the tablet that Anna uses.
		example:  "consent also: grant b => DENY",
		brokenBy: func(t *trial) questionSet { return t.allowed &^ t.allowedAlone },
	},
	{
		name: "past",
		sentence: "A past answer is the answer of that time. " +
			"It may be unknown after an erasure, an undo or a restore.",
		// Anna asks why she got an email before she unsubscribed. The historical decision must
		// still be ALLOW.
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
		// A retention pass selects Anna's expired consent for deletion. She withdraws before the
		// deletion is committed.
		example:  "tcf forgets racing: grant a dated; wait; withdraw a => DENY",
		brokenBy: func(t *trial) questionSet { return t.allowed ^ t.inVariant("forgets") },
	},
}

// isHarmless reports whether s is a step that must never change the decision for q to ALLOW.
func (v *view) isHarmless(s *step, q question) bool {
	// Erased events stay deleted even if the erasure is retracted.
	hasLostEvents := v.ever(func(e *step) bool { return e.is("erase") && !v.applies(e) })
	isErasedAge := func(c *step) bool { return c.is("child") && c.id == s.id && c.at <= s.at }
	isSameLink := func(other *step) bool { return other != s && other.letter == s.letter }

	switch {
	case v.hasNewOwner() && !s.is("restore"): // the opt-outs belong to the former owner
		return false
	case s.is("erase") && v.some(isErasedAge) && v.mayShare(q.id, s.id, s.at):
		return false
	case s.is("link") && v.restore != nil && v.lastUnlink != 0: // affects which unlinks survive
		return false
	case s.is("link") && v.some(isSameLink): // the duplicate link would apply at another time
		return false
	case s.has(synced) && !s.has(offers) && v.story[s.index:].ever((*step).isRevocation):
		return false // an opt-out from the same source makes the revocation new
	case s.written.is("again", "nightly"): // a lost event can be recorded again
		return !hasLostEvents && v.restore == nil && v.isRecognizable(s)
	case s.written.is("copy"):
		return !hasLostEvents && v.restore == nil && v.isRecognizable(s) && v.addsNothing(s)
	case s.is("restore"):
		// Per the manual, a person whose consent is dropped by a restore is treated as never having
		// been asked.
		return !hasLostEvents && !q.answerDecides() && !v.awaitsUnlinkAgain()
	default:
		return s.written.onlyRestricts
	}
}

// addsNothing reports whether a replay under another id gives that id no new information. Consents,
// proof and attributes are per id, so they always add information. A revocation adds none if no
// opt-out predates the original.
func (v *view) addsNothing(replay *step) bool {
	original := v.story[replay.target]
	isOlder := func(s *step) bool { return s.isBlocking && s.at <= original.at }
	return replay.isRevocation() && v.areLinked(replay.id, original.id) && !v.ever(isOlder)
}

// isRecognizable reports whether the store can distinguish the replay from a new event.
func (v *view) isRecognizable(replay *step) bool {
	switch {
	case replay.is("confirm") && replay.form == 0:
		return false
	case replay.form == 0 && v.isBlockedBetween(v.story[replay.target], replay):
		return false
	case replay.isUndatedRow() && replay.onlyRestricts: // sets the row's date for later imports
		return false
	}

	first := v.story[replay.target]
	if first.is("germany") && v.mayBeErased(first) { // an erased country can be recorded again
		return false
	}
	staysRetracted := v.story[:replay.index].isRetracted(first) && v.isRetracted(first)
	return v.applies(first) || staysRetracted
}

// isFullCorrection reports whether s is a retraction or undo that fully reverses an earlier step.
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

	// Erased events can't be restored, and duplicates are treated as a single event.
	isSentTwice := !mistake.onlyRestricts && v.ever(func(other *step) bool {
		isItsProof := other.is("evidence") && other.form != 0
		isAlike := other.verb == mistake.verb || isItsProof
		return other != mistake && isAlike && other.form == mistake.form
	})
	hasTwin := s.is("retract") && v.ever(func(other *step) bool { return isTwin(mistake, other) })
	return !mistake.is("erase") && !isSentTwice && !hasTwin
}
