//! The rows of a write that are too old for the live path, as the input of an import.

use super::encode::{Encoder, Fate};
use super::source::{Feed, PIECE_WEIGHT};
use super::{ImportError, Importer, STALL_MAX, Summary};
use crate::IngestHandle;
use crate::route::Kind;
use crate::split::ShardWrite;
use base::scope::Scope;
use cluster::view::Workspace;
use futures::future::BoxFuture;
use model::Timestamp;
use model::replicas::repeats_name;
use std::collections::BTreeMap;
use std::ops::Range;
use std::ops::RangeInclusive;
use std::sync::Arc;
use storage::shard::twin::Twin;
use tsdb::chunk::Samples;
use tsdb::import::Run;
use tsdb::record::{Item, Record, Value};
use tsdb::rows::{Row, RowError, Rows, RowsBuilder, labels_of};

/// Says which samples of a request are imported.
#[derive(Clone, Debug)]
pub(crate) struct BacklogSelection {
    /// Their timestamps.
    pub(crate) range_ms: Range<Timestamp>,
}

impl BacklogSelection {
    fn has(&self, timestamp_ms: Timestamp) -> bool {
        self.range_ms.contains(&timestamp_ms)
    }

    /// Returns the selected samples of a row.
    fn records_of(&self, row: &Row<'_>) -> Result<Vec<Record>, RowError> {
        let mut records: Vec<Record> = row.samples().map(Record::float).collect();
        row.records(|item, _| records.extend(if let Item::Sample(record) = item { Some(record) } else { None }))?;
        records.retain(|record| self.has(record.timestamp_ms));
        Ok(records)
    }

    /// Removes the selected samples from `parts`, and returns their number. Exemplars and metadata stay.
    pub(crate) fn remove_from(&self, parts: &mut Vec<ShardWrite>) -> Result<u32, RowError> {
        let mut removed = 0;
        for part in &mut *parts {
            let (mut rest, mut rows) = (RowsBuilder::default(), Rows::new(&part.rows));
            for row in rows.by_ref() {
                self.copy_rest(&row?, &mut rest)?;
            }
            rows.into_metadata().iter().for_each(|family| rest.metadata(family));
            removed += part.sample_count - rest.samples();
            (part.row_count, part.sample_count) = (rest.rows(), rest.samples());
            part.rows = rest.finish();
        }
        parts.retain(|part| !part.rows.is_empty());
        Ok(removed)
    }

    fn copy_rest(&self, row: &Row<'_>, rest: &mut RowsBuilder) -> Result<(), RowError> {
        let mut is_begun = false;
        let mut begin = |rest: &mut RowsBuilder| {
            if !std::mem::replace(&mut is_begun, true) {
                rest.series(row.ordinal, row.fp128, row.placement, row.labels);
            }
        };
        for sample in row.samples().filter(|sample| !self.has(sample.timestamp_ms)) {
            begin(rest);
            rest.sample(sample);
        }
        row.records(|item, _| match item {
            Item::Sample(record) if self.has(record.timestamp_ms) => {}
            Item::Sample(record) => {
                begin(rest);
                rest.record(&record);
            }
            Item::Exemplar(exemplar) => {
                begin(rest);
                rest.exemplar(&exemplar);
            }
        })
    }
}

/// The selected samples of a request.
#[derive(Clone, Debug)]
pub(crate) struct Backlog {
    /// Rows with their labels, which are relabeled and validated already.
    pub(crate) parts: Arc<[ShardWrite]>,
    pub(crate) selection: Arc<BacklogSelection>,
    /// Whether the user has chosen to store the series of all HA replicas, if a label names each.
    pub(crate) keeps_named_replicas: bool,
}

/// What became of a backlog. A summary does not tell floats from histograms, so each kind has its own.
#[derive(Debug)]
pub(crate) struct ImportedBacklog {
    pub(crate) floats: Summary,
    pub(crate) histograms: Summary,
}

/// Stands for the backlog of one HA replica in the elections.
#[derive(Debug, Default)]
pub(crate) struct Announcement {
    /// A part without rows for each shard that gets some of it.
    pub(crate) parts: Vec<ShardWrite>,
    /// From its oldest sample to its newest.
    pub(crate) times_ms: Option<RangeInclusive<Timestamp>>,
}

impl Backlog {
    /// Returns the HA replicas whose name is repeated in a label. Such series can differ between the replicas, so their import follows
    /// the election.
    pub(crate) fn named_replicas(&self) -> Result<BTreeMap<Arc<Twin>, Announcement>, RowError> {
        let mut named = BTreeMap::<_, Announcement>::new();
        for (part, twin) in self.parts.iter().filter_map(|part| Some((part, part.twin.as_ref()?))) {
            let mut labels = Rows::new(&part.rows).flatten().flat_map(|row| labels_of(row.labels));
            if labels.any(|labels| repeats_name(&labels, &twin.replica)) {
                let own = named.entry(Arc::clone(twin)).or_default();
                own.parts.push(ShardWrite::announcing(part.shard, part.generation, part.twin.clone()));
                for row in Rows::new(&part.rows) {
                    for Record { timestamp_ms: t, .. } in self.selection.records_of(&row?)? {
                        own.times_ms = Some(own.times_ms.take().map_or(t..=t, |known| t.min(*known.start())..=t.max(*known.end())));
                    }
                }
            }
        }
        Ok(named)
    }

    /// Imports the samples, if their series are in `scope`.
    pub(crate) fn import<'a>(
        self,
        node: &'a IngestHandle,
        workspace: &'a Workspace,
        scope: &'a Scope,
        kind: Kind,
    ) -> BoxFuture<'a, Result<ImportedBacklog, ImportError>> {
        Box::pin(async move {
            let bytes = self.parts.iter().map(|part| part.rows.len()).sum();
            let run = async |of_histograms: bool| {
                let mut importer = Importer::begin(node, workspace, scope, bytes, STALL_MAX).await?;
                (importer.is_backlog, importer.kind) = (true, kind);
                let pass = Pass { backlog: self.clone(), of_histograms, has_other_kind: false, part: 0, rows: 0 };
                let pass = importer.add(Box::new(pass)).await?;
                Ok::<_, ImportError>((importer.finish().await?, pass.has_other_kind))
            };
            let (floats, has_histograms) = run(false).await?;
            let histograms = if has_histograms { run(true).await?.0 } else { Summary::default() };
            Ok(ImportedBacklog { floats, histograms })
        })
    }
}

/// The floats or the histograms of a backlog.
struct Pass {
    backlog: Backlog,
    of_histograms: bool,
    /// Whether it has passed over a sample of the other kind.
    has_other_kind: bool,
    /// The part at which the next step begins, and the rows of it that are done.
    part: usize,
    rows: usize,
}

impl Feed for Pass {
    fn feed(&mut self, encoder: &mut Encoder<'_>) -> Result<bool, ImportError> {
        let parts = Arc::clone(&self.backlog.parts);
        while let Some(part) = parts.get(self.part) {
            for row in Rows::new(&part.rows).skip(self.rows) {
                if encoder.is_full() {
                    return Ok(true);
                }
                self.feed_row(encoder, part, &row.map_err(ImportError::unavailable)?)?;
                self.rows += 1;
            }
            (self.part, self.rows) = (self.part + 1, 0);
        }
        Ok(false)
    }
}

impl Pass {
    fn feed_row(&mut self, encoder: &mut Encoder<'_>, part: &ShardWrite, row: &Row<'_>) -> Result<(), ImportError> {
        let mut records = self.backlog.selection.records_of(row).map_err(ImportError::unavailable)?;
        let selected = records.len();
        records.retain(|record| matches!(record.value, Value::Histogram(_)) == self.of_histograms);
        self.has_other_kind |= records.len() < selected;
        if records.is_empty() {
            return Ok(());
        }
        let labels = labels_of(row.labels).map_err(ImportError::unavailable)?;
        encoder.check_scope(&labels)?;
        // A label such as `pod` can have the name by chance, because the replicas scrape each other.
        let has_replica_label = |replica: &str| labels.iter().any(|(name, value)| value == replica && name.contains("replica"));
        let twin = part.twin.as_ref().filter(|twin| !(self.backlog.keeps_named_replicas && has_replica_label(&twin.replica)));
        let fate = Fate::Kept(labels, encoder.replica_of(twin.map(|twin| (&*twin.cluster, &*twin.replica))));
        let (mut piece, mut weight) = (Samples::default(), 0);
        for record in records {
            weight += Run::Records(std::slice::from_ref(&record)).weight();
            if let Record { timestamp_ms, start_ms: 0, value: Value::Float(value) } = record {
                piece.ts.push(timestamp_ms);
                piece.values.push(value);
            } else {
                piece.records.push(record);
            }
            if weight >= PIECE_WEIGHT {
                encoder.add(&fate, &mut piece);
                weight = 0;
            }
        }
        encoder.add(&fate, &mut piece);
        Ok(())
    }
}
