//! The gauges of Prometheus about rule groups and the queue of notifications. They are collected on demand.

use crate::RulesHandle;
use metrics::{describe_gauge, gauge};

const INTERVAL: &str = "prometheus_rule_group_interval_seconds";
const LAST_DURATION: &str = "prometheus_rule_group_last_duration_seconds";
const LAST_EVALUATION: &str = "prometheus_rule_group_last_evaluation_timestamp_seconds";
const LAST_SAMPLES: &str = "prometheus_rule_group_last_evaluation_samples";
const ALERTMANAGERS: &str = "prometheus_notifications_alertmanagers_discovered";
const QUEUE_LENGTH: &str = "prometheus_notifications_queue_length";
const QUEUE_CAPACITY: &str = "prometheus_notifications_queue_capacity";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_gauge!(INTERVAL, "The interval of each `rule_group`.");
    describe_gauge!(LAST_DURATION, "Duration of the last evaluation, by `rule_group`.");
    describe_gauge!(LAST_EVALUATION, "Time of the last evaluation, by `rule_group`.");
    describe_gauge!(LAST_SAMPLES, "Samples that the last evaluation produced, by `rule_group`.");
    describe_gauge!(ALERTMANAGERS, "The Alertmanagers of prometheus.yml, plus one if the built-in one is configured.");
    describe_gauge!(QUEUE_LENGTH, "Alerts in the longest queue for an external Alertmanager.");
    describe_gauge!(QUEUE_CAPACITY, "Alerts that such a queue can hold.");
}

/// Sets the gauges of a workspace, if this node leads it.
pub fn collect(node: &RulesHandle, workspace: &str) {
    let Some(leader) = node.leaders().get(workspace) else { return };
    for (id, running) in leader.evaluator().groups.lock().iter() {
        let Some(interval_ms) = running.orders.borrow().assignment.as_ref().map(|one| one.schedule.interval_ms) else { continue };
        let labels = [("rule_group", format!("{};{}", id.namespace, id.name))];
        gauge!(INTERVAL, &labels).set(interval_ms as f64 / 1e3);
        let progress = &running.progress;
        if let Some(slot_ms) = progress.slot_ms {
            gauge!(LAST_EVALUATION, &labels).set(slot_ms as f64 / 1e3);
            gauge!(LAST_DURATION, &labels).set(progress.duration);
            gauge!(LAST_SAMPLES, &labels).set(progress.stats.values().map(|rule| rule.samples_written).sum::<u64>() as f64);
        }
    }
    let external = node.definitions.watch_operator_alertmanagers(workspace).map_or(0, |found| found.borrow().len());
    let has_built_in = node.metadata.view().workspace(workspace).is_some_and(|known| known.record.service.alert_manager.is_some());
    gauge!(ALERTMANAGERS).set((external + usize::from(has_built_in)) as f64);
    gauge!(QUEUE_LENGTH).set(leader.evaluator().external.longest() as f64);
    gauge!(QUEUE_CAPACITY).set(super::external::capacity(&leader).alerts as f64);
}
