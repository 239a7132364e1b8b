package consent

import "time"

// Tenant is the state of a tenant at a revision. It is immutable.
type Tenant struct {
	Name   string
	Number uint32  // the tenant's number in its subjects' records
	Names  *Names  // the permissions, purposes and channels in those records
	Policy *Policy // the newest version; nil before the first is put
	Epoch  uint64  // the state's epoch; the numbers have another meaning in another epoch
}

// KeepsCase reports whether NormalizeSubject leaves e-mail addresses as they are. t may be nil.
func (t *Tenant) KeepsCase() bool { return t != nil && t.Policy != nil && t.Policy.KeepCase }

// Head is a published snapshot of the replicated state. Records read after loading a Head are at
// least as new as its revision. It is immutable.
type Head struct {
	Revision Revision
	// Stamp is the time of the last log entry. It is later than all earlier stamps and event times,
	// so it may be ahead of all clocks.
	Stamp   Time
	Now     Time // the cluster's clock when the last entry was made
	DueBy   Time // evidence that was due for removal by then is gone
	Tenants map[string]*Tenant
	// MaxStaleness is the cluster's staleness bound, or 0 while it is unknown.
	MaxStaleness time.Duration
	// EverywhereWithin is the time within which a write takes effect in every process. For a while
	// after the staleness bound was lowered, it is the former bound.
	EverywhereWithin time.Duration
}

// View is a Head with the proof of its freshness.
type View struct {
	*Head
	// FreshAsOf is a time before which every acknowledged write is included. It has a monotonic
	// reading.
	FreshAsOf time.Time
	// Bound is the time after FreshAsOf for which decisions are allowed. It is zero, and allows
	// none, while the cluster knows that it has lost acknowledged writes.
	Bound  time.Duration
	Clocks *Clocks // nil if only the local clock is known; see Interval
}

// Age returns the time since the view was proven to be current, by the clock on which more has
// passed, and whether decisions from it are still allowed. They aren't once the bound has passed on
// the monotonic or on the wall clock. The two diverge while a machine is suspended.
func (v View) Age(now time.Time) (age time.Duration, fresh bool) {
	monotonic := now.Sub(v.FreshAsOf)
	wall := time.Duration(now.UnixNano() - v.FreshAsOf.UnixNano())
	return max(monotonic, wall), v.Head != nil && withinBound(monotonic, wall, v.Bound)
}

// withinBound reports whether a proof is still valid, given the time that has passed on the
// monotonic and on the wall clock. Either may stop while a machine is suspended, so both are
// checked. The last comparison refuses a wall clock that was set back by the bound or more.
func withinBound(monotonic, wall, bound time.Duration) bool {
	return bound > 0 && monotonic < bound && wall < bound && monotonic-wall < bound
}

// ChangedSubject identifies a changed record to cache subscribers, by the tenant's number and the
// subject's bucket.
type ChangedSubject struct{ Tenant, Bucket uint32 }

// Changes holds all changes after one position of the state, up to another. A position is a Raft
// index.
type Changes struct {
	To Revision // the last position included
	// Subjects have changed records. A subject that changed twice may be listed twice.
	Subjects []ChangedSubject
	// Tenants are new or have a new policy. Each is listed once, as of position To.
	Tenants []*Tenant
}

// FillResult is a copy of a subject's record for a cache that subscribes to changes.
type FillResult struct {
	Revision Revision // the record is exact as of this position
	Bucket   uint32   // the subject's bucket
	Record   Record   // the part that decisions need; nil if nothing is recorded
}
