package server

import (
	"context"
	"io"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// State provides the data for checks. It is the cluster node on a replica, and the SDK's near cache
// on a sidecar.
type State interface {
	// View returns the newest state that satisfies c. It may return ErrStale, ErrNotReady, ErrEpoch
	// or the context's error.
	View(ctx context.Context, c consent.Consistency) (backend.View, error)
	// Record returns a subject's record, or nil if there is none. The record is stored in buf if it
	// fits, and is at least as new as any previously loaded View.
	Record(
		ctx context.Context, t *policy.Tenant, subject string, buf *rules.Buffer,
	) (rules.Record, error)
}

// BatchState is a State that reads several records at once. cluster.Node implements it.
type BatchState interface {
	State
	// Records reads the records of up to rules.BlockSize subjects into a block. It is faster than
	// calling Record for each subject.
	Records(ctx context.Context, t *policy.Tenant, subjects []string, into *rules.Block) error
}

// Records writes events and reads histories.
type Records interface {
	// Write returns once the write is durable on a majority.
	Write(ctx context.Context, w backend.Write) (backend.WriteResult, error)
	// Preview returns the result that Write would have, and writes nothing.
	Preview(ctx context.Context, w backend.Write) (backend.WriteResult, error)
	// History returns a page of a subject's events, and whether more follow.
	History(
		ctx context.Context, t *policy.Tenant, subject string, page backend.HistoryPage,
	) (events []backend.RecordedEvent, more bool, err error)
	// EachRecord calls f for every record of a tenant. It stops at the first error from f and
	// returns that error.
	EachRecord(ctx context.Context, t *policy.Tenant, f func(rules.Record) error) error
	// ClusterBound returns the cluster's staleness bound, or 0 while it is unknown. The bound of a
	// View may be lower.
	ClusterBound() time.Duration
}

// LinkedRecords is a Records whose subjects can be linked. cluster.Node implements it.
type LinkedRecords interface {
	// OwnRecord returns two versions of a subject's record, read from the same state. The first
	// excludes the blocking events of linked ids. The second includes them, as State.Record does.
	OwnRecord(
		ctx context.Context, t *policy.Tenant, subject string,
	) (own, served rules.Record, err error)
}

// Pseudonyms is a Records that stores subjects under pseudonyms. cluster.Node implements it.
type Pseudonyms interface {
	// Pseudonym returns the pseudonym of a normalized id.
	Pseudonym(t *policy.Tenant, subject string) event.Pseudonym
}

// Policies writes and reads policies.
type Policies interface {
	// PutPolicy returns the document's version, and whether that version is new.
	PutPolicy(
		ctx context.Context, p backend.PolicyPut,
	) (v backend.PolicyVersion, changed bool, err error)
	// Policy returns the given version of a policy, or the newest if version is 0.
	Policy(ctx context.Context, tenant string, version int64) (backend.PolicyVersion, error)
	// PolicyVersions returns up to limit versions less than before, newest first, without their
	// documents. If before is 0, it starts at the newest version.
	PolicyVersions(
		ctx context.Context, tenant string, before int64, limit int,
	) ([]backend.PolicyVersion, error)
}

// Cluster manages the cluster. Every replica accepts these calls, and forwards leader-only
// operations to the leader.
type Cluster interface {
	// Status returns the members, and the health of those that are reachable.
	Status(ctx context.Context) (*consentv1.GetClusterStatusResponse, error)
	// Join adds this replica to an existing cluster and returns the cluster's id. addresses lists
	// the members' API addresses, and the first one to respond is used.
	Join(ctx context.Context, addresses []string) (clusterID string, err error)
	// RemoveMember removes a replica from the cluster.
	RemoveMember(ctx context.Context, id string) error
	// PromoteMember promotes a caught-up learner to a voter.
	PromoteMember(ctx context.Context, id string) error
	// DemoteMember demotes a voter to a learner.
	DemoteMember(ctx context.Context, id string) error
	// TransferLeadership makes another voter the leader and returns its id. An empty id leaves the
	// choice to the cluster.
	TransferLeadership(ctx context.Context, id string) (leader string, err error)
	// TakeSnapshot snapshots this replica's state and returns the snapshot's last log index.
	TakeSnapshot(ctx context.Context) (index uint64, err error)
	// BackUp writes a consistent copy of the whole state, which includes every write acknowledged
	// before the call.
	BackUp(ctx context.Context, w io.Writer) error
	// Restore replaces the whole state with a backup. If the backup is incomplete or corrupt, or r
	// fails, the state is unchanged.
	Restore(ctx context.Context, replace bool, r io.Reader) (*consentv1.RestoreResponse, error)
}

// Watching provides a replica's change feed to near caches. A position is a Raft log index, so it
// is the same on every replica.
type Watching interface {
	// Changes returns the changes after the given position, stopping early once the subject limit
	// (most) is exceeded. Given a zero position, it returns the newest position and all tenants.
	//
	// If nothing changed, Changes returns the same position. It may return ErrEpoch,
	// ErrPositionGone, or ErrOverrun if the reader fell behind. The last argument is a buffer,
	// which is reused for the changed subjects if it is large enough.
	Changes(
		after consent.Revision, most int, space []backend.ChangedSubject,
	) (backend.Changes, error)
	// Beyond returns a channel that is closed once there may be changes after index, and a function
	// that the caller must call if it stops waiting.
	Beyond(index uint64) (reached <-chan struct{}, leave func())
	// Fill returns a copy of a subject's record as of a single log position, no older than atLeast.
	// The id must be normalized.
	Fill(
		ctx context.Context, tenant, subject string, atLeast consent.Revision,
	) (backend.FillResult, error)
	// ClusterBound returns the staleness bound of the cluster.
	ClusterBound() time.Duration
}

// Discovery serves replicas that don't belong to a common cluster yet. It also answers while this
// replica isn't ready.
type Discovery interface {
	// Introduce identifies this replica.
	Introduce(ctx context.Context) (*peerv1.IntroduceResponse, error)
	// Promise records this new replica's commitment to join the cluster that another replica is
	// about to bootstrap.
	Promise(ctx context.Context, promise *peerv1.PromiseRequest) error
	// Enrol handles a new replica's request to join the cluster.
	Enrol(ctx context.Context, enrol *peerv1.EnrolRequest) (*peerv1.EnrolResponse, error)
}

// A sidecar caches the records of some subjects. It answers single checks and small lists itself,
// and fetches missing records. It answers a larger batch or chunk only if all of its records are
// cached, and otherwise proxies it to a replica, which is faster than fetching the records.

// CacheState is the State of a sidecar. If it also implements Records.ClusterBound, the sidecar
// itself waits for writes to take effect everywhere.
type CacheState interface {
	State
	// Look returns a subject's record and the matching View, fetching the record on a cache miss.
	// If the View holds a different *Tenant than t, the policy has changed since t was looked up.
	Look(
		ctx context.Context, t *policy.Tenant, subject string,
	) (backend.View, rules.Record, error)
	// Held is like Look, but never blocks. It returns false on a cache miss.
	Held(t *policy.Tenant, subject string) (backend.View, rules.Record, bool)
	// Foresee prefetches the CPU cache lines that Held will read for the subjects. It doesn't
	// retain the slice.
	Foresee(t *policy.Tenant, subjects []string)
}

// LoadReporter is a Cluster that reports the load of each server in its status.
type LoadReporter interface {
	// ReportLoad sets the function that returns the current load.
	ReportLoad(load func() *consentv1.MemberLoad)
}
