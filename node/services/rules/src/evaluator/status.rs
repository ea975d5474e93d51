//! The health, the cost and the alerts of rules, as the leader reports them to the API.

use super::outage::RuleWait;
use super::scheduler::Running;
use super::state::{GroupId, RuleAlerts};
use crate::RulesHandle;
use crate::group::Leader;
use alerting::alertmanager::limits::BATCH_BYTES;
use alerting::rules::{Alert, AlertState, Omissions};
use db_client::CallError;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A request to the leader. It may be delivered more than once.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// The groups to report on; none for all that have state.
    pub groups: Option<Vec<GroupId>>,
    /// Whether the pending and firing alerts are wanted.
    pub has_alerts: bool,
    /// Which of them. Without it, all come in one response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<AlertPage>,
}

/// A part of the alerts of some groups, which are listed by group, by the key of their rule and by their own key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertPage {
    /// The first alerts, and the status of all groups.
    First,
    /// The next alerts, from a position in the first group. The response ends with the last group that it has alerts of.
    From {
        /// The key of the rule.
        rule: u64,
        /// The key of the alert.
        alert: u64,
    },
}

/// The alerts that did not fit into a response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RemainingAlerts {
    /// The groups of the response that are complete.
    pub complete_groups: usize,
    /// Asks for the others.
    pub request: Request,
}

/// The response to a [`Request`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Response {
    /// In the order of the request.
    pub groups: Vec<GroupStatus>,
    /// Set if a page is full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining: Option<RemainingAlerts>,
}

/// The status of one group. Times and costs are those of the last slot that the current leader has committed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GroupStatus {
    /// That slot.
    pub slot_ms: Option<Timestamp>,
    /// How long its evaluation took.
    pub duration: Duration,
    /// Why the following slot has to be repeated, if it has.
    pub delay_reason: Option<String>,
    /// What the group, or the rule of it that is furthest behind, waits for.
    #[serde(default)]
    pub wait_reason: Option<String>,
    /// By rule key.
    pub rules: BTreeMap<u64, RuleStatus>,
}

impl GroupStatus {
    /// Adds the alerts that a later page has of this group.
    pub fn add_alerts(&mut self, page: Self) {
        for (key, rule) in page.rules.into_iter().filter(|(_, rule)| !rule.alerts.is_empty()) {
            self.rules.entry(key).or_default().alerts.extend(rule.alerts);
        }
    }

    /// Orders the alerts of each rule by their labels. A leader that ignores pages repeats alerts, so each is kept once.
    pub fn sort_alerts(&mut self) {
        for rule in self.rules.values_mut() {
            rule.alerts.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
            rule.alerts.dedup_by(|a, b| a.labels == b.labels);
        }
    }
}

/// The status of one rule.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RuleStatus {
    /// None until the current leader has had it evaluated.
    pub stats: Option<RuleStats>,
    /// The greatest state of its alerts, if it has any.
    pub state: Option<AlertState>,
    /// Its pending and firing alerts. Those of one response are ordered by their labels.
    pub alerts: Vec<Alert>,
    /// What it waits for after an outage, with all or some of its alerts.
    #[serde(default)]
    pub wait_reason: Option<String>,
    /// The last slot of those alerts.
    #[serde(default)]
    pub slot_ms: Option<Timestamp>,
}

/// What one evaluation of a rule cost, and why it failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RuleStats {
    /// Why it failed.
    pub error: Option<String>,
    /// Whether it was skipped, because samples that it reads are still being imported.
    #[serde(default)]
    pub is_skipped: bool,
    /// The time of its queries and templates.
    pub duration: Duration,
    /// The samples that its queries processed.
    pub samples_read: u64,
    /// The samples that it produced, without stale markers.
    pub samples_written: u64,
    /// What it left out for lack of room. The error then says so.
    #[serde(default, skip_serializing_if = "Omissions::is_empty")]
    pub omissions: Omissions,
}

/// What the leader knows of a group beyond its replicated state.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    pub(super) slot_ms: Option<Timestamp>,
    pub(super) duration: Duration,
    pub(super) delay_reason: Option<String>,
    /// What the whole group waits for.
    pub(super) wait_reason: Option<String>,
    /// The last slot that was evaluated without writes. It stays until an ordinary one is committed.
    pub(super) fallback_ms: Option<Timestamp>,
    /// By rule key.
    pub(super) waits: BTreeMap<u64, RuleWait>,
    /// Whether one of those has waited for longer than senders usually lag.
    pub(super) is_overdue: bool,
    /// By rule key.
    pub(super) stats: BTreeMap<u64, RuleStats>,
    /// The bits of the values that differ from the replicated ones, by rule key and alert key.
    pub(super) values: BTreeMap<(u64, u64), u64>,
}

/// What a committed pass adds to the [`Progress`] of a group.
#[derive(Debug)]
pub(super) struct PassReport {
    /// The group's cursor after it.
    pub(super) slot_ms: Timestamp,
    pub(super) duration: Duration,
    /// By rule key. `None` for the rules that took no part.
    pub(super) stats: BTreeMap<u64, Option<RuleStats>>,
    pub(super) values: Vec<((u64, u64), u64)>,
    /// Whether alerts may have been left out.
    pub(super) is_partial: bool,
}

impl Progress {
    pub(super) fn after(&self, pass: PassReport, rules: &BTreeMap<u64, RuleAlerts>) -> Self {
        let is_idle = pass.stats.values().all(Option::is_none);
        let newest = |(key, stats): (u64, Option<RuleStats>)| Some((key, stats.or_else(|| self.stats.get(&key).cloned())?));
        let stats: BTreeMap<u64, RuleStats> = pass.stats.into_iter().filter_map(newest).collect();
        // An alert keeps its value while its rule fails or is skipped, and while it fires only because of `keep_firing_for`.
        let is_kept = |(rule, key): (u64, u64)| {
            let has_failed = stats.get(&rule).is_some_and(|stats| stats.error.is_some() && stats.omissions.is_empty() || stats.is_skipped);
            let alert = rules.get(&rule).and_then(|rule| rule.alerts.0.get(key));
            alert.is_some_and(|alert| pass.is_partial || has_failed || alert.lifecycle.keep_firing_since_ms.is_some())
        };
        let kept = self.values.iter().map(|(key, bits)| (*key, *bits)).filter(|(key, _)| is_kept(*key));
        let values = kept.chain(pass.values).collect();
        let duration = if is_idle { self.duration } else { pass.duration };
        Self {
            slot_ms: Some(pass.slot_ms),
            duration,
            stats,
            values,
            waits: self.waits.clone(),
            is_overdue: self.is_overdue,
            ..Self::default()
        }
    }

    pub(super) fn omitted_alerts(&self) -> u64 {
        self.stats.values().map(|stats| stats.omissions.alerts).sum()
    }

    /// Adds the alerts of `page` to `status` until they have used up `bytes_left`. Returns the next page if any remain.
    fn list_alerts(
        &self,
        alerts: &BTreeMap<u64, RuleAlerts>,
        page: AlertPage,
        bytes_left: &mut usize,
        status: &mut GroupStatus,
    ) -> Option<AlertPage> {
        let [first_rule, first_alert] = if let AlertPage::From { rule, alert } = page { [rule, alert] } else { [0, 0] };
        for (&rule, stored) in alerts.range(first_rule..) {
            let listed = &mut status.rules.entry(rule).or_default().alerts;
            for (key, alert) in stored.alerts.0.alerts_from(if rule == first_rule { first_alert } else { 0 }) {
                if alert.state() == AlertState::Inactive {
                    continue;
                }
                if *bytes_left == 0 {
                    return Some(AlertPage::From { rule, alert: key });
                }
                *bytes_left = bytes_left.saturating_sub(alert.load().stored_bytes);
                listed.push(Alert { value_bits: self.values.get(&(rule, key)).copied().unwrap_or(alert.value_bits), ..alert.clone() });
            }
        }
        None
    }

    fn status(&self, alerts: &BTreeMap<u64, RuleAlerts>) -> GroupStatus {
        let mut rules: BTreeMap<u64, RuleStatus> = BTreeMap::new();
        for (key, stats) in &self.stats {
            rules.entry(*key).or_default().stats = Some(stats.clone());
        }
        for (key, RuleAlerts { alerts, .. }) in alerts {
            rules.entry(*key).or_default().state = Some(alerts.0.state());
        }
        for (key, wait) in &self.waits {
            let rule = rules.entry(*key).or_default();
            rule.wait_reason = Some(wait.reason.to_string());
            rule.slot_ms = Some(wait.evaluated_ms);
        }
        let longest_wait = self.waits.values().min_by_key(|wait| wait.slot_ms);
        GroupStatus {
            slot_ms: self.slot_ms,
            duration: self.duration,
            delay_reason: self.delay_reason.clone(),
            wait_reason: self.wait_reason.clone().or_else(|| longest_wait.map(|wait| wait.reason.to_string())),
            rules,
        }
    }
}

pub(crate) async fn serve(node: &Arc<RulesHandle>, leader: &Arc<Leader>, request: Request) -> Result<Response, CallError> {
    leader.confirm().await?;
    let leader = Arc::clone(leader);
    node.local.compute(move || respond(&leader, request)).await.map_err(CallError::unavailable)
}

fn respond(leader: &Leader, request: Request) -> Response {
    let ids = request.groups.unwrap_or_else(|| leader.read(|state| state.evaluator.group_ids()));
    let mut bytes_left = if request.page.is_some() { BATCH_BYTES } else { usize::MAX };
    let first_page = request.page.unwrap_or(AlertPage::First);
    let mut response = Response { groups: Vec::new(), remaining: None };
    for (index, id) in ids.iter().enumerate() {
        if response.remaining.is_some() && first_page != AlertPage::First {
            break;
        }
        let (progress, alerts) = read_group(leader, id);
        let mut status = progress.status(&alerts);
        if request.has_alerts && response.remaining.is_none() {
            let next = progress.list_alerts(&alerts, if index == 0 { first_page } else { AlertPage::First }, &mut bytes_left, &mut status);
            let request = next.map(|page| Request { groups: Some(ids[index..].to_vec()), has_alerts: true, page: Some(page) });
            response.remaining = request.map(|request| RemainingAlerts { complete_groups: index, request });
            status.sort_alerts();
        }
        response.groups.push(status);
    }
    response
}

/// Returns the progress of a group, and the alerts of its rules.
fn read_group(leader: &Leader, id: &GroupId) -> (Arc<Progress>, BTreeMap<u64, RuleAlerts>) {
    let read = |running: &Running| (Arc::clone(&running.progress), running.orders.borrow().assignment.clone());
    let running = leader.evaluator().groups.lock().get(id).map(read);
    let mut alerts = leader.read(|state| state.evaluator.group(id).map(|group| group.rules.clone())).unwrap_or_default();
    if let Some((_, assignment)) = &running {
        // The alerts of a removed rule stay for a while, in case it has moved.
        let keys: BTreeSet<u64> = assignment.iter().flat_map(|assignment| &assignment.group.compiled).map(|rule| rule.key).collect();
        alerts.retain(|key, _| keys.contains(key));
    }
    (running.map(|(progress, _)| progress).unwrap_or_default(), alerts)
}
