package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

const (
	// maxGrants is the maximum number of grants that a record stores per permission.
	maxGrants = 4
	// grantRequirements is the number of requirements that requirementsMet checks.
	grantRequirements = 6

	// permissionShift is the position of the permission in a grant's first word.
	permissionShift = timeBits + flagBits
)

// grantFlags are properties of a grant.
type grantFlags uint8

const (
	grantExplicit grantFlags = 1 << iota
	grantOverridesRestriction
	grantMethod    // The method is known and lawful.
	grantSource    // The evidence names its source.
	grantReference // The evidence has a reference to the proof, or the hash of the notice.

	grantProof = grantMethod | grantSource | grantReference
)

// grant is a consent to one permission, decoded from two words of a record. Keep it to four fields,
// because the compiler doesn't hold larger structs in registers.
type grant struct {
	permission event.NameID
	at         consent.Time
	// confirmedAt is the time of the first confirmation after the grant, or zero.
	confirmedAt consent.Time
	grantEvidence
}

// grantEvidence records how a consent was given.
type grantEvidence struct {
	notice uint32
	flags  grantFlags
	hash   referenceHash
}

// A confirmation is stored in 32 bits, as its delay after the grant:
//
//   - A delay of up to 24 days is stored as milliseconds plus one. Zero means unconfirmed.
//   - A longer delay sets the inSeconds bit, and is rounded up to seconds. Policy deadlines are
//     whole seconds, so rounding never moves a confirmation past one.
//   - Small values with the inSeconds bit are therefore unused. Unconfirmed grants store their
//     referenceHash in that range.
const (
	inSeconds    = 1 << 31
	maxMillis    = inSeconds - 2
	maxSeconds   = inSeconds - 1
	millisPerSec = 1000

	// roundingError bounds how far a stored confirmation time can exceed the time of the record's
	// newest event. The error accumulates: each merge of grants may backdate the grant, and round
	// its confirmation delay up again.
	roundingError = dayLength
)

// grantOf decodes the two words of a grant: see record_layout.go.
func grantOf(first, second uint64) grant {
	g := grant{
		permission: event.NameID(first >> permissionShift),
		at:         consent.Time(first>>flagBits) & event.MaxTime,
		grantEvidence: grantEvidence{
			notice: uint32(second >> 32),
			flags:  grantFlags(first & (1<<flagBits - 1)),
		},
	}

	switch code := uint32(second); {
	case code>>referenceHashBits == inSeconds>>referenceHashBits:
		// Small values with the inSeconds bit encode an unconfirmed grant's reference hash.
		g.hash = referenceHash(code & (1<<referenceHashBits - 1))
	case code&inSeconds != 0:
		g.confirmedAt = g.at + consent.Time(code&^inSeconds)*millisPerSec
	case code != 0:
		g.confirmedAt = g.at + consent.Time(code) - 1
	}
	return g
}

// words encodes the grant as two words. The reference hash shares a field with the confirmation
// time, so it is stored only for unconfirmed grants.
func (g grant) words() (first, second uint64) {
	first = uint64(g.permission)<<permissionShift | uint64(g.at)<<flagBits | uint64(g.flags)
	second = uint64(g.notice) << 32
	if g.confirmedAt == 0 {
		if g.hash != 0 {
			second |= inSeconds | uint64(g.hash)
		}
		return first, second
	}

	millis := g.confirmedAt - g.at
	if millis <= maxMillis {
		return first, second | uint64(uint32(millis)+1)
	}

	// A confirmation delay over 68 years overflows the field, so the confirmation is ignored.
	if seconds := (millis + millisPerSec - 1) / millisPerSec; seconds <= maxSeconds {
		second |= inSeconds | uint64(seconds)
	}
	return first, second
}

// proven reports whether the proof is complete. Art. 7(1) GDPR.
func (g grant) proven() bool { return g.flags&grantProof == grantProof }

// isConfirmed reports whether a consent was confirmed within the permission's deadline, or needs no
// confirmation.
func isConfirmed(p *policy.Permission, given, confirmed consent.Time) bool {
	if !p.DoubleOptIn {
		return true
	}
	return confirmed != 0 && (p.ConfirmWithin == 0 || int64(confirmed-given) <= p.ConfirmWithin)
}

// strength ranks grants for eviction. The weakest are evicted first.
func (g grant) strength() int {
	switch {
	case !g.proven():
		return 0
	case g.confirmedAt == 0:
		return 1
	default:
		return 2
	}
}

// requirementsMet returns how many requirements the grant meets before the first failure. They are
// checked in this order: restriction, explicit consent, proof, guardian authorization, double
// opt-in, notice version. Guardian authorization is checked only if a factAuthorised entry applies
// to p, or the person has changed countries. Time limits aren't checked.
//
// Unlike in the decision table, proof is checked before guardian authorization, so that a child's
// unauthorized consent outranks an unproven consent. The former rules out other legal bases and the
// latter doesn't, so the opposite ranking could turn DENY into ALLOW.
func (g grant) requirementsMet(r Record, p *policy.Permission, facts *factSet) int {
	restrictedAt := facts.at(factRestricted)
	isRestricted := restrictedAt != 0 && p.RestrictionExemption == ""

	switch {
	case isRestricted && (g.flags&grantOverridesRestriction == 0 || g.at <= restrictedAt):
		// A restriction is overridden only by a later consent that does so explicitly. Art. 18(2)
		// GDPR.
		return 0
	case g.flags&grantExplicit == 0 && (p.SignificantDecision || p.SpecialCategory):
		// Art. 22(2)(c) and 9(2)(a) GDPR require an explicit consent.
		return 1
	case p.ProofRequired && !g.proven():
		return 2
	case (facts.at(factAuthorised) != 0 || r.hasMoved(0, event.MaxTime-1)) &&
		facts.needsGuardian(r, p, g.at):
		// Age usually doesn't affect the ranking, because the person is older at each later grant.
		// It does if an authorization covers only an earlier grant, or if a move raised the age of
		// consent.
		return 3
	case !isConfirmed(p, g.at, g.confirmedAt):
		return 4
	case g.notice < p.NoticeMin:
		return 5
	default:
		return grantRequirements
	}
}

// meetsAllRequirements reports whether the grant meets all requirements except time limits. Unlike
// requirementsMet, which only ranks grants, it always checks the person's age.
func (g grant) meetsAllRequirements(r Record, p *policy.Permission, facts *factSet) bool {
	return g.requirementsMet(r, p, facts) == grantRequirements && !facts.needsGuardian(r, p, g.at)
}

// latestDenial returns the time of the latest opt-out that a consent to p must override, or zero.
func (s *factSet) latestDenial(p *policy.Permission) consent.Time {
	latest := max(s.mark(MarkRefused), s.marketingObjection(p),
		s.unliftedObjection(MarkObjectedProcessing, MarkLiftedProcessing))

	// Count a withdrawal only if consent isn't among the permission's legal bases, where it acts as
	// an objection. Otherwise any later consent overrides it, even an unproven one, so it doesn't
	// affect which grant is chosen (see denialApplies).
	if !p.HasBasis(consent.BasisConsent) {
		latest = max(latest, s.mark(MarkWithdrawn))
	}

	// Fail closed by treating possible marketing as marketing.
	if p.MayBeMarketing {
		latest = max(latest, s.unliftedObjection(MarkObjectedMarketing, MarkLiftedMarketing))
	}

	// A suppression applies only to advertising.
	if isAdvertising(p) || p.MayBeMarketing {
		latest = max(latest, s.at(factSuppressed))
	}
	return latest
}

// overrides reports whether the grant overrides an opt-out. It must be later, proven, and confirmed
// if the permission requires that (see hasLaterConsent).
func (g grant) overrides(optedOutAt consent.Time, p *policy.Permission) bool {
	return g.at > optedOutAt && g.proven() && isConfirmed(p, g.at, g.confirmedAt)
}

// grant returns the record's i'th grant, counting across all permissions.
func (r Record) grant(i int) grant {
	offset := headerWords + grantWords*i
	return grantOf(r[offset], r[offset+1])
}

// grantFor returns grant i, which belongs to permission p. It omits a double opt-in confirmation
// that may be a replay, if p needs a clear one. first is the index of p's first grant.
func (r Record) grantFor(p *policy.Permission, i, first int) grant {
	g := r.grant(i)
	isUnclear := p.DoubleOptIn && grantNotes(r.fact(factUndated, p.ID)).of(i-first).unclear
	if isUnclear && r.needsClearConfirmation(p) {
		g.confirmedAt = 0
	}
	return g
}

// needsClearConfirmation reports whether a confirmation for p needs its own time or its consent's
// reference. It always does with confirm_by_reference, and otherwise after an opt-out. Anna
// confirms and unsubscribes, and a stranger signs her address up again. The CRM's nightly
// "confirmed" must not confirm that sign-up.
func (r Record) needsClearConfirmation(p *policy.Permission) bool {
	if p.ConfirmByReference || p.TrustsRecord {
		return p.ConfirmByReference
	}

	optedOutAt := max(r.Mark(MarkWithdrawn, p), r.Mark(MarkInvalidated, p), r.SuppressedAt(),
		r.LastErasure(), r.Mark(MarkObjectedMarketing, p), r.Mark(MarkObjectedProcessing, p),
		r.signalFor(p))
	return optedOutAt != 0 || (r.Mark(MarkRefused, p) != 0 && !r.isFirstSignUp(p.ID))
}

// isFirstSignUp reports whether the permission has a consent, and no earlier one has ended. Anna
// leaves a box unticked, and signs up later. She has no confirmation that could be replayed.
//
// A record remembers only the ended consents that had a reference. So it can tell only if the
// application sends references, as the current consent shows.
func (r Record) isFirstSignUp(permission event.NameID) bool {
	first, end := r.grantsOf(permission)
	hasReference := first < end && r.referenceHashOf(r.grant(end-1))&hashMask != 0
	return hasReference && r.fact(factSubject, lastSubmissionID(permission)) == 0
}

// ignoresConfirmation reports whether grantFor omits the confirmation of p's latest consent.
func (r Record) ignoresConfirmation(p *policy.Permission) bool {
	first, end := r.grantsOf(p.ID)
	return first < end && r.grantFor(p, end-1, first) != r.grant(end-1)
}

// grantNotes packs one grantNote per grant of a permission into a word, which the record stores
// under factUndated. Starting at the lowest bit, it has one bitmap of maxGrants bits for each of
// the fields "undated", "unclear" and "ended", followed by a "uses" counter of usesBits bits per
// grant.
type grantNotes uint64

// grantNote holds the rarely needed properties of a grant. Records from before StrictAttributeRules
// store only the undated flag.
type grantNote struct {
	// undated is set if the actual time of the consent is unknown.
	undated bool
	// unclear is set if the grant's double opt-in confirmation may be a replay that belongs to an
	// earlier consent.
	unclear bool
	// ended is set if a use under this or another id consumed the grant.
	ended bool
	// uses counts how often the permission was used between this grant and the next, excluding uses
	// whose reference identifies a consent. It saturates at maxGrants.
	uses uint8
}

const usesBits = 3

// of unpacks the properties of one grant. position is its index among the permission's grants.
func (n grantNotes) of(position int) grantNote {
	return grantNote{
		undated: n>>position&1 == 1,
		unclear: n>>(maxGrants+position)&1 == 1,
		ended:   n>>(2*maxGrants+position)&1 == 1,
		uses:    uint8(n >> (3*maxGrants + usesBits*position) & (1<<usesBits - 1)),
	}
}

// bits is the inverse of grantNotes.of: it packs n into the bits for the grant at the given index.
func (n grantNote) bits(position int) grantNotes {
	notes := grantNotes(n.uses) << (3*maxGrants + usesBits*position)
	for field, isSet := range [...]bool{n.undated, n.unclear, n.ended} {
		if isSet {
			notes |= 1 << (maxGrants*field + position)
		}
	}
	return notes
}

// grantsOf returns the index range of a permission's grants.
func (r Record) grantsOf(permission event.NameID) (first, end int) {
	n := r.grantCount()
	if n == 0 {
		return 0, 0
	}

	// Grants are sorted by permission. A binary search finds the first, and a short scan the end.
	words := r[headerWords : headerWords+grantWords*n]
	for end = n; first < end; {
		middle := (first + end) >> 1
		if words[grantWords*middle] < uint64(permission)<<permissionShift {
			first = middle + 1
		} else {
			end = middle
		}
	}
	for end < n && words[grantWords*end]>>permissionShift == uint64(permission) {
		end++
	}
	return first, end
}

// limits returns the start and end dates of the permission's grant at position. Zero means no
// limit.
func (r Record) limits(permission event.NameID, position int) (validFrom, expiresAt consent.Time) {
	k := factKind(position)
	return consent.Time(r.fact(factValidFrom+k, permission)),
		consent.Time(r.fact(factExpiresAt+k, permission))
}

// earlier returns the earlier of two times, ignoring zero values.
func earlier(a, b consent.Time) consent.Time {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// effectiveGrant returns the index of the grant in [first, end) that decides p. It skips single-use
// grants that are marked as consumed, and returns the latest grant if all of them are. It prefers a
// usable grant that overrides the latest opt-out, then the grant that meets the most requirements,
// and then the latest.
func (r Record) effectiveGrant(p *policy.Permission, first, end int, facts *factSet) int {
	notes := grantNotes(r.fact(factUndated, p.ID))
	optedOutAt := facts.latestDenial(p)
	restsOnConsent := p.HasBasis(consent.BasisConsent)

	best := end - 1
	bestScore := -1
	for i := end - 1; i >= first; i-- {
		// Skip a single-use consent if a recorded use named it by its reference. hasUnused handles
		// uses without a reference. If all grants are consumed, the latest is returned, and
		// isUsedUp denies it.
		if p.Once && notes.of(i-first).ended {
			continue
		}
		g := r.grantFor(p, i, first)
		score := g.requirementsMet(r, p, facts)

		// Among grants that meet all requirements, prefer one that overrides the opt-out, even if
		// it isn't the latest. Otherwise a further opt-out could remove the latest grant, uncover
		// the overriding one, and so turn DENY into ALLOW. If consent isn't among the permission's
		// legal bases, grants serve only to override opt-outs, and needn't meet the requirements.
		isUsable := score == grantRequirements || !restsOnConsent
		if optedOutAt != 0 && isUsable && g.overrides(optedOutAt, p) {
			score += grantRequirements + 1
		}

		if score > bestScore {
			best, bestScore = i, score
		}
	}
	return best
}
