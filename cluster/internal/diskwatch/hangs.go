package diskwatch

import (
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ReportHangs returns a file system that reports operations which hang. Raft doesn't notice a
// hanging disk: the leader would keep its leadership and acknowledge nothing (hashicorp/raft issue
// 503).
func ReportHangs(
	fs vfs.FS, stall time.Duration, report func(error),
) (watched vfs.FS, stop func() error) {
	hangs := hangingDisk{operations: map[string]hangingOperation{}}
	watched, closer := vfs.WithDiskHealthChecks(fs, stall, nil, func(slow vfs.DiskSlowInfo) {
		if hangs.confirm(slow) {
			report(fmt.Errorf("disk stalled: %s of %s has taken %s so far", slow.OpType,
				slow.Path, slow.Duration.Round(time.Second)))
		}
	})
	return watched, closer.Close
}

// hangingDisk distinguishes a hung disk from a suspended process, such as a paused VM. After a
// suspension, a pending operation appears slow but finishes promptly. Pebble reports slow
// operations every 2 s, so an operation counts as hung only when it is reported twice.
type hangingDisk struct {
	mu         sync.Mutex
	operations map[string]hangingOperation // by path
}

// hangingOperation records when an operation started and when Pebble first reported it as slow.
type hangingOperation struct{ started, reported time.Time }

// hangConfirmation is the minimum time between the two reports that confirm a hang.
const hangConfirmation = time.Second

// confirm records a slow-operation event from Pebble, and reports whether the operation is hung.
func (h *hangingDisk) confirm(slow vfs.DiskSlowInfo) bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	started := now.Add(-slow.Duration)

	// Operations have no ids, so use the start time to distinguish operations on the same file.
	first, found := h.operations[slow.Path]
	isNew := !found || started.Sub(first.started) > hangConfirmation
	if isNew {
		h.operations[slow.Path] = hangingOperation{started, now}
		return false
	}
	return now.Sub(first.reported) >= hangConfirmation
}
