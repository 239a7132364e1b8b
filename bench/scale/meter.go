//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

const (
	// diskInterval is the disk usage sampling interval.
	diskInterval = 250 * time.Millisecond

	// The cluster counts as idle once each replica uses less than quietCPU per quietWindow, which
	// is about twice the cost of the background load. maxSettling limits the wait on slow machines.
	quietWindow = time.Second
	quietCPU    = 300 * time.Millisecond
	maxSettling = time.Minute

	// clockTick is the unit of CPU time in /proc.
	clockTick = 10 * time.Millisecond
)

// usage is a process's resource usage during an operation.
type usage struct {
	cpu        time.Duration
	peakMemory int64 // resident bytes
	peakDisk   int64 // bytes in the data directory
}

// meter measures the replicas' resource usage during one operation. A replica may start during the
// measurement, but must not stop.
type meter struct {
	members   []*replica
	cpuBefore []time.Duration
	// stop returns each member's usage. It is safe to call more than once.
	stop func() []usage
}

func startMeter(members []*replica) *meter {
	m := &meter{members: members, cpuBefore: cpuTimes(members)}
	for _, member := range members {
		resetPeakMemory(member.pid.Load())
	}

	used := make([]usage, len(members))
	measureDisks := func() {
		for i, member := range members {
			used[i].peakDisk = max(used[i].peakDisk, diskUsage(member.dataDir))
		}
	}
	done := make(chan struct{})
	var sampler sync.WaitGroup
	sampler.Go(func() { repeat(diskInterval, done, measureDisks) })

	m.stop = sync.OnceValue(func() []usage {
		close(done)
		sampler.Wait()
		measureDisks()

		for i, cpu := range cpuTimes(members) {
			used[i].cpu = cpu - m.cpuBefore[i]
			used[i].peakMemory = peakMemory(members[i].pid.Load())
		}
		return used
	})
	return m
}

// waitUntilQuiet blocks until the replicas are idle apart from the background load.
func (m *meter) waitUntilQuiet(ctx context.Context) error {
	for range maxSettling / quietWindow {
		before := cpuTimes(m.members)
		if err := ctxsleep.For(ctx, quietWindow); err != nil {
			return err
		}

		var busiest time.Duration
		for i, after := range cpuTimes(m.members) {
			busiest = max(busiest, after-before[i])
		}
		if busiest < quietCPU {
			break
		}
	}
	return nil
}

// cpuTimes returns the CPU time of each member's process, or 0 if it isn't running.
func cpuTimes(members []*replica) []time.Duration {
	times := make([]time.Duration, len(members))
	for i, member := range members {
		// Skip past the process name before splitting the fields, because it may contain spaces.
		stat := readProc(member.pid.Load(), "stat")
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])

		const userTicks, systemTicks = 11, 12
		if len(fields) > systemTicks {
			ticks := number(fields[userTicks]) + number(fields[systemTicks])
			times[i] = time.Duration(ticks) * clockTick
		}
	}
	return times
}

// peakMemory returns the peak resident memory of a process since resetPeakMemory or its start.
func peakMemory(pid int64) int64 {
	_, rest, _ := bytes.Cut(readProc(pid, "status"), []byte("VmHWM:"))
	kibibytes, _, _ := bytes.Cut(rest, []byte("kB"))
	return number(bytes.TrimSpace(kibibytes)) << 10
}

// resetPeakMemory resets a process's peak RSS. It ignores errors, in which case the reported peak
// includes earlier operations.
func resetPeakMemory(pid int64) {
	const resetPeak = "5" // see proc_pid_clear_refs(5)
	_ = os.WriteFile(procPath(pid, "clear_refs"), []byte(resetPeak), 0o600)
}

func procPath(pid int64, name string) string { return fmt.Sprintf("/proc/%d/%s", pid, name) }

// readProc reads a file under /proc/PID. It returns nil if the process isn't running.
func readProc(pid int64, name string) []byte {
	contents, _ := os.ReadFile(procPath(pid, name))
	return contents
}

func number(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64)
	return n
}

// diskUsage returns the allocated bytes of the files under a path. Hard links count once. The
// ballast is left out, because it only reserves a fixed amount of space.
func diskUsage(path string) (total int64) {
	const blockBytes = 512
	seen := map[uint64]bool{}

	// Files disappear during the walk, so errors are ignored.
	_ = filepath.WalkDir(path, func(path string, _ fs.DirEntry, _ error) error {
		var file syscall.Stat_t
		isNew := syscall.Lstat(path, &file) == nil && !seen[file.Ino]
		if isNew && filepath.Base(path) != "ballast" {
			seen[file.Ino] = true
			total += file.Blocks * blockBytes
		}
		return nil
	})
	return total
}
