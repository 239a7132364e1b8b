package daemon

import (
	"cmp"
	"context"
	"io/fs"
	"log/slog"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/lib/memlimit"
)

// heapLimitInterval is the interval between adjustments of the heap limit.
const heapLimitInterval = 500 * time.Millisecond

// LimitHeap sets Go's soft memory limit to at most limit (0 for none), and low enough for the
// process's cgroup and resource limits. It readjusts periodically, because off-heap records and
// caches reduce the heap's share. undo restores the previous limit.
//
// If GOMEMLIMIT is set, LimitHeap does nothing. It reads the variable itself, because the runtime
// reports "off" as if it were unset.
func LimitHeap(root fs.FS, limit int64, log *slog.Logger) (undo func()) {
	if os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}

	before := debug.SetMemoryLimit(-1) // a negative value reads the limit without changing it
	limit = cmp.Or(limit, before)
	current := before
	isLogged := false
	adjust := func() {
		share, cause := memlimit.HeapLimit(root)
		next := min(cmp.Or(share, limit), limit)

		// Skip small adjustments, because SetMemoryLimit stops the world.
		if max(next-current, current-next) <= current/32 {
			return
		}
		current = next
		debug.SetMemoryLimit(current)

		if current != limit && !isLogged {
			isLogged = true
			log.Info("limited the Go heap to fit the memory limit", "hint", "set GOMEMLIMIT for "+
				"another limit", "limit_bytes", current, "source", string(cause.Source),
				"source_bytes", cause.Bytes)
		}
	}
	adjust()

	// Keep polling, because the process's limits can change at run time.
	ctx, stop := context.WithCancel(context.Background())
	var adjusting sync.WaitGroup
	adjusting.Go(func() {
		for ctxsleep.For(ctx, heapLimitInterval) == nil {
			adjust()
		}
	})

	return func() {
		stop()
		adjusting.Wait()
		debug.SetMemoryLimit(before)
	}
}

// Memory returns the usage and the limit, in bytes, for whichever memory limit has the least
// headroom. Both are 0 if no limit can be read.
func Memory() (used, limit int64) {
	tightest := memlimit.Tightest(os.DirFS("/"))
	return tightest.Used, tightest.Bytes
}

// memoryMetrics returns the memory limit and the headroom, without values if they are unknown.
func memoryMetrics() []Metric {
	root := os.DirFS("/")
	var limit, free any
	if configured := memlimit.Configured(root); configured != 0 {
		limit, free = configured, memlimit.Tightest(root).Headroom()
	}

	return []Metric{
		{"memory_limit_bytes", "Memory limit of the process in bytes: its cgroup limit, or the " +
			"machine's total memory.", limit},
		{"memory_free_bytes", "Memory still available to the process in bytes: the smallest " +
			"headroom under its cgroups, its resource limits and the machine's memory.", free},
	}
}
