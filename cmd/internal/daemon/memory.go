package daemon

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/pause"
)

const (
	// usableTenths is the share of the cgroup's memory limit for the heap and the memory outside
	// of it. The rest is for growth between two adjustments.
	usableTenths = 9
	// minHeapShare is the inverse of the heap's least share of the cgroup's limit. With less, the
	// process would only collect garbage.
	minHeapShare = 4
	// heapLimitInterval is the time between two adjustments of the heap's limit.
	heapLimitInterval = time.Second
)

// LimitHeap keeps the Go heap within the given limit, and the process within nine tenths of the
// cgroup's memory; a limit of zero means none. Records and caches outside of the heap leave less
// for it, so its limit follows them. The garbage collector runs more often near the limit. The
// returned function restores the previous limit. If GOMEMLIMIT is set, LimitHeap changes nothing.
// It reads the variable itself, because the runtime reports "off" as if it were unset.
func LimitHeap(root fs.FS, limit int64, log *slog.Logger) (undo func()) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}

	most := cgroupMemory(root)
	if most == 0 {
		// A limit of -1 changes nothing.
		before := debug.SetMemoryLimit(cmp.Or(limit, -1))
		return func() { debug.SetMemoryLimit(before) }
	}

	now := heapShare(most, limit, memoryOutsideHeap(root))
	before := debug.SetMemoryLimit(now)
	if now != limit {
		log.Info("limited the Go heap to the cgroup's memory", "hint", "set GOMEMLIMIT for "+
			"another limit", "limit_bytes", now, "cgroup_bytes", most)
	}

	ctx, stop := context.WithCancel(context.Background())
	var adjusting sync.WaitGroup
	adjusting.Go(func() {
		for pause.For(ctx, heapLimitInterval) == nil {
			next := heapShare(most, limit, memoryOutsideHeap(root))
			// SetMemoryLimit stops the world, so a small difference isn't worth a call.
			if max(next-now, now-next) > most/100 {
				now = next
				debug.SetMemoryLimit(now)
			}
		}
	})

	return func() {
		stop()
		adjusting.Wait()
		debug.SetMemoryLimit(before)
	}
}

// heapShare returns the heap's limit in a cgroup with a limit, beside the process's other memory.
func heapShare(most, limit, outside int64) int64 {
	share := max(most/10*usableTenths-outside, most/minHeapShare)
	if limit == 0 {
		return share
	}
	return min(limit, share)
}

// memoryOutsideHeap returns how much memory of the process the Go runtime doesn't manage: records,
// and caches of the databases. It returns 0 if that can't be read.
func memoryOutsideHeap(root fs.FS) int64 {
	resident, shared := ResidentMemory(root)
	if resident == 0 {
		return 0
	}
	managed := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(managed)
	heap := int64(managed[0].Value.Uint64() - managed[1].Value.Uint64()) //nolint:gosec // no overflow
	return max(0, resident-shared-heap)
}

// ResidentMemory returns how much memory the process uses, and the part of it that it may share
// with others. It returns 0 if that can't be read.
func ResidentMemory(root fs.FS) (resident, shared int64) {
	text, _ := fs.ReadFile(root, "proc/self/statm") // empty after an error
	var size int64                                  // in pages, as the others
	if _, err := fmt.Sscan(string(text), &size, &resident, &shared); err != nil {
		return 0, 0
	}
	page := int64(os.Getpagesize())
	return resident * page, shared * page
}

// MemoryLimit returns how much memory the process may use: the cgroup's limit, or else the memory
// of the machine. It returns 0 if neither can be read.
func MemoryLimit(root fs.FS) int64 {
	if most := cgroupMemory(root); most > 0 {
		return most
	}
	text, _ := fs.ReadFile(root, "proc/meminfo") // empty after an error
	var kilobytes int64
	if _, err := fmt.Sscanf(string(text), "MemTotal: %d kB", &kilobytes); err != nil {
		return 0
	}
	return kilobytes << 10
}

// cgroupMemory returns the least memory limit of the process's cgroup and its parents, or 0 if
// there is none or it can't be read. It supports only cgroups version 2. root is the file system.
func cgroupMemory(root fs.FS) (least int64) {
	text, _ := fs.ReadFile(root, "proc/self/cgroup") // empty after an error
	for line := range strings.Lines(string(text)) {
		group, ok := strings.CutPrefix(strings.TrimSpace(line), "0::/")
		if !ok {
			continue
		}
		for ; ; group = path.Dir(group) {
			text, _ := fs.ReadFile(root, path.Join("sys/fs/cgroup", group, "memory.max"))
			limit, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
			if limit > 0 && (least == 0 || limit < least) { // 0 for "max", which means no limit
				least = limit
			}
			if group == "" || group == "." {
				return least
			}
		}
	}
	return 0
}
