package restore

import (
	"fmt"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/memlimit"
)

// During a restore, each member holds both the restored and the current state. It needs memory for
// the restored records and a second ledger's buffers, and disk space for that ledger and for the
// backup data in the Raft log.

const (
	// Bounds on a restore's working memory: the second ledger's memtables and cache, recent log
	// entries, and garbage. Small backups need less than the maximum.
	minWorkingMemory = 16 << 20
	maxWorkingMemory = 192 << 20

	// remedyMargin, plus 10 %, is added to a recommended memory limit. Usage varies between
	// attempts, and the heap grows larger under a higher limit.
	remedyMargin = 128 << 20

	// maxWorkingDisk caps the disk space budgeted for WALs and running compactions.
	maxWorkingDisk = 96 << 20

	// A restore may use all but 1/reserveShare of the memory that a replica normally keeps free,
	// because only blocking events are written meanwhile. Without that, a nearly full cluster's
	// backup wouldn't fit into replicas of the same size.
	reserveShare = 2

	// compressedPercent is the size of the backup data in the Raft log, as a percentage of the
	// ledger size.
	compressedPercent = 70
)

// Size holds the estimated sizes of a restore, in bytes.
type Size struct {
	Stream  int64 // size of the uncompressed backup
	Records int64 // memory for the restored records
	Ledger  int64 // disk space for the restored ledger

	// IsLowerBound is true if the backup hasn't been read yet, so the real sizes may be much
	// larger.
	IsLowerBound bool
	// Merger is the member that still has to compute a merged state, which takes another ledger.
	Merger string
}

// Resources describes a member's memory and disk space, in bytes.
type Resources struct {
	ID string

	MemoryUsed  int64
	MemoryLimit int64 // 0 if unknown

	DiskKnown bool
	// DiskFree includes the space used by the uploaded backup, which is freed during the restore.
	DiskFree  int64
	DiskFloor int64 // the free space below which the member rejects writes
}

// CheckCapacity returns nil if a restore fits every member. Otherwise it returns a
// consent.ErrStorageFull that lists each shortage and its remedy.
func CheckCapacity(size Size, members []Resources) error {
	var shortages []string
	for _, member := range members {
		if shortage := size.memoryShortage(member); shortage != "" {
			shortages = append(shortages, shortage)
		}
		if shortage := size.diskShortage(member); shortage != "" {
			shortages = append(shortages, shortage)
		}
	}

	if len(shortages) == 0 {
		return nil
	}
	return apierrors.WithText(consent.ErrStorageFull,
		"not enough memory or disk space for the restore; nothing was "+
			"changed. "+strings.Join(shortages, ". "))
}

// Headroom returns the free memory required for the restore under the given memory limit.
func (s Size) Headroom(limit int64) int64 { return s.memory() + limit - usableMemory(limit) }

func (s Size) memory() int64 {
	return s.Records + min(minWorkingMemory+2*s.Stream, maxWorkingMemory)
}

func (s Size) disk(m Resources) int64 {
	pieces := s.Ledger * compressedPercent / 100
	needed := s.Ledger + pieces + min(s.Stream, maxWorkingDisk)
	if isMerger := s.Merger != "" && m.ID == s.Merger; isMerger {
		needed += s.Ledger
	}
	return needed
}

// memoryShortage describes a member's lack of memory, or returns "" if it has enough.
func (s Size) memoryShortage(m Resources) string {
	peak := m.MemoryUsed + s.memory()
	if m.MemoryLimit <= 0 || peak <= usableMemory(m.MemoryLimit) {
		return ""
	}

	// Iterate to find a sufficient memory limit, because the reserve grows with the limit.
	enough := m.MemoryLimit
	for usableMemory(enough) < peak {
		enough += peak - usableMemory(enough)
	}
	enough += enough/10 + remedyMargin

	remedy := mebibytes(enough)
	if s.IsLowerBound {
		remedy += " or more, depending on the backup's contents"
	}

	return fmt.Sprintf("Replica %s needs %s more memory, but uses %s of %s, and keeps %s free "+
		"for opt-outs: raise its memory limit to %s", m.ID, s.amount(s.memory()),
		mebibytes(m.MemoryUsed), mebibytes(m.MemoryLimit),
		mebibytes(m.MemoryLimit-usableMemory(m.MemoryLimit)), remedy)
}

// usableMemory returns the part of a limit that a member may use during a restore.
func usableMemory(limit int64) int64 { return limit - memlimit.Reserve(limit)/reserveShare }

// diskShortage describes a member's lack of disk space, or returns "" if it has enough.
func (s Size) diskShortage(m Resources) string {
	missing := s.disk(m) + m.DiskFloor - m.DiskFree
	if !m.DiskKnown || missing <= 0 {
		return ""
	}
	return fmt.Sprintf("Replica %s needs %s of disk space, but has %s free, and keeps %s free "+
		"for opt-outs: free %s or more there, or enlarge its disk", m.ID, s.amount(s.disk(m)),
		mebibytes(m.DiskFree), mebibytes(m.DiskFloor), mebibytes(missing))
}

// amount formats an estimated size.
func (s Size) amount(bytes int64) string {
	if s.IsLowerBound {
		return "at least " + mebibytes(bytes)
	}
	return "about " + mebibytes(bytes)
}

// mebibytes formats a size, rounded up so that a recommended size is sufficient.
func mebibytes(bytes int64) string { return fmt.Sprintf("%d MiB", (bytes+1<<20-1)>>20) }
