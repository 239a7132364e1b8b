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

// hangingDisk distinguishes a disk that hangs from a process that was suspended during an
// operation, as with its virtual machine. After such a pause the operation looks old, and ends
// within moments. So an operation hangs if Pebble reports it again, which it does every 2 s.
type hangingDisk struct {
	mu         sync.Mutex
	operations map[string]hangingOperation // by path
}

// hangingOperation has the times of an operation's start, and of Pebble's first report about it.
type hangingOperation struct{ started, reported time.Time }

// hangConfirmation is the minimum time between the two reports that confirm a hang.
const hangConfirmation = time.Second

// confirm records Pebble's report of a slow operation, and reports whether the operation hangs.
func (h *hangingDisk) confirm(slow vfs.DiskSlowInfo) bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	now := time.Now()
	started := now.Add(-slow.Duration)

	// Operations have no ids. A later start shows that this is another operation on the same file.
	first, found := h.operations[slow.Path]
	isNew := !found || started.Sub(first.started) > hangConfirmation
	if isNew {
		h.operations[slow.Path] = hangingOperation{started, now}
		return false
	}
	return now.Sub(first.reported) >= hangConfirmation
}
