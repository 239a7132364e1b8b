package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// An import can be undone as a whole. Several writes may send the same event, so each imported
// event lists those writes, with their import, row and time (see type recording). An undo first
// marks the import as undone, which rejects its further writes. It then removes the events that
// were sent only by undone imports. Each subject is updated in a single log entry, so no check sees
// a partial undo of a subject.

// ImportCommand begins or undoes an import.
type ImportCommand struct {
	Tenant string
	// Number identifies the import to undo. Zero begins a new import instead. Import numbers are
	// timestamps, so the new number is returned in Result.Stamp.
	Number uint64
	// Subjects lists the subjects whose imported events are undone. An undo may be split over
	// several commands. From the first one on, the import accepts no more writes.
	Subjects []Key
}

// recording describes one write that sent an event. If two imports send the same event, the event
// is stored once, with one recording for each import. The fields below may differ between the
// writes.
type recording struct {
	importNumber uint64 // 0 for a write that can't be undone
	row          uint64 // the row in the import
	at           consent.Time
	recordedAt   consent.Time // 0 means the time of the import
	undated      bool
	stamped      bool
	isOverflow   bool // stands in for all imports beyond maxRecordings; has their latest time
	caller       string
}

// covers reports whether an event that already lists write r needn't also list the other write,
// whichever imports are undone later. The blocks argument is true for a blocking event.
func (r *recording) covers(other *recording, blocks bool) bool {
	switch {
	case r.isOverflow:
		// r stands in for the imports beyond maxRecordings. It is never undone, and only tracks
		// their latest time.
		return r.at >= other.at
	case r.importNumber != 0 && r.importNumber != other.importNumber:
		// r's import can be undone without undoing the other write, so both must be listed.
		return false
	case blocks:
		// r is either permanent or from the same import as the other write, so r alone keeps the
		// blocking event for as long as both would.
		return true
	default:
		// A consent applies from its earliest timestamp, so r must not be later than the other
		// write. The flags must also match, because after an undo the event takes its flags from a
		// remaining write.
		return r.at <= other.at && r.undated == other.undated && r.stamped == other.stamped
	}
}

// replayedBy returns r as if the import with the given number had sent the event. A non-blocking
// event without an explicit timestamp is dated at that import's start. The start time is also the
// import number, so appendRecordings can store just the number.
func (r recording) replayedBy(number uint64, blocks bool) recording {
	r.importNumber = number
	r.recordedAt = 0

	// An explicit timestamp is the same in every import, so it is kept.
	if !blocks && (r.undated || r.stamped) {
		r.at = consent.Time(number)
	}
	return r
}

// maxRecordings limits how many imports an event lists as its sources, so that a nightly import of
// the same list doesn't grow the ledger: see withRecording.
const maxRecordings = 8

// importedBy returns the import under which the event is indexed, or 0.
func (e *storedEvent) importedBy() uint64 {
	if len(e.recordings) == 0 {
		return 0
	}
	return e.recordings[0].importNumber
}

// recordings returns the writes to list as the sources of w.Events[position], normally just w
// itself. The event's timestamp must already be set.
func (w pendingWrite) recordings(position int, now consent.Time) []recording {
	// A restored event keeps its list of source writes, so that its import can still be undone.
	if w.original != nil && len(w.original.recordings) > 0 {
		return w.original.recordings
	}

	ev := &w.Events[position].Event
	return []recording{{
		importNumber: w.ImportNumber,
		row:          w.row(position),
		at:           ev.OccurredAt,
		recordedAt:   now,
		undated:      ev.Undated,
		stamped:      ev.Stamped,
		caller:       w.Caller,
	}}
}

// addRecordings records that more writes have sent an existing event, so that undoing its first
// import doesn't remove it.
func (s *pendingSubject) addRecordings(stored *storedEvent, more ...recording) {
	// An empty list means that the event is permanent, so there is nothing to track.
	if len(stored.recordings) == 0 {
		return
	}

	changed := false
	blocks := stored.event.IsDenial()
	for _, added := range more {
		covers := func(existing recording) bool { return existing.covers(&added, blocks) }
		if !slices.ContainsFunc(stored.recordings, covers) {
			stored.recordings = withRecording(stored.recordings, added, blocks)
			changed = true
		}
	}
	if !changed {
		return
	}

	// Also update the event's copy in the loaded history, if any.
	for i := range s.history {
		if s.history[i].eventPosition == stored.eventPosition {
			s.history[i].recordings = stored.recordings
		}
	}
	s.addNeutralChange(eventChange{event: *stored, indexed: true})
}

// withRecording returns a copy of an event's list of source writes, with one write added. Beyond
// maxRecordings, imports are no longer tracked individually. This fails closed: a later undo errs
// toward keeping blocking events and removing consents.
func withRecording(recordings []recording, added recording, blocks bool) []recording {
	recordings = slices.Clone(recordings)

	// A write that isn't part of an import is always added, because it means that no undo may
	// remove the event.
	hasRoom := len(recordings) < maxRecordings || added.importNumber == 0
	switch {
	case hasRoom && !added.isOverflow:
		// Derive the times from the import number, so that they can be encoded compactly. An
		// element with isOverflow set goes to the next case instead, which keeps only one such
		// element per event.
		if added.importNumber != 0 {
			added = added.replayedBy(added.importNumber, blocks)
		}
		return append(recordings, added)

	case blocks:
		// Collapse all imports beyond the limit into one element, which can't be undone and has the
		// latest time.
		added.importNumber, added.row = 0, 0
		added.isOverflow = true
		recordings = slices.DeleteFunc(recordings, func(r recording) bool { return r.isOverflow })
		return append(recordings, added)

	default:
		// The list is full, so don't add the new write. Cap the listed times at its time instead,
		// so that no undo makes the consent newer than that. Skip the first element, which holds
		// the event's own timestamp.
		for i := 1; i < len(recordings); i++ {
			recordings[i].at = min(recordings[i].at, added.at)
		}
		return recordings
	}
}

// withoutUndone returns the event as if the undone imports had never sent it. isRecorded is false
// if no other write sent it.
func withoutUndone(txn *entryTxn, stored storedEvent) (_ storedEvent, isRecorded bool) {
	if !txn.isUndone(stored.importedBy()) {
		return stored, true
	}

	// The event takes its time and caller from the first listed write. That write was undone, so
	// one of the remaining writes takes its place.
	left := slices.DeleteFunc(slices.Clone(stored.recordings), func(r recording) bool {
		return txn.isUndone(r.importNumber)
	})
	if len(left) == 0 {
		return stored, false
	}

	// For a non-blocking event, pick the earliest write: a consent applies from when it was first
	// sent.
	if !stored.event.IsDenial() {
		first := indexOfEarliest(left)
		left[0], left[first] = left[first], left[0]
	}

	first := left[0]
	ev := *stored.event
	ev.OccurredAt = first.at
	ev.Undated, ev.Stamped = first.undated, first.stamped

	stored.event = &ev
	stored.at = first.at
	stored.caller = first.caller
	importedAt := consent.Time(first.importNumber)
	stored.recordedAt = cmp.Or(first.recordedAt, importedAt)
	stored.recordings = left
	if first.importNumber == 0 { // the event can't be undone anymore
		stored.recordings = nil
	}
	return stored, true
}

// keepIdentityOf reverts the timestamp change that withoutUndone made. A retraction refers to its
// target by an event id that includes the timestamp, so it would no longer match the event under
// another import's timestamp.
func (e *storedEvent) keepIdentityOf(before *storedEvent) {
	e.event = before.event
	e.at = before.at

	// Update the first listed write too, which must always have the event's own time: see
	// decodeRecordings. The list is empty if the event can't be undone anymore.
	if len(e.recordings) > 0 {
		first := &e.recordings[0]
		first.at = before.at
		first.undated, first.stamped = before.event.Undated, before.event.Stamped
	}
}

// indexOfEarliest returns the index of the write with the earliest event time. An explicit
// timestamp wins ties.
func indexOfEarliest(recordings []recording) (index int) {
	for i := range recordings {
		r, best := &recordings[i], &recordings[index]
		hasOwnDate := !r.undated && !r.stamped
		if r.at < best.at || (r.at == best.at && hasOwnDate) {
			index = i
		}
	}
	return index
}

// importState is the stored metadata of an import.
type importState struct {
	tenant   string
	undoneAt consent.Time // 0 if the import wasn't undone
	caller   string       // the import's caller; saved when an undo removes an event

	changed bool // must be written when the entry commits
}

func importKey(number uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefixImport}, number)
}

// importedKey returns the key that indexes an event under an import.
func importedKey(number uint64, eventKey []byte) []byte {
	return append(importedPrefix(number), eventKey[1:]...)
}

func (i *importState) encode() []byte {
	value := binary.AppendUvarint([]byte{valueFormat}, uint64(i.undoneAt))
	value = appendBytes(value, []byte(i.tenant))

	// Omit an empty caller, which keeps the encoding the same as before SharedUnlinkRules.
	if i.caller == "" {
		return value
	}
	return appendBytes(value, []byte(i.caller))
}

func decodeImport(key, value []byte) (*importState, error) {
	in := readValue(value)
	i := &importState{undoneAt: consent.Time(in.Uvarint()), tenant: string(in.Bytes())}
	if in.Err == nil && len(in.Rest) > 0 {
		i.caller = string(in.Bytes())
	}

	if in.Err == nil && (len(key) != len(importKey(0)) || len(in.Rest) > 0) {
		in.Fail(codec.ErrTruncated)
	}
	return i, in.valueError("the import", key)
}

// readImport returns the import with the given number, or nil if it doesn't exist.
func readImport(from pebble.Reader, number uint64) (*importState, error) {
	key := importKey(number)
	value, err := get(from, key)
	if err != nil || value == nil {
		return nil, err
	}
	return decodeImport(key, value)
}

// importOf returns an import's metadata, including txn's uncommitted changes, or nil if the import
// doesn't exist.
func (txn *entryTxn) importOf(number uint64) *importState {
	i, known := txn.imports[number]

	// Import number 0 means no import, so there is nothing to read.
	if !known && number != 0 {
		var err error
		i, err = readImport(txn.reader, number)
		txn.fail(err)
		txn.imports[number] = i
	}
	return i
}

func (txn *entryTxn) isUndone(number uint64) bool {
	i := txn.importOf(number)
	return i != nil && i.undoneAt != 0
}

// newestImport returns the highest import number, or 0 if there are no imports.
func (txn *entryTxn) newestImport() (newest uint64) {
	for number, i := range txn.imports {
		if i != nil {
			newest = max(newest, number)
		}
	}

	o := &pebble.IterOptions{
		LowerBound: []byte{prefixImport},
		UpperBound: prefixEnd([]byte{prefixImport}),
	}
	txn.fail(iterate(txn.reader, o, (*pebble.Iterator).Last, func(key, _ []byte) error {
		newest = max(newest, binary.BigEndian.Uint64(key[1:]))
		return errStop
	}))
	return newest
}

// applyImport begins an import, or undoes it for the command's subjects.
func applyImport(txn *entryTxn, c *ImportCommand) Result {
	if err := txn.retention.checkName(c.Tenant); err != nil {
		return Result{Err: err}
	}

	result := Result{Revision: txn.revision(), Stamp: txn.now}
	if c.Number == 0 {
		// Use a timestamp as the import number, to avoid collisions with imports in another
		// cluster's backup.
		number := max(uint64(txn.stamp), txn.newestImport()+1)
		txn.imports[number] = &importState{tenant: c.Tenant, changed: true}
		result.Stamp = consent.Time(number)
		return result
	}

	// Import numbers are global, so check that the import belongs to this tenant.
	i := txn.importOf(c.Number)
	if i == nil || i.tenant != c.Tenant {
		return Result{Err: consent.ErrUnknownImport}
	}

	// An undo may span several commands. The first one marks the import as undone.
	if i.undoneAt == 0 {
		txn.imports[c.Number] = &importState{tenant: i.tenant, undoneAt: txn.now, changed: true}
	}
	undoImports(txn, c.Subjects)
	return result
}

// undoImports removes each of the subjects' events for which all imports that sent it have been
// undone, unless a regular write also sent it.
func undoImports(txn *entryTxn, subjects []Key) {
	tenants := txn.tenantsByNumber()

	// The short histories are read in one pass. The loop loads the longer ones one by one.
	isLoaded := func(key Key) bool { return txn.subject(key).loaded }
	txn.loadHistories(4*txn.minSummarized, slices.DeleteFunc(slices.Clone(subjects), isLoaded)...)

	var relinked []Key
	for _, key := range subjects {
		s := txn.subject(key)

		// A subject without a record has no tenant, and no events to undo.
		tenant, found := tenants[s.record.Tenant()]
		if !found || len(s.record) == 0 {
			continue
		}

		// The undo may remove an imported erasure, so complete any incremental erasure first.
		eraser{txn: txn, key: key, subject: s, policy: tenant.Policy}.finish()
		txn.loadHistory(key, s)
		if txn.err != nil {
			return
		}

		changesBefore := len(s.changes)
		if changesLinks := removeUndone(txn, key, s, tenant.Policy); changesLinks {
			relinked = append(relinked, key)
		}

		// Skip the refold if nothing changed, or if a dry run has exceeded its budget.
		if len(s.changes) == changesBefore || txn.charge(foldCost(s.history)) != nil {
			continue
		}

		// Sort again, because an event that several writes sent may now have the timestamp of a
		// different one.
		slices.SortFunc(s.history, func(a, b storedEvent) int { return a.compare(b.eventPosition) })
		s.refold(txn.plainEvents(s.history), txn.foldContext(key, s, tenant))
		if acceptCorrections(txn, key, s, tenant) {
			s.refold(txn.plainEvents(s.history), txn.foldContext(key, s, tenant))
		}
	}
	regroupFrom(txn, relinked, event.MinTime)
}

// removeUndone removes the events that were recorded only by undone imports, and reports whether
// links may have changed. As after an erasure, the ledger keeps the hashes of removed consents, and
// retains events needed as evidence until they expire.
func removeUndone(
	txn *entryTxn, key Key, s *pendingSubject, pol *policy.Policy,
) (changesLinks bool) {
	history := txn.plainEvents(s.history)
	retractedBy := rules.Retractions(history) // nil without retractions
	lastUses := rules.LastUses(history)
	named := retractionsIn(s.history)

	var kept []storedEvent
	for i, stored := range s.history {
		if !txn.isUndone(stored.importedBy()) {
			kept = append(kept, stored)
			continue
		}
		removeImported(txn, s, &stored)
		changesLinks = changesLinks || stored.event.Kind.ChangesLinks()

		// Keep the event if another write also sent it. Always keep a retracted blocking event: its
		// retraction stays in the history, and a restore must be able to look up what was retracted
		// (see rules.Survivors). Other retracted events can go, because a restore assumes that a
		// retracted event it can't find was non-blocking.
		remaining, isKept := withoutUndone(txn, stored)
		isRetracted := i < len(retractedBy) && retractedBy[i] >= 0
		isRetractedBlocking := isRetracted && stored.event.IsDenial()
		switch {
		case isRetractedBlocking && !isKept:
			// The event no longer belongs to any import.
			remaining.recordings = nil
			isKept = true
		case isRetractedBlocking:
			// Another write also recorded the event, possibly with a different timestamp.
			remaining.keepIdentityOf(&stored)
		}

		// Store hashes of the evidence, so that a replay is recognized and gets the event's
		// earliest time. Suppose Anna's consent is imported, she withdraws it, and the import is
		// undone. The same consent in a later import must not look new. An event that stays needs
		// the hashes too, because its new timestamp may be after the withdrawal.
		why := rules.Removal{
			HasRetraction: named.has(stored.event),
			IsUndone:      !txn.predatesCorrections(),
		}
		keepHashes(txn, key, s, stored.event, why, txn.recordedAt)

		// A removed event stays in the ledger only while it must be retained as evidence.
		if isKept {
			kept = append(kept, remaining)
			s.changes = append(s.changes, eventChange{event: remaining})
		} else if until := rules.RetainUndone(stored.event, lastUses, pol); until > txn.dueBy {
			stored.retainedUntil = until
			stored.recordings = nil
			s.changes = append(s.changes, eventChange{event: stored})
		}
	}
	s.history = kept
	return changesLinks
}

// removeImported removes an undone event from the ledger. It saves the caller's name in the import
// metadata, because the name would otherwise be lost with the import's last event.
func removeImported(txn *entryTxn, s *pendingSubject, stored *storedEvent) {
	number := stored.importedBy()
	if imported := txn.importOf(number); imported.caller == "" && stored.caller != "" {
		txn.imports[number] = &importState{
			tenant:   imported.tenant,
			undoneAt: imported.undoneAt,
			caller:   stored.caller,
			changed:  true,
		}
	}

	s.removed.add(stored)
	s.removed.importNumber = number
	s.changes = append(s.changes, eventChange{event: *stored, removed: true})
}

// A stored event encodes the list of writes that sent it just before its caller. The first write is
// encoded as:
//
//	recordingsMarker | length | number of the import, row
//
// Each further write adds its import, row, event time, write time, flags and length-prefixed
// caller. The flag bits, lowest first, are the fields undated, stamped and isOverflow. Writes that
// merely replay the first one (see replayedBy) are stored as import numbers:
//
//	replayedMarker | length | numbers of the imports
const recordingsMarker, replayedMarker = 0xfe, 0xfd

func appendRecordings(dst []byte, list []recording, blocks bool) []byte {
	if len(list) == 0 {
		return dst
	}

	var space, more [256]byte // usually enough to avoid an allocation
	replayed := more[:0]
	text := binary.AppendUvarint(space[:0], list[0].importNumber)
	text = binary.AppendUvarint(text, list[0].row)

	for i := range list[1:] {
		r := &list[1+i]

		// If this write merely replays the first one, store just its import number. The decoder
		// derives the other fields.
		if *r == list[0].replayedBy(r.importNumber, blocks) {
			replayed = binary.AppendUvarint(replayed, r.importNumber)
			continue
		}

		text = binary.AppendUvarint(binary.AppendUvarint(text, r.importNumber), r.row)
		text = binary.AppendUvarint(binary.AppendUvarint(text, uint64(r.at)), uint64(r.recordedAt))
		flags := byte(0)
		for bit, isSet := range [...]bool{r.undated, r.stamped, r.isOverflow} {
			if isSet {
				flags |= 1 << bit
			}
		}
		text = appendBytes(append(text, flags), []byte(r.caller))
	}

	dst = appendBytes(append(dst, recordingsMarker), text)
	if len(replayed) == 0 {
		return dst
	}
	return appendBytes(append(dst, replayedMarker), replayed)
}

// decodeRecordings decodes the list of writes that sent the event from h into e. The first write's
// times and caller aren't encoded, and are copied from the event itself.
func (e *storedEvent) decodeRecordings(h eventHeader) error {
	in := readFields(h.recordings)
	e.recordings = []recording{{
		importNumber: in.Uvarint(),
		row:          in.Uvarint(),
		at:           e.event.OccurredAt,
		recordedAt:   e.recordedAt,
		undated:      e.event.Undated,
		stamped:      e.event.Stamped,
		caller:       e.caller,
	}}
	if in.Err == nil && e.recordings[0].importNumber == 0 {
		in.Fail(errors.New("missing import number in an imported event"))
	}

	for in.Err == nil && len(in.Rest) > 0 {
		r := recording{
			importNumber: in.Uvarint(),
			row:          in.Uvarint(),
			at:           consent.Time(in.Uvarint()),
			recordedAt:   consent.Time(in.Uvarint()),
		}

		flags := in.Byte()
		r.undated, r.stamped, r.isOverflow = flags&1 != 0, flags&2 != 0, flags&4 != 0
		r.caller = string(in.Bytes())
		if in.Err == nil && (r.at < event.MinTime || r.at > event.MaxTime) {
			in.Fail(codec.ErrTruncated)
		}
		e.recordings = append(e.recordings, r)
	}

	in.Rest = h.replayed
	for in.Err == nil && len(in.Rest) > 0 {
		replay := e.recordings[0].replayedBy(in.Uvarint(), e.event.IsDenial())
		e.recordings = append(e.recordings, replay)
	}
	return in.Err
}
