package daemon

import (
	"bytes"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"

	"github.com/consentd/consentd/internal/test/testwait"
)

func files(named map[string]string) fstest.MapFS {
	root := fstest.MapFS{}
	for name, text := range named {
		root[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return root
}

func TestHeapIsLimited(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	before := debug.SetMemoryLimit(math.MaxInt64)
	defer debug.SetMemoryLimit(before)
	cgroup := files(
		map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "1000000000\n"},
	)
	tests := []struct {
		name   string
		root   fstest.MapFS
		limit  int64
		want   int64
		logged bool
	}{
		{"by nothing", files(nil), 0, math.MaxInt64, false},
		{"by the cache", files(nil), 5e8, 5e8, false},
		{"by the cgroup", cgroup, 0, 9e8, true},
		{"by the cache within the cgroup", cgroup, 5e8, 5e8, false},
		{"by the cgroup below the cache", cgroup, 2e9, 9e8, true},
		{"by RLIMIT_DATA", files(map[string]string{
			"proc/self/limits": "Max data size  4000000000  unlimited  bytes\n",
		}), 0, 1e9, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var log bytes.Buffer
			undo := LimitHeap(tt.root, tt.limit, slog.New(slog.NewTextHandler(&log, nil)))
			if got := debug.SetMemoryLimit(-1); got != tt.want {
				t.Errorf("memory limit after LimitHeap() = %d, want %d", got, tt.want)
			}
			if logged := strings.Contains(log.String(), "GOMEMLIMIT"); logged != tt.logged {
				t.Errorf("log mentions GOMEMLIMIT = %t, want %t; log: %q",
					logged, tt.logged, log.String())
			}
			undo()
			if got := debug.SetMemoryLimit(-1); got != math.MaxInt64 {
				t.Errorf("memory limit after undo() = %d, want math.MaxInt64", got)
			}
		})
	}
}

// withOutside returns a copy of the cgroup files plus a /proc/self/status that reports the given
// RSS in bytes.
func withOutside(cgroup fstest.MapFS, bytes int) fstest.MapFS {
	root := maps.Clone(cgroup)
	status := fmt.Sprintf("VmRSS: %d kB\n", bytes>>10)
	maps.Copy(root, files(map[string]string{"proc/self/status": status}))
	return root
}

// TestHeapLeavesRoom checks that the heap limit shrinks as off-heap memory grows.
func TestHeapLeavesRoom(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	before := debug.SetMemoryLimit(math.MaxInt64)
	defer debug.SetMemoryLimit(before)
	cgroup := files(map[string]string{
		"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "10000000000\n",
	})
	const own = 1e9 // upper bound on the test process's own heap
	isNear := func(limit, want int64) bool { return limit >= want && limit < want+own }
	root := &changingFS{}
	root.store(withOutside(cgroup, 2e9))
	undo := LimitHeap(root, 0, slog.New(slog.DiscardHandler))
	defer undo()
	if got := debug.SetMemoryLimit(-1); !isNear(got, 7e9) {
		t.Errorf("memory limit with 2 GB off-heap = %d, want about 7 GB", got)
	}
	root.store(withOutside(cgroup, 5e9))
	testwait.For(t, "a lower memory limit", func() bool {
		return isNear(debug.SetMemoryLimit(-1), 4e9)
	})
}

func TestHeapFollowsLaterLimit(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	before := debug.SetMemoryLimit(math.MaxInt64)
	defer debug.SetMemoryLimit(before)
	root := &changingFS{}
	root.store(files(nil))
	defer LimitHeap(root, 0, slog.New(slog.DiscardHandler))()

	root.store(files(
		map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "1000000000\n"},
	))
	testwait.For(t, "the new memory limit", func() bool { return debug.SetMemoryLimit(-1) == 9e8 })

	root.store(files(nil))
	testwait.For(t, "the memory limit to be removed", func() bool {
		return debug.SetMemoryLimit(-1) == math.MaxInt64
	})
}

// changingFS is a file system whose contents can be swapped during a test.
type changingFS struct{ atomic.Pointer[fstest.MapFS] }

func (f *changingFS) store(files fstest.MapFS) { f.Store(&files) }

func (f *changingFS) Open(name string) (fs.File, error) { return f.Load().Open(name) }

// TestGOMEMLIMITIsKept checks that LimitHeap doesn't override GOMEMLIMIT.
func TestGOMEMLIMITIsKept(t *testing.T) {
	before := debug.SetMemoryLimit(-1)
	defer debug.SetMemoryLimit(before)
	cgroup := files(
		map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "1000000000\n"},
	)
	for value, limit := range map[string]int64{"12345MiB": 12345 << 20, "off": math.MaxInt64} {
		t.Run(value, func(t *testing.T) {
			t.Setenv("GOMEMLIMIT", value)
			debug.SetMemoryLimit(limit)
			undo := LimitHeap(cgroup, 5e8, slog.New(slog.DiscardHandler))
			defer undo()
			if got := debug.SetMemoryLimit(-1); got != limit {
				t.Errorf("memory limit after LimitHeap() = %d, want %d", got, limit)
			}
		})
	}
}
