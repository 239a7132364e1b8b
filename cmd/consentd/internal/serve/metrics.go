package serve

import (
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/daemon"
)

// nodeMetrics returns the metrics of a replica's node.
func nodeMetrics(s cluster.Stats) []daemon.Metric {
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
		{"raft_leader_changes_total", "Total number of leader changes that this replica saw.",
			s.LeaderChanges},
		{"raft_last_contact_seconds", "Seconds since the last contact with the leader, or -1 " +
			"before the first.", s.LastContact},
		{"clock_offset_seconds", "Minimum difference in seconds between this replica's clock and " +
			"those of most replicas. Positive if it is ahead.", s.ClockOffset},

		{"members", "Number of replicas in the cluster.", s.Members},
		{"voters", "Number of replicas that vote.", s.Voters},
		{"member_stopped", "Whether a member has stopped by itself and told the reason, which " +
			"'consentd cluster status' shows (1 for yes, 0 for no).", s.Stopped},
		{"member_has_last_copy", "Whether a stopped member may have the last copy of " +
			"acknowledged writes (1 for yes, 0 for no).", s.LastCopy},
		{"warning", "1 for each warning of this replica in 'consentd cluster status', up to 20.",
			s.Warnings},
		{"failures_tolerated", "Number of voters that can fail before writes fail. 0 if writes " +
			"fail already, -1 if this replica isn't the leader.", s.FailuresTolerated},
		{"state_differences_total", "Total number of comparisons that found different records on " +
			"another replica.", s.StateDifferences},

		{"raft_term", "Current Raft term.", s.Term},
		{"raft_last_index", "Index of the newest entry in the Raft log.", s.Last},
		{"raft_commit_index", "Index of the newest committed Raft entry.", s.Commit},
		{"writes_forwarded_total", "Total number of commands forwarded to the leader, including " +
			"retries.", s.Forwarded},
		{"entries_proposed_total", "Total number of Raft entries proposed.", s.Entries},
		{"commands_proposed_total", "Total number of commands in proposed Raft entries.",
			s.Commands},
		{"writes_waiting", "Number of commands in the queue to be proposed or forwarded.",
			s.Waiting},
		{"peer_certificate_expiry_timestamp_seconds", "Unix time in seconds at which the " +
			"certificate for other replicas expires. Absent without TLS.", s.CertificateExpires},

		{"applied_index", "Index of the newest applied Raft entry.", s.Applied},
		{"apply_longest_seconds", "Longest time in seconds that a Raft entry held or waited for " +
			"the apply lock in the last 5 minutes. Writes wait that long.", s.LongestApply},
		{"snapshot_index", "Index of the newest Raft entry in the last snapshot.", s.Covered},
		{"fresh", "Whether the data is fresh enough to answer checks (1 for yes, 0 for no).",
			s.Fresh},
		{"freshness_age_seconds", "Seconds since the data was last proven to be current, or -1 " +
			"before the first proof.", s.Age},
		{"storage_full", "Whether the disk is nearly full, so that at most blocking events are " +
			"written (1 for yes, 0 for no).", s.StorageFull},
		{"restore_percent", "How much of the restore of a backup is done in percent, or -1 if none " +
			"is running. Until it has ended, only blocking events are written.", s.RestorePercent},

		{"tenants", "Number of tenants.", s.Tenants},
		{"subjects", "Number of ids with a record.", s.Subjects},
		{"subjects_deleted_total", "Total number of ids that forget_after and purges have deleted.",
			s.DeletedSubjects},
		{"retention_pass_timestamp_seconds", "Unix time in seconds at which this leader last " +
			"completed a pass of forget_after. Absent on other replicas.", s.LastRetentionPass},
		{"records_bytes", "Memory used by records and their index in bytes.", s.RecordBytes},
		{"ledger_bytes", "Size of the ledger on disk in bytes.", s.LedgerBytes},
		{"disk_free_bytes", "Free disk space in bytes. Absent if consentd doesn't monitor it.",
			freeBytes},
		{"raft_log_bytes", "Size of the Raft log on disk in bytes.", s.LogBytes},

		{"raft_log_sync_seconds", "Duration of syncs of the Raft log to disk in seconds.",
			daemon.Histogram(s.LogSyncs)},
		{"snapshot_stream_seconds", "Duration of preparing a snapshot for another replica in " +
			"seconds.", daemon.Histogram(s.Streams)},
		{"snapshot_stream_bytes_total", "Total number of bytes in snapshots for other replicas.",
			s.StreamBytes},
		{"last_backup_timestamp_seconds", "Unix time in seconds of the newest backup made from " +
			"this replica, or 0 if there is none.", max(s.LastBackup.Unix(), 0)},
		{"backup_interval_seconds", "Time between two scheduled backups in seconds, or 0 without " +
			"a schedule.", s.BackupInterval},
	}
}
