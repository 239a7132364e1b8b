package cluster

import (
	"context"
	"math"
	"time"
)

// cacheInterval is the interval between adjustments of the ledger's cache.
const cacheInterval = time.Second

// resizeLedgerCache lets the ledger's cache grow with the records, as far as the memory allows.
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
