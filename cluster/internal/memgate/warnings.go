package memgate

import (
	"fmt"

	"github.com/consentd/consentd/cluster/internal/restore"
	"github.com/consentd/consentd/internal/memlimit"
)

// clearShare is the fraction of the reserve by which the headroom has to recover before a warning
// ends. Without it, the noise of the measurements would fill the log.
const clearShare = 8

// streamPerRecordByte is the size of a typical backup's stream, relative to its records.
const streamPerRecordByte = 4

// Forecast warns about low memory on this replica before writes are rejected. The zero value has no
// warning. It isn't safe for concurrent use.
type Forecast struct {
	// NoRestore is set while the records don't fit twice, and Low while less than one and a half
	// reserves are free. Each has the sizes and the remedy, or is empty.
	NoRestore, Low string
}

// Update sets the warnings for a usage, of which recordBytes are records.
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
