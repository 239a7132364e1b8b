package servecmd

import (
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
)

// nodeMetrics returns the metrics of a replica's node.
func nodeMetrics(s cluster.Stats, clusterID string) []daemon.Metric {
	var freeBytes any
	if s.FreeBytes >= 0 {
		freeBytes = s.FreeBytes
	}

	return []daemon.Metric{
		{"raft_leader", "Whether this replica is the leader (1 for yes, 0 for no).", s.Leads},
		{"raft_leader_known", "Whether this replica knows the leader (1 for yes, 0 for no).",
			s.LeaderKnown},
		{"raft_leads_since_timestamp_seconds", "Unix time in seconds at which this replica " +
			"became leader. Absent on other replicas.", s.LeadsSince},
		{"raft_leader_changes_total", "Total number of leader changes seen by this replica.",
			s.LeaderChanges},
		{"raft_last_contact_seconds", "Seconds since the last contact with the leader, or -1 " +
			"before the first contact.", s.LastContact},
		{"clock_offset_seconds", "Lower bound in seconds on this replica's clock skew relative " +
			"to a majority of replicas. Positive if its clock is ahead.", s.ClockOffset},

		{"cluster_info", "A constant 1, labeled by the id of this replica's cluster. Absent " +
			"until the replica belongs to a cluster.", daemon.ClusterID(clusterID)},
		{"members", "Number of replicas in the cluster.", s.Members},
		{"voters", "Number of voters in the cluster.", s.Voters},
		{"member_stopped", "Whether a replica has stopped itself and reported a reason, which " +
			"'consentd cluster status' shows (1 for yes, 0 for no).", s.Stopped},
		{"member_has_last_copy", "Whether a stopped replica may hold the only copy of " +
			"acknowledged writes (1 for yes, 0 for no).", s.LastCopy},
		{"warning", "A constant 1 for each warning that 'consentd cluster status' shows for this " +
			"replica, up to 20 series.",
			s.Warnings},
		{"failures_tolerated", "Number of voters that can fail without loss of quorum. 0 if " +
			"writes are already failing, -1 if this replica isn't the " +
			"leader.", s.FailuresTolerated},
		{"state_differences_total", "Total number of state comparisons that detected replica " +
			"divergence.", s.StateDifferences},

		{"raft_term", "Current Raft term.", s.Term},
		{"raft_last_index", "Index of the newest entry in the Raft log.", s.Last},
		{"raft_commit_index", "Index of the newest committed Raft entry.", s.Commit},
		{"writes_forwarded_total", "Total number of commands forwarded to the leader, including " +
			"retries.", s.Forwarded},
		{"entries_proposed_total", "Total number of Raft entries proposed.", s.Entries},
		{"commands_proposed_total", "Total number of commands in proposed Raft entries.",
			s.Commands},
		{"writes_waiting", "Number of commands queued to be proposed or forwarded.",
			s.Waiting},
		{"peer_certificate_expiry_timestamp_seconds", "Unix time in seconds at which this " +
			"replica's peer certificate expires. Absent without TLS.", s.CertificateExpires},

		{"applied_index", "Index of the newest applied Raft entry.", s.Applied},
		{"apply_longest_seconds", "Longest time in seconds that a Raft entry held or waited for " +
			"the apply lock in the last 5 minutes. Writes are delayed by the same " +
			"amount.", s.LongestApply},
		{"snapshot_index", "Index of the newest Raft entry in the last snapshot.", s.Covered},
		{"fresh", "Whether the data is fresh enough to answer checks (1 for yes, 0 for no).",
			s.Fresh},
		{"freshness_age_seconds", "Seconds since the data was last confirmed to be current, or " +
			"-1 before the first confirmation.", s.Age},
		{"storage_full", "Whether the disk is nearly full, so that writes other than blocking " +
			"events are rejected (1 for yes, 0 for no).", s.StorageFull},
		{"restore_percent", "Progress of the running restore in percent, or -1 if there is none. " +
			"Only blocking events are written during a restore.", s.RestorePercent},

		{"tenants", "Number of tenants.", s.Tenants},
		{"subjects", "Number of ids with a record.", s.Subjects},
		{"subjects_deleted_total", "Total number of ids deleted by retention (forget_after) or " +
			"purges.",
			s.DeletedSubjects},
		{"retention_pass_timestamp_seconds", "Unix time in seconds at which this leader last " +
			"completed a retention pass (forget_after). Absent on other " +
			"replicas.", s.LastRetentionPass},
		{"records_bytes", "Memory used by records and their index in bytes.", s.RecordBytes},
		{"ledger_bytes", "Size of the ledger on disk in bytes.", s.LedgerBytes},
		{"disk_free_bytes", "Free disk space in bytes. Absent if consentd doesn't monitor it.",
			freeBytes},
		{"raft_log_bytes", "Size of the Raft log on disk in bytes.", s.LogBytes},

		{"raft_log_sync_seconds", "Latency of Raft log disk syncs in seconds.",
			daemon.Histogram(s.LogSyncs)},
		{"snapshot_stream_seconds", "Time in seconds taken to prepare a snapshot for another " +
			"replica.", daemon.Histogram(s.Streams)},
		{"snapshot_stream_bytes_total", "Total number of bytes in snapshots for other replicas.",
			s.StreamBytes},
		{"last_backup_timestamp_seconds", "Unix time in seconds of the latest backup taken from " +
			"this replica, or 0 if there is none.", max(s.LastBackup.Unix(), 0)},
		{"backup_interval_seconds", "Interval between scheduled backups in seconds, or 0 if none " +
			"are scheduled.", s.BackupInterval},
	}
}
