package store

import (
	"math"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
)

// restoreStage is a phase of a restore, as a range of progress percentages.
type restoreStage struct{ from, until float64 }

// The stages of a restore, in order, weighted by their typical duration. The last step accounts for
// the remainder.
var (
	writingLedger      = restoreStage{0, 48}
	loadingRecords     = restoreStage{48, 56}
	copyingHashes      = restoreStage{56, 58}
	undoingImports     = restoreStage{58, 60}
	comparingHistories = restoreStage{60, 97}
	finalStage         = restoreStage{97, 99}
)

// restoreProgress tracks the builder's progress. A nil restoreProgress records nothing.
type restoreProgress struct {
	size    uint64 // the stream's size; 0 if it is unknown
	written uint64 // the bytes that were written to the ledger; only the builder uses it
	percent atomic.Int64
}

// reach records that a fraction of a stage is done. Progress never decreases. reach is safe for
// concurrent use.
func (p *restoreProgress) reach(stage restoreStage, share float64) {
	if p == nil {
		return
	}

	percent := int64(stage.from + (stage.until-stage.from)*min(share, 1))
	for before := p.percent.Load(); before < percent; before = p.percent.Load() {
		p.percent.CompareAndSwap(before, percent)
	}
}

func (p *restoreProgress) hasReached(stage restoreStage) bool {
	return float64(p.percent.Load()) >= stage.from
}

// reachSubject is like reach, for a stage that visits subjects in key order. Pseudonyms are
// uniformly distributed, so the current key gives the completed fraction.
func (p *restoreProgress) reachSubject(stage restoreStage, subject Key) {
	p.reach(stage, float64(subject[0])/math.MaxUint64)
}

// addWritten records that a pair of the given size was written to the ledger.
func (p *restoreProgress) addWritten(pairBytes int) {
	if p == nil || p.size == 0 {
		return
	}

	const lengthBytes = 2 // typical size of the two length prefixes
	p.written += uint64(pairBytes + lengthBytes)
	p.reach(writingLedger, float64(p.written)/float64(p.size))
}

// RestoreProgress reports whether a restore through the log is pending, and its approximate
// progress in percent. The progress stays 0 if an older release started the restore.
func (s *Store) RestoreProgress() (percent int, pending bool) {
	restore := s.restoring.Load()
	if restore == nil {
		return 0, false
	}

	progress := restore.builder.progress
	if progress.size == 0 {
		return 0, true
	}
	return int(progress.percent.Load()), true
}

// RestoreActivity identifies the newest step of a pending restore.
type RestoreActivity struct {
	Epoch    uint64
	LastStep consent.Time
}

// RestoreActivity returns the newest step of the pending restore, if there is one.
func (s *Store) RestoreActivity() (activity RestoreActivity, pending bool) {
	s.applying.Lock()
	defer s.applying.Unlock()

	restore := s.state.Load().pendingRestore
	if restore == nil {
		return RestoreActivity{}, false
	}
	return RestoreActivity{Epoch: restore.epoch, LastStep: restore.lastStep}, true
}
