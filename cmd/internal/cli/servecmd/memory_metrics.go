package servecmd

import (
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
)

// memoryMetrics returns the replica's memory admission control metrics.
func memoryMetrics(s cluster.Stats) []daemon.Metric {
	return []daemon.Metric{
		{"memory_full", "Whether this replica is the leader and rejects all writes except " +
			"blocking events because a replica is low on memory (1 for yes, 0 for " +
			"no).", s.MemoryFull},
		{"memory_too_small_for_restore", "Whether memory is too small to hold two copies of the " +
			"records, which a restore requires (1 for yes, 0 for no).", s.MemoryTooSmallForRestore},
		{"memory_reserve_bytes", "Value of consentd_memory_free_bytes at which writes that add " +
			"data are rejected, or 0 if the limit is unknown.", s.MemoryReserveBytes},
	}
}
