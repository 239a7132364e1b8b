package cgroup

import (
	"io/fs"
	"strconv"
	"strings"
	"time"
)

// CPUQuota is a limit on CPU time. Once the process has used Cores × Period within a period, the
// kernel stops all of its threads until the next one. The zero value stands for no quota.
type CPUQuota struct {
	Cores  float64 // 0.5 for a Kubernetes limit of 500m
	Period time.Duration
}

// ReadCPUQuota returns the tightest CPU quota of the process's cgroups: the minimum cores and the
// minimum period. It ignores quotas of machineCores or more.
func ReadCPUQuota(root fs.FS, machineCores int) CPUQuota {
	var tightest CPUQuota
	for _, group := range Find(root, "cpu") {
		quota := group.cpuQuota(root)
		switch {
		case quota.Cores == 0 || quota.Cores >= float64(machineCores):
		case tightest.Cores == 0:
			tightest = quota
		default:
			tightest.Cores = min(tightest.Cores, quota.Cores)
			tightest.Period = min(tightest.Period, quota.Period)
		}
	}
	return tightest
}

// cpuQuota returns the group's own quota.
func (g Group) cpuQuota(root fs.FS) CPUQuota {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, g.Dir+"/"+name) // absent if the cpu controller is disabled
		return strings.TrimSpace(string(text))
	}

	if g.IsV2 {
		quota, period, _ := strings.Cut(read("cpu.max"), " ")
		return parseCPUQuota(quota, period)
	}
	return parseCPUQuota(read("cpu.cfs_quota_us"), read("cpu.cfs_period_us"))
}

// The kernel's limits on the CPU quota and period, in microseconds.
const (
	minQuota  = 1000
	minPeriod = 1000
	maxPeriod = 1_000_000
)

// parseCPUQuota parses a quota and a period in microseconds. Other values, such as "max" or "-1",
// mean no quota.
func parseCPUQuota(quotaText, periodText string) CPUQuota {
	quota, err := strconv.ParseInt(quotaText, 10, 64)
	if err != nil || quota < minQuota {
		return CPUQuota{}
	}
	period, err := strconv.ParseInt(periodText, 10, 64)
	if err != nil || period < minPeriod || period > maxPeriod {
		return CPUQuota{}
	}

	return CPUQuota{
		Cores:  float64(quota) / float64(period),
		Period: time.Duration(period) * time.Microsecond,
	}
}
