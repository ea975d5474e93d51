# Alerts about a Flotilla cluster, for its workspace `system` and for a Prometheus that scrapes /metrics.
# The labels cluster, namespace and job tell clusters apart. None of them is required.
groups:
# These rules read only current values. While the workspace `system` cannot evaluate them, each node does so on its own metrics.
# Every node reports its view of the cluster. The median and the average ignore a minority that is cut off or has stopped reporting.
- name: flotilla-health
  interval: 30s
  rules:
  - alert: FlotillaNoLeader
    expr: quantile by (cluster, namespace, job) (0.5, flotilla_cluster_groups{state="without_quorum"}) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Raft groups have lost their quorum and cannot elect a leader. Their writes and queries fail.
      runbook: docs/operate/runbooks.md#flotillanoleader
  - alert: FlotillaUnderReplicated
    expr: quantile by (cluster, namespace, job) (0.5, flotilla_cluster_groups{state="under_replicated"}) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Raft groups have fewer available replicas than their target. Another failure can stop them.
      runbook: docs/operate/runbooks.md#flotillaunderreplicated
  - alert: FlotillaNodeDown
    expr: avg by (cluster, namespace, job, node_name) (flotilla_cluster_node_reachable) <= 0.5
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.node_name }} does not answer the other nodes.
      runbook: docs/operate/runbooks.md#flotillanodedown
  - alert: FlotillaSettingsDiffer
    # A rolling change passes from node to node, and has time to end.
    expr: max by (cluster, namespace, job, node_name, setting, agreement) (flotilla_cluster_setting_differs) > 0
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.node_name }} differs from the others in {{ $labels.setting }}, which {{ $labels.agreement }} be the same on all nodes.
      runbook: docs/operate/runbooks.md#flotillasettingsdiffer
  - alert: FlotillaNodeImpaired
    # A node that restarts writes no stale markers, so only its newest report counts.
    expr: |
      max by (cluster, namespace, job, node_name, cause) (
        flotilla_cluster_node_impaired
        unless timestamp(flotilla_cluster_node_impaired)
          < ignoring (cause, node_id, node_name) group_left timestamp(flotilla_raft_leaderless_replicas)
      ) > 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.node_name }} answers, but makes little or no progress. The cause is {{ $labels.cause }}.
      runbook: docs/operate/runbooks.md#flotillanodeimpaired
  - alert: FlotillaReplicaWithoutLeader
    expr: flotilla_raft_leaderless_replicas > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Replicas on {{ $labels.instance }} know no leader.
      runbook: docs/operate/runbooks.md#flotillareplicawithoutleader
  # The duties that are left out have alerts with names of their own.
  - alert: FlotillaWorkOverdue
    expr: |
      max by (cluster, namespace, job, workspace, duty) (
        flotilla_overdue_seconds{state="late", duty!~"forwarding|backups|cooling"} or flotilla_overdue_seconds{state="dropped", duty="alerts"}
      )
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Work of the duty {{ $labels.duty }} is overdue or was dropped in workspace {{ $labels.workspace }}.
      runbook: docs/operate/runbooks.md#flotillaworkoverdue
  - alert: FlotillaDiskLow
    expr: flotilla_disk_free_bytes < 3 * flotilla_disk_reserve_bytes
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The free space on {{ $labels.instance }} is less than three times its reserve.
      runbook: docs/operate/runbooks.md#flotilladisklow
  - alert: FlotillaDiskFull
    expr: flotilla_disk_full > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The disk of {{ $labels.instance }} is full, and its replicas accept no writes.
      runbook: docs/operate/runbooks.md#flotilladiskfull
  - alert: FlotillaClockSkew
    expr: abs(flotilla_clock_offset_seconds) > 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The clock of {{ $labels.instance }} is off by more than 1 s. At 2 s, the node stops leading.
      runbook: docs/operate/runbooks.md#flotillaclockskew
  - alert: FlotillaClockJump
    expr: quantile by (cluster, namespace, job) (0.5, abs(flotilla_clock_jump_seconds)) > 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: The clocks of the cluster have jumped by more than an hour. Correct them, or confirm the new time.
      runbook: docs/operate/runbooks.md#flotillaclockjump
  - alert: FlotillaKeyUnavailable
    expr: flotilla_workspaces_without_key > 0 or flotilla_failed_key_probes > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: '{{ $labels.instance }} cannot unwrap the data key of a workspace.'
      runbook: docs/operate/runbooks.md#flotillakeyunavailable
  - alert: FlotillaDataDamaged
    expr: flotilla_quarantined_days > 0 or flotilla_chunkdb_background_errors > 0 or flotilla_chunkdb_awaits_restart > 0
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.instance }} has damaged data that it has not repaired.'
      runbook: docs/operate/runbooks.md#flotilladatadamaged
  - alert: FlotillaInvariantViolated
    expr: flotilla_invariant_violations_total > 0
    labels: {severity: critical}
    annotations:
      summary: '{{ $labels.instance }} has detected a violation of invariant {{ $labels.rule }}.'
      runbook: docs/operate/runbooks.md#flotillainvariantviolated
  - alert: FlotillaPanicked
    expr: flotilla_panics_total > 0
    labels: {severity: warning}
    annotations:
      summary: A request or the rules of a workspace have panicked on {{ $labels.instance }}.
      runbook: docs/operate/runbooks.md#flotillapanicked
  - alert: FlotillaMemoryHigh
    expr: process_resident_memory_bytes / flotilla_memory_limit_bytes > 0.9
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.instance }} uses more than 90% of its memory. At 100%, the kernel kills it.'
      runbook: docs/operate/runbooks.md#flotillamemoryhigh
  - alert: FlotillaCertificateExpiring
    expr: flotilla_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The {{ $labels.door }} certificate of {{ $labels.instance }} is valid for less than 14 more days.
      runbook: docs/operate/runbooks.md#flotillacertificateexpiring
  - alert: FlotillaCertificateUnusable
    expr: flotilla_tls_certificate_faults > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The {{ $labels.door }} certificate of {{ $labels.instance }} is invalid, or its renewal was refused.
      runbook: docs/operate/runbooks.md#flotillacertificateunusable

# The matcher workspace!="" excludes the metrics of a real Prometheus or Alertmanager, which have the same names.
- name: flotilla-service
  interval: 1m
  rules:
  - alert: FlotillaScrapeFailing
    expr: up{job=~".*flotilla.*"} == 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: Prometheus cannot scrape {{ $labels.instance }}.
      runbook: docs/operate/runbooks.md#flotillascrapefailing
  # An upgrade and a change of settings restart a node twice.
  - alert: FlotillaNodeRestarting
    expr: changes(process_start_time_seconds[1h]) > 2 and last_over_time(flotilla_memory_limit_bytes[1h])
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.instance }} has restarted at least three times in the last hour.'
      runbook: docs/operate/runbooks.md#flotillanoderestarting
  - alert: FlotillaDiskFilling
    expr: predict_linear(flotilla_disk_free_bytes[3h], 24 * 3600) < flotilla_disk_reserve_bytes
    for: 2h
    labels: {severity: warning}
    annotations:
      summary: At the current rate, the disk of {{ $labels.instance }} is full within a day.
      runbook: docs/operate/runbooks.md#flotilladiskfilling
  - alert: FlotillaWritesFailing
    expr: sum by (cluster, namespace, job, reason) (rate(flotilla_refused_writes_total{reason=~"no_room|unavailable"}[5m])) > 0
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: Write requests keep failing with status 503 and the reason {{ $labels.reason }}.
      runbook: docs/operate/runbooks.md#flotillawritesfailing
  - alert: FlotillaSamplesDiscarded
    expr: sum by (cluster, namespace, job, workspace, reason) (rate(flotilla_discarded_samples_total{reason!="relabel"}[5m])) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Workspace {{ $labels.workspace }} keeps discarding samples with the reason {{ $labels.reason }}.
      runbook: docs/operate/runbooks.md#flotillasamplesdiscarded
  - alert: FlotillaWorkspaceNearLimit
    expr: |
      (
          label_replace(sum by (cluster, namespace, job, workspace) (flotilla_active_series), "limit", "max_series", "", "")
        or
          label_replace(sum by (cluster, namespace, job, workspace) (rate(flotilla_ingest_samples_total[5m])), "limit", "ingestion_rate", "", "")
      )
      / max by (cluster, namespace, job, workspace, limit) (flotilla_configured_limit) > 0.8
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Workspace {{ $labels.workspace }} uses more than 80% of its limit {{ $labels.limit }}.
      runbook: docs/operate/runbooks.md#flotillaworkspacenearlimit
  - alert: FlotillaSeriesMemoryHigh
    expr: max by (cluster, namespace, job, workspace) (flotilla_series_memory_fair_share_ratio) > 0.75
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: Workspace {{ $labels.workspace }} uses more than 75% of its fair share of series memory. At 100%, new series are rejected.
      runbook: docs/operate/runbooks.md#flotillaseriesmemoryhigh
  - alert: FlotillaScrapedSamplesDropped
    expr: sum by (cluster, namespace, job, workspace) (increase(flotilla_scrape_dropped_samples_total[10m])) > 0
    labels: {severity: warning}
    annotations:
      summary: Scraped samples of workspace {{ $labels.workspace }} were lost, because they could not be written and the queue was full.
      runbook: docs/operate/runbooks.md#flotillascrapedsamplesdropped
  - alert: FlotillaScrapesMissed
    expr: sum by (cluster, namespace, job, workspace) (rate(flotilla_scrape_missed_slots_total[10m])) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Nodes keep skipping scrapes of workspace {{ $labels.workspace }}.
      runbook: docs/operate/runbooks.md#flotillascrapesmissed
  - alert: FlotillaScrapeJobsFailing
    expr: max by (cluster, namespace, job, workspace) (flotilla_scrape_faulty_pools) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Scrape jobs or monitors of workspace {{ $labels.workspace }} do not work, so targets may be missing.
      runbook: docs/operate/runbooks.md#flotillascrapejobsfailing
  - alert: FlotillaRuleFailures
    expr: sum by (cluster, namespace, job, workspace) (rate(prometheus_rule_evaluation_failures_total{workspace!=""}[10m])) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Rules of workspace {{ $labels.workspace }} keep failing.
      runbook: docs/operate/runbooks.md#flotillarulefailures
  - alert: FlotillaAlertsOmitted
    expr: sum by (cluster, namespace, job, workspace) (flotilla_rule_omitted_alerts) > 0
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: Rules of workspace {{ $labels.workspace }} have more alerts than fit. The omitted ones notify nobody.
      runbook: docs/operate/runbooks.md#flotillaalertsomitted
  - alert: FlotillaRuleEvaluationsMissed
    expr: sum by (cluster, namespace, job, workspace) (rate(prometheus_rule_group_iterations_missed_total{workspace!=""}[10m])) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Rule groups of workspace {{ $labels.workspace }} take longer than their interval and skip evaluations.
      runbook: docs/operate/runbooks.md#flotillaruleevaluationsmissed
  - alert: FlotillaNotificationFailures
    expr: |
      sum by (cluster, namespace, job, workspace, integration) (
          rate(alertmanager_notifications_failed_total{workspace!=""}[15m]) > 0
        or
          rate(prometheus_notifications_dropped_total{workspace!=""}[15m]) > 0
        or
          flotilla_alertmanager_definition_invalid > 0
      )
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: Notifications of workspace {{ $labels.workspace }} are not delivered.
      runbook: docs/operate/runbooks.md#flotillanotificationfailures
  - alert: FlotillaColdStoreUnreachable
    expr: flotilla_cold_problems{kind="store"} > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The node cannot use the cold store. Queries of cold days fail.
      runbook: docs/operate/runbooks.md#flotillacoldstoreunreachable
  # Only the leader of a shard knows of damage, and a new leader needs about a minute to find it again.
  - alert: FlotillaColdDayDamaged
    expr: max by (cluster, namespace, job) (flotilla_cold_problems{kind="damage"}) > 0
    keep_firing_for: 5m
    labels: {severity: critical}
    annotations:
      summary: Objects in the cold store are missing or damaged. Queries of their days fail.
      runbook: docs/operate/runbooks.md#flotillacolddaydamaged
  - alert: FlotillaColdTierStalled
    expr: max by (cluster, namespace, job, kind) (flotilla_cold_problems{kind=~"stuck|paused|flags"}) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The cold tier does not move days or remove objects. The problem has the kind {{ $labels.kind }}.
      runbook: docs/operate/runbooks.md#flotillacoldtierstalled
  - alert: FlotillaForwardingBehind
    expr: max by (cluster, namespace, job, workspace, remote_name) (flotilla_overdue_seconds{duty="forwarding"}) > 300
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The destination {{ $labels.remote_name }} of workspace {{ $labels.workspace }} is more than 5 minutes behind.
      runbook: docs/operate/runbooks.md#flotillaforwardingbehind
  - alert: FlotillaForwardingLosses
    expr: time() - max by (cluster, namespace, job, workspace, remote_name) (flotilla_forward_last_loss_timestamp_seconds > 0) < 3600
    labels: {severity: warning}
    annotations:
      summary: The destination {{ $labels.remote_name }} of workspace {{ $labels.workspace }} has refused or missed samples.
      runbook: docs/operate/runbooks.md#flotillaforwardinglosses
  - alert: FlotillaBackupLost
    expr: max by (cluster, namespace, job) (flotilla_backup_last_good_lost) > 0
    labels: {severity: warning}
    annotations:
      summary: Every good backup of the cluster is forgotten or damaged.
      runbook: docs/operate/runbooks.md#flotillabackuplost
  - alert: FlotillaBackupDamaged
    expr: max by (cluster, namespace, job) (flotilla_backup_damaged) > 0
    labels: {severity: warning}
    annotations:
      summary: The store has damaged backups of the cluster.
      runbook: docs/operate/runbooks.md#flotillabackupdamaged
  - alert: FlotillaBackupIncomplete
    expr: max by (cluster, namespace, job) (flotilla_backup_left_out_workspaces) > 0
    labels: {severity: warning}
    annotations:
      summary: The newest backup of the cluster lacks workspaces or their silences.
      runbook: docs/operate/runbooks.md#flotillabackupincomplete
  - alert: FlotillaBackupJobFailed
    expr: max by (cluster, namespace, job, kind) (flotilla_backup_last_job_failed) > 0
    labels: {severity: warning}
    annotations:
      summary: The last backup job of the kind {{ $labels.kind }} failed.
      runbook: docs/operate/runbooks.md#flotillabackupjobfailed
  # Before the first backup, the uptime takes the place of its age. Without a schedule, a backup is expected every day.
  - alert: FlotillaBackupTooOld
    expr: |
      max by (cluster, namespace, job) (
        flotilla_overdue_seconds{duty="backups"} or (flotilla_backup_age_seconds > 2 * 86400 + 3600 and flotilla_backup_interval_seconds == 0)
      )
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: No backup of the cluster has succeeded for more than two backup intervals.
      runbook: docs/operate/runbooks.md#flotillabackuptooold
