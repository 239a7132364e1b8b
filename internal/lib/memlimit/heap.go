package memlimit

import (
	"io/fs"
	"runtime/metrics"
)

// heapUsage is the Go runtime's memory usage in bytes.
type heapUsage struct {
	mapped   int64 // all memory that the runtime has mapped; it never unmaps the heap
	retained int64 // mapped memory that hasn't been released to the kernel
	needed   int64 // retained memory that is neither garbage nor free
}

func readHeap() heapUsage {
	samples := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/gc/heap/live:bytes"},
	}
	metrics.Read(samples)
	value := func(i int) int64 { return int64(samples[i].Value.Uint64()) }
	total, released, free, objects, live := value(0), value(1), value(2), value(3), value(4)

	// Objects allocated since the last GC cycle count as garbage until the next one.
	garbage := max(0, objects-live)
	if hasCollected := live > 0; !hasCollected {
		garbage = 0
	}

	retained := total - released
	return heapUsage{mapped: total, retained: retained, needed: retained - free - garbage}
}

// residentLimit returns a limit on resident memory, of which usage bytes are in use.
func (h heapUsage) residentLimit(source Source, usage, limit int64) Limit {
	// Cap the estimate by actual usage, because the runtime's figure includes untouched pages that
	// aren't resident.
	reclaimable := min(h.retained-h.needed, max(0, usage-h.needed))
	return Limit{
		Source:      source,
		Bytes:       limit,
		Used:        usage - reclaimable,
		outsideHeap: max(0, usage-h.retained),
	}
}

// sharedLimit is like residentLimit for a limit shared with other processes. available is the
// remaining memory in bytes.
func (h heapUsage) sharedLimit(source Source, resident, available int64) Limit {
	return h.residentLimit(source, resident, max(1, resident+available)) // 0 would mean unknown
}

// mappingLimit returns a limit on mapped memory. Garbage counts as used, because its pages stay
// mapped after collection and are available only to the Go heap, not to off-heap records.
func (h heapUsage) mappingLimit(source Source, mapped, limit int64) Limit {
	return Limit{Source: source, Bytes: limit, Used: mapped, outsideHeap: max(0, mapped-h.mapped)}
}

const (
	// usableTenths is the share of a cgroup's limit, in tenths, available for heap and off-heap
	// memory. The rest is headroom for growth between heap limit adjustments.
	usableTenths = 9
	// minGarbage is the minimum headroom for garbage. With less, the GC would run constantly.
	minGarbage = 16 << 20
)

// HeapLimit returns the Go soft memory limit that keeps the process within its cgroup and resource
// limits, and the limit that determined it. It returns 0 if there is no limit.
func HeapLimit(root fs.FS) (bytes int64, cause Limit) {
	heap := readHeap()
	return heap.softLimit(readLimits(root, heap))
}

func (h heapUsage) softLimit(limits []Limit) (bytes int64, cause Limit) {
	least := h.needed + max(h.needed/4, minGarbage)
	for _, limit := range limits {
		var share int64
		switch limit.Source {
		case Machine:
			// Ignore the machine's limit, so that another process's memory spike doesn't trigger
			// extra garbage collections here.
			continue
		case Cgroup:
			share = limit.Bytes/10*usableTenths - limit.outsideHeap
		case DataSize, AddressSpace:
			// Go never unmaps its heap, so the heap's peak size is permanently unavailable for
			// records. Limit the heap to a fraction of the space outside the reserve.
			room := limit.Bytes - Reserve(limit.Bytes) - limit.outsideHeap
			share = min(room/2, limit.Bytes/4)

			// Let the heap reuse pages that are already mapped. Leave a quarter for fragmentation,
			// or the peak would grow with every adjustment.
			share = max(share, h.mapped/4*3)
		}

		if share = max(share, least); bytes == 0 || share < bytes {
			bytes, cause = share, limit
		}
	}
	return bytes, cause
}
