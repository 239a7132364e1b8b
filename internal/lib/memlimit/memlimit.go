// Package memlimit reads the memory limits of the process, and the usage that counts against each:
// cgroups of version 1 and 2, RLIMIT_DATA, RLIMIT_AS and the machine's memory. It reads Linux's
// /proc and /sys, and finds no limit on other systems.
package memlimit

import (
	"cmp"
	"io/fs"
	"slices"
)

// Source is the kind of a limit.
type Source string

// The sources of limits.
const (
	Cgroup       Source = "cgroup"
	DataSize     Source = "RLIMIT_DATA"
	AddressSpace Source = "RLIMIT_AS"
	Machine      Source = "machine"
)

// Limit is one memory limit of the process. The zero value stands for an unknown limit.
//
// The machine's memory and ancestor cgroups are shared with other processes. Their usage is
// subtracted from Bytes rather than added to Used, so that the reserve, a fraction of Bytes, scales
// with the memory available to this process, not with the size of its neighbors.
type Limit struct {
	Source Source
	// Bytes is how much memory the process may use.
	Bytes int64
	// Used is the memory that counts against the limit. It excludes what can be reclaimed: the page
	// cache, and the Go heap's garbage unless the limit is on mappings.
	Used int64

	outsideHeap int64 // the part of Used that the Go runtime doesn't manage
}

// Headroom returns how much more memory the process may use. It is negative above the limit.
func (l Limit) Headroom() int64 { return l.Bytes - l.Used }

// Reserve returns the headroom that a replica keeps free of new data. The fixed part is for the
// buffers of requests, memtables and thread stacks. The proportional part is for blocking events,
// and for the caches that grow with the records.
func Reserve(limit int64) int64 { return min(64<<20+limit/8, limit/2) }

// Tightest returns the limit with the least headroom now. root is the root of the file system.
func Tightest(root fs.FS) Limit { return tightest(readLimits(root, readHeap())) }

// Configured returns the lowest cgroup memory limit, falling back to the machine's memory, or 0 if
// neither is readable. Unlike a Limit, it doesn't depend on other processes.
func Configured(root fs.FS) int64 {
	groups := readCgroups(root)
	if len(groups) == 0 {
		return readStats(root, "proc/meminfo")["MemTotal"]
	}

	least := groups[0].limit
	for _, group := range groups {
		least = min(least, group.limit)
	}
	return least
}

func tightest(limits []Limit) Limit {
	if len(limits) == 0 {
		return Limit{}
	}
	return slices.MinFunc(limits, func(a, b Limit) int {
		return cmp.Compare(a.Headroom(), b.Headroom())
	})
}

// readLimits returns all memory limits of the process, given its Go heap usage.
func readLimits(root fs.FS, heap heapUsage) []Limit {
	status := readStats(root, "proc/self/status")
	resident := max(0, status["VmRSS"]-status["RssFile"])

	var limits []Limit
	for _, group := range readCgroups(root) {
		// Use the process's RSS as a floor, because cgroup counters may be missing or lag behind.
		usage := max(group.usage, resident)
		if group.isParent {
			limits = append(limits, heap.sharedLimit(Cgroup, resident, group.limit-usage))
		} else {
			limits = append(limits, heap.residentLimit(Cgroup, usage, group.limit))
		}
	}

	rlimits := readFile(root, "proc/self/limits")
	if limit := softLimit(rlimits, "Max data size"); limit > 0 {
		limits = append(limits, heap.mappingLimit(DataSize, status["VmData"], limit))
	}
	if limit := softLimit(rlimits, "Max address space"); limit > 0 {
		limits = append(limits, heap.mappingLimit(AddressSpace, status["VmSize"], limit))
	}

	machine := readStats(root, "proc/meminfo")
	if available, isKnown := machine["MemAvailable"]; isKnown {
		limits = append(limits, heap.sharedLimit(Machine, resident, available))
	} else if total := machine["MemTotal"]; total > 0 {
		limits = append(limits, heap.residentLimit(Machine, resident, total))
	}
	return limits
}
