# Tests of the alerts: each fires once, and once doesn't. "promtool test rules alerts_test.yml" runs them.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  # One unlucky scrape, which counts for a minute, sets off nothing.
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
  # All replicas die: their own series end.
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
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdDown", alertstate="firing", instance="b", job="consentd-sidecars", severity="page"}', value: 1}]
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
  # All series end, up too.
  - interval: 30s
    input_series:
      - {series: 'up{job="consentd",instance="n1"}', values: '1x5 stale'}
      - {series: 'consentd_raft_leader{job="consentd",instance="n1"}', values: '1x5 stale'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'count(ALERTS{alertname="ConsentdNotScraped", alertstate="firing"}) > bool 0'
        exp_samples: [{labels: '{}', value: 1}]
  # Those of one job end, and another one goes on.
  - interval: 30s
    input_series:
      - {series: 'up{job="consentd-eu",instance="n1"}', values: '1x5 stale'}
      - {series: 'up{job="consentd-us",instance="n1"}', values: '1x40'}
    promql_expr_test:
      - eval_time: 15m
        expr: 'ALERTS{alertname="ConsentdNotScraped", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdNotScraped", alertstate="firing", job="consentd-eu", severity="page"}', value: 1}]
  - interval: 30s
    input_series:
      - {series: 'consentd_raft_leader{job="shop",instance="n1"}', values: '0x20'}
      - {series: 'consentd_raft_leader{job="shop",instance="n2"}', values: '0x20'}
    promql_expr_test:
      - eval_time: 2m
        expr: 'ALERTS{alertname="ConsentdNoLeader", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdNoLeader", alertstate="firing", job="shop", severity="page"}', value: 1}]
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
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdStale", alertstate="firing", instance="n1", job="shop", severity="page"}', value: 1}]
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
  # Writes take 1 to 2.5 seconds, and the disk of n1 is slow. That of n2 isn't.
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
  # They don't, but the limit isn't near.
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
      - eval_time: 2h
        expr: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing", job="shop", severity="warn"}', value: 1}]
  # A schedule of six hours, of which one cluster has missed two backups.
  - interval: 1m
    input_series:
      - {series: 'consentd_last_backup_timestamp_seconds{job="shop",instance="n1"}', values: '-40000x200'}
      - {series: 'consentd_backup_interval_seconds{job="shop",instance="n1"}', values: '21600x200'}
      - {series: 'consentd_last_backup_timestamp_seconds{job="crm",instance="n1"}', values: '-30000x200'}
      - {series: 'consentd_backup_interval_seconds{job="crm",instance="n1"}', values: '21600x200'}
      - {series: 'consentd_last_backup_timestamp_seconds{job="none",instance="n1"}', values: '-150000x200'}
      - {series: 'consentd_backup_interval_seconds{job="none",instance="n1"}', values: '0x200'}
    promql_expr_test:
      - eval_time: 2h
        expr: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing"}'
        exp_samples: [{labels: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing", job="shop", severity="warn"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'consentd_last_backup_timestamp_seconds{job="shop",instance="n1"}', values: '-900000x200'}
      - {series: 'consentd_last_backup_timestamp_seconds{job="shop",instance="n2"}', values: '0x200'}
    promql_expr_test:
      - eval_time: 2h
        expr: 'ALERTS{alertname="ConsentdBackupOld", alertstate="firing"}'
        exp_samples: []
  # A replica stops with the last copy of writes, another one for want of disk space, and both tell two others.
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
