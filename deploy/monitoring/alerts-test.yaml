# Tests of alerts.yaml: promtool test rules alerts-test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 30s
tests:
  - name: two of three nodes are dead
    interval: 15s
    input_series:
      - {series: 'up{job="leasehold",cluster="c",instance="1"}', values: '1x40'}
      - {series: 'up{job="leasehold",cluster="c",instance="2"}', values: '1x8 0x32'}
      - {series: 'up{job="leasehold",cluster="c",instance="3"}', values: '1x8 0x32'}
      - {series: 'leasehold_has_leader{cluster="c",instance="1"}', values: '1x8 0x32'}
      - {series: 'leasehold_has_leader{cluster="c",instance="2"}', values: '1x8 stale'}
      - {series: 'leasehold_has_leader{cluster="c",instance="3"}', values: '1x8 stale'}
    alert_rule_test:
      - {eval_time: 2m, alertname: LeaseholdNoLeader}
      - {eval_time: 2m30s, alertname: LeaseholdNoLeader}
      - eval_time: 3m
        alertname: LeaseholdNoLeader
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations: &no_leader
              summary: "c has no leader: locks cannot be acquired, renewed or released"
              action: "Start the nodes that are down: `leasehold cluster status` lists them."
              runbook: docs/runbook.md#loss-of-quorum
  - name: no node answers
    interval: 15s
    input_series:
      - {series: 'up{job="leasehold",cluster="c",instance="1"}', values: '0x40'}
    alert_rule_test:
      - eval_time: 3m
        alertname: LeaseholdNoLeader
        exp_alerts:
          - {exp_labels: {severity: page, cluster: c}, exp_annotations: *no_leader}
  - name: all nodes come back empty, and are initialized five minutes later
    interval: 1m
    input_series:
      - {series: 'up{job="leasehold",cluster="c",instance="1"}', values: '1x20'}
      - {series: 'leasehold_awaiting_init{cluster="c",instance="1"}', values: '0x1 1x4 0x13'}
      - {series: 'leasehold_has_leader{cluster="c",instance="1"}', values: '1x1 0x4 1x13'}
      - {series: 'up{job="leasehold",cluster="c",instance="2"}', values: '1x20'}
      - {series: 'leasehold_awaiting_init{cluster="c",instance="2"}', values: '0x1 1x4 0x13'}
      - {series: 'leasehold_has_leader{cluster="c",instance="2"}', values: '1x1 0x4 1x13'}
      - {series: 'up{job="leasehold",cluster="other",instance="1"}', values: '1x20'}
      - {series: 'leasehold_awaiting_init{cluster="other",instance="1"}', values: '0x20'}
      - {series: 'leasehold_has_leader{cluster="other",instance="1"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 2m, alertname: LeaseholdAwaitingInit}
      - eval_time: 2m30s
        alertname: LeaseholdAwaitingInit
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "The nodes of c are empty: they grant no locks until they are initialized"
              action: "Replace a lost cluster with `leasehold cluster init --from BACKUP`. Use plain `init` only if it has never served."
              runbook: docs/runbook.md#all-data-is-lost
      - {eval_time: 6m, alertname: LeaseholdNoLeader}
      - {eval_time: 7m, alertname: LeaseholdAwaitingInit}
  - name: one node is empty, and another that may have the data is down
    interval: 1m
    input_series:
      - {series: 'up{job="leasehold",cluster="c",instance="1"}', values: '1x20'}
      - {series: 'leasehold_awaiting_init{cluster="c",instance="1"}', values: '1x20'}
      - {series: 'leasehold_has_leader{cluster="c",instance="1"}', values: '0x20'}
      - {series: 'up{job="leasehold",cluster="c",instance="2"}', values: '0x20'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="LeaseholdAwaitingInit"}', value: 1}
          - {labels: '{alertname="LeaseholdNoLeader"}', value: 1}
  - name: an empty node cannot reach its working cluster
    interval: 1m
    input_series:
      - {series: 'up{job="leasehold",cluster="c",instance="1"}', values: '1x20'}
      - {series: 'leasehold_awaiting_init{cluster="c",instance="1"}', values: '1x20'}
      - {series: 'leasehold_has_leader{cluster="c",instance="1"}', values: '0x20'}
      - {series: 'up{job="leasehold",cluster="c",instance="2"}', values: '1x20'}
      - {series: 'leasehold_awaiting_init{cluster="c",instance="2"}', values: '0x20'}
      - {series: 'leasehold_has_leader{cluster="c",instance="2"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: LeaseholdAwaitingInit}
  - name: all pods of one cluster disappear, and those of another restart
    interval: 1m
    input_series:
      - {series: 'up{job="leasehold",cluster="gone",instance="1"}', values: '1x9 stale'}
      - {series: 'up{job="leasehold",cluster="restarted",instance="1"}', values: '1x9 stale 1x60'}
    alert_rule_test:
      - {eval_time: 11m, alertname: LeaseholdAllNodesMissing}
      - eval_time: 1h
        alertname: LeaseholdAllNodesMissing
        exp_alerts:
          - exp_labels: {severity: page, cluster: gone}
            exp_annotations:
              summary: "Prometheus finds no node of gone"
              action: "Check `kubectl get pods` and the scrape configuration. Silence this if the cluster was removed."
              runbook: docs/runbook.md#missing-nodes
  - name: no pod has ever started
    interval: 1m
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - {labels: 'ALERTS{alertname="LeaseholdAllNodesMissing",alertstate="firing",severity="page"}', value: 1}
  - name: one of three pods is Pending
    interval: 1m
    input_series:
      - {series: 'up{job="leasehold",cluster="c",instance="1"}', values: '1x30'}
      - {series: 'up{job="leasehold",cluster="c",instance="2"}', values: '1x30'}
      - {series: 'up{job="leasehold",cluster="c",instance="3"}', values: '1x9 stale'}
      - {series: 'leasehold_voters{cluster="c",instance="1"}', values: '3x30'}
    alert_rule_test:
      - {eval_time: 19m, alertname: LeaseholdNodeMissing}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="LeaseholdNodeMissing"}', value: 1}
  - name: one of three nodes is dead, and the leader says what that means
    interval: 15s
    input_series:
      - {series: 'leasehold_has_leader{cluster="c",instance="1"}', values: '1x60'}
      - {series: 'leasehold_voters{cluster="c",instance="1"}', values: '3x60'}
      - {series: 'leasehold_failures_tolerated{cluster="c",instance="1"}', values: '1x8 0x52'}
    alert_rule_test:
      - {eval_time: 10m, alertname: LeaseholdNoLeader}
      - {eval_time: 6m, alertname: LeaseholdNoFailureTolerated}
      - eval_time: 8m
        alertname: LeaseholdNoFailureTolerated
        exp_alerts:
          - exp_labels: {severity: page, cluster: c}
            exp_annotations:
              summary: "c cannot tolerate another node failure"
              action: "Repair the node that `leasehold cluster health` names. If only two members are left, add a third one."
              runbook: docs/runbook.md#no-failure-tolerance-left
  - name: a hung disk is reported even after its node has exited, but a pause is not
    interval: 15s
    input_series:
      - {series: 'leasehold_disk_stall_seconds{cluster="c",instance="1"}', values: '0 0+15x3 stale'}
      - {series: 'leasehold_disk_stall_seconds{cluster="c",instance="2"}', values: '0 4 0x40'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="LeaseholdDiskHangs",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{instance="1"}', value: 1}
  - name: a lasting problem of a node is reported, but a brief one is not
    interval: 15s
    input_series:
      - {series: 'leasehold_node_problem{cluster="c",instance="1",problem="full_disk"}', values: '0x4 1x56'}
      - {series: 'leasehold_node_problem{cluster="c",instance="1",problem="memory_limit"}', values: '0x20 1 0 1 0 1 0 1 0 1 0 1x30'}
      - {series: 'leasehold_node_problem{cluster="c",instance="2",problem="lagging"}', values: '0x30 1x8 0x22'}
      - {series: 'leasehold_node_problem{cluster="c",instance="2",problem="memory_limit"}', values: '0x36 1 0x23'}
    promql_expr_test:
      - expr: count by (alertname, instance, problem) (ALERTS{alertstate="firing",problem!=""})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="LeaseholdNodeSick",instance="1",problem="full_disk"}', value: 1}
          - {labels: '{alertname="LeaseholdMemoryLimit",instance="1",problem="memory_limit"}', value: 1}
  - name: a namespace that a restore has closed is reported until it is opened
    interval: 15s
    input_series:
      - {series: 'leasehold_redis_closed_namespaces{cluster="closed",instance="1"}', values: '1x20'}
      - {series: 'leasehold_redis_closed_namespaces{cluster="opened",instance="1"}', values: '1x10 0x10'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="LeaseholdNamespaceClosed",alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{cluster="closed"}', value: 1}
  - name: a link counts as broken only between running nodes
    interval: 15s
    input_series:
      - {series: 'leasehold_voters{cluster="cut",instance="1"}', values: '2x60'}
      - {series: 'leasehold_voters{cluster="cut",instance="2"}', values: '2x60'}
      - {series: 'leasehold_peer_link_up{cluster="cut",instance="1",peer="2"}', values: '1x4 0x56'}
      - {series: 'leasehold_voters{cluster="down",instance="1"}', values: '2x60'}
      - {series: 'leasehold_peer_link_up{cluster="down",instance="1",peer="2"}', values: '1x4 0x56'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="LeaseholdLinkBroken",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{cluster="cut"}', value: 1}
  - name: a single node tolerates no failure, and that is no news
    interval: 15s
    input_series:
      - {series: 'leasehold_voters{cluster="c",instance="1"}', values: '1x60'}
      - {series: 'leasehold_failures_tolerated{cluster="c",instance="1"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 14m, alertname: LeaseholdNoFailureTolerated}
  - name: a node restarts again and again, and answers one scrape in nine
    interval: 15s
    input_series:
      - {series: 'leasehold_has_leader{cluster="c",instance="1"}', values: '1x60'}
      - {series: 'up{job="leasehold",cluster="c",instance="1"}', values: '1x60'}
      - {series: 'up{job="leasehold",cluster="c",instance="2"}', values: '1x60'}
      - {series: 'up{job="leasehold",cluster="c",instance="3"}', values: '1x8 0x7 1 0x7 1 0x7 1 0x7 1 0x7 1 0x7 1 0x7'}
      - {series: 'leasehold_failures_tolerated{cluster="c",instance="1"}', values: '1x8 0x2 1 0x2 1 0x2 1 0x2 1 0x2 1 0x2 1 0x2 1 0x2 1 0x2'}
      - {series: 'leasehold_voters{cluster="c",instance="1"}', values: '3x60'}
    promql_expr_test:
      - expr: count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="LeaseholdNodeDown"}', value: 1}
          - {labels: '{alertname="LeaseholdNoFailureTolerated"}', value: 1}
  - name: a rolling restart elects three leaders, a sick cluster many
    interval: 1m
    input_series:
      - {series: 'leasehold_term{cluster="well",instance="1"}', values: '1x5 2x5 3x5 4x15'}
      - {series: 'leasehold_term{cluster="sick",instance="1"}', values: '1+1x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: LeaseholdLeaderChanges
        exp_alerts:
          - exp_labels: {severity: ticket, cluster: sick}
            exp_annotations:
              summary: "sick had 15 elections in 15 minutes"
              action: "Check for an overloaded machine, packet loss, or nodes that restart."
              runbook: docs/runbook.md#frequent-elections-or-slow-writes
  - name: calls that fail count, and locks that are held do not
    interval: 1m
    input_series:
      - {series: 'leasehold_calls_total{cluster="well",result="ok"}', values: '0+60x30'}
      - {series: 'leasehold_calls_total{cluster="well",result="held"}', values: '0+60x30'}
      - {series: 'leasehold_calls_total{cluster="sick",result="ok"}', values: '0+90x30'}
      - {series: 'leasehold_calls_total{cluster="sick",result="NO_LEADER"}', values: '0+10x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: LeaseholdCallsFail
        exp_alerts:
          - exp_labels: {severity: page, cluster: sick}
            exp_annotations:
              summary: "10% of calls to sick are failing"
              action: "Check the results in leasehold_calls_total, then the leader's log."
              runbook: docs/runbook.md#calls-fail
  - name: a disk that is slow, and one that is nearly full
    interval: 1m
    input_series:
      - {series: 'leasehold_log_sync_seconds_bucket{instance="1",le="0.1"}', values: '0+90x30'}
      - {series: 'leasehold_log_sync_seconds_bucket{instance="1",le="0.5"}', values: '0+100x30'}
      - {series: 'leasehold_log_sync_seconds_bucket{instance="1",le="+Inf"}', values: '0+100x30'}
      - {series: 'leasehold_disk_free_bytes{instance="1"}', values: '100x30'}
      - {series: 'leasehold_disk_bytes{instance="1"}', values: '1000x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: LeaseholdSlowDisk
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "1"}
            exp_annotations:
              summary: "Log writes on 1 take 460ms at the 99th percentile"
              action: "Check what else uses this disk, or move the data directory to a faster one."
              runbook: docs/runbook.md#frequent-elections-or-slow-writes
      - eval_time: 20m
        alertname: LeaseholdDiskFills
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "1"}
            exp_annotations:
              summary: "The data disk of 1 has 10% free"
              action: "Enlarge the file system, or delete files outside the data directory. Check the other nodes, too."
              runbook: docs/runbook.md#disk-full
  - name: clocks that are ahead, behind, slightly off, and wrong for a moment
    interval: 1m
    input_series:
      - {series: 'leasehold_clock_skew_seconds{instance="1"}', values: '3x10'}
      - {series: 'leasehold_clock_skew_seconds{instance="2"}', values: '-3x10'}
      - {series: 'leasehold_clock_skew_seconds{instance="3"}', values: '1.5x10'}
      - {series: 'leasehold_clock_skew_seconds{instance="4"}', values: '60x3 0x6'}
    alert_rule_test:
      - {eval_time: 4m, alertname: LeaseholdClockSkew}
      - eval_time: 6m
        alertname: LeaseholdClockSkew
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "1"}
            exp_annotations:
              summary: "The clock of 1 is 3s off the median of all voters"
              action: "Check time synchronization on this machine: `timedatectl`."
              runbook: docs/runbook.md#clock-skew
          - exp_labels: {severity: ticket, instance: "2"}
            exp_annotations:
              summary: "The clock of 2 is 3s off the median of all voters"
              action: "Check time synchronization on this machine: `timedatectl`."
              runbook: docs/runbook.md#clock-skew
  - name: the other alerts
    interval: 1m
    input_series:
      - {series: 'up{job="leasehold",cluster="c",instance="3"}', values: '0x30'}
      - {series: 'up{job="leasehold",cluster="c",instance="1"}', values: '1x30'}
      - {series: 'leasehold_has_leader{cluster="c",instance="1"}', values: '1x30'}
      - {series: 'leasehold_ready{cluster="c",instance="1"}', values: '0x30'}
      - {series: 'leasehold_states_differ_total{cluster="c",instance="1"}', values: '0x10 1x20'}
      - {series: 'leasehold_log_time_dropped_seconds{cluster="c",instance="1"}', values: '0x10 9x20'}
      - {series: 'leasehold_connections_refused_total{cluster="c",instance="1"}', values: '0x10 5x20'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="LeaseholdNodeDown"}', value: 1}
          - {labels: '{alertname="LeaseholdNotReady"}', value: 1}
          - {labels: '{alertname="LeaseholdStatesDiffer"}', value: 1}
          - {labels: '{alertname="LeaseholdTimeHeldBack"}', value: 1}
          - {labels: '{alertname="LeaseholdConnectionsRefused"}', value: 1}
  - name: an upgrade that nobody finished
    interval: 4m
    input_series:
      - {series: 'leasehold_build_info{cluster="c",instance="1",version="1"}', values: '1x450'}
      - {series: 'leasehold_build_info{cluster="c",instance="2",version="2"}', values: '1x450'}
      - {series: 'leasehold_build_info{cluster="builds",instance="1",version="1",build="a"}', values: '1x450'}
      - {series: 'leasehold_build_info{cluster="builds",instance="2",version="1",build="b"}', values: '1x450'}
      - {series: 'leasehold_build_info{cluster="unlabeled",instance="1",version="1"}', values: '1x450'}
      - {series: 'leasehold_build_info{cluster="unlabeled",instance="2",version="1",build="b"}', values: '1x450'}
      - {series: 'leasehold_build_info{cluster="done",instance="1",version="1",build="b"}', values: '1x450'}
      - {series: 'leasehold_build_info{cluster="done",instance="2",version="1",build="b"}', values: '1x450'}
      - {series: 'leasehold_voters{cluster="done",instance="1"}', values: '1x450'}
      - {series: 'leasehold_format_level{cluster="done",instance="1"}', values: '3x450'}
      - {series: 'leasehold_format_level_supported{cluster="done",instance="1"}', values: '4x450'}
      - {series: 'leasehold_voters{cluster="unlabeled",instance="2"}', values: '2x450'}
      - {series: 'leasehold_format_level{cluster="unlabeled",instance="2"}', values: '3x450'}
      - {series: 'leasehold_format_level_supported{cluster="unlabeled",instance="2"}', values: '4x450'}
      - {series: 'up{job="leasehold",cluster="done",instance="1"}', values: '1x450'}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="LeaseholdVersionsMixed",cluster="c"}', value: 1}
          - {labels: '{alertname="LeaseholdVersionsMixed",cluster="builds"}', value: 1}
          - {labels: '{alertname="LeaseholdVersionsMixed",cluster="unlabeled"}', value: 1}
          - {labels: '{alertname="LeaseholdFormatLevelNotRaised",cluster="done"}', value: 1}
  - name: a node that is open in plaintext, and one that is being converted
    interval: 4m
    input_series:
      - {series: 'leasehold_plaintext_exposed{instance="1"}', values: '1x450'}
      - {series: 'leasehold_plaintext_exposed{instance="2"}', values: '0x100 1x200 0x150'}
    alert_rule_test:
      - {eval_time: 23h, alertname: LeaseholdPlaintext}
      - eval_time: 25h
        alertname: LeaseholdPlaintext
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "1"}
            exp_annotations:
              summary: "Other machines can connect to 1 without TLS"
              action: "Turn on TLS, or set `insecure` if the network is trusted."
              runbook: docs/runbook.md#plaintext-connections
  - name: a certificate that nobody renews, and one that is always new
    interval: 4m
    input_series:
      - {series: 'leasehold_certificate_expires_seconds{instance="1"}', values: '608400-240x50'}
      - {series: 'leasehold_certificate_expires_seconds{instance="2"}', values: '63072000x50'}
    alert_rule_test:
      - {eval_time: 90m, alertname: LeaseholdCertificateEnds}
      - eval_time: 3h
        alertname: LeaseholdCertificateEnds
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "1"}
            exp_annotations:
              summary: "The certificate of 1 expires in 6d 22h 0m 0s"
              action: "Replace the certificate and its key. No restart is needed."
              runbook: docs/runbook.md#certificate-about-to-expire
