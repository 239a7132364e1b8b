# Each alert has a test in which it fires, and one in which it doesn't. Run "promtool test rules alerts_test.yml".
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  # One bad scrape, whose value lasts a minute, triggers no alert.
  - interval: 1m
    input_series:
      - {series: 'up{job="consentd",instance="n1"}', values: '1x20 0 1x20'}
      - {series: 'consentd_raft_leader{job="consentd",instance="n1"}', values: '1x20 0 1x20'}
      - {series: 'consentd_failures_tolerated{job="consentd",instance="n1"}', values: '1x20 0 1x20'}
      - {series: 'consentd_voters{job="consentd",instance="n1"}', values: '3x41'}
      - {series: 'consentd_members{job="consentd",instance="n1"}', values: '1x20 3 1x20'}
      - {series: 'consentd_fresh{job="consentd",instance="n1"}', values: '1x20 0 1x20'}
      - {series: 'consentd_raft_commit_index{job="consentd",instance="n1"}', values: '9x20 99999 9x20'}
      - {series: 'consentd_applied_index{job="consentd",instance="n1"}', values: '9x41'}
      - {series: 'consentd_storage_full{job="consentd",instance="n1"}', values: '0x20 1 0x20'}
      - {series: 'process_resident_memory_bytes{job="consentd",instance="n1"}', values: '1x20 99 1x20'}
      - {series: 'consentd_memory_limit_bytes{job="consentd",instance="n1"}', values: '100x41'}
      - {series: 'consentd_memory_free_bytes{job="consentd",instance="n1"}', values: '99x20 1 99x20'}
      - {series: 'consentd_memory_reserve_bytes{job="consentd",instance="n1"}', values: '20x41'}
      - {series: 'consentd_memory_too_small_for_restore{job="consentd",instance="n1"}', values: '0x20 1 0x20'}
      - {series: 'consentd_memory_full{job="consentd",instance="n1"}', values: '0x20 1 0x20'}
      - {series: 'consentd_writes_refused_total{job="consentd",instance="n1",reason="NO_LEADER"}', values: '0x20 9x20'}
      - {series: 'consentd_clock_offset_seconds{job="consentd",instance="n1"}', values: '0x20 9 0x20'}
      - {series: 'consentd_callers_file_current{job="consentd",instance="n1"}', values: '1x20 0 1x20'}
      # for a minute, all writes wait for a slow disk
      - {series: 'grpc_server_handling_seconds_bucket{job="consentd",instance="n1",grpc_method="WriteEvents",le="0.1"}', values: '0+60x20 1200+60x20'}
      - {series: 'grpc_server_handling_seconds_bucket{job="consentd",instance="n1",grpc_method="WriteEvents",le="1"}', values: '0+60x20 1800+60x20'}
      - {series: 'grpc_server_handling_seconds_bucket{job="consentd",instance="n1",grpc_method="WriteEvents",le="+Inf"}', values: '0+60x20 1800+60x20'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="consentd",instance="n1",le="0.1"}', values: '0+60x20 1200+60x20'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="consentd",instance="n1",le="1"}', values: '0+60x20 1800+60x20'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="consentd",instance="n1",le="+Inf"}', values: '0+60x20 1800+60x20'}
    promql_expr_test:
      - {eval_time: 40m, expr: 'count_over_time(ALERTS{alertstate="firing"}[40m])', exp_samples: []}
  # All replicas crash, and their own series disappear.
  - interval: 30s
    input_series:
      - {series: 'up{job="consentd",instance="n1"}', values: '1x5 0x20'}
      - {series: 'up{job="consentd",instance="n2"}', values: '1x5 0x20'}
      - {series: 'consentd_raft_leader{job="consentd",instance="n1"}', values: '1x5 stale'}
      - {series: 'consentd_raft_leader{job="consentd",instance="n2"}', values: '0x5 stale'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdDown", alertstate="firing"}'
        exp_samples:
          - {labels: 'ALERTS{alertname="ConsentdDown", alertstate="firing", instance="n1", job="consentd", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="ConsentdDown", alertstate="firing", instance="n2", job="consentd", severity="page"}', value: 1}
  # One of two sidecars dies.
  - interval: 30s
    input_series:
      - {series: 'up{job="consentd-sidecars",instance="a"}', values: '1x25'}
      - {series: 'up{job="consentd-sidecars",instance="b"}', values: '1x5 0x20'}
      - {series: 'consentd_fresh{job="consentd-sidecars",instance="b"}', values: '1x5 stale'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdDown", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdDown", alertstate="firing", job="consentd-sidecars", role="sidecar", severity="page"}', value: 1}]
  # A replica restarts, and something else is down.
  - interval: 30s
    input_series:
      - {series: 'up{job="consentd",instance="n1"}', values: '1x5 0 1x20'}
      - {series: 'up{job="shop",instance="app"}', values: '0x25'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdDown", alertstate="firing"}'
        exp_samples: []
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdNotScraped", alertstate="firing"}'
        exp_samples: []
  # Prometheus never had a target.
  - interval: 30s
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdNotScraped", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdNotScraped", alertstate="firing", severity="page"}', value: 1}]
  # All series disappear, including "up".
  - interval: 30s
    input_series:
      - {series: 'up{job="consentd",instance="n1"}', values: '1x5 stale'}
      - {series: 'consentd_raft_leader{job="consentd",instance="n1"}', values: '1x5 stale'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'count(ALERTS{alertname="ConsentdNotScraped", alertstate="firing"}) > bool 0'
        exp_samples: [{labels: '{}', value: 1}]
  # The series of one job disappear, while another job continues.
  - interval: 30s
    input_series:
      - {series: 'up{job="consentd-eu",instance="n1"}', values: '1x5 stale'}
      - {series: 'up{job="consentd-us",instance="n1"}', values: '1x40'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdNotScraped", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdNotScraped", alertstate="firing", job="consentd-eu", severity="page"}', value: 1}]
  # The only pod with a sidecar belongs to a CronJob, and exits.
  - interval: 1m
    input_series:
      - {series: 'up{job="privacy/consentd-sidecar",instance="a"}', values: '1x2 stale'}
      - {series: 'up{job="privacy/consentd",instance="n1"}', values: '1x10'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdNotScraped", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdNotScraped", alertstate="firing", job="privacy/consentd-sidecar", role="sidecar", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_raft_leader{job="shop",instance="n1"}', values: '0x20'}
      - {series: 'consentd_raft_leader{job="shop",instance="n2"}', values: '0x20'}
    promql_expr_test:
      - eval_time: 2m
        expr: 'ALERTS{alertname="ConsentdNoLeader", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdNoLeader", alertstate="firing", job="shop", replica_job="shop", severity="page"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_raft_leader{job="shop",instance="n1"}', values: '0x20'}
      - {series: 'consentd_raft_leader{job="shop",instance="n2"}', values: '1x20'}
    promql_expr_test:
      - eval_time: 2m
        expr: 'ALERTS{alertname="ConsentdNoLeader", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_failures_tolerated{job="shop",instance="n1"}', values: '-1x20'}
      - {series: 'consentd_failures_tolerated{job="shop",instance="n2"}', values: '0x20'}
      - {series: 'consentd_voters{job="shop",instance="n1"}', values: '3x20'}
      - {series: 'consentd_voters{job="shop",instance="n2"}', values: '3x20'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdNoVoterMayFail", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdNoVoterMayFail", alertstate="firing", job="shop", severity="page"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_failures_tolerated{job="shop",instance="alone"}', values: '0x20'}
      - {series: 'consentd_voters{job="shop",instance="alone"}', values: '1x20'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdNoVoterMayFail", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_members{job="shop",instance="n1"}', values: '3x20'}
      - {series: 'consentd_members{job="shop",instance="n2"}', values: '3x20'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdMemberNotScraped", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdMemberNotScraped", alertstate="firing", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_members{job="shop",instance="n1"}', values: '2x20'}
      - {series: 'consentd_members{job="shop",instance="n2"}', values: '2x20'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdMemberNotScraped", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_fresh{job="shop",instance="n1"}', values: '1 1 0x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdStale", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdStale", alertstate="firing", instance="n1", job="shop", replica_job="shop", severity="page"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_fresh{job="shop",instance="n1"}', values: '1x5 0 1x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdStale", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_raft_commit_index{job="shop",instance="n1"}', values: '50000x50'}
      - {series: 'consentd_applied_index{job="shop",instance="n1"}', values: '50000x50'}
      - {series: 'consentd_applied_index{job="shop",instance="n2"}', values: '100x50'}
    promql_expr_test:
      - eval_time: 20m
        expr: 'ALERTS{alertname="ConsentdReplicaTrails", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdReplicaTrails", alertstate="firing", instance="n2", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_raft_commit_index{job="shop",instance="n1"}', values: '50000x50'}
      - {series: 'consentd_applied_index{job="shop",instance="n1"}', values: '50000x50'}
      - {series: 'consentd_applied_index{job="shop",instance="n2"}', values: '49990x50'}
    promql_expr_test:
      - eval_time: 20m
        expr: 'ALERTS{alertname="ConsentdReplicaTrails", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_raft_term{job="shop",instance="n1"}', values: '2+1x30'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdLeaderFlaps", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdLeaderFlaps", alertstate="firing", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_raft_term{job="shop",instance="n1"}', values: '2x10 3x20'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdLeaderFlaps", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="0.1"}', values: '0x50'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="0.5"}', values: '0+9x50'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="+Inf"}', values: '0+9x50'}
    promql_expr_test:
      - eval_time: 20m
        expr: 'ALERTS{alertname="ConsentdSlowDisk", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdSlowDisk", alertstate="firing", instance="n1", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="0.1"}', values: '0+9x50'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="0.5"}', values: '0+9x50'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="+Inf"}', values: '0+9x50'}
    promql_expr_test:
      - eval_time: 20m
        expr: 'ALERTS{alertname="ConsentdSlowDisk", alertstate="firing"}'
        exp_samples: []
  # Writes take 1 to 2.5 seconds. The disk of n1 is slow, and the disk of n2 isn't.
  - interval: 15s
    input_series:
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="0.1"}', values: '0x50'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="5"}', values: '0+9x50'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="+Inf"}', values: '0+9x50'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n2",le="0.1"}', values: '0+9x50'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n2",le="+Inf"}', values: '0+9x50'}
      - {series: 'grpc_server_handling_seconds_bucket{job="shop",instance="n1",grpc_method="WriteEvents",le="1"}', values: '0x50'}
      - {series: 'grpc_server_handling_seconds_bucket{job="shop",instance="n1",grpc_method="WriteEvents",le="5"}', values: '0+9x50'}
      - {series: 'grpc_server_handling_seconds_bucket{job="shop",instance="n1",grpc_method="WriteEvents",le="+Inf"}', values: '0+9x50'}
    promql_expr_test:
      - eval_time: 4m
        expr: 'ALERTS{alertname="ConsentdSlowDisk", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdSlowDisk", alertstate="firing", job="shop", severity="page"}', value: 1}]
  # Writes are slow for another reason than the disk.
  - interval: 15s
    input_series:
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="0.1"}', values: '0+9x50'}
      - {series: 'consentd_raft_log_sync_seconds_bucket{job="shop",instance="n1",le="+Inf"}', values: '0+9x50'}
      - {series: 'grpc_server_handling_seconds_bucket{job="shop",instance="n1",grpc_method="WriteEvents",le="1"}', values: '0x50'}
      - {series: 'grpc_server_handling_seconds_bucket{job="shop",instance="n1",grpc_method="WriteEvents",le="5"}', values: '0+9x50'}
      - {series: 'grpc_server_handling_seconds_bucket{job="shop",instance="n1",grpc_method="WriteEvents",le="+Inf"}', values: '0+9x50'}
    promql_expr_test:
      - eval_time: 4m
        expr: 'ALERTS{alertname="ConsentdSlowDisk", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_state_differences_total{job="shop",instance="n1"}', values: '0x4 1x20'}
      - {series: 'consentd_state_differences_total{job="shop",instance="n2"}', values: '0x24'}
    promql_expr_test:
      - eval_time: 1m
        expr: 'ALERTS{alertname="ConsentdRecordsDiffer", alertstate="firing"}'
        exp_samples: []
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdRecordsDiffer", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdRecordsDiffer", alertstate="firing", instance="n1", job="shop", severity="page"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_storage_full{job="shop",instance="n1"}', values: '0x20'}
      - {series: 'consentd_disk_free_bytes{job="shop",instance="n1"}', values: '500000000x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdDiskFull", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdDiskFull", alertstate="firing", instance="n1", job="shop", severity="page"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_storage_full{job="shop",instance="n1"}', values: '0x20'}
      - {series: 'consentd_disk_free_bytes{job="shop",instance="n1"}', values: '5000000000x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdDiskFull", alertstate="firing"}'
        exp_samples: []
  # The records just fit twice.
  - interval: 30s
    input_series:
      - {series: 'consentd_memory_limit_bytes{job="shop",instance="n1"}', values: '1000x40'}
      - {series: 'consentd_memory_reserve_bytes{job="shop",instance="n1"}', values: '200x40'}
      - {series: 'consentd_memory_free_bytes{job="shop",instance="n1"}', values: '500x40'}
      - {series: 'consentd_memory_too_small_for_restore{job="shop",instance="n1"}', values: '0x40'}
      - {series: 'consentd_memory_full{job="shop",instance="n1"}', values: '0x40'}
    promql_expr_test:
      - eval_time: 18m
        expr: 'ALERTS{alertname="ConsentdMemoryTooSmallForRestore", alertstate="firing"}'
        exp_samples: []
  # The records don't fit twice, but usage is well below the limit.
  - interval: 30s
    input_series:
      - {series: 'consentd_memory_limit_bytes{job="shop",instance="n1"}', values: '1000x40'}
      - {series: 'consentd_memory_reserve_bytes{job="shop",instance="n1"}', values: '200x40'}
      - {series: 'consentd_memory_free_bytes{job="shop",instance="n1"}', values: '300x40'}
      - {series: 'consentd_memory_too_small_for_restore{job="shop",instance="n1"}', values: '1x40'}
      - {series: 'consentd_memory_full{job="shop",instance="n1"}', values: '0x40'}
    promql_expr_test:
      - eval_time: 18m
        expr: 'ALERTS{alertname="ConsentdMemoryTooSmallForRestore", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdMemoryTooSmallForRestore", alertstate="firing", instance="n1", job="shop", severity="warn"}', value: 1}]
      - eval_time: 18m
        expr: 'ALERTS{alertname="ConsentdMemoryLow", alertstate="firing"}'
        exp_samples: []
      - eval_time: 18m
        expr: 'ALERTS{alertname="ConsentdMemoryRejectsWrites", alertstate="firing"}'
        exp_samples: []
  # Only the reserve is left.
  - interval: 30s
    input_series:
      - {series: 'consentd_memory_limit_bytes{job="shop",instance="n1"}', values: '1000x40'}
      - {series: 'consentd_memory_reserve_bytes{job="shop",instance="n1"}', values: '200x40'}
      - {series: 'consentd_memory_free_bytes{job="shop",instance="n1"}', values: '200x40'}
      - {series: 'consentd_memory_too_small_for_restore{job="shop",instance="n1"}', values: '1x40'}
      - {series: 'consentd_memory_full{job="shop",instance="n1"}', values: '1x40'}
      - {series: 'consentd_warning{job="shop",instance="n1",about="memory is running low"}', values: '1x40'}
    promql_expr_test:
      - eval_time: 18m
        expr: 'ALERTS{alertname="ConsentdMemoryLow", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdMemoryLow", alertstate="firing", instance="n1", job="shop", severity="warn"}', value: 1}]
      - eval_time: 18m
        expr: 'ALERTS{alertname="ConsentdMemoryRejectsWrites", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdMemoryRejectsWrites", alertstate="firing", job="shop", severity="page"}', value: 1}]
      - eval_time: 18m
        expr: 'ALERTS{alertname="ConsentdWarning", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'process_resident_memory_bytes{job="shop",instance="n1"}', values: '950x40'}
      - {series: 'consentd_memory_limit_bytes{job="shop",instance="n1"}', values: '1000x40'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdMemoryFull", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdMemoryFull", alertstate="firing", instance="n1", job="shop", severity="page"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'process_resident_memory_bytes{job="shop",instance="n1"}', values: '850x40'}
      - {series: 'consentd_memory_limit_bytes{job="shop",instance="n1"}', values: '1000x40'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdMemoryFull", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_writes_refused_total{job="shop",instance="n1",reason="STORAGE_FULL"}', values: '0+2x40'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing", instance="n1", job="shop", reason="STORAGE_FULL", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_writes_refused_total{job="shop",instance="n1",reason="STORAGE_FULL"}', values: '7x40'}
      - {series: 'consentd_writes_refused_total{job="shop",instance="n1",reason="INVALID_ARGUMENT"}', values: '0+2x40'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_warning{job="shop",instance="n1",about="events"}', values: '1x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdWarning", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdWarning", alertstate="firing", about="events", instance="n1", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_warning{job="shop",instance="n1",about="backup"}', values: '1 1 stale'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdWarning", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_clock_offset_seconds{job="shop",instance="n1"}', values: '-7x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdClockOff", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdClockOff", alertstate="firing", instance="n1", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_clock_offset_seconds{job="shop",instance="n1"}', values: '0.02x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdClockOff", alertstate="firing"}'
        exp_samples: []
  # Certificates that are valid for a day, before and after their renewal is overdue.
  - interval: 1m
    input_series:
      - {series: 'consentd_peer_certificate_expiry_timestamp_seconds{job="shop",instance="n1"}', values: '22200x20'}
      - {series: 'consentd_peer_certificate_lifetime_seconds{job="shop",instance="n1"}', values: '86400x20'}
      - {series: 'consentd_tls_certificate_expiry_timestamp_seconds{job="shop",instance="n1"}', values: '22200x20'}
      - {series: 'consentd_tls_certificate_lifetime_seconds{job="shop",instance="n1"}', values: '86400x20'}
      - {series: 'consentd_upstream_certificate_expiry_timestamp_seconds{job="shop",instance="n1"}', values: '22200x20'}
      - {series: 'consentd_upstream_certificate_lifetime_seconds{job="shop",instance="n1"}', values: '86400x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname=~".*CertificateEnds"}'
        exp_samples: []
      - eval_time: 15m
        expr: 'count(ALERTS{alertname=~".*CertificateEnds", alertstate="firing"})'
        exp_samples: [{labels: '{}', value: 3}]
  - interval: 30s
    input_series:
      - {series: 'consentd_peer_certificate_expiry_timestamp_seconds{job="shop",instance="n1"}', values: '86400x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdCertificateEnds", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdCertificateEnds", alertstate="firing", instance="n1", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_peer_certificate_expiry_timestamp_seconds{job="shop",instance="n1"}', values: '8640000x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdCertificateEnds", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_tls_certificate_expiry_timestamp_seconds{job="shop",instance="n1"}', values: '86400x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdServerCertificateEnds", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdServerCertificateEnds", alertstate="firing", instance="n1", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_tls_certificate_expiry_timestamp_seconds{job="shop",instance="n1"}', values: '8640000x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdServerCertificateEnds", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_upstream_certificate_expiry_timestamp_seconds{job="shop",instance="a"}', values: '86400x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdSidecarCertificateEnds", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdSidecarCertificateEnds", alertstate="firing", instance="a", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_upstream_certificate_expiry_timestamp_seconds{job="shop",instance="a"}', values: '8640000x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdSidecarCertificateEnds", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_caller_expiry_timestamp_seconds{job="shop",instance="n1",caller="web"}', values: '86400x20'}
      - {series: 'consentd_caller_expiry_timestamp_seconds{job="shop",instance="n2",caller="web"}', values: '86400x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdCallerExpires", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdCallerExpires", alertstate="firing", caller="web", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_caller_expiry_timestamp_seconds{job="shop",instance="n1",caller="web"}', values: '8640000x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdCallerExpires", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_callers_file_current{job="shop",instance="n1"}', values: '0x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdCallersFileUnusable", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdCallersFileUnusable", alertstate="firing", instance="n1", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_callers_file_current{job="shop",instance="n1"}', values: '0 0 1x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdCallersFileUnusable", alertstate="firing"}'
        exp_samples: []
  - interval: 30s
    input_series:
      - {series: 'consentd_watch_resets_total{job="shop",instance="app"}', values: '0+1x30'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdNearCacheResets", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdNearCacheResets", alertstate="firing", instance="app", job="shop", severity="warn"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_watch_resets_total{job="shop",instance="app"}', values: '1x30'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdNearCacheResets", alertstate="firing"}'
        exp_samples: []
  - interval: 1m
    input_series:
      - {series: 'consentd_last_backup_timestamp_seconds{job="shop",instance="n1"}', values: '-900000x200'}
      - {series: 'consentd_last_backup_timestamp_seconds{job="shop",instance="n2"}', values: '-200000x200'}
    promql_expr_test:
      - eval_time: 61m
        expr: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing", job="shop", severity="warn"}', value: 1}]
  # Backups run every six hours, and one cluster has missed two.
  - interval: 1m
    input_series:
      - {series: 'consentd_last_backup_timestamp_seconds{job="shop",instance="n1"}', values: '-44000x200'}
      - {series: 'consentd_backup_interval_seconds{job="shop",instance="n1"}', values: '21600x200'}
      - {series: 'consentd_last_backup_timestamp_seconds{job="crm",instance="n1"}', values: '-30000x200'}
      - {series: 'consentd_backup_interval_seconds{job="crm",instance="n1"}', values: '21600x200'}
      - {series: 'consentd_last_backup_timestamp_seconds{job="none",instance="n1"}', values: '-150000x200'}
      - {series: 'consentd_backup_interval_seconds{job="none",instance="n1"}', values: '0x200'}
    promql_expr_test:
      - eval_time: 61m
        expr: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing", job="shop", severity="warn"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'consentd_last_backup_timestamp_seconds{job="shop",instance="n1"}', values: '-900000x200'}
      - {series: 'consentd_last_backup_timestamp_seconds{job="shop",instance="n2"}', values: '1x200'}
    promql_expr_test:
      - eval_time: 61m
        expr: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing"}'
        exp_samples: []
  # One replica stops with the last copy of some writes, and another with a full disk. Both notify two others.
  - interval: 30s
    input_series:
      - {series: 'consentd_member_stopped{job="shop",instance="n2",member="n1"}', values: '0x5 1x20'}
      - {series: 'consentd_member_has_last_copy{job="shop",instance="n2",member="n1"}', values: '0x5 1x20'}
      - {series: 'consentd_member_stopped{job="shop",instance="n3",member="n1"}', values: '0x5 1x20'}
      - {series: 'consentd_member_has_last_copy{job="shop",instance="n3",member="n1"}', values: '0x5 1x20'}
      - {series: 'consentd_member_stopped{job="shop",instance="n2",member="n4"}', values: '0x5 1x20'}
      - {series: 'consentd_member_has_last_copy{job="shop",instance="n2",member="n4"}', values: '0x25'}
    promql_expr_test:
      - eval_time: 2m
        expr: 'ALERTS{alertname="ConsentdLastCopy", alertstate="firing"}'
        exp_samples: []
      - eval_time: 2m
        expr: 'ALERTS{alertname="ConsentdReplicaStopped", alertstate="firing"}'
        exp_samples: []
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdLastCopy", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdLastCopy", alertstate="firing", job="shop", member="n1", severity="page"}', value: 1}]
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdReplicaStopped", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdReplicaStopped", alertstate="firing", job="shop", member="n4", severity="page"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_apply_longest_seconds{job="shop",instance="n1"}', values: '3x10 0.05x10'}
      - {series: 'consentd_apply_longest_seconds{job="shop",instance="n2"}', values: '0.05x20'}
    promql_expr_test:
      - eval_time: 4m
        expr: 'ALERTS{alertname="ConsentdSlowApply", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdSlowApply", alertstate="firing", instance="n1", job="shop", severity="warn"}', value: 1}]
      - eval_time: 8m
        expr: 'ALERTS{alertname="ConsentdSlowApply", alertstate="firing"}'
        exp_samples: []
  # An outage after a healthy hour pages even during a large segment, and the alert resolves soon after the outage.
  - interval: 1m
    input_series:
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="answered"}', values: '0+6000x60 360000x4 366000+6000x45'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="failed",reason="STALE"}', values: '0x60 6000+6000x4 30000x45'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="segment",forwarded="false",outcome="answered"}', values: '0+10000000x110'}
    promql_expr_test:
      - eval_time: 60m
        expr: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing"}'
        exp_samples: []
      - eval_time: 64m
        expr: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing", call="check", job="shop", reason="STALE", replica_job="shop", severity="page"}', value: 1}]
      - eval_time: 71m
        expr: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing"}'
        exp_samples: []
  # A failover of seconds and a steady 0.2% of timeouts don't page. The timeouts use up the budget.
  - interval: 1m
    input_series:
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="answered"}', values: '0+6000x70'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="failed",reason="STALE"}', values: '0x40 300x29'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="failed",reason="DEADLINE_EXCEEDED"}', values: '0+12x70'}
    promql_expr_test:
      - eval_time: 69m
        expr: 'max_over_time(ALERTS{severity="page", job="shop"}[69m])'
        exp_samples: []
      - eval_time: 30m
        expr: 'ALERTS{alertname="ConsentdErrorBudgetBurns", alertstate="firing"}'
        exp_samples: []
      - eval_time: 69m
        expr: 'ALERTS{alertname="ConsentdErrorBudgetBurns", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdErrorBudgetBurns", alertstate="firing", call="check", job="shop", severity="warn"}', value: 1}]
  # 1% of failures is below the fast burn rate, and above the slow one.
  - interval: 1m
    input_series:
      - {series: 'consentd_checks_total{job="shop",instance="a",call="batch",forwarded="false",outcome="answered"}', values: '0+9900x10'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="batch",forwarded="false",outcome="failed",reason="OVERLOADED"}', values: '0+100x10'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing", call="batch", job="shop", reason="OVERLOADED", replica_job="shop", severity="page"}', value: 1}]
  # A single burst creates its series, which never increases. In the job "new", the burst precedes the first scrape of a process.
  # In the job "old", Prometheus begins to scrape a process whose failures are long past.
  - interval: 1m
    input_series:
      - {series: 'consentd_build_info{job="shop",instance="a"}', values: '1x20'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="answered"}', values: '0+60x20'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="failed",reason="INTERNAL"}', values: '_x10 50x9'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="batch",forwarded="false",outcome="rejected",reason="UNKNOWN_PERMISSION"}', values: '_x10 50x9'}
      - {series: 'process_start_time_seconds{job="new",instance="a"}', values: '_x10 590x9'}
      - {series: 'consentd_build_info{job="new",instance="a"}', values: '_x10 1x9'}
      - {series: 'consentd_checks_total{job="new",instance="a",call="check",forwarded="false",outcome="failed",reason="INTERNAL"}', values: '_x10 50x9'}
      - {series: 'process_start_time_seconds{job="old",instance="a"}', values: '_x10 -9000x9'}
      - {series: 'consentd_build_info{job="old",instance="a"}', values: '_x10 1x9'}
      - {series: 'consentd_checks_total{job="old",instance="a",call="check",forwarded="false",outcome="failed",reason="INTERNAL"}', values: '_x10 50x9'}
    promql_expr_test:
      - eval_time: 13m
        expr: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing", call="check", job="shop", reason="INTERNAL", replica_job="shop", severity="page"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing", call="check", job="new", reason="INTERNAL", replica_job="new", severity="page"}', value: 1}]
      - eval_time: 13m
        expr: 'ALERTS{alertname="ConsentdChecksRejected", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksRejected", alertstate="firing", call="batch", job="shop", reason="UNKNOWN_PERMISSION", severity="page"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdChecksRejected", alertstate="firing", call="batch", job="shop", reason="UNKNOWN_PERMISSION", severity="warn"}', value: 1}]
      - eval_time: 16m
        expr: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing"}'
        exp_samples: []
      - eval_time: 16m
        expr: 'ALERTS{alertname="ConsentdChecksRejected", alertstate="firing"}'
        exp_samples: []
  # Failed scrapes don't make old failures look new. Forwarded checks are reported by the sidecars. Three failures in an
  # idle job, a typo in a command, visitors without an id and an audience with invalid ids trigger no alert.
  - interval: 1m
    input_series:
      - {series: 'consentd_build_info{job="shop",instance="a"}', values: '1x8 stale _ 1x9'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="failed",reason="STALE"}', values: '500x8 stale _ 500x9'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="true",outcome="failed",reason="STALE"}', values: '0+600x20'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="true",outcome="rejected",reason="UNKNOWN_PERMISSION"}', values: '0+600x20'}
      - {series: 'consentd_checks_total{job="idle",instance="a",call="check",forwarded="false",outcome="failed",reason="NOT_READY"}', values: '0x5 3x14'}
      - {series: 'consentd_checks_total{job="idle",instance="a",call="check",forwarded="false",outcome="rejected",reason="UNKNOWN_PERMISSION"}', values: '0x5 1x14'}
      - {series: 'consentd_checks_total{job="web",instance="a",call="check",forwarded="false",outcome="rejected",reason="SUBJECT_MISSING"}', values: '0+600x20'}
      - {series: 'consentd_checks_total{job="web",instance="a",call="segment",forwarded="false",outcome="rejected",reason="INVALID_ARGUMENT"}', values: '0+600x20'}
    promql_expr_test:
      - eval_time: 20m
        expr: 'max_over_time(ALERTS{alertstate="firing", job!=""}[20m])'
        exp_samples: []
  # A small application with a misspelled permission warns. So does a rare check with a wrong token, once it recurs.
  - interval: 1m
    input_series:
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="answered"}', values: '0+600000x20'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="rejected",reason="UNKNOWN_PERMISSION"}', values: '0+60x20'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="rejected",reason="UNAUTHENTICATED"}', values: '0 0 1x12 2x5'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdChecksRejected", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksRejected", alertstate="firing", call="check", job="shop", reason="UNKNOWN_PERMISSION", severity="warn"}', value: 1}]
      - eval_time: 18m
        expr: 'ALERTS{alertname="ConsentdChecksRejected", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksRejected", alertstate="firing", call="check", job="shop", reason="UNKNOWN_PERMISSION", severity="warn"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdChecksRejected", alertstate="firing", call="check", job="shop", reason="UNAUTHENTICATED", severity="warn"}', value: 1}]
  # Bad ids: 2% raise nothing, and 50% only warn.
  - interval: 1m
    input_series:
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="answered"}', values: '0+4900x20'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="rejected",reason="INVALID_ARGUMENT"}', values: '0+100x20'}
      - {series: 'consentd_checks_total{job="web",instance="a",call="check",forwarded="false",outcome="answered"}', values: '0+100x20'}
      - {series: 'consentd_checks_total{job="web",instance="a",call="check",forwarded="false",outcome="rejected",reason="INVALID_ARGUMENT"}', values: '0+100x20'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdChecksInvalid", alertstate="firing"}'
        exp_samples: []
      - eval_time: 20m
        expr: 'ALERTS{alertname="ConsentdChecksInvalid", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksInvalid", alertstate="firing", call="check", job="web", reason="INVALID_ARGUMENT", severity="warn"}', value: 1}]
      - eval_time: 20m
        expr: 'max_over_time(ALERTS{severity="page", job!=""}[20m])'
        exp_samples: []
  # Slow checks: 40% from the 50th minute on in "far", a steady 2% in "busy", and 0.5% in "shop".
  - interval: 1m
    input_series:
      - {series: 'consentd_check_seconds_count{job="far",instance="a"}', values: '0+6000x70'}
      - {series: 'consentd_check_seconds_bucket{job="far",instance="a",le="0.01"}', values: '0+6000x50 303600+3600x19'}
      - {series: 'consentd_check_seconds_count{job="busy",instance="a"}', values: '0+6000x70'}
      - {series: 'consentd_check_seconds_bucket{job="busy",instance="a",le="0.01"}', values: '0+5880x70'}
      - {series: 'consentd_check_seconds_count{job="shop",instance="a"}', values: '0+6000x70'}
      - {series: 'consentd_check_seconds_bucket{job="shop",instance="a",le="0.01"}', values: '0+5970x70'}
    promql_expr_test:
      - eval_time: 50m
        expr: 'ALERTS{alertname="ConsentdChecksSlow", alertstate="firing"}'
        exp_samples: []
      - eval_time: 50m
        expr: 'ALERTS{alertname="ConsentdLatencyBudgetBurns", alertstate="firing"}'
        exp_samples: []
      - eval_time: 69m
        expr: 'ALERTS{alertname="ConsentdChecksSlow", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksSlow", alertstate="firing", job="far", severity="page"}', value: 1}]
      - eval_time: 69m
        expr: 'ALERTS{alertname="ConsentdLatencyBudgetBurns", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdLatencyBudgetBurns", alertstate="firing", job="busy", severity="warn"}', value: 1}]
  # Circuit breakers open, and only their probes arrive: slow ones in "far", and timeouts in "shop".
  - interval: 1m
    input_series:
      - {series: 'consentd_check_seconds_count{job="far",instance="a"}', values: '0+60000x5 300060+60x9'}
      - {series: 'consentd_check_seconds_bucket{job="far",instance="a",le="0.01"}', values: '0+60000x5 300000x9'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="answered"}', values: '0+60000x5 300000x9'}
      - {series: 'consentd_checks_total{job="shop",instance="a",call="check",forwarded="false",outcome="failed",reason="DEADLINE_EXCEEDED"}', values: '0x5 60+60x9'}
    promql_expr_test:
      - eval_time: 13m
        expr: 'ALERTS{alertname="ConsentdChecksSlow", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksSlow", alertstate="firing", job="far", severity="page"}', value: 1}]
      - eval_time: 13m
        expr: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing", call="check", job="shop", reason="DEADLINE_EXCEEDED", replica_job="shop", severity="page"}', value: 1}]
  # Of ten sidecars, one is down, one is stale, and one is short of memory. Only their metrics identify them.
  - interval: 1m
    input_series:
      - {series: 'up{job="consentd-apps",instance="s1"}', values: '1x1 0x18'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s1"}', values: '5x1 stale'}
      - {series: 'up{job="consentd-apps",instance="s2"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s2"}', values: '5x20'}
      - {series: 'consentd_fresh{job="consentd-apps",instance="s2"}', values: '1x1 0x18'}
      - {series: 'up{job="consentd-apps",instance="s3"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s3"}', values: '5x20'}
      - {series: 'process_resident_memory_bytes{job="consentd-apps",instance="s3"}', values: '95x20'}
      - {series: 'consentd_memory_limit_bytes{job="consentd-apps",instance="s3"}', values: '100x20'}
      - {series: 'up{job="consentd-apps",instance="s4"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s4"}', values: '5x20'}
      - {series: 'up{job="consentd-apps",instance="s5"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s5"}', values: '5x20'}
      - {series: 'up{job="consentd-apps",instance="s6"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s6"}', values: '5x20'}
      - {series: 'up{job="consentd-apps",instance="s7"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s7"}', values: '5x20'}
      - {series: 'up{job="consentd-apps",instance="s8"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s8"}', values: '5x20'}
      - {series: 'up{job="consentd-apps",instance="s9"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s9"}', values: '5x20'}
      - {series: 'up{job="consentd-apps",instance="s10"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s10"}', values: '5x20'}
    promql_expr_test:
      - eval_time: 5m
        expr: 'ALERTS{alertname="ConsentdSidecarUnhealthy", alertstate="firing"}'
        exp_samples: []
      - eval_time: 20m
        expr: 'max_over_time(ALERTS{severity="page"}[20m])'
        exp_samples: []
      - eval_time: 20m
        expr: 'ALERTS{alertname="ConsentdSidecarUnhealthy", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdSidecarUnhealthy", alertstate="firing", instance="s1", job="consentd-apps", problem="down", severity="warn"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdSidecarUnhealthy", alertstate="firing", instance="s2", job="consentd-apps", problem="stale", severity="warn"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdSidecarUnhealthy", alertstate="firing", instance="s3", job="consentd-apps", problem="memory", severity="warn"}', value: 1}]
  # Two of ten have each problem: one page for each, and no warning for each sidecar.
  - interval: 1m
    input_series:
      - {series: 'up{job="consentd-apps",instance="s1"}', values: '1x1 0x18'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s1"}', values: '5x1 stale'}
      - {series: 'up{job="consentd-apps",instance="s2"}', values: '1x1 0x18'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s2"}', values: '5x1 stale'}
      - {series: 'up{job="consentd-apps",instance="s3"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s3"}', values: '5x20'}
      - {series: 'consentd_fresh{job="consentd-apps",instance="s3"}', values: '1x1 0x18'}
      - {series: 'up{job="consentd-apps",instance="s4"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s4"}', values: '5x20'}
      - {series: 'consentd_fresh{job="consentd-apps",instance="s4"}', values: '1x1 0x18'}
      - {series: 'up{job="consentd-apps",instance="s5"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s5"}', values: '5x20'}
      - {series: 'process_resident_memory_bytes{job="consentd-apps",instance="s5"}', values: '95x20'}
      - {series: 'consentd_memory_limit_bytes{job="consentd-apps",instance="s5"}', values: '100x20'}
      - {series: 'up{job="consentd-apps",instance="s6"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s6"}', values: '5x20'}
      - {series: 'process_resident_memory_bytes{job="consentd-apps",instance="s6"}', values: '95x20'}
      - {series: 'consentd_memory_limit_bytes{job="consentd-apps",instance="s6"}', values: '100x20'}
      - {series: 'up{job="consentd-apps",instance="s7"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s7"}', values: '5x20'}
      - {series: 'up{job="consentd-apps",instance="s8"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s8"}', values: '5x20'}
      - {series: 'up{job="consentd-apps",instance="s9"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s9"}', values: '5x20'}
      - {series: 'up{job="consentd-apps",instance="s10"}', values: '1x20'}
      - {series: 'consentd_near_entries{job="consentd-apps",instance="s10"}', values: '5x20'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdDown", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdDown", alertstate="firing", job="consentd-apps", role="sidecar", severity="page"}', value: 1}]
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdStale", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdStale", alertstate="firing", job="consentd-apps", role="sidecar", replica_job="consentd-apps", severity="page"}', value: 1}]
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdMemoryFull", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdMemoryFull", alertstate="firing", job="consentd-apps", role="sidecar", severity="page"}', value: 1}]
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdSidecarUnhealthy", alertstate="firing"}'
        exp_samples: []
  # A fleet of one is stale.
  - interval: 1m
    input_series:
      - {series: 'consentd_near_entries{job="consentd-apps",instance="a"}', values: '5x5'}
      - {series: 'consentd_fresh{job="consentd-apps",instance="a"}', values: '1 0x4'}
    promql_expr_test:
      - eval_time: 3m
        expr: 'ALERTS{alertname="ConsentdStale", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdStale", alertstate="firing", job="consentd-apps", role="sidecar", replica_job="consentd-apps", severity="page"}', value: 1}]
  # A rollout: at each moment, another new pod is still starting.
  - interval: 1m
    input_series:
      - {series: 'up{job="consentd-sidecars",instance="s1"}', values: '0 1x9'}
      - {series: 'up{job="consentd-sidecars",instance="s2"}', values: '_ 0 1x9'}
      - {series: 'up{job="consentd-sidecars",instance="s3"}', values: '_ _ 0 1x9'}
      - {series: 'up{job="consentd-sidecars",instance="s4"}', values: '_ _ _ 0 1x9'}
      - {series: 'up{job="consentd-sidecars",instance="s5"}', values: '_ _ _ _ 0 1x9'}
      - {series: 'up{job="consentd-sidecars",instance="s6"}', values: '_ _ _ _ _ 0 1x9'}
    promql_expr_test:
      - eval_time: 6m
        expr: 'max_over_time(ALERTS{alertstate="firing"}[6m])'
        exp_samples: []
  # A cluster has never had a backup.
  - interval: 1m
    input_series:
      - {series: 'consentd_last_backup_timestamp_seconds{job="shop",instance="n1"}', values: '0x70'}
    alert_rule_test:
      - eval_time: 61m
        alertname: ConsentdBackupOld
        exp_alerts:
          - exp_labels: {job: shop, severity: warn}
            exp_annotations:
              summary: shop has no backup yet
              runbook: >-
                With --backup-to, run 'consentd cluster status' for the error and the fix. Otherwise run 'consentd
                cluster backup FILE', and check your backup job. Offline backups (--data-dir) aren't tracked. If your
                job runs less than once a day, set the threshold in this rule to twice its interval.

  - name: a replica comes back with another cluster
    interval: 1m
    input_series:
      - {series: 'consentd_upstream_cluster_mismatch{job="shop",instance="app-1"}', values: '0x4 1x5 0x5'}
      - {series: 'consentd_upstream_cluster_mismatch{job="shop",instance="app-2"}', values: '0x16'}
    promql_expr_test:
      - eval_time: 4m
        expr: 'ALERTS{alertname="ConsentdOtherCluster", alertstate="firing"}'
        exp_samples: []
      - eval_time: 7m
        expr: 'ALERTS{alertname="ConsentdOtherCluster", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdOtherCluster", alertstate="firing", job="shop", role="sidecar", severity="page"}', value: 1}]
      - eval_time: 13m
        expr: 'ALERTS{alertname="ConsentdOtherCluster", alertstate="firing"}'
        exp_samples: []
  # A replica restarts without its volume. TestAlertForDataThatWentBackwards has more cases.
  - interval: 1m
    input_series:
      - {series: 'consentd_cluster_info{job="shop",instance="n1",cluster_id="old"}', values: '1x2 stale'}
      - {series: 'consentd_cluster_info{job="shop",instance="n1",cluster_id="new"}', values: '_x3 1x3'}
      - {series: 'consentd_raft_leader{job="shop",instance="n1"}', values: '1x6'}
      - {series: 'consentd_raft_last_index{job="shop",instance="n1"}', values: '50x2 3x3'}
      - {series: 'consentd_applied_index{job="shop",instance="n1"}', values: '50x2 3x3'}
    promql_expr_test:
      - eval_time: 2m
        expr: 'ALERTS{alertname="ConsentdDataWentBackwards", alertstate="firing"}'
        exp_samples: []
      - eval_time: 6m
        expr: 'ALERTS{alertname="ConsentdDataWentBackwards", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdDataWentBackwards", alertstate="firing", cluster_id="new", job="shop", severity="page"}', value: 1}]
  # The quorum is lost for nine minutes. It isn't "at risk" meanwhile, and the warning outlasts the sidecar's page.
  - interval: 1m
    input_series:
      - {series: 'consentd_raft_leader{job="ns/consentd",instance="n1"}', values: '1 0x8 1x10'}
      - {series: 'consentd_failures_tolerated{job="ns/consentd",instance="n1"}', values: '1 -1x8 1x10'}
      - {series: 'consentd_voters{job="ns/consentd",instance="n1"}', values: '3x20'}
      - {series: 'consentd_checks_total{job="ns/consentd-sidecar",instance="a",call="check",forwarded="false",outcome="failed",reason="STALE"}', values: '0+60x11 660x9'}
    promql_expr_test:
      - eval_time: 9m
        expr: 'ALERTS{alertname="ConsentdQuorumWasLost", alertstate="firing"}'
        exp_samples: []
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdChecksFail", alertstate="firing", call="check", job="ns/consentd-sidecar", reason="STALE", replica_job="ns/consentd", severity="page"}', value: 1}]
      - eval_time: 16m
        expr: 'ALERTS{alertname="ConsentdQuorumWasLost", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdQuorumWasLost", alertstate="firing", job="ns/consentd", replica_job="ns/consentd", severity="warn"}', value: 1}]
      - {eval_time: 18m, expr: 'ALERTS{alertstate="firing", replica_job="ns/consentd"}', exp_samples: []}
      - {eval_time: 18m, expr: 'count_over_time(ALERTS{alertname="ConsentdNoVoterMayFail"}[18m])', exp_samples: []}
  # One opt-out with a wrong token creates its series. It warns for an hour, and pages nobody.
  - interval: 1m
    input_series:
      - {series: 'consentd_build_info{job="shop",instance="n1"}', values: '1x90'}
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="n1",reason="UNAUTHENTICATED"}', values: '_x10 1x80'}
    promql_expr_test:
      - eval_time: 11m
        expr: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing", job="shop", reason="UNAUTHENTICATED", severity="warn"}', value: 1}]
      - eval_time: 70m
        expr: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing", job="shop", reason="UNAUTHENTICATED", severity="warn"}', value: 1}]
      - eval_time: 80m
        expr: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing"}'
        exp_samples: []
      - {eval_time: 80m, expr: 'count_over_time(ALERTS{alertstate="firing", severity="page", job="shop"}[80m])', exp_samples: []}
  # An application keeps sending opt-outs with a wrong token.
  - interval: 1m
    input_series:
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="n1",reason="UNAUTHENTICATED"}', values: '0+1x20'}
      - {series: 'consentd_writes_refused_total{job="shop",instance="n1",reason="UNAUTHENTICATED"}', values: '0+1x20'}
    promql_expr_test:
      - eval_time: 20m
        expr: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing"}'
        exp_samples:
          - {labels: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing", job="shop", reason="UNAUTHENTICATED", severity="warn"}', value: 1}
          - {labels: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing", job="shop", reason="UNAUTHENTICATED", severity="page"}', value: 1}
      - eval_time: 20m
        expr: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing", instance="n1", job="shop", reason="UNAUTHENTICATED", severity="warn"}', value: 1}]
  # Misspelled and malformed opt-outs never page, however many there are.
  - interval: 1m
    input_series:
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="n1",reason="UNCOVERED"}', values: '0x10 0+999x30'}
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="n1",reason="INVALID_ARGUMENT"}', values: '0+999x40'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdOptOutsUncovered", alertstate="firing"}'
        exp_samples: []
      - eval_time: 40m
        expr: 'ALERTS{alertname="ConsentdOptOutsUncovered", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdOptOutsUncovered", alertstate="firing", job="shop", reason="UNCOVERED", severity="warn"}', value: 1}]
      - eval_time: 40m
        expr: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdOptOutsRejected", alertstate="firing", job="shop", reason="INVALID_ARGUMENT", severity="warn"}', value: 1}]
      - {eval_time: 40m, expr: 'count_over_time(ALERTS{alertstate="firing", severity="page", job="shop"}[80m])', exp_samples: []}
  # An opt-out is uncovered before the first scrape of a new process.
  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="shop",instance="n1"}', values: '0x10'}
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="n1",reason="UNCOVERED"}', values: '1x10'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdOptOutsUncovered", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdOptOutsUncovered", alertstate="firing", job="shop", reason="UNCOVERED", severity="warn"}', value: 1}]
  # Two sidecars keep failing to forward opt-outs, and raise one warning.
  - interval: 1m
    input_series:
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="s1",reason="NOT_WRITTEN"}', values: '0+1x15'}
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="s2",reason="NOT_WRITTEN"}', values: '0+1x15'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing", job="shop", reason="NOT_WRITTEN", severity="warn"}', value: 1}]
  # A replica counts the same failures twice, and raises one warning.
  - interval: 1m
    input_series:
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="n1",reason="NO_LEADER"}', values: '0+1x15'}
      - {series: 'consentd_writes_refused_total{job="shop",instance="n1",reason="NO_LEADER"}', values: '0+1x15'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing", instance="n1", job="shop", reason="NO_LEADER", severity="warn"}', value: 1}]
  # Opt-outs are retried during a leader failover that spans a scrape.
  - interval: 1m
    input_series:
      - {series: 'consentd_build_info{job="shop",instance="n1"}', values: '1x90'}
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="n1",reason="OUTCOME_UNKNOWN"}', values: '_x10 3 5x20'}
    promql_expr_test:
      - {eval_time: 30m, expr: 'count_over_time(ALERTS{alertstate="firing", job="shop"}[30m])', exp_samples: []}
  # An application has few opt-outs, and each one times out.
  - interval: 1m
    input_series:
      - {series: 'consentd_opt_outs_failed_total{job="shop",instance="n1",reason="DEADLINE_EXCEEDED"}', values: '0x12 1x14 2x14 3x14 4x14'}
    promql_expr_test:
      - eval_time: 70m
        expr: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdWritesRefused", alertstate="firing", job="shop", reason="DEADLINE_EXCEEDED", severity="warn"}', value: 1}]
  # One request erases 1,000 people, and the warning lasts an hour. Scrapes are offset from evaluations.
  - interval: 47s
    input_series:
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n1",cause="erasure"}', values: '0x12 1000x100'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n2",cause="erasure"}', values: '0x113'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n3",cause="erasure"}', values: '0x113'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: []
      - eval_time: 11m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="erasure", severity="warn"}', value: 1}]
      - eval_time: 68m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="erasure", severity="warn"}', value: 1}]
      - eval_time: 72m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: []
  # Each of the other causes raises its own warning.
  - interval: 1m
    input_series:
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n1",cause="revocation"}', values: '0x10 200x10'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n2",cause="tenant_removal"}', values: '0x10 1x10'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n3",cause="import_undo"}', values: '0x10 1x10'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n3",cause="drop_denials"}', values: '0x10 1x10'}
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: []
      - eval_time: 12m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="revocation", severity="warn"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="tenant_removal", severity="warn"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="drop_denials", severity="warn"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="import_undo", severity="warn"}', value: 1}]
  # A shop erases 7,200 ids and revokes 1,440 opt-outs a day. Its leader restarts, and another replica takes over.
  - interval: 1m
    input_series:
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n1",cause="erasure"}', values: '90000+5x70 _ 0x70'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n1",cause="revocation"}', values: '9000+1x70 _ 0x70'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n1",cause="import_undo"}', values: '3x70 _ 0x70'}
      - {series: 'process_start_time_seconds{job="shop",instance="n1"}', values: '-999999x70 _ 4290x70'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n2",cause="erasure"}', values: '7000x70 7005+5x70'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n2",cause="revocation"}', values: '0x70 1+1x70'}
      - {series: 'process_start_time_seconds{job="shop",instance="n2"}', values: '-999999x141'}
    promql_expr_test:
      - {eval_time: 140m, expr: 'count_over_time(ALERTS{alertname="ConsentdBulkChange"}[140m])', exp_samples: []}
  # A loop erases one person every six seconds, under three leaders in turn.
  - interval: 1m
    input_series:
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n1",cause="erasure"}', values: '0+10x20 200x40'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n2",cause="erasure"}', values: '0x20 10+10x19 200x20'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n3",cause="erasure"}', values: '0x40 10+10x20'}
    promql_expr_test:
      - eval_time: 45m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: []
      - eval_time: 55m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="erasure", severity="warn"}', value: 1}]
  # A restart resets the counter, but doesn't clear the warning.
  - interval: 1m
    input_series:
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n1",cause="erasure"}', values: '0x10 1000x2 _ 0x20'}
      - {series: 'process_start_time_seconds{job="shop",instance="n1"}', values: '-999999x13 _ 870x20'}
    promql_expr_test:
      - eval_time: 30m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="erasure", severity="warn"}', value: 1}]
  # The changes come before the first scrape of a process. On n2, they also hide the counter reset.
  - interval: 1m
    input_series:
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n1",cause="erasure"}', values: '_x10 1000x10'}
      - {series: 'process_start_time_seconds{job="shop",instance="n1"}', values: '_x10 570x10'}
      - {series: 'consentd_destructive_changes_total{job="shop",instance="n2",cause="import_undo"}', values: '2x9 2x10'}
      - {series: 'process_start_time_seconds{job="shop",instance="n2"}', values: '-999999x9 570x10'}
    promql_expr_test:
      - eval_time: 9m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: []
      - eval_time: 10m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="erasure", severity="warn"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="import_undo", severity="warn"}', value: 1}]
      - eval_time: 20m
        expr: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="erasure", severity="warn"}', value: 1},
          {labels: 'ALERTS{alertname="ConsentdBulkChange", alertstate="firing", job="shop", cause="import_undo", severity="warn"}', value: 1}]
