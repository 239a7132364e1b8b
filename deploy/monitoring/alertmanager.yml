# Alertmanager configuration for alerts.yml, in which a lost quorum sends one page: ConsentdNoLeader. Add your
# integrations to the two receivers, or copy the route and the inhibit rules into your own configuration.
#
#   amtool check-config alertmanager.yml
route:
  receiver: warnings
  group_by: [alertname, job]
  routes:
    - matchers: ['alertname =~ "Consentd.*"', 'severity = "page"']
      receiver: on-call
      group_by: [alertname, job]
      routes:
        # Prometheus scrapes each process at a different time, so these alerts may fire a minute before
        # ConsentdNoLeader. They wait for it.
        - matchers: ['alertname =~ "ConsentdDown|ConsentdStale|ConsentdChecksFail"']
          group_wait: 90s

# These receivers discard all notifications until you add an integration, such as pagerduty_configs.
receivers:
  - name: on-call
  - name: warnings

# Only symptoms of the outage are inhibited. An alert about lost data, a stopped replica or a full disk always pages. A
# symptom that outlasts the outage pages when ConsentdQuorumWasLost resolves, seven minutes later.
inhibit_rules:
  - source_matchers: &lost-quorum ['alertname =~ "ConsentdNoLeader|ConsentdQuorumWasLost"']
    target_matchers: ['alertname = "ConsentdDown"', 'role != "sidecar"']
    equal: [job]
  - source_matchers: *lost-quorum
    target_matchers: ['alertname = "ConsentdStale"']
    equal: [replica_job]
  - source_matchers: *lost-quorum
    target_matchers: ['alertname = "ConsentdChecksFail"', 'reason =~ "STALE|NOT_READY|NO_LEADER|DEADLINE_EXCEEDED|CANCELLED"']
    equal: [replica_job]
