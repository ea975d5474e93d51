//! Gives one read of a shard its cold days: plans what it needs from the local index, and fetches that before the read opens its view.

use super::cache::{Held, Owner, space_of};
use super::directory::{Block, chunks};
use super::failure::Failure;
use super::fetch::{FetchError, Fetcher, cost_of};
use super::source::{Online, Source};
use super::{ColdError, keys_for, store};
use crate::StorageHandle;
use crate::read::downloads::{Downloaded, Downloads};
use crate::read::fragment_service::{ReadError, storage_error};
use crate::shard::LocalShard;
use base::task;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use model::Matcher;
use model::planted::{self, Bug};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::cold::ColdDay;
use tsdb::store::Day;
use tsdb::view::ColdNeeds;
use tsdb::{ReadView, TimeRange};

/// Directories, or chunks of blocks, that one read fetches at once.
const CONCURRENCY: usize = 32;
/// Downloads end at most this long before the deadline, so that the error that names the days arrives in time.
const REPORT_TIME_MAX: Duration = Duration::from_secs(1);

/// The samples that a read will ask for.
#[derive(Debug)]
pub(crate) enum Needs {
    /// Those of the series that match any set of a selection, in its range.
    Selections(Vec<(Vec<Vec<Matcher>>, TimeRange)>),
    /// At most those of these series.
    AtMost(Vec<u32>),
    /// Those that tell whether the series that match any of these sets are left after a pending delete.
    Labels(Vec<Vec<Matcher>>),
}

/// One read of a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'a> {
    pub(crate) local: &'a Arc<LocalShard>,
    /// Contains all that it reads.
    pub(crate) range: TimeRange,
    pub(crate) downloads: &'a Arc<Downloads>,
    pub(crate) deadline: Instant,
    pub(crate) cancelled: &'a Arc<AtomicBool>,
}

/// The cold days of one read. It pins the blocks that were fetched for the read.
#[derive(Debug, Default)]
pub(crate) struct ColdRead(Option<Arc<Source>>);

impl ColdRead {
    /// Call this behind the read barrier. A request that may not download plans nothing: it finds all in the cache, or starts again.
    pub(crate) async fn prepare(node: &StorageHandle, request: Request<'_>, needs: impl FnOnce() -> Needs) -> Result<Self, ReadError> {
        let Request { local, range, downloads, .. } = request;
        if local.shard.cold().days_in(range.first_ms(), range.to_ms).next().is_none() {
            return Ok(Self(None));
        }
        let mut source = Source::new(node, local, downloads.is_allowed());
        if source.may_download {
            let connected = connect(node, request, source.owner.clone(), needs()).boxed();
            source.online = match connected.await {
                Err(_) if planted::is(Bug::ColdMissAsEmpty) => None,
                connected => connected?,
            };
        }
        Ok(Self(Some(Arc::new(source))))
    }

    /// Opens a view of the replica.
    pub(crate) fn view(&self, local: &LocalShard) -> ReadView {
        let view = local.shard.read_view().without_expired();
        match &self.0 {
            Some(source) => view.with_cold(Arc::<Source>::clone(source)),
            None => view,
        }
    }

    /// Returns the cause of a failed read, if that was a cold day, and otherwise `error`.
    pub(crate) fn explain(&self, error: ReadError) -> ReadError {
        self.0.as_ref().and_then(|source| source.failure()).unwrap_or(error)
    }

    /// What this read has downloaded.
    pub(crate) fn downloaded(&self) -> Downloaded {
        self.0.as_ref().and_then(|source| source.online.as_ref()).map(|online| online.fetcher.own.total()).unwrap_or_default()
    }

    /// Runs `work` with a view on the query threads, or on a thread of its own if it may have to wait for the store.
    pub(crate) async fn compute<T: Send + 'static>(
        self,
        node: &StorageHandle,
        local: Arc<LocalShard>,
        work: impl FnOnce(&LocalShard, ReadView) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let (shard, may_wait) = (local.id, self.0.as_ref().is_some_and(|source| source.online.is_some()));
        let work = move || work(&local, self.view(&local)).map_err(|error| self.explain(error));
        let done = Box::pin(async move {
            match may_wait {
                true => task::evaluating(work).await.map_err(|error| error.to_string()),
                false => node.cluster().compute(work).await.map_err(|error| error.to_string()),
            }
        });
        let done = node.cluster().while_disk_reads(done).await.unwrap_or_else(|| Err("reads of the disk hang".to_owned()));
        done.map_err(|reason| ReadError::Unavailable { shard, reason })?
    }
}

/// Opens the store and fetches what the read needs. Returns `None` if it needs no cold day.
async fn connect(node: &StorageHandle, request: Request<'_>, owner: Owner, needs: Needs) -> Result<Option<Online>, ReadError> {
    let Request { local, range, downloads, deadline, cancelled } = request;
    let is_exact = !matches!(needs, Needs::AtMost(_));
    let plan = move |local: &LocalShard, view: ReadView| plan(&view, range, needs).map_err(|error| storage_error(&local.suspicion, &error));
    let plan = ColdRead::default().compute(node, Arc::clone(local), plan).await?;
    let days: Vec<_> = plan.iter().map(|(day, _)| Arc::clone(day)).collect();
    let Some(newest_key) = days.iter().map(|day| day.object.key).max() else { return Ok(None) };
    let deadline = deadline - (deadline.saturating_duration_since(Instant::now()) / 16).min(REPORT_TIME_MAX);
    let mut lacking: Vec<Day> = days.iter().map(|day| day.object.day).collect();
    let fetch = async {
        let (keys, store) = (keys_for(node, local, newest_key)?, store(node).await?);
        let (cache, limit) = (node.cold().cache.clone(), Downloaded::limit(&node.cluster().config().cold));
        let fetcher = Fetcher { cache, owner, store, keys, downloads: Arc::clone(downloads), limit, own: Arc::default() };
        let chunks = locate(&fetcher, plan).await?;
        lacking = chunks.iter().filter(|chunk| !chunk.missing.is_empty()).map(|chunk| chunk.day.object.day).collect();
        lacking.dedup();
        if is_exact {
            chunks.iter().fold(downloads.total(), |total, chunk| total.plus(cost_of(&chunk.missing))).within(limit)?;
        }
        let reservation = fetcher.cache.reserve(chunks.iter().map(Chunk::space).sum());
        let pinned = fetch_ahead(&fetcher, chunks, reservation.bytes).await?;
        let runtime = tokio::runtime::Handle::current();
        Ok(Online { fetcher, days, runtime, deadline, cancelled: Arc::clone(cancelled), _pinned: (pinned, reservation) })
    };
    let diagnosed = async {
        let fetched = fetch.await;
        // All objects are missing from a folder that was unmounted since the last check.
        if matches!(fetched, Err(Failure::Damaged(..)))
            && let Err(error @ ColdError::WrongStore { .. }) = Box::pin(store::check(node)).await
        {
            return Err(error.into());
        }
        fetched
    };
    let fetched = tokio::time::timeout_at(deadline, diagnosed).await.unwrap_or(Err(Failure::Timeout));
    fetched.map(Some).map_err(|failure| failure.into_read_error(local, &lacking))
}

/// The series that a read needs of each cold day. Blocks.
fn plan(view: &ReadView, range: TimeRange, needs: Needs) -> Result<ColdNeeds, tsdb::ReadError> {
    let selections = match needs {
        Needs::Selections(selections) => selections,
        Needs::AtMost(ids) => return view.cold_needs_of_ids(&ids, range),
        Needs::Labels(sets) => return view.cold_needs_of_labels(&sets, range),
    };
    let mut by_day = BTreeMap::new();
    for (sets, range) in selections {
        for (day, sids) in view.cold_needs(&sets, range)? {
            by_day.entry(day.object.day).or_insert_with(|| (day, RoaringBitmap::new())).1 |= sids;
        }
    }
    Ok(by_day.into_values().collect())
}

/// Some of the blocks that a read needs of one day.
struct Chunk {
    day: Arc<ColdDay>,
    blocks: Vec<Block>,
    /// Those that are not cached.
    missing: Vec<Block>,
}

impl Chunk {
    /// Estimates the space that it takes in the cache. An entry has no labels, but may repeat columns of times.
    fn space(&self) -> u64 {
        self.blocks.iter().map(|block| space_of(block.bytes())).sum()
    }
}

/// Finds the blocks of a plan, which may fetch directories.
async fn locate(fetcher: &Fetcher, plan: ColdNeeds) -> Result<Vec<Chunk>, Failure> {
    let of_day = |(day, sids): (Arc<ColdDay>, RoaringBitmap)| {
        async move {
            let directory = fetcher.directory(&day.object).await.map_err(|error| Failure::of_object(&day.object, error))?;
            let blocks = task::evaluating(move || directory.blocks_of(&sids)).await.map_err(ColdError::unavailable)?;
            let is_missing = |block: &&Block| fetcher.cache.get((day.object.hash, block.number)).is_none();
            let chunk = |blocks: &[Block]| Chunk {
                day: Arc::clone(&day),
                blocks: blocks.to_vec(),
                missing: blocks.iter().filter(is_missing).cloned().collect(),
            };
            Ok(chunks(&blocks).map(chunk).collect::<Vec<_>>())
        }
        .boxed()
    };
    let days: Vec<_> = plan.into_iter().map(of_day).collect();
    stream::iter(days).buffered(CONCURRENCY).try_concat().await
}

/// Fetches and pins as many chunks as fit into `space`, preferring those that are cached. The read fetches the rest as it goes.
async fn fetch_ahead(fetcher: &Fetcher, mut chunks: Vec<Chunk>, mut space: u64) -> Result<Vec<Held>, Failure> {
    chunks.sort_by_key(|chunk| !chunk.missing.is_empty());
    chunks.retain(|chunk| space.checked_sub(chunk.space()).map(|left| space = left).is_some());
    let fetch = |Chunk { day, blocks, .. }: Chunk| {
        async move {
            let fetched = async { fetcher.blocks(&day.object, &*fetcher.directory(&day.object).await?, &blocks).await };
            let mut held = fetched.await.map_err(|error: FetchError| Failure::of_object(&day.object, error))?;
            held.retain(|held| matches!(held, Held::File(_)));
            Ok(held)
        }
        .boxed()
    };
    let chunks: Vec<_> = chunks.into_iter().map(fetch).collect();
    stream::iter(chunks).buffer_unordered(CONCURRENCY).try_concat().await
}
