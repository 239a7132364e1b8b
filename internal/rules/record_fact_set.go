package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// maxScannedFacts is the maximum number of facts for a linear scan. Larger records use binary
// search.
const maxScannedFacts = 32

// factSet holds a record's facts about one permission, by kind. Each entry is the latest value that
// applies to the permission, or zero.
type factSet [1 << kindBits]uint64

// read fills the set with r's facts about p, and returns a bitmask of r's uncommon properties. The
// all argument must be r.facts().
func (s *factSet) read(r Record, all []uint64, p *policy.Permission) traits {
	facts, last := decidingFacts(all)
	if len(facts) > 0 && len(p.Former) > 0 {
		s.readFormer(r, p)
	}
	if len(facts) > maxScannedFacts {
		s.search(r, p)
		return s.traits(r, facts, last)
	}

	for _, word := range facts {
		kind, id, value := factOf(word)
		switch {
		case !kind.covers(id, p):
		case kind == factAuthorised:
			// A guardian's per-permission decision takes precedence over the global one. It sorts
			// later, so it overwrites that value.
			s[kind] = value
		default:
			s[kind] = max(s[kind], value)
		}
	}

	// Facts are sorted by key, and readSubject reads none below guardianRefused, so most records
	// can skip it.
	if last >= factKey(factSubject, guardianRefused) {
		s.readSubject(r, p)
	}
	return s.traits(r, facts, last)
}

// search is the variant of read for large records. It does a binary search for each fact kind.
func (s *factSet) search(r Record, p *policy.Permission) {
	for kind := range factKinds {
		switch {
		case kind == factUndated, kind == factSubject:
			// Skip these kinds, which readSubject fills in below.
		case kind.isMark():
			// Take the maximum, because readFormer may have found a later opt-out under one of the
			// permission's former names.
			s[kind] = max(s[kind], uint64(r.Mark(MarkKind(kind), p)))
		case kind == factAuthorised:
			s[kind] = uint64(r.authorised(p.ID))
		case kind.perPermission():
			s[kind] = r.fact(kind, p.ID)
		default:
			s[kind] = r.fact(kind, 0)
		}
	}
	s.readSubject(r, p)
}

// readSubject reads the factSubject entries that affect decisions: another id's erasure, and a
// guardian's refusal.
func (s *factSet) readSubject(r Record, p *policy.Permission) {
	// Another id's erasure acts as a global withdrawal. Erasure-exempt permissions are unaffected,
	// as they would be if this id were erased.
	if at := uint64(r.subjectTime(otherErased)); at != 0 && !isExemptFromErasure(p) {
		s[MarkWithdrawn] = max(s[MarkWithdrawn], at)
	}

	// Clear the factSubject and factUndated slots, which the scan may have filled with unrelated
	// values. Then reuse the factSubject slot for the time of a guardian's refusal of this
	// permission. Check that the refusal still applies, because its time stays in the record after
	// an authorization.
	s[factSubject], s[factUndated] = 0, 0
	if s.attributes().isFalse(answerGuardian) || s.at(factAuthorised) == notAuthorised {
		s[factSubject] = uint64(r.subjectTime(guardianRefused))
	}
}

// readFormer reads the opt-outs of names that the permission may have had. Anna unsubscribes from
// newsletter/mail, which is then renamed to newsletter/email. Her opt-out still applies.
func (s *factSet) readFormer(r Record, p *policy.Permission) {
	names := r.formerNames(p)
	for _, word := range r.facts() {
		kind, id, at := factOf(word)
		i, isFormer := policy.FindScope(names, id)
		if !isFormer || !kind.isOptOut() {
			continue
		}

		isLifted := consent.Time(at) < r.lastLifted(MarkKind(kind), names[i])
		if !isLifted || r.outlastsRevocation(p, MarkKind(kind), id, consent.Time(at)) {
			s[kind] = max(s[kind], at)
		}
	}
}

// formerNames returns the former names whose opt-outs apply to a permission.
func (r Record) formerNames(p *policy.Permission) []policy.ScopeID {
	// If a channel is removed from the policy, its opt-outs cancel a proven consent to another
	// channel only if the two never coexisted, which suggests a rename. Otherwise, removing one of
	// two app channels would cancel consents to the other. In three cases, the opt-outs of all
	// former names apply regardless:
	//
	//   - There is no proven consent, so nothing shows that the person wants this channel.
	//   - The permission has no channel, and so covers its whole purpose. For example, withdrawing
	//     tips/web cancels an older consent to tips.
	//   - The permission doesn't list consent, so there is no consent to protect. The opt-out acts
	//     as an objection to the other bases, which only a later consent overrides.
	if p.ChannelID != 0 && p.HasBasis(consent.BasisConsent) && r.firstProven(p.ID) != 0 {
		return p.Renamed
	}
	return p.Former
}

// outlastsRevocation reports whether a lifted opt-out of a former name still denies BasisConsent,
// as it would under the current name. For other bases, see unliftedOptOut.
func (r Record) outlastsRevocation(
	p *policy.Permission, kind MarkKind, name event.NameID, at consent.Time,
) bool {
	// A revocation fully lifts an objection, but never restores a withdrawn or refused consent.
	isAnswer := kind == MarkWithdrawn || kind == MarkRefused
	if !isAnswer || !p.HasBasis(consent.BasisConsent) {
		return false
	}
	if _, isRenamed := policy.FindScope(p.Renamed, name); isRenamed {
		return true
	}

	// The former name may have been a different channel, rather than this permission's old name.
	// Apply its opt-out only if this permission has a consent given at or before the opt-out.
	first, end := r.grantsOf(p.ID)
	return first < end && r.grant(first).at <= at
}

// firstProven returns the time of the first proven consent to a permission, or zero.
func (r Record) firstProven(permission event.NameID) consent.Time {
	for i, end := r.grantsOf(permission); i < end; i++ {
		if g := r.grant(i); g.proven() {
			return g.at
		}
	}
	return 0
}

// covers reports whether a fact with this kind and id applies to p. NameID 0 matches every
// permission. Only a MarkKind fact, such as the time of the latest withdrawal, can apply to a whole
// purpose or channel.
func (k factKind) covers(id event.NameID, p *policy.Permission) bool {
	return id == 0 || id == p.ID || (k.isMark() && (id == p.PurposeID || id == p.ChannelID))
}

func (s *factSet) at(kind factKind) consent.Time { return consent.Time(s[kind]) }

func (s *factSet) mark(kind MarkKind) consent.Time { return consent.Time(s[kind]) }

func (s *factSet) attributes() attributes { return attributes(s[factAttributes]) }

func (s *factSet) isTrue(of answer) bool { return s.attributes().isTrue(of) }

// isSaleErased reports whether the person was erased, with no sale since.
func (s *factSet) isSaleErased() bool {
	erasedAt := s.at(factErased)
	return erasedAt != 0 && s.at(factLastSale) <= erasedAt
}

// needsGuardian reports whether a consent lacks a guardian's authorization: the person was under
// the age of consent when they gave it, or their guardian has refused. Art. 8 GDPR.
func (s *factSet) needsGuardian(r Record, p *policy.Permission, givenAt consent.Time) bool {
	attrs := s.attributes()
	born := attrs.birthDate()
	refusedAt := s.at(factSubject) // time of the guardian's refusal (see readSubject)
	authorisedUntil := s.at(factAuthorised)
	mayBeChild := born == (event.Date{}) && r.isMinorOfUnknownAge()

	switch {
	case born == (event.Date{}) && refusedAt == 0 && !mayBeChild:
		// Without a birth date, a person is assumed to be an adult.
		return false
	case givenAt <= authorisedUntil:
		// The guardian's authorization covers consents given up to its cutoff time.
		return false
	case authorisedUntil == 0 && attrs.isTrue(answerGuardian):
		// An authorization written by the first release has no time, and covers all consents.
		return false
	case mayBeChild, born != (event.Date{}) && givenAt < r.reachesConsentAgeAt(p, born, givenAt):
		// The person was under age when they consented. The consent doesn't become valid as they
		// get older.
		return true
	case refusedAt == 0:
		// The person was old enough, and no guardian has refused.
		return false
	default:
		// A refusal for a child lapses at the age of consent. A refusal for an adult is permanent,
		// even if another id's birth date implies that the person was a child at the time.
		return attrs.isAdult(refusedAt) || r.fact(factSubject, bornElsewhere)&permanentRefusal != 0
	}
}

// isAdult reports whether the person was at least 18 at the given time, or has no birth date. It
// returns false if at is zero, so callers can pass the time of a guardian's refusal without
// checking that there is one.
func (a attributes) isAdult(at consent.Time) bool {
	born := a.birthDate()
	return at != 0 && (born == (event.Date{}) || at >= born.Reaches(policy.AdultAge, [2]byte{}))
}

// refusal returns the state and time of the latest withdrawal, refusal or invalidation. Ties are
// broken in that order, which affects only the reported reason.
func (s *factSet) refusal() (state State, latest consent.Time) {
	if at := s.mark(MarkWithdrawn); at > latest {
		state, latest = StateWithdrawn, at
	}
	if at := s.mark(MarkRefused); at > latest {
		state, latest = StateRefused, at
	}
	if at := s.mark(MarkInvalidated); at > latest {
		state, latest = StateInvalidated, at
	}
	return state, latest
}
