# Prometheus alerting rules for consentd replicas and sidecars. List this file under rule_files. Cluster-wide rules
# aggregate by the "job" label, so use a separate job for the replicas of each cluster and for each fleet of sidecars.
# Job names must contain "consentd", because a process that is down has no metric other than "up".
#
# All rules are in one group, so that Prometheus evaluates them in order. Later rules depend on earlier recording rules.
#
# Every "for" on a gauge exceeds a minute, so that one bad scrape triggers no alert at a one-minute scrape interval.
#
#   promtool check rules alerts.yml && promtool test rules alerts_test.yml
groups:
  - name: consentd
    rules:
      # Checks in the last five minutes, excluding those that a sidecar forwarded and counted itself.
      #
      # increase() misses the first value of a series, and most series are created by their first check. So the full
      # value is used if the process is younger than the window, or if the series was absent from a scrape in the
      # window.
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

      # Availability SLO: 99.9% of checks are answered, excluding those rejected for a client error. Single checks and
      # batches have separate budgets. The longer windows sum the recorded samples, so their cost doesn't grow with the
      # fleet.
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

      # Latency SLO: 99% of single checks take at most 10 ms in the server. The threshold must be a histogram bucket.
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

      # Identifies sidecars by a cache metric. A sidecar that is down has no such metric, so the rule keeps its previous
      # result while the target exists. A sidecar that was never scraped can be identified only by its job name.
      - record: instance:consentd_sidecar:info
        expr: >-
          group by (job, instance) (
            consentd_near_entries
            or up and on (job, instance) instance:consentd_sidecar:info
            or up{job=~".*consentd.*", job=~".*sidecar.*"}
          ) unless on (job, instance) consentd_members

      # A problem must last a minute on the same sidecar, because some pods are always starting during a rollout.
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

      # The burn rates are 14.4 (2% of a 30-day error budget in an hour) and 6 (5% in six hours). The short windows
      # resolve the alert soon after recovery. Fewer than ten checks never page, however idle the job is.
      #
      # The Go SDK's circuit breaker sends only a few probes to a slow server, and earlier traffic outweighs them in the
      # long windows. So the alert also pages if most checks in the short window are bad.
      - alert: ConsentdChecksFail
        expr: >-
          sum by (job, call, reason) (job:consentd_checks:increase5m{outcome="failed"}) >= 10
          and on (job, call) (
            job_call:consentd_checks_failed:ratio1h > 14.4 * 0.001 and job_call:consentd_checks_failed:ratio5m > 14.4 * 0.001
            or job_call:consentd_checks_failed:ratio6h > 6 * 0.001 and job_call:consentd_checks_failed:ratio30m > 6 * 0.001
            or job_call:consentd_checks_failed:ratio5m > 0.5
          )
        for: 2m
        # replica_job lets alertmanager.yml match a fleet of sidecars with its cluster.
        labels: {severity: page, replica_job: &replica-job '{{ reReplaceAll "-sidecar[^/]*$" "" $labels.job }}'}
        annotations:
          summary: '{{ $labels.job }}: {{ $value | printf "%.0f" }} checks failed with {{ $labels.reason }} in 5 minutes, and applications treat them as denials'
          runbook: >-
            {{ if match "STALE|NOT_READY|NO_LEADER" $labels.reason -}}
            The servers have no fresh data, because the cluster has lost its quorum or they can't reach it. Run
            'consentd cluster status --addr ADDRESSES' with all replica addresses, and start any voters that are down.
            If the cluster is healthy, /readyz on a failing server shows the cause.
            {{- else if match "DEADLINE_EXCEEDED|CANCELLED" $labels.reason -}}
            Checks are slow, and clients time out. On a sidecar, cache misses wait for a replica, so compare
            consentd_watch_round_trip_seconds with the clients' deadline. Otherwise look for CPU saturation or
            throttling.
            {{- else if eq $labels.reason "OVERLOADED" -}}
            A concurrency or rate limit is rejecting checks. consentd_caller_overloads_total shows any caller that
            exceeds its share or its max_checks_per_second. Slow that caller down, raise its limit, or add capacity.
            {{- else if eq $labels.reason "UPGRADE_REPLICAS" -}}
            The replicas are too old for the checks that sidecars forward. Upgrade the replicas.
            {{- else -}}
            Check the logs of this job and of the replicas, and look up the reason in docs/errors.md.
            {{- end }} To find the instances, query topk(5, rate(consentd_checks_total{outcome="failed"}[5m])).

      # At a burn rate of 1, the error budget lasts exactly 30 days.
      - alert: ConsentdErrorBudgetBurns
        expr: >-
          job_call:consentd_checks_failed:ratio3d > 0.001 and job_call:consentd_checks_failed:ratio6h > 0.001
          and on (job, call) sum by (job, call) (sum_over_time(job:consentd_checks:increase5m{outcome="failed"}[6h:5m])) >= 10
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of checks failed in 3 days, more than the availability SLO allows"
          runbook: >-
            The dashboard panel "Unanswered checks" shows when and why. Common causes are a few stale sidecars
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
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of checks take over 10 ms, and may miss their deadlines"
          runbook: &slow-checks >-
            A sidecar is slow if its cache misses wait for a distant or overloaded replica: see the dashboard panels
            "Round trip to the replica" and "Cache hit ratio". Raise --cache-size, or add a learner on a dedicated
            machine in the sidecars' region. For mostly uncached ids, see "Deploy an ad server" in docs/ads.md.
            CPU saturation, CPU throttling and fully consistent checks slow down both sidecars and replicas. To find the
            instances, query topk(5, rate(consentd_check_seconds_sum[5m]) / rate(consentd_check_seconds_count[5m])).

      - alert: ConsentdLatencyBudgetBurns
        expr: >-
          job:consentd_checks_slow:ratio3d > 0.01 and job:consentd_checks_slow:ratio6h > 0.01
          and sum_over_time(job:consentd_checks_slow:increase5m[6h:5m]) >= 10
        for: 1h
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of checks took over 10 ms in 3 days, more than the latency SLO allows"
          runbook: *slow-checks

      # A misconfigured application fails all its checks until someone fixes it.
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
            {{ if match "UNKNOWN_PERMISSION|UNKNOWN_TENANT" $labels.reason -}}
            An application checks a permission or tenant that no policy declares. First rule out lost data with "Lost
            data" in deploy/monitoring/README.md, because a policy on an empty cluster allows people who have objected.
            Otherwise the name is misspelled or new, or a policy change has removed it. Correct the name in the
            application, or apply a policy that declares it.
            {{- else if eq $labels.reason "FOREIGN_SITE" -}}
            HTTP requests carry the Host or Origin header of another site. Correct the address in the application or
            proxy, or allow the site with --http-allow-origin.
            {{- else -}}
            An application's token or certificate is invalid or expired, or lacks the required role or tenant. The
            server log shows the caller and its address. Fix the credentials or the callers file.
            {{- end }} To find the instances, query topk(5, consentd_checks_total{reason="{{ $labels.reason }}"}).

      # A small application or a bulk job may be a tiny fraction of a job's checks. A single typo in a command doesn't
      # warn.
      - alert: ConsentdChecksRejected
        expr: >-
          job:consentd_checks_misconfigured:increase5m{call!="explain"} >= 10
          or job:consentd_checks_misconfigured:increase5m{call!="explain"} > 0
          and max_over_time(job:consentd_checks_misconfigured:increase5m[1h] offset 10m) > 0
        for: 2m
        labels: {severity: warn}
        annotations: *rejected-checks

      # Invalid ids and malformed requests never page. Visitors without an id, and a few invalid ids in an audience, are
      # normal.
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
          summary: "{{ $labels.job }}: over 5% of checks are rejected with {{ $labels.reason }}"
          runbook: >-
            An application sends malformed requests, or invalid ids such as "undefined" or an empty string. The errors
            that it receives name the field. Look up the reason in docs/errors.md, or in docs/proxies.md for forward
            auth.

      - alert: ConsentdDown
        expr: up{job=~".*consentd.*"} == 0 unless on (job, instance) instance:consentd_sidecar:info
        for: 90s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is down, or Prometheus can't scrape it"
          runbook: >-
            Run 'systemctl status consentd' on the machine. If the service was stopped, start it. If it has failed,
            another restart won't help: get the cause and the fix from 'journalctl -u consentd', or from 'consentd
            cluster status' against another replica. If it is running, see the scrape error on the Prometheus Targets
            page. After a CA change, Prometheus needs the new CA too.

      - alert: ConsentdDown
        expr: max by (job) (job_problem:consentd_sidecars_unhealthy:ratio{problem="down"}) > 0.1
        for: 1m
        labels: {severity: page, role: sidecar}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of sidecars are down, or Prometheus can't scrape them"
          runbook: >-
            The Prometheus Targets page lists the sidecars and their scrape errors. Check one with 'kubectl logs' or
            'journalctl -u consentd-sidecar'. If they failed at the same time, roll back the last version or
            configuration change.

      # An individual sidecar only warns. The warning is suppressed while the fleet-wide alert pages for the same
      # problem.
      - alert: ConsentdSidecarUnhealthy
        expr: instance_problem:consentd_sidecar:unhealthy unless on (job, problem) job_problem:consentd_sidecars_unhealthy:ratio > 0.1
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: '{{ $labels.instance }}: the sidecar is {{ if eq $labels.problem "memory" }}nearly out of memory{{ else }}{{ $labels.problem }}{{ end }}'
          runbook: >-
            If the sidecar is down, check its log. If it is stale, its /readyz shows the cause: restore its connection
            to at least one replica. If it is stale but ready, writes were lost: follow the error in its log.
            If it is low on memory, add memory or lower --cache-size.

      - alert: ConsentdOtherCluster
        expr: count by (job) (consentd_upstream_cluster_mismatch == 1)
        for: 1m
        labels: {severity: page, role: sidecar}
        annotations:
          summary: "{{ $labels.job }}: sidecars fail closed, because their replicas now belong to another cluster ({{ $value }} affected)"
          runbook: >-
            The replicas have probably restarted without their volumes, and lack all opt-outs. The sidecars' logs name
            their addresses. Don't restart the sidecars, or they will use the empty cluster. Back up the running
            cluster, stop ALL replicas, start them on their original data directories, and run 'consentd cluster merge
            FILE' with that backup: see docs/repair.md#cluster-mismatch. The sidecars then recover. If the addresses
            belong to another deployment, correct --upstream, and merge nothing. If the new cluster is intended,
            finish its restore or repair, and then follow docs/repair.md#restart-the-clients.

      # The next two rules record the leader's position and cluster by job, so that they outlast instance labels and
      # outages of up to a week. The value of the second rule is the time at which the cluster had a leader.
      - record: job:consentd_leader_applied_index:max
        expr: max by (job) (consentd_applied_index and on (job, instance) consentd_raft_leader == 1)
      - record: job_cluster:consentd_has_leader:timestamp
        expr: time() * group by (job, cluster_id) (consentd_cluster_info and on (job, instance) consentd_raft_leader == 1)

      # Exists for a minute after the data has gone backwards. A small cluster soon overtakes its former index, so the
      # alert remembers this moment instead of waiting for a lasting condition.
      #
      # The first part finds a log that lacks applied entries. It uses the last index, because the applied index is low
      # during a replay. It includes the followers, because a deposed leader lags. The offset covers the time between
      # the scrapes of two replicas. Replicas before 0.10.0 export no cluster id, and have only this part.
      #
      # The second part finds a cluster other than the job's previous one. It exempts a cluster that returns within a
      # day, because that is the repair.
      - record: job_cluster:consentd_data_went_backwards:info
        expr: >-
          group by (job, cluster_id) (
            (job_cluster:consentd_has_leader:timestamp or on (job) job:consentd_leader_applied_index:max)
            and on (job) (
              max by (job) (consentd_raft_last_index unless on (job, instance) consentd_raft_leader_known == 0)
              < last_over_time(job:consentd_leader_applied_index:max[7d] offset 1m)
            )
            or job_cluster:consentd_has_leader:timestamp
            and on (job) last_over_time(job_cluster:consentd_has_leader:timestamp[7d] offset 1m)
            unless topk by (job) (1, last_over_time(job_cluster:consentd_has_leader:timestamp[7d] offset 1m))
            unless last_over_time(job_cluster:consentd_has_leader:timestamp[1d] offset 1m)
          )

      # The page lasts a day, or until another cluster has replaced the affected one.
      - alert: ConsentdDataWentBackwards
        expr: >-
          last_over_time(job_cluster:consentd_data_went_backwards:info[1d])
          unless last_over_time(job_cluster:consentd_has_leader:timestamp[1d])
          < on (job) group_left () max by (job) (last_over_time(job_cluster:consentd_has_leader:timestamp[1d]))
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} runs on empty or older data, so people who have opted out may be allowed"
          runbook: >-
            The replicas have probably started without their volumes, or on outdated copies. Don't apply a policy,
            restart clients or delete a data directory. If the original directories exist, back up the running cluster,
            stop ALL replicas, start them on those directories, and run 'consentd cluster merge FILE' with that backup:
            see docs/repair.md#cluster-mismatch. Otherwise follow "Lost data" in deploy/monitoring/README.md. This alert
            also fires after a deliberate new cluster, such as 'consentd cluster force-new' or a restore into empty
            replicas. It lasts up to a day, so silence it once the data is complete.

      - alert: ConsentdLastCopy
        expr: max by (job, member) (consentd_member_has_last_copy) == 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }}: acknowledged writes, possibly opt-outs, are missing, and exist only on the stopped replica {{ $labels.member }}"
          runbook: >-
            Keep the disk of {{ $labels.member }}. 'consentd cluster status' shows the reason, and the repair commands
            with your addresses. Merge the replica's data with 'consentd cluster merge --data-dir DIR', remove the
            replica, and then start it empty: see docs/repair.md#merge-a-data-directory. Until then, all checks fail.
            After a replica divergence, the cluster keeps answering instead, and may allow people who have opted out. If
            the directory is unreadable, the opt-outs that only it holds are lost until your applications replay them.

      - alert: ConsentdReplicaStopped
        expr: max by (job, member) (consentd_member_stopped) == 1 unless max by (job, member) (consentd_member_has_last_copy) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.member }} has shut itself down and needs repair"
          runbook: >-
            Run 'consentd cluster status' for the reason and the fix, such as freeing disk space. If the replica can't
            run on its data again, merge that data with 'consentd cluster merge --data-dir DIR', remove the replica, and
            then start it empty: see docs/repair.md#merge-a-data-directory. Never merge another deployment's directory.
            If the directory is unreadable, any opt-outs that only it holds are lost until your applications replay them.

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
            Check scrape_configs and service discovery in Prometheus. Job names must contain "consentd". If you removed
            the job on purpose, silence this alert for a day.

      # A sidecar job is also empty between runs of a CronJob, or when its applications have scaled to zero.
      - alert: ConsentdNotScraped
        expr: >-
          group by (job) (last_over_time(up{job=~".*consentd.*", job=~".*sidecar.*"}[1d]))
          unless group by (job) (up{job=~".*consentd.*"})
        for: 5m
        labels: {severity: warn, role: sidecar}
        annotations:
          summary: "Prometheus has no sidecars in {{ $labels.job }}, so no alert covers their checks"
          runbook: >-
            If an application with a sidecar is running, check service discovery in Prometheus. If all such applications
            run only intermittently, silence this alert.

      - alert: ConsentdNoLeader
        expr: max by (job) (consentd_raft_leader) < 1
        for: 90s
        labels: {severity: page, replica_job: *replica-job}
        annotations:
          summary: "{{ $labels.job }} has no leader: all writes fail, including opt-outs"
          runbook: >-
            The cluster has lost its quorum: most voters are down, partitioned or too slow. Run 'consentd cluster status
            --addr ADDRESSES' with all replica addresses, and start any voters that are down. If they are running,
            restore connectivity between their --raft-listen ports. Elections wait for the disk, so if a voter's disk is
            slow, stop other I/O on it or start a voter that is down. If most voters can't start, keep their data
            directories, and follow docs/repair.md#loss-of-quorum.

      # ConsentdChecksFail outlasts an outage by five minutes. In alertmanager.yml, this alert inhibits that late page.
      - alert: ConsentdQuorumWasLost
        expr: >-
          group by (job) (last_over_time(ALERTS{alertname="ConsentdNoLeader", alertstate="firing"}[7m]))
          and on (job) consentd_raft_leader
          unless on (job) ALERTS{alertname="ConsentdNoLeader", alertstate="firing"}
        labels: {severity: warn, replica_job: *replica-job}
        annotations:
          summary: "{{ $labels.job }} recently had no leader, and rejected all opt-outs meanwhile"
          runbook: >-
            Make sure that applications have retried the opt-outs that failed during the outage. Run 'consentd cluster
            status' to find any replica that is still down.

      # Only the leader knows the number. The other replicas report -1.
      - alert: ConsentdNoVoterMayFail
        expr: max by (job) (consentd_failures_tolerated) == 0 and max by (job) (consentd_voters) > 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }}: quorum at risk, because one more voter failure would stop all writes"
          runbook: >-
            Run 'consentd cluster status' to find the unhealthy replica and the reason, and restart it. To replace it
            instead, merge its data with 'consentd cluster merge --data-dir DIR', remove it, and then start it empty:
            see docs/repair.md#merge-a-data-directory. If the directory is unreadable, any opt-outs that only it holds
            are lost until your applications replay them. A two-voter cluster never tolerates a failure, so add a third
            voter.

      - alert: ConsentdMemberNotScraped
        expr: max by (job) (consentd_members) > count by (job) (consentd_members)
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: a replica has no metrics, so alerts don't cover it"
          runbook: >-
            Run 'consentd cluster status' to see whether the replica is running. If so, add its --ops-listen address to
            this job. If it won't run again, merge its data before you remove it or start it empty: see
            docs/repair.md#merge-a-data-directory.

      - alert: ConsentdStale
        expr: consentd_fresh == 0 unless on (job, instance) instance:consentd_sidecar:info
        for: 90s
        labels: {severity: page, replica_job: *replica-job}
        annotations:
          summary: "{{ $labels.instance }} is stale: all its checks fail with STALE"
          runbook: >-
            Check the replica's log for the reason, and restore its connection to the leader. If all replicas are stale,
            the cluster has lost its quorum: see ConsentdNoLeader.

      - alert: ConsentdStale
        expr: max by (job) (job_problem:consentd_sidecars_unhealthy:ratio{problem="stale"}) > 0.1
        for: 1m
        labels: {severity: page, role: sidecar, replica_job: *replica-job}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of sidecars are stale, and their checks fail with STALE"
          runbook: >-
            If the replicas are stale too, the cluster has lost its quorum: see ConsentdNoLeader. Otherwise the sidecars
            can't reach a replica, or the replicas reject their credentials. Query consentd_fresh == 0 to list them, and
            check their /readyz for the cause. If they are ready, writes were lost: follow the error in their logs.

      - alert: ConsentdReplicaTrails
        expr: max by (job) (consentd_raft_commit_index) - on (job) group_right () consentd_applied_index > 10000
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} lags {{ $value }} entries behind the leader, so its checks may become STALE"
          runbook: >-
            Compare the disk and CPU of this machine with the others. A replica that is slower than the leader never catches
            up.

      - alert: ConsentdLeaderFlaps
        expr: max by (job) (delta(consentd_raft_term[15m])) > 3
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: the leader is flapping, and writes pause at each failover"
          runbook: >-
            Search the logs of the replicas for "starting an election". Common causes are CPU saturation, a slow disk
            (ConsentdSlowDisk) and packet loss.

      - alert: ConsentdSlowDisk
        expr: histogram_quantile(0.99, rate(consentd_raft_log_sync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: an fsync of the Raft log takes {{ $value | humanizeDuration }} (p99), which slows down all writes"
          runbook: >-
            Move the data directory to a faster or dedicated disk. 'consentd cluster status' shows which disk is slow.
            The leader transfers leadership automatically if another voter's disk is much faster.

      # The median write takes over half a second, and a slow disk is the cause.
      - alert: ConsentdSlowDisk
        expr: >-
          histogram_quantile(0.5, sum by (job, le) (rate(grpc_server_handling_seconds_bucket{grpc_method=~"WriteEvents|RecordForm"}[2m]))) > 0.5
          and on (job) histogram_quantile(0.5, rate(consentd_raft_log_sync_seconds_bucket[2m])) > 0.1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }}: writes, including opt-outs, take {{ $value | humanizeDuration }} because of a slow disk"
          runbook: >-
            Run 'consentd cluster status --addr ADDRESSES' with all replica addresses to find the slow disk. If it is
            the leader's, run 'consentd cluster transfer-leader'. If most voters have slow disks, replace the disks,
            because every write waits for a quorum.

      - alert: ConsentdRecordsDiffer
        expr: increase(consentd_state_differences_total[10m]) > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: replicas have diverged, so one of them may be missing an opt-out"
          runbook: >-
            Run 'consentd cluster status' to find the divergent replicas. Merge the data of each with 'consentd cluster
            merge --data-dir DIR', remove it, and then start it empty: see docs/repair.md#replica-divergence.

      - alert: ConsentdDiskFull
        expr: consentd_storage_full == 1 or consentd_disk_free_bytes < 2^30
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }}: the disk is nearly full, and writes will fail"
          runbook: >-
            Enlarge the disk, or delete unrelated files. With less than 256 MiB free on the leader or on most voters,
            the cluster accepts only opt-outs and other blocking events. With less than 64 MiB free on the leader, it
            accepts no writes.

      - alert: ConsentdSlowApply
        expr: consentd_apply_longest_seconds > 1
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} took {{ $value | humanizeDuration }} to apply one entry, which delayed opt-outs"
          runbook: >-
            While an entry takes longer than the staleness bound, checks fail with STALE. Check the replica's disk and
            CPU, and look for an id with a very long history in 'consentd cluster status'.

      - alert: ConsentdMemoryTooSmallForRestore
        expr: consentd_memory_too_small_for_restore == 1
        for: 15m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the records no longer fit in memory twice, so a restore may be rejected"
          runbook: >-
            Raise the memory limit of all replicas in a rolling restart, because they all hold the same records
            (consentd_records_bytes). 'consentd cluster status' shows the sizes.

      - alert: ConsentdMemoryLow
        expr: consentd_memory_free_bytes < 1.5 * consentd_memory_reserve_bytes
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of memory left, and the cluster will soon reject consents"
          runbook: >-
            Raise the memory limit of all replicas, or stop other processes on this machine. Postpone large imports.
            Erasures don't free memory.

      - alert: ConsentdMemoryRejectsWrites
        expr: max by (job) (consentd_memory_full) == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.job }} accepts only opt-outs and other blocking events, because a replica's memory is nearly full"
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
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of sidecars use over 90% of their memory, and may be killed"
          runbook: >-
            Increase the memory of the sidecars, or lower --cache-size.

      # Failed opt-outs in the last five minutes. The first value of a series is included in the same way as for checks.
      # The third part keeps that value for the whole window if a restart removes the series.
      - record: job:consentd_opt_outs_failed:increase5m
        expr: >-
          sum by (job, reason) (
            consentd_opt_outs_failed_total and on (job, instance) (time() - process_start_time_seconds < 5 * 60)
            or consentd_opt_outs_failed_total and (
              count_over_time(consentd_opt_outs_failed_total[5m])
              < on (job, instance) group_left () sum by (job, instance) (count_over_time(consentd_build_info[5m]))
            )
            or max_over_time(consentd_opt_outs_failed_total[5m]) and on (job, instance) consentd_build_info offset 5m
            unless consentd_opt_outs_failed_total offset 5m
            or increase(consentd_opt_outs_failed_total[5m])
          )

      # Clients retry through a leader failover or a restart, so only lasting failures warn. The second part adds the
      # opt-outs that fail at sidecars or time out, once per job. The third covers an application with few opt-outs,
      # whose errors recur in four periods of five minutes.
      - alert: ConsentdWritesRefused
        expr: >-
          sum by (job, instance, reason) (increase(consentd_writes_refused_total{reason=~"STORAGE_FULL|NO_LEADER|NOT_WRITTEN|OUTCOME_UNKNOWN|OVERLOADED|REQUEST_ID_EXPIRED|REQUEST_ID_FUTURE|UPGRADE_REPLICAS|INTERNAL|UNAUTHENTICATED|PERMISSION_DENIED"}[5m]))
          > 0
          or on (job, reason)
          job:consentd_opt_outs_failed:increase5m{reason=~"STORAGE_FULL|NO_LEADER|NOT_WRITTEN|OUTCOME_UNKNOWN|OVERLOADED|INTERNAL|NOT_READY|STALE|RESTORING|DEADLINE_EXCEEDED|CANCELLED"}
          > 0 and job:consentd_opt_outs_failed:increase5m offset 2m > 0
          or on (job, reason)
          count_over_time((job:consentd_opt_outs_failed:increase5m{reason=~"INTERNAL|DEADLINE_EXCEEDED|CANCELLED"} > 0)[3h:5m]) >= 4
        for: 5m
        labels: {severity: warn}
        annotations:
          summary: "{{ or $labels.instance $labels.job }}: writes are failing with {{ $labels.reason }}, possibly including opt-outs"
          runbook: >-
            Look up the reason in docs/errors.md, and make sure that applications retry these writes. To find the
            senders, search this job's logs for "opt-out failed", and the logs of the replicas for "refused a call".

      # No retry corrects these errors, so a single one warns, and stays visible for an hour.
      - alert: ConsentdOptOutsRejected
        expr: >-
          max_over_time(job:consentd_opt_outs_failed:increase5m{reason=~"UNAUTHENTICATED|PERMISSION_DENIED|FOREIGN_SITE|INVALID_ARGUMENT|NOT_JSON|WRONG_METHOD|MESSAGE_TOO_LARGE|DEADLINE_TOO_SHORT|REQUEST_ID_EXPIRED|REQUEST_ID_FUTURE|REQUEST_ID_REUSED|UNKNOWN_TENANT|UNKNOWN_PERMISSION|FUTURE_TIME|HISTORY_TOO_LONG|TOO_MANY_LINKS|TOO_MANY_NAMES|EPOCH_CHANGED|IMPORT_UNDONE|UNKNOWN_IMPORT|UNIMPLEMENTED|UPGRADE_REPLICAS|OTHER"}[1h])
          > 0
        labels: {severity: warn}
        annotations: &rejected-opt-outs
          summary: "{{ $labels.job }}: opt-outs were rejected with {{ $labels.reason }}, so those people may still be allowed"
          runbook: >-
            To find the sender, query consentd_opt_outs_failed_total{reason="{{ $labels.reason }}"} > 0, and search the
            logs of those instances for "opt-out failed". The line has the caller and its address, which may be a
            sidecar's. {{ if match "UNAUTHENTICATED|PERMISSION_DENIED" $labels.reason -}}
            Its token is missing, unknown or expired, or lacks the role or tenant. A write through a sidecar needs the
            application's own token, even if checks don't. Fix the credentials or the callers file.
            {{- else -}}
            Look up the reason in docs/errors.md. The error that the sender received has the details.
            {{- end }} Unless the sender has already retried these opt-outs, have it send them again with their
            original times.

      # An application with wrong credentials loses all its opt-outs, however few it sends. One request or burst stays in
      # the recorded series for four or five minutes, so 12 minutes take three of them, or a lasting failure.
      - alert: ConsentdOptOutsRejected
        expr: >-
          max_over_time(job:consentd_opt_outs_failed:increase5m{reason=~"UNAUTHENTICATED|PERMISSION_DENIED"}[30m]) > 0
          and on (job) count_over_time(
            (sum by (job) (job:consentd_opt_outs_failed:increase5m{reason=~"UNAUTHENTICATED|PERMISSION_DENIED"}) > 0)[1h:1m]
          ) >= 12
        labels: {severity: page}
        annotations: *rejected-opt-outs

      - alert: ConsentdOptOutsUncovered
        expr: max_over_time(job:consentd_opt_outs_failed:increase5m{reason="UNCOVERED"}[1h]) > 0
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: opt-outs had an unknown name or a placeholder id, so those people may still be allowed"
          runbook: >-
            To find the sender, query consentd_opt_outs_failed_total{reason="UNCOVERED"} > 0, and search the logs of
            those instances for "opt-out failed". The line has the caller, its address, and the kind of name that is
            unknown. The sender's response has the name itself, and 'consentd tenant list' shows tenants without a
            policy. Correct a misspelled name, and send those opt-outs again. If the name is right, first rule out lost
            data with "Lost data" in deploy/monitoring/README.md. Then add the name to the policy, and the recorded
            opt-outs apply. For a signal, add 'gpc: objection' to the policy. An unknown id is a placeholder such as
            'undefined', so fix the sender's unset variable.

      # Destructive changes in the last hour. increase() misses those before the first scrape of a process, so the full
      # value is used if the process is younger than the window, unless the increase across its restart is larger.
      - record: job_cause:consentd_destructive_changes:increase1h
        expr: >-
          sum by (job, cause) (
            increase(consentd_destructive_changes_total[1h]) > consentd_destructive_changes_total
            or consentd_destructive_changes_total and on (job, instance) (time() - process_start_time_seconds < 60 * 60)
            or increase(consentd_destructive_changes_total[1h])
          )

      # The thresholds are events per hour. Set them to about twice the count of your busiest ordinary hour.
      - alert: ConsentdBulkChange
        expr: >-
          job_cause:consentd_destructive_changes:increase1h{cause="erasure"} > 500
          or job_cause:consentd_destructive_changes:increase1h{cause="revocation"} > 100
          or job_cause:consentd_destructive_changes:increase1h{cause=~"tenant_removal|import_undo|drop_denials"} > 0
        labels: {severity: warn}
        annotations:
          summary: >-
            {{ $labels.job }}: {{ if eq $labels.cause "erasure" }}about {{ $value | printf "%.0f" }} ids were erased
            {{- else if eq $labels.cause "revocation" }}about {{ $value | printf "%.0f" }} events may have lifted opt-outs
            {{- else if eq $labels.cause "tenant_removal" }}a tenant was removed or purged
            {{- else if eq $labels.cause "drop_denials" }}a restore discarded the opt-outs since its backup
            {{- else }}an import was undone{{ end }} in the last hour
          runbook: >-
            To find the caller and the tenant, search the logs of all replicas for "destructive changes". If the change
            was intended, do nothing. Otherwise, stop the job that makes it, and save a copy of the last backup from
            before it. Don't remove a token that also sends opt-outs. {{ if eq $labels.cause "erasure" -}}
            The erased people are denied, and consentd keeps their opt-outs. A restore doesn't undo an erasure. Never
            use --drop-denials for that, because it discards all newer opt-outs.
            {{- else if eq $labels.cause "revocation" -}}
            People who opted out may be allowed, so pause the tenant's campaigns until you have retracted the events.
            {{- else if eq $labels.cause "tenant_removal" -}}
            A removal erases everyone, but keeps their opt-outs. A purge deletes the opt-outs too, so keep the tenant's
            applications stopped until you have restored a backup and replayed the newer opt-outs. Don't apply its policy.
            {{- else if eq $labels.cause "drop_denials" -}}
            People who opted out since that backup may be allowed, so pause all campaigns. Restore the newest backup from
            before that restore with --replace alone, and replay the writes since then, opt-outs first.
            {{- else -}}
            The import's opt-outs no longer apply, so pause the tenant's campaigns. Import the file again only if that
            import was correct.
            {{- end }} For the repair, follow "Bulk changes" in deploy/monitoring/reference.md.

      # Memory warnings have their own alerts.
      - alert: ConsentdWarning
        expr: consentd_warning{about!~"memory is .*"} == 1
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} has a warning about {{ $labels.about }}"
          runbook: >-
            Run 'consentd cluster status' for the full warning and the fix. A warning about a pseudonym's events names
            an application that keeps writing events for the same id. That warning clears within a day after the
            application stops.

      - alert: ConsentdClockOff
        expr: abs(consentd_clock_offset_seconds) > 1
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the clock is off by {{ $value }} seconds, so consents may start or expire at the wrong time"
          runbook: >-
            Correct this machine's clock, and check its time synchronization, for example with 'chronyc tracking'. No
            restart is needed.

      # A short-lived certificate alerts only in the last quarter of its lifetime. cert-manager renews it with a third left.
      - alert: ConsentdCertificateEnds
        expr: >-
          consentd_peer_certificate_expiry_timestamp_seconds - time() < 7 * 86400
          unless consentd_peer_certificate_expiry_timestamp_seconds - time() > consentd_peer_certificate_lifetime_seconds / 4
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the peer certificate {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}; without a valid one, the replica is cut off"
          runbook: >-
            Replace the --peer-tls-cert and --peer-tls-key files. No restart is needed.

      - alert: ConsentdServerCertificateEnds
        expr: >-
          consentd_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
          unless consentd_tls_certificate_expiry_timestamp_seconds - time() > consentd_tls_certificate_lifetime_seconds / 4
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the server certificate {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}; without a valid one, all calls fail"
          runbook: >-
            Replace the --tls-cert and --tls-key files. No restart is needed. If you have already replaced them, the log
            says why they couldn't be loaded.

      - alert: ConsentdSidecarCertificateEnds
        expr: >-
          consentd_upstream_certificate_expiry_timestamp_seconds - time() < 7 * 86400
          unless consentd_upstream_certificate_expiry_timestamp_seconds - time() > consentd_upstream_certificate_lifetime_seconds / 4
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the sidecar's client certificate {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}; without a valid one, its checks fail with STALE"
          runbook: >-
            Replace the --upstream-tls-cert and --upstream-tls-key files. No restart is needed.

      - alert: ConsentdCallerExpires
        expr: min by (job, caller) (consentd_caller_expiry_timestamp_seconds) - time() < 7 * 86400
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.job }}: the caller {{ $labels.caller }} {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}; calls from expired callers are rejected"
          runbook: >-
            Set a later 'expires' in the callers file, or remove the caller with 'consentd caller remove'. If a
            sidecar's caller expires, all checks on its machine fail.

      - alert: ConsentdCallersFileUnusable
        expr: consentd_callers_file_current == 0
        for: 2m
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }}: the callers file is invalid, so callers that you removed still have access"
          runbook: >-
            Fix the file. This instance's log shows the line and the error. No restart is needed.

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
            With --backup-to, run 'consentd cluster status' for the error and the fix. Otherwise run 'consentd cluster
            backup FILE', and check your backup job. Offline backups (--data-dir) aren't tracked. If your job runs less
            than once a day, set the threshold in this rule to twice its interval.

      - alert: ConsentdNearCacheResets
        expr: increase(consentd_watch_resets_total[15m]) > 3
        labels: {severity: warn}
        annotations:
          summary: "{{ $labels.instance }} keeps resetting its cache, so checks are slow"
          runbook: >-
            The sidecar keeps losing its change stream, or can't keep up with it. Check its log, the CPU usage of its
            machine, and the network to the replicas.
