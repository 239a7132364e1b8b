package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store/internal/linkgraph"
)

// pendingSubject is a subject with the changes of the current entry.
type pendingSubject struct {
	before  rules.Record // the published record
	record  rules.Record // the subject's own record, with the changes
	links   *linkState   // nil if the subject isn't linked and wasn't before
	changes []eventChange

	// Once loaded, history holds the ledger's events in order, followed by the entry's.
	history []storedEvent
	loaded  bool
	run     replayRun
	// counted is a lower bound of the ledger's events, and the result of batchedLength if isCounted
	// is set.
	counted   int
	isCounted bool
	// consents caches the subject's stored consents, which isPlainUse reads to see whether a Used
	// event refers to one.
	consents *[]storedEvent
	// index and retractions are nil until their first use: see event_index.go.
	index       *eventIndex
	retractions *knownRetractions

	pendingSummary

	erasedChanges int           // changes[:erasedChanges] come from an incremental erasure
	eraseFrom     consent.Time  // if set, where an incremental erasure starts
	removed       removedEvents // removed events that affect point-in-time checks

	// newHashes holds the evidence hashes that the entry adds: see evidence_hashes.go.
	newHashes map[Key]evidenceTime
	// hashesFound caches the result of hasHashes. It is valid if hashesRead is set.
	hashesRead, hashesFound bool
}

// eventChange is an event to be written to the ledger, or to be removed from it.
type eventChange struct {
	event   storedEvent
	removed bool
	indexed bool // the event is already in its import's index
}

// served returns the record that checks will see once the entry is applied.
func (s *pendingSubject) served() rules.Record {
	if s.links != nil {
		return s.links.served
	}
	return s.record
}

func (s *pendingSubject) changed() bool { return !slices.Equal(s.before, s.served()) }

// refold folds the history again. An unchanged record keeps its revision.
func (s *pendingSubject) refold(history []event.Event, foldCtx rules.FoldContext) {
	before := s.record
	s.summary = nil

	s.record = rules.EmptyRecord(foldCtx)
	if len(history) > 0 {
		s.record = rules.FoldHistory(history, foldCtx)
	}
	if s.record.EqualFacts(before) {
		s.record.SetIndex(before.Index())
	}
}

// addNeutralChange adds a change that affects neither the record nor its historySummary. It still
// increments summarizedChanges, or the summary would be discarded as out of date.
func (s *pendingSubject) addNeutralChange(change eventChange) {
	s.changes = append(s.changes, change)
	s.summarizedChanges++
}

// removeReplay removes a redundant replay from the history.
func (s *pendingSubject) removeReplay(replay *storedEvent) {
	s.addNeutralChange(eventChange{event: *replay, removed: true})
	delete(s.eventsByTime, replay.at)
	s.history = slices.DeleteFunc(s.history, func(other storedEvent) bool {
		return other.eventPosition == replay.eventPosition
	})
}

// changesLinksValue reports whether the log entry changes the subject's storedLinks.
func (s *pendingSubject) changesLinksValue() bool {
	if s.links == nil {
		return false
	}
	before, after := s.links.stored, s.linksAfter()
	return !slices.Equal(after.own, before.own) || !slices.Equal(after.others, before.others)
}

// linksAfter returns the subject's storedLinks as of the end of the log entry, or the zero value if
// no links remain.
func (s *pendingSubject) linksAfter() storedLinks {
	if !s.record.HasLinks() {
		return storedLinks{}
	}
	return storedLinks{s.links.others, s.record}
}

func compareKeys(a, b Key) int { return linkgraph.CompareKeys(a, b) }
