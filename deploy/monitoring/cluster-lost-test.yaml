# Tests of LeaseholdClusterLost, which span days: promtool test rules cluster-lost-test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1h
tests:
  - name: an empty cluster pages once for all its nodes, for a day
    interval: 1h
    input_series:
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="old",restored="false"}', values: '1x9 stale'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="2",cluster_id="old",restored="false"}', values: '1x9 stale'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="empty",restored="false"}', values: '_x10 1x220'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="2",cluster_id="empty",restored="false"}', values: '_x10 1x220'}
    alert_rule_test:
      - {eval_time: 9h, alertname: LeaseholdClusterLost}
      - eval_time: 10h
        alertname: LeaseholdClusterLost
        exp_alerts:
          - exp_labels: {severity: page, cluster: c, cluster_id: empty}
            exp_annotations: &lost
              summary: "c was replaced by a new, empty cluster: its locks and access tokens are lost"
              action: "Restore the cluster from a backup. Silence this for a day if you meant to start empty."
              runbook: docs/runbook.md#all-data-is-lost
      - eval_time: 33h
        alertname: LeaseholdClusterLost
        exp_alerts:
          - {exp_labels: {severity: page, cluster: c, cluster_id: empty}, exp_annotations: *lost}
      - {eval_time: 34h, alertname: LeaseholdClusterLost}
      - {eval_time: 9d, alertname: LeaseholdClusterLost}
  - name: an empty cluster forms on other machines after an outage of six days
    interval: 1h
    input_series:
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="old",restored="false"}', values: '1x9 stale'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="4",cluster_id="empty",restored="false"}', values: '_x154 1x9'}
    alert_rule_test:
      - {eval_time: 153h, alertname: LeaseholdClusterLost}
      - eval_time: 154h
        alertname: LeaseholdClusterLost
        exp_alerts:
          - {exp_labels: {severity: page, cluster: c, cluster_id: empty}, exp_annotations: *lost}
  - name: a restore ends the alert, and the loss of the restored cluster pages again
    interval: 1h
    input_series:
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="old",restored="false"}', values: '1x9 stale'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="empty",restored="false"}', values: '_x10 1x1 stale'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="restored",restored="true"}', values: '_x12 1x199 stale'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="second",restored="false"}', values: '_x212 1x9'}
    alert_rule_test:
      - eval_time: 11h
        alertname: LeaseholdClusterLost
        exp_alerts:
          - {exp_labels: {severity: page, cluster: c, cluster_id: empty}, exp_annotations: *lost}
      - {eval_time: 12h, alertname: LeaseholdClusterLost}
      - {eval_time: 211h, alertname: LeaseholdClusterLost}
      - eval_time: 212h
        alertname: LeaseholdClusterLost
        exp_alerts:
          - {exp_labels: {severity: page, cluster: c, cluster_id: second}, exp_annotations: *lost}
  - name: the disks of the original cluster come back after two days
    interval: 1h
    input_series:
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="old",restored="false"}', values: '1x9 stale _x39 1x200'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="empty",restored="false"}', values: '_x48 1x1 stale'}
    alert_rule_test:
      - eval_time: 49h
        alertname: LeaseholdClusterLost
        exp_alerts:
          - {exp_labels: {severity: page, cluster: c, cluster_id: empty}, exp_annotations: *lost}
      - {eval_time: 50h, alertname: LeaseholdClusterLost}
      - {eval_time: 216h, alertname: LeaseholdClusterLost}
      - {eval_time: 217h, alertname: LeaseholdClusterLost}
  - name: a restore without an empty cluster in between
    interval: 1h
    input_series:
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="old",restored="false"}', values: '1x9 stale'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="restored",restored="true"}', values: '_x10 1x9'}
    alert_rule_test:
      - {eval_time: 10h, alertname: LeaseholdClusterLost}
  - name: a first installation or a new Prometheus, beside another cluster
    interval: 1h
    input_series:
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="first",restored="false"}', values: '_x2 1x9'}
      - {series: 'leasehold_cluster_info{cluster="d",instance="1",cluster_id="other",restored="false"}', values: '1x11'}
    alert_rule_test:
      - {eval_time: 2h, alertname: LeaseholdClusterLost}
      - {eval_time: 11h, alertname: LeaseholdClusterLost}
  - name: all nodes are replaced one by one, and then restart together
    interval: 1h
    input_series:
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="old",restored="false"}', values: '1x1 stale'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="2",cluster_id="old",restored="false"}', values: '1x2 stale'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="3",cluster_id="old",restored="false"}', values: '_x2 1x2 stale 1x3'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="4",cluster_id="old",restored="false"}', values: '_x3 1x1 stale 1x3'}
    alert_rule_test:
      - {eval_time: 2h, alertname: LeaseholdClusterLost}
      - {eval_time: 4h, alertname: LeaseholdClusterLost}
      - {eval_time: 6h, alertname: LeaseholdClusterLost}
  - name: two rehearsals are scraped under their own label
    interval: 1h
    input_series:
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="old",restored="false"}', values: '1x9'}
      - {series: 'leasehold_cluster_info{cluster="rehearsal",instance="1",cluster_id="first",restored="true"}', values: '_x2 1 stale'}
      - {series: 'leasehold_cluster_info{cluster="rehearsal",instance="1",cluster_id="second",restored="true"}', values: '_x5 1 stale'}
    alert_rule_test:
      - {eval_time: 2h, alertname: LeaseholdClusterLost}
      - {eval_time: 5h, alertname: LeaseholdClusterLost}
      - {eval_time: 6h, alertname: LeaseholdClusterLost}
  - name: a client with a wrong token fires nothing
    interval: 1m
    input_series:
      - {series: 'up{job="leasehold",cluster="c",instance="1"}', values: '1x120'}
      - {series: 'leasehold_cluster_info{cluster="c",instance="1",cluster_id="old",restored="false"}', values: '1x120'}
      - {series: 'leasehold_calls_total{cluster="c",instance="1",result="TOKEN_UNKNOWN"}', values: '0+600x120'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 2h, exp_samples: []}
