//! Splits samples that the cluster produces itself, which need no decoding.

use super::{UnavailableCause, WriteError};
use crate::admit::AdmitLimits;
use crate::split::{RuleSample, ShardWrite, SplitRequest, split_rule_samples};
use cluster::view::Workspace;
use db_client::write::OwnSample;
use model::hash::{fp128, placement_hash};
use std::collections::BTreeMap;
use tsdb::rows::{RowsBuilder, push_label};

/// Splits samples by the workspace's shard map.
pub(super) fn split(workspace: &Workspace, own: &[OwnSample]) -> SplitRequest {
    SplitRequest { parts: parts(workspace, own), ..SplitRequest::default() }
}

/// Validates the results of rules and splits them by the workspace's shard map.
pub(super) fn split_rules(workspace: &Workspace, samples: &[RuleSample], admit: &AdmitLimits) -> Result<SplitRequest, WriteError> {
    let admit = &AdmitLimits { allows_tenant_id: true, ..*admit };
    match &workspace.generations {
        Ok(generations) => Ok(split_rule_samples(samples, generations, workspace.record.placement_key, admit)),
        Err(error) => Err(UnavailableCause::ShardMap(*error).into()),
    }
}

/// One part per shard, as a write request of the same series would give.
fn parts(workspace: &Workspace, own: &[OwnSample]) -> Vec<ShardWrite> {
    let Ok(generations) = &workspace.generations else { return Vec::new() };
    let key = workspace.record.placement_key;
    let mut open: BTreeMap<(u64, u64), RowsBuilder> = BTreeMap::new();
    let mut region = Vec::new();
    for (ordinal, one) in own.iter().enumerate() {
        let placement = placement_hash(&one.labels, key);
        let Some(place) = generations.shard_of(one.sample.timestamp_ms, placement) else { continue };
        region.clear();
        for (name, value) in &one.labels {
            push_label(&mut region, name.as_bytes(), value.as_bytes());
        }
        let rows = open.entry((place.generation, place.shard.0)).or_default();
        rows.series(u32::try_from(ordinal).unwrap_or(u32::MAX), fp128(&one.labels, key), placement, &region);
        rows.sample(one.sample);
    }
    open.into_iter()
        .map(|((generation, shard), rows)| ShardWrite {
            shard: model::ShardId(shard),
            generation,
            follows: false,
            row_count: rows.rows(),
            sample_count: rows.samples(),
            rows: rows.finish(),
            twin: None,
        })
        .collect()
}
