//! The metrics of Alertmanager. They have Alertmanager's names where it has them, and the label `workspace`.

use super::{Loaded, State};
use alerting::alertmanager::silence::SilenceState;
use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use model::Timestamp;
use std::time::Duration;

const ALERTS: &str = "alertmanager_alerts";
const SILENCES: &str = "alertmanager_silences";
const GROUPS: &str = "alertmanager_dispatcher_aggregation_groups";
const INVALID_DEFINITION: &str = "flotilla_alertmanager_definition_invalid";
const RECEIVED: &str = "alertmanager_alerts_received_total";
const COALESCED: &str = "flotilla_alertmanager_alerts_coalesced_total";
const INVALID: &str = "alertmanager_alerts_invalid_total";
const LIMITED: &str = "alertmanager_alerts_limited_total";
pub(crate) const UNGROUPED: &str = "alertmanager_dispatcher_aggregation_group_limit_reached_total";
const SUPPRESSED: &str = "alertmanager_notifications_suppressed_total";
const NOTIFICATIONS: &str = "alertmanager_notifications_total";
const FAILED_NOTIFICATIONS: &str = "alertmanager_notifications_failed_total";
const REQUESTS: &str = "alertmanager_notification_requests_total";
const FAILED_REQUESTS: &str = "alertmanager_notification_requests_failed_total";
const RESUMED: &str = "flotilla_alertmanager_resumed_notifications_total";
const REQUEST_SECONDS: &str = "alertmanager_notification_latency_seconds";

/// The gauges with their `state` labels, in the order of a [`Census`].
const GAUGES: [(&str, Option<&str>); 7] = [
    (ALERTS, Some("active")),
    (ALERTS, Some("suppressed")),
    (SILENCES, Some("active")),
    (SILENCES, Some("pending")),
    (SILENCES, Some("expired")),
    (GROUPS, None),
    (INVALID_DEFINITION, None),
];

/// The values of the gauges.
pub(super) type Census = [usize; GAUGES.len()];

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_gauge!(ALERTS, "Firing alerts, by state: active, or suppressed by a silence or an inhibition.");
    describe_gauge!(SILENCES, "Silences, by state.");
    describe_gauge!(GROUPS, "Notification groups.");
    describe_gauge!(INVALID_DEFINITION, "1 if the stored Alertmanager definition is invalid, so that nothing is delivered.");
    describe_counter!(RECEIVED, "Valid alerts that clients posted, by status.");
    describe_counter!(COALESCED, "Posted alerts that needed no log entry.");
    describe_counter!(INVALID, "Posted alerts that were invalid.");
    describe_counter!(LIMITED, "Posted alerts that were not stored because of a limit.");
    describe_counter!(UNGROUPED, "Alerts that had to wait because of the limit on groups.");
    describe_counter!(SUPPRESSED, "Alerts that a flush left out, by `reason`: `silence`, `inhibition` or `time_interval`.");
    describe_counter!(NOTIFICATIONS, "Notifications that were delivered or abandoned, by integration.");
    describe_counter!(FAILED_NOTIFICATIONS, "Notifications that were abandoned until the next flush, by integration and reason.");
    describe_counter!(REQUESTS, "Delivery attempts, by integration.");
    describe_counter!(FAILED_REQUESTS, "Delivery attempts that failed, by integration.");
    describe_counter!(RESUMED, "Notifications that an earlier leader had begun, and that were sent again after a delay.");
    describe_histogram!(REQUEST_SECONDS, "Duration of attempts, by `integration`, without `workspace`.");
}

pub(super) fn count_resumed(workspace: &str) {
    counter!(RESUMED, "workspace" => workspace.to_owned()).increment(1);
}

/// The gauges of one workspace. They return to 0 when this node stops leading it.
#[derive(Debug)]
pub(super) struct Gauges {
    workspace: String,
}

impl Gauges {
    pub(super) fn new(workspace: &str) -> Self {
        Self { workspace: workspace.to_owned() }
    }

    pub(super) fn set(&self, census: Census) {
        for ((name, state), value) in GAUGES.into_iter().zip(census) {
            let gauge = match state {
                Some(state) => gauge!(name, "workspace" => self.workspace.clone(), "state" => state),
                None => gauge!(name, "workspace" => self.workspace.clone()),
            };
            gauge.set(value as f64);
        }
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.set(Census::default());
    }
}

/// Counts the alerts and silences. Takes time linear in their number.
pub(super) fn census(loaded: &Loaded, state: &State, groups: usize, now_ms: Timestamp) -> Census {
    let (muter, rules) = (loaded.muter(state, now_ms), &loaded.definition.config.inhibit_rules);
    let (mut active, mut suppressed) = (0, 0);
    for labels in state.alerts().values().filter(|stored| !stored.alert.is_resolved(now_ms)).map(|stored| &stored.alert.labels) {
        if muter.inhibitor.inhibitor_of(rules, labels, now_ms).is_some() || muter.silencer.silences_of(labels, now_ms).next().is_some() {
            suppressed += 1;
        } else {
            active += 1;
        }
    }
    let silences = |wanted| state.silences().values().filter(|silence| silence.state(now_ms) == wanted).count();
    let [muting, pending, expired] = [SilenceState::Active, SilenceState::Pending, SilenceState::Expired].map(silences);
    [active, suppressed, muting, pending, expired, groups, usize::from(loaded.error.is_some())]
}

fn add(name: &'static str, workspace: &str, labels: &[(&'static str, &'static str)], count: usize) {
    if count > 0 {
        let others = labels.iter().map(|(name, value)| (*name, (*value).to_owned()));
        let labels: Vec<(&'static str, String)> = [("workspace", workspace.to_owned())].into_iter().chain(others).collect();
        counter!(name, &labels).increment(count as u64);
    }
}

pub(super) fn count_received(workspace: &str, firing: usize, resolved: usize, coalesced: usize) {
    add(RECEIVED, workspace, &[("status", "firing")], firing);
    add(RECEIVED, workspace, &[("status", "resolved")], resolved);
    add(COALESCED, workspace, &[], coalesced);
}

pub(super) fn count_rejected(workspace: &str, invalid: usize, over_limit: usize) {
    add(INVALID, workspace, &[], invalid);
    add(LIMITED, workspace, &[], over_limit);
}

pub(super) fn count_plan(workspace: &str, ungrouped: usize, suppressed: [usize; 3]) {
    add(UNGROUPED, workspace, &[], ungrouped);
    for (reason, count) in ["silence", "inhibition", "time_interval"].into_iter().zip(suppressed) {
        add(SUPPRESSED, workspace, &[("reason", reason)], count);
    }
}

pub(super) fn count_notification(workspace: &str, integration: &'static str, failure: Option<&'static str>) {
    add(NOTIFICATIONS, workspace, &[("integration", integration)], 1);
    if let Some(reason) = failure {
        add(FAILED_NOTIFICATIONS, workspace, &[("integration", integration), ("reason", reason)], 1);
    }
}

pub(super) fn observe_request(workspace: &str, integration: &'static str, took: Duration, is_success: bool) {
    add(REQUESTS, workspace, &[("integration", integration)], 1);
    add(FAILED_REQUESTS, workspace, &[("integration", integration)], usize::from(!is_success));
    histogram!(REQUEST_SECONDS, "integration" => integration).record(took.as_secs_f64());
}
