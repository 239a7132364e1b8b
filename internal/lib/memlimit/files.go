package memlimit

import (
	"io/fs"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/lib/cgroup"
)

// memoryGroup is a control group with a memory limit.
type memoryGroup struct {
	limit    int64
	usage    int64 // without reclaimable memory; 0 if unknown
	isParent bool  // the group is an ancestor of the process's own group
}

// readCgroups returns the process's cgroup and its ancestors, omitting those without a memory
// limit.
func readCgroups(root fs.FS) []memoryGroup {
	var groups []memoryGroup
	for _, found := range cgroup.Find(root, "memory") {
		read := readV1
		if found.IsV2 {
			read = readV2
		}

		if group := read(root, found.Dir); group.limit > 0 {
			group.isParent = found.IsParent
			groups = append(groups, group)
		}
	}
	return groups
}

// readV2 reads a cgroup v2 group. memory.high is treated as a limit, because the kernel throttles a
// process above it enough to miss heartbeats.
func readV2(root fs.FS, dir string) memoryGroup {
	limit := lowerLimit(readBytes(root, dir+"/memory.max"), readBytes(root, dir+"/memory.high"))
	if limit == 0 {
		return memoryGroup{}
	}

	// Subtract file pages, which are reclaimable. These counters exclude tmpfs and shared memory,
	// which can't be reclaimed.
	stat := readStats(root, dir+"/memory.stat")
	if len(stat) == 0 {
		return memoryGroup{limit: limit}
	}
	reclaimable := stat["active_file"] + stat["inactive_file"] + stat["slab_reclaimable"]
	current := readBytes(root, dir+"/memory.current")
	return memoryGroup{limit: limit, usage: max(0, current-reclaimable)}
}

// readV1 reads a cgroup v1 group. Usage is computed as RSS plus shared memory, because
// memory.usage_in_bytes includes reclaimable kernel caches of unknown size.
func readV1(root fs.FS, dir string) memoryGroup {
	stat := readStats(root, dir+"/memory.stat")

	// The hierarchical limit includes parents that a container can't see.
	own := readBytes(root, dir+"/memory.limit_in_bytes")
	limit := lowerLimit(own, stat["hierarchical_memory_limit"])
	return memoryGroup{limit: limit, usage: stat["total_rss"] + stat["total_shmem"]}
}

// lowerLimit returns the lower of two limits, where 0 means unlimited.
func lowerLimit(a, b int64) int64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// softLimit returns a soft limit from the text of /proc/self/limits, or 0 for none.
func softLimit(limits, name string) int64 {
	_, rest, _ := strings.Cut(limits, name)
	soft, _, _ := strings.Cut(strings.TrimLeft(rest, " "), " ")
	return parseBytes(soft, 1)
}

// readStats parses lines such as "anon 4096" or "VmData: 4 kB" into a map from name to bytes.
func readStats(root fs.FS, name string) map[string]int64 {
	stats := map[string]int64{}
	for line := range strings.Lines(readFile(root, name)) {
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}

		unit := int64(1)
		if fields[len(fields)-1] == "kB" {
			unit = 1 << 10
		}
		stats[strings.TrimSuffix(fields[0], ":")] = parseBytes(fields[1], unit)
	}
	return stats
}

// readBytes reads a file that contains a single byte count.
func readBytes(root fs.FS, name string) int64 {
	return parseBytes(strings.TrimSpace(readFile(root, name)), 1)
}

// maxBytes exceeds any real memory size, and can be summed without overflow. cgroup v1 reports a
// larger number for "unlimited".
const maxBytes = 1 << 56

// parseBytes parses a number and multiplies it by unit. It returns 0 for values such as "max" or
// "unlimited".
func parseBytes(text string, unit int64) int64 {
	number, err := strconv.ParseInt(text, 10, 64)
	if err != nil || number < 0 || number > maxBytes/unit {
		return 0
	}
	return number * unit
}

// readFile returns a file's contents, or "" on error, because the available /proc and /sys files
// vary between systems.
func readFile(root fs.FS, name string) string {
	text, _ := fs.ReadFile(root, name)
	return string(text)
}
