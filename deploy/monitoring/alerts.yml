# Alerts for replicas and sidecars of consentd, for Prometheus: name this file under rule_files. Rules about a cluster as a whole go
# by the label "job", so give the replicas of each cluster a job of their own. Each job's name has to contain "consentd": a process
# that is gone has no other metric than Prometheus's own "up".
#
# Each "for" of a gauge is longer than a minute, so that one unlucky scrape sets off no alert where Prometheus scrapes each minute.
#
#   promtool check rules alerts.yml && promtool test rules alerts_test.yml
groups:
  - name: consentd
    rules:
      - alert: ConsentdDown
        expr: up{job=~".*consentd.*"} == 0
        for: 90s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is down, or Prometheus can't scrape it"
          runbook: >-
            Run 'systemctl status consentd' (or 'consentd-sidecar') on the machine. If the service has failed, 'journalctl -u
            consentd' has the reason and the remedy, and so has 'consentd cluster status' at another replica: a start alone
            doesn't help. Otherwise start it. If it runs, the page "Targets" of Prometheus has the error: after a change of the
            CA, Prometheus needs the new one too.

      - alert: ConsentdLastCopy
        expr: max by (job, member) (consentd_member_has_last_copy) == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }}: acknowledged writes are missing, withdrawals too, and only {{ $labels.member }} has them, which has stopped"
          runbook: >-
            Keep the disk of {{ $labels.member }}. 'consentd cluster status' has the reason, and the commands with your
            addresses. For an old copy of a disk, they are 'systemctl stop consentd', 'consentd cluster backup lost.backup
            --data-dir /var/lib/consentd --pseudonym-key-file /etc/consentd/pseudonym.key',
            'consentd cluster restore lost.backup --replace --addr ADDR' and 'consentd cluster
            remove {{ $labels.member }} --addr ADDR' on the machine of {{ $labels.member }}, with the address of another
            replica. Until then, the cluster answers no check. After different records it goes on, and people who
            opted out may be contacted.

      - alert: ConsentdReplicaStopped
        expr: max by (job, member) (consentd_member_stopped) == 1 unless max by (job, member) (consentd_member_has_last_copy) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.member }} has stopped by itself, and needs a repair"
          runbook: >-
            Run 'consentd cluster status' for the reason and the remedy, such as more disk space. If a file is damaged, run
            'consentd cluster remove {{ $labels.member }}', and start the replica with an empty data directory and the same
            pseudonym key.

      - alert: ConsentdNotScraped
        expr: >-
          absent(up{job=~".*consentd.*"})
          or group by (job) (last_over_time(up{job=~".*consentd.*"}[1d])) unless group by (job) (up{job=~".*consentd.*"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Prometheus has no targets {{ with $labels.job }}in {{ . }}{{ end }}, so no other alert can fire"
          runbook: >-
            Check scrape_configs and the service discovery of Prometheus. Names of jobs must contain "consentd". If you
            removed a job on purpose, silence this alert for a day.

      - alert: ConsentdNoLeader
        expr: max by (job) (consentd_raft_leader) < 1
        for: 90s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} has no leader: all writes fail, withdrawals too"
          runbook: >-
            Run 'consentd cluster status --addr' with all addresses. Start the voters that are down. If they run, restore the
            network between their --raft-listen ports. If one has a slow disk, stop what else uses that disk, or start a voter
            that is down: an election has to wait for the disk.

      - alert: ConsentdNoVoterMayFail
        expr: max by (job) (consentd_failures_tolerated) < 1 and max by (job) (consentd_voters) > 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} tolerates no failure: if one more voter fails, all writes fail"
          runbook: >-
            Run 'consentd cluster status' to find the unhealthy replica and the reason. Restart it, or add a new replica and
            remove the old one with 'consentd cluster remove'. A cluster of two voters never tolerates a failure: add a third.

      - alert: ConsentdMemberNotScraped
        expr: max by (job) (consentd_members) > count by (job) (consentd_members)
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: a replica has no metrics, so alerts don't cover it"
          runbook: >-
            Run 'consentd cluster status' to see whether the replica runs. If it does, add its --ops-listen address to this
            job. If it is gone for good, run 'consentd cluster remove'.

      - alert: ConsentdStale
        expr: consentd_fresh == 0
        for: 90s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has outdated data: all its checks fail with STALE"
          runbook: >-
            Restore the network from this instance to the leader, or from a sidecar to any replica. The log of the instance
            has the reason. If all replicas are stale, there is no leader: see ConsentdNoLeader.

      - alert: ConsentdReplicaTrails
        expr: max by (job) (consentd_raft_commit_index) - on (job) group_right () consentd_applied_index > 10000
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind the leader, so its checks may become STALE"
          runbook: >-
            Compare the disk and CPU of this machine with the others. A replica that is slower than the leader never catches
            up.

      - alert: ConsentdLeaderFlaps
        expr: max by (job) (delta(consentd_raft_term[15m])) > 3
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }} changes its leader repeatedly: writes pause each time"
          runbook: >-
            Search the logs of the replicas for "starting an election". Usual causes are a busy CPU, a slow disk
            (ConsentdSlowDisk) and lost packets.

      - alert: ConsentdSlowDisk
        expr: histogram_quantile(0.99, rate(consentd_raft_log_sync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: syncing the log to disk takes {{ $value | humanizeDuration }}, which slows all writes down"
          runbook: >-
            Use a faster disk for the data directory, or one of its own. 'consentd cluster status' names the slow disk. The
            leader transfers leadership by itself if another voter's disk is much faster.

      # Half of the writes take longer than half a second, and a disk is the reason.
      - alert: ConsentdSlowDisk
        expr: >-
          histogram_quantile(0.5, sum by (job, le) (rate(grpc_server_handling_seconds_bucket{grpc_method="WriteEvents"}[2m]))) > 0.5
          and on (job) histogram_quantile(0.5, rate(consentd_raft_log_sync_seconds_bucket[2m])) > 0.1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }}: a withdrawal takes {{ $value | humanizeDuration }}, because of a slow disk"
          runbook: >-
            Run 'consentd cluster status --addr' with all addresses to find the slow disk. If it is the leader's, run
            'consentd cluster transfer-leader'. If most voters have slow disks, replace them: each write waits for a majority.

      - alert: ConsentdRecordsDiffer
        expr: increase(consentd_state_differences_total[10m]) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: replicas have different records, so a withdrawal may be missing on one of them"
          runbook: >-
            Run 'consentd cluster status' to find the replicas. Then follow "Different records" in docs/repair.md, to keep
            each opt-out that one of them lacks.

      - alert: ConsentdDiskFull
        expr: consentd_storage_full == 1 or consentd_disk_free_bytes < 2^30
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: the disk is nearly full, and writes will fail"
          runbook: >-
            Enlarge the disk, or delete files of other programs. With less than 256 MiB on its disk or on those of most voters,
            a leader accepts only withdrawals and other blocking events; with less than 64 MiB on its own, nothing.

      - alert: ConsentdSlowApply
        expr: consentd_apply_longest_seconds > 1
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} took {{ $value | humanizeDuration }} to apply one entry, and withdrawals waited for it"
          runbook: >-
            Above the staleness bound, checks are STALE meanwhile. Check the replica's disk and CPU, and look in
            'consentd cluster status' for an id with a very long history.

      - alert: ConsentdMemoryTooSmallForRestore
        expr: consentd_memory_too_small_for_restore == 1
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the records no longer fit into memory twice, so a restore may be rejected"
          runbook: >-
            Raise the memory limit of all replicas, because all hold the same records (consentd_records_bytes). Restart one
            after the other. 'consentd cluster status' has the figures.

      - alert: ConsentdMemoryLow
        expr: consentd_memory_free_bytes < 1.5 * consentd_memory_reserve_bytes
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of memory left, and the cluster will soon reject consents"
          runbook: >-
            Raise the memory limit of all replicas, or stop other programs on this machine. Postpone large imports. Erasures
            free no memory.

      - alert: ConsentdMemoryRejectsWrites
        expr: max by (job) (consentd_memory_full) == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} writes only withdrawals and other blocking events, because a replica's memory is nearly full"
          runbook: >-
            Run 'consentd cluster status', which names the replica. Restart it with more memory, and writes resume by
            themselves. Blocking events use up the reserve meanwhile: see "When memory runs low" in docs/operating.md.

      - alert: ConsentdMemoryFull
        expr: process_resident_memory_bytes / on (job, instance) consentd_memory_limit_bytes > 0.9
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory, and may be killed"
          runbook: >-
            Increase the memory of all replicas, because all hold the same records (consentd_records_bytes). For a sidecar,
            increase the memory or lower --cache-size.

      - alert: ConsentdWritesRefused
        expr: >-
          sum by (job, instance, reason) (increase(consentd_writes_refused_total{reason=~"STORAGE_FULL|NO_LEADER|NOT_WRITTEN|OUTCOME_UNKNOWN|OVERLOADED|REQUEST_ID_EXPIRED|REQUEST_ID_FUTURE|UPGRADE_REPLICAS|INTERNAL"}[5m]))
          > 0
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: writes fail with {{ $labels.reason }}, perhaps withdrawals too"
          runbook: >-
            Look up the reason in docs/grpc.md. Make sure that the applications retry these writes.

      # The warnings about memory have alerts of their own.
      - alert: ConsentdWarning
        expr: consentd_warning{about!~"memory is .*"} == 1
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has a warning about {{ $labels.about }}"
          runbook: >-
            Run 'consentd cluster status', which has the whole warning and the remedy. If it is about the events of a pseudonym,
            look for the program that it names: it records one event after the other of the same id. A warning about events ends
            within a day after the program has stopped.

      - alert: ConsentdClockOff
        expr: abs(consentd_clock_offset_seconds) > 1
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the clock is off by {{ $value }} seconds, so consents may start or expire at the wrong time"
          runbook: >-
            Set the clock of this machine, and check its time service, for example with 'chronyc tracking'. No restart is
            needed.

      - alert: ConsentdCertificateEnds
        expr: consentd_peer_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the certificate for other replicas {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}; without a valid one, the replica is cut off"
          runbook: >-
            Replace the files of --peer-tls-cert and --peer-tls-key. No restart is needed.

      - alert: ConsentdServerCertificateEnds
        expr: consentd_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the server certificate {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}; without a valid one, all calls fail"
          runbook: >-
            Replace the files of --tls-cert and --tls-key. No restart is needed. If you have replaced them already, the log
            says why they can't be used.

      - alert: ConsentdSidecarCertificateEnds
        expr: consentd_upstream_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the sidecar's certificate {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}; without a valid one, its checks fail with STALE"
          runbook: >-
            Replace the files of --upstream-tls-cert and --upstream-tls-key. No restart is needed.

      - alert: ConsentdCallerExpires
        expr: min by (job, caller) (consentd_caller_expiry_timestamp_seconds) - time() < 7 * 86400
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: the caller {{ $labels.caller }} {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}; the calls of an expired one are refused"
          runbook: >-
            Set a later 'expires' in the callers file, or remove the caller with 'consentd caller remove'. If it
            is a sidecar, all checks of its machine fail.

      - alert: ConsentdCallersFileUnusable
        expr: consentd_callers_file_current == 0
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the callers file is invalid, so callers that you removed still have access"
          runbook: >-
            Correct the file. The log of this instance has the line and the error. No restart is needed.

      # Two intervals of --backup-every, or two days without a schedule.
      - alert: ConsentdBackupOld
        expr: >-
          time() - max by (job) (consentd_last_backup_timestamp_seconds) > on (job)
          (2 * max by (job) (consentd_backup_interval_seconds) > 0
          or 0 * max by (job) (consentd_last_backup_timestamp_seconds) + 2 * 86400)
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }} has had no backup for {{ $value | humanizeDuration }}"
          runbook: >-
            With --backup-to, run 'consentd cluster status', which has the error and the remedy. Otherwise run
            'consentd cluster backup FILE', and check the scheduled job. Backups with --data-dir don't count. If your own job
            makes backups less often than each day, change the limit in this rule to twice its interval.

      - alert: ConsentdNearCacheResets
        expr: increase(consentd_watch_resets_total[15m]) > 3
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} empties its cache repeatedly, so checks are slow"
          runbook: >-
            Check the CPU of the sidecar's machine, the log of the sidecar, and the network to the replicas: the sidecar loses
            its change stream, or is too slow for it.
