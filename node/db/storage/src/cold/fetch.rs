//! Downloads directories and blocks into the cache. Reads that miss the same entry share one request, which ends with the last of them.

use super::ColdError;
use super::cache::{BlockCache, DIRECTORY, Held, Key, Owner};
use super::directory::{Block, Directory};
use super::object::decode_directory;
use crate::metrics;
use crate::read::downloads::{Downloaded, Downloads, OverLimit};
use base::task;
use futures::future::{BoxFuture, Shared, WeakShared, try_join_all};
use futures::{FutureExt, TryFutureExt};
use objects::format::envelope::Keys;
use objects::format::extract::{self, Extract};
use objects::format::names;
use objects::{ObjectError, Store};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tsdb::cold::ColdObject;

/// MiB that the requests of a node's reads may hold in memory. Each counts as at least one, so this also bounds their number.
const TRANSFER_MIB_MAX: u32 = 64;

/// The entries that a request has brought, by number.
type Loaded = Result<Vec<(u32, Held)>, ColdError>;
type Load = BoxFuture<'static, Loaded>;

/// The requests that are running on a node.
#[derive(Debug)]
pub(super) struct Transfers {
    running: Mutex<HashMap<Key, WeakShared<Load>>>,
    memory: Semaphore,
}

impl Default for Transfers {
    fn default() -> Self {
        Self { running: Mutex::default(), memory: Semaphore::new(TRANSFER_MIB_MAX as usize) }
    }
}

impl Transfers {
    pub(super) fn forget_ended(&self) {
        self.running.lock().retain(|_, load| load.upgrade().is_some());
    }
}

/// Why an entry was not fetched.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Cold(#[from] ColdError),
    #[error(transparent)]
    Limit(#[from] OverLimit),
}

/// Fetches the objects of one shard for one read.
#[derive(Clone, Debug)]
pub(super) struct Fetcher {
    pub(super) cache: BlockCache,
    pub(super) owner: Owner,
    pub(super) store: Store,
    pub(super) keys: Keys,
    /// Of the whole request.
    pub(super) downloads: Arc<Downloads>,
    /// What one request may download.
    pub(super) limit: Downloaded,
    /// The part of `downloads` that is due to this read.
    pub(super) own: Arc<Downloads>,
}

impl Fetcher {
    fn charge(&self, amount: Downloaded) -> Result<(), OverLimit> {
        self.downloads.charge(amount, self.limit).inspect(|()| self.own.add(amount))
    }

    /// Returns the directory of an object, from the cache if it is there.
    pub(super) async fn directory(&self, object: &ColdObject) -> Result<Arc<Directory>, FetchError> {
        let key = (object.hash, DIRECTORY);
        // The first attempt may find a damaged file, which it removes.
        for _ in 0..2 {
            if let Some(directory) = self.cache.decoded_directory(object.hash) {
                return Ok(directory);
            }
            let loaded = match self.cache.get(key) {
                Some(held) => vec![(DIRECTORY, held)],
                None => self.directory_load(object)?.await?,
            };
            let (cache, owner) = (self.cache.clone(), self.owner.clone());
            let read = move || loaded.first().and_then(|(_, held)| cache.read_directory(&owner, key.0, held));
            if let Some(directory) = task::evaluating(read).await.map_err(ColdError::unavailable)? {
                return Ok(directory);
            }
        }
        Err(unreadable_cache().into())
    }

    fn directory_load(&self, object: &ColdObject) -> Result<Shared<Load>, OverLimit> {
        let (key, mut running) = ((object.hash, DIRECTORY), self.cache.transfers().running.lock());
        if let Some(load) = running.get(&key).and_then(WeakShared::upgrade) {
            return Ok(load);
        }
        self.charge(Downloaded { requests: 1, bytes: 0 })?;
        let load = self.clone().load_directory(object.clone()).boxed().shared();
        running.extend(load.downgrade().map(|weak| (key, weak)));
        Ok(load)
    }

    async fn load_directory(self, object: ColdObject) -> Loaded {
        let (cache, name) = (self.cache.clone(), names::directory(&object.stem));
        let _memory = cache.transfers().memory.acquire_many(2).await;
        let stored = self.store.get(&name).await;
        metrics::count_cold_read(stored.as_ref().ok().map(bytes::Bytes::len));
        let stored = stored?;
        // The size was not known in advance. The next request fails if it has exceeded the limit.
        let amount = Downloaded { requests: 0, bytes: stored.len() as u64 };
        self.downloads.add(amount);
        self.own.add(amount);
        let directory = decode_directory(&self.keys, &object, stored).await?;
        let store = move || -> Loaded {
            let encoded = Directory::encode(&directory).ok_or_else(|| ObjectError::malformed(&name, "not a cold directory"))?;
            let contents = vec![Extract { ids: 0..=u32::MAX, bytes: encoded }];
            Ok(vec![(DIRECTORY, self.cache.insert(&self.owner, (object.hash, DIRECTORY), contents))])
        };
        task::evaluating(store).await.map_err(ColdError::unavailable)?
    }

    /// Returns these blocks, which must be in order. Those that are not cached are fetched concurrently, nearby ones in one request.
    pub(super) async fn blocks(&self, object: &ColdObject, directory: &Directory, blocks: &[Block]) -> Result<Vec<Held>, FetchError> {
        let (mut found, mut loads, mut missing) = (HashMap::new(), Vec::new(), Vec::new());
        {
            let mut running = self.cache.transfers().running.lock();
            for block in blocks {
                let key = (object.hash, block.number);
                // In this order, a request that ends meanwhile is found in one of the two.
                match (running.get(&key).and_then(WeakShared::upgrade), self.cache.get(key)) {
                    (_, Some(held)) => drop(found.insert(block.number, held)),
                    (Some(load), None) => loads.push(load),
                    (None, None) => missing.push(block.clone()),
                }
            }
            loads.dedup_by(|a, b| a.ptr_eq(b));
            self.charge(cost_of(&missing))?;
            for run in missing.chunk_by(Block::precedes) {
                let series = run.iter().map(|block| (block.clone(), directory.series_of(block).to_vec())).collect();
                let load = self.clone().load_run(object.clone(), series).boxed().shared();
                running.extend(run.iter().filter_map(|block| Some(((object.hash, block.number), load.downgrade()?))));
                loads.push(load);
            }
        }
        found.extend(try_join_all(loads).await?.into_iter().flatten());
        let held = |block: &Block| found.remove(&block.number).ok_or_else(|| ColdError::unavailable("a download lacks a block").into());
        blocks.iter().map(held).collect()
    }

    /// Reads nearby blocks, each with the IDs of its series.
    async fn load_run(self, object: ColdObject, run: Vec<(Block, Vec<u32>)>) -> Loaded {
        let Some(((first, _), (last, _))) = run.first().zip(run.last()) else { return Ok(Vec::new()) };
        let (cache, name) = (self.cache.clone(), names::segment(&object.stem, first.segment));
        let (start, end) = (first.range.start, last.range.end);
        let _memory = cache.transfers().memory.acquire_many((end - start).div_ceil(1 << 20).min(TRANSFER_MIB_MAX.into()) as u32).await;
        let bytes = self.store.get_range(&name, start..end).await;
        metrics::count_cold_read(bytes.as_ref().ok().map(bytes::Bytes::len));
        let bytes = bytes?;
        let store = move |(block, series): (Block, Vec<u32>)| -> Result<(u32, Held), ColdError> {
            let sealed = &bytes[(block.range.start - start) as usize..(block.range.end - start) as usize];
            let extracts = extract::of_block(&self.keys, &name, block.range.start, sealed, &series)?;
            Ok((block.number, self.cache.insert(&self.owner, (object.hash, block.number), extracts)))
        };
        task::evaluating(move || run.into_iter().map(store).collect::<Loaded>()).map_err(ColdError::unavailable).await?
    }
}

/// What it takes to fetch these blocks of one object, which must be in order.
pub(super) fn cost_of(blocks: &[Block]) -> Downloaded {
    let of_run = |run: &[Block]| Downloaded { requests: 1, bytes: run[run.len() - 1].range.end - run[0].range.start };
    blocks.chunk_by(Block::precedes).map(of_run).fold(Downloaded::default(), Downloaded::plus)
}

pub(super) fn unreadable_cache() -> ColdError {
    ColdError::unavailable("the cache of the cold tier cannot read back its files")
}
