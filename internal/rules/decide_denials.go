package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// hasNoDenials reports whether facts contains no suppression, restriction, erasure or MarkKind
// fact, such as a withdrawal. Those facts sort at either end of the list (see firstLateDenial), so
// only the first and last entries are checked.
func hasNoDenials(facts []uint64) bool {
	facts, last := decidingFacts(facts)
	return len(facts) == 0 || (facts[0] >= factKey(factRequested, 0) && last < firstLateDenial)
}

// HasOptOut reports whether the person ever refused, withdrew or objected to anything, or was
// suppressed or erased. The opt-out may no longer be in effect.
func (r Record) HasOptOut() bool { return len(r.OptOuts()) > 0 }

// OptOuts returns the NameIDs that the person has opted out of (see HasOptOut). NameID 0 means all
// permissions.
func (r Record) OptOuts() (names []event.NameID) {
	for _, word := range r.facts() {
		kind, id, _ := factOf(word)
		if kind.isOptOut() && !slices.Contains(names, id) {
			names = append(names, id)
		}
	}
	return names
}

// isErased reports whether the person was erased, and nothing recorded since supports a basis of
// this permission. Art. 17 GDPR.
func (eval *evaluation) isErased() bool {
	return eval.facts.at(factErased) != 0 &&
		!slices.ContainsFunc(eval.permission.Bases, eval.isSupportedAfterErasure)
}

// isSupportedAfterErasure reports whether the record has a fact that supports a basis and is newer
// than the erasure.
func (eval *evaluation) isSupportedAfterErasure(basis consent.Basis) bool {
	// Require a sale after the erasure, because source systems resend old attributes. Two bases are
	// exempt: contract, because the fold already drops contracts without a date, and consent,
	// because the erasure removed all earlier consents.
	needsSale := basis != consent.BasisConsent && basis != consent.BasisContract
	if needsSale && eval.facts.at(factLastSale) <= eval.facts.at(factErased) {
		return false
	}

	switch basis {
	case consent.BasisConsent:
		// A consent that lacks a required proof is ignored. Otherwise the import of an old list
		// would undo the erasure for the other bases.
		return eval.isGiven() && (!eval.permission.ProofRequired || eval.consent.Proven)
	case consent.BasisExistingCustomer:
		// Any one of these attributes clears the ERASED denial. ruleNoCustomer later checks that
		// all of them are set.
		return eval.facts.attributes().relationship() == event.RelationshipCustomer ||
			eval.facts.isTrue(answerSale) || eval.facts.isTrue(answerOptOut)
	case consent.BasisLegitimateInterest:
		// The person must have been recorded as a customer or former customer since the erasure,
		// and the policy must list that relationship. Otherwise a legitimate interest that applies
		// to everybody would override the erasure.
		relationship := eval.facts.attributes().relationship()
		return relationship > event.RelationshipNone &&
			listsRelationship(eval.permission, relationship)
	case consent.BasisPresumedConsent:
		return eval.facts.isTrue(answerBusiness)
	case consent.BasisContract:
		return eval.facts.isTrue(answerContract)
	default:
		// The other bases depend only on the policy, so no recorded fact can support them.
		return false
	}
}

// isExemptFromErasure reports whether the policy exempts the permission from erasure. A permission
// that lists consent is never exempt: the erasure may have removed an event that rules out the
// other bases, such as an unanswered request.
func isExemptFromErasure(p *policy.Permission) bool {
	return p.ErasureExemption != "" && !p.HasBasis(consent.BasisConsent)
}

// hasLaterConsentToProfiling reports whether a consent overrides the objection to profiling, or no
// such objection applies to the permission.
//
// A consent without an explicit time may predate the objection, so it doesn't override it. The fold
// drops such a consent after other opt-outs. It can't do so here, because the policy determines
// which permissions the objection applies to.
func (eval *evaluation) hasLaterConsentToProfiling() bool {
	p, record := eval.permission, eval.record
	objectedAt := eval.facts.unliftedObjection(MarkObjectedProfiling, MarkLiftedProfiling)
	if objectedAt == 0 || !p.ProfilingForMarketing {
		return true
	}

	// After a signal, skipBlockedConsents has already ruled out the undated consents.
	if objectedAt == eval.signalAt {
		return true
	}

	// Extract the bitmask of undated consents from the low bits of grantNotes.
	undated := record.fact(factUndated, p.ID) & (1<<maxGrants - 1)
	first, end := record.grantsOf(p.ID)
	for position := range end - first {
		consent := record.grantFor(p, first+position, first)

		// Later rules check that a consent is valid, but may pick an undated one, which can't
		// override the objection. So if there is an undated consent, check validity here.
		if undated != 0 && !eval.isValidByItself(consent, position) {
			continue
		}
		isDated := undated>>position&1 == 0
		if isDated && consent.overrides(objectedAt, p) {
			return true
		}
	}
	return false
}

// isValidByItself reports whether the consent at position has started, hasn't expired, and meets
// all of the permission's requirements.
func (eval *evaluation) isValidByItself(g grant, position int) bool {
	p := eval.permission
	validFrom, expiresAt := eval.facts.terms(position, p.DoubleOptIn)
	switch {
	case !eval.hasBegun(validFrom):
		return false
	case expiresAt != 0 && eval.hasEnded(expiresAt):
		return false
	case p.ExpiresAfter != 0 && eval.hasEnded(g.at+consent.Time(p.ExpiresAfter)):
		return false
	default:
		return g.meetsAllRequirements(eval.record, p, &eval.facts)
	}
}

// isAdvertising reports whether the permission is declared as direct marketing or as profiling for
// marketing. Art. 21(2) GDPR treats both alike.
func isAdvertising(p *policy.Permission) bool {
	return p.DirectMarketing || p.ProfilingForMarketing
}

// marketingObjection returns the time of the latest objection that applies to the permission as
// direct marketing or profiling for it, or zero.
func (s *factSet) marketingObjection(p *policy.Permission) (at consent.Time) {
	if isAdvertising(p) {
		at = s.unliftedObjection(MarkObjectedMarketing, MarkLiftedMarketing)
	}
	if p.ProfilingForMarketing {
		at = max(at, s.unliftedObjection(MarkObjectedProfiling, MarkLiftedProfiling))
	}
	return at
}

// unliftedObjection returns the time of an objection, or zero if it was lifted later. At equal
// times the objection wins.
func (s *factSet) unliftedObjection(objection, lifted MarkKind) consent.Time {
	if at := s.mark(objection); at >= s.mark(lifted) {
		return at
	}
	return 0
}

// overriddenByConsent reports whether a later consent overrides the given rule, which would
// otherwise deny every basis. That is possible only if the permission lists consent as a basis. The
// rule still denies the other bases, so it is saved in blockedBy.
func (eval *evaluation) overriddenByConsent(id ruleID, hasLaterConsent bool) bool {
	if !hasLaterConsent || !eval.permission.HasBasis(consent.BasisConsent) {
		return false
	}
	if eval.blockedBy == ruleNone {
		eval.blockedBy = id
	}
	return true
}

// isUndeliverable reports whether a message has bounced, with no successful delivery since.
func (eval *evaluation) isUndeliverable() bool {
	p := eval.permission

	// A permission without a channel sends nothing that could bounce. At equal times, a bounce wins
	// over a delivery.
	bouncedAt := eval.facts.mark(MarkUndeliverable)
	if p.Kind == event.KindNone || bouncedAt == 0 || bouncedAt < eval.facts.mark(MarkDeliverable) {
		return false
	}

	// A click in a confirmation email proves that email is deliverable. The latest click is stored
	// as the channel's factLastUsed. It proves nothing for other channel kinds.
	return p.Kind != event.KindEmail ||
		bouncedAt >= consent.Time(eval.record.fact(factLastUsed, p.ChannelID))
}

// denialApplies reports whether a withdrawal or a refusal denies a basis.
func (eval *evaluation) denialApplies(kind MarkKind, basis consent.Basis) bool {
	at := eval.facts.mark(kind)
	switch {
	case basis != consent.BasisConsent:
		// For other bases, the opt-out acts as an objection. It is cleared by a revocation, or by a
		// later consent for as long as that consent is valid.
		if at != 0 && len(eval.permission.Former) > 0 {
			at = eval.unliftedOptOut(kind)
		}
		objects := eval.applies(at, basis) && at >= eval.lastLifted(kind) &&
			!eval.hasValidLaterConsent(at)

		// Opting out of other advertising at the same address denies only the non-consent marketing
		// bases. If Anna unsubscribes from one newsletter, she still receives another that she
		// consented to.
		return objects || (policy.Advertises(basis) && eval.refusesAddress(kind))
	case kind == MarkWithdrawn:
		// Any later consent overrides a withdrawal. ruleUnproven and ruleUnconfirmed check that
		// consent afterwards.
		return at != 0 && !eval.isGiven()
	default:
		// Only a proven consent overrides a refusal.
		return eval.applies(at, basis)
	}
}

// unliftedOptOut returns the time of the latest withdrawal or refusal, or zero. Unlike eval.facts,
// it omits the opt-outs that were lifted under a former name: see outlastsRevocation.
func (eval *evaluation) unliftedOptOut(kind MarkKind) consent.Time {
	p, record := eval.permission, eval.record

	var own factSet
	own[kind] = uint64(record.Mark(kind, p))
	own.readSubject(record, p)

	latest := own.mark(kind)
	for _, name := range record.formerNames(p) {
		at := consent.Time(record.fact(factKind(kind), name.ID))
		if at >= record.lastLifted(kind, name) {
			latest = max(latest, at)
		}
	}
	return latest
}

// objectionApplies reports whether an objection to processing denies a basis. Advertising without
// consent is also denied after an objection to other advertising at the same address.
func (eval *evaluation) objectionApplies(basis consent.Basis) bool {
	at := eval.facts.mark(MarkObjectedProcessing)
	if at >= eval.facts.mark(MarkLiftedProcessing) && eval.applies(at, basis) {
		return true
	}
	return policy.Advertises(basis) &&
		(eval.refusesAddress(MarkObjectedProcessing) || eval.refusesAddress(MarkObjectedMarketing))
}

// lastLifted returns the time of the latest revocation for kind that explicitly names the
// permission or its purpose, or zero. A blanket revocation doesn't lift a withdrawal, because it
// doesn't show that the person wants this permission again.
func (eval *evaluation) lastLifted(kind MarkKind) consent.Time {
	scope := policy.ScopeID{ID: eval.permission.ID, PurposeID: eval.permission.PurposeID}
	return eval.record.lastLifted(kind, scope)
}

// liftedBy maps each kind of blocking event to the kinds of revocation that lift it.
var liftedBy = [...][]MarkKind{
	MarkWithdrawn:          {MarkLiftedMarketing, MarkLiftedProcessing},
	MarkRefused:            {MarkLiftedMarketing, MarkLiftedProcessing},
	MarkInvalidated:        nil,
	MarkObjectedMarketing:  {MarkLiftedMarketing},
	MarkObjectedProcessing: {MarkLiftedProcessing},
	MarkObjectedProfiling:  {MarkLiftedProfiling},
}

// refusesAddress reports whether the person has an opt-out of the given kind for other direct
// marketing on the same channel kind. For example, unsubscribing from newsletter/email refuses the
// use of the address, so it also denies offers/email to an existing customer (Sec. 7(3) no. 3 UWG,
// Art. 21(3) GDPR).
func (eval *evaluation) refusesAddress(kind MarkKind) bool {
	if eval.traits&withDenial == 0 || len(eval.permission.SameAddress) == 0 {
		return false
	}
	if eval.refusedAddress == 0 {
		eval.findAddressRefusals()
	}
	return eval.refusedAddress>>kind&1 != 0
}

// findAddressRefusals fills refusedAddress for all kinds of opt-outs.
func (eval *evaluation) findAddressRefusals() {
	// isFilled distinguishes an empty result from one that hasn't been computed.
	const isFilled = 1 << markKinds
	eval.refusedAddress = isFilled

	for _, word := range eval.record.addressFacts() {
		kind, at, isLifted := eval.addressOptOut(word)
		if at != 0 && !isLifted && !eval.hasValidLaterConsent(at) {
			eval.refusedAddress |= 1 << kind
		}
	}
}

// addressFacts returns the facts of the kinds that can refuse an address. Objections to profiling
// sort later, and don't apply to an address.
func (r Record) addressFacts() []uint64 {
	facts := r.facts()
	end, _ := findFact(facts, factKind(MarkObjectedProcessing)+1, 0)
	return facts[:end]
}

// addressOptOut decodes one of addressFacts. The time is zero unless the fact is an opt-out of
// other direct marketing at the permission's address.
func (eval *evaluation) addressOptOut(word uint64) (kind MarkKind, at consent.Time, isLifted bool) {
	p := eval.permission
	fact, id, value := factOf(word)
	kind = MarkKind(fact)

	// Invalidations aren't opt-outs, and other rules handle opt-outs of this permission.
	i, isSameAddress := policy.FindScope(p.SameAddress, id)
	if !isSameAddress || kind == MarkInvalidated || fact.covers(id, p) {
		return kind, 0, false
	}

	// A revocation lifts the opt-out if it names either the permission being checked or the one
	// that the person opted out of, or the purpose of either. A channel-wide or blanket revocation
	// also lifts an objection, but not a withdrawal or refusal (see lastLifted).
	liftedAt := max(eval.lastLifted(kind), eval.record.lastLifted(kind, p.SameAddress[i]))
	if kind.isObjection() {
		liftedAt = max(liftedAt, eval.facts.mark(liftedBy[kind][0]))
	}
	return kind, consent.Time(value), consent.Time(value) < liftedAt
}

func (k MarkKind) isObjection() bool { return factEvents[k] == event.Objected }

// lastLifted returns when an opt-out of the given kind was last revoked for s or its purpose, or
// zero.
func (r Record) lastLifted(kind MarkKind, s policy.ScopeID) consent.Time {
	var at uint64
	for _, lift := range liftedBy[kind] {
		at = max(at, r.fact(factKind(lift), s.ID), r.fact(factKind(lift), s.PurposeID))
	}
	return consent.Time(at)
}

// applies reports whether an opt-out of the permission itself denies a basis. optOut is its time,
// or zero if there is none.
func (eval *evaluation) applies(optOut consent.Time, basis consent.Basis) bool {
	switch {
	case optOut == 0:
		return false
	case basis == consent.BasisConsent:
		return !eval.hasLaterConsent(optOut)
	case basis == consent.BasisLegitimateInterest, basis == consent.BasisPublicTask:
		// Compelling grounds override the opt-out (Art. 21(1) GDPR). The policy must name them, and
		// they have to be recorded for this person after the opt-out.
		return eval.permission.OverridingGround == "" || eval.facts.mark(MarkGrounds) <= optOut
	default:
		// existing_customer and presumed_consent are marketing bases, for which no grounds override
		// an opt-out (Art. 21(3) GDPR). The remaining bases never get here (see openToDenials).
		return true
	}
}

// hasLaterConsent reports whether a consent was given after an opt-out. It must be proven, even if
// the policy doesn't require proof, and confirmed if the policy requires a double opt-in. Otherwise
// the import of an old list, or a stranger who enters the address, could undo an opt-out.
func (eval *evaluation) hasLaterConsent(optOut consent.Time) bool {
	isLater := eval.isGiven() && eval.consent.Since > optOut
	return isLater && eval.consent.Proven && eval.isConfirmed()
}

// hasValidLaterConsent reports whether a consent was given after an opt-out, and is still valid.
// Once the consent has expired, the opt-out applies again.
func (eval *evaluation) hasValidLaterConsent(optOut consent.Time) bool {
	// If the permission lists the consent basis, that basis was evaluated first and has already
	// denied, so the consent can't be valid.
	return !eval.permission.HasBasis(consent.BasisConsent) &&
		eval.hasLaterConsent(optOut) &&
		eval.allows(eval.evaluateBasis(consent.BasisConsent))
}
