package changefeed

import (
	"context"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

// A near cache may resume from a position that this replica hasn't reached. Usually the replica
// merely lags, and will apply the same entries. But if the cluster's log has gone back, as after a
// disk was reverted to a snapshot, new entries reuse the old indexes. The near cache would skip
// them, and miss their opt-outs.
//
// A freshness proof tells the two cases apart. A near cache sees only committed entries, and a
// proof covers every entry that was committed before it began. So a view that was proven after the
// stream opened includes the near cache's position, unless the cluster has lost entries. The test
// compares two readings of this replica's clock, so no delay or pause can cause a false alarm.
//
// The log may also have grown past that position again. So each position comes with the id of its
// entry, which the near cache returns when it resumes. A committed entry never changes, so two
// different ids prove a loss. An unknown id, as from an older peer, proves nothing.

// maxProofWait limits how long a periodic ping waits for a new freshness proof.
const maxProofWait = 100 * time.Millisecond

// resumption is the start of a change stream.
type resumption struct {
	from consent.Revision // the near cache's position; zero for a new cache
	at   time.Time
}

// isAheadOf reports whether a view lacks entries that the near cache had seen.
func (r resumption) isAheadOf(view *backend.View) bool {
	return view.Revision.Epoch == r.from.Epoch && view.Revision.Index < r.from.Index
}

// precedesProof reports whether a view's freshness proof began after the stream opened.
func (r resumption) precedesProof(view *backend.View) bool { return view.FreshAsOf.After(r.at) }

// mayBeCacheAhead reports whether this replica is behind the near cache, and needs a new freshness
// proof to find out why.
func (r *reader) mayBeCacheAhead() bool {
	if isNewCache := r.resumed.from == (consent.Revision{}); isNewCache {
		return false
	}

	view, err := r.service.state.View(r.ctx, consent.Consistency{})
	if err != nil || view.Head == nil {
		return false
	}
	return r.resumed.isAheadOf(&view) && !r.resumed.precedesProof(&view)
}

// tryProof waits briefly for a new freshness proof. The next periodic proof may be seconds away.
// Until then the near cache would answer wrongly, and the log could grow past its position.
//
// During an election there is no proof, and the pong has to go out with the old one, before the
// near cache gives up on this replica.
func (r *reader) tryProof() {
	ctx, cancel := context.WithTimeout(r.ctx, min(maxProofWait, r.service.log.ClusterBound()/8))
	defer cancel()
	_, _ = r.provenView(ctx) // sendPong loads the newest view
}

// noteCacheAhead reports whether this view or an earlier one has shown that the cluster lost writes
// which the near cache has seen. That holds until the stream is reset to another epoch, however far
// the log grows.
func (r *reader) noteCacheAhead(view *backend.View) bool {
	if r.resumed.isAheadOf(view) && r.resumed.precedesProof(view) {
		r.isCacheAhead = true
	}
	return r.verifyEntry()
}

// verifyEntry compares the resumed entry with this replica's as soon as that is known. It returns
// the same as noteCacheAhead.
func (r *reader) verifyEntry() (isCacheAhead bool) {
	if r.unverified != 0 && !r.isCacheAhead {
		switch own := r.service.log.EntryID(r.resumed.from.Index); {
		case own == r.unverified:
			r.unverified = 0
		case own != 0:
			r.isCacheAhead = true
		}
	}
	return r.isCacheAhead && r.position.Epoch == r.resumed.from.Epoch
}

// isUnverifiable reports whether this replica has passed the resumed entry, but no longer knows it.
// The near cache then has to discard its records, which is safe whether or not the log went back.
func (r *reader) isUnverifiable(newest consent.Revision) bool {
	index := r.resumed.from.Index
	return r.unverified != 0 && index < newest.Index && r.service.log.EntryID(index) == 0
}

// entryID returns the entry id to send with the stream's position. A near cache that is ahead keeps
// its old id, so that the next stream detects the loss too if this one breaks before a pong.
func (r *reader) entryID() uint64 {
	if r.verifyEntry() {
		return r.unverified
	}
	return r.service.log.EntryID(r.position.Index)
}
