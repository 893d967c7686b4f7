# Tests of the lock and limit rules in alerts.yaml: promtool test rules locks-test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a skipped job fires until it runs again
    interval: 1m
    input_series:
      - {series: 'leasehold_tracked_last_grant_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0x4 300x9 900x5'}
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0x20'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '360x20'}
    alert_rule_test:
      - {eval_time: 11m, alertname: LeaseholdLockNotRun}
      - eval_time: 13m
        alertname: LeaseholdLockNotRun
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, namespace: "n", lock: job}
            exp_annotations:
              summary: "job in n has not been acquired for 8m 0s"
              action: "Check the job's scheduler and `leasehold history`. If the job is retired, run `leasehold untrack`."
              runbook: docs/runbook.md#lock-alerts
      - {eval_time: 15m, alertname: LeaseholdLockNotRun}
  - name: a job that never ran fires
    interval: 1m
    input_series:
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0x20'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '360x20'}
    alert_rule_test:
      - {eval_time: 6m, alertname: LeaseholdLockNotRun}
      - eval_time: 8m
        alertname: LeaseholdLockNotRun
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, namespace: "n", lock: job}
            exp_annotations:
              summary: "job in n has not been acquired for 8m 0s"
              action: "Check the job's scheduler and `leasehold history`. If the job is retired, run `leasehold untrack`."
              runbook: docs/runbook.md#lock-alerts
  - name: a failing job fires until it succeeds, unless it is skipped or reports no outcome
    interval: 1m
    input_series:
      - {series: 'leasehold_tracked_last_grant_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0+60x20'}
      - {series: 'leasehold_tracked_last_nonfailure_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '_x5 300x9 900x5'}
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0x20'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '360x20'}
      - {series: 'leasehold_tracked_last_grant_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="new"}', values: '0+60x20'}
      - {series: 'leasehold_tracked_last_nonfailure_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="new"}', values: '_x15 900x5'}
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="new"}', values: '240x20'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="1",namespace="n",lock="new"}', values: '360x20'}
      - {series: 'leasehold_tracked_last_grant_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="skipped"}', values: '60x20'}
      - {series: 'leasehold_tracked_last_nonfailure_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="skipped"}', values: '60x20'}
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="skipped"}', values: '0x20'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="1",namespace="n",lock="skipped"}', values: '360x20'}
      - {series: 'leasehold_tracked_last_grant_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="unknown"}', values: '0+60x20'}
      - {series: 'leasehold_tracked_last_nonfailure_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="unknown"}', values: '0+60x20'}
      - {series: 'leasehold_tracked_last_success_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="unknown"}', values: '0x20'}
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="unknown"}', values: '0x20'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="1",namespace="n",lock="unknown"}', values: '360x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: LeaseholdLockNoSuccess}
      - eval_time: 13m
        alertname: LeaseholdLockNoSuccess
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, namespace: "n", lock: job}
            exp_annotations:
              summary: "job in n has had no successful run for 8m 0s"
              action: "Find the exit status and the host with `leasehold history`, then read the job's log."
              runbook: docs/runbook.md#lock-alerts
          - exp_labels: {severity: ticket, cluster: c, namespace: "n", lock: new}
            exp_annotations:
              summary: "new in n has had no successful run for 9m 0s"
              action: "Find the exit status and the host with `leasehold history`, then read the job's log."
              runbook: docs/runbook.md#lock-alerts
      - {eval_time: 15m, alertname: LeaseholdLockNoSuccess}
  - name: a long hold and a long wait fire until the release
    interval: 1m
    input_series:
      - {series: 'leasehold_tracked_holder_age_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0+60x10 0'}
      - {series: 'leasehold_tracked_held_max_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '300x11'}
      - {series: 'leasehold_tracked_longest_wait_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0+60x10 0'}
      - {series: 'leasehold_tracked_wait_max_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '120x11'}
    alert_rule_test:
      - {eval_time: 5m, alertname: LeaseholdLockHeldTooLong}
      - eval_time: 7m
        alertname: LeaseholdLockHeldTooLong
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, namespace: "n", lock: job}
            exp_annotations:
              summary: "job in n has been held for 7m 0s"
              action: "Find the holder with `leasehold tracked -A`, and stop it if it hangs."
              runbook: docs/runbook.md#lock-alerts
      - {eval_time: 11m, alertname: LeaseholdLockHeldTooLong}
      - {eval_time: 2m, alertname: LeaseholdLockWaitingTooLong}
      - eval_time: 4m
        alertname: LeaseholdLockWaitingTooLong
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, namespace: "n", lock: job}
            exp_annotations:
              summary: "A request has waited 4m 0s for job in n"
              action: "Check the holder and the queue length with `leasehold tracked -A`."
              runbook: docs/runbook.md#lock-alerts
      - {eval_time: 11m, alertname: LeaseholdLockWaitingTooLong}
  - name: a full prefix and a limit above 80 % fire, also across a failover
    interval: 1m
    input_series:
      - {series: 'leasehold_tracked_prefix_full{cluster="c",instance="1",namespace="n",pattern="cron/*"}', values: '0x5 1x14'}
      - {series: 'leasehold_limit_use_ratio{cluster="c",instance="1",namespace="n",limit="leases_max"}', values: '0.8x5 0.9x14'}
      - {series: 'leasehold_limit_use_ratio{cluster="c",instance="2",namespace="n",limit="leases_max"}', values: '0.8x5 0.9x14'}
      - {series: 'leasehold_is_leader{cluster="c",instance="1"}', values: '1x8 0x11'}
      - {series: 'leasehold_is_leader{cluster="c",instance="2"}', values: '0x8 1x11'}
    alert_rule_test:
      - {eval_time: 10m, alertname: LeaseholdTrackedPrefixFull}
      - eval_time: 11m
        alertname: LeaseholdTrackedPrefixFull
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, namespace: "n", pattern: "cron/*"}
            exp_annotations:
              summary: "cron/* in n cannot track any more locks"
              action: "Track narrower prefixes, then remove this one with `leasehold untrack`."
              runbook: docs/runbook.md#lock-alerts
      - {eval_time: 10m, alertname: LeaseholdLimitAlmostReached}
      - eval_time: 11m
        alertname: LeaseholdLimitAlmostReached
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: c, namespace: "n", limit: leases_max}
            exp_annotations:
              summary: "n uses 90% of leases_max"
              action: "Check `leasehold limits`, and look for a client that leaks leases."
              runbook: docs/runbook.md#lock-alerts
  - name: a lock without thresholds never fires
    interval: 1m
    input_series:
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0x20'}
      - {series: 'leasehold_tracked_holder_age_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0+60x20'}
      - {series: 'leasehold_tracked_longest_wait_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0+60x20'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{severity="ticket"}[1h])', eval_time: 20m, exp_samples: []}
  - name: nothing fires when all nodes restart and return one by one
    interval: 1m
    input_series:
      - {series: 'leasehold_tracked_last_grant_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0x9 600 stale _x2 600x8'}
      - {series: 'leasehold_tracked_last_nonfailure_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0x9 600 stale _x2 600x8'}
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0x10 stale _x2 0x8'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '660x10 stale _x2 660x8'}
      - {series: 'leasehold_tracked_last_grant_timestamp_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '0x9 600 stale _x6 600x8'}
      - {series: 'leasehold_tracked_last_nonfailure_timestamp_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '0x9 600 stale _x6 600x8'}
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '0x10 stale _x6 0x8'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '660x10 stale _x6 660x8'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{severity="ticket"}[1h])', eval_time: 20m, exp_samples: []}
  - name: nothing fires while one node reports old state
    interval: 1m
    input_series:
      - {series: 'leasehold_tracked_last_grant_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0+60x20'}
      - {series: 'leasehold_tracked_last_nonfailure_timestamp_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '0+60x20'}
      - {series: 'leasehold_tracked_last_grant_timestamp_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '0x20'}
      - {series: 'leasehold_tracked_last_nonfailure_timestamp_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '0x20'}
      - {series: 'leasehold_tracked_since_timestamp_seconds{cluster="c",instance="3",namespace="n",lock="job"}', values: '0x20'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '360x20'}
      - {series: 'leasehold_tracked_expect_every_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '360x20'}
      - {series: 'leasehold_tracked_holder_age_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '10x20'}
      - {series: 'leasehold_tracked_holder_age_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '900x20'}
      - {series: 'leasehold_tracked_held_max_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '300x20'}
      - {series: 'leasehold_tracked_held_max_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '5x20'}
      - {series: 'leasehold_tracked_longest_wait_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '10x20'}
      - {series: 'leasehold_tracked_longest_wait_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '900x20'}
      - {series: 'leasehold_tracked_wait_max_seconds{cluster="c",instance="1",namespace="n",lock="job"}', values: '300x20'}
      - {series: 'leasehold_tracked_wait_max_seconds{cluster="c",instance="2",namespace="n",lock="job"}', values: '5x20'}
      - {series: 'leasehold_tracked_prefix_full{cluster="c",instance="1",namespace="n",pattern="cron/*"}', values: '0x20'}
      - {series: 'leasehold_tracked_prefix_full{cluster="c",instance="2",namespace="n",pattern="cron/*"}', values: '1x20'}
      - {series: 'leasehold_limit_use_ratio{cluster="c",instance="2",namespace="n",limit="leases_max"}', values: '0.9x20'}
      - {series: 'leasehold_is_leader{cluster="c",instance="1"}', values: '1x20'}
      - {series: 'leasehold_is_leader{cluster="c",instance="2"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{severity="ticket"}[1h])', eval_time: 20m, exp_samples: []}
