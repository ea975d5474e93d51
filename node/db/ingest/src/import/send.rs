//! Brings batches to the leaders of their shards: in order within a shard, and to all shards at once.

use super::encode::Routed;
use super::{ImportError, RETRY_PAUSE, Summary};
use crate::route::{self, Kind, PartOutcome};
use crate::split::ShardWrite;
use crate::{IngestHandle, metrics};
use futures::future::try_join_all;
use model::ShardId;
use rand::RngExt;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::verdict::PartVerdict;

/// Sends `batches` and adds their results to `summary`. Returns those that have to be encoded again.
pub(super) async fn all(
    node: &IngestHandle,
    batches: Vec<Routed>,
    stall_max: Duration,
    kind: Kind,
    summary: &mut Summary,
) -> Result<Vec<Routed>, ImportError> {
    let mut by_shard: BTreeMap<ShardId, Vec<Routed>> = BTreeMap::new();
    for batch in batches {
        by_shard.entry(batch.shard).or_default().push(batch);
    }
    let mut outdated = Vec::new();
    for (applied, rest) in try_join_all(by_shard.into_values().map(|batches| in_order(node, batches, stall_max, kind))).await? {
        summary.add(applied);
        outdated.extend(rest);
    }
    Ok(outdated)
}

/// Sends the batches of one shard up to the first that is outdated, and returns that one and the rest.
async fn in_order(
    node: &IngestHandle,
    batches: Vec<Routed>,
    stall_max: Duration,
    kind: Kind,
) -> Result<(Summary, Vec<Routed>), ImportError> {
    let (mut summary, mut batches) = (Summary::default(), batches.into_iter());
    while let Some(batch) = batches.next() {
        let Some(verdict) = one(node, &batch, kind, Instant::now() + stall_max).await? else {
            return Ok((summary, std::iter::once(batch).chain(batches).collect()));
        };
        metrics::count_imported(&batch.workspace.record.id, u64::from(verdict.accepted));
        summary.add_verdict(&verdict);
    }
    Ok((summary, Vec::new()))
}

/// Returns the final result of a batch, or `None` if it is outdated. All attempts have the same ID, so the shard applies at most one.
async fn one(node: &IngestHandle, routed: &Routed, kind: Kind, deadline: Instant) -> Result<Option<PartVerdict>, ImportError> {
    let Routed { shard, generation, batch, workspace } = routed;
    let part = ShardWrite {
        shard: *shard,
        generation: *generation,
        follows: false,
        rows: batch.clone(),
        row_count: 0,
        sample_count: 0,
        twin: None,
    };
    let (id, batch_id): (_, u128) = (&workspace.record.id, rand::rng().random());
    loop {
        let current = node.cluster().meta().workspace(id).ok_or(ImportError::NoWorkspace)?;
        let (now, then) = (&current.record, &workspace.record);
        if now.service.retention_rules != then.service.retention_rules || now.generations != then.generations {
            return Ok(None);
        }
        let reason = match route::import(node, id, batch_id, kind, &part, deadline.min(route::deadline(node))).await {
            PartOutcome::Final(verdict) => return Ok(Some(verdict)),
            PartOutcome::StaleMap(_) => return Ok(None),
            PartOutcome::Unfinished(error) => error.to_string(),
            PartOutcome::NeedsLabels => format!("shard {shard} took the batch for a write"),
        };
        if Instant::now() + 5 * RETRY_PAUSE >= deadline || node.cluster().is_shutting_down() {
            return Err(ImportError::Unavailable { reason });
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
