//go:build linux

package bench_test

import (
	"os/exec"
	"slices"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

// placement assigns a client and its server to CPUs. A round trip between two CPUs wakes both of
// them, so the placement changes the time of a short call.
type placement struct {
	name           string
	client, server cpuList
}

// cpuList is a list of CPUs in the format of taskset(1).
type cpuList string

const anyCPU cpuList = ""

var unpinned = placement{"unpinned", anyCPU, anyCPU}

// pinnableCPUs returns the CPUs that this process may use, or none if taskset is missing.
func pinnableCPUs(b *testing.B) (cpus []cpuList) {
	b.Helper()
	if _, err := exec.LookPath("taskset"); err != nil {
		return nil
	}

	var allowed unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		b.Fatal(err)
	}
	for cpu := 0; len(cpus) < allowed.Count(); cpu++ {
		if allowed.IsSet(cpu) {
			cpus = append(cpus, cpuList(strconv.Itoa(cpu)))
		}
	}
	return cpus
}

// forEachPlacement runs a sub-benchmark for each placement that this machine supports.
func forEachPlacement(b *testing.B, benchmark func(*testing.B, placement)) {
	b.Helper()
	placements := []placement{unpinned}
	if cpus := pinnableCPUs(b); len(cpus) > 1 {
		placements = append(placements,
			placement{"same-cpu", cpus[0], cpus[0]}, placement{"two-cpus", cpus[0], cpus[1]})
	}
	for _, p := range placements {
		b.Run(p.name, func(b *testing.B) { benchmark(b, p) })
	}
}

// pin returns a command that runs only on these CPUs. Pinning a process from its start lets Go and
// the JVM size their thread pools accordingly.
func (c cpuList) pin(program string, args []string) (string, []string) {
	if c == anyCPU {
		return program, args
	}
	return "taskset", slices.Concat([]string{"-c", string(c), program}, args)
}
