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
	// LostWrites returns an error wrapping consent.ErrLostWrites while checks are suspended because
	// the cluster has lost acknowledged writes. The message says how to recover.
	LostWrites() error
	// Migrating returns an error wrapping consent.ErrStale while a migration suspends checks.
	Migrating() error
}

// BatchState is a State that reads several records at once. cluster.Node implements it.
type BatchState interface {
	State
	// Records reads the records of up to rules.BlockSize subjects into a block. It is faster than
	// calling Record for each subject.
	Records(ctx context.Context, t *policy.Tenant, subjects []string, into *rules.Block) error
}

// Records writes events, and reads them back as records and histories.
type Records interface {
	// Write returns once the write is durable on a majority.
	Write(ctx context.Context, w backend.Write) (backend.WriteResult, error)
	// Preview returns the result that Write would have, and writes nothing.
	Preview(ctx context.Context, w backend.Write) (backend.WriteResult, error)
	// EverywhereWithin returns the time within which a write takes effect everywhere, or 0 while
	// that time is unknown. The bound of a View may be lower.
	EverywhereWithin() time.Duration

	// Pseudonym returns the pseudonym of a normalized id.
	Pseudonym(t *policy.Tenant, subject string) event.Pseudonym
	// OwnRecord returns two versions of a subject's record, read from the same state. The first
	// excludes the blocking events of linked ids. The second includes them, as State.Record does.
	OwnRecord(
		ctx context.Context, t *policy.Tenant, subject string,
	) (own, served rules.Record, err error)
	// LinkedRecords returns the records of a subject's linked ids, as a check would see them. Pass
	// event.MaxTime for the present. Records for a past time include events recorded after it.
	LinkedRecords(
		ctx context.Context, t *policy.Tenant, subject string, at consent.Time,
	) (map[event.Pseudonym]rules.Record, error)
	// EachRecord calls f for every record of a tenant. It stops at the first error from f and
	// returns that error.
	EachRecord(ctx context.Context, t *policy.Tenant, f func(rules.Record) error) error
	// EachChangedRecord is like EachRecord, but may skip the records that haven't changed after a
	// revision. It skips none for the zero revision.
	EachChangedRecord(
		ctx context.Context, t *policy.Tenant, after consent.Revision, f func(rules.Record) error,
	) error
	// SampleRecords is like EachRecord, but visits a random sample until shouldStop returns true.
	// It returns the fraction of the tenant's records sampled, in (0, 1].
	SampleRecords(
		ctx context.Context, t *policy.Tenant, shouldStop func() bool, f func(rules.Record) error,
	) (fraction float64, err error)

	// History returns a page of a subject's events, and whether more follow.
	History(
		ctx context.Context, t *policy.Tenant, subject string, page backend.HistoryPage,
	) (events []backend.RecordedEvent, more bool, err error)
	// PersonEvents returns the events of a subject and its linked ids that pass a filter.
	PersonEvents(
		ctx context.Context, t *policy.Tenant, subject string,
		newFilter func() func(*event.Event) bool,
	) (backend.PersonEvents, error)
	// PastTenant returns a tenant with the policy that was in effect at the given time, if any.
	PastTenant(ctx context.Context, name string, at consent.Time) (*policy.Tenant, error)
	// PastRecord returns a subject's records at the given time. t comes from PastTenant. It returns
	// consent.ErrPastUnknown if events that applied at that time have since been removed.
	PastRecord(
		ctx context.Context, t *policy.Tenant, subject string, at consent.Time,
	) (backend.PastRecord, error)

	// BeginImport returns the number of a new import, or the given number if that import can be
	// resumed. 0 means that the import can't be undone.
	BeginImport(ctx context.Context, tenant string, number uint64) (uint64, error)
	// Imports returns up to limit of a tenant's imports, in descending order from the given import
	// number. The last argument caps each import's subject count.
	Imports(
		ctx context.Context, tenant string, newest uint64, limit, most int,
	) ([]backend.ListedImport, error)
	// SampleUndo calls visit once for each record that an undo of an import may change. It reads a
	// random sample of the import's subjects until shouldStop returns true, and returns the number
	// and fraction of subjects sampled.
	SampleUndo(
		ctx context.Context, tenant string, number uint64, shouldStop func() bool,
		visit func(backend.RecordChange),
	) (sampled int, fraction float64, err error)
	// UndoImport reverts an import's events for a page of up to limit subjects, and calls visit for
	// each subject. It returns the next page token, or "" after the last page.
	UndoImport(
		ctx context.Context, tenant string, number uint64, page string, limit int,
		visit func(backend.UndoneSubject),
	) (next string, revision consent.Revision, err error)
}

// Policies writes and reads policies.
type Policies interface {
	// PutPolicy returns the document's version, and whether that version is new.
	PutPolicy(
		ctx context.Context, p backend.PolicyPut,
	) (v backend.PolicyVersion, changed bool, err error)
	// CheckPolicy returns an error if a new policy is unsafe, given the expired records that were
	// already deleted.
	CheckPolicy(tenant string, p *policy.Policy, document []byte) error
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
	// ReportLoad sets the function that returns this server's current load for the status.
	ReportLoad(load func() *consentv1.MemberLoad)

	// Join adds this replica to an existing cluster and returns the cluster's id. addresses lists
	// the members' API addresses, and the first one to respond is used.
	Join(ctx context.Context, addresses []string) (clusterID string, err error)
	// RemoveMember removes a replica from the cluster.
	RemoveMember(ctx context.Context, id string) error
	// AbandonMember removes a replica whose data is lost, even if it held the last copy of
	// acknowledged writes.
	AbandonMember(ctx context.Context, id string) (*consentv1.RemoveMemberResponse, error)
	// PromoteMember promotes a caught-up learner to a voter.
	PromoteMember(ctx context.Context, id string) error
	// DemoteMember demotes a voter to a learner.
	DemoteMember(ctx context.Context, id string) error
	// TransferLeadership makes another voter the leader and returns its id. An empty id leaves the
	// choice to the cluster.
	TransferLeadership(ctx context.Context, id string) (leader string, err error)

	// SetMaxStaleness changes the cluster's staleness bound.
	SetMaxStaleness(
		ctx context.Context, bound time.Duration,
	) (*consentv1.SetMaxStalenessResponse, error)
	// FinalizeUpgrade ends the hold of an upgrade.
	FinalizeUpgrade(ctx context.Context) error
	// RemoveTenant erases a page of a tenant's subjects, or counts the tenant's data.
	RemoveTenant(
		ctx context.Context, r *consentv1.RemoveTenantRequest,
	) (*consentv1.RemoveTenantResponse, error)
	// PurgeTenant deletes a tenant completely, or counts its records.
	PurgeTenant(
		ctx context.Context, r *consentv1.PurgeTenantRequest,
	) (*consentv1.PurgeTenantResponse, error)

	// TakeSnapshot snapshots this replica's state and returns the snapshot's last log index.
	TakeSnapshot(ctx context.Context) (index uint64, err error)
	// BackUp writes a consistent copy of the whole state, which includes every write acknowledged
	// before the call.
	BackUp(ctx context.Context, w io.Writer) error
	// KeyWarning returns the remedy if the pseudonym key would be lost with the data directory.
	// Otherwise it returns an empty string.
	KeyWarning() string
	// Restore replaces the whole state with a backup. If the backup is incomplete or corrupt, or r
	// fails, the state is unchanged.
	Restore(ctx context.Context, replace bool, r io.Reader) (*consentv1.RestoreResponse, error)
	// RestoreWithoutDenials is like Restore with replace, but doesn't keep the blocking events that
	// were written after the backup.
	RestoreWithoutDenials(ctx context.Context, r io.Reader) (*consentv1.RestoreResponse, error)
	// Merge adds a backup's restrictions to the state.
	Merge(ctx context.Context, r io.Reader) (*consentv1.MergeResponse, error)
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
	// ChangedAfter returns a channel that is closed once there may be changes after index, and a
	// function that the caller must call if it stops waiting.
	ChangedAfter(index uint64) (reached <-chan struct{}, leave func())
	// Fill returns a copy of a subject's record as of a single log position, no older than atLeast.
	// The id must be normalized.
	Fill(
		ctx context.Context, tenant, subject string, atLeast consent.Revision,
	) (backend.FillResult, error)
	// EntryID returns a number that identifies the committed log entry at an index, and is the same
	// on every replica. It returns 0 if this replica doesn't know that entry.
	EntryID(index uint64) uint64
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

// CacheState is the State of a sidecar.
type CacheState interface {
	State
	// Lookup returns a subject's record and the matching View, fetching the record on a cache miss.
	// If the View holds a different *Tenant than t, the policy has changed since t was looked up.
	Lookup(
		ctx context.Context, t *policy.Tenant, subject string,
	) (backend.View, rules.Record, error)
	// Cached is like Lookup, but never blocks. It returns false on a cache miss.
	Cached(t *policy.Tenant, subject string) (backend.View, rules.Record, bool)
	// Prefetch loads the CPU cache lines that Cached will read for the subjects. It doesn't
	// retain the slice.
	Prefetch(t *policy.Tenant, subjects []string)
	// EverywhereWithin is like Records.EverywhereWithin. A sidecar learns it from the replicas.
	EverywhereWithin() time.Duration
}
