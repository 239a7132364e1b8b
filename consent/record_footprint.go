package consent

import "iter"

// Footprint is everything by which a record of plain consents and their opt-outs can affect an
// answer, under its own id or as an alias. Retention uses it to decide whether a record may be
// deleted.
type Footprint struct {
	Newest Time // the time of the latest event
	// StringsEnd is the end of the last TC string that a consent comes from, or zero.
	StringsEnd Time

	// Consents has the permissions with a consent or a request.
	Consents []NameID
	// OptOuts has the permissions and purposes with a refusal or a withdrawal. A recorded use is
	// listed too, because it ends a consent to a single use.
	OptOuts []NameID
	// Forms has the hashes of the consents' references, as Event.FormHash returns them.
	Forms []uint16
}

// Footprint fills f, reusing its slices, and reports whether f describes the whole record. That is
// false for a record with any other fact, such as an objection, an attribute, a link, an opt-out of
// everything, or dates that the person set.
func (r Record) Footprint(t *Tenant, f *Footprint) (isComplete bool) {
	*f = Footprint{
		Newest: r.Newest(), Consents: f.Consents[:0], OptOuts: f.OptOuts[:0], Forms: f.Forms[:0],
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
			// These dates also limit TC strings, and later consents with the same reference.
			return false
		}
	}

	for _, word := range r.facts() {
		if !f.addFact(word, t.Names) {
			return false
		}
	}

	// An undo or a restore may leave a record that has only hashes, of unknown permissions.
	return len(f.Consents)+len(f.OptOuts) > 0
}

// addFact adds a fact, and reports whether a footprint can describe it. The cases list the facts
// that it can, so a new kind of fact keeps its record.
func (f *Footprint) addFact(word uint64, names *Names) bool {
	kind, id, value := factOf(word)
	switch {
	case kind == factKind(MarkWithdrawn), kind == factKind(MarkRefused):
		// An opt-out of a channel or of everything also applies to purposes that don't exist yet.
		if id == 0 || names.at(id).kind == ChannelName {
			return false
		}
		f.OptOuts = append(f.OptOuts, id)
	case kind == factLastUsed:
		// Under a channel, it is the click in a confirmation mail, which denies nothing.
		if names.at(id).kind != ChannelName {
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
		f.Forms = append(f.Forms, uint16(hash&hashMask))
	}
}

// UntimedConsent is a recorded consent that came without a time of its own. It may be a replay, so
// the record of an alias can invalidate it, or give it an earlier time.
type UntimedConsent struct {
	Permission *Permission // nil if the policy doesn't declare it
	At         Time        // the time of its arrival, or of its list
	Form       uint16      // the hash of its reference, or zero
	// YieldsToOptOuts means that even an earlier opt-out under an alias invalidates it.
	YieldsToOptOuts bool
}

// UntimedConsents returns the record's consents without a time of their own, given a bound policy.
// The consents of TC strings are left out, because they end by the string's date.
func (r Record) UntimedConsents(p *Policy) iter.Seq[UntimedConsent] {
	return func(yield func(UntimedConsent) bool) {
		for i := range r.grantCount() {
			g := r.grant(i)
			first, _ := r.grantsOf(g.permission)
			isUndated := grantNotes(r.fact(factUndated, g.permission)).of(i - first).undated
			hash := r.referenceHashOf(g)

			isUntimed := isUndated || hash&hashLacksTime != 0
			if !isUntimed || r.isStringGrant(i, p) {
				continue
			}

			untimed := UntimedConsent{
				At: g.at, Form: uint16(hash & hashMask),
				YieldsToOptOuts: isUndated || hash == hashLacksTime,
			}
			if index, isDeclared := p.byID[g.permission]; isDeclared {
				untimed.Permission = &p.Permissions[index]
			}
			if !yield(untimed) {
				return
			}
		}
	}
}

// limitsOfGrant returns the start and end dates of the grant at an index.
func (r Record) limitsOfGrant(i int) (validFrom, expiresAt Time) {
	permission := r.grant(i).permission
	first, _ := r.grantsOf(permission)
	return r.limits(permission, i-first)
}

// isStringGrant reports whether Decide takes the grant at an index for the consent in a TC string.
func (r Record) isStringGrant(i int, p *Policy) bool {
	g := r.grant(i)
	validFrom, expiresAt := r.limitsOfGrant(i)
	index, isDeclared := p.byID[g.permission]
	return isDeclared && p.Permissions[index].stringDate(g.at, validFrom, expiresAt) != 0
}
