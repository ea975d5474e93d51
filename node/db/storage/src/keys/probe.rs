//! Checks that this node could get its external keys again.
//!
//! A running node keeps data keys in memory, so an expired token or a revoked permission would show only at the next start. The probe
//! unwraps every new wrapping at once. After that it unwraps one workspace's key per external key and interval, in turn, because
//! providers charge by the request. A failed probe is repeated every interval.

use crate::{StorageHandle, metrics};
use futures::future::{BoxFuture, join_all};
use meta::state::WorkspaceRecord;
use model::WorkspaceId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// How often the task looks for probes that are due.
const ROUND: Duration = Duration::from_secs(1);

/// The last probe of a workspace.
#[derive(Debug)]
struct Probed {
    wrapped_key: Option<String>,
    at: Instant,
    has_failed: bool,
}

/// Probes the external keys of the workspaces on this node until dropped.
pub fn run(node: Arc<StorageHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let keys = &node.cluster().config().keys;
        let Some(interval) = keys.probe_interval.filter(|_| keys.kms.is_some() || keys.vault.is_some()) else { return };
        let mut probed: BTreeMap<String, Probed> = BTreeMap::new();
        loop {
            tokio::time::sleep(ROUND).await;
            let meta = node.cluster().meta().get();
            let is_held = |record: &&WorkspaceRecord| {
                record.service.kms_key_arn.is_some() && node.keys().seal.keys_of(&WorkspaceId::new(&record.id)) > 0
            };
            let held: Vec<&WorkspaceRecord> = meta.workspaces.values().filter(is_held).collect();
            probed.retain(|id, _| held.iter().any(|record| record.id == *id));
            let due = due(&held, &probed, Instant::now(), interval);
            let results = join_all(due.iter().map(|record| node.keys().open_keys(record))).await;
            for (record, result) in due.into_iter().zip(results) {
                let probe = Probed { wrapped_key: record.wrapped_key.clone(), at: Instant::now(), has_failed: result.is_err() };
                let had_failed = probed.insert(record.id.clone(), probe).is_some_and(|before| before.has_failed);
                match (result, had_failed) {
                    (Err(error), false) => {
                        tracing::error!(workspace = record.id, %error, "key probe failed: this node could not open the workspace after a restart");
                    }
                    (Ok(_), true) => tracing::info!(workspace = record.id, "key probe succeeds again"),
                    _ => {}
                }
            }
            let failed = probed.values().filter(|probe| probe.has_failed).count();
            node.keys().failed_probes.store(failed, Ordering::Relaxed);
            metrics::set_failed_key_probes(failed);
        }
    })
}

fn due<'a>(held: &[&'a WorkspaceRecord], probed: &BTreeMap<String, Probed>, now: Instant, interval: Duration) -> Vec<&'a WorkspaceRecord> {
    let mut due = Vec::new();
    let mut healthy: BTreeMap<Option<&str>, Vec<(Instant, &WorkspaceRecord)>> = BTreeMap::new();
    for &record in held {
        match probed.get(&record.id).filter(|probe| probe.wrapped_key == record.wrapped_key) {
            None => due.push(record),
            Some(probe) if probe.has_failed => due.extend((now - probe.at >= interval).then_some(record)),
            Some(probe) => healthy.entry(record.service.kms_key_arn.as_deref()).or_default().push((probe.at, record)),
        }
    }
    for of_one_key in healthy.values().filter(|probes| probes.iter().all(|(at, _)| now - *at >= interval)) {
        due.extend(of_one_key.iter().min_by_key(|(at, _)| *at).map(|(_, record)| *record));
    }
    due
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::testing;

    #[test]
    fn new_wrappings_and_failures_are_probed_and_one_healthy_workspace_per_key() {
        let (mut state, mut probed, start) = (testing::founded(&[""]), BTreeMap::new(), Instant::now());
        let second = |seconds| start + Duration::from_secs(seconds);
        for (id, arn, at, has_failed) in [("a", "x", 2, false), ("b", "x", 1, false), ("c", "y", 0, false), ("d", "x", 0, true)] {
            testing::workspace(&mut state, id, 1);
            state.workspaces.get_mut(id).unwrap().service.kms_key_arn = Some(arn.to_owned());
            probed.insert(id.to_owned(), Probed { wrapped_key: None, at: second(at), has_failed });
        }
        let ids = |state: &meta::MetaState, seconds| -> String {
            let held = ["a", "b", "c", "d"].map(|id| &state.workspaces[id]);
            due(&held, &probed, second(seconds), Duration::from_secs(60)).iter().map(|record| record.id.as_str()).collect()
        };
        assert_eq!([ids(&state, 59), ids(&state, 61), ids(&state, 62)], ["", "dc", "dbc"]);
        state.workspaces.get_mut("a").unwrap().wrapped_key = Some("rewrapped".to_owned());
        assert_eq!(ids(&state, 3), "a");
    }
}
