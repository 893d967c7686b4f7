# Copied from deploy/monitoring/alerts.yaml by `tests/run check/chart --renew`.
# Alert rules for Prometheus. Scrape the HTTP port of each node in a job named `leasehold`, and give all nodes of a
# cluster the same `cluster` label. deploy/monitoring/prometheus.sh has an example configuration.
#
# severity: `page` needs action now, `ticket` can wait until tomorrow.
groups:
  - name: leasehold
    rules:
      - alert: LeaseholdNoLeader
        # If no node responds, has_leader is absent. If all nodes are empty, only the next alert fires.
        expr: |
          (max by (cluster) (leasehold_has_leader) or max by (cluster) (up{job="leasehold"})) == 0
            unless sum by (cluster) (leasehold_awaiting_init) == count by (cluster) (up{job="leasehold"})
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.cluster }} has no leader: locks cannot be acquired, renewed or released"
          action: "Start the nodes that are down: `leasehold cluster status` lists them."
          runbook: docs/runbook.md#loss-of-quorum
      - alert: LeaseholdAwaitingInit
        # An empty node that cannot reach its working cluster waits too, but needs no init: LeaseholdNotReady covers it.
        expr: max by (cluster) (leasehold_awaiting_init) == 1 unless max by (cluster) (leasehold_has_leader) == 1
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "The nodes of {{ $labels.cluster }} are empty: they grant no locks until they are initialized"
          action: "Replace a lost cluster with `leasehold cluster init --from BACKUP`. Use plain `init` only if it has never served."
          runbook: docs/runbook.md#all-data-is-lost
      - alert: LeaseholdAllNodesMissing
        # A pod that is deleted or Pending is no scrape target: its `up` series ends instead of turning 0.
        # The first part finds a cluster that disappeared beside others, the second one an absence of any length.
        expr: |
          (max by (cluster) (max_over_time(up{job="leasehold"}[1d])) unless max by (cluster) (up{job="leasehold"}))
            or max by (cluster) (absent_over_time(up{job="leasehold"}[1d]))
        for: 2m
        labels: {severity: page}
        annotations:
          summary: 'Prometheus finds no node of {{ or $labels.cluster "any Leasehold cluster" }}'
          action: "Check `kubectl get pods` and the scrape configuration. Silence this if the cluster was removed."
          runbook: docs/runbook.md#missing-nodes
      - alert: LeaseholdClusterLost
        # The cluster is new since yesterday and was not restored, and another one had its label in the last week.
        # The check of its age keeps the original cluster from firing if its disks come back.
        expr: |
          (
            max by (cluster, cluster_id) (leasehold_cluster_info{restored="false"})
              unless on (cluster, cluster_id) last_over_time(leasehold_cluster_info[1w] offset 1d)
          ) and on (cluster)
            count by (cluster) (count by (cluster, cluster_id) (last_over_time(leasehold_cluster_info[1w]))) > 1
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.cluster }} was replaced by a new, empty cluster: its locks and access tokens are lost"
          action: "Restore the cluster from a backup. Silence this for a day if you meant to start empty."
          runbook: docs/runbook.md#all-data-is-lost
      - alert: LeaseholdNoFailureTolerated
        # A node in a crash loop looks healthy for moments, so use the worst value of each minute.
        expr: |
          min_over_time(max by (cluster) (leasehold_failures_tolerated)[1m:15s]) == 0
            and max by (cluster) (leasehold_voters) >= 2
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.cluster }} cannot tolerate another node failure"
          action: "Repair the node that `leasehold cluster health` names. If only two members are left, add a third one."
          runbook: docs/runbook.md#no-failure-tolerance-left
      - alert: LeaseholdStatesDiffer
        expr: leasehold_states_differ_total > 0
        labels: {severity: page}
        annotations:
          summary: "The state of {{ $labels.instance }} has diverged from the other members"
          action: "Preserve the data directory of the stopped node, and report the bug."
          runbook: docs/runbook.md#state-divergence
      - alert: LeaseholdCallsFail
        expr: |
          sum by (cluster) (
            rate(leasehold_calls_total{result=~"NO_LEADER|NOT_READY|NOT_FOUNDED|BUSY|BEHIND|FATE_UNKNOWN|INTERNAL"}[5m])
          ) / sum by (cluster) (rate(leasehold_calls_total[5m])) > 0.01
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of calls to {{ $labels.cluster }} are failing"
          action: "Check the results in leasehold_calls_total, then the leader's log."
          runbook: docs/runbook.md#calls-fail
      - alert: LeaseholdMemoryLimit
        # A cluster at its limit admits a few locks whenever others are released.
        expr: max_over_time(leasehold_node_problem{problem="memory_limit"}[1m]) == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} is at its memory limit: {{ $labels.cluster }} rejects new locks"
          action: "Release locks, close sessions, or give every node more memory and raise tuning.memory-mib."
          runbook: docs/runbook.md#calls-fail
      - alert: LeaseholdNamespaceClosed
        expr: min by (cluster) (leasehold_redis_closed_namespaces) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.cluster }} keeps a namespace closed to Redis clients, after a restore or an interrupted move"
          action: "`leasehold cluster health` names it. Decide which side owns its locks."
          runbook: docs/runbook.md#closed-namespaces
      - alert: LeaseholdNodeDown
        # Up less than half of the time: a node in a crash loop may still answer some scrapes.
        expr: avg_over_time(up{job="leasehold"}[4m]) < 0.5
        for: 8m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is down or in a crash loop"
          action: "Check why it stopped: `journalctl -u leasehold -n 50`. Then start the node, or its machine."
          runbook: docs/runbook.md#a-node-is-down-or-not-ready
      - alert: LeaseholdNodeMissing
        expr: max by (cluster) (leasehold_voters) - count by (cluster) (up{job="leasehold"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Prometheus does not find {{ $value }} of the nodes of {{ $labels.cluster }}"
          action: "Check `kubectl get pods` for a deleted or Pending pod, and the scrape configuration."
          runbook: docs/runbook.md#missing-nodes
      - alert: LeaseholdNotReady
        # A partitioned node reports no leader, so check whether any node in the cluster has one.
        expr: |
          max_over_time(leasehold_ready[5m]) == 0
            and on (cluster) max by (cluster) (leasehold_has_leader) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is not ready although the cluster has a leader"
          action: "Check /readyz on this node: it reports what the node is waiting for."
          runbook: docs/runbook.md#a-node-is-down-or-not-ready
      - alert: LeaseholdDiskHangs
        # The node exits after a minute, so remember the stall.
        expr: max_over_time(leasehold_disk_stall_seconds[15m]) > 10
        labels: {severity: ticket}
        annotations:
          summary: "The disk of {{ $labels.instance }} has stopped completing writes"
          action: "Check `dmesg` and `iostat -x 1` on that machine."
          runbook: docs/runbook.md#a-sick-node-or-link
      - alert: LeaseholdNodeSick
        expr: avg_over_time(leasehold_node_problem{problem!="memory_limit"}[2m]) > 0.5
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not count towards the quorum: {{ $labels.problem }}"
          action: "`leasehold cluster health` describes the problem and its remedy."
          runbook: docs/runbook.md#a-sick-node-or-link
      - alert: LeaseholdLinkBroken
        # A node that is down has its own alert, so require that all voters report.
        expr: |
          min by (cluster) (avg_over_time(leasehold_peer_link_up[2m])) < 0.5
            and count by (cluster) (leasehold_voters) >= max by (cluster) (leasehold_voters)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Two running nodes of {{ $labels.cluster }} cannot reach each other"
          action: "`leasehold cluster health` names them. Check the firewall, the routes and the MTU."
          runbook: docs/runbook.md#a-sick-node-or-link
      - alert: LeaseholdLeaderChanges
        # A rolling restart of five nodes changes the leader up to five times.
        expr: max by (cluster) (max_over_time(leasehold_term[15m]) - min_over_time(leasehold_term[15m])) > 7
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.cluster }} had {{ $value }} elections in 15 minutes"
          action: "Check for an overloaded machine, packet loss, or nodes that restart."
          runbook: docs/runbook.md#frequent-elections-or-slow-writes
      - alert: LeaseholdSlowDisk
        expr: |
          histogram_quantile(0.99, sum by (cluster, instance, le) (rate(leasehold_log_sync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Log writes on {{ $labels.instance }} take {{ $value | humanizeDuration }} at the 99th percentile"
          action: "Check what else uses this disk, or move the data directory to a faster one."
          runbook: docs/runbook.md#frequent-elections-or-slow-writes
      - alert: LeaseholdTimeHeldBack
        expr: increase(leasehold_log_time_dropped_seconds[10m]) > 5
        labels: {severity: ticket}
        annotations:
          summary: "The leader {{ $labels.instance }} stalled: leases are extended by {{ $value | humanizeDuration }}"
          action: "Check this machine's disk and CPU, and look for VM pauses."
          runbook: docs/runbook.md#frequent-elections-or-slow-writes
      - alert: LeaseholdClockSkew
        expr: abs(leasehold_clock_skew_seconds) > 2
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off the median of all voters"
          action: "Check time synchronization on this machine: `timedatectl`."
          runbook: docs/runbook.md#clock-skew
      - alert: LeaseholdDiskFills
        # Uses a range, because a node with a full disk is in a crash loop and answers few scrapes.
        expr: max_over_time(leasehold_disk_free_bytes[10m]) / max_over_time(leasehold_disk_bytes[10m]) < 0.2
        labels: {severity: ticket}
        annotations:
          summary: "The data disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          action: "Enlarge the file system, or delete files outside the data directory. Check the other nodes, too."
          runbook: docs/runbook.md#disk-full
      - alert: LeaseholdConnectionsRefused
        expr: increase(leasehold_connections_refused_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} is rejecting client connections"
          action: "Raise the limit named in the log, or have clients share connections."
          runbook: docs/runbook.md#connection-limit-reached
      - alert: LeaseholdVersionsMixed
        # Builds of one version differ in the label `build`, or in lacking it.
        expr: count by (cluster) (count by (cluster, version, build) (leasehold_build_info)) > 1
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: "The nodes of {{ $labels.cluster }} have been running different builds for a day"
          action: "Finish the upgrade: install the new version on the remaining nodes."
          runbook: docs/runbook.md#mixed-versions
      - alert: LeaseholdFormatLevelNotRaised
        # Only if every voter supports a higher level.
        expr: |
          count by (cluster) (leasehold_format_level_supported > leasehold_format_level) >= max by (cluster) (leasehold_voters)
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: "All nodes of {{ $labels.cluster }} have supported a higher format level for a day"
          action: "Run `leasehold cluster raise-level` to finish the upgrade. This rules out a rollback."
          runbook: docs/runbook.md#mixed-versions
      - alert: LeaseholdPlaintext
        # Expected during a migration to TLS, so alert only if the migration is left unfinished.
        expr: leasehold_plaintext_exposed == 1
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: "Other machines can connect to {{ $labels.instance }} without TLS"
          action: "Turn on TLS, or set `insecure` if the network is trusted."
          runbook: docs/runbook.md#plaintext-connections
      - alert: LeaseholdCertificateEnds
        expr: leasehold_certificate_expires_seconds < 7 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "Replace the certificate and its key. No restart is needed."
          runbook: docs/runbook.md#certificate-about-to-expire
      # The thresholds of the next rules are set with `leasehold track`. A node without a leader, or one that lags, omits
      # these series. Of the other nodes, each rule takes the most favorable value.
      - alert: LeaseholdLockNotRun
        # A lock that was never granted counts from the start of its tracking.
        expr: |
          time() - max by (cluster, namespace, lock) (
            leasehold_tracked_last_grant_timestamp_seconds or leasehold_tracked_since_timestamp_seconds
          ) > max by (cluster, namespace, lock) (leasehold_tracked_expect_every_seconds)
        for: 30s
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.lock }} in {{ $labels.namespace }} has not been acquired for {{ $value | humanizeDuration }}"
          action: "Check the job's scheduler and `leasehold history`. If the job is retired, run `leasehold untrack`."
          runbook: docs/runbook.md#lock-alerts
      - alert: LeaseholdLockNoSuccess
        # Only while the job still starts: otherwise LeaseholdLockNotRun fires.
        # A run of unknown outcome satisfies the threshold.
        expr: |
          time() - max by (cluster, namespace, lock) (
            leasehold_tracked_last_nonfailure_timestamp_seconds or leasehold_tracked_since_timestamp_seconds
          ) > max by (cluster, namespace, lock) (leasehold_tracked_expect_every_seconds)
          and time() - max by (cluster, namespace, lock) (leasehold_tracked_last_grant_timestamp_seconds)
            <= max by (cluster, namespace, lock) (leasehold_tracked_expect_every_seconds)
        for: 30s
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.lock }} in {{ $labels.namespace }} has had no successful run for {{ $value | humanizeDuration }}"
          action: "Find the exit status and the host with `leasehold history`, then read the job's log."
          runbook: docs/runbook.md#lock-alerts
      - alert: LeaseholdLockHeldTooLong
        expr: |
          min by (cluster, namespace, lock) (leasehold_tracked_holder_age_seconds)
            > max by (cluster, namespace, lock) (leasehold_tracked_held_max_seconds)
        for: 30s
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.lock }} in {{ $labels.namespace }} has been held for {{ $value | humanizeDuration }}"
          action: "Find the holder with `leasehold tracked -A`, and stop it if it hangs."
          runbook: docs/runbook.md#lock-alerts
      - alert: LeaseholdLockWaitingTooLong
        expr: |
          min by (cluster, namespace, lock) (leasehold_tracked_longest_wait_seconds)
            > max by (cluster, namespace, lock) (leasehold_tracked_wait_max_seconds)
        for: 30s
        labels: {severity: ticket}
        annotations:
          summary: "A request has waited {{ $value | humanizeDuration }} for {{ $labels.lock }} in {{ $labels.namespace }}"
          action: "Check the holder and the queue length with `leasehold tracked -A`."
          runbook: docs/runbook.md#lock-alerts
      - alert: LeaseholdTrackedPrefixFull
        expr: min by (cluster, namespace, pattern) (leasehold_tracked_prefix_full) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.pattern }} in {{ $labels.namespace }} cannot track any more locks"
          action: "Track narrower prefixes, then remove this one with `leasehold untrack`."
          runbook: docs/runbook.md#lock-alerts
      - alert: LeaseholdLimitAlmostReached
        # Only the leader counts, because a lagging node reports old usage.
        expr: |
          max by (cluster, namespace, exported_namespace, limit) (
            leasehold_limit_use_ratio and on (cluster, instance) leasehold_is_leader == 1
          ) > 0.8
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ or $labels.exported_namespace $labels.namespace $labels.cluster }} uses {{ $value | humanizePercentage }} of {{ $labels.limit }}"
          action: "Check `leasehold limits`, and look for a client that leaks leases."
          runbook: docs/runbook.md#lock-alerts
