//! Drains the queue of one external Alertmanager.
//!
//! The leader may be the only node without a route to an Alertmanager, so a second node repeats a request that has failed.

use super::queue::DueAlert;
use crate::detours::watch_attempt;
use crate::group::{Leader, post_alerts_through};
use crate::log::{Level, Log};
use crate::{RulesHandle, metrics};
use alerting::rules::Alert;
use base::reach::Reach;
use db_client::CallError;
use futures::future::join_all;
use meta::state::WorkspaceRecord;
use model::time::format_time;
use model::{Labels, Timestamp};
use notify::ServerAddress;
use relabel::{Relabel, Relabelled};
use rule_definitions::destination::{Alertmanager, Key, Route};
use rule_definitions::routing::External;
use rule_definitions::settings::{self, Settings};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) async fn drain(node: Arc<RulesHandle>, leader: Arc<Leader>, key: Key) {
    let (id, url) = (leader.workspace(), &key.0);
    let queues = &leader.evaluator().external;
    while let Some(batch) = queues.next_batch(&key) {
        // The settings may have changed since the alerts were queued.
        let Some(workspace) = node.metadata.view().workspace(id) else { continue };
        let Some(target) = find(&node, &workspace.record, &key).await else {
            metrics::count_dropped_notifications(id, batch.len() as u64);
            continue;
        };
        let encoded = encode_all(&node, &target, batch).await;
        if encoded.is_empty() {
            continue;
        }
        let alerts = encoded.len() as u64;
        let Err(error) = post(&node, &leader, &target, &format!("[{}]", encoded.join(","))).await else {
            count_request(&node, id, &key, alerts, false);
            queues.note_success(&key);
            continue;
        };
        tracing::warn!(workspace = id, alertmanager = url, alerts, error, "cannot send alerts to an external Alertmanager");
        if let Some(log) = Log::of(&node, id) {
            log.ruler(Level::Error, format_args!("Error sending alerts, count={alerts}, err={error}"), &[("alertmanager", url.as_str())]);
        }
        count_request(&node, id, &key, alerts, true);
        queues.note_failure(&key);
        if !queues.has_working_replica(&key) {
            metrics::count_dropped_notifications(id, alerts);
        }
    }
}

/// Makes one attempt to send firing alerts to each Alertmanager of a workspace, from this node and without a queue.
pub(crate) async fn post_unqueued(node: &RulesHandle, id: &str, alerts: &[Alert], valid_until_ms: Timestamp) {
    let Some(workspace) = node.metadata.view().workspace(id).filter(|_| !node.local.is_paused()) else { return };
    let Ok(External { alertmanagers, reach, settings, .. }) = node.definitions.external_alertmanagers(&workspace.record).await else {
        return;
    };
    let due = |alert: &Alert| {
        let period = alert.lifecycle.firing_period()?;
        Some(Arc::new(DueAlert { rule: 0, alert: alert.clone(), period, generator_url: "".into(), valid_until_ms }))
    };
    let send = async |target: Target| {
        let encoded = encode_all(node, &target, alerts.iter().filter_map(due).collect()).await;
        if !encoded.is_empty()
            && let Err(error) = post_to(node, &target, id, format!("[{}]", encoded.join(","))).await
        {
            tracing::warn!(workspace = id, alertmanager = target.alertmanager.key().0, error, "cannot send this node's alerts");
        }
    };
    let target = |alertmanager| Target { alertmanager, reach: reach.clone(), settings: Arc::clone(&settings) };
    join_all(alertmanagers.into_iter().map(target).map(send)).await;
}

async fn encode_all(node: &RulesHandle, target: &Target, batch: Vec<Arc<DueAlert>>) -> Vec<String> {
    // The alerts of `system` can go to the Alertmanagers of the operator's file, whose routes expect its external labels.
    let owner = node.metadata.view().workspace(&node.local.config().scrape.workspace);
    let of_operator = match owner.filter(|_| matches!(target.alertmanager.route, Route::Operator { .. })) {
        Some(owner) => settings::of(&node.definitions, &owner).await.ok(),
        None => None,
    };
    let settings = of_operator.unwrap_or_else(|| Arc::clone(&target.settings));
    let alertmanager = Arc::clone(&target.alertmanager);
    let work = move || batch.iter().filter_map(|due| encode(due, &settings, &alertmanager)).collect();
    base::task::blocking(work).await.unwrap_or_default()
}

/// Returns an alert as Alertmanager's API takes it, unless a relabel rule drops it.
fn encode(due: &DueAlert, settings: &Settings, target: &Alertmanager) -> Option<String> {
    let labels = Labels::from_pairs(settings.external_labels.iter().chain(&due.alert.labels));
    let labels = target.relabel.iter().try_fold(labels, |labels, relabel| relabelled(labels, relabel))?;
    let body = json!({
        "labels": labels.iter().collect::<BTreeMap<_, _>>(),
        "annotations": due.alert.annotations,
        "startsAt": format_time(due.period.starts_at_ms),
        "endsAt": format_time(due.period.ends_at_ms.unwrap_or(due.valid_until_ms)),
        "generatorURL": *due.generator_url,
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

/// With `--alertmanager.label-metrics`, each Alertmanager of `prometheus.yml` has its own counters, as the Prometheus mixin expects.
/// Those of an Alertmanager that has gone are removed.
pub(super) fn count_request(node: &RulesHandle, workspace: &str, key: &Key, alerts: u64, has_failed: bool) {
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

/// An Alertmanager, what the author of its address may reach, and the settings of the workspace.
struct Target {
    alertmanager: Arc<Alertmanager>,
    reach: Reach,
    settings: Arc<Settings>,
}

async fn find(node: &RulesHandle, workspace: &WorkspaceRecord, key: &Key) -> Option<Target> {
    let External { alertmanagers, reach, settings, .. } = node.definitions.external_alertmanagers(workspace).await.ok()?;
    alertmanagers.into_iter().find(|target| target.key() == *key).map(|alertmanager| Target { alertmanager, reach, settings })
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

fn server_of(Target { alertmanager: target, reach, .. }: &Target) -> Option<ServerAddress> {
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

async fn post_to(
    node: &RulesHandle,
    Target { alertmanager: target, reach, .. }: &Target,
    workspace: &str,
    body: String,
) -> Result<(), String> {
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
