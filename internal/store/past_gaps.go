package store

import (
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// A gap is a time range whose decisions depended on events that were later removed. There are two
// kinds:
//
//   - A restore, or bootstrapping a new cluster from one replica, removes everything that was
//     recorded after some point in time.
//   - Undoing an import removes individual subjects' events. So does an erasure that applies
//     again because its retraction was retracted.
//
// Other erasures need no gap, because their Erased event shows that earlier events were removed.
//
// Older releases recorded no gaps. The first write under newer rules therefore stores an empty gap,
// to mark the start of tracking. If a restore may have happened earlier, that gap covers the whole
// past.
type gap struct{ from, until consent.Time } // until is exclusive

// gapKey returns prefix followed by the gap's time range. The value stored under the key holds the
// number of the undone import, or 0.
func gapKey(prefix []byte, g gap) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(prefix, uint64(g.from)),
		uint64(g.until))
}

func subjectGapPrefix(key Key) []byte { return appendKey([]byte{prefixGap}, key) }

func gapValue(imported uint64) []byte {
	return binary.AppendUvarint([]byte{valueFormat}, imported)
}

func decodeGap(key, value []byte) (g gap, imported uint64, err error) {
	want := len(gapKey([]byte{prefixRestore}, g))
	if key[0] == prefixGap {
		want = len(gapKey(subjectGapPrefix(Key{}), g))
	}
	if err := checkLength(key, want); err != nil {
		return g, 0, err
	}

	times := key[len(key)-16:]
	g.from = consent.Time(binary.BigEndian.Uint64(times))
	g.until = consent.Time(binary.BigEndian.Uint64(times[8:]))

	in := readValue(value)
	imported = in.Uvarint()
	return g, imported, in.valueError("the gap", key)
}

// checkGaps returns consent.ErrPastUnknown if the given time falls within a gap. The prefix selects
// either the restore gaps or one subject's gaps.
func checkGaps(from pebble.Reader, prefix []byte, at consent.Time) error {
	// If several gaps contain the time, report the one that ends last.
	var last gap
	var imported uint64
	err := scanPrefix(from, prefix, func(key, value []byte) error {
		g, number, err := decodeGap(key, value)
		if err != nil {
			return err
		}
		if contains := g.from <= at && at < g.until; contains && g.until > last.until {
			last, imported = g, number
		}
		return nil
	})
	if err != nil || last.until == 0 {
		return err
	}

	why := fmt.Sprintf("this id was erased at %s", last.until)
	switch {
	case prefix[0] == prefixRestore && last.from == event.MinTime:
		why = "the cluster was restored to an unknown point in time"
	case prefix[0] == prefixRestore:
		why = fmt.Sprintf("the cluster was restored at %s to its state as of %s", last.until,
			last.from-1)
	case imported != 0:
		why = fmt.Sprintf("import %d was undone at %s", imported, last.until)
	}
	return pastUnknownError(last.until, why)
}

// restoreGap returns the time range whose events a restore discards: from just after the backup's
// last log entry until the time of the restore.
func restoreGap(restored *meta, recordsRestores bool, at consent.Time) gap {
	from := restored.stamp + 1

	// The gap covers the whole past if its start is unknown. That happens if the backup is dated in
	// the future (a clock was wrong), or if its data went through a restore before gaps were
	// tracked.
	hasUnrecordedRestore := !recordsRestores && len(restored.endedEpochs) > 0
	if from > at || hasUnrecordedRestore {
		from = event.MinTime
	}
	return gap{from, at}
}

// recordRestores writes the initial gap, which marks the start of restore tracking.
func recordRestores(txn *entryTxn) {
	if txn.state.recordsRestores {
		return
	}

	// This first gap is normally empty. But an ended epoch may mean that a restore removed events
	// before tracking began, so the gap then covers the whole past.
	g := gap{txn.now, txn.now}
	if len(txn.meta.endedEpochs) > 0 {
		g.from = event.MinTime
	}
	txn.set(gapKey([]byte{prefixRestore}, g), gapValue(0))
	txn.state.recordsRestores = true
}

// removedEvents describes the events that an entry removes from a subject's history.
type removedEvents struct {
	first        consent.Time // when the earliest of them was recorded; 0 if none were removed
	importNumber uint64       // the undone import, or 0
}

func (r *removedEvents) add(h *storedEvent) {
	first := h.recordedAt

	// An Erased event is the only evidence that earlier events were removed. If it is removed too,
	// the gap must cover the whole past.
	if h.event.Kind == event.Erased {
		first = event.MinTime
	}
	if r.first == 0 || first < r.first {
		r.first = first
	}
}
