package election

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/raftconf"
)

// ErrNotLeading is the cause of the error when a non-leader receives a request that only the leader
// can serve.
var ErrNotLeading = errors.New("this replica isn't the leader")

// Leadership describes one Raft term in which this replica is the leader. It begins once the
// replica has applied its TermStart command.
type Leadership struct {
	Term  uint64
	Since time.Time
}

// Epoch is a period in which the known leader doesn't change. If neither local nor remote is set,
// there is no leader: an election is running, or this replica has won it and hasn't started its
// term yet.
type Epoch struct {
	local   *Leadership   // set while this replica leads
	remote  raftconf.Peer // set while another replica leads
	closing bool          // set in the final epoch, at shutdown
	period  async.Period

	notesAsOf atomic.Pointer[time.Time]
}

func newEpoch(local *Leadership, remote raftconf.Peer) *Epoch {
	return &Epoch{local: local, remote: remote, period: async.NewPeriod()}
}

// Local describes the Raft term in which this replica is the leader. It returns nil if this replica
// isn't the leader.
func (e *Epoch) Local() *Leadership { return e.local }

// Remote returns the leader if it is another replica, or the zero Peer otherwise.
func (e *Epoch) Remote() raftconf.Peer { return e.remote }

// IsRemote reports whether another replica is the leader.
func (e *Epoch) IsRemote() bool { return e.remote.ID != "" }

// NoLeader reports whether no leader is known.
func (e *Epoch) NoLeader() bool { return e.local == nil && !e.IsRemote() }

// IsClosing reports whether this is the final epoch, which is published at shutdown.
func (e *Epoch) IsClosing() bool { return e.closing }

// Ended returns a context that is done once the epoch has ended.
func (e *Epoch) Ended() context.Context { return e.period.Ended() }

// Limit returns a child of ctx that is canceled when the epoch ends.
func (e *Epoch) Limit(ctx context.Context) (context.Context, context.CancelFunc) {
	return e.period.Limit(ctx)
}

// NotesAsOf returns when this replica last fetched the list of stopped members. It returns nil if
// that hasn't happened in this epoch, so the list is fetched again after every leader change.
func (e *Epoch) NotesAsOf() *time.Time { return e.notesAsOf.Load() }

// SetNotesAsOf records when this replica last fetched stop notices. Followers fetch them from the
// leader, and the leader from a quorum.
func (e *Epoch) SetNotesAsOf(at time.Time) { e.notesAsOf.Store(&at) }

// MinBackoff and MaxBackoff bound the exponential backoff for retrying a request that no leader
// executed. A leader change interrupts the backoff.
const (
	MinBackoff = 5 * time.Millisecond
	MaxBackoff = 100 * time.Millisecond
)
