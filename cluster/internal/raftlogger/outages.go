package raftlogger

import (
	"cmp"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// restartGrace is how long a replica may be unreachable before a warning is logged. Shorter
	// outages are normal during a rolling restart.
	restartGrace = 30 * time.Second
	// recoveryDelay is how long Raft must log no failure before an outage can end. A replica may
	// respond to health checks while Raft's requests to it keep timing out.
	recoveryDelay = 5 * time.Second
)

// outages tracks the replicas that Raft has failed to reach. It is safe for concurrent use.
type outages struct {
	mu        sync.Mutex
	byAddress map[raft.ServerAddress]outage
}

type outage struct {
	id          raft.ServerID // the replica's id; empty until Raft logs it
	first, last time.Time     // the times of the first and the latest failure
}

// noteFailure records a failed request, and returns the level to log it at.
func (o *outages) noteFailure(peer raft.Server) slog.Level {
	o.mu.Lock()
	defer o.mu.Unlock()

	now := time.Now()
	known := o.byAddress[peer.Address]
	current := outage{id: cmp.Or(peer.ID, known.id), first: cmp.Or(known.first, now), last: now}
	o.byAddress[peer.Address] = current

	if now.Sub(current.first) < restartGrace {
		return slog.LevelInfo
	}
	return slog.LevelWarn
}

// end marks a responding replica as recovered, possibly at a new address, unless Raft logged a
// failure within recoveryDelay. It reports whether an outage ended.
func (o *outages) end(peer raft.Server) (ended bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	for address, known := range o.byAddress {
		isSameReplica := address == peer.Address || known.id == peer.ID
		if isSameReplica && time.Since(known.last) >= recoveryDelay {
			delete(o.byAddress, address)
			ended = true
		}
	}
	return ended
}
