//! Sends alerts to external Alertmanagers as Prometheus does: in batches, and again after the resend delay.
//!
//! The leader may be the only node without a route to an Alertmanager, so a second node repeats a request that has failed.

use super::state::{Cursor, RuleAlerts};
use crate::detours::{Detours, watch_attempt};
use crate::group::{Leader, post_alerts_through};
use crate::log::{Level, Log};
use crate::{RulesHandle, metrics};
use alerting::rules::{Alert, FiringPeriod};
use base::reach::Reach;
use db_client::CallError;
use meta::state::WorkspaceRecord;
use model::time::format_time;
use model::time::millis;
use model::{Labels, Timestamp};
use notify::ServerAddress;
use parking_lot::Mutex;
use relabel::{Relabel, Relabelled};
use rule_definitions::destination::{Alertmanager, Key, Route};
use rule_definitions::routing::External;
use rule_definitions::settings::{self, Settings};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The alerts that may wait for one Alertmanager, and their size. Beyond that the oldest are dropped.
pub(super) const QUEUE_ALERTS_MAX: usize = 10_000;
const QUEUE_BYTES_MAX: usize = 32 << 20;
const BATCH_ALERTS_MAX: usize = 256;
/// How long a new leader shows a late alert that its predecessor may not have sent.
const UNCONFIRMED_SHOWN_MS: i64 = 35_000;
/// A greater step back in time is one of the clocks.
const STEP_BACK_MS_MIN: i64 = 60_000;
/// How long a failed request counts if no other follows.
const FAILURE_LIFETIME: Duration = Duration::from_secs(300);

/// The state of each Alertmanager.
#[derive(Debug, Default)]
pub(super) struct Queues {
    /// The encoded alerts that wait. A queue exists for as long as a task drains it.
    waiting: Mutex<BTreeMap<Key, Queue>>,
    /// When the last request failed, unless it succeeded.
    failed_at: Mutex<BTreeMap<Key, Instant>>,
    /// The Alertmanagers that were last sent alerts.
    targets: Mutex<Vec<Key>>,
    detours: Detours<Key>,
}

impl Queues {
    /// The number of alerts in the longest queue.
    pub(super) fn longest(&self) -> usize {
        self.waiting.lock().values().map(|queue| queue.alerts.len()).max().unwrap_or(0)
    }

    /// Whether alerts have recently reached nobody. Forgets older failures.
    pub(super) fn is_failing(&self) -> bool {
        self.failed_at.lock().retain(|_, at| at.elapsed() < FAILURE_LIFETIME);
        let failed: Vec<Key> = self.failed_at.lock().keys().cloned().collect();
        failed.iter().any(|key| !self.has_working_replica(key))
    }

    /// Whether another Alertmanager of the same entry in the operator's file gets the alerts. Other entries may get other alerts.
    fn has_working_replica(&self, key: &Key) -> bool {
        let targets = self.targets.lock().clone();
        let failed_at = self.failed_at.lock();
        targets.iter().any(|other| other != key && key.1.is_some() && other.1 == key.1 && !failed_at.contains_key(other))
    }
}

#[derive(Debug, Default)]
struct Queue {
    alerts: VecDeque<String>,
    bytes: usize,
}

impl Queue {
    /// Returns how many alerts were dropped.
    fn push(&mut self, alerts: impl IntoIterator<Item = String>) -> usize {
        let mut dropped = 0;
        for alert in alerts {
            self.bytes += alert.len();
            self.alerts.push_back(alert);
            while self.alerts.len() > QUEUE_ALERTS_MAX || self.bytes > QUEUE_BYTES_MAX {
                self.pop();
                dropped += 1;
            }
        }
        dropped
    }

    fn pop(&mut self) -> Option<String> {
        self.alerts.pop_front().inspect(|alert| self.bytes -= alert.len())
    }
}

/// What the Alertmanagers have been sent of one group.
#[derive(Debug, Default)]
pub(super) struct Sent {
    /// By rule key and alert key, the time of the last request and what it said.
    alerts: BTreeMap<(u64, u64), (Timestamp, FiringPeriod)>,
    /// The time of the last call. It does not go back when an older slot is evaluated.
    time_ms: Timestamp,
    /// When a late alert is next announced or ended.
    due_ms: Option<Timestamp>,
    /// The announcements that an earlier leader may not have sent, and until when their alerts are shown.
    unconfirmed: BTreeSet<Timestamp>,
    unconfirmed_until_ms: Timestamp,
}

/// An alert as it is sent.
struct DueAlert<'a> {
    alert: &'a Alert,
    period: FiringPeriod,
    generator_url: &'a str,
}

impl Sent {
    /// A new leader cannot know whether the late alerts that were announced after the slot `last_ms` have been sent.
    pub(super) fn after_failover(rules: &BTreeMap<u64, RuleAlerts>, last_ms: Timestamp, now_ms: Timestamp) -> Self {
        let notices = || rules.values().flat_map(|rule| rule.alerts.0.alerts()).filter_map(|alert| alert.lifecycle.late);
        Self {
            due_ms: notices().next().map(|_| now_ms),
            unconfirmed: notices().map(|notice| notice.announced_ms).filter(|announced_ms| *announced_ms >= last_ms).collect(),
            unconfirmed_until_ms: now_ms + UNCONFIRMED_SHOWN_MS,
            ..Self::default()
        }
    }

    pub(super) fn due_ms(&self) -> Option<Timestamp> {
        self.due_ms
    }

    /// Has the next call send all alerts.
    pub(super) fn forget(&mut self) {
        self.alerts.clear();
    }

    /// Queues the alerts that are due after `slot` for each Alertmanager of the workspace.
    pub(super) async fn enqueue(&mut self, node: &Arc<RulesHandle>, leader: &Arc<Leader>, slot: Cursor, rules: BTreeMap<u64, RuleAlerts>) {
        let mut sent = std::mem::take(self);
        let Some(workspace) = node.metadata.view().workspace(leader.workspace()).filter(|_| !rules.is_empty()) else { return };
        let Ok(External { alertmanagers: targets, settings, .. }) = node.definitions.external_alertmanagers(&workspace.record).await else {
            return;
        };
        // The failure of an Alertmanager that has been replaced no longer counts.
        leader.evaluator().external.failed_at.lock().retain(|key, _| targets.iter().any(|target| target.key() == *key));
        *leader.evaluator().external.targets.lock() = targets.iter().map(|target| target.key()).collect();
        if targets.is_empty() || node.local.is_paused() {
            return;
        }
        // The alerts of `system` can go to the Alertmanagers of the operator's file, whose routes expect its external labels.
        let owner = node.metadata.view().workspace(&node.local.config().scrape.workspace);
        let of_operator = match owner.filter(|_| targets.iter().any(|target| matches!(target.route, Route::Operator { .. }))) {
            Some(owner) => settings::of(&node.definitions, &owner).await.unwrap_or_else(|_| Arc::clone(&settings)),
            None => Arc::clone(&settings),
        };
        let resend_ms = millis(node.local.config().rules.resend_delay);
        let work = move || {
            let due = sent.take_due(&rules, slot.slot_ms, resend_ms);
            let valid_until_ms = sent.time_ms.saturating_add(validity_ms(slot, resend_ms));
            let encode_for = |target: &Arc<Alertmanager>| {
                let settings = if matches!(target.route, Route::Operator { .. }) { &of_operator } else { &settings };
                let encoded = due.iter().filter_map(|alert| encode(alert, valid_until_ms, settings, target));
                let mut queue = Queue::default();
                let dropped = queue.push(encoded);
                (target.key(), queue, dropped)
            };
            (targets.iter().map(encode_for).collect::<Vec<_>>(), sent)
        };
        // Without the times, the next slot sends all alerts again.
        let Ok((encoded, sent)) = node.local.compute(work).await else { return };
        *self = sent;
        for (key, queue, dropped) in encoded.into_iter().filter(|(_, queue, _)| !queue.alerts.is_empty()) {
            count_request(node, leader.workspace(), &key, 0, false);
            let dropped = dropped + push(node, leader, key, queue);
            metrics::count_dropped_notifications(leader.workspace(), dropped as u64);
        }
    }

    /// Returns the alerts to send, and forgets alerts that no longer exist.
    fn take_due<'a>(&mut self, rules: &'a BTreeMap<u64, RuleAlerts>, slot_ms: Timestamp, resend_ms: i64) -> Vec<DueAlert<'a>> {
        let before = std::mem::take(&mut self.alerts);
        let time_ms = if self.time_ms - slot_ms < STEP_BACK_MS_MIN { self.time_ms.max(slot_ms) } else { slot_ms };
        self.time_ms = time_ms;
        self.due_ms = None;
        let mut due = Vec::new();
        for (rule, RuleAlerts { generator_url, alerts }) in rules {
            for alert in alerts.0.alerts() {
                let Some(period) = self.period_now(alert) else { continue };
                let key = (*rule, alert.key());
                let recent = before.get(&key).filter(|(sent_ms, sent)| *sent == period && (0..=resend_ms).contains(&(time_ms - sent_ms)));
                due.extend(recent.is_none().then_some(DueAlert { alert, period, generator_url }));
                self.alerts.insert(key, recent.copied().unwrap_or((time_ms, period)));
            }
        }
        due
    }

    /// Returns what Alertmanager is to have of an alert now, and notes when that changes. Alertmanager does not shorten an alert by an
    /// end in the future, so a late incident is sent without one.
    fn period_now(&mut self, alert: &Alert) -> Option<FiringPeriod> {
        let period = alert.lifecycle.firing_period()?;
        let Some(notice) = alert.lifecycle.late else { return Some(period) };
        let shown_until_ms = if self.unconfirmed.contains(&notice.announced_ms) { self.unconfirmed_until_ms } else { notice.announced_ms };
        let ends_at_ms = period.ends_at_ms.map(|ends_at_ms| ends_at_ms.max(shown_until_ms));
        let changes = [Some(notice.announced_ms), ends_at_ms].into_iter().flatten().filter(|change_ms| *change_ms > self.time_ms);
        self.due_ms = changes.chain(self.due_ms).min();
        let ends_at_ms = ends_at_ms.filter(|ends_at_ms| *ends_at_ms <= self.time_ms);
        (notice.announced_ms <= self.time_ms).then_some(FiringPeriod { ends_at_ms, ..period })
    }
}

/// Returns how long an Alertmanager keeps a firing alert that is not sent again. It is the same for the alerts of Prometheus.
pub(super) fn validity_ms(slot: Cursor, resend_ms: i64) -> i64 {
    slot.interval_ms.max(resend_ms).saturating_mul(4)
}

/// Returns an alert as Alertmanager's API takes it, unless a relabel rule drops it.
fn encode(due: &DueAlert<'_>, valid_until_ms: Timestamp, settings: &Settings, target: &Alertmanager) -> Option<String> {
    let DueAlert { alert, period, generator_url } = *due;
    let labels = Labels::from_pairs(settings.external_labels.iter().chain(&alert.labels));
    let labels = target.relabel.iter().try_fold(labels, |labels, relabel| relabelled(labels, relabel))?;
    let body = json!({
        "labels": labels.iter().collect::<BTreeMap<_, _>>(),
        "annotations": alert.annotations,
        "startsAt": format_time(period.starts_at_ms),
        "endsAt": format_time(period.ends_at_ms.unwrap_or(valid_until_ms)),
        "generatorURL": generator_url,
    });
    Some(body.to_string())
}

fn relabelled(labels: Labels, relabel: &Relabel) -> Option<Labels> {
    let pairs: Vec<(&str, &str)> = labels.iter().collect();
    // An alert whose labels the rules make too large is still sent.
    match relabel.apply(&pairs).unwrap_or(Relabelled::Unchanged) {
        Relabelled::Dropped => None,
        Relabelled::Unchanged => Some(labels.clone()),
        Relabelled::Changed(edited) => Some(Labels::from_pairs(edited.labels())),
    }
}

/// Appends to the queue of an Alertmanager, and starts the task that drains it. Returns how many alerts were dropped.
fn push(node: &Arc<RulesHandle>, leader: &Arc<Leader>, key: Key, added: Queue) -> usize {
    let mut queues = leader.evaluator().external.waiting.lock();
    if let Some(queue) = queues.get_mut(&key) {
        return queue.push(added.alerts);
    }
    queues.insert(key.clone(), added);
    let (work, ended) = (drain(Arc::clone(node), Arc::clone(leader), key), leader.ended().clone());
    leader.spawn(node.local.tasks(), "external Alertmanager", async move {
        ended.run_until_cancelled(work).await;
    });
    0
}

/// Returns the next batch, or removes the queue if it is empty.
fn next_batch(leader: &Leader, key: &Key) -> Option<Vec<String>> {
    let mut queues = leader.evaluator().external.waiting.lock();
    let queue = queues.get_mut(key)?;
    let batch: Vec<String> = std::iter::from_fn(|| queue.pop()).take(BATCH_ALERTS_MAX).collect();
    if batch.is_empty() {
        queues.remove(key);
        return None;
    }
    Some(batch)
}

async fn drain(node: Arc<RulesHandle>, leader: Arc<Leader>, key: Key) {
    let (id, url) = (leader.workspace(), &key.0);
    while let Some(batch) = next_batch(&leader, &key) {
        let alerts = batch.len() as u64;
        // The settings may have changed since the alerts were queued.
        let Some(workspace) = node.metadata.view().workspace(id) else { continue };
        let Some(target) = find(&node, &workspace.record, &key).await else {
            metrics::count_dropped_notifications(id, alerts);
            continue;
        };
        let Err(error) = post(&node, &leader, &target, &format!("[{}]", batch.join(","))).await else {
            count_request(&node, id, &key, alerts, false);
            leader.evaluator().external.failed_at.lock().remove(&key);
            continue;
        };
        tracing::warn!(workspace = id, alertmanager = url, alerts, error, "cannot send alerts to an external Alertmanager");
        if let Some(log) = Log::of(&node, id) {
            log.ruler(Level::Error, format_args!("Error sending alerts, count={alerts}, err={error}"), &[("alertmanager", url.as_str())]);
        }
        count_request(&node, id, &key, alerts, true);
        let queues = &leader.evaluator().external;
        queues.failed_at.lock().insert(key.clone(), Instant::now());
        if !queues.has_working_replica(&key) {
            metrics::count_dropped_notifications(id, alerts);
        }
    }
}

/// With `--alertmanager.label-metrics`, each Alertmanager of `prometheus.yml` has its own counters, as the Prometheus mixin expects.
/// Those of an Alertmanager that has gone are removed.
fn count_request(node: &RulesHandle, workspace: &str, key: &Key, alerts: u64, has_failed: bool) {
    let config = node.local.config();
    let is_labelled = workspace == config.scrape.workspace && config.replacement.as_ref().is_some_and(|own| own.labels_alertmanagers);
    let discovered = node.definitions.watch_operator_alertmanagers(workspace).filter(|_| is_labelled);
    let Some(discovered) = discovered else { return metrics::count_notifications(workspace, None, alerts, has_failed) };
    let mut counted = node.counted_alertmanagers.lock();
    let current: BTreeSet<String> = discovered.borrow().iter().map(|target| target.key().0).collect();
    for gone in counted.difference(&current) {
        node.local.exposition().iter().for_each(|exposition| exposition.remove(&metrics::notification_labels(workspace, Some(gone))));
    }
    metrics::count_notifications(workspace, current.get(&key.0).map(String::as_str), alerts, has_failed);
    *counted = current;
}

/// An Alertmanager, and what the author of its address may reach.
struct Target {
    alertmanager: Arc<Alertmanager>,
    reach: Reach,
}

async fn find(node: &RulesHandle, workspace: &WorkspaceRecord, key: &Key) -> Option<Target> {
    let External { alertmanagers, reach, .. } = node.definitions.external_alertmanagers(workspace).await.ok()?;
    alertmanagers.into_iter().find(|target| target.key() == *key).map(|alertmanager| Target { alertmanager, reach })
}

/// Makes up to three attempts. Before it fails, this node has made one of them, because the others may not know the Alertmanager.
async fn post(node: &Arc<RulesHandle>, leader: &Leader, target: &Target, body: &str) -> Result<(), String> {
    let by_other = post_by_detour(node, leader, target, body).await;
    if matches!(by_other, Some(Ok(()))) {
        return Ok(());
    }
    let detours = &leader.evaluator().external.detours;
    let attempt = post_to(node, target, leader.workspace(), body.to_owned());
    let own = match watch_attempt(node, node.local.store_id(), server_of(target), attempt, Result::is_err).await {
        Ok(own) if own.is_ok() || by_other.is_some() => return own,
        Ok(own) => {
            detours.pass_on(node, target.alertmanager.key(), node.local.store_id());
            own
        }
        Err(other) => {
            detours.pass_to(target.alertmanager.key(), other);
            Err(format!("cannot connect to the server, which node {other} reaches"))
        }
    };
    if matches!(post_by_detour(node, leader, target, body).await, Some(Ok(()))) { Ok(()) } else { own }
}

fn server_of(Target { alertmanager: target, reach }: &Target) -> Option<ServerAddress> {
    match target.route {
        Route::Workspace { .. } => ServerAddress::of_url(&target.url, reach),
        Route::Operator { .. } => ServerAddress::of_operator_url(&target.url),
    }
}

/// Returns `None` unless it is the turn of another node.
async fn post_by_detour(node: &Arc<RulesHandle>, leader: &Leader, target: &Target, body: &str) -> Option<Result<(), CallError>> {
    let (detours, key) = (&leader.evaluator().external.detours, target.alertmanager.key());
    let store = Some(detours.choose(node, &key)).filter(|store| *store != node.local.store_id())?;
    let attempt = post_alerts_through(node, store, leader.workspace(), Batch { key, body: body.to_owned() }, target.alertmanager.timeout);
    let result = watch_attempt(node, store, server_of(target), attempt, |_| false).await;
    let result = result.unwrap_or_else(|_| Err(CallError::unavailable("it cannot connect to the server")));
    Some(result.inspect_err(|_| detours.pass_on(node, target.alertmanager.key(), store)))
}

/// Alerts that a node posts for the leader. It takes the address and the credentials from its own settings.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Batch {
    key: Key,
    body: String,
}

/// Posts a batch for the leader.
pub(crate) async fn serve(node: &RulesHandle, id: &str, batch: Batch) -> Result<(), CallError> {
    let workspace = node.metadata.view().workspace(id).ok_or_else(|| CallError::NoWorkspace { workspace: id.to_owned() })?;
    let target = find(node, &workspace.record, &batch.key).await.ok_or_else(|| CallError::unavailable("it lacks this Alertmanager"))?;
    post_to(node, &target, id, batch.body).await.map_err(CallError::unavailable)
}

async fn post_to(node: &RulesHandle, Target { alertmanager: target, reach }: &Target, workspace: &str, body: String) -> Result<(), String> {
    let request = async {
        match &target.route {
            Route::Workspace { url_with_credentials } => node
                .notifier()
                .post_json(workspace, reach, url_with_credentials, body.into_bytes())
                .await
                .map_err(|error| error.to_string()),
            Route::Operator { post, .. } => post(target.url.clone(), body).await,
        }
    };
    tokio::time::timeout(target.timeout, request).await.map_err(|elapsed| elapsed.to_string())?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evaluator::SharedAlerts;
    use alerting::rules::{Change, LateNotice, Lifecycle, RuleState};

    fn rules(fired_at_ms: Option<i64>, resolved_at_ms: Option<i64>) -> BTreeMap<u64, RuleAlerts> {
        rules_with(Lifecycle { fired_at_ms, resolved_at_ms, ..Lifecycle::default() })
    }

    fn rules_with(lifecycle: Lifecycle) -> BTreeMap<u64, RuleAlerts> {
        let mut state = RuleState::default();
        state.apply(Change::Put(Alert {
            labels: Labels::from_pairs([("a", "b")]),
            annotations: Default::default(),
            value_bits: 0,
            lifecycle,
        }));
        BTreeMap::from([(1, RuleAlerts { generator_url: String::new(), alerts: SharedAlerts(Arc::new(state)) })])
    }

    #[test]
    fn an_alert_is_sent_when_it_fires_or_resolves_and_after_the_resend_delay() {
        let (pending, firing, resolved, again) =
            (rules(None, None), rules(Some(10), None), rules(Some(10), Some(90)), rules(Some(110), None));
        let steps = [(0, &pending), (10, &firing), (70, &firing), (80, &firing), (90, &resolved), (100, &resolved), (110, &again)];
        let mut sent = Sent::default();
        assert_eq!(steps.map(|(slot_ms, rules)| sent.take_due(rules, slot_ms, 60).len()), [0, 1, 0, 1, 1, 0, 1]);
    }

    #[test]
    fn a_late_incident_is_sent_as_firing_from_its_announcement_until_it_has_been_shown() {
        let late = Some(LateNotice { announced_ms: 100, starts_at_ms: 10, shown_until_ms: 135 });
        let rules = rules_with(Lifecycle { fired_at_ms: Some(10), resolved_at_ms: Some(60), late, ..Lifecycle::default() });
        let step = |sent: &mut Sent, time_ms| (sent.take_due(&rules, time_ms, 600).first().map(|due| due.period.ends_at_ms), sent.due_ms());
        let mut sent = Sent::default();
        let expected = [(None, Some(100)), (Some(None), Some(135)), (None, Some(135)), (Some(Some(135)), None), (None, None)];
        assert_eq!([96, 100, 120, 135, 130].map(|time_ms| step(&mut sent, time_ms)), expected);
        assert_eq!(step(&mut Sent::after_failover(&rules, 110, 500), 500), (Some(Some(135)), None));
        assert_eq!(step(&mut Sent::after_failover(&rules, 90, 500), 500), (Some(None), Some(500 + UNCONFIRMED_SHOWN_MS)));
    }

    #[tokio::test]
    async fn delivery_fails_exactly_if_all_alertmanagers_of_an_entry_fail() {
        let keys = [Some(0), Some(0), Some(1), None, None].into_iter().enumerate().map(|(number, entry)| (number.to_string(), entry));
        let keys: Vec<Key> = keys.collect();
        for failed in 0..32 {
            let queues = Queues { targets: Mutex::new(keys.clone()), ..Queues::default() };
            let failing = (0..5).filter(|bit| failed >> bit & 1 == 1).map(|bit| (keys[bit].clone(), Instant::now()));
            queues.failed_at.lock().extend(failing);
            assert_eq!(queues.is_failing(), failed >= 3, "{failed:05b}");
        }
    }

    #[test]
    fn a_full_queue_drops_the_oldest_alerts() {
        let mut queue = Queue::default();
        assert_eq!(queue.push((0..QUEUE_ALERTS_MAX + 2).map(|n| n.to_string())), 2);
        assert_eq!(queue.pop().as_deref(), Some("2"));
    }
}
