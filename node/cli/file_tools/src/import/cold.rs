//! The cold store of a cluster as a source. It is only read.
//!
//! The store holds no keys. For an encrypted object, the destination cluster derives the key of each envelope from the data keys that it has,
//! or that a backup has.

mod listing;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::path::Path;

use base::config::ColdStoreFlags;
use clap::Args;
use exchange::chunk::{Chunk, Samples};
use indicatif::HumanBytes;
use model::seal::DataKey;
use model::{Sample, WorkspaceId};
use objects::format::day::{DayDirectory, read_block};
use objects::format::envelope::{KeyRequest, Keys};
use objects::format::{document, names};
use objects::{Fault, ObjectError, Store};
use tokio::runtime::Handle;
use tsdb::record::Value;

use super::summary::Cause;
use super::{Reply, Selected, Sender, Survey};
use crate::transfer::{DAY_MS, Series, Server, TimeRange, TransferError, day_name, day_of};
use listing::{Listing, Object};

/// Keys that one request asks for.
const KEYS_AT_ONCE: usize = 256;
/// Shards that an error describes.
const SHARDS_SHOWN: usize = 200;

#[derive(Debug, Args)]
#[command(next_help_heading = "Cold store")]
pub(super) struct ColdArgs {
    /// ID of the workspace whose days are read from a cold store. Default: the only one there besides `system`.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    source_workspace: Option<String>,
    /// Backup, in the cluster's backup store, with the keys of an encrypted cold store. Default: the keys that the cluster has.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    source_backup: Option<String>,
    #[command(flatten)]
    store: ColdStoreFlags,
}

/// Returns the URL of a source that is a cold store, without a slash at its end.
pub(super) fn url_of(path: &Path) -> Option<String> {
    let text = path.to_str()?;
    if ["s3://", "gs://", "az://", "file://"].iter().any(|scheme| text.starts_with(scheme)) {
        return Some(text.trim_end_matches('/').to_owned());
    }
    Some(format!("file://{}", path.canonicalize().ok().filter(|path| listing::is_cold(path, 2))?.to_str()?))
}

pub(super) struct Cold {
    store: Store,
    cluster: Server,
    runtime: Handle,
    /// The workspace and the backup that have the keys.
    workspace: String,
    backup: Option<String>,
    /// The versions to import on each day. Any one of the copies of a version is enough.
    days: BTreeMap<i64, Vec<Vec<Object>>>,
}

impl Cold {
    pub(super) fn open(
        url: &str,
        args: &ColdArgs,
        cluster: Server,
        runtime: &Handle,
        survey: &mut Survey<'_>,
    ) -> Result<Self, TransferError> {
        let config = args.store.store(url)?;
        let retry_period = config.timeout;
        let store =
            runtime.block_on(Store::open(config, retry_period, drop))?.ok_or_else(|| TransferError::NoColdDays { url: url.to_owned() })?;
        let listing = runtime.block_on(Listing::read(&store, url))?;
        let mut workspaces: BTreeSet<&String> = listing.shards.keys().filter_map(|shard| listing.workspaces.get(shard)).collect();
        workspaces.retain(|id| id.as_str() != WorkspaceId::SYSTEM);
        let chosen = args.source_workspace.as_ref().or_else(|| workspaces.first().copied().filter(|_| workspaces.len() == 1));
        let workspace = chosen.map_or(WorkspaceId::DEFAULT, String::as_str).to_owned();
        let mut cold =
            Self { store, cluster, runtime: runtime.clone(), workspace, backup: args.source_backup.clone(), days: BTreeMap::new() };

        let is_single = listing.workspaces.is_empty() && listing.shards.len() == 1;
        let is_chosen = |shard: &u64| is_single || (chosen.is_some() && listing.workspaces.get(shard) == chosen);
        if !listing.shards.keys().any(is_chosen) {
            let advice = match listing.workspaces.is_empty() {
                true => "the store does not say which shards belong together; name the folder of each shard of one workspace as a source",
                false => "choose a workspace that has days there with --source-workspace, or name the folders of shards as sources",
            };
            let shards =
                listing.shards.iter().take(SHARDS_SHOWN).map(|(shard, objects)| cold.describe(&listing, *shard, objects)).collect();
            return Err(TransferError::WhichShards { url: url.to_owned(), advice, shards });
        }
        for (shard, objects) in &listing.shards {
            if is_chosen(shard) {
                cold.add(url, objects, survey);
            } else if !listing.workspaces.contains_key(shard) {
                survey.progress.warn(format_args!(
                    "{url}: shard {shard} is left out, because its workspace is unknown or was deleted; to import it, name its folder"
                ));
            }
        }
        (url, &cold.days, &cold.workspace, &cold.backup).hash(&mut survey.fingerprint);
        let (days, bytes) = (cold.days.len(), HumanBytes(cold.days().values().sum()));
        if let Some(id) = chosen.filter(|_| is_single) {
            survey.progress.warn(format_args!("{url} does not say which workspace it belongs to, so {id} only selects the keys"));
        }
        let of_workspace = chosen.filter(|_| !is_single).map(|id| format!(" of workspace {id}")).unwrap_or_default();
        survey.progress.note(format_args!("{url}: {days} cold day(s){of_workspace} with {bytes}{}", span(cold.days.keys().copied())));
        // Fails early if the keys are wrong. Damage is reported when its day is read.
        match cold.days.values().flatten().flatten().next().map(|oldest| cold.directory(oldest)) {
            Some(Err(error @ TransferError::ObjectKey { .. })) if !survey.skips_damage => Err(error),
            Some(Err(error)) if !is_of_object(&error) => Err(error),
            _ => Ok(cold),
        }
    }

    /// Adds the selected days of a shard.
    fn add(&mut self, url: &str, objects: &[Object], survey: &mut Survey<'_>) {
        let (selection, oldest_day, mut expired) = (survey.selection, day_of(survey.status.oldest_ms), Vec::new());
        for of_day in objects.chunk_by(|a, b| a.day == b.day).filter(|of_day| !selection.range_on(of_day[0].day).is_empty()) {
            let (day, (versions, incomplete)) = (of_day[0].day, listing::newest(of_day));
            if day < oldest_day {
                expired.push(day);
                continue;
            }
            if let Some(object) = incomplete.first() {
                survey.leave_behind(format!("{url}/{}", object.stem), Cause::IncompleteObject, &selection.range_on(day));
            }
            if !versions.is_empty() {
                self.days.entry(day).or_default().extend(versions);
            }
        }
        if let Some((first, last)) = expired.first().zip(expired.last()) {
            survey.warn_expired(format_args!("{url} has samples"));
            survey.leave_behind(url.to_owned(), Cause::Retention, &(first * DAY_MS..=(last + 1) * DAY_MS - 1));
        }
    }

    /// Describes a shard, so that the user can tell its workspace.
    fn describe(&self, listing: &Listing, shard: u64, objects: &[Object]) -> String {
        let contents = match (listing.workspaces.get(&shard), objects.iter().rfind(|object| object.has_directory)) {
            (Some(id), _) => format!("workspace {id}"),
            (None, None) => "no complete object".to_owned(),
            (None, Some(newest)) => match self.directory(newest) {
                Ok(DayDirectory { segments }) => match segments.iter().flatten().next().zip(segments.iter().flatten().next_back()) {
                    Some((first, last)) => format!("metrics from {:?} to {:?}", first.metrics.0, last.metrics.1),
                    None => "no samples on its last day".to_owned(),
                },
                Err(TransferError::ObjectKey { workspace, place, .. }) => {
                    format!("encrypted, and not for workspace {workspace} in {place}")
                }
                Err(error) => error.to_string(),
            },
        };
        let bytes = HumanBytes(objects.iter().map(|object| object.bytes).sum());
        let folder = objects.first().and_then(|object| object.stem.rsplit_once('/')).map_or(".", |(folder, _)| folder);
        format!("{folder}: {bytes}{}, {contents}", span(objects.iter().map(|object| object.day)))
    }

    /// Returns the bytes of each day.
    pub(super) fn days(&self) -> BTreeMap<i64, u64> {
        let bytes = |versions: &[Vec<Object>]| versions.iter().filter_map(|copies| copies.first()).map(|object| object.bytes).sum::<u64>();
        self.days.iter().map(|(day, versions)| (*day, bytes(versions))).collect()
    }

    pub(super) fn send_day(&self, day: i64, selected: &Selected<'_>, sender: &mut Sender<'_>) -> Result<(), TransferError> {
        for copies in self.days.get(&day).into_iter().flatten() {
            for (number, object) in copies.iter().enumerate() {
                let is_last = number + 1 == copies.len();
                match self.send_object(object, is_last, selected, sender) {
                    Ok(()) => break,
                    // The samples that the next copy repeats count as already present.
                    Err(error) if !is_last && is_of_object(&error) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Sends the selected samples of an object. Damage can be skipped only in the last copy.
    fn send_object(&self, object: &Object, is_last: bool, selected: &Selected<'_>, sender: &mut Sender<'_>) -> Result<(), TransferError> {
        let skip = |sender: &mut Sender<'_>, error: TransferError| {
            if is_last && is_of_object(&error) { sender.damaged(error) } else { Err(error) }
        };
        let range = selected.selection.range_on(object.day);
        let directory = self.directory(object).or_else(|error| skip(sender, error).map(|()| DayDirectory::default()))?;
        for (number, mut blocks) in directory.segments.into_iter().enumerate() {
            blocks.retain(|block| block.range.0 <= *range.end() && block.range.1 >= *range.start());
            if blocks.is_empty() {
                continue;
            }
            let segment = match self.runtime.block_on(self.store.get(&names::segment(&object.stem, number))) {
                Ok(segment) => segment,
                Err(error) => {
                    skip(sender, error.into())?;
                    continue;
                }
            };
            let envelopes: Vec<&[u8]> = blocks.iter().map(|block| segment.get(block.offset as usize..).unwrap_or_default()).collect();
            for (keys, block) in self.keys(&envelopes)?.into_iter().zip(blocks) {
                let read = self.runtime.block_on(read_block(keys, names::segment(&object.original_stem, number), segment.clone(), block));
                let series = read.or_else(|error| skip(sender, self.explain(error)).map(|()| Vec::new()))?;
                for (labels, samples) in series.into_iter().filter(|(labels, _)| selected.matches(labels)) {
                    sender.push(Series { labels, chunks: chunks_of(samples, &range) })?;
                }
            }
        }
        Ok(())
    }

    fn directory(&self, object: &Object) -> Result<DayDirectory, TransferError> {
        let sealed = self.runtime.block_on(self.store.get(&names::directory(&object.stem)))?;
        let keys = self.keys(&[&sealed[..]])?.pop().unwrap_or_default();
        document::decode(&keys, &names::directory(&object.original_stem), &sealed).map_err(|error| self.explain(error))
    }

    /// Returns the keys for each of the envelopes that these bytes begin with. They are empty if it is plain or the cluster has none for it.
    fn keys(&self, envelopes: &[&[u8]]) -> Result<Vec<Keys>, TransferError> {
        let requests: Vec<Option<KeyRequest>> = envelopes.iter().map(|sealed| KeyRequest::of(sealed)).collect();
        let query = [("workspace", self.workspace.as_str()), ("backup", self.backup.as_deref().unwrap_or_default())];
        let mut derived = Vec::new();
        for some in requests.iter().flatten().collect::<Vec<_>>().chunks(KEYS_AT_ONCE) {
            let reply: Reply<Vec<Option<[u8; 32]>>> =
                self.runtime.block_on(self.cluster.post_json("cold/keys", &query, &serde_json::json!(some)))?;
            derived.extend(reply.data);
        }
        let mut derived = derived.into_iter();
        let keys = requests.iter().map(|request| request.and_then(|_| derived.next().flatten()));
        Ok(keys.map(|key| key.map(DataKey::new).map(Keys::of_envelope).unwrap_or_default()).collect())
    }

    /// An envelope with a right checksum that cannot be decrypted is not damaged, but has another key.
    fn explain(&self, error: ObjectError) -> TransferError {
        match error {
            ObjectError::Damaged { object, fault: Fault::Authentication } => {
                let place = self.backup.as_ref().map_or_else(|| "this cluster".to_owned(), |id| format!("backup {id}"));
                TransferError::ObjectKey { object, workspace: self.workspace.clone(), place }
            }
            error => error.into(),
        }
    }
}

/// Whether an error concerns the reading of one object, and not the destination.
fn is_of_object(error: &TransferError) -> bool {
    matches!(error, TransferError::Object(_) | TransferError::ObjectKey { .. })
}

/// Names the first and the last of ascending days.
fn span(mut days: impl DoubleEndedIterator<Item = i64>) -> String {
    days.next().map(|first| format!(", from {} to {}", day_name(first), day_name(days.next_back().unwrap_or(first)))).unwrap_or_default()
}

/// Encodes the samples within `range`. Chunks have no start timestamps.
fn chunks_of(stored: tsdb::chunk::Samples, range: &TimeRange) -> Vec<Chunk> {
    let floats = stored.ts.into_iter().zip(stored.values).map(|(timestamp_ms, value)| Sample { timestamp_ms, value }).collect();
    let mut samples = Samples { floats, histograms: Vec::new() };
    for record in stored.records {
        match record.value {
            Value::Float(value) => samples.floats.push(Sample { timestamp_ms: record.timestamp_ms, value }),
            Value::Histogram(histogram) => samples.histograms.push((record.timestamp_ms, std::sync::Arc::unwrap_or_clone(histogram))),
        }
    }
    samples.floats.sort_by_key(|sample| sample.timestamp_ms);
    samples.histograms.sort_by_key(|(timestamp_ms, _)| *timestamp_ms);
    samples.retain(|timestamp_ms| range.contains(&timestamp_ms));
    samples.encode()
}
