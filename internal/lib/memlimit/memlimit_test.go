package memlimit

import (
	"fmt"
	"maps"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"testing/fstest"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

const mib = 1 << 20

// process is the /proc/self/status of a process with 100 MiB of anonymous resident memory, 300 MiB
// of data mappings and 2,000 MiB of address space.
const process = "Name:\tconsentd\nVmSize:\t 2048000 kB\nVmRSS:\t  143360 kB\n" +
	"RssFile:\t   40960 kB\nVmData:\t  307200 kB\nThreads:\t9\n"

type texts = map[string]string

func rootWith(files ...texts) fstest.MapFS {
	all := texts{"proc/self/status": process}
	for _, more := range files {
		maps.Copy(all, more)
	}

	root := fstest.MapFS{}
	for name, text := range all {
		root[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return root
}

func bytesLine(mebibytes int64) string { return fmt.Sprintln(mebibytes * mib) }

func memberOf(groups string) texts { return texts{"proc/self/cgroup": groups} }

// groupV2 returns the files of a v2 cgroup that has 600 MiB of reclaimable memory in addition to
// usage.
func groupV2(dir, limit string, usage int64) texts {
	dir = "sys/fs/cgroup" + dir
	return texts{
		dir + "/memory.max":     limit,
		dir + "/memory.high":    "max\n",
		dir + "/memory.current": bytesLine(usage + 600),
		dir + "/memory.stat": "file " + bytesLine(520) + "shmem " + bytesLine(20) +
			"active_file " + bytesLine(200) + "inactive_file " + bytesLine(300) +
			"slab_reclaimable " + bytesLine(100),
	}
}

const unlimitedV1 = "9223372036854771712\n"

// groupV1 returns the files of a v1 cgroup whose usage includes 20 MiB of tmpfs and excludes the
// page cache.
func groupV1(dir, limit, inherited string, usage int64) texts {
	dir = "sys/fs/cgroup/memory" + dir
	return texts{
		dir + "/memory.limit_in_bytes": limit,
		dir + "/memory.stat": "hierarchical_memory_limit " + inherited + "total_cache " +
			bytesLine(520) + "total_rss " + bytesLine(usage-20) + "total_shmem " + bytesLine(20),
	}
}

func rlimits(data, addressSpace string) texts {
	const line = "%-25s %-20s %-20s %-10s\n"
	return texts{"proc/self/limits": fmt.Sprintf(line+line+line,
		"Max data size", data, "unlimited", "bytes",
		"Max stack size", "8388608", "unlimited", "bytes",
		"Max address space", addressSpace, "unlimited", "bytes")}
}

func machine(available int64) texts {
	return texts{"proc/meminfo": fmt.Sprintf(
		"MemTotal: 16777216 kB\nMemFree: 1024 kB\nMemAvailable: %d kB\n", available<<10)}
}

func TestTightest(t *testing.T) {
	type stats struct {
		source      Source
		used, limit int64 // in MiB
	}
	gibibyte := bytesLine(1024)
	tests := []struct {
		name  string
		files []texts
		want  stats
	}{
		{"nothing is known", nil, stats{}},
		{"the machine", []texts{machine(900)}, stats{Machine, 100, 1000}},
		{
			"a machine without MemAvailable",
			[]texts{{"proc/meminfo": "MemTotal: 1048576 kB\n"}},
			stats{Machine, 100, 1024},
		},
		{
			"a container",
			[]texts{memberOf("0::/\n"), groupV2("", gibibyte, 150), machine(9000)},
			stats{Cgroup, 150, 1024},
		},
		{
			"a container on a full machine",
			[]texts{memberOf("0::/\n"), groupV2("", gibibyte, 150), machine(50)},
			stats{Machine, 100, 150},
		},
		{
			"a group without a limit",
			[]texts{memberOf("0::/\n"), groupV2("", "max\n", 150), machine(9000)},
			stats{Machine, 100, 9100},
		},
		{
			"a group without counters",
			[]texts{memberOf("0::/\n"), {"sys/fs/cgroup/memory.max": gibibyte}},
			stats{Cgroup, 100, 1024},
		},
		{
			"memory.high",
			[]texts{
				memberOf("0::/a\n"), groupV2("/a", gibibyte, 150),
				{"sys/fs/cgroup/a/memory.high": bytesLine(512)},
			},
			stats{Cgroup, 150, 512},
		},
		{
			"a parent that neighbors have filled",
			[]texts{
				memberOf("0::/a/b\n"), groupV2("/a/b", gibibyte, 150),
				groupV2("/a", bytesLine(8000), 7800),
			},
			stats{Cgroup, 100, 300},
		},
		{
			"version 1 beside version 2",
			[]texts{
				memberOf("5:cpu:/x\n4:blkio,memory:/a\n0::/\n"),
				groupV1("/a", gibibyte, gibibyte, 150), groupV1("", unlimitedV1, unlimitedV1, 5000),
			},
			stats{Cgroup, 150, 1024},
		},
		{
			"version 1 without a limit",
			[]texts{memberOf("4:memory:/\n"), groupV1("", unlimitedV1, unlimitedV1, 150)},
			stats{},
		},
		{
			"version 1 in a container, with the limit on an invisible parent",
			[]texts{memberOf("4:memory:/ecs/task/app\n"), groupV1("", unlimitedV1, gibibyte, 150)},
			stats{Cgroup, 150, 1024},
		},
		{"no resource limits", []texts{rlimits("unlimited", "unlimited")}, stats{}},
		{
			"RLIMIT_DATA has less headroom than a lower limit",
			[]texts{
				rlimits("536870912", "unlimited"),
				memberOf("0::/\n"), groupV2("", bytesLine(400), 150),
			},
			stats{DataSize, 300, 512},
		},
		{
			"RLIMIT_AS",
			[]texts{rlimits("536870912", "2147483648")},
			stats{AddressSpace, 2000, 2048},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			limit := tightest(readLimits(rootWith(tt.files...), heapUsage{}))
			if got := (stats{limit.Source, limit.Used / mib, limit.Bytes / mib}); got != tt.want {
				t.Errorf("tightest() = %+v, want %+v", got, tt.want)
			}
		})
	}
}

func TestUsageExcludesGarbage(t *testing.T) {
	root := rootWith(memberOf("0::/\n"), groupV2("", bytesLine(1024), 500))
	heap := heapUsage{mapped: 400 * mib, retained: 300 * mib, needed: 50 * mib}
	if got := tightest(readLimits(root, heap)).Used / mib; got != 250 {
		t.Errorf("tightest().Used = %d MiB, want 250", got)
	}

	// This heap is larger than the cgroup's usage, so most of its free pages can't be resident.
	heap = heapUsage{mapped: 900 * mib, retained: 900 * mib, needed: 50 * mib}
	if got := tightest(readLimits(root, heap)).Used / mib; got != 50 {
		t.Errorf("tightest().Used with non-resident heap pages = %d MiB, want 50", got)
	}
}

var allocated []byte

// TestReadHeap checks against the real heap that only objects that survive a GC count as needed.
func TestReadHeap(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	runtime.GC()
	before := readHeap().needed
	isNeeded := func() bool { return readHeap().needed-before > 32*mib }

	allocated = make([]byte, 64*mib)
	runtime.GC()
	if !isNeeded() {
		t.Error("readHeap().needed excludes a live 64 MiB object, want it included")
	}

	allocated = nil
	runtime.GC()
	if isNeeded() {
		t.Error("readHeap().needed includes freed memory, want it excluded")
	}

	allocated = make([]byte, 64*mib)
	allocated = nil
	if isNeeded() {
		t.Error("readHeap().needed includes uncollected garbage, want it excluded")
	}
}

func TestSoftLimit(t *testing.T) {
	small := heapUsage{mapped: 40 * mib, retained: 40 * mib, needed: 20 * mib}
	container := func(usage int64) []texts {
		return []texts{memberOf("0::/\n"), groupV2("", bytesLine(1000), usage)}
	}
	dataLimit := func(limit int64) []texts {
		return []texts{rlimits(fmt.Sprint(limit*mib), "unlimited")}
	}
	tests := []struct {
		name  string
		files []texts
		heap  heapUsage
		want  int64 // in MiB
	}{
		{"the machine sets none", []texts{machine(10)}, small, 0},
		{"nine tenths of a cgroup", container(540), small, 400},
		{"room for garbage in a full cgroup", container(990), small, 36},
		{"a quarter of RLIMIT_DATA", dataLimit(4000), small, 1000},
		{"half of the room above the reserve", dataLimit(512), small, 62},
		{
			"most of what is mapped already", dataLimit(400),
			heapUsage{mapped: 200 * mib, retained: 40 * mib, needed: 20 * mib}, 150,
		},
		{"the lowest of two", append(container(540), dataLimit(512)...), small, 62},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, _ := tt.heap.softLimit(readLimits(rootWith(tt.files...), tt.heap))
			if got/mib != tt.want {
				t.Errorf("softLimit() = %d MiB, want %d", got/mib, tt.want)
			}
		})
	}
}

func TestReadStatsRoundTrip(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		names := rapid.StringMatching(`[A-Za-z_()]{1,20}`)
		want := rapid.MapOf(names, rapid.Int64Range(0, 1<<40)).Draw(t, "kibibytes")

		var text string
		for _, name := range slices.Sorted(maps.Keys(want)) {
			if rapid.Bool().Draw(t, "has a unit") {
				text += fmt.Sprintf("%s:\t%8d kB\n", name, want[name])
			} else {
				text += fmt.Sprintf("%s %d\n", name, want[name]<<10)
			}
			want[name] <<= 10
		}

		if got := readStats(rootWith(texts{"file": text}), "file"); !maps.Equal(got, want) {
			t.Errorf("readStats() = %v, want %v", got, want)
		}
	})
}

// FuzzReadLimits checks that arbitrary file contents never produce an invalid limit.
func FuzzReadLimits(f *testing.F) {
	f.Add("0::/a\n", "1000\n", "active_file 2000\n", "Max data size 5 5 bytes\n")
	f.Add("4:memory:/../a\n", unlimitedV1, "total_rss -1\nVmRSS: 9223372036854775807 kB", "")
	f.Add("0::\n:", "much", "MemAvailable: 0 kB\nRssFile: 9 kB", "Max address space")
	f.Fuzz(func(t *testing.T, groups, number, stats, limits string) {
		files := texts{
			"proc/self/cgroup": groups, "proc/self/limits": limits,
			"proc/self/status": stats, "proc/meminfo": stats,
		}
		for _, dir := range []string{"", "a/", "memory/", "memory/a/"} {
			for _, name := range []string{"max", "high", "current", "limit_in_bytes"} {
				files["sys/fs/cgroup/"+dir+"memory."+name] = number
			}
			files["sys/fs/cgroup/"+dir+"memory.stat"] = stats
		}

		for _, limit := range readLimits(rootWith(files), heapUsage{retained: mib}) {
			if limit.Bytes <= 0 || limit.Used < 0 || limit.outsideHeap < 0 {
				t.Errorf("readLimits() returned %+v, want a positive limit and non-negative usage",
					limit)
			}
		}
	})
}

func TestConfiguredIgnoresOtherProcesses(t *testing.T) {
	machine := texts{"proc/meminfo": "MemTotal: 4194304 kB\nMemAvailable: 1024 kB\n"}
	if got := Configured(rootWith(machine)); got != 4096*mib {
		t.Errorf("Configured() without a cgroup = %d, want 4096 MiB", got)
	}

	inPod := rootWith(machine, memberOf("0::/pod/main\n"),
		groupV2("/pod", bytesLine(1000), 900), groupV2("/pod/main", bytesLine(2000), 100))
	if got := Configured(inPod); got != 1000*mib {
		t.Errorf("Configured() with a smaller parent cgroup = %d, want 1000 MiB", got)
	}
}
