package memgate

import (
	"fmt"

	"github.com/consentd/consentd/cluster/internal/restore"
	"github.com/consentd/consentd/internal/lib/memlimit"
)

// A warning is cleared only once an extra 1/clearShare of the reserve is free. This hysteresis
// keeps measurement noise from flooding the log.
const clearShare = 8

// streamPerRecordByte is the typical ratio of a backup's uncompressed size to the in-memory size of
// its records.
const streamPerRecordByte = 4

// Forecast warns about low memory on this replica before writes are rejected. The zero value has no
// warning. It isn't safe for concurrent use.
type Forecast struct {
	// NoRestore warns that there isn't enough memory for the second copy of the records that a
	// restore needs. Low warns that free memory is below 1.5 times the reserve. Each is empty if it
	// doesn't apply.
	NoRestore, Low string
}

// Update recomputes the warnings. recordBytes is the part of usage.Used that records occupy.
func (f *Forecast) Update(usage Usage, recordBytes int64) {
	if usage.Limit <= 0 {
		*f = Forecast{}
		return
	}

	reserve := memlimit.Reserve(usage.Limit)
	lacks := func(headroom int64, warning string) bool {
		if warning != "" {
			headroom += reserve / clearShare
		}
		return usage.Limit-usage.Used < headroom
	}
	inUse := fmt.Sprintf("%s of %s are in use", mebibytes(usage.Used), mebibytes(usage.Limit))

	var next Forecast
	size := restore.Size{Stream: streamPerRecordByte * recordBytes, Records: recordBytes}
	if needed := size.Headroom(usage.Limit); lacks(needed, f.NoRestore) {
		next.NoRestore = fmt.Sprintf("not enough memory for a second copy of the records (%s), "+
			"so a restore may be rejected: %s, and a restore needs about %s free. Raise the "+
			"memory limit",
			mebibytes(recordBytes), inUse, mebibytes(needed))
	}
	if lacks(reserve+reserve/2, f.Low) {
		next.Low = fmt.Sprintf("memory is running low: %s, and above %s the cluster writes only "+
			"blocking events. Raise the memory limit", inUse, mebibytes(usage.Limit-reserve))
	}
	*f = next
}
