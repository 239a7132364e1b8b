package rules

import (
	"iter"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Footprint summarizes how a record with only simple consents and opt-outs can affect decisions,
// directly or as an alias. Retention uses it to determine whether the record can be deleted.
type Footprint struct {
	Newest consent.Time // the time of the latest event
	// StringsEnd is the latest expiry of a consent from a TC string, or zero.
	StringsEnd consent.Time

	// Consents holds the permissions for which consent was given or requested.
	Consents []event.NameID
	// OptOuts lists the permissions and purposes with a refusal or withdrawal. It also lists
	// permissions with a Used event, which ends a single-use consent.
	OptOuts []event.NameID
	// Submissions holds the hashes of the consents' references, as SubmissionHash returns them.
	Submissions []uint16
}

// Footprint fills f, reusing its slices, and reports whether f describes the whole record. That is
// false for a record with any other fact, such as an objection, an attribute, a link, an opt-out of
// everything, or dates that the person set.
func (r Record) Footprint(t *policy.Tenant, f *Footprint) (isComplete bool) {
	*f = Footprint{
		Newest:      r.Newest(),
		Consents:    f.Consents[:0],
		OptOuts:     f.OptOuts[:0],
		Submissions: f.Submissions[:0],
	}

	for i := range r.grantCount() {
		g := r.grant(i)
		f.Consents = append(f.Consents, g.permission)
		f.addForm(r.referenceHashOf(g))

		validFrom, expiresAt := r.limitsOfGrant(i)
		switch {
		case r.isStringGrant(i, t.Policy):
			f.StringsEnd = max(f.StringsEnd, expiresAt)
		case validFrom != 0 || expiresAt != 0:
			// A Footprint can't represent a start or end date that the person chose. Such dates
			// reach beyond this consent: they also restrict TC strings, and later consents with the
			// same evidence reference.
			return false
		}
	}

	for _, word := range r.facts() {
		if !f.addFact(word, t.Names) {
			return false
		}
	}

	// Report a footprint without any permission as incomplete. After an undo or restore, a record
	// may hold only hashes of submitted forms, which don't say which permissions they affect.
	return len(f.Consents)+len(f.OptOuts) > 0
}

// addFact adds a fact, and reports whether a Footprint can represent it. The cases are an
// allowlist, so a new fact kind prevents deletion by default.
func (f *Footprint) addFact(word uint64, names *event.Names) bool {
	kind, id, value := factOf(word)
	switch {
	case kind == factKind(MarkWithdrawn), kind == factKind(MarkRefused):
		// A Footprint can't represent a channel-wide or global opt-out, which also applies to
		// purposes added later.
		if id == 0 || names.IsChannel(id) {
			return false
		}
		f.OptOuts = append(f.OptOuts, id)
	case kind == factLastUsed:
		// For a channel, factLastUsed is the time of a confirmation click rather than a use. That
		// never causes a denial, so skip it.
		if !names.IsChannel(id) {
			f.OptOuts = append(f.OptOuts, id)
		}
	case kind == factRequested, kind == factEvicted, kind == factUndated, kind.isTerm():
		f.Consents = append(f.Consents, id)
	case kind == factSubject && id >= submissionFacts && id < residenceFacts:
		hash, _ := submissionOf(word)
		f.addForm(hash)
	case kind == factSubject && id >= lastSubmissionFacts && id < revocationFacts:
		f.addForm(referenceHash(value & uint64(hashMask)))
	default:
		return false
	}
	return true
}

func (f *Footprint) addForm(hash referenceHash) {
	if hash&hashMask != 0 {
		f.Submissions = append(f.Submissions, uint16(hash&hashMask))
	}
}

// UntimedConsent is a recorded consent that came without an explicit time. It may repeat a consent
// given under an alias, so that alias's record can invalidate or backdate it.
type UntimedConsent struct {
	Permission *policy.Permission // nil if the policy doesn't declare it
	At         consent.Time       // arrival time or, for an import, the date of the list
	Submission uint16             // hash of the consent's evidence reference, or zero
	// YieldsToOptOuts is set if an opt-out under one of the person's aliases overrides the consent,
	// even if the opt-out has an earlier timestamp.
	YieldsToOptOuts bool
}

// UntimedConsents yields the record's consents that have no explicit time. p must have its NameIDs
// set (see Policy.Bind). Consents from TC strings are excluded, because their expiry is fixed by
// the string's date.
func (r Record) UntimedConsents(p *policy.Policy) iter.Seq[UntimedConsent] {
	return func(yield func(UntimedConsent) bool) {
		for i := range r.grantCount() {
			g := r.grant(i)
			isUndated := r.isUndatedGrant(i)
			hash := r.referenceHashOf(g)

			isUntimed := isUndated || hash&hashLacksTime != 0
			if !isUntimed || r.isStringGrant(i, p) {
				continue
			}

			untimed := UntimedConsent{
				At:              g.at,
				Submission:      uint16(hash & hashMask),
				YieldsToOptOuts: isUndated || hash == hashLacksTime,
				Permission:      p.PermissionByID(g.permission),
			}
			if !yield(untimed) {
				return
			}
		}
	}
}

// limitsOfGrant returns the start and end dates of grant i.
func (r Record) limitsOfGrant(i int) (validFrom, expiresAt consent.Time) {
	permission := r.grant(i).permission
	first, _ := r.grantsOf(permission)
	return r.limits(permission, i-first)
}

// isStringGrant reports whether grant i has the dates of a consent from a TC string. Unlike
// stringDate, it ignores stringPrecision, because every release must delete the same records.
func (r Record) isStringGrant(i int, p *policy.Policy) bool {
	g := r.grant(i)
	validFrom, expiresAt := r.limitsOfGrant(i)
	permission := p.PermissionByID(g.permission)
	return permission != nil && permission.TCF != 0 && stringDateOf(g.at, validFrom, expiresAt) != 0
}
