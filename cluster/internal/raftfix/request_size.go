package raftfix

import (
	"time"

	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/hashicorp/raft"
)

const (
	// MaxAppendEntries is the value for raft.Config.MaxAppendEntries: the number of entries that
	// Raft reads from the log for one request, whatever their size.
	MaxAppendEntries = 64

	maxExtendedBytes = 1 << 20   // the largest sendWindow
	initialWindow    = 128 << 10 // the sendWindow at the start of a term
	maxWindowGrowth  = 4         // the maximum growth factor per request

	// targetDuration is how long an extended request may take: 3/4 of the transport's timeout.
	targetDuration = 1500 * time.Millisecond
)

// sendWindow is the target size, in bytes, of AppendEntries requests to one follower. It adapts to
// the bandwidth, because fixed-size requests could time out forever on a slow link.
type sendWindow int

// after returns the target size of the next request, given whether the follower accepted this one
// and how long it took.
func (w sendWindow) after(
	request *raft.AppendEntriesRequest, accepted bool, took time.Duration,
) sendWindow {
	switch {
	case len(request.Entries) < MaxAppendEntries:
		// Heartbeats and small requests aren't useful bandwidth samples.
		return w
	case !accepted:
		// Reset the window: the link may have slowed down, or Raft is still probing for the
		// follower's match index.
		return 0
	}

	// Scale the window so that a request takes targetDuration. The estimate is conservative,
	// because the measured time includes fixed latency.
	growth := min(float64(targetDuration)/float64(max(took, 1)), maxWindowGrowth)
	fitting := sendWindow(min(float64(requestBytes(request))*growth, maxExtendedBytes))
	if growth < 1 {
		return fitting
	}
	return max(w, fitting)
}

// requestSizer limits AppendEntries requests by bytes instead of by entry count. It modifies the
// request in place, because Raft reads it afterward to determine the next entry to send.
//
// Raft keeps at most two requests in flight per follower, and entries range from 100 bytes to 1 MB.
// With a fixed entry count, small entries underuse a high-latency link, and large entries time out.
//
// Raft's own settings don't solve this. A higher MaxAppendEntries makes Raft read up to a gigabyte
// per request. A higher MaxRPCsInFlight doesn't apply during catch-up, and queues many small
// requests on a follower with a slow disk, each needing its own sync:
// https://github.com/hashicorp/raft/pull/541.
type requestSizer struct {
	logs raft.LogStore
	raft *raftRef
}

// resize truncates a request to raftlog.MaxAppendBytes, but keeps at least one entry. If Raft
// capped the request at MaxAppendEntries, resize extends it up to the follower's send window.
func (s requestSizer) resize(request *raft.AppendEntriesRequest, window sendWindow) {
	bytes := 0
	for i, entry := range request.Entries {
		bytes += raftlog.EntryBytes(entry)
		if bytes > raftlog.MaxAppendBytes && i > 0 {
			request.Entries = request.Entries[:i]
			return
		}
	}

	if len(request.Entries) == MaxAppendEntries {
		s.extend(request, int(window)-bytes)
	}
}

// extend appends subsequent log entries to a request, up to the given number of bytes.
func (s requestSizer) extend(request *raft.AppendEntriesRequest, room int) {
	r := s.raft.Load()
	if r == nil {
		return
	}

	entries := request.Entries
	last := r.LastIndex()
	for index := entries[len(entries)-1].Index + 1; index <= last && room > 0; index++ {
		// On a read error, stop here. Raft handles the error when it builds its next request.
		entry := new(raft.Log)
		if s.logs.GetLog(index, entry) != nil {
			break
		}

		room -= raftlog.EntryBytes(entry)
		if room >= 0 {
			entries = append(entries, entry)
		}
	}

	// Discard the extra entries if the term has changed, because they may come from a newer leader.
	// Checking after the reads is sufficient: Raft updates its term before storing such entries.
	if r.CurrentTerm() == request.Term {
		request.Entries = entries
	}
}

// requestBytes returns the size of a request's entries.
func requestBytes(request *raft.AppendEntriesRequest) (bytes int) {
	for _, entry := range request.Entries {
		bytes += raftlog.EntryBytes(entry)
	}
	return bytes
}
