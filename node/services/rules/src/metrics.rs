//! The metrics of the rule evaluator. The leader of a workspace reports them.
//!
//! Those that Prometheus has too have its names. They are labelled by workspace and not by group, so that users cannot add series.

use crate::alertmanager::metrics::UNGROUPED;
use crate::evaluator::status::RuleStats;
use db_client::duty::{Duty, Loss};
use metrics::{Label, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use std::time::Duration;

const EVALUATIONS: &str = "prometheus_rule_evaluations_total";
const EVALUATION_FAILURES: &str = "prometheus_rule_evaluation_failures_total";
const EVALUATION_SECONDS: &str = "prometheus_rule_evaluation_duration_seconds";
const ITERATIONS: &str = "prometheus_rule_group_iterations_total";
const ITERATIONS_MISSED: &str = "prometheus_rule_group_iterations_missed_total";
const GROUP_SECONDS: &str = "prometheus_rule_group_duration_seconds";
const RULES: &str = "prometheus_rule_group_rules";
const NOTIFICATIONS_SENT: &str = "prometheus_notifications_sent_total";
const NOTIFICATIONS_ERRORS: &str = "prometheus_notifications_errors_total";
const NOTIFICATIONS_DROPPED: &str = "prometheus_notifications_dropped_total";
const SAMPLES: &str = "flotilla_rule_samples_total";
const SKIPPED: &str = "flotilla_rule_evaluations_skipped_total";
const WAITING: &str = "flotilla_rules_waiting";
const RETRIES: &str = "flotilla_rule_group_retries_total";
const WRITE_CONFLICTS: &str = "flotilla_rule_write_conflicts_total";
const DROPPED_ALERTS: &str = "flotilla_rule_dropped_alerts_total";
const OMITTED_ALERTS: &str = "flotilla_rule_omitted_alerts";
const ALERT_MEMORY: &str = "flotilla_alert_memory_bytes";
const ALERT_MEMORY_LIMIT: &str = "flotilla_alert_memory_limit_bytes";

/// The counters of dropped work.
pub const LOSSES: [Loss; 3] = [
    Loss { counter: ITERATIONS_MISSED, duty: Duty::Rules, what: "a slot that a rule group has skipped", is_tolerated: true },
    Loss { counter: DROPPED_ALERTS, duty: Duty::Alerts, what: "an alert of a rule that a limit has dropped", is_tolerated: false },
    Loss { counter: UNGROUPED, duty: Duty::Alerts, what: "an alert beyond the limit on notification groups", is_tolerated: false },
];

/// Describes the metrics of this crate.
pub fn describe() {
    crate::alertmanager::metrics::describe();
    describe_counter!(EVALUATIONS, "Rule evaluations, by workspace.");
    describe_counter!(EVALUATION_FAILURES, "Rule evaluations that failed, by workspace.");
    describe_histogram!(EVALUATION_SECONDS, "Duration of one rule, without labels.");
    describe_counter!(ITERATIONS, "Slots of rule groups that were evaluated or missed, by workspace.");
    describe_counter!(ITERATIONS_MISSED, "Slots of rule groups that were skipped, by workspace.");
    describe_histogram!(GROUP_SECONDS, "Duration of one group, without labels.");
    describe_gauge!(RULES, "Rules that this node schedules.");
    describe_counter!(NOTIFICATIONS_SENT, "Alerts sent to external Alertmanagers, by workspace.");
    describe_counter!(NOTIFICATIONS_ERRORS, "Alerts in failed requests to external Alertmanagers, by workspace.");
    describe_counter!(NOTIFICATIONS_DROPPED, "Alerts that did not reach an external Alertmanager, by workspace.");
    describe_counter!(SAMPLES, "Samples of rules, by workspace and direction (`read` or `written`).");
    describe_counter!(
        SKIPPED,
        "Rule evaluations that were skipped because they fell into an outage or needed a running import, by workspace."
    );
    describe_gauge!(WAITING, "Rules that wait for samples after an outage or for the import of a write-ahead log, by workspace.");
    describe_counter!(RETRIES, "Attempts at a slot that are repeated because a node or shard was unavailable, by workspace.");
    describe_counter!(WRITE_CONFLICTS, "Writes of a repeated slot in which samples were refused, by workspace.");
    describe_counter!(DROPPED_ALERTS, "Alerts of rules that were dropped because of a limit, by workspace.");
    describe_gauge!(OMITTED_ALERTS, "Results of alerting rules that have no alert for lack of room, by workspace.");
    describe_gauge!(ALERT_MEMORY, "What the alerts, silences and histories of all workspaces take of the alert pool of this node.");
    describe_gauge!(ALERT_MEMORY_LIMIT, "The size of the alert pool of this node.");
}

fn count(name: &'static str, workspace: &str, amount: u64) {
    counter!(name, "workspace" => workspace.to_owned()).increment(amount);
}

/// Counts a committed slot, and the slots that were skipped before it.
pub(crate) fn observe_iteration<'a>(workspace: &str, took: Duration, missed: u64, rules: impl Iterator<Item = &'a RuleStats>) {
    let (seconds, mut evaluations, mut failures, mut read, mut written) = (histogram!(EVALUATION_SECONDS), 0, 0, 0, 0);
    for stats in rules {
        if stats.is_skipped {
            count_skipped(workspace, 1);
            continue;
        }
        seconds.record(stats.duration.as_secs_f64());
        evaluations += 1;
        failures += u64::from(stats.error.is_some());
        (read, written) = (read + stats.samples_read, written + stats.samples_written);
    }
    histogram!(GROUP_SECONDS).record(took.as_secs_f64());
    for (name, amount) in
        [(ITERATIONS, 1 + missed), (ITERATIONS_MISSED, missed), (EVALUATIONS, evaluations), (EVALUATION_FAILURES, failures)]
    {
        count(name, workspace, amount);
    }
    for (direction, samples) in [("read", read), ("written", written)] {
        counter!(SAMPLES, "workspace" => workspace.to_owned(), "direction" => direction).increment(samples);
    }
}

/// Sets the number of rules that this node schedules for a workspace.
pub(crate) fn set_rules(workspace: &str, rules: usize) {
    gauge!(RULES, "workspace" => workspace.to_owned()).set(rules as f64);
}

pub(crate) fn set_waiting_rules(workspace: &str, rules: usize) {
    gauge!(WAITING, "workspace" => workspace.to_owned()).set(rules as f64);
}

pub(crate) fn set_omitted_alerts(workspace: &str, alerts: u64) {
    gauge!(OMITTED_ALERTS, "workspace" => workspace.to_owned()).set(alerts as f64);
}

pub(crate) fn set_alert_memory(used_bytes: usize, pool_bytes: usize) {
    gauge!(ALERT_MEMORY).set(used_bytes as f64);
    gauge!(ALERT_MEMORY_LIMIT).set(pool_bytes as f64);
}

pub(crate) fn count_skipped(workspace: &str, evaluations: u64) {
    count(SKIPPED, workspace, evaluations);
}

/// Counts the alerts of a request to an external Alertmanager, which is named if its counters are to be those of Prometheus.
pub(crate) fn count_notifications(workspace: &str, alertmanager: Option<&str>, alerts: u64, has_failed: bool) {
    let labels = notification_labels(workspace, alertmanager);
    let failed = if has_failed { alerts } else { 0 };
    counter!(NOTIFICATIONS_SENT, labels.clone()).increment(if alertmanager.is_some() { alerts } else { alerts - failed });
    counter!(NOTIFICATIONS_ERRORS, labels).increment(failed);
    count_dropped_notifications(workspace, 0);
}

pub(crate) fn notification_labels(workspace: &str, alertmanager: Option<&str>) -> Vec<Label> {
    alertmanager
        .map(|url| Label::new("alertmanager", egress::origin_of(url) + "/api/v2/alerts"))
        .into_iter()
        .chain([Label::new("workspace", workspace.to_owned())])
        .collect()
}

pub(crate) fn count_dropped_notifications(workspace: &str, alerts: u64) {
    count(NOTIFICATIONS_DROPPED, workspace, alerts);
}

pub(crate) fn count_retry(workspace: &str) {
    count(RETRIES, workspace, 1);
}

pub(crate) fn count_write_conflict(workspace: &str) {
    count(WRITE_CONFLICTS, workspace, 1);
}

pub(crate) fn count_dropped_alerts(workspace: &str, alerts: u64) {
    count(DROPPED_ALERTS, workspace, alerts);
}
