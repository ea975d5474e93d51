# Run with `flotilla tool test-rules` or `promtool test rules`.
rule_files: [../helm/flotilla/files/alerts.yml]
tests:
- name: a majority of the nodes must see the lost quorum
  input_series:
  - {series: 'flotilla_cluster_groups{instance="a", state="without_quorum"}', values: '4x10'}
  - {series: 'flotilla_cluster_groups{instance="b", state="without_quorum"}', values: '0x4 1x5'}
  - {series: 'flotilla_cluster_groups{instance="c", state="without_quorum"}', values: '0x10'}
  alert_rule_test:
  - {alertname: FlotillaNoLeader, eval_time: 5m}
  - alertname: FlotillaNoLeader
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: Raft groups have lost their quorum and cannot elect a leader. Their writes and queries fail.
        runbook: docs/operate/runbooks.md#flotillanoleader

- name: a short restart is tolerated
  input_series:
  - {series: 'flotilla_cluster_groups{instance="a", state="under_replicated"}', values: '3x2 0 3x10'}
  - {series: 'flotilla_cluster_groups{instance="a", state="healthy"}', values: '7x14'}
  alert_rule_test:
  - {alertname: FlotillaUnderReplicated, eval_time: 8m}
  - alertname: FlotillaUnderReplicated
    eval_time: 9m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: Raft groups have fewer available replicas than their target. Another failure can stop them.
        runbook: docs/operate/runbooks.md#flotillaunderreplicated

- name: the last view of a dead node neither hides nor causes an alert
  input_series:
  - {series: 'flotilla_cluster_node_reachable{instance="a", node_name="c"}', values: '0x5'}
  - {series: 'flotilla_cluster_node_reachable{instance="b", node_name="c"}', values: '0x5'}
  - {series: 'flotilla_cluster_node_reachable{instance="c", node_name="c"}', values: '1'}
  - {series: 'flotilla_cluster_node_reachable{instance="a", node_name="a"}', values: '1x5'}
  - {series: 'flotilla_cluster_node_reachable{instance="b", node_name="a"}', values: '1x5'}
  - {series: 'flotilla_cluster_node_reachable{instance="c", node_name="a"}', values: '0'}
  alert_rule_test:
  - {alertname: FlotillaNodeDown, eval_time: 1m}
  - alertname: FlotillaNodeDown
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: warning, node_name: c}
      exp_annotations:
        summary: Node c does not answer the other nodes.
        runbook: docs/operate/runbooks.md#flotillanodedown

- name: the last report of a node that has restarted since does not count
  input_series:
  - {series: 'flotilla_cluster_node_impaired{instance="a", node_name="c", cause="disk"}', values: '1'}
  - {series: 'flotilla_raft_leaderless_replicas{instance="a"}', values: '0x5'}
  alert_rule_test:
  - {alertname: FlotillaNodeImpaired, eval_time: 2m}

- name: an impaired node is reported once, whichever nodes see it
  input_series:
  - {series: 'flotilla_cluster_node_impaired{instance="a", node_name="c", cause="disk"}', values: '1x5'}
  - {series: 'flotilla_cluster_node_impaired{instance="b", node_name="c", cause="disk"}', values: '1x5'}
  alert_rule_test:
  - {alertname: FlotillaNodeImpaired, eval_time: 30s}
  - alertname: FlotillaNodeImpaired
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: warning, node_name: c, cause: disk}
      exp_annotations:
        summary: Node c answers, but makes little or no progress. The cause is disk.
        runbook: docs/operate/runbooks.md#flotillanodeimpaired

- name: an election is tolerated
  input_series:
  - {series: 'flotilla_raft_leaderless_replicas{instance="a"}', values: '1x6'}
  - {series: 'flotilla_raft_leaderless_replicas{instance="b"}', values: '1 0x5'}
  alert_rule_test:
  - {alertname: FlotillaReplicaWithoutLeader, eval_time: 4m}
  - alertname: FlotillaReplicaWithoutLeader
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations:
        summary: Replicas on a know no leader.
        runbook: docs/operate/runbooks.md#flotillareplicawithoutleader

- name: free space is compared with the reserve of the same node
  input_series:
  - {series: 'flotilla_disk_free_bytes{instance="a"}', values: '299x3'}
  - {series: 'flotilla_disk_reserve_bytes{instance="a"}', values: '100x3'}
  - {series: 'flotilla_disk_free_bytes{instance="b"}', values: '299x3'}
  - {series: 'flotilla_disk_reserve_bytes{instance="b"}', values: '99x3'}
  alert_rule_test:
  - {alertname: FlotillaDiskLow, eval_time: 1m}
  - alertname: FlotillaDiskLow
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations:
        summary: The free space on a is less than three times its reserve.
        runbook: docs/operate/runbooks.md#flotilladisklow

- name: one disk is full
  input_series:
  - {series: 'flotilla_disk_full{instance="a"}', values: '0 1x3'}
  - {series: 'flotilla_disk_full{instance="b"}', values: '0x4'}
  alert_rule_test:
  - {alertname: FlotillaDiskFull, eval_time: 1m}
  - alertname: FlotillaDiskFull
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: critical, instance: a}
      exp_annotations:
        summary: The disk of a is full, and its replicas accept no writes.
        runbook: docs/operate/runbooks.md#flotilladiskfull

- name: all clocks have jumped
  input_series:
  - {series: 'flotilla_clock_jump_seconds{instance="a"}', values: '0 -86400x3'}
  alert_rule_test:
  - {alertname: FlotillaClockJump, eval_time: 1m}
  - alertname: FlotillaClockJump
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: The clocks of the cluster have jumped by more than an hour. Correct them, or confirm the new time.
        runbook: docs/operate/runbooks.md#flotillaclockjump

- name: a clock is behind
  input_series:
  - {series: 'flotilla_clock_offset_seconds{instance="a"}', values: '-1.5x3'}
  - {series: 'flotilla_clock_offset_seconds{instance="b"}', values: '0.9x3'}
  alert_rule_test:
  - {alertname: FlotillaClockSkew, eval_time: 1m}
  - alertname: FlotillaClockSkew
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations:
        summary: The clock of a is off by more than 1 s. At 2 s, the node stops leading.
        runbook: docs/operate/runbooks.md#flotillaclockskew

- name: a key probe fails
  input_series:
  - {series: 'flotilla_workspaces_without_key{instance="a"}', values: '0x6'}
  - {series: 'flotilla_failed_key_probes{instance="a"}', values: '1x6'}
  alert_rule_test:
  - {alertname: FlotillaKeyUnavailable, eval_time: 4m}
  - alertname: FlotillaKeyUnavailable
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: critical, instance: a}
      exp_annotations:
        summary: a cannot unwrap the data key of a workspace.
        runbook: docs/operate/runbooks.md#flotillakeyunavailable

- name: damage that is repaired is tolerated
  input_series:
  - {series: 'flotilla_quarantined_days{instance="a"}', values: '1x31'}
  - {series: 'flotilla_chunkdb_awaits_restart{instance="a"}', values: '1x31'}
  - {series: 'flotilla_quarantined_days{instance="b"}', values: '1x10 0x20'}
  alert_rule_test:
  - {alertname: FlotillaDataDamaged, eval_time: 29m}
  - alertname: FlotillaDataDamaged
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations:
        summary: a has damaged data that it has not repaired.
        runbook: docs/operate/runbooks.md#flotilladatadamaged

- name: one violation is enough
  input_series:
  - {series: 'flotilla_invariant_violations_total{instance="a", rule="C1"}', values: '0 1'}
  alert_rule_test:
  - {alertname: FlotillaInvariantViolated, eval_time: 0m}
  - alertname: FlotillaInvariantViolated
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: critical, instance: a, rule: C1}
      exp_annotations:
        summary: a has detected a violation of invariant C1.
        runbook: docs/operate/runbooks.md#flotillainvariantviolated

- name: one panic is enough
  input_series:
  - {series: 'flotilla_panics_total{instance="a"}', values: '0 1'}
  alert_rule_test:
  - {alertname: FlotillaPanicked, eval_time: 0m}
  - alertname: FlotillaPanicked
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations:
        summary: A request or the rules of a workspace have panicked on a.
        runbook: docs/operate/runbooks.md#flotillapanicked

- name: one node stays near its memory limit and one only touches it
  input_series:
  - {series: 'flotilla_memory_limit_bytes{instance="a"}', values: '100x4'}
  - {series: 'flotilla_memory_limit_bytes{instance="b"}', values: '100x4'}
  - {series: 'process_resident_memory_bytes{instance="a"}', values: '90 91x3'}
  - {series: 'process_resident_memory_bytes{instance="b"}', values: '50 95 95 80 95'}
  alert_rule_test:
  - {alertname: FlotillaMemoryHigh, eval_time: 2m}
  - alertname: FlotillaMemoryHigh
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations:
        summary: a uses more than 90% of its memory. At 100%, the kernel kills it.
        runbook: docs/operate/runbooks.md#flotillamemoryhigh

- name: the third restart of a node counts, and those of other programs do not
  input_series:
  - {series: 'flotilla_memory_limit_bytes{instance="a"}', values: '100x70'}
  - {series: 'process_start_time_seconds{instance="a"}', values: '0 50 110 170x67'}
  - {series: 'process_start_time_seconds{instance="other"}', values: '0+60x70'}
  alert_rule_test:
  - {alertname: FlotillaNodeRestarting, eval_time: 2m}
  - alertname: FlotillaNodeRestarting
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations:
        summary: a has restarted at least three times in the last hour.
        runbook: docs/operate/runbooks.md#flotillanoderestarting
  - {alertname: FlotillaNodeRestarting, eval_time: 65m}

- name: a rule omits alerts
  input_series:
  - {series: 'flotilla_rule_omitted_alerts{instance="a", workspace="w"}', values: '0 70000x3'}
  alert_rule_test:
  - {alertname: FlotillaAlertsOmitted, eval_time: 2m}
  - alertname: FlotillaAlertsOmitted
    eval_time: 3m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w}
      exp_annotations:
        summary: Rules of workspace w have more alerts than fit. The omitted ones notify nobody.
        runbook: docs/operate/runbooks.md#flotillaalertsomitted

- name: one certificate expires in 13 days and one in 15
  input_series:
  - {series: 'flotilla_tls_certificate_expiry_timestamp_seconds{instance="a", door="rpc"}', values: '1123200x6'}
  - {series: 'flotilla_tls_certificate_expiry_timestamp_seconds{instance="a", door="web"}', values: '1296000x6'}
  alert_rule_test:
  - {alertname: FlotillaCertificateExpiring, eval_time: 4m}
  - alertname: FlotillaCertificateExpiring
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a, door: rpc}
      exp_annotations:
        summary: The rpc certificate of a is valid for less than 14 more days.
        runbook: docs/operate/runbooks.md#flotillacertificateexpiring

- name: one difference lasts and one ends with its rolling change
  input_series:
  - {series: 'flotilla_cluster_setting_differs{instance="a", node_name="c", setting="auth.enabled", agreement="must"}', values: '1x31'}
  - {series: 'flotilla_cluster_setting_differs{instance="b", node_name="c", setting="auth.enabled", agreement="must"}', values: '1x31'}
  - {series: 'flotilla_cluster_setting_differs{instance="a", node_name="b", setting="backup.url", agreement="must"}', values: '1x10'}
  alert_rule_test:
  - {alertname: FlotillaSettingsDiffer, eval_time: 29m}
  - alertname: FlotillaSettingsDiffer
    eval_time: 30m
    exp_alerts:
    - exp_labels: {severity: warning, node_name: c, setting: auth.enabled, agreement: must}
      exp_annotations:
        summary: Node c differs from the others in auth.enabled, which must be the same on all nodes.
        runbook: docs/operate/runbooks.md#flotillasettingsdiffer

- name: one renewal is refused
  input_series:
  - {series: 'flotilla_tls_certificate_faults{instance="a", door="rpc"}', values: '1x6'}
  - {series: 'flotilla_tls_certificate_faults{instance="a", door="web"}', values: '0x6'}
  alert_rule_test:
  - {alertname: FlotillaCertificateUnusable, eval_time: 4m}
  - alertname: FlotillaCertificateUnusable
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a, door: rpc}
      exp_annotations:
        summary: The rpc certificate of a is invalid, or its renewal was refused.
        runbook: docs/operate/runbooks.md#flotillacertificateunusable

- name: other jobs are ignored
  input_series:
  - {series: 'up{instance="a", job="flotilla"}', values: '0x3'}
  - {series: 'up{instance="a", job="node"}', values: '0x3'}
  alert_rule_test:
  - {alertname: FlotillaScrapeFailing, eval_time: 1m}
  - alertname: FlotillaScrapeFailing
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a, job: flotilla}
      exp_annotations:
        summary: Prometheus cannot scrape a.
        runbook: docs/operate/runbooks.md#flotillascrapefailing

- name: one disk has ten hours left and one has a week
  input_series:
  - {series: 'flotilla_disk_free_bytes{instance="a"}', values: '700-1x130'}
  - {series: 'flotilla_disk_reserve_bytes{instance="a"}', values: '100x130'}
  - {series: 'flotilla_disk_free_bytes{instance="b"}', values: '10180-1x130'}
  - {series: 'flotilla_disk_reserve_bytes{instance="b"}', values: '100x130'}
  alert_rule_test:
  - {alertname: FlotillaDiskFilling, eval_time: 119m}
  - alertname: FlotillaDiskFilling
    eval_time: 125m
    exp_alerts:
    - exp_labels: {severity: warning, instance: a}
      exp_annotations:
        summary: At the current rate, the disk of a is full within a day.
        runbook: docs/operate/runbooks.md#flotilladiskfilling

- name: errors of clients are ignored
  input_series:
  - {series: 'flotilla_refused_writes_total{reason="unavailable"}', values: '0+1x12'}
  - {series: 'flotilla_refused_writes_total{reason="malformed"}', values: '0+1x12'}
  alert_rule_test:
  - {alertname: FlotillaWritesFailing, eval_time: 10m}
  - alertname: FlotillaWritesFailing
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: critical, reason: unavailable}
      exp_annotations:
        summary: Write requests keep failing with status 503 and the reason unavailable.
        runbook: docs/operate/runbooks.md#flotillawritesfailing

- name: relabel rules and single bursts are ignored
  input_series:
  - {series: 'flotilla_discarded_samples_total{workspace="w", reason="sample-too-old"}', values: '0+5x17'}
  - {series: 'flotilla_discarded_samples_total{workspace="w", reason="relabel"}', values: '0+5x17'}
  - {series: 'flotilla_discarded_samples_total{workspace="w", reason="rate_limited"}', values: '0 900x16'}
  alert_rule_test:
  - {alertname: FlotillaSamplesDiscarded, eval_time: 15m}
  - alertname: FlotillaSamplesDiscarded
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w, reason: sample-too-old}
      exp_annotations:
        summary: Workspace w keeps discarding samples with the reason sample-too-old.
        runbook: docs/operate/runbooks.md#flotillasamplesdiscarded

- name: usage is summed over the nodes
  input_series:
  - {series: 'flotilla_active_series{instance="a", workspace="w"}', values: '45x25'}
  - {series: 'flotilla_active_series{instance="b", workspace="w"}', values: '45x25'}
  - {series: 'flotilla_configured_limit{instance="a", workspace="w", limit="max_series"}', values: '100x25'}
  - {series: 'flotilla_active_series{instance="a", workspace="v"}', values: '70x25'}
  - {series: 'flotilla_configured_limit{instance="a", workspace="v", limit="max_series"}', values: '100x25'}
  - {series: 'flotilla_ingest_samples_total{instance="a", workspace="v"}', values: '0+540x25'}
  - {series: 'flotilla_configured_limit{instance="a", workspace="v", limit="ingestion_rate"}', values: '10x25'}
  alert_rule_test:
  - {alertname: FlotillaWorkspaceNearLimit, eval_time: 14m}
  - alertname: FlotillaWorkspaceNearLimit
    eval_time: 22m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w, limit: max_series}
      exp_annotations:
        summary: Workspace w uses more than 80% of its limit max_series.
        runbook: docs/operate/runbooks.md#flotillaworkspacenearlimit
    - exp_labels: {severity: warning, workspace: v, limit: ingestion_rate}
      exp_annotations:
        summary: Workspace v uses more than 80% of its limit ingestion_rate.
        runbook: docs/operate/runbooks.md#flotillaworkspacenearlimit

- name: the node with the least series memory decides
  input_series:
  - {series: 'flotilla_series_memory_fair_share_ratio{instance="a", workspace="w"}', values: '0.3x5'}
  - {series: 'flotilla_series_memory_fair_share_ratio{instance="b", workspace="w"}', values: '0.7 0.8x4'}
  - {series: 'flotilla_series_memory_fair_share_ratio{instance="b", workspace="v"}', values: '0.7x5'}
  alert_rule_test:
  - {alertname: FlotillaSeriesMemoryHigh, eval_time: 1m}
  - alertname: FlotillaSeriesMemoryHigh
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w}
      exp_annotations:
        summary: Workspace w uses more than 75% of its fair share of series memory. At 100%, new series are rejected.
        runbook: docs/operate/runbooks.md#flotillaseriesmemoryhigh

- name: one loss of scraped samples fires at once, and ends
  input_series:
  - {series: 'flotilla_scrape_dropped_samples_total{workspace="w"}', values: '0 0 900x15'}
  - {series: 'flotilla_scrape_dropped_samples_total{workspace="v"}', values: '0x17'}
  alert_rule_test:
  - {alertname: FlotillaScrapedSamplesDropped, eval_time: 1m}
  - alertname: FlotillaScrapedSamplesDropped
    eval_time: 2m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w}
      exp_annotations:
        summary: Scraped samples of workspace w were lost, because they could not be written and the queue was full.
        runbook: docs/operate/runbooks.md#flotillascrapedsamplesdropped
  - {alertname: FlotillaScrapedSamplesDropped, eval_time: 13m}

- name: the scrapes that one pause skips are tolerated
  input_series:
  - {series: 'flotilla_scrape_missed_slots_total{workspace="w"}', values: '0+1x17'}
  - {series: 'flotilla_scrape_missed_slots_total{workspace="v"}', values: '0 9x16'}
  alert_rule_test:
  - {alertname: FlotillaScrapesMissed, eval_time: 15m}
  - alertname: FlotillaScrapesMissed
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w}
      exp_annotations:
        summary: Nodes keep skipping scrapes of workspace w.
        runbook: docs/operate/runbooks.md#flotillascrapesmissed

- name: a short failure of discovery is tolerated
  input_series:
  - {series: 'flotilla_scrape_faulty_pools{workspace="w"}', values: '1x12'}
  - {series: 'flotilla_scrape_faulty_pools{workspace="v"}', values: '1x4 0x7'}
  alert_rule_test:
  - alertname: FlotillaScrapeJobsFailing
    eval_time: 11m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w}
      exp_annotations:
        summary: Scrape jobs or monitors of workspace w do not work, so targets may be missing.
        runbook: docs/operate/runbooks.md#flotillascrapejobsfailing

- name: the rules of a real Prometheus are ignored
  input_series:
  - {series: 'prometheus_rule_evaluation_failures_total{workspace="w"}', values: '0+1x17'}
  - {series: 'prometheus_rule_evaluation_failures_total{job="prometheus"}', values: '0+1x17'}
  alert_rule_test:
  - {alertname: FlotillaRuleFailures, eval_time: 15m}
  - alertname: FlotillaRuleFailures
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w}
      exp_annotations:
        summary: Rules of workspace w keep failing.
        runbook: docs/operate/runbooks.md#flotillarulefailures

- name: one outage is tolerated
  input_series:
  - {series: 'prometheus_rule_group_iterations_missed_total{workspace="w"}', values: '0+1x17'}
  - {series: 'prometheus_rule_group_iterations_missed_total{workspace="v"}', values: '0 9x16'}
  alert_rule_test:
  - {alertname: FlotillaRuleEvaluationsMissed, eval_time: 15m}
  - alertname: FlotillaRuleEvaluationsMissed
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w}
      exp_annotations:
        summary: Rule groups of workspace w take longer than their interval and skip evaluations.
        runbook: docs/operate/runbooks.md#flotillaruleevaluationsmissed

- name: a receiver fails, an external Alertmanager fails, and a definition is invalid
  input_series:
  - {series: 'alertmanager_notifications_failed_total{workspace="w", integration="slack", reason="clientError"}', values: '0+1x7'}
  - {series: 'prometheus_notifications_dropped_total{workspace="v"}', values: '0+1x7'}
  - {series: 'flotilla_alertmanager_definition_invalid{workspace="v"}', values: '0x7'}
  - {series: 'flotilla_alertmanager_definition_invalid{workspace="u"}', values: '1x7'}
  - {series: 'alertmanager_notifications_failed_total{integration="slack"}', values: '0+1x7'}
  alert_rule_test:
  - {alertname: FlotillaNotificationFailures, eval_time: 4m}
  - alertname: FlotillaNotificationFailures
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: critical, workspace: w, integration: slack}
      exp_annotations:
        summary: Notifications of workspace w are not delivered.
        runbook: docs/operate/runbooks.md#flotillanotificationfailures
    - exp_labels: {severity: critical, workspace: v}
      exp_annotations:
        summary: Notifications of workspace v are not delivered.
        runbook: docs/operate/runbooks.md#flotillanotificationfailures
    - exp_labels: {severity: critical, workspace: u}
      exp_annotations:
        summary: Notifications of workspace u are not delivered.
        runbook: docs/operate/runbooks.md#flotillanotificationfailures

- name: each lasting problem of the cold tier has its alert
  input_series:
  - {series: 'flotilla_cold_problems{instance="a", kind="store"}', values: '1x20'}
  - {series: 'flotilla_cold_problems{instance="b", kind="store"}', values: '0x3 1x2 0x15'}
  - {series: 'flotilla_cold_problems{instance="a", kind="damage"}', values: '0 1x2 0x17'}
  - {series: 'flotilla_cold_problems{instance="a", kind="stuck"}', values: '1x20'}
  - {series: 'flotilla_cold_problems{instance="b", kind="stuck"}', values: '0x20'}
  - {series: 'flotilla_cold_problems{instance="a", kind="paused"}', values: '1x20'}
  - {series: 'flotilla_cold_problems{instance="b", kind="paused"}', values: '1x20'}
  - {series: 'flotilla_cold_problems{instance="a", kind="flags"}', values: '0x20'}
  alert_rule_test:
  - {alertname: FlotillaColdStoreUnreachable, eval_time: 4m}
  - alertname: FlotillaColdStoreUnreachable
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: critical, instance: a, kind: store}
      exp_annotations:
        summary: The node cannot use the cold store. Queries of cold days fail.
        runbook: docs/operate/runbooks.md#flotillacoldstoreunreachable
  - {alertname: FlotillaColdDayDamaged, eval_time: 0m}
  - alertname: FlotillaColdDayDamaged
    eval_time: 6m
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        summary: Objects in the cold store are missing or damaged. Queries of their days fail.
        runbook: docs/operate/runbooks.md#flotillacolddaydamaged
  - {alertname: FlotillaColdDayDamaged, eval_time: 12m}
  - {alertname: FlotillaColdTierStalled, eval_time: 14m}
  - alertname: FlotillaColdTierStalled
    eval_time: 16m
    exp_alerts:
    - exp_labels: {severity: warning, kind: paused}
      exp_annotations:
        summary: The cold tier does not move days or remove objects. The problem has the kind paused.
        runbook: docs/operate/runbooks.md#flotillacoldtierstalled
    - exp_labels: {severity: warning, kind: stuck}
      exp_annotations:
        summary: The cold tier does not move days or remove objects. The problem has the kind stuck.
        runbook: docs/operate/runbooks.md#flotillacoldtierstalled

- name: each problem of the stored backups has its alert
  input_series:
  - {series: 'flotilla_backup_last_good_lost{cluster="bad"}', values: '1x2'}
  - {series: 'flotilla_backup_last_good_lost{cluster="good"}', values: '0x2'}
  - {series: 'flotilla_backup_damaged{cluster="bad"}', values: '1x2'}
  - {series: 'flotilla_backup_damaged{cluster="good"}', values: '0x2'}
  - {series: 'flotilla_backup_left_out_workspaces{cluster="bad"}', values: '1x2'}
  - {series: 'flotilla_backup_left_out_workspaces{cluster="good"}', values: '0x2'}
  - {series: 'flotilla_backup_last_job_failed{cluster="bad", kind="forget"}', values: '1x2'}
  - {series: 'flotilla_backup_last_job_failed{cluster="good", kind="forget"}', values: '0x2'}
  alert_rule_test:
  - alertname: FlotillaBackupLost
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: warning, cluster: bad}
      exp_annotations:
        summary: Every good backup of the cluster is forgotten or damaged.
        runbook: docs/operate/runbooks.md#flotillabackuplost
  - alertname: FlotillaBackupDamaged
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: warning, cluster: bad}
      exp_annotations:
        summary: The store has damaged backups of the cluster.
        runbook: docs/operate/runbooks.md#flotillabackupdamaged
  - alertname: FlotillaBackupIncomplete
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: warning, cluster: bad}
      exp_annotations:
        summary: The newest backup of the cluster lacks workspaces or their silences.
        runbook: docs/operate/runbooks.md#flotillabackupincomplete
  - alertname: FlotillaBackupJobFailed
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: warning, cluster: bad, kind: forget}
      exp_annotations:
        summary: The last backup job of the kind forget failed.
        runbook: docs/operate/runbooks.md#flotillabackupjobfailed

- name: overdue work alerts once for all nodes, unless its duty has another alert
  input_series:
  - {series: 'flotilla_overdue_seconds{instance="a", workspace="w", duty="expiry", state="late"}', values: '4000x6'}
  - {series: 'flotilla_overdue_seconds{instance="b", workspace="w", duty="expiry", state="late"}', values: '3700x6'}
  - {series: 'flotilla_overdue_seconds{instance="a", workspace="w", duty="alerts", state="dropped"}', values: '0x6'}
  - {series: 'flotilla_overdue_seconds{instance="a", workspace="w", duty="rules", state="failing"}', values: '60x6'}
  - {series: 'flotilla_overdue_seconds{instance="a", workspace="w", duty="cooling", state="late"}', values: '900000x6'}
  alert_rule_test:
  - {alertname: FlotillaWorkOverdue, eval_time: 4m}
  - alertname: FlotillaWorkOverdue
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w, duty: expiry}
      exp_annotations:
        summary: Work of the duty expiry is overdue or was dropped in workspace w.
        runbook: docs/operate/runbooks.md#flotillaworkoverdue
    - exp_labels: {severity: warning, workspace: w, duty: alerts}
      exp_annotations:
        summary: Work of the duty alerts is overdue or was dropped in workspace w.
        runbook: docs/operate/runbooks.md#flotillaworkoverdue

- name: a scheduled backup is overdue, or a manual one is two days old
  input_series:
  - {series: 'flotilla_overdue_seconds{cluster="late", workspace="system", duty="backups", state="late"}', values: '7400x11'}
  - {series: 'flotilla_backup_interval_seconds{cluster="forgotten"}', values: '0x11'}
  - {series: 'flotilla_backup_age_seconds{cluster="forgotten"}', values: '180000x11'}
  - {series: 'flotilla_backup_interval_seconds{cluster="weekly"}', values: '604800x11'}
  - {series: 'flotilla_backup_age_seconds{cluster="weekly"}', values: '400000x11'}
  - {series: 'flotilla_backup_interval_seconds{cluster="manual"}', values: '0x11'}
  - {series: 'flotilla_backup_age_seconds{cluster="manual"}', values: '90000x11'}
  - {series: 'flotilla_backup_interval_seconds{cluster="unused"}', values: '0x11'}
  alert_rule_test:
  - {alertname: FlotillaBackupTooOld, eval_time: 9m}
  - alertname: FlotillaBackupTooOld
    eval_time: 10m
    exp_alerts:
    - exp_labels: {severity: warning, cluster: late}
      exp_annotations:
        summary: No backup of the cluster has succeeded for more than two backup intervals.
        runbook: docs/operate/runbooks.md#flotillabackuptooold
    - exp_labels: {severity: warning, cluster: forgotten}
      exp_annotations:
        summary: No backup of the cluster has succeeded for more than two backup intervals.
        runbook: docs/operate/runbooks.md#flotillabackuptooold

- name: a destination alerts for its slowest shard, and for an hour after a loss
  input_series:
  - {series: 'flotilla_overdue_seconds{instance="a", workspace="w", duty="forwarding", remote_name="bad"}', values: '400x6'}
  - {series: 'flotilla_overdue_seconds{instance="b", workspace="w", duty="forwarding", remote_name="bad"}', values: '70x6'}
  - {series: 'flotilla_overdue_seconds{instance="a", workspace="w", duty="forwarding", remote_name="good"}', values: '70x6'}
  - {series: 'flotilla_forward_last_loss_timestamp_seconds{workspace="w", remote_name="bad"}', values: '1x61'}
  - {series: 'flotilla_forward_last_loss_timestamp_seconds{workspace="w", remote_name="good"}', values: '0x61'}
  alert_rule_test:
  - {alertname: FlotillaForwardingBehind, eval_time: 4m}
  - alertname: FlotillaForwardingBehind
    eval_time: 5m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w, remote_name: bad}
      exp_annotations:
        summary: The destination bad of workspace w is more than 5 minutes behind.
        runbook: docs/operate/runbooks.md#flotillaforwardingbehind
  - alertname: FlotillaForwardingLosses
    eval_time: 1m
    exp_alerts:
    - exp_labels: {severity: warning, workspace: w, remote_name: bad}
      exp_annotations:
        summary: The destination bad of workspace w has refused or missed samples.
        runbook: docs/operate/runbooks.md#flotillaforwardinglosses
  - {alertname: FlotillaForwardingLosses, eval_time: 61m}
