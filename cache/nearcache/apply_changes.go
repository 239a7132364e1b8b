package nearcache

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/durationpb"
)

// publisher is the part of the cache that the change stream updates.
type publisher interface {
	Reached() consent.Revision
	Reset(at consent.Revision, tenants map[string]*policy.Tenant)
	Advance(position uint64, buckets []uint32, tenants []*policy.Tenant)
	Prove(asOf time.Time, bound time.Duration)
	SyncClock(asked time.Time, then rules.Interval)
}

// reader applies the messages of one change stream to the cache.
//
// The cache only ever exposes a state that the cluster actually had. Messages are applied
// atomically and in order, and a multipart reset is applied only once it is complete. An unexpected
// message closes the stream. The cache then keeps its last consistent state until a new stream
// resumes from it. Lost, duplicated or reordered messages can therefore delay the cache, but never
// corrupt it.
//
// The replica answers each ping with a pong on the same stream. A pong's freshness proof says how
// recently the replica was up to date. It arrives after all changes that it covers, so it holds for
// the cache too. That is true even after reconnecting to a replica that is behind the cache,
// because the cache already has all of that replica's changes. The cache never goes back to an
// earlier position or epoch. If the cluster does, the cache stops answering: see lossState.
//
// A reader has no clock and no goroutine, and isn't safe for concurrent use.
type reader struct {
	cache       publisher
	tenants     []string // tenants to follow; empty means all
	bounds      *bounds
	loss        *lossState
	pings       *pings
	fills       *fillQueue
	now         func() time.Time
	publishedAt *time.Time // when any stream last published a change
	entryID     *uint64    // identifies the log entry at the cache's position
	resets      *atomic.Uint64

	sequence uint64      // number of messages received
	parts    *resetParts // the received parts of an incomplete reset
	// pendingReset is a fully received reset to a different epoch. It is held back until a
	// freshness proof shows that it is newer than the published state.
	pendingReset *resetParts
	buckets      []uint32      // reused decoding buffer
	caughtUp     chan struct{} // closed by the CaughtUp message
	provenAt     time.Time     // time of the latest freshness proof; zero before the first
}

// resetParts accumulates a cache reset that may span several messages.
type resetParts struct {
	at      consent.Revision
	entryID uint64
	tenants map[string]*policy.Tenant
}

// DefaultTenant is the tenant that an empty name refers to.
const DefaultTenant = "default"

// errSequence is returned for an unexpected message.
var errSequence = errors.New("invalid change stream")

// errNotProven means that the replica answered a ping without a usable freshness proof.
var errNotProven = errors.New("the replica can't confirm that its data is fresh")

// apply applies one stream message to the cache. On error, the caller must close the stream.
func (r *reader) apply(m *consentv1.WatchResponse) error {
	r.sequence++
	if !r.isInSequence(m) {
		return fmt.Errorf("%w: got sequence number %d, expected %d", errSequence, m.GetSequence(),
			r.sequence)
	}

	if reset, ok := m.GetMessage().(*consentv1.WatchResponse_Reset_); ok {
		return r.reset(reset.Reset_)
	}
	// The remaining message types are valid only after a complete reset.
	if r.parts != nil || r.position() == (consent.Revision{}) {
		return fmt.Errorf("%w: message %d arrived before a complete reset", errSequence, r.sequence)
	}

	switch m := m.GetMessage().(type) {
	case *consentv1.WatchResponse_Changes:
		return r.applyChanges(m.Changes)
	case *consentv1.WatchResponse_Pong:
		return r.pong(m.Pong)
	case *consentv1.WatchResponse_CaughtUp:
		if r.hasCaughtUp() {
			return fmt.Errorf("%w: duplicate CaughtUp message", errSequence)
		}
		close(r.caughtUp)
		return nil
	case *consentv1.WatchResponse_Filled:
		return r.deliverFills(m.Filled.GetId(), m.Filled.GetResponses())
	default:
		return fmt.Errorf("%w: message %d has an unknown type", errSequence, r.sequence)
	}
}

// isInSequence reports whether m has the expected sequence number. A mismatch means that a message
// was lost, duplicated or reordered.
func (r *reader) isInSequence(m *consentv1.WatchResponse) bool {
	return m.GetSequence() == r.sequence
}

// deliverFills passes fetched records to the cache misses that are waiting on the given request id.
func (r *reader) deliverFills(id uint64, responses []*consentv1.FillResponse) error {
	ping := r.pings.take(id, len(responses))
	if ping == nil || len(responses) == 0 {
		return fmt.Errorf("%w: received records that match no pending request", errSequence)
	}

	for i, fill := range ping.fills {
		r.fills.deliver(fill, responses[i])
	}
	return nil
}

// position returns the revision that the stream has reached.
func (r *reader) position() consent.Revision {
	if r.pendingReset != nil {
		return r.pendingReset.at
	}
	return r.cache.Reached()
}

// hasCaughtUp reports whether the CaughtUp message has arrived. It is safe for concurrent use.
func (r *reader) hasCaughtUp() bool {
	select {
	case <-r.caughtUp:
		return true
	default:
		return false
	}
}

// reset handles a WatchReset message, which may be one part of a multipart reset.
func (r *reader) reset(m *consentv1.WatchReset) error {
	at := consent.Revision{Epoch: m.GetEpoch(), Index: m.GetPosition()}
	if r.parts == nil {
		r.parts = &resetParts{at: at, tenants: map[string]*policy.Tenant{}}
	}
	if at.Epoch == 0 || at.Index == 0 || at != r.parts.at {
		return fmt.Errorf("%w: reset has an invalid position %d or epoch %d", errSequence,
			at.Index, at.Epoch)
	}

	was := r.cache.Reached()
	if was.Epoch == at.Epoch && was.Index > at.Index {
		return fmt.Errorf("%w: reset position %d (epoch %d) is behind the cache's position %d",
			errSequence, at.Index, at.Epoch, was.Index)
	}

	for _, t := range m.GetTenants() {
		tenant, err := r.tenant(t, at.Epoch)
		if err != nil {
			return err
		}
		if r.parts.tenants[tenant.Name] != nil {
			return fmt.Errorf("%w: duplicate tenant in a reset", errSequence)
		}
		r.parts.tenants[tenant.Name] = tenant
	}
	if m.GetMore() {
		return nil
	}

	// Epoch ids are random, so a different epoch may be older than the cached one. Defer such a
	// reset until a pong proves that it is newer.
	r.pendingReset = r.parts
	r.pendingReset.entryID = m.GetEntryId()
	r.parts = nil
	if was.Epoch == at.Epoch || was == (consent.Revision{}) {
		r.publishReset()
	}
	return nil
}

// publishReset applies the pending reset to the cache, invalidating all cached records.
func (r *reader) publishReset() {
	r.cache.Reset(r.pendingReset.at, r.pendingReset.tenants)
	*r.entryID = r.pendingReset.entryID
	r.pendingReset = nil
	*r.publishedAt = r.now()
	r.resets.Add(1)
}

// applyChanges applies a batch of changes to the cache, or merges it into the pending reset.
func (r *reader) applyChanges(m *consentv1.WatchChanges) error {
	at := r.position()
	if m.GetPosition() <= at.Index {
		return fmt.Errorf("%w: changes up to %d received after changes up to %d", errSequence,
			m.GetPosition(), at.Index)
	}

	var err error
	if r.buckets, err = appendBuckets(r.buckets[:0], m.GetBuckets()); err != nil {
		return err
	}
	tenants := make([]*policy.Tenant, len(m.GetTenants()))
	for i, t := range m.GetTenants() {
		if tenants[i], err = r.tenant(t, at.Epoch); err != nil {
			return err
		}
	}

	// The pending reset will invalidate all cached records, so the changed buckets can be ignored.
	if r.pendingReset != nil {
		r.pendingReset.at.Index = m.GetPosition()
		r.pendingReset.entryID = m.GetEntryId()
		for _, t := range tenants {
			r.pendingReset.tenants[t.Name] = t
		}
		return nil
	}

	r.cache.Advance(m.GetPosition(), r.buckets, tenants)
	*r.entryID = m.GetEntryId()
	*r.publishedAt = r.now()
	return nil
}

// tenant decodes a tenant. It rejects a tenant that wasn't requested, because the stream wouldn't
// report changes to that tenant's subjects.
func (r *reader) tenant(m *consentv1.WatchTenant, epoch uint64) (*policy.Tenant, error) {
	asked := func(name string) bool { return cmp.Or(name, DefaultTenant) == m.GetName() }
	if len(r.tenants) > 0 && !slices.ContainsFunc(r.tenants, asked) {
		return nil, fmt.Errorf("%w: unrequested tenant", errSequence)
	}
	return tenantOf(m, epoch)
}

// pong applies the answer to a ping: the cluster's bounds and time, and a freshness proof if the
// replica has one.
func (r *reader) pong(m *consentv1.WatchPong) error {
	if err := r.checkPong(m); err != nil {
		return err
	}
	ping := r.pings.take(m.GetId(), 0)
	if ping == nil {
		return fmt.Errorf("%w: unexpected pong %d", errSequence, m.GetId())
	}

	if bound := m.GetBound().AsDuration(); bound > 0 {
		r.bounds.cluster.Store(int64(bound))
		r.bounds.everywhere.Store(int64(max(bound, m.GetEverywhereWithin().AsDuration())))
	}
	if first, last := m.GetEarliestTime(), m.GetLatestTime(); first.IsValid() && last.IsValid() {
		r.cache.SyncClock(ping.sentAt, rules.Interval{
			Earliest: consent.TimeOf(first.AsTime()),
			Latest:   consent.TimeOf(last.AsTime()),
		})
	}
	r.confirmReset(m, ping)
	r.loss.update(m, r.cache.Reached().Epoch)
	r.noteMigration(m.GetMigration())

	// A pong without a usable freshness proof fails the waiting callers, but not the stream.
	ping.finish(r.prove(m, ping))
	return nil
}

// checkPong returns an error if a pong violates the protocol.
func (r *reader) checkPong(m *consentv1.WatchPong) error {
	if at := r.position(); m.GetPosition() > at.Index {
		return fmt.Errorf("%w: pong position %d is ahead of the cache's position %d", errSequence,
			m.GetPosition(), at.Index)
	}

	bound := m.GetBound().AsDuration()
	age := proofAge(m)
	hasProof := age != nil
	hasInvalidAge := hasProof && (age.CheckValid() != nil || age.AsDuration() < 0)
	// A freshness proof is valid for one staleness bound, so it requires a nonzero bound.
	lacksBound := hasProof && bound == 0
	if bound < 0 || hasInvalidAge || lacksBound {
		return fmt.Errorf("%w: pong has an invalid age %s or staleness bound %s", errSequence,
			age.AsDuration(), bound)
	}
	return nil
}

// proofAge returns the age of the freshness proof in a pong, or nil if it has none. If the cluster
// has suspended checks, the age is in the pong's LostWrites or Migration field.
func proofAge(m *consentv1.WatchPong) *durationpb.Duration {
	if lost := m.GetLostWrites(); lost != nil {
		return lost.GetAge()
	}
	if migration := m.GetMigration(); migration != nil {
		return migration.GetAge()
	}
	return m.GetAge()
}

// confirmReset applies the pending reset, if a pong's freshness proof is newer than the last change
// to the cache. Otherwise the reset may come from a lagging replica that is in an earlier epoch.
func (r *reader) confirmReset(m *consentv1.WatchPong, ping *ping) {
	age := proofAge(m)
	if r.pendingReset == nil || age == nil {
		return
	}
	if ping.provenAt(age.AsDuration()).After(*r.publishedAt) {
		r.publishReset()
	}
}

// prove publishes the freshness proof in a pong, or returns errNotProven.
func (r *reader) prove(m *consentv1.WatchPong, ping *ping) error {
	age := proofAge(m)
	if age == nil || r.pendingReset != nil {
		return errNotProven
	}

	// After the bound drops from 30 s to 2 s, the replica's proof may be 3 s old. The cluster
	// promises the lower bound only once the old one has passed, so keep the previous proof and its
	// bound until a new proof arrives.
	validFor := r.bounds.effective()
	isLowered := validFor < r.bounds.proven
	awaitsNewProof := isLowered && ping.round == nil && age.AsDuration() > validFor/proofPart

	switch {
	case r.loss.err() != nil || m.GetMigration() != nil:
		// Checks must fail in these cases, so make the cache stale immediately. Its state can still
		// be used to prepare opt-out writes.
		validFor = 0
	case awaitsNewProof:
		return errNotProven
	}

	r.provenAt = ping.provenAt(age.AsDuration())
	r.bounds.proven = validFor
	r.cache.Prove(r.provenAt, validFor)
	return nil
}

// noteMigration sets the error that checks return during a migration, or clears it if migration is
// nil.
func (r *reader) noteMigration(migration *consentv1.WatchMigration) {
	if migration == nil {
		r.bounds.migration.Store(nil)
		return
	}
	cause := apierrors.WithText(consent.ErrStale, migration.GetError())
	r.bounds.migration.Store(&cause)
}
