package cluster

import (
	"context"
	"math"
	"time"
)

// cacheInterval is how often the ledger cache is resized.
const cacheInterval = time.Second

// resizeLedgerCache scales the ledger cache with the data set, within the available memory.
func (n *Node) resizeLedgerCache(context.Context) error {
	memory := n.memory.usage()
	_, err := n.store.ResizeCache(spareForCache(memory.Used, memory.Limit))
	return err
}

// spareForCache returns how many bytes the ledger cache may grow by, or a negative number if it
// must shrink. The margin ensures that it shrinks fully before low memory causes rejected writes. A
// limit of 0 means that the memory limit is unknown.
func spareForCache(used, limit int64) int {
	if limit <= 0 {
		return math.MaxInt
	}

	const margin = 64 << 20
	return int(limit - limit/4 - margin - used)
}
