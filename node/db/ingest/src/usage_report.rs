//! Writes what workspaces took and may take into the `system` workspace: one writer, whoever leads the meta group, so that a series goes on when
//! another does. Its counters never fall.

use crate::IngestHandle;
use crate::self_metrics::write;
use crate::write::OwnSample;
use futures::future::BoxFuture;
use limits::usage::{self, ByShard, Usage};
use meta::MetaState;
use meta::state::WorkspaceRecord;
use metrics::{describe_counter, describe_gauge};
use model::{Labels, LabelsBuilder, Sample, Timestamp, WorkspaceId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

const INGESTED: &str = "flotilla_workspace_ingested_samples_total";
const STORED: &str = "flotilla_workspace_stored_samples";
const QUERIED: &str = "flotilla_workspace_queried_samples_total";
const DISCARDED: &str = "flotilla_workspace_discarded_samples_total";
const ACTIVE: &str = "flotilla_workspace_active_series";
const HA_UNMATCHED: &str = "flotilla_workspace_ha_unmatched_series";
const LABEL_SET_ACTIVE: &str = "flotilla_workspace_label_set_active_series";
const LIMIT: &str = "flotilla_workspace_limit";

pub(crate) fn describe() {
    describe_counter!(INGESTED, "Samples accepted since the workspace was created.");
    describe_gauge!(STORED, "Accepted samples that have not expired.");
    describe_counter!(QUERIED, "Samples processed by queries (`totalQueryableSamples`), excluding cached results.");
    describe_counter!(DISCARDED, "Rejected or dropped samples, by `reason`.");
    describe_gauge!(ACTIVE, "Active series.");
    describe_gauge!(HA_UNMATCHED, "Series that are dropped because the elected HA replica does not send them.");
    describe_gauge!(LABEL_SET_ACTIVE, "Active series, by configured `label_set`.");
    describe_gauge!(LIMIT, "The value of each configured limit, by `limit`.");
}

/// Writes every `interval` while this node leads the meta group, until dropped.
pub fn run(node: Arc<IngestHandle>, interval: Duration) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        // Where another recorder is installed, nodes write no metrics of their own either.
        if node.cluster().exposition().is_none() {
            return;
        }
        let mut rounds = tokio::time::interval(interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // What shards told before: those that would tell the same are not asked.
        let mut known = ByShard::new();
        loop {
            rounds.tick().await;
            let meta = node.cluster().meta().get();
            if !node.cluster().leads_meta_group() {
                known.clear();
                continue;
            }
            known.retain(|shard, _| meta.shards.contains_key(shard));
            let told = usage::ask(node.limits(), "", &known).await;
            known.extend(told);
            let (Ok(edge), Ok(now_ms), Some(system)) =
                (usage::told(node.limits()).await, node.cluster().time().now(), node.cluster().meta().workspace(WorkspaceId::SYSTEM))
            else {
                continue;
            };
            let samples = samples(&meta, &known, &edge, now_ms);
            write(&node, &system, samples).await;
        }
    })
}

/// One sample for each number; workspaces of which a shard has not told are left out.
fn samples(meta: &MetaState, shards: &ByShard, edge: &BTreeMap<String, meta::usage::Taken>, at_ms: Timestamp) -> Vec<OwnSample> {
    let mut samples = Vec::new();
    for workspace in meta.workspaces.values() {
        let Ok(usage) = Usage::sum(workspace, shards, edge.get(&workspace.id)) else { continue };
        let mut put = |name: &str, more: Option<(&str, &str)>, value: f64| {
            samples.push(OwnSample { labels: labels(&workspace.id, name, more), sample: Sample { timestamp_ms: at_ms, value } });
        };
        put(INGESTED, None, usage.taken.ingested as f64);
        put(STORED, None, usage.stored as f64);
        put(QUERIED, None, usage.taken.queried as f64);
        put(ACTIVE, None, usage.active as f64);
        put(HA_UNMATCHED, None, usage.ha_unmatched_series as f64);
        for (reason, samples) in &usage.taken.discarded {
            put(DISCARDED, Some(("reason", reason)), *samples as f64);
        }
        for (set, series) in workspace.service.label_set_limits.iter().zip(&usage.label_sets) {
            let labels = Labels::from_pairs(set.label_set.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            put(LABEL_SET_ACTIVE, Some(("label_set", &labels.to_string())), *series as f64);
        }
        limits(workspace).for_each(|(limit, value)| put(LIMIT, Some(("limit", &limit)), value));
    }
    samples
}

fn labels(workspace: &str, name: &str, more: Option<(&str, &str)>) -> Labels {
    let mut labels = LabelsBuilder::default();
    labels.set(model::labels::METRIC_NAME, name).set("job", "flotilla").set("workspace", workspace);
    if let Some((name, value)) = more {
        labels.set(name, value);
    }
    labels.build()
}

/// The limits that a workspace has, by name.
fn limits(workspace: &WorkspaceRecord) -> impl Iterator<Item = (String, f64)> {
    let shown = workspace.quotas.shown();
    let all = shown.as_object().cloned().unwrap_or_default();
    all.into_iter().filter_map(|(name, value)| Some((name, value.as_f64()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::testing;
    use proto::node::ShardTaken;

    #[test]
    fn series_name_the_workspace_and_no_node() {
        let mut state = testing::founded(&[""]);
        testing::workspace(&mut state, "w", 1);
        testing::workspace(&mut state, "silent", 1);
        let record = state.workspaces.get_mut("w").unwrap();
        record.quotas.max_series = Some(9);
        let shard = record.current_shards()[0];
        let told =
            ShardTaken { shard, samples: 5, stored: 4, active: 3, refused: vec![2], ha_unmatched_series: 6, ..ShardTaken::default() };
        let samples = samples(&state, &ByShard::from([(shard, told)]), &BTreeMap::new(), 7);
        let shown: Vec<String> = samples.iter().map(|own| format!("{} {}", own.labels, own.sample.value)).collect();
        assert_eq!(
            shown,
            [
                r#"{__name__="flotilla_workspace_ingested_samples_total", job="flotilla", workspace="w"} 5"#,
                r#"{__name__="flotilla_workspace_stored_samples", job="flotilla", workspace="w"} 4"#,
                r#"{__name__="flotilla_workspace_queried_samples_total", job="flotilla", workspace="w"} 0"#,
                r#"{__name__="flotilla_workspace_active_series", job="flotilla", workspace="w"} 3"#,
                r#"{__name__="flotilla_workspace_ha_unmatched_series", job="flotilla", workspace="w"} 6"#,
                r#"{__name__="flotilla_workspace_discarded_samples_total", job="flotilla", reason="sample-out-of-order", workspace="w"} 2"#,
                r#"{__name__="flotilla_workspace_limit", job="flotilla", limit="max_series", workspace="w"} 9"#,
            ]
        );
    }
}
