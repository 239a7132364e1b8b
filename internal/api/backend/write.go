package backend

import (
	"context"
	"encoding/binary"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// RequestID is the idempotency key of a write. It must be a UUIDv7, unless all of the write's
// events are safe to retry. Other UUID versions aren't deduplicated.
type RequestID [16]byte

// HasTime reports whether the id is a UUIDv7, which embeds its creation time.
func (id RequestID) HasTime() bool {
	// Extract the UUID version and variant fields (RFC 9562).
	number, variant := id[6]>>4, id[8]>>6
	return number == 7 && variant == 2
}

// Time returns the time in the first 48 bits, which is meaningful only if the id has a time.
func (id RequestID) Time() consent.Time {
	return consent.Time(binary.BigEndian.Uint64(id[:]) >> 16)
}

// WithTime returns the id with another time.
func (id RequestID) WithTime(at consent.Time) RequestID {
	following := binary.BigEndian.Uint16(id[6:])
	binary.BigEndian.PutUint64(id[:], uint64(at)<<16|uint64(following))
	return id
}

// MaxRowEvents is the maximum number of events in an import row. Rows are never split.
const MaxRowEvents = 64

// Write is an atomic batch of events for one tenant.
type Write struct {
	Tenant    string
	RequestID RequestID
	Events    []event.SubjectEvent
	// Sent is an encoding of the request as its caller sent it. A write with the same request id is
	// a retry if Sent is equal, whatever its events are. If Sent is nil, the events must be equal.
	Sent []byte
	// Untimed is set if the request id doesn't say when the caller sent the request. A consent
	// without a time then overrides no opt-out.
	Untimed bool
	// Compared lists additional normalized ids. If a preview includes their records, it reports
	// them by id instead of only by pseudonym.
	Compared []string
	// Import marks events from an imported list, which aren't corrected for clock skew (see
	// rules.CorrectClockSkew).
	Import bool
	// Live marks an import from a running system, as opposed to a file.
	Live bool

	// ImportNumber identifies an import that can be undone, or is 0. If it is set, Rows holds each
	// event's row number.
	ImportNumber uint64
	Rows         []uint64
}

// UndoneSubject is a subject of an import that was undone.
type UndoneSubject struct {
	Row           uint64 // the subject's row in the import; 0 if it isn't known
	Before, After rules.Record
	HasLater      bool // the subject has events from after the import began, which are kept
	// Linked holds the records of linked ids that aren't on the same page of the undo. A page lists
	// each of them once.
	Linked []RecordChange
}

// ListedImport describes an import. Number identifies the import, and is the time at which it
// started.
type ListedImport struct {
	Number   uint64
	UndoneAt consent.Time // 0 if no undo has begun
	Caller   string       // empty if unknown
	Subjects int          // number of subjects that still have events first recorded by this import
}

// WriteResult is the result of a write. A retry returns the result of the original attempt.
type WriteResult struct {
	Revision consent.Revision
	Stamp    consent.Time   // the leader's time, assigned to events without a time
	Effects  []event.Effect // the effect of each event
	// Records holds the records that a preview changed or read. The write's ids come first, in
	// order, followed by their linked ids.
	Records []RecordChange
	// Redundant is set by a preview if the write would store nothing but its request id.
	Redundant bool
}

// RecordChange is a subject's record before and after a write.
type RecordChange struct {
	Subject       string // the id as in the write; empty for an id that isn't in the write
	Before, After rules.Record
}

// PolicyPut is a request to store a new version of a tenant's policy.
type PolicyPut struct {
	Tenant    string
	RequestID RequestID
	Document  []byte
	ETag      string // if not empty, the ETag that the newest version must have, or ETagNone
	Note      []byte // stored with the version if all replicas support notes
}

// ETagNone is the ETag if there is no version yet.
const ETagNone = "none"

// PolicyVersion is a stored version of a policy.
type PolicyVersion struct {
	Version  int64
	ETag     string
	Document []byte
	PutAt    consent.Time
	Revision consent.Revision
	Rules    version.Rules // the rules version used to parse Document
	Caller   string        // the caller that stored this version; empty if unknown
	Note     []byte        // copied from PolicyPut; doesn't affect decisions
}

type callerKey struct{}

// WithCaller returns a context that carries a caller's name from the callers file. Events written
// with the context are attributed to that caller.
func WithCaller(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, callerKey{}, name)
}

// CallerOf returns the name set by WithCaller, or "" if there is none.
func CallerOf(ctx context.Context) string {
	name, _ := ctx.Value(callerKey{}).(string)
	return name
}

type callersKey struct{}

// WithCallers returns a context that carries the caller name for each command in a batch forwarded
// to the leader.
func WithCallers(ctx context.Context, names []string) context.Context {
	return context.WithValue(ctx, callersKey{}, names)
}

// CallersOf returns the names set by WithCallers, or nil if there are none.
func CallersOf(ctx context.Context) []string {
	names, _ := ctx.Value(callersKey{}).([]string)
	return names
}
