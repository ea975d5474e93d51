//! The disk cache of cold blocks and directories.
//!
//! Each entry is one file. The list of entries and their checksums are only in memory, and the folder is emptied at
//! startup. So no file is synced, and a crash leaves nothing that is read again.

mod file;
#[cfg(test)]
mod tests;

pub(super) use file::{Held, Owner, space_of};

use super::directory::Directory;
use super::fetch::Transfers;
use crate::{StorageHandle, metrics};
use base::config::Config;
use base::task;
use file::{File, Sealed};
use futures::future::BoxFuture;
use model::lru::ByteLru;
use objects::format::extract::Extract;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const FOLDER: &str = "cold-cache";
const ROUND: Duration = Duration::from_secs(2);
/// Pinned entries that one eviction skips before it gives up.
const SKIPPED_MAX: usize = 1024;
/// Decoded directories take at most this fraction of `--query.memory`, in addition to it.
const DIRECTORY_MEMORY_DIVISOR: u64 = 16;

/// The hash of an object's directory, which identifies the object.
pub(super) type ObjectId = [u8; 32];

/// An object, and the number of a block or [`DIRECTORY`].
pub(super) type Key = (ObjectId, u32);

/// The number under which the directory of an object is cached.
pub(super) const DIRECTORY: u32 = u32::MAX;

/// The cache of a node. Clones share it.
#[derive(Clone, Debug)]
pub struct BlockCache(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    folder: PathBuf,
    /// The space that the files may take. It is 0 until the folder has been emptied.
    limit_bytes: AtomicU64,
    /// Includes files that are being written, and removed entries that are still held.
    used_bytes: Arc<AtomicU64>,
    /// The sum of all [`Reservation`]s.
    reserved_bytes: Mutex<u64>,
    next_file: AtomicU64,
    entries: Mutex<Entries>,
    directories: Mutex<ByteLru<ObjectId, Arc<Directory>>>,
    transfers: Transfers,
}

#[derive(Debug, Default)]
struct Entries {
    /// Each file with its key in `by_use`.
    files: HashMap<Key, (Arc<File>, u64)>,
    by_use: BTreeMap<u64, Key>,
    uses: u64,
}

impl Entries {
    fn insert(&mut self, key: Key, file: Arc<File>) -> Option<Arc<File>> {
        let replaced = self.remove(&key);
        self.uses += 1;
        self.by_use.insert(self.uses, key);
        self.files.insert(key, (file, self.uses));
        replaced
    }

    fn remove(&mut self, key: &Key) -> Option<Arc<File>> {
        let (file, used) = self.files.remove(key)?;
        self.by_use.remove(&used);
        Some(file)
    }

    /// Removes the least recently used entry that is not pinned.
    fn evict(&mut self) -> Option<Arc<File>> {
        for _ in 0..self.files.len().min(SKIPPED_MAX) {
            let key = *self.by_use.first_key_value()?.1;
            let file = self.remove(&key)?;
            if Arc::strong_count(&file) == 1 {
                return Some(file);
            }
            self.insert(key, file);
        }
        None
    }
}

/// A part of the cache in which one read may pin blocks.
#[derive(Debug)]
pub(super) struct Reservation {
    cache: BlockCache,
    pub(super) bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *self.cache.0.reserved_bytes.lock() -= self.bytes;
    }
}

impl BlockCache {
    /// Creates an empty cache. It stores nothing until [`run`] has emptied its folder.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        Self::in_folder(config.node.data.join(FOLDER), config.query.memory_bytes / DIRECTORY_MEMORY_DIVISOR)
    }

    fn in_folder(folder: PathBuf, directory_bytes: u64) -> Self {
        Self(Arc::new(Shared {
            folder,
            limit_bytes: AtomicU64::new(0),
            used_bytes: Arc::default(),
            reserved_bytes: Mutex::new(0),
            next_file: AtomicU64::new(0),
            entries: Mutex::default(),
            directories: Mutex::new(ByteLru::new(directory_bytes)),
            transfers: Transfers::default(),
        }))
    }

    /// The space that the files take.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.0.used_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn limit_bytes(&self) -> u64 {
        self.0.limit_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn transfers(&self) -> &Transfers {
        &self.0.transfers
    }

    /// Reserves up to `bytes`. A quarter of the cache stays free for reads that fetch blocks as they go.
    pub(super) fn reserve(&self, bytes: u64) -> Reservation {
        let mut reserved = self.0.reserved_bytes.lock();
        let bytes = bytes.min((self.limit_bytes() / 4 * 3).saturating_sub(*reserved));
        *reserved += bytes;
        Reservation { cache: self.clone(), bytes }
    }

    /// Looks an entry up, which counts as a use.
    pub(super) fn get(&self, key: Key) -> Option<Held> {
        let mut entries = self.0.entries.lock();
        let file = entries.remove(&key)?;
        entries.insert(key, Arc::clone(&file));
        Some(Held::File(file))
    }

    /// Stores an entry if there is room for it. Blocks.
    pub(super) fn insert(&self, owner: &Owner, key: Key, contents: Vec<Extract>) -> Held {
        let Some(file) = self.write(owner, key, &contents) else { return Held::Memory(Arc::new(contents)) };
        let _replaced = self.0.entries.lock().insert(key, Arc::clone(&file));
        Held::File(file)
    }

    fn write(&self, owner: &Owner, key: Key, contents: &[Extract]) -> Option<Arc<File>> {
        let sealed = Sealed::new(owner, key, contents)?;
        if sealed.space() > self.limit_bytes() || !self.take_space(sealed.space()) {
            return None;
        }
        let path = self.0.folder.join(self.0.next_file.fetch_add(1, Ordering::Relaxed).to_string());
        sealed.write(path, Arc::clone(&self.0.used_bytes)).inspect_err(|_| metrics::count_cold_cache_error("write")).ok().map(Arc::new)
    }

    /// Evicts entries until `bytes` more are within the limit, and counts them as used. Blocks.
    fn take_space(&self, bytes: u64) -> bool {
        let add = |used: u64| Some(used + bytes).filter(|used| *used <= self.limit_bytes());
        while self.0.used_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            let evicted = self.0.entries.lock().evict();
            if evicted.is_none() {
                return false;
            }
        }
        true
    }

    /// Passes the extracts of an entry whose IDs are wanted to `take`, in one call. If its file is unreadable, removes the entry and returns
    /// `None`. Blocks.
    pub(super) fn read<T>(
        &self,
        owner: &Owner,
        key: Key,
        held: &Held,
        is_wanted: impl Fn(&RangeInclusive<u32>) -> bool,
        take: impl FnOnce(&[&[u8]]) -> T,
    ) -> Option<T> {
        let file = match held {
            Held::Memory(all) => {
                return Some(take(&all.iter().filter(|one| is_wanted(&one.ids)).map(|one| &one.bytes[..]).collect::<Vec<_>>()));
            }
            Held::File(file) => file,
        };
        if let Some(taken) = file.read(owner, key, is_wanted, take) {
            return Some(taken);
        }
        metrics::count_cold_cache_error("read");
        let mut entries = self.0.entries.lock();
        if entries.files.get(&key).is_some_and(|(listed, _)| Arc::ptr_eq(listed, file)) {
            entries.remove(&key);
        }
        None
    }

    /// The directory of an object, if it is in memory.
    pub(super) fn decoded_directory(&self, object: ObjectId) -> Option<Arc<Directory>> {
        self.0.directories.lock().get(&object).cloned()
    }

    /// Reads a directory from its entry, and keeps it in memory. Blocks.
    pub(super) fn read_directory(&self, owner: &Owner, object: ObjectId, held: &Held) -> Option<Arc<Directory>> {
        let directory =
            Arc::new(self.read(owner, (object, DIRECTORY), held, |_| true, |all| all.first().copied().map(Directory::from_bytes))??);
        self.0.directories.lock().insert(object, Arc::clone(&directory), directory.heap_bytes());
        Some(directory)
    }

    /// Removes the entries of all objects but `live`, and then others until the files take at most `limit_bytes`. Blocks.
    fn trim(&self, live: &HashSet<ObjectId>, limit_bytes: u64) {
        self.0.limit_bytes.store(limit_bytes, Ordering::Relaxed);
        self.0.directories.lock().retain(|object| live.contains(object));
        let mut entries = self.0.entries.lock();
        let dead: Vec<Key> = entries.files.keys().filter(|(object, _)| !live.contains(object)).copied().collect();
        let files: Vec<_> = dead.iter().map(|key| entries.remove(key)).collect();
        drop(entries);
        drop(files);
        self.take_space(0);
    }
}

/// Empties the cache's folder. Then, until dropped, removes the entries of objects to which no replica on this node refers, and shrinks
/// the cache while the disk has less free space than twice its reserve.
pub fn run(node: Arc<StorageHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (cache, config) = (&node.cold().cache, node.cluster().config());
        let folder = cache.0.folder.clone();
        if let Ok(Err(error)) = task::blocking(move || fs::remove_dir_all(folder)).await
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot empty the cache of the cold tier, so it is not used");
            return;
        }
        while config.cold.store.location.is_some() {
            let room_bytes = cache.used_bytes().saturating_add(node.cluster().disk_state().free_bytes());
            let limit_bytes = config.cold.cache_bytes.min(room_bytes.saturating_sub(config.storage.min_free_bytes.saturating_mul(2)));
            let (shards, trimmed) = (node.shards().all(), cache.clone());
            let trim = move || {
                let mut live = HashSet::new();
                shards.iter().for_each(|local| live.extend(local.shard.cold().days.values().map(|day| day.object.hash)));
                drop(shards);
                trimmed.trim(&live, limit_bytes);
            };
            // The next round repeats the work.
            let _ = task::blocking(trim).await;
            cache.transfers().forget_ended();
            metrics::set_cold_cache(cache.used_bytes(), limit_bytes);
            tokio::time::sleep_until(base::ticks::next(ROUND)).await;
        }
    })
}
