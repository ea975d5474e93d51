//! Calls the operator's webhook when the meta group or a control group has no leader.
//!
//! This path uses no replicated state, so it also works on a node without a replica. Nodes cannot agree on a
//! sender then: each one reports what it sees, and names itself in the alert.

use crate::RulesHandle;
use crate::group::test_webhook_of;
use alerting::receivers::webhook_body;
use alerting::template::notification::{Alert, Data, KeyValues, Status};
use base::config::Config;
use db_client::CallError;
use futures::future::{BoxFuture, join_all};
use meta::MetaState;
use meta::state::{ShardRecord, WorkspaceRecord};
use model::{ShardId, StoreId};
use notify::SendError;
use rule_definitions::settings::Settings;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const ALERT_NAME: &str = "FlotillaNoLeader";
const TEST_NAME: &str = "FlotillaTest";
/// Clients and proxies often wait for 30 s.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(250);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const REPEAT_INTERVAL: Duration = Duration::from_secs(3600);

/// Watches the groups if a webhook is configured. Runs until dropped.
pub fn run(node: Arc<RulesHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let config = &node.local.config().emergency;
        let Some(url) = &config.webhook_url else { return };
        let mut outages = Outages::default();
        loop {
            tokio::time::sleep((config.after / 4).clamp(PROBE_INTERVAL_MIN, PROBE_INTERVAL_MAX)).await;
            let leaderless = leaderless_groups(&node).await;
            outages.observe(&leaderless, Instant::now(), node.local.clock().now_ms());
            let Some(report) = outages.report(config.after, Instant::now()) else { continue };
            if send(&node, url.expose(), ("alertname", ALERT_NAME), &report, |group| describe(&node, *group)).await {
                outages.delivered(report, Instant::now());
            }
        }
    })
}

/// Why a test has not reached the webhook.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TestError {
    #[error("it has no --emergency.webhook-url")]
    NoWebhook,
    #[error("it is a trial or a paused clone, and sends no notifications")]
    Paused,
    #[error(transparent)]
    Send(#[from] SendError),
    #[error("the webhook has not answered within {} s", TEST_TIMEOUT.as_secs())]
    Timeout,
}

/// Has every node send a test alert to its webhook. Returns the name of each node, with the reason if it has failed.
pub fn test(node: &Arc<RulesHandle>) -> BoxFuture<'_, Vec<(String, Option<String>)>> {
    Box::pin(async move {
        let meta = node.metadata.view().get();
        let test = async |store: u64, name: &str| {
            let result = node.peers.while_heard(StoreId(store), test_webhook_of(node, StoreId(store), TEST_TIMEOUT + PROBE_TIMEOUT)).await;
            let error = match result {
                Some(Ok(error)) => error,
                Some(Err(CallError::Malformed { .. })) => Some("it runs a version without this test".to_owned()),
                Some(Err(_)) | None => Some("it does not respond".to_owned()),
            };
            (name.to_owned(), error)
        };
        join_all(meta.stores.iter().map(|(store, record)| test(*store, &record.report.name))).await
    })
}

/// Sends a firing alert, and then resolves it, so that it leaves no open incident.
pub(crate) async fn test_own(node: &RulesHandle) -> Result<(), TestError> {
    let url = node.local.config().emergency.webhook_url.as_ref().ok_or(TestError::NoWebhook)?;
    if node.local.is_paused() {
        return Err(TestError::Paused);
    }
    let alert = BTreeMap::from([((), node.local.clock().now_ms())]);
    let firing = Report { firing: alert.clone(), resolved: BTreeMap::new(), reason: "first notification" };
    let resolved = Report { firing: BTreeMap::new(), resolved: alert, reason: "all alerts resolved" };
    let summary = "A user has asked to test the emergency webhook. No action is needed.";
    let deadline = Instant::now() + TEST_TIMEOUT;
    for report in [firing, resolved] {
        let body = body(node, ("alertname", TEST_NAME), &report, |()| (pairs(&[("severity", "critical")]), pairs(&[("summary", summary)])));
        timeout_at(deadline, node.notifier().post_json_for_operator(url.expose(), body)).await.map_err(|_| TestError::Timeout)??;
    }
    Ok(())
}

/// Returns a note for the status if a cluster of several nodes sends alerts, and this node has no webhook.
#[must_use]
pub fn missing_webhook_note(config: &Config, meta: &MetaState) -> Option<String> {
    let is_needed = config.emergency.webhook_url.is_none() && meta.stores.len() > 1 && meta.workspaces.values().any(sends_alerts);
    let note = "this node has no --emergency.webhook-url: if the cluster loses its majority, nobody is notified of that";
    is_needed.then(|| note.to_owned())
}

fn sends_alerts(workspace: &WorkspaceRecord) -> bool {
    // The search saves parsing the settings of every workspace.
    let settings = workspace.service.rule_settings.as_deref().filter(|text| text.contains("alertmanagers"));
    workspace.service.alert_manager.is_some()
        || settings.is_some_and(|text| Settings::parse(text).is_ok_and(|parsed| !parsed.alertmanagers.is_empty()))
}

async fn leaderless_groups(node: &RulesHandle) -> BTreeSet<ShardId> {
    let meta = node.metadata.view().get();
    let control_groups = meta.shards.values().filter(|record| record.is_control_group()).map(|record| ShardId(record.shard));
    let groups: Vec<ShardId> = std::iter::once(ShardId::META).chain(control_groups).collect();
    let results = join_all(groups.iter().map(|group| node.peers.has_leader(*group, PROBE_TIMEOUT))).await;
    groups.into_iter().zip(results).filter(|(_, has_leader)| !has_leader).map(|(group, _)| group).collect()
}

/// The current outages, and what the webhook was told. A key `K` identifies an outage.
#[derive(Debug)]
pub(crate) struct Outages<K> {
    /// When each outage began, on the monotonic and on the wall clock.
    current: BTreeMap<K, (Instant, i64)>,
    /// The start of each outage that the webhook knows as firing.
    reported: BTreeMap<K, i64>,
    reported_at: Option<Instant>,
}

/// The start times of the outages in one notification.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Report<K> {
    firing: BTreeMap<K, i64>,
    resolved: BTreeMap<K, i64>,
    reason: &'static str,
}

impl<K> Default for Outages<K> {
    fn default() -> Self {
        Self { current: BTreeMap::new(), reported: BTreeMap::new(), reported_at: None }
    }
}

impl<K: Clone + Ord> Outages<K> {
    pub(crate) fn observe(&mut self, ongoing: &BTreeSet<K>, now: Instant, now_ms: i64) {
        self.current.retain(|key, _| ongoing.contains(key));
        for key in ongoing {
            self.current.entry(key.clone()).or_insert((now, now_ms));
        }
    }

    /// Returns the notification that is due, if any. It stays due until it is delivered.
    pub(crate) fn report(&self, after: Duration, now: Instant) -> Option<Report<K>> {
        let overdue = self.current.iter().filter(|(_, (since, _))| now.duration_since(*since) >= after);
        let firing: BTreeMap<K, i64> = overdue.map(|(key, (_, since_ms))| (key.clone(), *since_ms)).collect();
        let mut resolved = self.reported.clone();
        resolved.retain(|key, _| !firing.contains_key(key));
        let has_new = firing.keys().any(|key| !self.reported.contains_key(key));
        let reason = match (firing.is_empty(), resolved.is_empty()) {
            _ if has_new && self.reported.is_empty() => "first notification",
            _ if has_new => "new alerts added",
            (true, false) => "all alerts resolved",
            (false, false) => "some alerts resolved",
            (false, true) if self.reported_at.is_none_or(|at| now.duration_since(at) >= REPEAT_INTERVAL) => "repeat interval elapsed",
            _ => return None,
        };
        Some(Report { firing, resolved, reason })
    }

    pub(crate) fn delivered(&mut self, report: Report<K>, now: Instant) {
        (self.reported, self.reported_at) = (report.firing, Some(now));
    }
}

fn pairs(pairs: &[(&str, &str)]) -> KeyValues {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Returns the labels and the annotations of the alert about a group.
fn describe(node: &RulesHandle, group: ShardId) -> (KeyValues, KeyValues) {
    let (name, summary) = match group {
        ShardId::META => ("meta".to_owned(), "The meta group has no leader. The cluster cannot change its configuration."),
        _ => (format!("control-{}", group.0), "A control group has no leader. Its workspaces get at most their alerts on scraped targets."),
    };
    let meta = node.metadata.view().get();
    let silent =
        meta.record(group).into_iter().flat_map(ShardRecord::voting_stores).filter(|store| !node.peers.health().is_current(*store));
    let missing: BTreeSet<&str> = silent.filter_map(|store| Some(meta.stores.get(&store.0)?.report.name.as_str())).collect();
    let missing = Vec::from_iter(missing).join(", ");
    let mut annotations = pairs(&[("summary", summary)]);
    if !missing.is_empty() {
        let description = format!("{} cannot reach {missing}.", node.local.config().node.name);
        annotations.extend(pairs(&[("description", &description), ("missing_nodes", &missing)]));
    }
    (pairs(&[("group", &name), ("severity", "critical")]), annotations)
}

/// Calls the webhook, and returns whether it has accepted the report. The alerts are grouped by `label`, the cluster and this node.
/// `describe` returns the other labels and the annotations of an outage.
pub(crate) async fn send<K>(
    node: &RulesHandle,
    url: &str,
    label: (&str, &str),
    report: &Report<K>,
    describe: impl Fn(&K) -> (KeyValues, KeyValues),
) -> bool {
    if node.local.is_paused() {
        return false;
    }
    let body = body(node, label, report, describe);
    let result = node.notifier().post_json_for_operator(url, body).await;
    match &result {
        Ok(()) => tracing::info!(firing = report.firing.len(), "sent an emergency notification"),
        Err(error) => tracing::warn!(%error, "cannot send an emergency notification"),
    }
    result.is_ok()
}

fn body<K>(node: &RulesHandle, label: (&str, &str), report: &Report<K>, describe: impl Fn(&K) -> (KeyValues, KeyValues)) -> String {
    let config = node.local.config();
    let group_labels = pairs(&[label, ("cluster", &config.cluster.name), ("node", &config.node.name)]);
    let alert = |key: &K, starts_at_ms: i64, ends_at_ms: Option<i64>| {
        let (mut labels, annotations) = describe(key);
        labels.extend(group_labels.clone());
        Alert {
            status: if ends_at_ms.is_some() { Status::Resolved } else { Status::Firing },
            fingerprint: format!("{:016x}", xxhash_rust::xxh3::xxh3_64(format!("{labels:?}").as_bytes())),
            labels: labels.into(),
            annotations: annotations.into(),
            starts_at_ms,
            ends_at_ms,
            generator_url: String::new(),
        }
    };
    let firing = report.firing.iter().map(|(key, since_ms)| alert(key, *since_ms, None));
    let resolved = report.resolved.iter().map(|(key, since_ms)| alert(key, *since_ms, Some(node.local.clock().now_ms())));
    let alerts = firing.chain(resolved).collect();
    let matchers: Vec<String> = group_labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    let group_key = format!("{{}}:{{{}}}", matchers.join(", "));
    let external_url = config.web.external_url.as_deref().unwrap_or_default();
    webhook_body(&Data::new("emergency", group_labels, alerts, external_url, report.reason), &group_key, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_reported_after_the_delay_repeated_and_resolved() {
        let (start, mut outages) = (Instant::now(), Outages::default());
        let steps: [(u64, &[u64], bool, Option<&str>); 11] = [
            (0, &[7], true, None),
            (100, &[], true, None),
            (110, &[7], true, None),
            (229, &[7, 8], true, None),
            (230, &[7, 8], false, Some("first notification")),
            (240, &[7, 8], true, Some("first notification")),
            (349, &[7, 8], true, Some("new alerts added")),
            (3949, &[7, 8], true, Some("repeat interval elapsed")),
            (3950, &[8], true, Some("some alerts resolved")),
            (3960, &[], true, Some("all alerts resolved")),
            (9000, &[], true, None),
        ];
        for (seconds, leaderless, is_delivered, want) in steps {
            let now = start + Duration::from_secs(seconds);
            outages.observe(&leaderless.iter().copied().map(ShardId).collect(), now, 0);
            let report = outages.report(Duration::from_secs(120), now);
            assert_eq!(report.as_ref().map(|report| report.reason), want, "at {seconds} s");
            if let Some(report) = report.filter(|_| is_delivered) {
                outages.delivered(report, now);
            }
        }
    }
}
