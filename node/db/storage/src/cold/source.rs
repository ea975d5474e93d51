//! Gives a view the pages of cold days from the cache. What was not fetched ahead, the reading thread fetches as it goes.

use super::ColdError;
use super::cache::{BlockCache, DIRECTORY, Held, Owner, Reservation};
use super::directory::{Block, Directory, chunks};
use super::failure::Failure;
use super::fetch::{FetchError, Fetcher, unreadable_cache};
use crate::StorageHandle;
use crate::read::fragment_service::ReadError;
use crate::shard::LocalShard;
use futures::future::join_all;
use model::planted::{self, Bug};
use objects::ObjectError;
use objects::format::extract;
use parking_lot::Mutex;
use roaring::RoaringBitmap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tsdb::cold::{ColdDay, ColdMiss, ColdSource};
use tsdb::store::StoredPage;

/// A miss also fetches the same series of at most this many following days.
const READ_AHEAD_DAYS_MAX: u64 = 16;
/// They may take this fraction of the cache.
const READ_AHEAD_DIVISOR: u64 = 16;
const CANCELLATION_POLL: Duration = Duration::from_millis(100);

/// The cold days of one read.
#[derive(Debug)]
pub(super) struct Source {
    cache: BlockCache,
    local: Arc<LocalShard>,
    pub(super) owner: Owner,
    pub(super) may_download: bool,
    /// Present if the read may download, and its plan has a cold day.
    pub(super) online: Option<Online>,
    failure: Mutex<Option<ReadError>>,
}

/// The means to download.
#[derive(Debug)]
pub(super) struct Online {
    pub(super) fetcher: Fetcher,
    /// The days that the read is expected to need, in order.
    pub(super) days: Vec<Arc<ColdDay>>,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) deadline: Instant,
    pub(super) cancelled: Arc<AtomicBool>,
    pub(super) _pinned: (Vec<Held>, Reservation),
}

impl Source {
    pub(super) fn new(node: &StorageHandle, local: &Arc<LocalShard>, may_download: bool) -> Self {
        let owner = Owner { seal: node.keys().seal.clone(), workspace: local.workspace.clone(), shard: local.id };
        Self { cache: node.cold().cache.clone(), local: Arc::clone(local), owner, may_download, online: None, failure: Mutex::default() }
    }

    /// Why the first miss happened.
    pub(super) fn failure(&self) -> Option<ReadError> {
        self.failure.lock().clone()
    }

    fn online(&self) -> Result<&Online, Failure> {
        // A simulation has one thread, which must not block.
        let online = self.online.as_ref().filter(|_| !model::threads::are_inline());
        online.ok_or(if self.may_download { Failure::Unplanned } else { Failure::NotCached })
    }

    fn directory(&self, day: &ColdDay) -> Result<Arc<Directory>, Failure> {
        let object = day.object.hash;
        let from_file = || self.cache.read_directory(&self.owner, object, &self.cache.get((object, DIRECTORY))?);
        if let Some(directory) = self.cache.decoded_directory(object).or_else(from_file) {
            return Ok(directory);
        }
        let online = self.online()?;
        online.wait(day, online.fetcher.directory(&day.object))
    }

    fn visit_pages(&self, day: &ColdDay, sids: &RoaringBitmap, visit: &mut dyn FnMut(StoredPage<'_>)) -> Result<(), Failure> {
        let directory = self.directory(day)?;
        let key = |block: &Block| (day.object.hash, block.number);
        let fetch = |blocks: &[Block]| self.online()?.fetch(day, &directory, blocks, sids);
        for chunk in chunks(&directory.blocks_of(sids)) {
            let cached: Option<Vec<Held>> = chunk.iter().map(|block| self.cache.get(key(block))).collect();
            for (block, held) in chunk.iter().zip(cached.map_or_else(|| fetch(chunk), Ok)?) {
                let mut read = |held: &Held| {
                    let take = |all: &[&[u8]]| all.iter().try_for_each(|one| extract::visit(one, &|sid| sids.contains(sid), &mut *visit));
                    self.cache.read(&self.owner, key(block), held, |ids| sids.range(ids.clone()).next().is_some(), take)
                };
                let visited = match read(&held) {
                    Some(visited) => visited,
                    None => fetch(std::slice::from_ref(block))?.first().and_then(read).ok_or_else(unreadable_cache)?,
                };
                visited.map_err(|error| ColdError::from(ObjectError::malformed(&day.object.stem, error)))?;
            }
        }
        Ok(())
    }
}

impl ColdSource for Source {
    fn pages(&self, day: &ColdDay, sids: &RoaringBitmap, visit: &mut dyn FnMut(StoredPage<'_>)) -> Result<(), ColdMiss> {
        // Other threads of the read need not wait for the store too.
        if self.failure.lock().is_some() {
            return Err(ColdMiss);
        }
        let visited = self.visit_pages(day, sids, visit);
        if planted::is(Bug::ColdMissAsEmpty) && self.may_download {
            return Ok(());
        }
        visited.map_err(|failure| {
            self.failure.lock().get_or_insert_with(|| failure.into_read_error(&self.local, &[day.object.day]));
            ColdMiss
        })
    }
}

impl Online {
    /// Blocks until `work` ends, the deadline passes or the read is canceled.
    fn wait<T>(&self, day: &ColdDay, work: impl Future<Output = Result<T, FetchError>>) -> Result<T, Failure> {
        let cancelled = async {
            while !self.cancelled.load(Ordering::Relaxed) {
                tokio::time::sleep(CANCELLATION_POLL).await;
            }
        };
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                done = work => done.map_err(|error| Failure::of_object(&day.object, error)),
                () = tokio::time::sleep_until(self.deadline) => Err(Failure::Timeout),
                () = cancelled => Err(Failure::Cancelled),
            }
        })
    }

    /// Fetches blocks of a day. A view asks for the same series of the next days next, so those go into the cache at the same time.
    fn fetch(&self, day: &ColdDay, directory: &Directory, blocks: &[Block], sids: &RoaringBitmap) -> Result<Vec<Held>, Failure> {
        let fetcher = &self.fetcher;
        let day_bytes: u64 = directory.blocks_of(sids).iter().map(Block::bytes).sum();
        let bytes_max = fetcher.cache.limit_bytes() / READ_AHEAD_DIVISOR;
        let count = (bytes_max / day_bytes.max(1)).min(READ_AHEAD_DAYS_MAX);
        let following = self.days.iter().filter(|next| next.object.day > day.object.day).take(count as usize);
        let read_ahead = following.map(|next| async move {
            let directory = fetcher.directory(&next.object).await.ok()?;
            let blocks = directory.blocks_of(sids);
            let fits = blocks.iter().map(Block::bytes).sum::<u64>() <= 2 * bytes_max / count;
            // The read reports an error when it reaches that day.
            fetcher.blocks(&next.object, &directory, if fits { &blocks[..] } else { &[] }).await.ok().map(drop)
        });
        self.wait(day, async {
            let read_ahead = async { Ok(join_all(read_ahead).await) };
            Ok(futures::try_join!(fetcher.blocks(&day.object, directory, blocks), read_ahead)?.0)
        })
    }
}
