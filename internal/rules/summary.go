package rules

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// Records don't store evidence, so replay detection needs the history, which can be slow to read. A
// summary is a compact substitute for the history: it maps each evidence reference, such as
// "forms/8812", to a few flags and times. This file builds summaries, and summary_fold.go folds
// events with them.
//
// There are several kinds of entries, distinguished by their keys. Each kind has its own flags.
// Per-source entries are defined in summary_sources.go.

// SummaryKey identifies an entry of a summary. Callers only compare, hash and store keys.
type SummaryKey struct {
	Kind                          event.Kind
	Method                        event.Method
	Source, Reference, Permission string
	Content                       event.ID
}

// SummaryEntry is the value stored under a SummaryKey. It is opaque to callers.
type SummaryEntry struct {
	Flags                summaryFlags
	At                   consent.Time
	ValidFrom, ExpiresAt consent.Time
}

// summaryFlags describe the events that contributed to an entry.
type summaryFlags uint32

// has reports whether any of the given flags is set.
func (s SummaryEntry) has(flags summaryFlags) bool { return s.Flags&flags != 0 }

const (
	// The history entry describes the whole history. Its At field is the time of the newest event
	// for which dependsOnConsents is true.

	historyHasConsent summaryFlags = 1 << iota
	historyHasSeveralConsents
	historyHasRetraction
	// historyIsNotPlain is set if the history has a consent with a start or end date, or an event
	// that isn't a consent, a use or a blocking event.
	historyIsNotPlain

	// A submission entry tracks the consents with one permission and evidence reference. Its At
	// field is their effective time. ValidFrom and ExpiresAt are the narrowest validity dates that
	// they were sent with.

	submissionHasConsent
	// submissionHasUnclearTime is set if a replay can't simply be backdated to the entry's time,
	// because the consent was imported without a date, or was resent with an explicit time.
	submissionHasUnclearTime
	submissionHasRetraction // an event with this reference was retracted
	submissionIsConfirmed
	submissionIsNamed   // referenced by a confirmation, proof or use
	submissionIsInvalid // the consent was invalid

	// An evidence entry tracks a consent without a reference, a revocation with a reference, or a
	// guardian's authorization. It stores no times.

	evidenceIsSeen

	// A content entry is keyed by an event's content hash. Its At field is the time of the first
	// event with that content.

	contentIsSeen
	contentHasUndated  // an undated event had this content
	contentIsRetracted // the first event with this content was retracted

	// A per-source entry covers all events that map to its key. Its At field is the time of the
	// newest one.

	sourceIsSeen
	sourceHasRetraction // one of the entry's events was retracted
	// sourceTimeMayBeReplay is set if the event at SummaryEntry.At may be a replay of an older one.
	// The source's latest value then can't be read from that event.
	sourceTimeMayBeReplay
)

// historyKey returns the key of the entry for the whole history.
func historyKey() SummaryKey { return SummaryKey{} }

// lastNonLinkKey returns the key of the entry that stores the time of the newest non-link event.
func lastNonLinkKey() SummaryKey { return SummaryKey{Kind: ofSource | event.Linked} }

// namesSubmission reports whether k is the key of a consent with an evidence reference.
func (k *SummaryKey) namesSubmission() bool { return k.Kind == event.Granted && k.Reference != "" }

// namesAuthorisation reports whether the key identifies a guardian's authorization.
func (k *SummaryKey) namesAuthorisation() bool { return k.Kind == event.AttributesSet }

// Summarize returns the summary of a history, and its record.
func Summarize(history []event.Event, c FoldContext) (map[SummaryKey]SummaryEntry, Record) {
	summary := map[SummaryKey]SummaryEntry{}
	if len(history) == 0 {
		return summary, nil
	}

	f := foldEvents(history, len(history), c)
	retractedBy := Retractions(history)
	for i := range history {
		ev := &history[i]
		f.updateSummary(ev, entryKeysOf(ev), summary, isRetractedAt(retractedBy, i))
	}
	return summary, f.record
}

// SummaryKeys returns the keys of all entries that folding the event reads or changes.
func SummaryKeys(e *event.Event) []SummaryKey {
	own := entryKeysOf(e)
	keys := append(slices.Clip(own.named), historyKey())
	if own.hasContent {
		keys = append(keys, own.content)
	}
	return slices.Concat(keys, sourceKeys(e), dependentKeys(e), []SummaryKey{lastNonLinkKey()})
}

// entryKeys holds an event's evidence and content keys. They are computed once per event, because
// the content key requires hashing.
type entryKeys struct {
	named []SummaryKey // keys derived from the event's evidence

	// content is derived from a hash of the event without its timestamp. It is set only if the
	// event can be a duplicate of one with a different timestamp (see FoldContext.IndexOfOriginal).
	content    SummaryKey
	hasContent bool
}

func entryKeysOf(e *event.Event) entryKeys {
	keys := entryKeys{named: namedKeys(e), hasContent: e.IsReplayable() || matchesAtAnyTime(e)}
	if keys.hasContent {
		keys.content.Content = e.ContentID()
	}
	return keys
}

// namedKeys returns the summary keys derived from the event's evidence. A consent, or an event that
// refers to one, has a key for each permission, in order. A revocation or a guardian's
// authorization has a single key for its reference.
func namedKeys(e *event.Event) (keys []SummaryKey) {
	reference := e.Evidence.Reference
	switch {
	case e.Kind == event.Granted, isAboutConsent(e) && reference != "":
		// A consent without a reference is identified by its method and source (see evidenceKey).
		// Confirmations, proofs and uses match a submission only by reference.
		for _, name := range e.Scope.Permissions {
			key := SummaryKey{Kind: event.Granted, Reference: reference, Permission: name}
			if reference == "" {
				key.Method, key.Source = e.Evidence.Method, e.Evidence.Source
			}
			keys = append(keys, key)
		}
	case e.IsReplayable() || mayReplayAuthorisation(e):
		keys = append(keys, SummaryKey{Kind: e.Kind, Reference: reference})
	}
	return keys
}

// isAboutConsent reports whether the event is a consent, or its confirmation, proof or use.
func isAboutConsent(e *event.Event) bool {
	return e.Kind == event.Granted || e.Kind == event.Confirmed ||
		e.Kind == event.EvidenceAdded || e.Kind == event.Used
}

// dependsOnConsents reports whether the event's effect depends on which grants exist at its time.
// An older blocking event that arrives late may change that effect.
func dependsOnConsents(e *event.Event) bool {
	switch e.Kind {
	case event.Used:
		// A use that refers to a specific consent may be Superseded if that consent was removed,
		// and then doesn't update the last-used time. A use without a reference always updates it.
		return e.Evidence.Reference != ""
	case event.AttributesSet:
		// A guardian's authorization is the only attribute whose effect depends on the existing
		// consents (see lateConsents).
		return isGuardianAuthorisation(&e.Attributes)
	default:
		// Consents, confirmations and proofs change the record's grants. A request for consent has
		// no effect if a proven consent already exists (see hasAnswered).
		return isAboutConsent(e) || e.Kind == event.Requested
	}
}

// updateSummary adds an event to a summary. f must already have folded the event, because times and
// validity dates are copied from f.submissions.
func (f *foldState) updateSummary(
	ev *event.Event, keys entryKeys, summary map[SummaryKey]SummaryEntry, isRetracted bool,
) {
	summary[historyKey()] = nextHistoryEntry(ev, summary[historyKey()])
	updateSourceEntries(ev, summary, isRetracted)
	if ev.Kind != event.Linked {
		newest := max(summary[lastNonLinkKey()].At, ev.OccurredAt)
		summary[lastNonLinkKey()] = SummaryEntry{At: newest}
	}
	if keys.hasContent {
		summary[keys.content] = nextContentEntry(ev, summary[keys.content], isRetracted)
	}

	for _, key := range keys.named {
		entry := summary[key]
		switch {
		case key.namesSubmission():
			entry = f.nextSubmissionEntry(ev, &key, entry, isRetracted)
		case key.namesAuthorisation():
			// A guardian's authorization that was retracted counts as never given. It is absent
			// from f.references, and so isn't marked as seen.
			if f.references[key.Reference] {
				entry.Flags = evidenceIsSeen
			}
		default:
			entry.Flags = evidenceIsSeen
		}
		summary[key] = entry
	}
}

// nextHistoryEntry returns the history-wide entry updated for ev.
func nextHistoryEntry(ev *event.Event, entry SummaryEntry) SummaryEntry {
	if ev.Kind == event.Retracted {
		entry.Flags |= historyHasRetraction
	}

	// An out-of-order use can be folded after newer consents only if the history contains nothing
	// but uses, blocking events, and consents without start or end dates. Flag any other history
	// for orderOfUseMatters.
	isPlainKind := ev.Kind == event.Granted || ev.Kind == event.Used || ev.IsDenial()
	if ev.Terms.IsLimited() || !isPlainKind {
		entry.Flags |= historyIsNotPlain
	}

	if ev.Kind == event.Granted {
		if entry.has(historyHasConsent) {
			entry.Flags |= historyHasSeveralConsents
		}
		entry.Flags |= historyHasConsent
	}

	if dependsOnConsents(ev) {
		entry.At = max(entry.At, ev.OccurredAt)
	}
	return entry
}

// nextContentEntry adds ev to the summary entry for its content hash, and returns the result.
func nextContentEntry(ev *event.Event, entry SummaryEntry, isRetracted bool) SummaryEntry {
	// Only the first event with this content sets the flag. Later ones are replays, which count as
	// retracted if the first one is.
	if isRetracted && !entry.has(contentIsSeen) {
		entry.Flags |= contentIsRetracted
	}
	if ev.Undated {
		entry.Flags |= contentHasUndated
	}

	entry.Flags |= contentIsSeen
	entry.At = cmp.Or(entry.At, ev.OccurredAt)
	return entry
}

// nextSubmissionEntry returns a submission's entry updated for an event that refers to it.
func (f *foldState) nextSubmissionEntry(
	ev *event.Event, key *SummaryKey, entry SummaryEntry, isRetracted bool,
) SummaryEntry {
	// A consent that is resent with an explicit time applies from that time, while replays without
	// one are backdated to its first occurrence. entry.At can't hold both times.
	if entry.has(submissionHasConsent) && ev.Kind == event.Granted && !ev.MayBeReplay() {
		entry.Flags |= submissionHasUnclearTime
	}

	// Flag a retraction of any of the submission's events, because any of them may have supplied
	// the entry's time or dates.
	if isRetracted {
		entry.Flags |= submissionHasRetraction
	}
	entry.Flags |= submissionFlags(ev)

	// Copy the submission's time and dates from the fold. If f.submissions is nil, they haven't
	// changed (see FoldWithSummary).
	if entry.has(submissionHasConsent) && f.submissions != nil {
		id := f.c.Names.ID(event.PermissionName, key.Permission)
		folded := f.submissions[submissionKey{id, key.Reference}]
		entry.At, entry.ValidFrom, entry.ExpiresAt = folded.at, folded.validFrom, folded.expiresAt
	}
	return entry
}

// submissionFlags returns the flags that the event sets on its submission's entry.
func submissionFlags(e *event.Event) summaryFlags {
	switch {
	case e.Kind == event.Confirmed:
		return submissionIsConfirmed | submissionIsNamed
	case e.Kind != event.Granted:
		// A proof or a use may precede the consent that it refers to, so it doesn't imply
		// submissionHasConsent.
		return submissionIsNamed
	case isUndated(e):
		// The consent may also be invalid, but submissionIsInvalid would add nothing: either flag
		// forces replays to be folded from the full history (see hasUnclearOriginal).
		return submissionHasConsent | submissionHasUnclearTime
	case e.IsDenial():
		return submissionHasConsent | submissionIsInvalid
	default:
		return submissionHasConsent
	}
}
