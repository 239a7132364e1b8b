package consent

import "context"

// RequestID identifies a write, so that a retried request isn't written twice. It is a UUIDv7, or
// any other UUID if all events of the write are safe to retry. Retries with another UUID are
// written again.
type RequestID [16]byte

// HasTime reports whether the id is a UUIDv7, which contains the time at which it was made.
func (id RequestID) HasTime() bool {
	// RFC 9562 defines both fields.
	version, variant := id[6]>>4, id[8]>>6
	return version == 7 && variant == 2
}

// SubjectEvent is an event with its subject.
type SubjectEvent struct {
	Subject string // the normalized id
	Event   Event
	Linked  []string // for the kind Linked: the normalized ids of the same person, without Subject
}

// MaxRowEvents is the number of events in one row of an import, which is never split.
const MaxRowEvents = 64

// Write is a set of events of one tenant that are written together or not at all.
type Write struct {
	Tenant    string
	RequestID RequestID
	Events    []SubjectEvent
	Compared  []string // aliases to name in the records of a preview, normalized
	// Import says that the events come from a list and keep their dates: see
	// Event.CorrectClockSkew.
	Import bool

	// ImportNumber is the number of an import that can be undone, or 0. With a number, Rows has the
	// row of each event.
	ImportNumber uint64
	Rows         []uint64
}

// UndoneSubject is a subject of an import that was undone.
type UndoneSubject struct {
	Row           uint64 // the subject's row in the import; 0 if it isn't known
	Before, After Record
	HasLater      bool // the subject has events from after the import began, and they stay
}

// ListedImport is an import that has a number, which is the time at which it began.
type ListedImport struct {
	Number   uint64
	UndoneAt Time   // 0 if no undo has begun
	Caller   string // empty if unknown
	Subjects int    // the subjects with events that the import recorded first, and that remain
}

// WriteResult is the result of a write. A retry gets the first result.
type WriteResult struct {
	Revision Revision
	Stamp    Time     // the leader's time, which events without a time got
	Effects  []Effect // the effect of each event
	// Records are the records that a preview has changed or looked at. The ids in the write come
	// first, in order, then the ids that are linked with them.
	Records []RecordChange
	// Redundant is set by a preview if the write would store nothing but its request id.
	Redundant bool
}

// RecordChange is a subject's record before and after a write.
type RecordChange struct {
	Subject       string // the id as in the write; empty for an id that isn't in the write
	Before, After Record
}

// PolicyPut is a request to put a document as the tenant's next policy.
type PolicyPut struct {
	Tenant    string
	RequestID RequestID
	Document  []byte
	ETag      string // if not empty, the ETag that the newest version must have, or ETagNone
	Note      []byte // a note that is stored with the version, if all replicas can read notes
}

// ETagNone is the ETag if there is no version yet.
const ETagNone = "none"

// PolicyVersion is a version of a policy, as it was put.
type PolicyVersion struct {
	Version  int64
	ETag     string
	Document []byte
	PutAt    Time
	Revision Revision
	Rules    Rules  // the rules by which the document is read
	Caller   string // the caller that put the version; empty if unknown
	Note     []byte // the note of its PolicyPut; no decision depends on it
}

type callerKey struct{}

// WithCaller returns a context for the work of a caller, by its name in the callers file. Events
// that are written with the context name it in their history.
func WithCaller(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, callerKey{}, name)
}

// CallerOf returns the name of the caller whose work a context is for, or "" if it is unknown.
func CallerOf(ctx context.Context) string {
	name, _ := ctx.Value(callerKey{}).(string)
	return name
}

type callersKey struct{}

// WithCallers returns a context for a batch of commands that a replica sends to the leader, with
// the name of each command's caller.
func WithCallers(ctx context.Context, names []string) context.Context {
	return context.WithValue(ctx, callersKey{}, names)
}

// CallersOf returns the names of WithCallers, or nil if all callers are unknown.
func CallersOf(ctx context.Context) []string {
	names, _ := ctx.Value(callersKey{}).([]string)
	return names
}
