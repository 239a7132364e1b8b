package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Source systems also replay consents under a different id, usually without a timestamp. Anna
// consents under her customer number on Monday, and opts out on Tuesday. On Wednesday the CRM
// replays the consent under her address, which must not override the opt-out. So records track
// their submissions, and WithDenialsOf backdates replays (see record_replays.go).
//
// A submission is identified by its evidence reference, such as "forms/8812". To save space, a
// record stores only a short hash of it. An unconfirmed grant keeps the hash in spare bits. Other
// submissions are stored as facts with the hash and the time. A collision makes a new consent
// without a timestamp look like a replay, so hashes are used only for a check's aliases. Linked ids
// are compared by their full histories (see linked_submissions.go).

// referenceHash is the hash of a submission's reference, or zero if there is no reference. The
// highest bit is set if the consent had no explicit time.
type referenceHash uint16

const (
	// referenceHashBits is the number of bits in a referenceHash.
	referenceHashBits = 14
	// hashLacksTime flags a consent that may be a replay: see Event.MayBeReplay.
	hashLacksTime referenceHash = 1 << (referenceHashBits - 1)
	// hashMask selects the hash bits, without the hashLacksTime flag.
	hashMask = hashLacksTime - 1

	// submissionFacts is the base id of the factSubject facts that store when each form was
	// submitted. A fact's id is submissionFacts plus the form's referenceHash. The range ends at
	// residenceFacts.
	submissionFacts event.NameID = 1 << referenceHashBits
	// maxSubmissions is the maximum number of submission times in a record. The oldest is evicted
	// first.
	maxSubmissions = 64

	// lastSubmissionFacts is the start of the factSubject id range for each permission's last
	// submission (see rememberLastSubmission). The range ends at revocationFacts.
	lastSubmissionFacts = revocationFacts >> 1

	// firstReplacedOptOut is the id of a fact that keeps the earliest time of a repeated objection
	// or suppression, which the later one would otherwise overwrite. Like submission times, it is
	// used only to merge the records of several ids. It takes the unused id for hash 0.
	firstReplacedOptOut = submissionFacts
)

// The parameters of the 32-bit FNV-1a hash.
const (
	fnvOffset32 = 2166136261
	fnvPrime32  = 16777619
)

// newReferenceHash hashes an event's evidence reference. It sets hashLacksTime if the event may be
// a replay.
func newReferenceHash(ev *event.Event) referenceHash {
	hash := hashOfText(ev.Evidence.Reference)
	if ev.MayBeReplay() {
		hash |= hashLacksTime
	}
	return hash
}

// hashOfText returns a hash within hashMask. It is zero only for the empty string.
func hashOfText(text string) referenceHash {
	if text == "" {
		return 0
	}

	sum := uint32(fnvOffset32)
	for i := range len(text) {
		sum = (sum ^ uint32(text[i])) * fnvPrime32
	}
	return referenceHash(sum%uint32(hashMask)) + 1
}

// isSameSubmission reports whether two hashes are non-zero and equal, ignoring hashLacksTime.
func (h referenceHash) isSameSubmission(other referenceHash) bool {
	return h&hashMask != 0 && h&hashMask == other&hashMask
}

// ofUse derives the hash under which a Used event is stored if it may refer to a consent under
// another id. It negates h, so that the use isn't mistaken for the consent itself. It returns zero
// if there is no reference.
func (h referenceHash) ofUse() uint16 {
	const hashCount = hashMask + 1
	return uint16((hashCount - h&hashMask) % hashCount)
}

// ofUndated derives a second hash from h. The record uses it as the key for the time at which the
// consent was first imported without a date. The result is non-zero, and differs from h.
func (h referenceHash) ofUndated() referenceHash { return (h&hashMask+hashMask/2)%hashMask + 1 }

// ErasedSubmission is a submission whose evidence was erased.
type ErasedSubmission struct {
	// Hash is the result of SubmissionHash or UndatedSubmissionHash.
	Hash uint16
	At   consent.Time
}

// SubmissionHash returns a hash of a consent's reference. It returns zero without a reference, and
// for other events.
func SubmissionHash(e *event.Event) uint16 {
	if e.Kind != event.Granted {
		return 0
	}
	return uint16(newReferenceHash(e) & hashMask)
}

// UndatedSubmissionHash returns a second hash of the event's reference. A record stores it to
// remember that the consent was imported without a date. It is zero if the event needs no such
// hash.
func UndatedSubmissionHash(e *event.Event) uint16 {
	// Consents from TC strings don't need the hash, because their replays are already flagged as
	// undated.
	if !isSubmission(e) || !e.Undated || isFromString(e) {
		return 0
	}
	return uint16(newReferenceHash(e).ofUndated())
}

// wasUndated reports whether the submission was imported without a date at or before the given
// time.
func (r Record) wasUndated(hash referenceHash, at consent.Time) bool {
	listedAt := consent.Time(r.fact(factSubject, submissionFacts|event.NameID(hash.ofUndated())))
	return listedAt != 0 && listedAt <= at
}

// submissionTimes returns the facts that store submission times.
func (r Record) submissionTimes() []uint64 {
	return r.factsFrom(factKey(factSubject, submissionFacts), factKey(factSubject, residenceFacts))
}

// submissionOf decodes a submission-time fact.
func submissionOf(word uint64) (hash referenceHash, at consent.Time) {
	_, id, value := factOf(word)
	return referenceHash(id - submissionFacts), consent.Time(value)
}

// referenceHashOf returns a grant's reference hash. A double opt-in confirmation overwrites the
// bits that hold the hash, so a confirmed grant's hash is looked up by timestamp in
// r.submissionTimes.
func (r Record) referenceHashOf(g grant) (hash referenceHash) {
	if g.confirmedAt == 0 {
		return g.hash
	}

	// If several submissions have this timestamp, use the highest hash, which has hashLacksTime set
	// if any of them does.
	for _, word := range r.submissionTimes() {
		if known, at := submissionOf(word); at == g.at {
			hash = max(hash, known)
		}
	}
	return hash
}

// hasSubmission reports whether the record has a fact under exactly this hash.
func (r Record) hasSubmission(hash uint16) bool {
	return hash != 0 && r.fact(factSubject, submissionFacts|event.NameID(hash)) != 0
}

// rememberEnded saves the reference hash and time of a grant that a blocking event cancels, so that
// a replay of the consent can still be recognized.
func (f *foldState) rememberEnded(g grant) {
	f.rememberLastSubmission(g, g.hash)
	if g.confirmedAt != 0 && !f.hasErasedHashes() {
		for _, word := range slices.Clone(f.record.submissionTimes()) {
			if hash, at := submissionOf(word); at == g.at {
				f.rememberLastSubmission(g, hash)
			}
		}
	}
	f.rememberSubmission(g.hash, g.at)
}

// forget is called when a reference hash is evicted from the record's full list. If the hash may
// belong to a current grant, it is passed to rememberLastSubmission, because it will be needed if a
// blocking event cancels that grant.
func (f *foldState) forget(hash referenceHash, at consent.Time) {
	if f.hasErasedHashes() {
		return
	}
	for i := range f.record.grantCount() {
		if g := f.record.grant(i); g.at == at && (g.confirmedAt != 0 || g.hash == hash) {
			f.rememberLastSubmission(g, hash)
		}
	}
}

// hasErasedHashes reports whether the record may contain reference hashes of erased consents.
// Callers must not derive other facts from those. FoldHistory adds them only after the last event,
// so its result would differ from calling Fold event by event.
func (f *foldState) hasErasedHashes() bool { return f.record.ErasedAt() != 0 }

// rememberLastSubmission stores a grant's reference hash and time, truncated to the minute, unless
// a later one is stored for its permission. Each permission has its own slot, so frequent cookie
// banner clicks can't evict the hash that detects replays of a withdrawn newsletter consent.
func (f *foldState) rememberLastSubmission(g grant, hash referenceHash) {
	if hash&hashMask != 0 && !f.isMerge {
		last := uint64(g.at/policy.Minute)<<(referenceHashBits-1) | uint64(hash&hashMask)
		f.raiseLastSubmission(lastSubmissionID(g.permission), last)
	}
}

// raiseLastSubmission updates a last-submission slot, unless it already holds a later submission.
func (f *foldState) raiseLastSubmission(id event.NameID, last uint64) {
	known := f.record.fact(factSubject, id)
	if hasRoom := known != 0 || f.fits(1); hasRoom {
		f.set(factSubject, id, max(known, last))
	}
}

// withLastSubmissionsOf updates the merged record r with each permission's latest consent
// submission (see rememberLastSubmission). The group argument holds the records of the person's
// individual ids. Besides the submissions saved there, it considers their grants that a blocking
// event under any id has canceled.
func (r Record) withLastSubmissionsOf(group []Record, t *policy.Tenant) Record {
	m := denialMerger{foldState: newFoldState(r, 0, r.ownContext()), t: t}
	for _, own := range group {
		for _, word := range own.lastSubmissions() {
			_, id, last := factOf(word)
			m.raiseLastSubmission(id, last)
		}
		for i := range own.grantCount() {
			if g := own.grant(i); g.at <= m.endedAt(g.permission) {
				m.rememberLastSubmission(g, own.referenceHashOf(g))
			}
		}
	}
	return m.record
}

// lastSubmissionID returns the id of the fact that stores a permission's latest consent submission.
// Two permissions share an id only in tenants with thousands of names.
func lastSubmissionID(permission event.NameID) event.NameID {
	return lastSubmissionFacts | permission%lastSubmissionFacts
}

// lastSubmissionAt returns the time of a permission's last submission, truncated to the minute. It
// returns zero if hash doesn't match.
func (r Record) lastSubmissionAt(permission event.NameID, hash referenceHash) consent.Time {
	last := r.fact(factSubject, lastSubmissionID(permission))
	if !hash.isSameSubmission(referenceHash(last & uint64(hashMask))) {
		return 0
	}
	return max(consent.Time(last>>(referenceHashBits-1))*policy.Minute, event.MinTime)
}

// lastSubmissions returns the facts that store each permission's last submission.
func (r Record) lastSubmissions() []uint64 {
	first := factKey(factSubject, lastSubmissionFacts)
	return r.factsFrom(first, factKey(factSubject, revocationFacts))
}

// rememberSubmission stores a submission's time, unless an earlier time is already stored.
func (f *foldState) rememberSubmission(hash referenceHash, at consent.Time) {
	if hash == 0 {
		return
	}
	id := submissionFacts | event.NameID(hash)
	knownAt := consent.Time(f.record.fact(factSubject, id))
	if knownAt != 0 && knownAt <= at {
		return
	}

	// If the list is full, evict the oldest submission, which may be the new one.
	if known := f.evictableSubmissions(); knownAt == 0 && len(known) >= maxSubmissions {
		oldest := oldestFact(known)
		if _, oldestAt := submissionOf(oldest); at <= oldestAt {
			f.forget(hash, at)
			return
		}
		f.dropWord(oldest)
		f.forget(submissionOf(oldest))
	}
	f.set(factSubject, id, uint64(at))
}

// evictableSubmissions returns the submission facts that may be evicted to make room. It omits
// firstReplacedOptOut, which only shares their id range.
func (f *foldState) evictableSubmissions() []uint64 {
	known := f.record.submissionTimes()
	if f.record.subjectTime(firstReplacedOptOut) == 0 {
		return known
	}
	return known[1:]
}

// oldestFact returns the fact with the earliest time. The first one wins ties.
func oldestFact(facts []uint64) uint64 {
	oldest := facts[0]
	for _, word := range facts[1:] {
		if word&uint64(event.MaxTime) < oldest&uint64(event.MaxTime) {
			oldest = word
		}
	}
	return oldest
}

// dropWord removes an encoded fact, which must be in the record. Unlike f.drop, it doesn't count as
// a change in f.effect.
func (f *foldState) dropWord(word uint64) {
	facts := f.record.facts()
	i, _ := slices.BinarySearch(facts, word)
	offset := len(f.record) - len(facts) + i
	f.record = slices.Delete(f.record, offset, offset+1)
}

// keepReference stores the reference hash of a consent, proof or revocation. It does so even for
// ignored and retracted events, because they may be replayed under another id.
func (f *foldState) keepReference(ev *event.Event) {
	f.keepRevocation(ev)

	// A later consent with the same reference can be a replay of a consent or of a proof (see
	// ReplayableParts), but not of a confirmation or a use.
	namesSubmission := ev.Kind == event.Granted || ev.Kind == event.EvidenceAdded
	if !namesSubmission || ev.Evidence.Reference == "" {
		return
	}

	// Remember that the consent was imported without a date, so that its replays are treated as
	// undated too. Do so even if the consent was ignored under this id.
	f.rememberSubmission(referenceHash(UndatedSubmissionHash(ev)), ev.OccurredAt)

	// Skip a hash that is already stored in a grant or fact.
	hash := newReferenceHash(ev)
	for i := range f.record.grantCount() {
		if f.record.grant(i).hash.isSameSubmission(hash) {
			return
		}
	}
	for _, word := range f.record.submissionTimes() {
		if known, _ := submissionOf(word); hash.isSameSubmission(known) {
			return
		}
	}

	// After an erasure, a refold may also add this submission from FoldContext.ErasedSubmissions,
	// whose hashes never have hashLacksTime. Clear the flag, so that the submission isn't stored
	// twice.
	if f.record.ErasedAt() != 0 {
		hash &= hashMask
	}
	f.rememberSubmission(hash, ev.OccurredAt)
}

// reduceToErasedHashes clears the hashLacksTime flag in all stored reference hashes. Once erased
// events are deleted, the hashes are rebuilt from ErasedSubmission values, which lack the flag, and
// the record must come out the same. The record must have no grants, because only they need the
// flag.
func (f *foldState) reduceToErasedHashes() {
	// Facts with hashLacksTime sort last.
	for known := f.record.submissionTimes(); len(known) > 0; known = f.record.submissionTimes() {
		last := known[len(known)-1]
		hash, at := submissionOf(last)
		if hash&hashLacksTime == 0 {
			return
		}

		f.dropWord(last)
		f.rememberSubmission(hash&hashMask, at)
	}
}

// keepErasedSubmissions adds the reference hashes and times of erased consents to the record, so
// that their replays are still recognized.
func (f *foldState) keepErasedSubmissions() {
	if f.c.ErasedSubmissions == nil {
		return
	}
	for _, erased := range f.c.ErasedSubmissions() {
		f.rememberSubmission(referenceHash(erased.Hash), erased.At)
	}
}

// WithErasedSubmissions returns the record with the reference hashes and times of erased consents
// (c.ErasedSubmissions) added. If nothing changes, it returns r itself, with the same revision.
func (r Record) WithErasedSubmissions(c FoldContext) Record {
	if !r.canHoldSubmissions() {
		return r
	}

	c.Rules = r.ownContext().Rules
	f := newFoldState(r, maxSubmissions, c)
	f.keepErasedSubmissions()
	if r.EqualFacts(f.record) {
		return r
	}

	f.record.SetIndex(c.Index)
	return f.record
}

// withSubmissionsOf returns the record with the times of other ids' submissions and revocations. It
// returns r itself if they have none.
func (r Record) withSubmissionsOf(others ...Record) Record {
	room := 0
	for _, other := range others {
		room += other.grantCount() + len(other.submissionTimes()) + len(other.revocations())
	}
	if room == 0 {
		return r
	}

	f := newFoldState(r, min(room, maxSubmissions), r.ownContext())
	for _, other := range others {
		f.addSubmissionsOf(other)
	}
	return f.record
}

// addSubmissionsOf copies the times of consent submissions and revoked opt-outs from another id's
// record. It clears hashLacksTime and revocationLacksTime, because those flags would make the
// copies look like replays sent under this id.
func (f *foldState) addSubmissionsOf(other Record) {
	for _, word := range other.revocations() {
		_, id, at := factOf(word)
		f.rememberRevocation(id&^revocationLacksTime, consent.Time(at))
	}

	for i := range other.grantCount() {
		g := other.grant(i)
		f.rememberSubmission(other.referenceHashOf(g)&hashMask, g.at)
	}
	for _, word := range other.submissionTimes() {
		hash, at := submissionOf(word)
		f.rememberSubmission(hash&hashMask, at)
	}
}
