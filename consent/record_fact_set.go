package consent

// maxScannedFacts is the maximum number of facts that are read one by one. Larger records, which
// are rare, are searched instead.
const maxScannedFacts = 32

// factSet holds a record's facts about one permission, by kind. Each entry is the latest value that
// applies to the permission, or zero.
type factSet [1 << kindBits]uint64

// read fills the set, and returns the traits of the record. all is the result of r.facts.
func (s *factSet) read(r Record, all []uint64, p *Permission) traits {
	facts, last := decidingFacts(all)
	if len(facts) > 0 && len(p.Former) > 0 {
		s.readFormer(r, p)
	}
	if len(facts) > maxScannedFacts {
		s.search(r, p)
		return s.traits(facts, last)
	}

	for _, word := range facts {
		kind, id, value := factOf(word)
		switch {
		case !kind.covers(id, p):
		case kind == factAuthorised:
			// A guardian's answer about this permission takes precedence over an answer about all.
			// It is sorted later, so it overwrites that answer.
			s[kind] = value
		default:
			s[kind] = max(s[kind], value)
		}
	}

	// Only few records have one of the times that readSubject reads. guardianRefused has the lowest
	// of their numbers.
	if last >= factKey(factSubject, guardianRefused) {
		s.readSubject(r, p)
	}
	return s.traits(facts, last)
}

// search is read for large records: it searches for each kind.
func (s *factSet) search(r Record, p *Permission) {
	for kind := range factKinds {
		switch {
		case kind == factUndated, kind == factSubject:
			// readSubject sets these entries.
		case kind.isMark():
			// readFormer may have found a later mark.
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

// readSubject reads the times under factSubject that decisions use.
func (s *factSet) readSubject(r Record, p *Permission) {
	// The erasure of another id of the person acts as a withdrawal from everything. A permission
	// that is exempt from erasure continues, as it would after an erasure of this id.
	if at := uint64(r.subjectTime(otherErased)); at != 0 && !p.isExemptFromErasure() {
		s[MarkWithdrawn] = max(s[MarkWithdrawn], at)
	}

	// Scanning may have left other values in these two entries. The entry of factSubject gets the
	// time of a guardian's refusal, if that refusal is about all permissions or about this one. The
	// time alone doesn't show that, because it stays in the record after an authorisation.
	s[factSubject], s[factUndated] = 0, 0
	if s.attributes().isFalse(answerGuardian) || s.at(factAuthorised) == notAuthorised {
		s[factSubject] = uint64(r.subjectTime(guardianRefused))
	}
}

// readFormer reads the opt-outs of names that the permission may have had. Anna unsubscribes from
// newsletter/mail, which is then renamed to newsletter/email. Her opt-out still applies.
func (s *factSet) readFormer(r Record, p *Permission) {
	names := r.formerNames(p)
	for _, word := range r.facts() {
		kind, id, at := factOf(word)
		i, isFormer := findScope(names, id)
		if !isFormer || !kind.isOptOut() {
			continue
		}

		isLifted := Time(at) < r.lastLifted(MarkKind(kind), names[i])
		if !isLifted || r.outlastsRevocation(p, MarkKind(kind), id, Time(at)) {
			s[kind] = max(s[kind], at)
		}
	}
}

// formerNames returns the former names whose opt-outs apply to a permission.
func (r Record) formerNames(p *Permission) []ScopeID {
	// The opt-out of a former channel ends a proven consent only if that channel never existed
	// beside this one. Otherwise dropping one of two apps would end the consents to the other.
	// All former names apply in three cases:
	//
	//   - Without a proven consent, nothing shows that the person wants this channel.
	//   - A permission without a channel stands for its whole purpose, so the opt-out of any former
	//     channel ends its consent: withdrawing tips/web ends an older consent to tips.
	//   - If the permission doesn't rest on consent, there is no consent to protect. The opt-out is
	//     an objection to the other bases, which only a later consent overrides.
	if p.ChannelID != 0 && p.HasBasis(BasisConsent) && r.firstProven(p.ID) != 0 {
		return p.Renamed
	}
	return p.Former
}

// outlastsRevocation reports whether a lifted opt-out of a former name still applies to the basis
// consent, as it would under the permission's own name. For other bases, see unliftedOptOut.
func (r Record) outlastsRevocation(p *Permission, kind MarkKind, name NameID, at Time) bool {
	// No revocation takes back the answer to a question for consent. An objection is no such
	// answer.
	isAnswer := kind == MarkWithdrawn || kind == MarkRefused
	if !isAnswer || !p.HasBasis(BasisConsent) {
		return false
	}
	if _, isRenamed := findScope(p.Renamed, name); isRenamed {
		return true
	}

	// The answer may have been about another channel. Only the consents that it ended stay ended.
	first, end := r.grantsOf(p.ID)
	return first < end && r.grant(first).at <= at
}

// firstProven returns the time of the first proven consent to a permission, or zero.
func (r Record) firstProven(permission NameID) Time {
	for i, end := r.grantsOf(permission); i < end; i++ {
		if g := r.grant(i); g.proven() {
			return g.at
		}
	}
	return 0
}

// covers reports whether a fact of the kind under a name applies to a permission. Zero stands for
// everything. Only marks can be under a purpose or a channel.
func (k factKind) covers(id NameID, p *Permission) bool {
	return id == 0 || id == p.ID || (k.isMark() && (id == p.PurposeID || id == p.ChannelID))
}

func (s *factSet) at(kind factKind) Time { return Time(s[kind]) }

func (s *factSet) mark(kind MarkKind) Time { return Time(s[kind]) }

func (s *factSet) attributes() attributes { return attributes(s[factAttributes]) }

func (s *factSet) isTrue(of answer) bool { return s.attributes().isTrue(of) }

// isSaleErased reports whether the person was erased, and has bought nothing since.
func (s *factSet) isSaleErased() bool {
	erasedAt := s.at(factErased)
	return erasedAt != 0 && s.at(factLastSale) <= erasedAt
}

// needsGuardian reports whether a consent lacks a guardian's authorisation: the person was under
// the age of consent when they gave it, or their guardian has refused. Art. 8 GDPR.
func (s *factSet) needsGuardian(r Record, p *Permission, givenAt Time) bool {
	attrs := s.attributes()
	born := attrs.birthDate()
	refusedAt := s.at(factSubject) // see readSubject
	authorisedUntil := s.at(factAuthorised)

	switch {
	case born == (Date{}) && refusedAt == 0:
		// Without a birth date, a person is taken for an adult.
		return false
	case givenAt <= authorisedUntil:
		// An authorisation applies to the consents up to its time, and not to later ones.
		return false
	case authorisedUntil == 0 && attrs.isTrue(answerGuardian):
		// Under the first release's rules, an authorisation has no time. It applies to all.
		return false
	case born != (Date{}) && givenAt < r.consentsFrom(p, born, givenAt):
		// The age at the time of the consent decides. Growing up doesn't make it valid.
		return true
	case refusedAt == 0:
		// The person was old enough, and no guardian has refused.
		return false
	default:
		// From the age of consent on, a child's own consent is enough. But a refusal for an adult
		// doesn't end, even if the birth date of another id says that the person was a child then.
		return attrs.isAdult(refusedAt) || r.fact(factSubject, bornElsewhere)&endlessRefusal != 0
	}
}

// isAdult reports whether the person was of age at a time. A person without a birth date is taken
// for an adult. Callers pass the time of a guardian's refusal, which is zero without one. For the
// zero time it returns false.
func (a attributes) isAdult(at Time) bool {
	born := a.birthDate()
	return at != 0 && (born == (Date{}) || at >= born.reaches(adultAge, [2]byte{}))
}

// refusal returns the state and the time of the latest withdrawal, refusal or invalidation. At
// equal times the first of these wins. Each of the three ends the consent, so that order only
// chooses the reason.
func (s *factSet) refusal() (state State, latest Time) {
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
