//! A file of the cache: extracts, each sealed with the key of its workspace, so that each can be read alone.

use super::{FOLDER, Key};
use model::seal::{Seal, SealClass, SealContext};
use model::{ShardId, WorkspaceId};
use objects::format::extract::Extract;
use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};
use xxhash_rust::xxh3::xxh3_64;

/// A file counts as at least this size, which bounds the number of entries.
pub(super) const UNIT_BYTES: u64 = 16 << 10;
/// File systems allocate multiples of this size.
const PAGE_BYTES: u64 = 4 << 10;

/// The space that a file of this length takes.
pub(in crate::cold) fn space_of(length: u64) -> u64 {
    length.next_multiple_of(PAGE_BYTES).max(UNIT_BYTES)
}

/// Whose key seals an entry.
#[derive(Clone, Debug)]
pub(in crate::cold) struct Owner {
    pub(in crate::cold) seal: Seal,
    pub(in crate::cold) workspace: WorkspaceId,
    pub(in crate::cold) shard: ShardId,
}

impl Owner {
    fn context<'a>(&'a self, name: &'a [u8]) -> SealContext<'a> {
        SealContext { column_family: FOLDER, shard: self.shard, key: name, class: SealClass::Workspace(&self.workspace) }
    }
}

/// What the extracts of an entry are bound to.
fn name_of((object, number): Key) -> Vec<u8> {
    [&object[..], &number.to_le_bytes()].concat()
}

/// The contents of an entry. A file is not evicted while it is held.
#[derive(Clone, Debug)]
pub(in crate::cold) enum Held {
    File(Arc<File>),
    /// The cache had no room.
    Memory(Arc<Vec<Extract>>),
}

/// An extract in a file.
#[derive(Debug)]
struct Piece {
    ids: RangeInclusive<u32>,
    range: Range<usize>,
    checksum: u64,
}

/// The bytes of a file that is yet to be written.
pub(super) struct Sealed {
    bytes: Vec<u8>,
    pieces: Vec<Piece>,
}

impl Sealed {
    /// Returns `None` if the key of the workspace is gone.
    pub(super) fn new(owner: &Owner, key: Key, extracts: &[Extract]) -> Option<Self> {
        let (name, mut pieces) = (name_of(key), Vec::with_capacity(extracts.len()));
        let mut bytes = Vec::with_capacity(extracts.iter().map(|extract| extract.bytes.len() + 48).sum());
        for extract in extracts {
            let start = bytes.len();
            owner.seal.seal(owner.context(&name), &extract.bytes, &mut bytes).ok()?;
            pieces.push(Piece { ids: extract.ids.clone(), range: start..bytes.len(), checksum: xxh3_64(&bytes[start..]) });
        }
        Some(Self { bytes, pieces })
    }

    pub(super) fn space(&self) -> u64 {
        space_of(self.bytes.len() as u64)
    }

    /// Writes the file. `used_bytes` must include its space, which is subtracted when the file is dropped or this fails.
    pub(super) fn write(self, path: PathBuf, used_bytes: Arc<AtomicU64>) -> io::Result<File> {
        let file = File { space: self.space(), path, pieces: self.pieces, used_bytes };
        let write = || fs::write(&file.path, &self.bytes);
        write().or_else(|_| file.path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| write()))?;
        Ok(file)
    }
}

/// A file of the cache. Dropping it removes the file.
#[derive(Debug)]
pub(in crate::cold) struct File {
    path: PathBuf,
    pieces: Vec<Piece>,
    space: u64,
    used_bytes: Arc<AtomicU64>,
}

impl File {
    /// Checks the wanted extracts, and then passes them to `take`. Returns `None` if any cannot be read.
    pub(super) fn read<T>(
        &self,
        owner: &Owner,
        key: Key,
        is_wanted: impl Fn(&RangeInclusive<u32>) -> bool,
        take: impl FnOnce(&[&[u8]]) -> T,
    ) -> Option<T> {
        let wanted: Vec<&Piece> = self.pieces.iter().filter(|piece| is_wanted(&piece.ids)).collect();
        let Some((first, last)) = wanted.first().zip(wanted.last()) else { return Some(take(&[])) };
        let (start, name) = (first.range.start, name_of(key));
        let mut bytes = vec![0; last.range.end - start];
        fs::File::open(&self.path).and_then(|file| file.read_exact_at(&mut bytes, start as u64)).ok()?;
        let mut opened = Vec::with_capacity(wanted.len());
        for Piece { range, checksum, .. } in wanted {
            let sealed = Some(&bytes[range.start - start..range.end - start]).filter(|sealed| xxh3_64(sealed) == *checksum)?;
            opened.push(owner.seal.open(owner.context(&name), sealed).ok()?);
        }
        Some(take(&opened.iter().map(|extract| &extract[..]).collect::<Vec<_>>()))
    }
}

impl Drop for File {
    fn drop(&mut self) {
        // A file that cannot be removed now is removed at the next start.
        let _ = fs::remove_file(&self.path);
        self.used_bytes.fetch_sub(self.space, Ordering::Relaxed);
    }
}
