package store

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// An erasure removes the evidence of consents, and a restore loses the consents since the backup.
// If a system replays such a consent without a timestamp, it would look new. The store therefore
// keeps a keyed hash of its evidence, with its time. The hash reveals nothing without the cluster's
// secret key, and can only be used to recognize the same evidence.
//
// The same key space stores two other times that are needed to build a record, but aren't in its
// history: when a replayed event was first sent under a linked id (linked_replays.go), and the time
// assigned to a future-dated event (event_time.go).

func evidenceKey(subject, evidence Key) []byte {
	return appendKey(appendKey([]byte{prefixEvidence}, subject), evidence)
}

// evidenceText is the domain separator of evidence hashes. It can't collide with the hash input of
// a subject, which begins with the length of the tenant's name.
const evidenceText = "consentd evidence, version 1"

// formText is the domain separator for hashForm.
const formText = "consentd evidence, version 2"

// hashForm returns the keyed hash of a subject, and of a key's kind, permission and reference.
func (p Pseudonymizer) hashForm(subject Key, k rules.LookupKey) Key {
	var buf [usualIDBytes]byte
	text := append(appendKey(append(buf[:0], formText...), subject), byte(k.Kind))
	text = appendBytes(text, []byte(k.Permission))
	return p.hash(appendBytes(text, []byte(k.Reference)))
}

// hashEvidence returns the keyed hash of a subject, and of a key's kind, method, source and
// reference.
func (p Pseudonymizer) hashEvidence(subject Key, k rules.LookupKey) Key {
	var buf [usualIDBytes]byte
	text := appendKey(append(buf[:0], evidenceText...), subject)
	text = append(text, byte(k.Kind), byte(k.Method))
	text = appendBytes(text, []byte(k.Source))
	return p.hash(appendBytes(text, []byte(k.Reference)))
}

// formEvidence converts the 16-bit hash of an erased consent (see rules.ErasedSubmission) to a Key,
// so that it can be stored alongside the full 128-bit evidence hashes. The Key's first word is
// zero, which distinguishes it from those hashes.
func formEvidence(hash uint16) Key { return Key{0, uint64(hash)} }

// isFormEvidence reports whether key was produced by formEvidence.
func isFormEvidence(key Key) bool { return key[0] == 0 }

// erasedAt implements rules.FoldContext.StoredTime: the returned function looks up the earliest
// time stored under a key, or zero.
func (txn *entryTxn) erasedAt(subject Key, s *pendingSubject) func(rules.LookupKey) consent.Time {
	return func(key rules.LookupKey) (first consent.Time) {
		if len(s.newHashes) == 0 && !txn.hasHashes(subject, s) {
			return 0
		}
		return txn.state.pseudonyms.firstErased(subject, key,
			func(hash Key) consent.Time { return txn.evidence(subject, s, hash) })
	}
}

// firstErased returns the earliest time stored under key, using timeOf to look up hashes.
// It tries both hashForm and hashEvidence, which early releases used. The old hashes can't be
// migrated, because their events are gone.
func (p Pseudonymizer) firstErased(
	subject Key, key rules.LookupKey, timeOf func(hash Key) consent.Time,
) consent.Time {
	return earliest(timeOf(p.hashForm(subject, key)), timeOf(p.hashEvidence(subject, key)))
}

// erasedForms implements rules.FoldContext.ErasedSubmissions: the returned function lists the
// 16-bit hashes of the subject's erased consents, each with its earliest time.
func (txn *entryTxn) erasedForms(subject Key, s *pendingSubject) func() []rules.ErasedSubmission {
	return func() []rules.ErasedSubmission {
		if len(s.newHashes) == 0 && !txn.hasHashes(subject, s) {
			return nil
		}

		// Scan only the 16-bit hashes. Their keys start with a zero word (see formEvidence), so
		// they sort before the subject's full hashes.
		firsts := map[Key]consent.Time{}
		prefix := appendKey([]byte{prefixEvidence}, subject)
		end := evidenceKey(subject, Key{1})
		txn.fail(scan(txn.reader, prefix, end, func(key, value []byte) error {
			times, err := decodeEvidence(key, value)
			if err == nil {
				firsts[decodeKey(key[len(prefix):])] = firstTime(times)
			}
			return cmp.Or(err, txn.charge(costConsent))
		}))

		// The hashes that this entry adds aren't in the ledger yet.
		for evidence, at := range s.newHashes {
			if isFormEvidence(evidence) {
				firsts[evidence] = at.first
			}
		}
		return formList(firsts)
	}
}

// formList converts a map from formEvidence keys to timestamps into a list sorted by hash.
func formList(firsts map[Key]consent.Time) (list []rules.ErasedSubmission) {
	for _, key := range slices.SortedFunc(maps.Keys(firsts), compareKeys) {
		hash := uint16(key[1])
		list = append(list, rules.ErasedSubmission{Hash: hash, At: firsts[key]})
	}
	return list
}

// evidence returns the earliest time stored for an evidence hash, or zero.
func (txn *entryTxn) evidence(subject Key, s *pendingSubject, evidence Key) consent.Time {
	if at := s.newHashes[evidence].first; at != 0 {
		return at
	}
	return firstTime(txn.evidenceTimes(subject, s, evidence))
}

// evidenceTimes reads the times of an evidence hash from the ledger.
func (txn *entryTxn) evidenceTimes(subject Key, s *pendingSubject, evidence Key) []evidenceTime {
	// Skip the lookup for the many subjects without hashes. A subject without a record is always
	// looked up: a restore may have left hashes for it, which hasHashes doesn't detect.
	if len(s.before) > 0 && !txn.hasHashes(subject, s) {
		return nil
	}
	times, err := readEvidence(txn.reader, evidenceKey(subject, evidence))
	txn.fail(cmp.Or(err, txn.charge(costChanged)))
	return times
}

// hasHashes reports whether the ledger contains evidence hashes for the subject, which is rare. It
// returns false for a subject without a record, to avoid a ledger read for each new id.
func (txn *entryTxn) hasHashes(subject Key, s *pendingSubject) bool {
	if s.hashesRead || len(s.before) == 0 {
		return s.hashesFound
	}

	var err error
	s.hashesFound, err = hasHashesIn(txn.reader, subject)
	txn.fail(err)
	s.hashesRead = true
	return s.hashesFound
}

// assumeHashes forces evidence hash lookups for the subject, even if it has no record. A restore
// calls it after copying hashes.
func (s *pendingSubject) assumeHashes() { s.hashesRead, s.hashesFound = true, true }

// hasHashesIn reports whether the given ledger contains evidence hashes for subject.
func hasHashesIn(from pebble.Reader, subject Key) (found bool, err error) {
	err = scanPrefix(from, appendKey([]byte{prefixEvidence}, subject), func([]byte, []byte) error {
		found = true
		return errStop
	})
	return found, err
}

// keepHashes stores hashes of a removed event, so that later replays of it can be recognized.
func keepHashes(
	txn *entryTxn, key Key, s *pendingSubject, ev *event.Event, why rules.Removal,
	recorded consent.Time,
) {
	keepSubmissionHashes(txn, key, s, ev, recorded)

	for _, trace := range rules.Traces(ev, why) {
		hash := txn.state.pseudonyms.hashForm(key, trace)

		// Keep the earliest time for each hash, because replays are backdated to their original.
		if first := txn.evidence(key, s, hash); first == 0 || first > ev.OccurredAt {
			s.keepEvidence(hash, ev.OccurredAt, recorded)
		}
	}
}

// retractionTargets is the set of event ids that a history's retractions refer to.
type retractionTargets map[event.ID]bool

func retractionsIn(history []storedEvent) retractionTargets {
	named := retractionTargets{}
	for i := range history {
		if ev := history[i].event; ev.Kind == event.Retracted {
			named[ev.Retraction.Of] = true
		}
	}
	return named
}

func (n retractionTargets) has(ev *event.Event) bool { return len(n) > 0 && n[ev.ID()] }

// eraseEvidence replaces an erased event's evidence with its hash.
func eraseEvidence(
	txn *entryTxn, subject Key, s *pendingSubject, ev *event.Event, named retractionTargets,
) {
	why := rules.Removal{IsErasure: true, HasRetraction: named.has(ev)}
	keepHashes(txn, subject, s, ev, why, txn.recordedAt)
}

// keepSubmissionHashes stores hashes of a removed event, for each of its permissions, so that
// replays of it can be detected. It never overwrites an earlier timestamp.
func keepSubmissionHashes(
	txn *entryTxn, subject Key, s *pendingSubject, ev *event.Event, recorded consent.Time,
) {
	var added []rules.ErasedSubmission
	keepForm := func(hash uint16, at consent.Time) {
		if hash == 0 {
			return
		}
		if first := txn.evidence(subject, s, formEvidence(hash)); first == 0 || first > at {
			s.keepEvidence(formEvidence(hash), at, recorded)
			added = append(added, rules.ErasedSubmission{Hash: hash, At: at})
		}
	}

	for _, submission := range ev.ReplayableParts() {
		at := submission.OccurredAt
		lookup := rules.LookupKeyOf(&submission)
		if first := txn.erasedAt(subject, s)(lookup); first == 0 || first > at {
			s.keepEvidence(txn.state.pseudonyms.hashForm(subject, lookup), at, recorded)
		} else {
			// The same event was already sent earlier, possibly under a linked id. Store that
			// earlier time with the 16-bit hash below.
			at = first
		}

		// Records use 16-bit hashes to recognize replays under linked ids. The hash is zero unless
		// the event is a consent with a reference.
		keepForm(rules.SubmissionHash(&submission), at)

		if ev.Kind == event.Granted {
			keepForm(rules.UndatedSubmissionHash(&submission), submission.OccurredAt)
		}
	}
	if len(added) == 0 {
		return
	}

	// Pass only the added hashes. The record already contains the others, possibly thousands.
	s.record = s.record.WithErasedSubmissions(rules.FoldContext{
		Index:             txn.index,
		ErasedSubmissions: func() []rules.ErasedSubmission { return added },
	})
}

// evidenceTime holds the earliest timestamp of the erased events with a given evidence hash, and
// when the store recorded it.
type evidenceTime struct{ first, recorded consent.Time }

// firstTime returns the event time from the newest element of times, or 0 if there is none.
func firstTime(times []evidenceTime) consent.Time {
	if len(times) == 0 {
		return 0
	}
	return times[0].first
}

func (s *pendingSubject) keepEvidence(evidence Key, first, recorded consent.Time) {
	if s.newHashes == nil {
		s.newHashes = map[Key]evidenceTime{}
	}
	s.newHashes[evidence] = evidenceTime{first, recorded}
}

// writeEvidence writes the entry's new evidence hashes. A value is valueFormat followed by
// evidenceTime pairs, newest first. The older pairs are kept for point-in-time checks.
func (txn *entryTxn) writeEvidence(subject Key, s *pendingSubject) {
	for evidence, now := range s.newHashes {
		value := []byte{valueFormat}
		for _, t := range append([]evidenceTime{now}, txn.evidenceTimes(subject, s, evidence)...) {
			value = binary.AppendUvarint(value, uint64(t.first))
			value = binary.AppendUvarint(value, uint64(t.recorded))
		}
		txn.set(evidenceKey(subject, evidence), value)
	}
}

func readEvidence(from pebble.Reader, key []byte) ([]evidenceTime, error) {
	value, err := get(from, key)
	if err != nil || value == nil {
		return nil, err
	}
	return decodeEvidence(key, value)
}

func decodeEvidence(key, value []byte) (times []evidenceTime, err error) {
	in := readValue(value)
	if len(key) != len(evidenceKey(Key{}, Key{})) || len(in.Rest) == 0 {
		in.Fail(codec.ErrTruncated)
	}

	for len(in.Rest) > 0 && in.Err == nil {
		t := evidenceTime{consent.Time(in.Uvarint()), consent.Time(in.Uvarint())}
		if t.first < event.MinTime || t.first > event.MaxTime {
			in.Fail(codec.ErrTruncated)
		}
		times = append(times, t)
	}
	return times, in.valueError("the evidence", key)
}
