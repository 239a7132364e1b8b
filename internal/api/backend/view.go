// Package backend defines the values that a server exchanges with its backend, which is either a
// replica of the cluster or a sidecar's cache:
//
//   - A [View] is the state that checks read, with the proof of its freshness.
//   - [Changes] and [FillResult] keep a cache current.
//   - A [Write] or a [PolicyPut] asks for a change, and a [WriteResult] reports a write's outcome.
//   - A [HistoryPage] or a [PastRecord] answers a question about the past.
//
// The server declares the backend's interfaces, and the cluster and the caches implement them.
// Both sides import this package instead of each other.
package backend

import (
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Head is a published snapshot of the replicated state. Records read after loading a Head are at
// least as new as its revision. It is immutable.
type Head struct {
	Revision consent.Revision
	// Stamp is the timestamp of the last log entry. It is later than the timestamps of all earlier
	// entries and events, so it may be ahead of every clock.
	Stamp   consent.Time
	Now     consent.Time // cluster time when the last entry was created
	DueBy   consent.Time // retained evidence that expired by this time has been deleted
	Tenants map[string]*policy.Tenant
	// MaxStaleness is the cluster's staleness bound, or 0 while it is unknown.
	MaxStaleness time.Duration
	// EverywhereWithin is the maximum time for a write to become visible in every process. After
	// the staleness bound is lowered, it temporarily keeps the old value.
	EverywhereWithin time.Duration
}

// HasPolicy reports whether any tenant has a policy. Opt-outs alone create a tenant without one.
func (h *Head) HasPolicy() bool {
	for _, tenant := range h.Tenants {
		if tenant.Policy != nil {
			return true
		}
	}
	return false
}

// View is a Head with a freshness guarantee.
type View struct {
	*Head
	// FreshAsOf guarantees that the view includes every write acknowledged before that time. It has
	// a monotonic reading.
	FreshAsOf time.Time
	// Bound is how long after FreshAsOf the view may be used for decisions. It is zero after the
	// cluster has lost acknowledged writes, so that checks fail closed.
	Bound  time.Duration
	Clocks *Clocks // nil if only the local clock is known; see Interval
}

// Age returns the time since FreshAsOf, and whether the view is still within its bound. It uses the
// larger of the monotonic and wall clock durations, which diverge while a machine is suspended.
func (v View) Age(now time.Time) (age time.Duration, fresh bool) {
	monotonic := now.Sub(v.FreshAsOf)
	wall := time.Duration(now.UnixNano() - v.FreshAsOf.UnixNano())
	return max(monotonic, wall), v.Head != nil && withinBound(monotonic, wall, v.Bound)
}

// withinBound reports whether the elapsed time is below bound on both the monotonic and the wall
// clock. Either may stop while a machine is suspended. The last comparison rejects a wall clock
// that was set back by bound or more.
func withinBound(monotonic, wall, bound time.Duration) bool {
	return bound > 0 && monotonic < bound && wall < bound && monotonic-wall < bound
}

// ChangedSubject identifies a changed record to cache subscribers, by the tenant's number and the
// subject's bucket.
type ChangedSubject struct{ Tenant, Bucket uint32 }

// Changes lists all changes between two positions (Raft indexes) of the state.
type Changes struct {
	To consent.Revision // the last position included
	// Subjects lists the subjects whose records changed. It may contain duplicates.
	Subjects []ChangedSubject
	// Tenants holds the state, at revision To, of each tenant that was created or has a new policy.
	// It has no duplicates.
	Tenants []*policy.Tenant
}

// FillResult is a copy of a subject's record for a cache that subscribes to changes.
type FillResult struct {
	Revision consent.Revision // the record is current as of this revision
	Bucket   uint32           // the subject's bucket
	Record   rules.Record     // the part that decisions need; nil if nothing is recorded
}
