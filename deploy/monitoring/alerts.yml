# Alerts for replicas and sidecars of consentd, for Prometheus: name this file under rule_files. Rules about a cluster as a whole go
# by the label "job", so give the replicas of each cluster a job of their own, and each fleet of sidecars another one. Each job's
# name has to contain "consentd": a process that is gone has no other metric than Prometheus's own "up".
#
# The rules are one group, so that Prometheus evaluates them in order: alerts and recording rules use earlier recording rules.
#
# Each "for" of a gauge is longer than a minute, so that one unlucky scrape sets off no alert where Prometheus scrapes each minute.
#
#   promtool check rules alerts.yml && promtool test rules alerts_test.yml
groups:
  - name: consentd
    rules:
      # The checks of the last five minutes, without those that a sidecar has forwarded and counted itself.
      #
      # increase() misses the first value of a series, and most reasons get their series with their first check. So a series
      # counts with its whole value if its process is younger than the window, or if a scrape in the window lacked the series.
      - record: job:consentd_checks:increase5m
        expr: >-
          sum by (job, call, outcome, reason) (
            consentd_checks_total{forwarded="false"} and on (job, instance) (time() - process_start_time_seconds < 5 * 60)
            or consentd_checks_total{forwarded="false"} and (
              count_over_time(consentd_checks_total{forwarded="false"}[5m])
              < on (job, instance) group_left () sum by (job, instance) (count_over_time(consentd_build_info[5m]))
            )
            or increase(consentd_checks_total{forwarded="false"}[5m])
          )

      # Availability SLO: 99.9% of the checks are answered. Checks that are rejected for a caller's error are left out. Single
      # checks and batches have a budget each. The longer windows add up the recorded samples, so their cost doesn't grow with a fleet.
      - record: job_call:consentd_checks_failed:ratio5m
        expr: >-
          sum by (job, call) (job:consentd_checks:increase5m{outcome="failed", call=~"check|batch"})
          / sum by (job, call) (job:consentd_checks:increase5m{outcome!="rejected"})
      - record: job_call:consentd_checks_failed:ratio30m
        expr: >-
          sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome="failed", call=~"check|batch"}[30m]))
          / sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome!="rejected"}[30m]))
      - record: job_call:consentd_checks_failed:ratio1h
        expr: >-
          sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome="failed", call=~"check|batch"}[1h]))
          / sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome!="rejected"}[1h]))
      - record: job_call:consentd_checks_failed:ratio6h
        expr: >-
          sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome="failed", call=~"check|batch"}[6h]))
          / sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome!="rejected"}[6h]))
      - record: job_call:consentd_checks_failed:ratio3d
        expr: >-
          sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome="failed", call=~"check|batch"}[3d]))
          / sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome!="rejected"}[3d]))

      # Latency SLO: 99% of the single checks take at most 10 ms in the server. The limit has to be a bucket of the histogram.
      - record: job:consentd_checks_timed:increase5m
        expr: sum by (job) (increase(consentd_check_seconds_count[5m]))
      - record: job:consentd_checks_slow:increase5m
        expr: job:consentd_checks_timed:increase5m - sum by (job) (increase(consentd_check_seconds_bucket{le="0.01"}[5m]))
      - record: job:consentd_checks_slow:ratio5m
        expr: job:consentd_checks_slow:increase5m / job:consentd_checks_timed:increase5m
      - record: job:consentd_checks_slow:ratio30m
        expr: sum_over_time(job:consentd_checks_slow:increase5m[30m]) / sum_over_time(job:consentd_checks_timed:increase5m[30m])
      - record: job:consentd_checks_slow:ratio1h
        expr: sum_over_time(job:consentd_checks_slow:increase5m[1h]) / sum_over_time(job:consentd_checks_timed:increase5m[1h])
      - record: job:consentd_checks_slow:ratio6h
        expr: sum_over_time(job:consentd_checks_slow:increase5m[6h]) / sum_over_time(job:consentd_checks_timed:increase5m[6h])
      - record: job:consentd_checks_slow:ratio3d
        expr: sum_over_time(job:consentd_checks_slow:increase5m[3d]) / sum_over_time(job:consentd_checks_timed:increase5m[3d])

      # The sidecars, known by a metric of their cache. A sidecar that is down has no such metric, so the rule keeps its own last
      # result while the target exists. Only the job's name identifies a sidecar that was never scraped.
      - record: instance:consentd_sidecar:info
        expr: >-
          group by (job, instance) (
            consentd_near_entries
            or up and on (job, instance) instance:consentd_sidecar:info
            or up{job=~".*consentd.*", job=~".*sidecar.*"}
          ) unless on (job, instance) consentd_members

      # A problem has to last a minute on the same sidecar. During a rollout, some pods are always starting.
      - record: instance_problem:consentd_sidecar:unhealthy
        labels: {problem: down}
        expr: instance:consentd_sidecar:info and on (job, instance) (up == 0 and up offset 1m == 0)
      - record: instance_problem:consentd_sidecar:unhealthy
        labels: {problem: stale}
        expr: instance:consentd_sidecar:info and on (job, instance) (consentd_fresh == 0 and consentd_fresh offset 1m == 0)
      - record: instance_problem:consentd_sidecar:unhealthy
        labels: {problem: memory}
        expr: >-
          instance:consentd_sidecar:info
          and on (job, instance) (process_resident_memory_bytes / on (job, instance) consentd_memory_limit_bytes > 0.9)
      - record: job_problem:consentd_sidecars_unhealthy:ratio
        expr: >-
          count by (job, problem) (instance_problem:consentd_sidecar:unhealthy)
          / on (job) group_left () count by (job) (instance:consentd_sidecar:info)

      # The burn rates are 14.4 (2% of a 30-day error budget in an hour) and 6 (5% in six hours). The short windows end the alert
      # soon after a recovery. Fewer than ten checks don't page, however idle the job is.
      #
      # A client's circuit breaker sends only a few probes to a server that is too slow, and the earlier traffic outweighs them in
      # the long windows. So a majority of bad checks in the short window pages by itself.
      - alert: ConsentdChecksFail
        expr: >-
          sum by (job, call, reason) (job:consentd_checks:increase5m{outcome="failed"}) >= 10
          and on (job, call) (
            job_call:consentd_checks_failed:ratio1h > 14.4 * 0.001 and job_call:consentd_checks_failed:ratio5m > 14.4 * 0.001
            or job_call:consentd_checks_failed:ratio6h > 6 * 0.001 and job_call:consentd_checks_failed:ratio30m > 6 * 0.001
            or job_call:consentd_checks_failed:ratio5m > 0.5
          )
        for: 2m
        labels: {severity: page}
        annotations:
          summary: '{{ $labels.job }}: {{ $value | printf "%.0f" }} checks failed with {{ $labels.reason }} in 5 minutes, and applications treat them as denials'
          runbook: >-
            {{ if match "STALE|NOT_READY|NO_LEADER" $labels.reason -}}
            The processes have no fresh data: the cluster has lost its quorum, or they can't reach it. Run 'consentd cluster
            status --addr ADDRESSES' with those of all replicas, and start the voters that are down. If the cluster is healthy, /readyz of a failing
            process has the cause.
            {{- else if match "DEADLINE_EXCEEDED|CANCELLED" $labels.reason -}}
            The checks are slow, and callers give up. On a sidecar, cache misses wait for a replica: compare
            consentd_watch_round_trip_seconds with the callers' deadline. Otherwise look for a busy CPU or a CPU limit.
            {{- else if eq $labels.reason "OVERLOADED" -}}
            A concurrency or rate limit rejects the checks. consentd_caller_overloads_total names a caller that exceeds its share
            or its max_checks_per_second. Slow that caller down, raise its limit, or add capacity.
            {{- else if eq $labels.reason "UPGRADE_REPLICAS" -}}
            The replicas are too old for the checks that sidecars forward. Upgrade the replicas.
            {{- else -}}
            Read the errors in the logs of this job and of the replicas, and look up the reason in docs/grpc.md.
            {{- end }} To find the processes, query topk(5, rate(consentd_checks_total{outcome="failed"}[5m])).

      # At a burn rate of 1, the error budget lasts exactly 30 days.
      - alert: ConsentdErrorBudgetBurns
        expr: >-
          job_call:consentd_checks_failed:ratio3d > 0.001 and job_call:consentd_checks_failed:ratio6h > 0.001
          and on (job, call) sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome="failed"}[6h:5m])) >= 10
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the checks failed in 3 days, more than the availability SLO allows"
          runbook: >-
            The dashboard's panel "Unanswered checks" has the reasons and the times. Usual causes are a few stale sidecars
            (ConsentdSidecarUnhealthy), repeated elections, and a deadline that is too short for cache misses.

      - alert: ConsentdChecksSlow
        expr: >-
          job:consentd_checks_slow:ratio5m and job:consentd_checks_slow:increase5m >= 10
          and (
            job:consentd_checks_slow:ratio1h > 14.4 * 0.01 and job:consentd_checks_slow:ratio5m > 14.4 * 0.01
            or job:consentd_checks_slow:ratio6h > 6 * 0.01 and job:consentd_checks_slow:ratio30m > 6 * 0.01
            or job:consentd_checks_slow:ratio5m > 0.5
          )
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the checks take over 10 ms, and may miss their deadlines"
          runbook: &slow-checks >-
            A sidecar is slow if its cache misses wait for a distant or overloaded replica: see the dashboard's panels "Round trip
            to the replica" and "Cache hit ratio". Add a learner near the sidecars, or raise --cache-size. A sidecar or replica is
            also slow with a busy CPU or a CPU limit, and if callers ask for fully consistent checks. To find the processes, query
            topk(5, rate(consentd_check_seconds_sum[5m]) / rate(consentd_check_seconds_count[5m])).

      - alert: ConsentdLatencyBudgetBurns
        expr: >-
          job:consentd_checks_slow:ratio3d > 0.01 and job:consentd_checks_slow:ratio6h > 0.01
          and sum_over_time(job:consentd_checks_slow:increase5m[6h:5m]) >= 10
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the checks took over 10 ms in 3 days, more than the latency SLO allows"
          runbook: *slow-checks

      # An error in an application's configuration fails all its checks until somebody corrects it.
      - record: job:consentd_checks_misconfigured:increase5m
        expr: >-
          sum by (job, call, reason) (
            job:consentd_checks:increase5m{reason=~"UNKNOWN_PERMISSION|UNKNOWN_TENANT|UNAUTHENTICATED|PERMISSION_DENIED|FOREIGN_SITE"}
          )

      - alert: ConsentdChecksRejected
        expr: >-
          job:consentd_checks_misconfigured:increase5m{call=~"check|batch"} >= 10
          > on (job, call) group_left () 0.01 * sum by (job, call) (job:consentd_checks:increase5m{reason!="SUBJECT_MISSING"})
        for: 2m
        labels: {severity: page}
        annotations: &rejected-checks
          summary: '{{ $labels.job }}: {{ $value | printf "%.0f" }} checks were rejected with {{ $labels.reason }} in 5 minutes, and applications treat them as denials'
          runbook: >-
            {{ if eq $labels.reason "UNKNOWN_PERMISSION" -}}
            An application asks for a permission that the policy doesn't declare: the name is misspelled, or a new policy has
            renamed or removed it. The application's error has the name. Correct it, or add the permission to the policy.
            {{- else if eq $labels.reason "UNKNOWN_TENANT" -}}
            An application names a tenant that doesn't exist. Correct the name, or apply a policy for the tenant.
            {{- else if eq $labels.reason "FOREIGN_SITE" -}}
            HTTP requests have a Host or Origin header of another site. Correct the address in the application or the proxy, or
            allow the site with --http-allow-origin.
            {{- else -}}
            An application's token or certificate is wrong or has expired, or lacks the role or the tenant. The log of the process
            names the caller and its address. Correct the credentials or the callers file.
            {{- end }} To find the processes, query topk(5, consentd_checks_total{reason="{{ $labels.reason }}"}).

      # A small application, or a list, can be a tiny share of a job's checks. One typing error in a command doesn't warn.
      - alert: ConsentdChecksRejected
        expr: >-
          job:consentd_checks_misconfigured:increase5m{call!="explain"} >= 10
          or job:consentd_checks_misconfigured:increase5m{call!="explain"} > 0
          and max_over_time(job:consentd_checks_misconfigured:increase5m[1h] offset 10m) > 0
        for: 2m
        labels: {severity: warn}
        annotations: *rejected-checks

      # Bad ids and malformed requests never page. Visitors without an id, and some bad ids in a list, are normal.
      - alert: ConsentdChecksInvalid
        expr: >-
          (
            sum by (job, call, reason) (job:consentd_checks:increase5m{outcome="rejected", call=~"check|batch", reason!="SUBJECT_MISSING"})
            unless job:consentd_checks_misconfigured:increase5m
          ) >= 10
          > on (job, call) group_left () 0.05 * sum by (job, call) (job:consentd_checks:increase5m{reason!="SUBJECT_MISSING"})
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: over 5% of the checks are rejected with {{ $labels.reason }}"
          runbook: >-
            An application sends malformed requests, or unusable ids such as "undefined" or an empty string. Its errors name the
            field. Look up the reason in docs/grpc.md, docs/http.md or docs/proxies.md.

      - alert: ConsentdDown
        expr: up{job=~".*consentd.*"} == 0 unless on (job, instance) instance:consentd_sidecar:info
        for: 90s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is down, or Prometheus can't scrape it"
          runbook: >-
            Run 'systemctl status consentd' on the machine. If the service was stopped, start it. If it has failed, a restart
            doesn't help: 'journalctl -u consentd' has the cause and the remedy, as does 'consentd cluster status' at another replica.
            If it runs, the page "Targets" of Prometheus has the error: after a change of the CA,
            Prometheus needs the new one too.

      - alert: ConsentdDown
        expr: max by (job) (job_problem:consentd_sidecars_unhealthy:ratio{problem="down"}) > 0.1
        for: 1m
        labels: {severity: page, role: sidecar}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the sidecars are down, or Prometheus can't scrape them"
          runbook: >-
            The page "Targets" of Prometheus lists them, with the error. Read the output of one with 'kubectl logs' or 'journalctl
            -u consentd-sidecar'. If they have failed together, roll back the last change of their version or configuration.

      # A sidecar's own problem warns, unless so many have it that the fleet's alert pages.
      - alert: ConsentdSidecarUnhealthy
        expr: instance_problem:consentd_sidecar:unhealthy unless on (job, problem) job_problem:consentd_sidecars_unhealthy:ratio > 0.1
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: '{{ $labels.instance }}: the sidecar is {{ if eq $labels.problem "memory" }}nearly out of memory{{ else }}{{ $labels.problem }}{{ end }}'
          runbook: >-
            If the sidecar is down, its log has the reason. If it is stale, restore its network to any replica: its /readyz has the
            cause. If its memory is nearly full, increase the memory or lower --cache-size.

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
          or group by (job) (last_over_time(up{job=~".*consentd.*", job!~".*sidecar.*"}[1d]))
          unless group by (job) (up{job=~".*consentd.*"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Prometheus has no targets {{ with $labels.job }}in {{ . }}{{ end }}, so no other alert can fire"
          runbook: >-
            Check scrape_configs and the service discovery of Prometheus. Names of jobs must contain "consentd". If you
            removed a job on purpose, silence this alert for a day.

      # A job of sidecars is also empty between two runs of a CronJob, or after its applications have scaled to zero.
      - alert: ConsentdNotScraped
        expr: >-
          group by (job) (last_over_time(up{job=~".*consentd.*", job=~".*sidecar.*"}[1d]))
          unless group by (job) (up{job=~".*consentd.*"})
        for: 5m
        labels: {severity: warn, role: sidecar}
        annotations:
          summary: "Prometheus has no sidecars in {{ $labels.job }}, so no alert covers their checks"
          runbook: >-
            If an application with a sidecar is running, check the service discovery of Prometheus. If all of them run only at
            times, silence this alert.

      - alert: ConsentdNoLeader
        expr: max by (job) (consentd_raft_leader) < 1
        for: 90s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} has no leader: all writes fail, withdrawals too"
          runbook: >-
            The cluster has lost its quorum: most voters are down, cut off or too slow. Run 'consentd cluster status --addr
            ADDRESSES' with those of all replicas. Start the voters that are down. If they run, restore the network between their --raft-listen ports. If
            one has a slow disk, stop what else uses that disk, or start a voter that is down: an election has to wait for the disk.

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
        expr: consentd_fresh == 0 unless on (job, instance) instance:consentd_sidecar:info
        for: 90s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has outdated data: all its checks fail with STALE"
          runbook: >-
            Restore the network from this replica to the leader. The log of the replica has the reason. If all replicas are stale,
            the cluster has lost its quorum: see ConsentdNoLeader.

      - alert: ConsentdStale
        expr: max by (job) (job_problem:consentd_sidecars_unhealthy:ratio{problem="stale"}) > 0.1
        for: 1m
        labels: {severity: page, role: sidecar}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the sidecars have outdated data, and their checks fail with STALE"
          runbook: >-
            If the replicas are stale too, the cluster has lost its quorum: see ConsentdNoLeader. Otherwise the sidecars can't reach
            a replica, or the replicas refuse their credentials. The query consentd_fresh == 0 lists them, and their /readyz has the cause.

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
            Run 'consentd cluster status --addr ADDRESSES' with those of all replicas to find the slow disk. If it is the leader's, run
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
            themselves. Blocking events use up the reserve meanwhile: see "Memory pressure" in docs/capacity.md.

      - alert: ConsentdMemoryFull
        expr: >-
          process_resident_memory_bytes / on (job, instance) consentd_memory_limit_bytes > 0.9
          unless on (job, instance) instance:consentd_sidecar:info
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory, and may be killed"
          runbook: >-
            Increase the memory of all replicas, because all hold the same records (consentd_records_bytes).

      - alert: ConsentdMemoryFull
        expr: max by (job) (job_problem:consentd_sidecars_unhealthy:ratio{problem="memory"}) > 0.1
        for: 10m
        labels: {severity: page, role: sidecar}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the sidecars use over 90% of their memory, and may be killed"
          runbook: >-
            Increase the memory of the sidecars, or lower --cache-size.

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

      # Two intervals of --backup-every, or two days without a schedule. The timestamp is 0 before the first backup.
      - alert: ConsentdBackupOld
        expr: >-
          time() - (max by (job) (consentd_last_backup_timestamp_seconds) != 0) > on (job)
          (2 * max by (job) (consentd_backup_interval_seconds) > 0
          or 0 * max by (job) (consentd_last_backup_timestamp_seconds) + 2 * 86400)
          or max by (job) (consentd_last_backup_timestamp_seconds) == 0
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }} {{ if eq $value 0.0 }}has no backup yet{{ else }}has had no backup for {{ $value | humanizeDuration }}{{ end }}"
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
