package store

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
)

const (
	// requestWindow is how long a request id is remembered, in milliseconds. It also limits how far
	// an id's timestamp may be in the future.
	requestWindow = 10 * 60 * 1000
	maxRequests   = 1_000_000 // maximum number of request ids in memory
	second        = 1000      // milliseconds per second; request ids expire by the second
	purgeInterval = 60        // seconds between deletions of expired outcomes
)

// payloadHash distinguishes a retry from a different request that reuses its id.
type payloadHash [16]byte

func hashPayload(payload []byte) payloadHash {
	sum := sha256.Sum256(payload)
	return payloadHash(sum[:])
}

// requestSecond returns the Unix second in a request id, which decides when the id expires.
func requestSecond(id backend.RequestID) uint64 { return uint64(id.Time()) / second }

// requestSet holds the ids of executed requests that haven't expired. Their outcomes are in the
// ledger, because only retries need them.
//
// An id expires based on its embedded timestamp, not its arrival time, so a single cutoff (the
// horizon) describes all expired ids. An id that is newer than the horizon and not in the set was
// never executed. A log entry's timestamp may be ahead of the cluster time, so it raises the
// horizon only if the entry doesn't carry the cluster time.
type requestSet struct {
	bySecond map[uint64]map[backend.RequestID]struct{}
	count    int
}

func newRequestSet() *requestSet {
	return &requestSet{bySecond: map[uint64]map[backend.RequestID]struct{}{}}
}

func (r *requestSet) has(id backend.RequestID) bool {
	_, found := r.bySecond[requestSecond(id)][id]
	return found
}

func (r *requestSet) add(id backend.RequestID) {
	created := requestSecond(id)
	if r.bySecond[created] == nil {
		r.bySecond[created] = map[backend.RequestID]struct{}{}
	}
	r.bySecond[created][id] = struct{}{}
	r.count++
}

// forget drops the request ids created in or before the given Unix second.
func (r *requestSet) forget(horizon uint64) {
	for at, ids := range r.bySecond {
		if at <= horizon {
			r.count -= len(ids)
			delete(r.bySecond, at)
		}
	}
}

// evictOldest drops the oldest ids until at most limit are left, and returns the new horizon.
func (r *requestSet) evictOldest(limit int, horizon uint64) uint64 {
	for r.count > limit {
		oldest := ^uint64(0)
		for at := range r.bySecond {
			oldest = min(oldest, at)
		}
		horizon = oldest
		r.forget(horizon)
	}
	return horizon
}

// horizonAt returns the expiry cutoff at the given time: request ids created in or before the
// returned Unix second have expired.
func horizonAt(stamp consent.Time) uint64 {
	// Avoid underflow in the subtraction below.
	if stamp < requestWindow+second {
		return 0
	}
	return uint64(stamp-requestWindow)/second - 1
}

// horizonLag is the minimum number of seconds by which the request id expiry cutoff trails the
// cluster's clock.
const horizonLag = 2

// MayHaveForgotten reports whether an unknown request id may belong to a request that was executed
// and has expired. It measures the id's age against the newest log entry's timestamp, because a
// fast clock may have expired ids early. With a slow cluster clock, it may report true for a new
// request.
func (s *Store) MayHaveForgotten(id backend.RequestID) bool {
	if requestSecond(id) > horizonAt(s.Head().Stamp) {
		return false
	}

	s.applying.Lock()
	defer s.applying.Unlock()
	return !s.state.Load().requests.has(id)
}

// outcome is the stored result of a command with a request id.
type outcome struct {
	payload payloadHash
	index   uint64
	stamp   consent.Time

	effects []event.Effect // for a write: one per event

	version int64 // policy version; nonzero for every policy command
	changed bool  // the policy command created that version
}

// appendOutcome appends the ledger's value for an outcome. A nonzero version marks a policy
// command, and is followed by the changed flag. A zero version marks a write, and is followed by
// one byte per effect.
func appendOutcome(dst []byte, o *outcome) []byte {
	dst = append(append(dst, valueFormat), o.payload[:]...)
	dst = binary.AppendUvarint(dst, o.index)
	dst = binary.AppendUvarint(dst, uint64(o.stamp))
	dst = binary.AppendUvarint(dst, uint64(o.version))

	if o.version != 0 {
		return appendBool(dst, o.changed)
	}
	for _, effect := range o.effects {
		dst = append(dst, byte(effect))
	}
	return dst
}

// decodeOutcome decodes the result of appendOutcome, or returns errLedger.
func decodeOutcome(key, value []byte) (outcome, error) {
	reader := readValue(value)
	var decoded outcome
	decoded.payload = payloadHash(reader.array())
	decoded.index = reader.Uvarint()
	decoded.stamp = consent.Time(reader.Uvarint())
	decoded.version = int64(reader.Uvarint())

	if isOfPolicy := decoded.version != 0; isOfPolicy {
		decoded.changed = reader.bool()
	}
	for _, effect := range reader.Rest {
		decoded.effects = append(decoded.effects, event.Effect(effect))
	}
	return decoded, reader.valueError("the outcome of request", key)
}

// firstOutcome returns the outcome of an earlier command with the same request id, and whether
// there was one. If it returns an error, the command is rejected with that error.
func firstOutcome(
	txn *entryTxn, id backend.RequestID, payload payloadHash,
) (first outcome, found bool, err error) {
	switch {
	case !id.HasTime():
		return first, false, ErrRequestID
	case id.Time() > txn.now+requestWindow:
		// Reject ids far in the future, which would stay in memory until they expire.
		return first, false, consent.ErrRequestFuture
	case requestSecond(id) <= txn.meta.horizon:
		// The id has expired, so it is unknown whether the request was already executed.
		return first, false, consent.ErrRequestExpired
	}

	first, found = txn.findOutcome(id)
	if found && first.payload != payload {
		return first, false, consent.ErrRequestReused
	}
	return first, found, nil
}

// findOutcome returns the outcome of a request that this entry or an earlier entry has executed.
func (txn *entryTxn) findOutcome(id backend.RequestID) (_ outcome, found bool) {
	if i, isInEntry := txn.outcomeAt[id]; isInEntry {
		return txn.outcomes[i].outcome, true
	}
	if !txn.state.requests.has(id) {
		return outcome{}, false
	}

	txn.keyBuf = requestKey(txn.keyBuf[:0], id)
	value, err := get(txn.reader, txn.keyBuf)
	if err != nil {
		// The request was already executed and must not run again, so a read error fails the whole
		// entry.
		txn.fail(err)
		return outcome{}, true
	}
	stored, err := decodeOutcome(txn.keyBuf, value)
	txn.fail(err)
	return stored, true
}

// executedRequest is a request that the current entry has executed, with its outcome.
type executedRequest struct {
	id backend.RequestID
	outcome
}

// recordOutcome adds a command's outcome, and returns it with the entry's index and time.
func (txn *entryTxn) recordOutcome(id backend.RequestID, o outcome) outcome {
	o.index = txn.index
	o.stamp = txn.now
	txn.outcomeAt[id] = len(txn.outcomes)
	txn.outcomes = append(txn.outcomes, executedRequest{id, o})
	return o
}

// writeOutcomes adds the entry's outcomes to the batch and their ids to the request set. It also
// removes expired requests from the ledger and the set.
func (txn *entryTxn) writeOutcomes() {
	requests := txn.state.requests
	horizonBefore := txn.state.meta.horizon

	// The horizon moves back when a fast clock is corrected. Delete the outcomes of the ids that
	// had expired, or the next start would load them again.
	if txn.meta.horizon < horizonBefore {
		from, to := firstRequestKey(txn.meta.horizon+1), firstRequestKey(horizonBefore+1)
		txn.fail(txn.batch.DeleteRange(from, to, nil))
	}

	for i := range txn.outcomes {
		executed := &txn.outcomes[i]
		requests.add(executed.id)
		txn.keyBuf = requestKey(txn.keyBuf[:0], executed.id)
		txn.valueBuf = appendOutcome(txn.valueBuf[:0], &executed.outcome)
		txn.set(txn.keyBuf, txn.valueBuf)
	}

	if txn.meta.horizon > horizonBefore {
		requests.forget(txn.meta.horizon)
	}
	txn.meta.horizon = requests.evictOldest(maxRequests, txn.meta.horizon)

	// Delete in large, disjoint ranges, because Pebble fragments overlapping range tombstones.
	from, to := purgedUntil(horizonBefore), purgedUntil(txn.meta.horizon)
	if from < to {
		txn.fail(txn.batch.DeleteRange(firstRequestKey(from), firstRequestKey(to), nil))
	}
}

// purgedUntil returns the Unix second before which request outcomes have been deleted from the
// ledger: the expiry cutoff, rounded down to a multiple of purgeInterval.
func purgedUntil(horizon uint64) uint64 { return horizon / purgeInterval * purgeInterval }

// firstRequestKey returns the lower bound for the keys of requests created at or after the given
// Unix second. The first 48 bits of a request id are its timestamp in milliseconds.
func firstRequestKey(at uint64) []byte {
	milliseconds := at * second
	return binary.BigEndian.AppendUint64([]byte{prefixRequest}, milliseconds<<16)
}
