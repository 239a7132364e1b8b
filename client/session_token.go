package client

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
)

// sessionToken is the revision of a client's newest write. Checks require data at least as new,
// so the client reads its own writes from any replica.
type sessionToken struct {
	// newest is nil before the first write, and once its epoch has ended.
	newest atomic.Pointer[consent.Revision]

	mu          sync.Mutex
	endedEpochs []uint64
	// candidate is a revision from a different epoch that may turn out to supersede t.newest, or
	// zero.
	candidate consent.Revision
}

// revision returns the newest revision, or zero if there is none.
func (t *sessionToken) revision() consent.Revision {
	if newest := t.newest.Load(); newest != nil {
		return *newest
	}
	return consent.Revision{}
}

// update records the revision of an acknowledged write. epoch is the token's epoch when the write
// began, or 0.
//
// Epoch ids are random, so they can't be ordered by value. A write that started after t.newest was
// recorded is known to be later. A concurrent write may belong to an earlier epoch (a delayed
// acknowledgment) or a later one, so it is kept in t.candidate until a replica reports that
// t.newest's epoch has ended. An ended epoch never resumes.
func (t *sessionToken) update(r consent.Revision, epoch uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()

	newest := t.revision()
	switch {
	case slices.Contains(t.endedEpochs, r.Epoch):
		// Ignore a late acknowledgment from an epoch that has already ended.
	case newest.Epoch == r.Epoch && newest.Index >= r.Index:
		// A later write was acknowledged first.
	case newest.Epoch == r.Epoch, newest == consent.Revision{}:
		t.newest.Store(&r)
	case newest.Epoch == epoch:
		// The write began in t.newest's epoch but committed in another, which proves that
		// t.newest's epoch has ended.
		t.endEpoch(newest)
		t.replace(r)
	default:
		t.candidate = later(r, t.candidate)
	}
}

// updateFromReply calls update with the revision from a write response.
func (t *sessionToken) updateFromReply(
	reply interface{ GetRevision() string }, epoch uint64,
) error {
	r, err := consent.ParseRevision(reply.GetRevision())
	if err != nil {
		return fmt.Errorf("the event was written, but the response has no revision: %w", err)
	}
	t.update(r, epoch)
	return nil
}

// forget removes a revision after a replica has reported that its epoch is over. If it was the
// newest, the candidate replaces it.
func (t *sessionToken) forget(r consent.Revision) {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch newest := t.revision(); {
	case r == consent.Revision{}:
	case newest.Epoch == r.Epoch:
		t.endEpoch(newest)
		t.replace(t.candidate)
	case t.candidate.Epoch == r.Epoch:
		t.endEpoch(t.candidate)
		t.candidate = consent.Revision{}
	}
}

// replace sets the newest revision to r, which may be zero. If t.candidate is from the same epoch,
// the later of the two is used.
func (t *sessionToken) replace(r consent.Revision) {
	if t.candidate.Epoch == r.Epoch {
		r = later(r, t.candidate)
		t.candidate = consent.Revision{}
	}

	if r == (consent.Revision{}) {
		t.newest.Store(nil)
	} else {
		t.newest.Store(&r)
	}
}

// later returns the newer of two revisions, or r if their epochs differ.
func later(r, than consent.Revision) consent.Revision {
	if than.Epoch == r.Epoch && than.Index > r.Index {
		return than
	}
	return r
}

func (t *sessionToken) endEpoch(r consent.Revision) {
	if r != (consent.Revision{}) {
		t.endedEpochs = append(t.endedEpochs, r.Epoch)
	}
}

// require tightens c so that a read sees the client's newest write. See atLeast for the results.
func (t *sessionToken) require(c consent.Consistency) (required consent.Consistency, own bool) {
	return atLeast(c, t.revision())
}

// atLeast raises c.AtLeast to the given revision, if that is newer. The boolean result reports
// whether it set a minimum where c had none. The application then didn't ask for that revision, so
// it must not see an ErrEpoch that the revision causes.
func atLeast(
	c consent.Consistency, known consent.Revision,
) (required consent.Consistency, own bool) {
	switch at := c.AtLeast; {
	case known == consent.Revision{}:
		return c, false
	case c.Full:
		// Full consistency includes every write.
		return c, false
	case at == consent.Revision{}:
		return consent.Consistency{AtLeast: known}, true
	case at.Epoch == known.Epoch && at.Index < known.Index:
		return consent.Consistency{AtLeast: known}, false
	default:
		// Keep the caller's revision: it is either at least as new as the token, or from another
		// epoch and not comparable.
		return c, false
	}
}
