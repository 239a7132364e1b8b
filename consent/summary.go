package consent

import (
	"cmp"
	"slices"
)

// A record keeps no evidence, so it can't show that an event is a repeat. The history can, but a
// long history is slow to read. A summary takes its place: it maps each reference to a few flags
// and times. This file builds summaries, and summary_fold.go folds events with them.
//
// A summary has these kinds of key:
//
//   - The empty key stands for the whole history.
//   - A submission's key has the kind Granted, a permission and a reference. A consent without a
//     reference has its method and source there instead.
//   - A lifting or a guardian's authorisation has a key with its kind and its reference.
//   - A content key has only the hash of a whole event without its time.
//   - lastNonLinkKey has the time of the newest event that is no link.
//   - A source's keys have the times at which it last spoke: see summary_sources.go.

// SummaryKey names something that an event says, and that a later event may repeat or refer to. The
// empty key stands for the whole history.
type SummaryKey struct {
	// Kind is Granted for all events that name a submission.
	Kind                          EventKind
	Method                        Method
	Source, Reference, Permission string
	// Content is the hash of a whole event without its time. A key with it has no other field.
	Content EventID
}

// lastNonLinkKey returns the key whose entry has the time of the newest event that is no link.
func lastNonLinkKey() SummaryKey { return SummaryKey{Kind: ofSource | Linked} }

// SummaryEntry is the entry of a summary under one key.
type SummaryEntry struct {
	Flags SummaryFlags
	// At is the time from which a submission applies, or the first time of an event with the same
	// content. Under the empty key, it is the newest time of an event that depends on consents.
	At Time
	// ValidFrom and ExpiresAt are the narrowest dates that a submission was sent with.
	ValidFrom, ExpiresAt Time
}

// SummaryFlags say which events have named a key.
type SummaryFlags uint8

// The flags of a summary's entry.
const (
	// SummarySeen means that an event had the key. For a submission, and under the empty key, that
	// event was a consent.
	SummarySeen SummaryFlags = 1 << iota
	// SummaryUndated means that an undated event had the key, or that a submission has several
	// times.
	SummaryUndated
	// SummaryRetracted means that the first event with the key was retracted. For a submission, a
	// source and the whole history, it means that any event was.
	SummaryRetracted
	// SummaryConfirmed means that a confirmation named the submission.
	SummaryConfirmed
	// SummaryNamed means that a confirmation, a proof or a use named the submission.
	SummaryNamed
	// SummaryInvalid means that the submission was sent as an invalid consent.
	SummaryInvalid
	// SummaryLimited is for the empty key. The history has more than consents without start and end
	// dates, uses and blocking events.
	SummaryLimited
	// SummarySeveral means under the empty key that the history has several consents. For a source,
	// it means that the latest event may not be the source's last word.
	SummarySeveral
)

// has reports whether the entry has any of some flags.
func (s SummaryEntry) has(flags SummaryFlags) bool { return s.Flags&flags != 0 }

// namesSubmission reports whether the key is the key of a submission.
func (k *SummaryKey) namesSubmission() bool { return k.Kind == Granted && k.Reference != "" }

// Summarize returns the summary of a history, and its record.
func Summarize(history []Event, c FoldContext) (map[SummaryKey]SummaryEntry, Record) {
	summary := map[SummaryKey]SummaryEntry{}
	if len(history) == 0 {
		return summary, nil
	}

	f := foldEvents(history, len(history), c)
	retractedBy := Retractions(history)
	for i := range history {
		event := &history[i]
		f.updateSummary(event, event.evidenceKeys(), summary, isRetractedAt(retractedBy, i))
	}
	return summary, f.record
}

// SummaryKeys returns the keys of all entries that folding the event reads or changes.
func (e *Event) SummaryKeys() []SummaryKey {
	return slices.Concat(
		e.evidenceKeys(), e.sourceKeys(), e.dependentKeys(), []SummaryKey{lastNonLinkKey()})
}

// evidenceKeys returns the namedKeys, the empty key, and the content key if the event has one, in
// this order.
func (e *Event) evidenceKeys() []SummaryKey {
	keys := append(e.namedKeys(), SummaryKey{})
	if content, canRepeat := e.contentKey(); canRepeat {
		keys = append(keys, content)
	}
	return keys
}

// namedKeys returns the keys of the submissions that the event names, in the order of its
// permissions. For a lifting or a guardian's authorisation, it returns the key of the reference.
func (e *Event) namedKeys() (keys []SummaryKey) {
	reference := e.Evidence.Reference
	switch {
	case e.Kind == Granted, e.isAboutConsent() && reference != "":
		// A consent without a reference is known by its method and source: see evidenceKey. A
		// confirmation, a proof or a use names a submission only by its reference.
		for _, name := range e.Scope.Permissions {
			key := SummaryKey{Kind: Granted, Reference: reference, Permission: name}
			if reference == "" {
				key.Method, key.Source = e.Evidence.Method, e.Evidence.Source
			}
			keys = append(keys, key)
		}
	case e.CanRepeat() || e.mayRepeatAuthorisation():
		keys = append(keys, SummaryKey{Kind: e.Kind, Reference: reference})
	}
	return keys
}

// contentKey returns the key of the event's content, if an equal event with another time may be a
// duplicate: see FoldContext.IndexOfDuplicate.
func (e *Event) contentKey() (key SummaryKey, canRepeat bool) {
	if !e.CanRepeat() && !e.matchesAtAnyTime() {
		return key, false
	}
	return SummaryKey{Content: e.contentID()}, true
}

// isAboutConsent reports whether the event is a consent, or its confirmation, proof or use.
func (e *Event) isAboutConsent() bool {
	return e.Kind == Granted || e.Kind == Confirmed || e.Kind == EvidenceAdded || e.Kind == Used
}

// dependsOnConsents reports whether the event's effect depends on the consents that are left at its
// time. A blocking event that is older, and arrives later, may change that effect.
func (e *Event) dependsOnConsents() bool {
	switch e.Kind {
	case Used:
		// A use that names a submission may be Superseded once that grant is gone, and then doesn't
		// set factLastUsed. A use without a reference sets it whatever grants are left.
		return e.Evidence.Reference != ""
	case AttributesSet:
		// A guardian's authorisation makes exceptions for some of the grants that it finds: see
		// lateConsents. No other attribute is compared with the grants.
		return e.Attributes.isGuardianAuthorisation()
	default:
		// A consent, a confirmation and a proof change the list of grants. A request has no effect
		// after a proven consent: see hasAnswered.
		return e.isAboutConsent() || e.Kind == Requested
	}
}

// updateSummary adds an event to a summary, given its evidenceKeys. The state has folded the event
// already, so it has the times and dates of the event's submissions.
func (f *foldState) updateSummary(
	event *Event, keys []SummaryKey, summary map[SummaryKey]SummaryEntry, isRetracted bool,
) {
	event.updateSourceEntries(summary, isRetracted)
	if event.Kind != Linked {
		newest := max(summary[lastNonLinkKey()].At, event.OccurredAt)
		summary[lastNonLinkKey()] = SummaryEntry{At: newest}
	}

	for _, key := range keys {
		entry := summary[key]
		switch {
		case key == SummaryKey{}:
			entry = nextHistoryEntry(event, entry)
		case key.Kind == AttributesSet:
			// The fold knows the reference of a guardian's authorisation unless it was retracted.
			// A retracted authorisation was never given.
			if f.references[key.Reference] {
				entry.Flags = SummarySeen
			}
		default:
			// A repeat is retracted if its original is, which is the first event with the key. The
			// time and dates of a submission may come from any of its events, so each retraction
			// matters there.
			isFirst := !entry.has(SummarySeen)
			entry = f.nextEntry(event, &key, entry)
			if isRetracted && (isFirst || key.namesSubmission()) {
				entry.Flags |= SummaryRetracted
			}
		}
		summary[key] = entry
	}
}

// nextHistoryEntry returns the entry under the empty key after one more event.
func nextHistoryEntry(event *Event, entry SummaryEntry) SummaryEntry {
	if event.Kind == Retracted {
		entry.Flags |= SummaryRetracted
	}

	// A late use can be folded onto the record after later consents only if the history has nothing
	// but these plain events: see orderOfUseMatters.
	isPlainKind := event.Kind == Granted || event.Kind == Used || event.IsDenial()
	if event.Terms.isLimited() || !isPlainKind {
		entry.Flags |= SummaryLimited
	}

	if event.Kind == Granted {
		if entry.has(SummarySeen) {
			entry.Flags |= SummarySeveral
		}
		entry.Flags |= SummarySeen
	}

	if event.dependsOnConsents() {
		entry.At = max(entry.At, event.OccurredAt)
	}
	return entry
}

// nextEntry returns the entry under a content key or one of the namedKeys after one more event.
func (f *foldState) nextEntry(event *Event, key *SummaryKey, entry SummaryEntry) SummaryEntry {
	if isContentKey := key.Kind == 0; isContentKey {
		entry.At = cmp.Or(entry.At, event.OccurredAt)
		if event.Undated {
			entry.Flags |= SummaryUndated
		}
	}

	// Only the entry of a submission has further flags and dates, because only a submission is
	// confirmed, used or narrowed by later events.
	if !key.namesSubmission() {
		entry.Flags |= SummarySeen
		return entry
	}

	// A submission that comes again with a time of its own applies from that time, but its copies
	// apply from the first time. One entry can't hold both times.
	if entry.has(SummarySeen) && event.Kind == Granted && !event.MayRepeat() {
		entry.Flags |= SummaryUndated
	}
	entry.Flags |= event.submissionFlags()

	// The entry takes the submission's time and dates from the fold. A fold without submissions
	// hasn't changed them: see FoldWithSummary.
	if entry.has(SummarySeen) && f.submissions != nil {
		id := f.c.Names.ID(PermissionName, key.Permission)
		folded := f.submissions[submissionKey{id, key.Reference, 0}]
		entry.At, entry.ValidFrom, entry.ExpiresAt = folded.at, folded.validFrom, folded.expiresAt
	}
	return entry
}

// submissionFlags returns the flags that the event adds to the entry of a submission that it names.
func (e *Event) submissionFlags() SummaryFlags {
	switch {
	case e.Kind == Confirmed:
		return SummaryConfirmed | SummaryNamed
	case e.Kind != Granted:
		// A proof or a use may come before its consent, so it doesn't set SummarySeen.
		return SummaryNamed
	case e.isUndated():
		// An undated consent that is also invalid needs no SummaryInvalid. Either flag makes a copy
		// read the history: see hasUnclearOriginal.
		return SummarySeen | SummaryUndated
	case e.IsDenial():
		return SummarySeen | SummaryInvalid
	default:
		return SummarySeen
	}
}

// EqualExceptRevision reports whether two records have the same words, apart from the word with the
// revision and the tenant.
func (r Record) EqualExceptRevision(other Record) bool {
	if len(r) != len(other) || len(r) < headerWords {
		return false
	}
	return r[0] == other[0] && slices.Equal(r[headerWords:], other[headerWords:])
}
