package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// A record has the following layout (field widths in bits):
//
//	word 0       newest 43 | number of grants 14 | unused 3 | format 4
//	word 1       index 42 | tenant 22
//	each grant   permission 16 | given at 43 | flags 5
//	             notice version 32 | confirmation 32
//	each fact    kind 5 | name 16 | value 43
//
// The format is 2 plus the rules version that folded the record. Grants are sorted by permission
// and time. Facts are sorted by kind and name, which form a unique key.
//
// A subject with four grants takes ten words. Uncommon data is stored as facts, so it takes space
// only in the records that have it.
const (
	// MaxTenant is the highest tenant number that a record can hold.
	MaxTenant = 1<<tenantBits - 1
	// MaxRecordWords is the maximum length of a record. A scoped blocking event that doesn't fit is
	// widened to all permissions.
	MaxRecordWords = maxScopedWords + int(factKinds) + subjectWords

	firstFormat  = 2 // the format of UnversionedRules
	newestFormat = firstFormat + uint64(version.NewestFold)
	headerWords  = 2
	grantWords   = 2
	// maxScopedWords limits the space for grants and scoped facts. Additional space is reserved for
	// global facts and factSubject.
	maxScopedWords = 16_000
	subjectWords   = 300

	timeBits   = 43
	tenantBits = 22
	formatBits = 4
	countShift = 7
	countBits  = 14
	nameBits   = 16
	kindBits   = 64 - nameBits - timeBits
	flagBits   = 5
)

// factKind is the kind of a fact, a one-word key-value pair in a record. The lowest values are
// those of MarkKind.
type factKind uint8

const (
	factSuppressed factKind = factKind(markKinds) + iota
	factRestricted
	factErased
	factRequested
	factLastUsed
	// factValidFrom+i is the start date of a permission's grant at position i.
	factValidFrom
)

const (
	// factExpiresAt+i is the end date of a permission's grant at position i.
	factExpiresAt  = factValidFrom + maxGrants
	factAttributes = factExpiresAt + maxGrants
	// factEvicted is the time of a permission's latest consent, if that consent was dropped to
	// leave room for older, proven ones.
	factEvicted = factAttributes + 1

	// The second release added these kinds.
	factLastSale   = factEvicted + 1    // the day of the newest sale; MinTime if it isn't known
	factAuthorised = factLastSale + 1   // a guardian authorized consents up to this time
	factEnded      = factAuthorised + 1 // the end date of a consent that a blocking event removed

	// Few decisions need the next two kinds, so decidingFacts usually omits them. factUndated
	// stores the flags and use counts of a permission's grants (see grantNotes). factSubject stores
	// timestamps about the person as a whole. Its name field says which one, such as lastLinked.
	factUndated = factEnded + 1
	factSubject = factUndated + 1

	// ReplayTimeRules added two kinds for objections to profiling. That uses up all 32 possible
	// kinds.
	factObjectedProfiling = factSubject + 1
	factKinds             = factObjectedProfiling + 2
)

// These values go in the name field of a factSubject fact, and say which timestamp it holds.
const (
	lastUnsuppressed event.NameID = 1 + iota
	lastUnrestricted
	attributesSince // lower bound for the times of attributes without a separate timestamp
	lastLinked

	// Added by ReplayTimeRules.
	contractEnded   // when the contract ended
	guardianRefused // when a guardian refused
	// An erasure was retracted. The attributes that it removed are still missing.
	erasureRetracted
	// otherErased is when another of the person's ids (a linked id or a check's alias) was last
	// erased, as set by WithDenialsOf. It acts as a withdrawal of all permissions (see
	// firstLateDenial).
	otherErased

	// Added by StrictAttributeRules (see record_limits.go). For birthCleared without a birth date,
	// see isMinorOfUnknownAge.
	birthCleared      // when the birth date was cleared; it still applies to earlier consents
	bornElsewhere     // the birth date comes from another id of the person
	contractElsewhere // when another id's active contract began
	endedElsewhere    // when another id's contract ended
	contractBegan     // when the contract began

	// Added by SharedUnlinkRules.
	lastUnlinked   // time of the last unlink after which the ids still share earlier opt-outs
	lastReassigned // when the id last passed to a new owner, without the former owner's opt-outs

	// Added by VerbatimRules. Revocations at or after this time may have been copied from other ids
	// (see borrowRevocations).
	firstBorrowed
	// Added by VerbatimRules (see fold_unlink.go).
	invalidatedWhileLinked // time of an invalidation with a link both before and after it
	// lastDatedUnlink is the time of an unlink that its sender dated. Such a time may stand for a
	// whole day or minute (see endOfDate). Of several unlinks, the one whose day or minute ends
	// last is kept.
	lastDatedUnlink
	subjectTimes
)

// isMark reports whether facts of this kind are marks. A mark is the latest time of an event, such
// as a withdrawal, for a permission, a purpose, a channel, or all permissions.
func (k factKind) isMark() bool { return k < factKind(markKinds) || k >= factObjectedProfiling }

// isTerm reports whether the fact is the start or the end date of a consent.
func (k factKind) isTerm() bool { return k >= factValidFrom && k < factAttributes }

// perPermission reports whether facts of this kind are always scoped to one permission.
func (k factKind) perPermission() bool {
	return k == factRequested || k == factLastUsed || k.isTerm() || k == factEvicted ||
		k == factEnded || k == factUndated
}

// factKey returns a fact's sort key: its encoded kind and id, with the value bits left zero.
func factKey(kind factKind, id event.NameID) uint64 {
	return uint64(kind)<<(nameBits+timeBits) | uint64(id)<<timeBits
}

// factOf decodes a fact word.
func factOf(word uint64) (kind factKind, id event.NameID, value uint64) {
	return factKind(word >> (nameBits + timeBits)), event.NameID(word >> timeBits),
		word & uint64(event.MaxTime)
}

// header returns header word i, or zero if the record has no header.
func (r Record) header(i int) uint64 {
	if len(r) < headerWords {
		return 0
	}
	return r[i]
}

// grantCount returns the number of grants. It doesn't call header, which would slow down checks.
func (r Record) grantCount() int {
	if len(r) < headerWords {
		return 0
	}
	return int(r[0] >> countShift & (1<<countBits - 1))
}

// grantWords returns the record's encoded grants.
func (r Record) grantWords() []uint64 { return r[min(len(r), headerWords) : len(r)-len(r.facts())] }

// facts returns the record's encoded facts.
func (r Record) facts() []uint64 {
	if len(r) < headerWords {
		return nil
	}
	return r[headerWords+grantWords*r.grantCount():]
}

// firstLateDenial is the sort key of the otherErased fact. Most facts for blocking events sort
// first in a record, but otherErased and objections to profiling sort near the end. A record whose
// last fact is below this key has neither.
const firstLateDenial = uint64(factSubject)<<(nameBits+timeBits) | uint64(otherErased)<<timeBits

// decidingFacts returns the facts that a decision must scan. It trims trailing factUndated and
// factSubject entries, which rules look up by key when needed.
//
// It also returns the record's last fact, ignoring trailing revocation and form submission times,
// or zero if there is none. From that fact, factSet.read can tell whether the trailing facts may
// include a blocking event or a guardian's refusal.
func decidingFacts(facts []uint64) (deciding []uint64, last uint64) {
	n := len(facts)
	if n == 0 {
		return nil, 0
	}

	// The times of revocations and form submissions are needed only to merge records, such as those
	// of a check's aliases. Trim them if they come last, with no countries of residence or
	// profiling objections after them.
	last = facts[n-1]
	if last >= factKey(factSubject, lastSubmissionFacts) &&
		last < factKey(factSubject, residenceFacts) {
		n, _ = findFact(facts, factSubject, lastSubmissionFacts)
		if n == 0 {
			return nil, 0
		}
		last = facts[n-1]
	}

	// Trim nothing more if the trailing facts may include a blocking event.
	if last >= firstLateDenial {
		return facts[:n], last
	}

	for n > 0 && facts[n-1] >= factKey(factUndated, 0) {
		n--
	}
	return facts[:n], last
}

// decisionWords returns the parts of the record that decisions depend on: everything but the header
// and the factEvicted facts, which only serve to match a late proof to its consent. The results are
// the words before and after those facts.
func (r Record) decisionWords() (before, after []uint64) {
	facts := r.facts()
	factsStart := len(r) - len(facts)
	evictedStart, _ := findFact(facts, factEvicted, 0)
	evictedEnd, _ := findFact(facts, factEvicted+1, 0)
	return r[min(len(r), headerWords) : factsStart+evictedStart], facts[evictedEnd:]
}

// requiredFormat returns the lowest format that supports the record's facts.
func (r Record) requiredFormat() uint64 {
	facts := r.facts()
	if len(facts) == 0 {
		return firstFormat
	}

	// Facts are sorted by kind and id, and later rules versions mostly added higher kinds or higher
	// factSubject ids. Check only the last fact, and the last one whose kind is at most
	// factSubject. The result is a lower bound: submission and residence facts
	// (StrictAttributeRules) sort after facts that later versions added.
	subjectEnd, _ := findFact(facts, factSubject+1, 0)
	subjectKind, subjectID, _ := factOf(facts[max(subjectEnd, 1)-1])
	lastKind, lastID, _ := factOf(facts[len(facts)-1])
	return formatOf(max(factRules(lastKind, lastID), factRules(subjectKind, subjectID)))
}

// RecordFormat identifies the record layout to remote readers. Two versions can exchange records
// only if they support the same format.
const RecordFormat = firstFormat

// ForDecisions returns a copy of the record with only the words that decisions depend on, reusing
// the given buffer if it is large enough. The copy yields the same decisions, but no events can be
// folded onto it.
func (r Record) ForDecisions(space []uint64) Record {
	if len(r) < headerWords {
		return nil
	}

	before, after := r.decisionWords()
	space = append(space[:0], r[:headerWords]...)
	space = append(space, before...)
	return append(space, after...)
}

// findFact returns the index of a fact, or its insertion point if it isn't found.
func findFact(facts []uint64, kind factKind, id event.NameID) (at int, found bool) {
	key := factKey(kind, id)
	end := len(facts)
	for at < end {
		if middle := (at + end) / 2; facts[middle] < key {
			at = middle + 1
		} else {
			end = middle
		}
	}
	return at, at < len(facts) && facts[at]&^uint64(event.MaxTime) == key
}

// factsOf returns the facts of the given kind.
func (r Record) factsOf(kind factKind) []uint64 {
	return r.factsFrom(factKey(kind, 0), factKey(kind+1, 0))
}

// factsFrom returns the facts with keys in [first, end).
func (r Record) factsFrom(first, end uint64) []uint64 {
	facts := r.facts()

	// Fast path: callers usually look for high keys, which most records don't have.
	if len(facts) == 0 || facts[len(facts)-1] < first {
		return nil
	}

	from, _ := slices.BinarySearch(facts, first)
	until, _ := slices.BinarySearch(facts, end)
	return facts[from:until]
}

// fact returns the value of the fact with exactly this kind and id, or zero.
func (r Record) fact(kind factKind, id event.NameID) uint64 {
	facts := r.facts()
	if at, found := findFact(facts, kind, id); found {
		return facts[at] & uint64(event.MaxTime)
	}
	return 0
}

// mark returns the latest time of an event of the given kind, such as a withdrawal, that covers the
// permission, the purpose, the channel, or all permissions. It returns zero if there is none.
func (r Record) mark(kind MarkKind, permission, purpose, channel event.NameID) consent.Time {
	// The global mark, if any, sorts first within its kind.
	facts := r.facts()
	start, hasMarkForAll := findFact(facts, factKind(kind), 0)
	facts = facts[start:]
	if len(facts) == 0 || facts[0]>>(nameBits+timeBits) != uint64(kind) {
		return 0
	}

	var latest uint64
	if hasMarkForAll {
		latest = facts[0] & uint64(event.MaxTime)
	}
	for _, id := range [...]event.NameID{permission, purpose, channel} {
		if at, found := findFact(facts, factKind(kind), id); found {
			latest = max(latest, facts[at]&uint64(event.MaxTime))
		}
	}
	return consent.Time(latest)
}

// refusedAt returns the latest time of a withdrawal, refusal or invalidation that applies to a
// permission, or zero.
func (r Record) refusedAt(permission, purpose, channel event.NameID) consent.Time {
	return max(r.mark(MarkWithdrawn, permission, purpose, channel),
		r.mark(MarkRefused, permission, purpose, channel),
		r.mark(MarkInvalidated, permission, purpose, channel))
}

// setHeader writes the header. It preserves the grant count, and raises the format version if the
// facts require it.
func (r Record) setHeader(newest consent.Time, index uint64, tenant uint32) {
	r[0] = uint64(newest)<<(64-timeBits) | uint64(r.grantCount())<<countShift |
		max(r.headerFormat(), r.requiredFormat())
	r[1] = index<<tenantBits | uint64(tenant)
}

// headerFormat returns the format in the header, or zero if there is no header.
func (r Record) headerFormat() uint64 { return r.header(0) & (1<<formatBits - 1) }
