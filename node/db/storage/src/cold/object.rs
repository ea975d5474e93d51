//! Reads a whole cold object in order, without the cache.

use base::task;
use bytes::Bytes;
use model::Labels;
use objects::format::day::{BlockEntry, DayDirectory, directory_hash, read_block};
use objects::format::envelope::Keys;
use objects::format::{document, names};
use objects::{Fault, ObjectError, Store};
use tsdb::chunk::Samples;
use tsdb::cold::ColdObject;

/// The series of a block with their IDs. The floats and the records of each are in time order.
///
/// A series can continue in the following blocks, with other timestamps, which are not always later.
pub type BlockSeries = Vec<(u32, Labels, Samples)>;

/// A read of one object. It holds one segment in memory.
#[derive(Debug)]
pub struct ObjectReader {
    store: Store,
    keys: Keys,
    stem: String,
    directory: DayDirectory,
    /// The number of the next block's segment, and its number in that segment.
    next: (usize, usize),
    /// That segment, once it has been read.
    segment: Option<Bytes>,
    bytes_read: u64,
}

impl ObjectReader {
    /// Reads the directory, and checks it against the reference. `store` is the root of the cold store.
    ///
    /// # Errors
    /// The store failed, or the directory is missing or damaged.
    pub async fn open(store: &Store, keys: &Keys, object: &ColdObject) -> Result<Self, ObjectError> {
        let stored = store.get(&names::directory(&object.stem)).await?;
        let (bytes_read, directory) = (stored.len() as u64, decode_directory(keys, object, stored).await?);
        Ok(Self { store: store.clone(), keys: keys.clone(), stem: object.stem.clone(), directory, next: (0, 0), segment: None, bytes_read })
    }

    /// The directory of the object.
    #[must_use]
    pub fn directory(&self) -> &DayDirectory {
        &self.directory
    }

    /// The bytes that have been read from the store so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Checks and decodes the next block. Deletes are not applied. After an error, the next call tries the same block again.
    ///
    /// # Errors
    /// The store failed, or a segment is missing or damaged.
    pub async fn next_block(&mut self) -> Result<Option<BlockSeries>, ObjectError> {
        while self.directory.segments.get(self.next.0).is_some_and(|blocks| self.next.1 >= blocks.len()) {
            (self.next, self.segment) = ((self.next.0 + 1, 0), None);
        }
        let Some(blocks) = self.directory.segments.get(self.next.0) else { return Ok(None) };
        let (name, entry) = (names::segment(&self.stem, self.next.0), &blocks[self.next.1]);
        let segment = match self.segment.take() {
            Some(segment) => segment,
            None => self.store.get(&name).await.inspect(|segment| self.bytes_read += segment.len() as u64)?,
        };
        let unlisted = BlockEntry { offset: entry.offset, bytes: entry.bytes, samples: entry.samples, ..BlockEntry::default() };
        let series = read_block(self.keys.clone(), name.clone(), segment.clone(), unlisted).await?;
        if series.len() != entry.series.len() {
            return Err(ObjectError::malformed(&name, format_args!("{} series instead of {}", series.len(), entry.series.len())));
        }
        let with_id = |(sid, (labels, mut samples)): (&u32, (Labels, Samples))| {
            samples.records.sort_by_key(|record| record.timestamp_ms);
            (*sid, labels, samples)
        };
        let series = entry.series.iter().zip(series).map(with_id).collect();
        (self.next.1, self.segment) = (self.next.1 + 1, Some(segment));
        Ok(Some(series))
    }
}

/// Checks a stored directory against the hash in its reference, and decodes it.
pub(super) async fn decode_directory(keys: &Keys, object: &ColdObject, stored: Bytes) -> Result<DayDirectory, ObjectError> {
    let (keys, name, hash) = (keys.clone(), names::directory(&object.stem), object.hash);
    let decode = move || {
        if directory_hash(&stored) != hash {
            return Err(ObjectError::Damaged { object: name, fault: Fault::Checksum });
        }
        document::decode(&keys, &name, &stored)
    };
    task::evaluating(decode).await.map_err(|error| ObjectError::Aborted { reason: error.to_string() })?
}
