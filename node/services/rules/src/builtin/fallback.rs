//! Evaluates the group `flotilla-health` on this node's own metrics, and reports its alerts while the workspace `system` cannot.
//!
//! The faults that these rules describe can stop the shards or the control group of `system`. This path needs neither. It evaluates all
//! the time, so that `for` counts from the start of a fault, but it contacts other nodes only while an alert is pending or firing.

use super::NAMESPACE;
use crate::RulesHandle;
use crate::alertmanager::client::post_alerts;
use crate::emergency::{self, Outages};
use crate::evaluator::external::post::post_unqueued;
use crate::evaluator::{GroupId, Request, samples_of};
use crate::group::call_evaluator;
use alerting::alertmanager::alert::PostedAlert;
use alerting::rules::{Alert, AlertState, Evaluation, RuleKind, RuleState};
use alerting::template::notification::KeyValues;
use db_client::write::OwnSample;
use futures::future::BoxFuture;
use model::{Labels, LabelsBuilder, Timestamp, WorkspaceId};
use parking_lot::Mutex;
use promql::{Budget, MemorySource, Plan, QueryParams, RawSeries};
use rule_definitions::definition::{self, Group};
use rule_definitions::settings::Settings;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const GROUP: &str = "flotilla-health";
/// Tells these alerts apart from those that the workspace computes for the same fault.
const MARK: (&str, &str) = ("fallback", "true");
/// The shortest time between two evaluations, and how soon an edit of the group is noticed.
const POLL: Duration = Duration::from_secs(1);
/// The checks in a row without progress after which this node reports. A change of leader can cost two.
const MISSES_MAX: u32 = 3;
/// A posted alert ends after so many intervals unless it is posted again.
const VALID_INTERVALS: i64 = 4;

/// The pending and firing alerts that this node reports. Empty while the workspace evaluates its rules.
pub(crate) type Reported = Mutex<Vec<Alert>>;
/// The alerts of each rule, by its key.
type States = BTreeMap<u64, RuleState>;

/// Returns the pending and firing alerts that this node reports in place of a workspace.
#[must_use]
pub fn alerts(node: &RulesHandle, workspace: &str) -> Vec<Alert> {
    if workspace == WorkspaceId::SYSTEM { node.fallback_alerts.lock().clone() } else { Vec::new() }
}

/// Evaluates the group at its interval. Runs until dropped.
pub fn run(node: Arc<RulesHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (mut fallback, mut evaluated) = (Fallback::default(), Instant::now());
        loop {
            let tick = base::ticks::next(POLL);
            tokio::time::sleep_until(tick).await;
            let Ok(group) = health_group(&node).await else { continue };
            let interval_ms = group.as_ref().map_or(0, |group| group.interval_ms(&Settings::default(), node.local.config()));
            let interval = Duration::from_millis(interval_ms.unsigned_abs()).max(POLL);
            if tick - evaluated >= interval {
                evaluated = tick;
                Box::pin(fallback.round(&node, group, interval)).await;
            }
        }
    })
}

/// Returns the stored group, so that edits apply here too. None if it is deleted or invalid.
async fn health_group(node: &RulesHandle) -> Result<Option<Arc<Group>>, definition::LoadError> {
    let system = node.metadata.view().workspace(WorkspaceId::SYSTEM);
    let Some(stored) = system.as_ref().and_then(|system| system.record.service.rules.get(NAMESPACE)) else { return Ok(None) };
    let loaded = definition::load(&node.definitions, WorkspaceId::SYSTEM, NAMESPACE, stored).await?;
    Ok(loaded.ok().and_then(|namespace| namespace.groups.get(GROUP).cloned()))
}

#[derive(Debug, Default)]
struct Fallback {
    states: States,
    watchdog: Watchdog,
    /// The alerts that were reported as firing. They stay so until their condition ends, even if the workspace recovers earlier.
    firing: BTreeSet<Labels>,
    outages: Outages<Labels>,
}

impl Fallback {
    async fn round(&mut self, node: &Arc<RulesHandle>, group: Option<Arc<Group>>, interval: Duration) {
        let (scrape, mut before, now_ms) = (node.querier.own_metrics(), self.states.clone(), node.metadata.time().latest());
        before.values_mut().for_each(|state| state.step_back(now_ms));
        let is_stored = scrape.is_stored;
        self.states = match group {
            Some(group) => {
                let external_url = node.local.config().external_url();
                let evaluated = node.local.compute(move || evaluate(&group, &scrape.samples, before, now_ms, &external_url)).await;
                let Ok(states) = evaluated else { return };
                states
            }
            None => States::new(),
        };
        let mut active: Vec<Alert> = self.states.values().flat_map(RuleState::active).map(marked).collect();
        if active.is_empty() {
            self.watchdog = Watchdog::default();
        } else {
            self.watchdog.observe(last_slot(node, interval).await, is_stored);
        }
        let is_stalled = self.watchdog.is_stalled();
        *node.fallback_alerts.lock() = if is_stalled { active.clone() } else { Vec::new() };

        active.retain(|alert| alert.state() == AlertState::Firing && (is_stalled || self.firing.contains(&alert.labels)));
        for alert in active.iter().filter(|alert| !self.firing.contains(&alert.labels)) {
            tracing::error!(alert = %alert.labels, "an alert fires, and the workspace system cannot evaluate its rules");
        }
        self.firing = active.iter().map(|alert| alert.labels.clone()).collect();
        self.call_webhook(node).await;
        if self.watchdog.may_post() {
            post(node, active, now_ms, interval).await;
        }
    }

    async fn call_webhook(&mut self, node: &RulesHandle) {
        let Some(url) = &node.local.config().emergency.webhook_url else { return };
        self.outages.observe(&self.firing, Instant::now(), node.local.clock().now_ms());
        let Some(report) = self.outages.report(Duration::ZERO, Instant::now()) else { return };
        let known: BTreeMap<Labels, KeyValues> =
            self.states.values().flat_map(RuleState::alerts).map(marked).map(|alert| (alert.labels, alert.annotations.to_map())).collect();
        let describe = |labels: &Labels| (pairs(labels), known.get(labels).cloned().unwrap_or_default());
        if emergency::send(node, url.expose(), MARK, &report, describe).await {
            self.outages.delivered(report, Instant::now());
        }
    }
}

/// Decides from one check per interval whether the workspace evaluates the group on current metrics of this node.
#[derive(Debug, Default)]
struct Watchdog {
    slot_ms: Option<Timestamp>,
    /// The checks in a row that found no new slot, or found that this node's metrics are not stored.
    misses: u32,
    /// The checks in a row that the control group has answered.
    answers: u32,
}

/// The result of asking the control group.
#[derive(Clone, Copy, Debug)]
enum Check {
    NoAnswer,
    /// The last slot that the current leader has committed.
    Slot(Option<Timestamp>),
}

impl Watchdog {
    fn observe(&mut self, check: Check, is_stored: bool) {
        let (slot_ms, answers) = match check {
            Check::NoAnswer => (None, 0),
            Check::Slot(slot_ms) => (slot_ms, self.answers.saturating_add(1)),
        };
        self.misses = if slot_ms > self.slot_ms && is_stored { 0 } else { self.misses.saturating_add(1) };
        (self.slot_ms, self.answers) = (self.slot_ms.max(slot_ms), answers);
    }

    fn is_stalled(&self) -> bool {
        self.misses >= MISSES_MAX
    }

    /// At the first answer after a partition, the alerts may still describe this node's isolation.
    fn may_post(&self) -> bool {
        self.is_stalled() && self.answers >= 2
    }
}

async fn last_slot(node: &Arc<RulesHandle>, interval: Duration) -> Check {
    let request =
        Request { groups: Some(vec![GroupId { namespace: NAMESPACE.to_owned(), name: GROUP.to_owned() }]), has_alerts: false, page: None };
    match timeout(interval, Box::pin(call_evaluator(node, WorkspaceId::SYSTEM, request))).await {
        Ok(Ok(response)) => Check::Slot(response.groups.first().and_then(|status| status.slot_ms)),
        _ => Check::NoAnswer,
    }
}

/// Passes alerts to the Alertmanagers of `system`, which merge the equal alerts of several nodes.
async fn post(node: &Arc<RulesHandle>, alerts: Vec<Alert>, now_ms: Timestamp, interval: Duration) {
    let valid_ms = i64::try_from(interval.as_millis()).unwrap_or(i64::MAX).saturating_mul(VALID_INTERVALS);
    Box::pin(post_unqueued(node, WorkspaceId::SYSTEM, &alerts, now_ms.saturating_add(valid_ms))).await;
    let posted = |alert: Alert| PostedAlert {
        labels: (&alert.labels).into(),
        annotations: alert.annotations,
        generator_url: String::new(),
        starts_at_ms: alert.lifecycle.fired_at_ms,
        ends_at_ms: Some(now_ms.saturating_add(valid_ms)),
    };
    if let Err(error) = Box::pin(post_alerts(node, WorkspaceId::SYSTEM, alerts.into_iter().map(posted).collect())).await {
        tracing::debug!(%error, "cannot pass this node's alerts to Alertmanager");
    }
}

/// Evaluates the alerting rules on one sample of each series. A rule that fails keeps its alerts.
fn evaluate(group: &Group, samples: &[OwnSample], mut before: States, time_ms: Timestamp, external_url: &str) -> States {
    let series = |own: &OwnSample| RawSeries::floats(own.labels.clone(), vec![time_ms], vec![own.sample.value]);
    let source = MemorySource::new(samples.iter().map(series).collect());
    let query = |_: &str| Err("templates cannot run queries while the workspace is unavailable".to_owned());
    let external_labels = &Labels::empty();
    let evaluation = Evaluation { time_ms, limit: group.definition.limit, external_labels, external_url, query: &query };
    let mut after = States::new();
    for (rule, compiled) in group.rules().filter(|(rule, _)| rule.kind == RuleKind::Alerting) {
        let mut state = before.remove(&compiled.key).unwrap_or_default();
        let plan = Plan::new(&compiled.expr, QueryParams::instant(time_ms)).ok();
        let output = plan.and_then(|plan| plan.evaluate(&rule.expr, &source, &Budget::default()).ok());
        if let Some(result) = output.and_then(|output| samples_of(output.value)) {
            for change in state.evaluate(rule, &result, &evaluation).changes {
                state.apply(change);
            }
        }
        after.insert(compiled.key, state);
    }
    after
}

fn marked(alert: &Alert) -> Alert {
    let mut labels = LabelsBuilder::from_labels(&alert.labels);
    labels.set(MARK.0, MARK.1);
    Alert { labels: labels.build(), ..alert.clone() }
}

fn pairs(labels: &Labels) -> KeyValues {
    labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builtin::RULE_FILE;
    use promql::Options;

    #[test]
    fn the_shipped_group_fires_on_the_metrics_of_one_node() {
        let file = definition::parse_bytes(RULE_FILE.as_bytes(), Options::default()).unwrap();
        let group = Group::compile(file.groups.into_iter().find(|group| group.name == GROUP).unwrap(), Options::default()).unwrap();
        let own = |name, label: &[(&str, &str)], value| OwnSample {
            labels: Labels::from_pairs([("__name__", name), ("instance", "a"), ("job", "flotilla")].iter().chain(label).copied()),
            sample: model::Sample { timestamp_ms: 0, value },
        };
        let faults = &[
            own("flotilla_cluster_groups", &[("state", "without_quorum")], 2.0),
            own("flotilla_cluster_node_reachable", &[("node_name", "b")], 0.0),
            own("flotilla_cluster_node_reachable", &[("node_name", "a")], 1.0),
            own("flotilla_disk_full", &[], 0.0),
        ][..];
        let mut states = States::new();
        for (seconds, samples, want) in [
            (0, faults, &[][..]),
            (60, faults, &["FlotillaNoLeader"]),
            (120, faults, &["FlotillaNoLeader", "FlotillaNodeDown"]),
            (150, &[], &[]),
        ] {
            states = evaluate(&group, samples, states, seconds * 1000, "");
            let firing = states.values().flat_map(RuleState::active).filter(|alert| alert.state() == AlertState::Firing);
            let mut names: Vec<&str> = firing.filter_map(|alert| alert.labels.get("alertname")).collect();
            names.sort_unstable();
            assert_eq!(names, want, "at {seconds} s");
        }
    }

    #[test]
    fn the_node_reports_after_three_checks_without_a_new_slot_or_without_its_samples() {
        let (slot, mut watchdog) = (|slot_ms| Check::Slot(Some(slot_ms)), Watchdog::default());
        let steps = [
            (slot(1), true, (false, false)),
            // A change of leader.
            (Check::NoAnswer, true, (false, false)),
            (Check::Slot(None), true, (false, false)),
            (slot(2), true, (false, false)),
            // A shard is unavailable.
            (slot(2), true, (false, false)),
            (slot(2), true, (false, false)),
            (slot(2), true, (true, true)),
            // A partition, and its end.
            (Check::NoAnswer, false, (true, false)),
            (slot(3), false, (true, false)),
            // The rules run, but not on this node's metrics.
            (slot(4), false, (true, true)),
            (slot(5), true, (false, false)),
        ];
        for (step, (check, is_stored, want)) in steps.into_iter().enumerate() {
            watchdog.observe(check, is_stored);
            assert_eq!((watchdog.is_stalled(), watchdog.may_post()), want, "step {step}");
        }
    }
}
