package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// RetentionYears is the retention period for proof of consent to phone marketing, measured from the
// consent and from each use (Sec. 7a(2) UWG).
const RetentionYears = 5

// ErasureEffect describes how an erasure affects one event in the id's history.
type ErasureEffect struct {
	// Folded is set if the event survives the erasure, as blocking events and later events do.
	Folded bool
	// Answer, if non-nil, is a redacted copy that replaces the event. Its only attribute is the
	// guardian's authorization or refusal.
	Answer *event.Event
	// RetainedUntil is the time until which an erased event is kept as evidence only (Sec. 7a UWG),
	// with no effect on the record. It is zero if the event is removed at once.
	RetainedUntil consent.Time
}

// ErasureEffects returns the effect of an erasure on each event of a history. The policy, which may
// be nil, determines which evidence must be retained. By default, a use for direct marketing by
// phone is kept for five years. The consent, its confirmations and its proofs are kept until five
// years after the last use before the erasure, or after their own time if that is later.
func ErasureEffects(history []event.Event, erasure event.Event, p *policy.Policy) []ErasureEffect {
	effects := make([]ErasureEffect, len(history))
	retractedBy := Retractions(history)
	retractions := onlyRetractions(history)
	keepsAnswers := hasGuardianRefusal(history)
	uses := lastUses(history, erasure.OccurredAt)
	keptAnswers := map[event.ID]bool{}

	for i := range history {
		ev := &history[i]
		switch {
		case ev.OccurredAt > erasure.OccurredAt || ev.OutlivesErasure():
			// An event with the same timestamp as the erasure is erased, because blocking events
			// are folded last.
			effects[i].Folded = true

		case ev.Attributes.GuardianAuthorised != nil && keepsAnswers:
			// A guardian's refusal survives the erasure, and so do authorizations that may have
			// lifted it. Strip the other attributes, and deduplicate the results.
			onlyAnswer := event.Attributes{GuardianAuthorised: ev.Attributes.GuardianAuthorised}
			answer := withAttributes(*ev, retractions, onlyAnswer)
			id := answer.ID()

			// Stripping attributes changes the event's id, so a retraction would no longer match
			// it. Drop such an event instead of reviving it.
			escapesRetraction := isRetractedAt(retractedBy, i) && id != ev.ID()
			if !escapesRetraction && !keptAnswers[id] {
				effects[i].Answer = &answer
				keptAnswers[id] = true
			}

		default:
			effects[i].RetainedUntil = retainUntil(ev, uses, p)
		}
	}
	return effects
}

// survivesErasure reports whether a new event applies although it is older than an erasure.
func survivesErasure(history []event.Event, ev *event.Event) bool {
	if ev.OutlivesErasure() || ev.IsGuardianRefusal() {
		return true
	}

	// Guardian refusals survive an erasure, so authorizations must too. Otherwise a refusal that
	// had been lifted would apply again.
	return ev.Attributes.GuardianAuthorised != nil && hasGuardianRefusal(history)
}

// hasGuardianRefusal reports whether history contains a guardian's refusal. Retracted refusals are
// included, because the retraction may itself be retracted.
func hasGuardianRefusal(history []event.Event) bool {
	return slices.ContainsFunc(history, func(e event.Event) bool { return e.IsGuardianRefusal() })
}

// withAttributes returns a copy of e with only the given attributes, which changes its id. If one
// of the retractions happens to target the new id, it was meant for a different event, so the
// copy's time is incremented until none matches.
func withAttributes(e event.Event, retractions []event.Event, some event.Attributes) event.Event {
	// Nothing is removed, so the event keeps its id. A retraction of that id does target this
	// event, and must keep matching.
	if e.Attributes == some {
		return e
	}
	e.Attributes = some

	namesEvent := func(retraction event.Event) bool { return retraction.Retraction.Of == e.ID() }
	for slices.ContainsFunc(retractions, namesEvent) {
		e.OccurredAt++
	}
	return e
}

// retainUntil returns the time until which an event must be kept as evidence, or zero, given the
// last use of each permission.
func retainUntil(ev *event.Event, uses map[string]consent.Time, p *policy.Policy) consent.Time {
	// Only consents and their uses must be provable, so other events aren't retained.
	if !isAboutConsent(ev) {
		return 0
	}

	until := consent.Time(0)
	for _, name := range ev.Scope.Permissions {
		// A use is retained starting from its own time. A consent is retained starting from its
		// last use, if that is later.
		from := ev.OccurredAt
		if ev.Kind != event.Used {
			from = max(from, uses[name])
		}
		until = max(until, proofDueAt(p, name, from))
	}
	return until
}

// RetainUndone returns the time until which an undone event must be retained as evidence. The
// period starts at the last use that relied on the event. It returns zero if there was no such use.
func RetainUndone(ev *event.Event, history []event.Event, p *policy.Policy) consent.Time {
	// Uses and blocking events don't prove consent, so they aren't retained.
	if ev.Kind == event.Used || ev.IsDenial() {
		return 0
	}

	// Retain the event only if one of its permissions was used at or after the event, and the
	// policy or the law requires proof for that permission.
	uses := lastUses(history, event.MaxTime)
	for _, name := range ev.Scope.Permissions {
		if last := uses[name]; last >= ev.OccurredAt && proofDueAt(p, name, last) != 0 {
			return retainUntil(ev, uses, p)
		}
	}
	return 0
}

// proofDueAt returns the time until which proof of consent is retained after an erasure, or zero.
// Without keep_proof_for, it is five years after lastUse for direct marketing by phone (Sec. 7a
// UWG).
func proofDueAt(p *policy.Policy, name string, lastUse consent.Time) consent.Time {
	if p == nil {
		return 0
	}

	var isMarketingCall bool
	switch permission := p.Permission(name); {
	case permission == nil:
		// The retention duty still applies after a permission is removed from the policy, so infer
		// it from the channel name.
		_, channel := event.SplitPermission(name)
		isMarketingCall = channel == event.KindPhone.String()
	case permission.KeepProofFor == policy.ProofNotKept:
		return 0
	case permission.KeepProofFor > 0:
		return min(lastUse+consent.Time(permission.KeepProofFor), event.MaxTime)
	default:
		isMarketingCall = permission.DirectMarketing && permission.Kind == event.KindPhone
	}

	if !isMarketingCall {
		return 0
	}
	return min(consent.TimeOf(lastUse.Std().AddDate(RetentionYears, 0, 0)), event.MaxTime)
}

// LastUses returns one Used event per permission, dated at its last use. The result can be passed
// to RetainUndone in place of the full history.
func LastUses(history []event.Event) (uses []event.Event) {
	for name, at := range lastUses(history, event.MaxTime) {
		scope := event.Scope{Permissions: []string{name}}
		uses = append(uses, event.Event{Kind: event.Used, OccurredAt: at, Scope: scope})
	}
	return uses
}

// lastUses returns the time of each permission's last use at or before until.
func lastUses(history []event.Event, until consent.Time) map[string]consent.Time {
	last := map[string]consent.Time{}
	for i := range history {
		if e := &history[i]; e.Kind == event.Used && e.OccurredAt <= until {
			for _, name := range e.Scope.Permissions {
				last[name] = max(last[name], e.OccurredAt)
			}
		}
	}
	return last
}

// erase removes consents and attributes from the record. It keeps blocking events, revocations,
// links, and the consent times that replay detection needs. It then records an erasure and a
// suppression at the given time. FoldShared passes zero to skip that last step.
func (f *foldState) erase(at consent.Time) {
	// Save any guardian's refusal. It is stored with the attributes, but must survive the erasure.
	refusal := f.record.guardianRefusalWithExceptions()

	// Remember each consent's hash and time, so that a replay of it under another id can still be
	// backdated to that time.
	grantCount := f.record.grantCount()
	for i := range grantCount {
		g := f.record.grant(i)
		f.rememberSubmission(g.hash, g.at)
	}
	f.addGrants(-grantCount)
	f.record = slices.Delete(f.record, headerWords, headerWords+grantWords*grantCount)
	f.reduceToErasedHashes()

	// Also drop overriding grounds (the company's grounds for processing despite an objection).
	// They are stored like opt-outs, but are neither a blocking event nor a revocation.
	f.dropFacts(func(kind factKind, id event.NameID, _ consent.Time) bool {
		isAboutConsentOrPerson := kind >= factRequested && kind < factSubject
		isLastSubmission := kind == factSubject && id >= lastSubmissionFacts && id < revocationFacts
		return isAboutConsentOrPerson || isLastSubmission || isOfGrounds(kind, id)
	})
	timesOfAttributes := [...]event.NameID{
		attributesSince, contractEnded, guardianRefused, birthCleared, contractBegan,
	}
	for _, id := range timesOfAttributes {
		f.drop(factSubject, id)
	}
	f.setResidences(0, nil)

	for _, word := range refusal {
		f.set(factOf(word))
	}

	// Clear the replay detection state of the erased events, so that the history gives the same
	// record whether or not they have been deleted from it yet.
	for key := range f.submissions {
		f.submissions[key] = submissionState{}
	}

	// Record a suppression along with the erasure. A later sale can end the ERASED denial, but
	// advertising must stay denied.
	f.raise(factErased, 0, at)
	f.raise(factSuppressed, 0, at)
}

// noteRetractedErasure records that attributes may be missing, because retracting an erasure
// doesn't restore them (see mayLackAttributes and isMinorOfUnknownAge).
func (f *foldState) noteRetractedErasure(erasure *event.Event) {
	f.raise(factSubject, erasureRetracted, erasure.OccurredAt)
	if erasure.OfMinor && f.record.attributes()>>dateShift == 0 {
		f.raise(factSubject, birthCleared, erasure.OccurredAt)
	}
}

// IsMinorAt reports whether the record's birth date makes the person younger than 18 at that time.
func (r Record) IsMinorAt(at consent.Time) bool { return !r.attributes().isAdult(at) }

// isMinorOfUnknownAge reports whether the person is a child whose erasure was retracted, and who
// has had no birth date since. A birth date that is merely cleared stays in the record.
func (r Record) isMinorOfUnknownAge() bool {
	return r.subjectTime(birthCleared) != 0 && r.attributes()>>dateShift == 0
}

// guardianRefusalWithExceptions returns the facts of a guardian's refusal. For a global refusal, it
// includes later per-permission authorizations. Otherwise an erasure would reapply the refusal to
// those permissions.
func (r Record) guardianRefusalWithExceptions() []uint64 {
	// Only a refusal of all permissions can have exceptions. A refusal of one permission is simply
	// overwritten when the guardian authorizes it.
	refusal := r.guardianRefusal()
	if refusal == nil || !r.attributes().isFalse(answerGuardian) {
		return refusal
	}

	// Add the permissions that the guardian authorized by name, whose value is MaxTime. Any other
	// value is either a refusal, which is already included, or applies to consents that the erasure
	// removes.
	for _, word := range r.facts() {
		kind, id, until := factOf(word)
		if kind == factAuthorised && id != 0 && consent.Time(until) == event.MaxTime {
			refusal = append(refusal, word)
		}
	}
	return refusal
}
