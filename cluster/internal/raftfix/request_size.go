package raftfix

import (
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/hashicorp/raft"
)

const (
	// MaxAppendEntries is the value for raft.Config.MaxAppendEntries: the number of entries that
	// Raft reads from the log for one request, whatever their size.
	MaxAppendEntries = 64

	// maxExtendedBytes is the size up to which a request is extended. A single entry may be as
	// large, so the extension needs no faster network and no longer timeout.
	maxExtendedBytes = 1 << 20
)

// requestSizer sizes AppendEntries requests in bytes, where Raft counts entries. It changes Raft's
// request in place: Raft looks at the request afterwards to see which entries were sent, and
// continues after them.
//
// Raft has two requests in flight to a follower, and only one while the follower catches up. An
// entry has a hundred bytes or a million. So MaxAppendEntries small entries are too few for a
// round trip to another region, and as many large entries are too many for a timeout.
//
// Raft's own settings don't solve this. A higher MaxAppendEntries has Raft read up to a gigabyte
// for each request. A higher MaxRPCsInFlight doesn't apply to a follower that catches up, and
// queues small requests, each with a sync of its own, at a follower with a slow disk:
// https://github.com/hashicorp/raft/pull/541.
type requestSizer struct {
	logs raft.LogStore
	raft *raftRef
}

// resize shortens a request to raftlog.MaxAppendBytes, but keeps at least one entry. It extends a
// request that Raft has ended at MaxAppendEntries.
func (s requestSizer) resize(request *raft.AppendEntriesRequest) {
	bytes := 0
	for i, entry := range request.Entries {
		bytes += raftlog.EntryBytes(entry)
		if bytes > raftlog.MaxAppendBytes && i > 0 {
			request.Entries = request.Entries[:i]
			return
		}
	}

	if len(request.Entries) == MaxAppendEntries {
		s.extend(request, maxExtendedBytes-bytes)
	}
}

// extend appends the next entries of the log to a request, as many as fit into room bytes.
func (s requestSizer) extend(request *raft.AppendEntriesRequest, room int) {
	r := s.raft.Load()
	if r == nil {
		return
	}

	entries := request.Entries
	last := r.LastIndex()
	for index := entries[len(entries)-1].Index + 1; index <= last && room > 0; index++ {
		// Raft handles an entry that can't be read, when it builds its next request.
		entry := new(raft.Log)
		if s.logs.GetLog(index, entry) != nil {
			break
		}

		room -= raftlog.EntryBytes(entry)
		if room >= 0 {
			entries = append(entries, entry)
		}
	}

	// A later leader may have replaced entries while they were read. Its entries must not follow
	// this leader's in any log. Raft enters a term before it stores that term's entries, so the
	// term is checked last.
	if r.CurrentTerm() == request.Term {
		request.Entries = entries
	}
}
