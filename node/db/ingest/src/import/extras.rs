//! Writes the exemplars and the metadata of a backup. They travel as rows of ordinary writes, because `Import` entries hold only samples.

use super::ImportError;
use crate::IngestHandle;
use crate::route::{self, PartOutcome};
use crate::split::ShardWrite;
use base::task;
use cluster::view::Workspace;
use model::hash::{fp128, placement_hash};
use model::{Labels, Sample, ShardId};
use std::collections::BTreeMap;
use std::sync::Arc;
use tsdb::metadata::{FamilyMetadata, Known};
use tsdb::record::Exemplar;
use tsdb::rows::{RowsBuilder, push_label};

/// Exemplars and metadata of at most about a megabyte.
#[derive(Debug, Default)]
pub struct Extras {
    /// Each exemplar with the labels of its series and its own labels, in the order in which they were written.
    pub exemplars: Vec<(Labels, Sample, Labels)>,
    /// Metric families by name.
    pub metadata: Vec<(String, Known)>,
}

/// Writes `extras`. An exemplar is dropped if its series has no samples or a newer exemplar. Repeating the call is safe.
///
/// # Errors
/// [`ImportError::NoWorkspace`], [`ImportError::Unavailable`].
pub async fn write_extras(node: &IngestHandle, workspace: &Arc<Workspace>, extras: Extras) -> Result<(), ImportError> {
    let target = Arc::clone(workspace);
    let parts = task::blocking(move || parts(&target, &extras)).await.map_err(ImportError::unavailable)??;
    for outcome in route::write(node, &workspace.record.id, route::Kind::Write, &parts, route::deadline(node)).await {
        match outcome {
            PartOutcome::Final(_) => {}
            PartOutcome::Unfinished(error) => return Err(ImportError::Unavailable { reason: error.to_string() }),
            PartOutcome::StaleMap(_) | PartOutcome::NeedsLabels => return Err(ImportError::unavailable("the shard map is being updated")),
        }
    }
    Ok(())
}

fn parts(workspace: &Workspace, extras: &Extras) -> Result<Vec<ShardWrite>, ImportError> {
    let (generations, key) = (workspace.generations.as_ref().map_err(ImportError::unavailable)?, workspace.record.placement_key);
    let mut open: BTreeMap<(u64, ShardId), RowsBuilder> = BTreeMap::new();
    for (ordinal, (series, Sample { timestamp_ms, value }, labels)) in (0..).zip(&extras.exemplars) {
        let placement = placement_hash(series, key);
        let Some(place) = generations.shard_of(*timestamp_ms, placement) else { continue };
        let rows = open.entry((place.generation, place.shard)).or_default();
        rows.series(ordinal, fp128(series, key), placement, &encoded(series));
        rows.exemplar(&Exemplar { timestamp_ms: *timestamp_ms, value: *value, labels: &encoded(labels) });
    }
    for (family, Known { kind, help, unit, .. }) in &extras.metadata {
        let placement = placement_hash(&Labels::from_sorted([("__name__", family.as_str())]), key);
        let metadata = FamilyMetadata { family, kind: *kind, help, unit }.bounded();
        if let Some((place, metadata)) = generations.shard_of(i64::MAX, placement).zip(metadata) {
            open.entry((place.generation, place.shard)).or_default().metadata(&metadata);
        }
    }
    let part = |((generation, shard), rows): (_, RowsBuilder)| ShardWrite {
        follows: false,
        shard,
        generation,
        row_count: rows.rows(),
        sample_count: 0,
        rows: rows.finish(),
        twin: None,
    };
    Ok(open.into_iter().map(part).collect())
}

fn encoded(labels: &Labels) -> Vec<u8> {
    let mut out = Vec::new();
    labels.iter().for_each(|(name, value)| push_label(&mut out, name.as_bytes(), value.as_bytes()));
    out
}
