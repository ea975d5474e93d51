//! TSDB blocks as a source.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::path::{Path, PathBuf};

use clap::Args;
use exchange::block::{ChunkReader, IndexReader, Meta, SeriesEntry, Tombstones};
use exchange::chunk::Chunk;
use indicatif::HumanCount;
use model::Labels;
use model::time::format_time;

use super::discover::Found;
use super::labels::{HA_REPLICA, is_usual_replica};
use super::sender::BlockSeries;
use super::skipped::{self, Skipped, external_labels};
use super::summary::{Cause, EXPIRED};
use super::{LabelArgs, Selected, Sender, Survey, discover};
use crate::transfer::{DAY_MS, Merge, Selection, Series, TimeRange, TransferError, day_of};

/// A longer time range in `meta.json` is taken as damage, because each of its days would be read.
const BLOCK_DURATION_MS_MAX: i64 = 100 * 366 * DAY_MS;

#[derive(Debug, Args, Hash)]
#[command(next_help_heading = "Blocks")]
pub(super) struct BlocksArgs {
    /// Do not add the external labels of Thanos and Mimir blocks to their series.
    #[arg(long)]
    pub(super) no_external_labels: bool,
}

#[derive(Debug)]
struct Block {
    path: PathBuf,
    /// The selected part of the block's time range.
    range: TimeRange,
    samples_per_ms: f64,
    /// The external labels that distinguish HA replicas.
    replica: Labels,
    /// Thanos requires external labels on its blocks. Prometheus writes none, and Mimir only internal ones.
    is_thanos: bool,
}

/// All blocks of an import.
#[derive(Debug)]
pub(super) struct Blocks {
    /// By their external labels without replica labels. Within a group they are sorted by replica and time.
    groups: BTreeMap<Labels, Vec<Block>>,
    adds_external_labels: bool,
    /// The external labels that distinguish groups.
    varying: BTreeSet<String>,
}

impl Blocks {
    pub(super) fn open(directories: &[(&Path, Found)], args: &BlocksArgs, survey: &mut Survey<'_>) -> Result<Self, TransferError> {
        let mut blocks = Self { groups: BTreeMap::new(), adds_external_labels: !args.no_external_labels, varying: BTreeSet::new() };
        let (mut seen, mut imported, mut skipped) = (BTreeSet::new(), Vec::new(), Vec::new());
        args.hash(&mut survey.fingerprint);
        for (directory, found) in directories {
            let mut metas = Vec::new();
            for path in &found.blocks {
                match read_meta(path, found, &mut skipped, survey) {
                    Ok(meta) => metas.extend(meta.map(|meta| (path, meta))),
                    Err(error) => survey.damaged(error)?,
                }
            }
            for path in &found.unreadable {
                survey.leave_behind(path.display().to_string(), Cause::Unreadable, &(i64::MIN..=i64::MAX));
            }
            let deeper = |path: &PathBuf| Some(Skipped { meta: Meta::read(path).ok()?, path: path.clone(), cause: Cause::Subdirectory });
            skipped.extend(found.deeper.iter().filter_map(deeper));
            metas.retain(|(path, _)| seen.insert(path.canonicalize().unwrap_or_else(|_| (*path).clone())));
            if !found.blocks.is_empty() {
                select(directory, &mut metas, survey);
            }
            metas.iter().for_each(|(path, meta)| blocks.add(path, meta, survey));
            imported.extend(metas.into_iter().map(|(_, meta)| meta));
        }
        skipped.retain(|block| survey.labels.selects_block(&external_labels(&block.meta)));
        skipped::report_blocks(&skipped, &imported, survey);
        // Blocks outside the selected time count too, so that the labels do not depend on --start and --end.
        let all: BTreeSet<Labels> = imported.iter().map(|meta| split_labels(meta, survey.labels).0).collect();
        let varies = |(name, value): &(&str, &str)| all.iter().any(|other| other.get(name) != Some(*value));
        blocks.varying = all.iter().flatten().filter(varies).map(|(name, _)| name.to_owned()).collect();
        let is_kept_replica = |name: &&str| is_usual_replica(name) && !survey.labels.removes(name, false);
        for name in all.iter().flatten().map(|(name, _)| name).filter(is_kept_replica).collect::<BTreeSet<_>>() {
            survey.progress.warn(format_args!("--replica-label lacks the external label {name}, so its replicas are not merged"));
        }
        for (external, group) in &mut blocks.groups {
            group.sort_by(|a, b| (&a.replica, a.range.start(), &a.path).cmp(&(&b.replica, b.range.start(), &b.path)));
            warn_overlapping_directories(group, survey);
            let replicas = group.chunk_by(|a, b| a.replica == b.replica).count();
            if blocks.adds_external_labels && !external.is_empty() {
                survey.progress.note(format_args!("Adding the external labels {external} to the series of their blocks."));
            }
            if replicas > 1 {
                survey.progress.note(format_args!("Merging {replicas} HA replicas of {external}."));
            }
        }
        Ok(blocks)
    }

    fn add(&mut self, path: &Path, meta: &Meta, survey: &mut Survey<'_>) {
        let tombstones = std::fs::metadata(path.join("tombstones")).map_or(0, |metadata| metadata.len());
        (&meta.ulid, meta.stats.num_samples, tombstones).hash(&mut survey.fingerprint);
        let all = external_labels(meta);
        survey.selected.note_replicas(&all);
        let range = selected_range(meta, survey.selection);
        if range.is_empty() {
            return;
        }
        // The exact count of an expired block is known without reading it, unless only a part of it is selected.
        if meta.max_time <= survey.status.oldest_ms && survey.selection.includes_all(&(meta.min_time..=meta.max_time - 1)) {
            return survey.summary.refuse(EXPIRED, meta.stats.num_samples.max(1), || format!("the block {}", path.display()));
        }
        let (external, replica) = split_labels(meta, survey.labels);
        let samples_per_ms = meta.stats.num_samples as f64 / (meta.max_time - meta.min_time) as f64;
        let is_thanos = !replica.is_empty() || all.iter().any(|(name, _)| !name.starts_with("__"));
        let block = Block { path: path.to_owned(), range, samples_per_ms, replica, is_thanos };
        self.groups.entry(external).or_default().push(block);
    }

    pub(super) fn days(&self) -> BTreeMap<i64, u64> {
        let mut days = BTreeMap::<i64, u64>::new();
        for block in self.groups.values().flatten() {
            for day in day_of(*block.range.start())..=day_of(*block.range.end()) {
                let whole = Selection::default().range_on(day);
                let duration_ms = block.range.end().min(whole.end()) - block.range.start().max(whole.start()) + 1;
                let samples = days.entry(day).or_default();
                *samples = samples.saturating_add((duration_ms as f64 * block.samples_per_ms).round() as u64);
            }
        }
        days
    }

    /// Whether different series of a day can get equal labels. The symbols of the indexes usually show that they cannot.
    pub(super) fn may_collide(&self, range: &TimeRange, args: &LabelArgs) -> bool {
        let groups = || self.groups.iter().filter(|(_, group)| group.iter().any(|block| block.overlaps(range)));
        let added = |external: &Labels| args.apply(if self.adds_external_labels { external.clone() } else { Labels::empty() });
        let added: BTreeSet<Labels> = groups().map(|(external, _)| added(external)).collect();
        let removes_moved = args.changes.iter().any(|(name, value)| name.starts_with("external_") && value.is_empty());
        if removes_moved || added.len() < groups().count() {
            return true;
        }
        let pairs: BTreeSet<(&str, &str)> = added.iter().flatten().collect();
        let texts: BTreeSet<&str> = pairs.iter().flat_map(|(name, value)| [*name, *value]).collect();
        groups().any(|(_, group)| {
            let is_thanos = group.iter().any(|block| block.is_thanos);
            let blocks = group.iter().filter(|block| block.overlaps(range) && (is_thanos || !pairs.is_empty() || !args.is_empty()));
            // A damaged index is reported when its series are read.
            blocks.filter_map(|block| IndexReader::open(&block.path).ok()).any(|index| {
                let found: BTreeSet<&str> = index.symbols().filter(|symbol| texts.contains(symbol)).collect();
                pairs.iter().any(|(name, value)| found.contains(name) && found.contains(value))
                    || index.symbols().any(|symbol| !symbol.is_empty() && args.removes(symbol, is_thanos))
            })
        })
    }

    /// Adds the external labels to those of a series. Its own value stays, as in remote write. If the external value distinguishes
    /// groups of blocks, it moves to the label `external_NAME`.
    fn with_external(&self, own: &Labels, external: &Labels, sender: &mut Sender<'_>) -> Labels {
        if !self.adds_external_labels || external.is_empty() {
            return own.clone();
        }
        let mut moved = Vec::new();
        for (name, value) in external.iter().filter(|(name, value)| own.get(name).is_some_and(|own| own != *value)) {
            let mut other = format!("external_{name}");
            while own.get(&other).or(external.get(&other)).is_some() {
                other.insert_str(0, "external_");
            }
            let is_moved = self.varying.contains(name);
            sender.note_once(name, || {
                let fate = if is_moved { format!(", and get the external one as {other}") } else { String::new() };
                format!(
                    "Series such as {own} keep their own value of the external label {name}{fate}. --match and --label see their own \
                     value, and --block-label selects by the external one."
                )
            });
            moved.extend(is_moved.then_some((other, value)));
        }
        Labels::from_pairs(external.iter().chain(moved.iter().map(|(name, value)| (name.as_str(), *value))).chain(own))
    }

    pub(super) fn send_day(&self, day: i64, selected: &Selected<'_>, sender: &mut Sender<'_>) -> Result<(), TransferError> {
        let range = selected.selection.range_on(day);
        for (external, group) in &self.groups {
            let is_thanos = group.iter().any(|block| block.is_thanos);
            let (mut indexes, mut readers) = (Vec::new(), Vec::new());
            for block in group.iter().filter(|block| block.overlaps(&range)) {
                match IndexReader::open(&block.path).and_then(|index| Ok((index, Tombstones::read(&block.path)?))) {
                    Ok((index, tombstones)) => {
                        indexes.push(index.map(|entry| Ok(entry.map(|entry| (entry.labels.clone(), entry))?)));
                        readers.push(Reader { replica: &block.replica, chunks: ChunkReader::new(&block.path), tombstones });
                    }
                    Err(error) => sender.damaged(error.into())?,
                }
            }
            for merged in Merge::new(indexes) {
                let (own, entries) = match merged {
                    Ok(merged) => merged,
                    Err(error) => {
                        sender.damaged(error)?;
                        continue;
                    }
                };
                let labels = self.with_external(&own, external, sender);
                if selected.matches(&labels) && sender.start_series([external.clone(), own.clone()]) {
                    let replicas = read_series(&labels, &entries, &mut readers, &range, sender)?;
                    sender.push_replicas(labels, replicas, Some(BlockSeries { own: &own, external, is_thanos }))?;
                }
            }
        }
        Ok(())
    }
}

impl Block {
    fn overlaps(&self, range: &TimeRange) -> bool {
        self.range.start() <= range.end() && self.range.end() >= range.start()
    }
}

/// Returns the external labels that belong to the series of a block, and those that name its HA replica.
fn split_labels(meta: &Meta, args: &LabelArgs) -> (Labels, Labels) {
    let all = external_labels(meta);
    let is_replica = |name: &str| args.is_external_replica(name) || name == HA_REPLICA;
    // Names such as `__org_id__` and `__compactor_shard_id__` are internal to Mimir.
    let is_dropped = |name: &str| name.starts_with("__") || args.block_labels.iter().any(|(selected, _)| selected == name);
    (all.filtered(|name| !is_replica(name) && !is_dropped(name)), all.filtered(is_replica))
}

/// Warns if directories that no label tells apart cover the same time. `group` is sorted by replica and time.
fn warn_overlapping_directories(group: &[Block], survey: &Survey<'_>) {
    let overlaps = |pair: &&[Block]| {
        pair[0].replica == pair[1].replica && pair[0].path.parent() != pair[1].path.parent() && pair[0].overlaps(&pair[1].range)
    };
    if let Some([first, second]) = group.windows(2).find(overlaps) {
        survey.progress.warn(format_args!(
            "{} and {} cover the same time, and their series with equal labels become one; if they come from different servers or \
             tenants, import each with its own --label or --workspace, and each server of an HA pair with its own --ha-replica-name",
            first.path.display(),
            second.path.display()
        ));
    }
}

/// The files of a block other than its index.
struct Reader<'a> {
    replica: &'a Labels,
    chunks: ChunkReader,
    tombstones: Tombstones,
}

/// Reads one series from all blocks that have it, and returns the labels and the chunks of each replica. `entries` refer to `readers` by
/// position.
fn read_series(
    labels: &Labels,
    entries: &[(usize, SeriesEntry)],
    readers: &mut [Reader<'_>],
    range: &TimeRange,
    sender: &mut Sender<'_>,
) -> Result<Vec<(Labels, Vec<Chunk>)>, TransferError> {
    let mut by_replica: Vec<(&Labels, Series)> = Vec::new();
    for (position, entry) in entries {
        let reader = &mut readers[*position];
        let mut part = Series { labels: labels.clone(), chunks: Vec::new() };
        for meta in entry.chunks.iter().filter(|meta| meta.min_time_ms <= *range.end() && meta.max_time_ms >= *range.start()) {
            match reader.chunks.read(*meta) {
                Ok(chunk) => part.chunks.push(chunk),
                Err(error) => sender.damaged(error.into())?,
            }
        }
        match part.trim(range, reader.tombstones.of(entry.id)) {
            Ok(deleted) => sender.left_out.deleted += deleted,
            Err(error) => sender.damaged(error)?,
        }
        match by_replica.last_mut().filter(|(replica, _)| *replica == reader.replica) {
            Some((_, series)) => series.chunks.append(&mut part.chunks),
            None => by_replica.push((reader.replica, part)),
        }
    }
    Ok(by_replica.into_iter().map(|(replica, series)| (replica.clone(), series.chunks)).collect())
}

/// Returns `None` for a block that is skipped, and says why.
fn read_meta(path: &Path, found: &Found, skipped: &mut Vec<Skipped>, survey: &Survey<'_>) -> Result<Option<Meta>, TransferError> {
    let mut skip = |reason: &str, meta: Option<Meta>, cause: Cause| {
        survey.progress.note(format_args!("Skipping {}: {reason}.", path.display()));
        skipped.extend(meta.map(|meta| Skipped { path: path.to_owned(), meta, cause }));
        Ok(None)
    };
    let is_downsampled = |meta: &Meta| meta.thanos.as_ref().is_some_and(|thanos| thanos.downsample.resolution != 0);
    // Prometheus ignores the marks of Thanos and Mimir.
    if !found.is_data_directory && discover::is_marked_for_deletion(path) {
        // The deletion of a block starts with its `meta.json`.
        let meta = Meta::read(path).ok();
        let cause = if meta.as_ref().is_some_and(is_downsampled) { Cause::Downsampled } else { Cause::MarkedForDeletion };
        return skip("it is marked for deletion", meta, cause);
    }
    let meta = Meta::read(path)?;
    if meta.compaction.deletable {
        // Prometheus sets this on blocks that have no samples left.
        return skip("it is marked for deletion", None, Cause::MarkedForDeletion);
    }
    if is_downsampled(&meta) {
        return skip("it is downsampled, and only raw samples can be imported", Some(meta), Cause::Downsampled);
    }
    if !meta.max_time.checked_sub(meta.min_time).is_some_and(|duration_ms| (1..=BLOCK_DURATION_MS_MAX).contains(&duration_ms)) {
        return Err(TransferError::BlockRange { path: path.to_owned(), min_time: meta.min_time, max_time: meta.max_time });
    }
    Ok(Some(meta))
}

fn selected_range(meta: &Meta, selection: &Selection) -> TimeRange {
    meta.min_time.max(*selection.range().start())..=(meta.max_time - 1).min(*selection.range().end())
}

/// Applies `--block-label`, and describes the blocks that remain.
fn select(directory: &Path, metas: &mut Vec<(&PathBuf, Meta)>, survey: &Survey<'_>) {
    let example = metas.first().map(|(_, meta)| external_labels(meta));
    metas.retain(|(_, meta)| survey.labels.selects_block(&external_labels(meta)));
    match example.filter(|_| metas.is_empty()) {
        Some(example) => {
            let name = directory.display();
            survey.progress.warn(format_args!("--block-label selects no block of {name}; one has the external labels {example}"));
        }
        None => describe(directory, metas, survey),
    }
}

fn describe(directory: &Path, metas: &[(&PathBuf, Meta)], survey: &Survey<'_>) {
    let selected = || metas.iter().map(|(_, meta)| (meta, selected_range(meta, survey.selection))).filter(|(_, range)| !range.is_empty());
    let (Some(start_ms), Some(end_ms)) = (selected().map(|(_, r)| *r.start()).min(), selected().map(|(_, r)| *r.end()).max()) else {
        return survey.progress.warn(format_args!("{} has no blocks to import in the selected time range", directory.display()));
    };
    let samples = selected().map(|(meta, _)| meta.stats.num_samples).fold(0, u64::saturating_add);
    let (name, count, start, end) = (directory.display(), selected().count(), format_time(start_ms), format_time(end_ms));
    let noun = if count == 1 { "block" } else { "blocks" };
    survey.progress.note(format_args!("{name}: {count} {noun} with {} samples, from {start} to {end}", HumanCount(samples)));
    let expired = selected().filter(|(_, range)| *range.start() < survey.status.oldest_ms).count();
    if expired > 0 {
        survey.warn_expired(format_args!("{name} has, in {expired} of its blocks, samples"));
    }
}
