package cgroup

import (
	"fmt"
	"testing"
	"testing/fstest"
	"time"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

const machineCores = 16

// texts maps paths relative to the cgroup mount point to file contents.
type texts = map[string]string

func rootWith(memberships string, files texts) fstest.MapFS {
	root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(memberships)}}
	for name, text := range files {
		root[mountPoint+"/"+name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	return root
}

func TestReadCPUQuota(t *testing.T) {
	const period = 100 * time.Millisecond
	for _, tt := range []struct {
		name, memberships string
		files             texts
		want              CPUQuota
	}{
		{"no cgroups", "", nil, CPUQuota{}},
		{"no controller", "0::/a\n", texts{"a/memory.max": "max"}, CPUQuota{}},
		{"no quota", "0::/\n", texts{"cpu.max": "max 100000"}, CPUQuota{}},
		{"500m", "0::/\n", texts{"cpu.max": "50000 100000"}, CPUQuota{0.5, period}},
		{"1500m", "0::/a\n", texts{"a/cpu.max": "150000 100000"}, CPUQuota{1.5, period}},
		{"the whole machine", "0::/\n", texts{"cpu.max": "1600000 100000"}, CPUQuota{}},
		{"a sibling's quota", "0::/a\n", texts{"b/cpu.max": "50000 100000"}, CPUQuota{}},
		{
			"a parent's quota", "0::/a/b/c\n",
			texts{"a/cpu.max": "10000 100000", "a/b/c/cpu.max": "max 100000"},
			CPUQuota{0.1, period},
		},
		{
			"a smaller parent with a longer period", "0::/a/b\n",
			texts{"a/cpu.max": "50000 100000", "a/b/cpu.max": "20000 10000"},
			CPUQuota{0.5, period / 10},
		},
		{
			"a larger parent with a shorter period", "0::/a/b\n",
			texts{"a/cpu.max": "20000 10000", "a/b/cpu.max": "50000 100000"},
			CPUQuota{0.5, period / 10},
		},
		{
			"version 1 beside version 2", "3:cpuset:/b\n2:cpu,cpuacct:/a\n0::/\n",
			texts{
				"cpu/a/cpu.cfs_quota_us": "25000", "cpu/a/cpu.cfs_period_us": "100000",
				"cpu/b/cpu.cfs_quota_us": "10000", "cpu/b/cpu.cfs_period_us": "100000",
			},
			CPUQuota{0.25, period},
		},
		{
			"version 1 without a quota", "2:cpu:/\n",
			texts{"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"},
			CPUQuota{},
		},
		{
			"version 1 in a container, without links", "2:cpu,cpuacct:/docker/1f3a\n",
			texts{
				"cpu,cpuacct/cpu.cfs_quota_us": "50000", "cpu,cpuacct/cpu.cfs_period_us": "100000",
			},
			CPUQuota{0.5, period},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := ReadCPUQuota(rootWith(tt.memberships, tt.files), machineCores)
			if got != tt.want {
				t.Errorf("ReadCPUQuota() = %+v, want %+v", got, tt.want)
			}
		})
	}
}

func TestSmallestNestedQuotaApplies(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		quotas := rapid.SliceOfN(rapid.IntRange(minQuota, 1_500_000), 1, 6).Draw(t, "quotas")

		files, dir, want := texts{}, "", float64(machineCores)
		for _, quota := range quotas {
			files[dir+"cpu.max"] = fmt.Sprint(quota, " 100000")
			dir += "child/"
			want = min(want, float64(quota)/100_000)
		}

		if got := ReadCPUQuota(rootWith("0::/"+dir, files), machineCores); got.Cores != want {
			t.Errorf("ReadCPUQuota().Cores = %v, want %v", got.Cores, want)
		}
	})
}

// FuzzReadCPUQuota checks that arbitrary file contents never produce an out-of-range quota.
func FuzzReadCPUQuota(f *testing.F) {
	f.Add("0::/a\n", "50000", "100000")
	f.Add("1:cpu:/../a\n", "9223372036854775807", "0")
	f.Add("0::\n:", "1000", "9223372036854775807")
	f.Fuzz(func(t *testing.T, memberships, quota, period string) {
		got := ReadCPUQuota(rootWith(memberships, texts{
			"a/cpu.max":              quota + " " + period,
			"cpu/a/cpu.cfs_quota_us": quota, "cpu/a/cpu.cfs_period_us": period,
		}), machineCores)

		isPossible := got.Cores > 0 && got.Cores < machineCores &&
			got.Period >= time.Millisecond && got.Period <= time.Second
		if !isPossible && got != (CPUQuota{}) {
			t.Errorf("ReadCPUQuota() = %+v, want a quota in the valid range or the zero value", got)
		}
	})
}
