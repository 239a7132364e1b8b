package rules

import (
	"errors"
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

var errRecord = errors.New("invalid record")

// Validate returns an error if the record is malformed or corrupt. A valid record is safe to use
// with all methods.
func (r Record) Validate() error {
	// Format 0 is never written. It indicates a missing or corrupt header, which is rejected below.
	if format := r.headerFormat(); format > newestFormat || (format != 0 && format < firstFormat) {
		return fmt.Errorf("%w: unsupported format %d (supported: %d to %d): %w",
			errRecord, format, firstFormat, newestFormat, version.ErrUnknownFormat)
	}

	// Validate the header first, because it determines where the facts start.
	if !r.hasValidHeader() || !r.hasValidFacts() || !r.hasValidGrants() {
		return errRecord
	}
	return nil
}

// hasValidHeader reports whether the header is consistent with the record's length and facts.
func (r Record) hasValidHeader() bool {
	// This also rejects a record that is too short for a header, for which grantCount returns zero.
	if len(r) < headerWords+grantWords*r.grantCount() || len(r) > MaxRecordWords {
		return false
	}

	// The mask includes the unused header bits, so the range check also verifies that they are
	// zero.
	format := r[0] & (1<<countShift - 1)
	return format >= r.requiredFormat() && format <= newestFormat && r.Newest() >= event.MinTime
}

// hasValidFacts reports whether the facts are sorted, with one valid fact for each kind and name.
func (r Record) hasValidFacts() bool {
	var previous uint64
	for _, word := range r.facts() {
		// Keys must be strictly increasing. Setting all value bits of the previous word makes the
		// comparison ignore the values.
		if previous != 0 && word <= previous|uint64(event.MaxTime) {
			return false
		}
		if kind, id, value := factOf(word); value == 0 || !r.validFact(kind, id, value) {
			return false
		}
		previous = word
	}
	return true
}

// hasValidGrants reports whether the grants are sorted and well formed.
func (r Record) hasValidGrants() bool {
	var previous limitedGrant
	position := 0 // index within the permission's grants
	for i := range r.grantCount() {
		consent := limitedGrant{grant: r.grant(i)}
		if consent.permission == previous.permission {
			position++
		} else {
			position = 0
		}
		consent.validFrom, consent.expiresAt = r.limits(consent.permission, position)

		first, second := consent.words()
		at := headerWords + grantWords*i
		switch {
		case consent.permission == 0, consent.at == 0:
			return false
		case consent.at > r.Newest(), consent.confirmedAt > r.Newest()+roundingError:
			return false
		case first != r[at], second != r[at+1]:
			// The encoding must be canonical.
			return false
		case consent.permission < previous.permission, position >= maxGrants:
			return false
		case position > 0 && !r.mayFollow(previous, consent):
			return false
		}
		previous = consent
	}
	return true
}

// mayFollow reports whether two grants of one permission can be adjacent in a valid record.
//
// The earlier grant is accepted even if the later one makes it redundant. The fold may have kept it
// because of a fact that has since been removed, such as a guardian's authorization.
func (r Record) mayFollow(previous, next limitedGrant) bool {
	// Reject grants that are out of order, or identical except for their reference hashes.
	previous.hash = next.hash
	if next.at < previous.at || next.grant == previous.grant {
		return false
	}

	// Before StrictAttributeRules, a consent's start and end dates also limited all earlier
	// consents. In such records, a grant's validity period must therefore lie within that of the
	// next grant.
	return r.FoldedBy() >= version.StrictAttributeRules || previous.within(next)
}

// validFact reports whether a fact's id and value are valid for its kind.
func (r Record) validFact(kind factKind, id event.NameID, value uint64) bool {
	first, end := r.grantsOf(id)
	switch {
	case kind >= factKinds, kind.perPermission() && id == 0:
		return false
	case kind.isTerm():
		// A start or end date must belong to an existing grant.
		position := int(kind-factValidFrom) % maxGrants
		return position < end-first
	}

	isPast := value <= uint64(r.Newest())
	switch kind {
	case factSuppressed, factRestricted, factErased, factLastSale:
		// These facts apply to the whole person, so they never name a permission.
		return id == 0 && isPast
	case factAttributes:
		return id == 0 && attributes(value).valid()
	case factEvicted:
		// The permission must have a grant, because eviction never removes the last one.
		return first < end && isPast
	case factEnded:
		// This is the end date of a consent that a blocking event removed, so it needs no grant,
		// and may be in the future.
		return true
	case factUndated:
		// The value packs extra properties of each grant (see grantNote). Only the bits of existing
		// grants may be set.
		var possible grantNotes
		for position := range end - first {
			possible |= grantNote{true, true, true, 1<<usesBits - 1}.bits(position)
		}
		return value&^uint64(possible) == 0
	case factSubject:
		return validSubjectFact(id, isPast)
	case factAuthorised:
		// An explicit per-permission authorization is stored as MaxTime.
		return isPast || (id != 0 && consent.Time(value) == event.MaxTime)
	default:
		return isPast
	}
}

// validSubjectFact validates a factSubject entry. isPast reports whether its time is at or before
// the record's newest event.
func validSubjectFact(id event.NameID, isPast bool) bool {
	switch {
	case id >= residenceFacts:
		// Don't validate the time, because a current residence ends at MaxTime.
		_, country := residenceOf(factKey(factSubject, id))
		return event.IsCountry(countryText(country))
	case id >= lastSubmissionFacts:
		// Revocation and submission times may come from events that have since been removed, so
		// they may be later than the record's newest event.
		return true
	default:
		return id != 0 && id < subjectTimes && isPast
	}
}

// valid reports whether the packed attributes are well formed.
func (a attributes) valid() bool {
	for of := answerGuardian; of <= answerBusiness; of += answerBits {
		if a>>of&answerMask == answerYes|answerNo {
			return false
		}
	}

	if country := a.country(); country != [2]byte{} && !event.IsCountry(string(country[:])) {
		return false
	}
	born := a.birthDate()
	return born == event.Date{} || event.IsBirthDate(born, 0)
}
