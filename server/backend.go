package server

import (
	"context"
	"io"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// State is the state that checks are decided from: the cluster's node on a replica, the SDK's near
// cache on a sidecar.
type State interface {
	// View returns the newest state that meets the consistency. Its errors are ErrStale,
	// ErrNotReady, ErrEpoch and the context's error.
	View(ctx context.Context, c consent.Consistency) (consent.View, error)
	// Record returns a subject's record, or nil if there is none. The record is in buf, or
	// allocated if it is longer. It is at least as new as any View loaded before.
	Record(
		ctx context.Context, t *consent.Tenant, subject string, buf *consent.Buffer,
	) (consent.Record, error)
}

// BatchState is a State that reads several records at once. A replica's node is one.
type BatchState interface {
	State
	// Records reads the records of up to consent.BlockSize subjects into a block, faster than as
	// many calls of Record.
	Records(ctx context.Context, t *consent.Tenant, subjects []string, into *consent.Block) error
}

// Records writes events and reads histories.
type Records interface {
	// Write returns once the write is durable on a majority.
	Write(ctx context.Context, w consent.Write) (consent.WriteResult, error)
	// Preview returns the result that Write would have, and writes nothing.
	Preview(ctx context.Context, w consent.Write) (consent.WriteResult, error)
	// History returns a page of a subject's events, and whether more follow.
	History(
		ctx context.Context, t *consent.Tenant, subject string, page consent.HistoryPage,
	) (events []consent.RecordedEvent, more bool, err error)
	// EachRecord calls f for every record of a tenant. It stops at an error of f, and returns it.
	EachRecord(ctx context.Context, t *consent.Tenant, f func(consent.Record) error) error
	// ClusterBound returns the cluster's staleness bound, or 0 while it is unknown. The bound of a
	// View may be lower.
	ClusterBound() time.Duration
}

// LinkedRecords is a Records whose subjects can be linked. A replica's node is one.
type LinkedRecords interface {
	// OwnRecord returns a subject's record without the blocking events of linked ids, and the
	// record that State.Record returns. Both are of one state.
	OwnRecord(
		ctx context.Context, t *consent.Tenant, subject string,
	) (own, served consent.Record, err error)
}

// Pseudonyms is a Records that stores subjects under pseudonyms. A replica's node is one.
type Pseudonyms interface {
	// Pseudonym returns the pseudonym of a normalized id.
	Pseudonym(t *consent.Tenant, subject string) consent.Pseudonym
}

// Policies writes and reads policies.
type Policies interface {
	// PutPolicy returns the document's version, and whether that version is new.
	PutPolicy(
		ctx context.Context, p consent.PolicyPut,
	) (v consent.PolicyVersion, changed bool, err error)
	// Policy returns a version, and the newest version for 0.
	Policy(ctx context.Context, tenant string, version int64) (consent.PolicyVersion, error)
	// PolicyVersions returns up to limit versions below before, newest first, without documents. 0
	// begins with the newest.
	PolicyVersions(
		ctx context.Context, tenant string, before int64, limit int,
	) ([]consent.PolicyVersion, error)
}

// Cluster operates the cluster. Every replica takes these calls, and forwards the calls that only
// the leader can execute.
type Cluster interface {
	// Status returns the members and their health, as far as they can be reached.
	Status(ctx context.Context) (*consentv1.GetClusterStatusResponse, error)
	// Join adds this new replica to a cluster, and returns the cluster's id. The addresses are API
	// addresses of members, and the first that answers is used.
	Join(ctx context.Context, addresses []string) (clusterID string, err error)
	// RemoveMember removes a replica from the cluster.
	RemoveMember(ctx context.Context, id string) error
	// PromoteMember makes a learner that has caught up a voter.
	PromoteMember(ctx context.Context, id string) error
	// DemoteMember makes a voter a learner.
	DemoteMember(ctx context.Context, id string) error
	// TransferLeadership makes another voter the leader and returns its id. An empty id leaves the
	// choice to the cluster.
	TransferLeadership(ctx context.Context, id string) (leader string, err error)
	// TakeSnapshot takes a snapshot of this replica, and returns the last index in it.
	TakeSnapshot(ctx context.Context) (index uint64, err error)
	// BackUp writes a consistent copy of the whole state, which includes every write acknowledged
	// before the call.
	BackUp(ctx context.Context, w io.Writer) error
	// Restore replaces the whole state by a backup. An incomplete or damaged backup, and an error
	// of the reader, change nothing.
	Restore(ctx context.Context, replace bool, r io.Reader) (*consentv1.RestoreResponse, error)
}

// Watching sends near caches the changes of a replica. A position is an index of the Raft log, the
// same on every replica.
type Watching interface {
	// Changes returns the changes after a position, up to the newest position. With more than most
	// subjects it ends earlier. For a zero position it returns the newest position and all tenants.
	//
	// If nothing changed, Changes returns the position unchanged. Its errors are ErrEpoch,
	// ErrPositionGone, and ErrOverrun for a reader that fell behind. The memory of space is used
	// for the subjects if it is large enough.
	Changes(
		after consent.Revision, most int, space []consent.ChangedSubject,
	) (consent.Changes, error)
	// Beyond returns a channel that is closed once there may be changes after an index. A caller
	// that stops waiting calls leave.
	Beyond(index uint64) (reached <-chan struct{}, leave func())
	// Fill returns a copy of a subject's record at one exact position, which is no older than
	// atLeast. The id has to be normalized.
	Fill(
		ctx context.Context, tenant, subject string, atLeast consent.Revision,
	) (consent.FillResult, error)
	// ClusterBound returns the staleness bound of the cluster.
	ClusterBound() time.Duration
}

// Discovery serves replicas that don't belong to a common cluster yet. It also answers while this
// replica isn't ready.
type Discovery interface {
	// Introduce identifies this replica.
	Introduce(ctx context.Context) (*peerv1.IntroduceResponse, error)
	// Promise binds this replica, while it is new, to the replica that bootstraps a cluster (a
	// pre-bootstrap vote).
	Promise(ctx context.Context, promise *peerv1.PromiseRequest) error
	// Enrol adds a new replica to the cluster (a join).
	Enrol(ctx context.Context, enrol *peerv1.EnrolRequest) (*peerv1.EnrolResponse, error)
}

// A sidecar caches the records of some subjects. It always answers a single check itself, and
// fetches a missing record. It answers a batch or a chunk only if all of its records are cached.
// Otherwise it proxies the whole call to a replica: fetching the records one by one would take
// longer, and the answers would come from different revisions.

// CacheState is the State of a sidecar. If it has a method ClusterBound, as Records do, the sidecar
// itself waits until writes are in effect everywhere.
type CacheState interface {
	State
	// Look returns a subject's record together with the View that it exactly belongs to, and
	// fetches a missing record. If the view's tenant isn't t, the policy has changed.
	Look(
		ctx context.Context, t *consent.Tenant, subject string,
	) (consent.View, consent.Record, error)
	// Held returns the result of Look if the record is cached. It never blocks.
	Held(t *consent.Tenant, subject string) (consent.View, consent.Record, bool)
	// Foresee prefetches the cache lines for calls of Held for several subjects. It doesn't retain
	// the list.
	Foresee(t *consent.Tenant, subjects []string)
}

// LoadReporter is a Cluster that reports the load of each server in its status.
type LoadReporter interface {
	// ReportLoad sets the function that returns the current load.
	ReportLoad(load func() *consentv1.MemberLoad)
}
