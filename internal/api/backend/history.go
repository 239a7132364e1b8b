package backend

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// RecordedEvent is an event in the history of an id.
type RecordedEvent struct {
	Event event.Event
	// Stamp is when the event was written, according to the Raft leader's clock.
	Stamp consent.Time
	// Index is the index of the log entry that wrote the event.
	Index uint64
	// Ordinal is the position of the event within that entry.
	Ordinal uint32
	// RetainedUntil is the time until which an erased event is retained as evidence, or zero.
	RetainedUntil consent.Time
	// Caller is the caller that wrote the event, or empty if unknown. It isn't part of the event.
	Caller string
	// Import identifies the undoable import that wrote the event, or is 0.
	Import uint64
}

// ToFold returns the event with its Recorded field set, as the fold requires.
func (e RecordedEvent) ToFold() event.Event {
	e.Event.Recorded = event.Recording{Index: e.Index, At: e.Stamp, Import: e.Import}
	return e.Event
}

// HistoryPage selects a page of an id's history. Events are sorted by OccurredAt, Index and
// Ordinal.
type HistoryPage struct {
	// AfterTime, AfterIndex and AfterOrdinal identify the last event of the previous page.
	AfterTime    consent.Time
	AfterIndex   uint64
	AfterOrdinal uint32

	Limit           int
	IncludeRetained bool
	// Kind selects the events of one kind. Zero selects all.
	Kind event.Kind
}

// PastRecord holds an id's state at a past time, both as it was known then and as it is known
// today.
type PastRecord struct {
	// Then holds the records as they were known at that time.
	Then PersonRecord
	// Today is the view in hindsight. It is folded from all currently recorded events up to that
	// time, plus the results of LearnedLater. Retractions and links apply regardless of their time:
	// a retracted event was never true, and linked ids always belonged to the same person.
	Today PersonRecord
}

// PersonRecord holds the records of an id and of the ids that it is linked with.
type PersonRecord struct {
	// Served is the record that checks are answered from: the id's own record, merged with the
	// blocking events of its linked ids. It is nil if nothing is recorded.
	Served rules.Record
	// IDs starts with the requested id.
	IDs []IDRecord
}

// PersonEvents holds events of an id and of the ids that it is or was linked with.
type PersonEvents struct {
	// IDs holds one list of events per id, oldest event first. The requested id comes first.
	IDs [][]RecordedEvent
	// LacksLinked is set if a linked id has too many events to read.
	LacksLinked bool
}

// IDRecord holds the record and the events of one id, without the blocking events of other ids.
type IDRecord struct {
	ID event.Pseudonym
	// Own is the id's unmerged record, or nil if nothing is recorded.
	Own    rules.Record
	Events []RecordedEvent
}
