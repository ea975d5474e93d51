//! Writes a block.
//!
//! The index starts with the sorted symbols, which are known only after the last series. The series therefore wait in a temporary
//! file, where they refer to symbols in order of first use.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use model::Labels;
use model::varint::{put, put_bytes, take, zigzag};

use super::file::{Input, Output, Part};
use super::index::{MAGIC, SERIES_ALIGNMENT, VERSION};
use super::segments::ChunkWriter;
use super::{BlockError, Compaction, Damage, Meta, io_error, tombstones};
use crate::chunk::Chunk;

const PENDING_SERIES_FILE: &str = "series.tmp";

/// The ordinal of the empty symbol. The pair of two empty symbols lists all series.
const EMPTY_SYMBOL: u32 = 0;

/// The ids of the series that have a pair of name and value, by the ordinals of those symbols.
type Postings = BTreeMap<(u32, u32), Vec<u32>>;

/// Writes one block. The block appears under its name only when it is complete; dropping the writer removes what it wrote.
#[derive(Debug)]
pub struct BlockWriter {
    parent: PathBuf,
    directory: PathBuf,
    meta: Meta,
    chunks: ChunkWriter,
    pending: Output,
    symbols: HashMap<Box<str>, u32>,
    last_labels: Option<Labels>,
}

impl BlockWriter {
    /// Starts the block `ulid` in the existing directory `parent`.
    ///
    /// # Errors
    /// The files cannot be created.
    pub fn create(parent: &Path, ulid: &str) -> Result<Self, BlockError> {
        // Prometheus ignores and removes directories with this suffix.
        let directory = parent.join(format!("{ulid}.tmp-for-creation"));
        fs::create_dir(&directory).map_err(io_error(&directory))?;
        let compaction = Compaction { level: 1, sources: Some(vec![ulid.to_owned()]), ..Compaction::default() };
        Ok(Self {
            parent: parent.to_owned(),
            meta: Meta { ulid: ulid.to_owned(), min_time: i64::MAX, max_time: i64::MIN, compaction, version: 1, ..Meta::default() },
            chunks: ChunkWriter::create(&directory)?,
            pending: Output::with_header(directory.join(PENDING_SERIES_FILE), MAGIC, VERSION)?,
            symbols: HashMap::from([("".into(), EMPTY_SYMBOL)]),
            last_labels: None,
            directory,
        })
    }

    /// Marks the block as out of order. Prometheus otherwise drops all samples of its write-ahead log up to the end of the block.
    #[must_use]
    pub fn out_of_order(mut self) -> Self {
        self.meta.compaction.hints = Some(vec!["from-out-of-order".to_owned()]);
        self
    }

    /// Adds a series. Series must come in the order of their labels, and their chunks in order of time, without overlap.
    ///
    /// # Errors
    /// The order is violated, or a file cannot be written.
    pub fn add(&mut self, labels: &Labels, chunks: &[Chunk]) -> Result<(), BlockError> {
        let (Some(first), Some(last)) = (chunks.first(), chunks.last()) else { return Ok(()) };
        let is_ordered = chunks.is_sorted_by(|a, b| a.max_time_ms < b.min_time_ms) && chunks.iter().all(|c| c.min_time_ms <= c.max_time_ms);
        if !is_ordered || self.last_labels.as_ref().is_some_and(|last| last >= labels) {
            return Err(BlockError::OutOfOrder { labels: labels.clone() });
        }
        self.last_labels = Some(labels.clone());

        let mut entry = Vec::with_capacity(256);
        put(&mut entry, labels.len() as u64);
        for symbol in labels.iter().flat_map(|(name, value)| [name, value]) {
            let number = self.symbols.get(symbol).copied().unwrap_or_else(|| {
                let number = self.symbols.len() as u32;
                self.symbols.insert(symbol.into(), number);
                number
            });
            put(&mut entry, number.into());
        }
        put(&mut entry, chunks.len() as u64);
        let mut previous = None;
        for chunk in chunks {
            let reference = self.chunks.write(chunk)?;
            put(&mut entry, previous.map_or(zigzag(chunk.min_time_ms), |(end_ms, _)| chunk.min_time_ms.abs_diff(end_ms)));
            put(&mut entry, chunk.max_time_ms.abs_diff(chunk.min_time_ms));
            put(&mut entry, previous.map_or(reference, |(_, previous)| zigzag((reference - previous) as i64)));
            previous = Some((chunk.max_time_ms, reference));
            self.meta.stats.num_samples += chunk.sample_count() as u64;
        }
        self.meta.stats.num_series += 1;
        self.meta.stats.num_chunks += chunks.len() as u64;
        self.meta.min_time = self.meta.min_time.min(first.min_time_ms);
        self.meta.max_time = self.meta.max_time.max(last.max_time_ms.saturating_add(1));
        self.pending.write_length(entry.len())?;
        self.pending.write_checked(&entry)
    }

    /// Completes the block, which is durable when this returns. Returns `None` and leaves nothing if no series was added.
    ///
    /// # Errors
    /// A file cannot be written, or the index is too large for its format.
    pub fn finish(mut self) -> Result<Option<Meta>, BlockError> {
        if self.last_labels.is_none() {
            return Ok(None);
        }
        self.chunks.sync()?;
        self.write_index()?;
        tombstones::write_empty(&self.directory)?;
        let path = self.directory.join("meta.json");
        let text = serde_json::to_vec_pretty(&self.meta).map_err(|source| BlockError::Meta { path: path.clone(), source })?;
        let mut output = Output::create(path)?;
        output.write(&text)?;
        output.sync()?;
        sync_directory(&self.directory.join("chunks"))?;
        sync_directory(&self.directory)?;
        fs::rename(&self.directory, self.parent.join(&self.meta.ulid)).map_err(io_error(&self.directory))?;
        sync_directory(&self.parent)?;
        Ok(Some(self.meta.clone()))
    }

    fn write_index(&mut self) -> Result<(), BlockError> {
        let mut symbols: Vec<_> = std::mem::take(&mut self.symbols).into_iter().collect();
        symbols.sort_unstable();
        let mut ordinals = vec![0; symbols.len()];
        let mut table = Vec::new();
        for (ordinal, (text, number)) in (0..).zip(&symbols) {
            ordinals[*number as usize] = ordinal;
            put_bytes(&mut table, text.as_bytes());
        }
        let mut index = Output::with_header(self.directory.join("index"), MAGIC, VERSION)?;
        let symbols_offset = write_table(&mut index, symbols.len(), &table)?;
        let series_offset = index.position();
        let postings = self.write_series(&mut index, &ordinals)?;

        let series_end = index.position();
        index.align(4)?;
        let postings_offset = index.position();
        table.clear();
        for ((name, value), ids) in &postings {
            let list: Vec<u8> = ids.iter().flat_map(|id| id.to_be_bytes()).collect();
            // The number of strings in the key.
            put(&mut table, 2);
            put_bytes(&mut table, symbols[*name as usize].0.as_bytes());
            put_bytes(&mut table, symbols[*value as usize].0.as_bytes());
            put(&mut table, write_table(&mut index, ids.len(), &list)?);
        }
        // No reader uses label indices any more, so there are none.
        let label_table_offset = write_table(&mut index, 0, &[])?;
        let postings_table_offset = write_table(&mut index, postings.len(), &table)?;
        let contents = [symbols_offset, series_offset, series_end, label_table_offset, postings_offset, postings_table_offset];
        index.write_checked(contents.map(u64::to_be_bytes).as_flattened())?;
        index.sync()
    }

    /// Copies the pending series into the index, with the final `ordinals` of their symbols.
    fn write_series(&mut self, index: &mut Output, ordinals: &[u32]) -> Result<Postings, BlockError> {
        self.pending.flush()?;
        let path = self.directory.join(PENDING_SERIES_FILE);
        let mut pending = Input::open(path.clone(), MAGIC, VERSION)?;
        let (mut part, mut postings) = (Part { name: "the series", offset: 5 }, Postings::new());
        while part.offset < pending.size() {
            index.align(SERIES_ALIGNMENT)?;
            let id = u32::try_from(index.position() / SERIES_ALIGNMENT).map_err(|_| BlockError::IndexTooLarge)?;
            let (length, start) = pending.length(part)?;
            let entry = renumber(pending.checked(part, start, length, usize::MAX)?, ordinals, id, &mut postings);
            let entry = entry.ok_or_else(|| pending.damaged(part, Damage::Malformed))?;
            index.write_length(entry.len())?;
            index.write_checked(&entry)?;
            part.offset = start + length + 4;
        }
        fs::remove_file(&path).map_err(io_error(&path))?;
        Ok(postings)
    }
}

impl Drop for BlockWriter {
    fn drop(&mut self) {
        // The directory of a finished block has been renamed.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Returns the final form of a pending entry, and adds the series to the postings of its labels.
fn renumber(mut pending: &[u8], ordinals: &[u32], id: u32, postings: &mut Postings) -> Option<Vec<u8>> {
    let mut entry = Vec::with_capacity(pending.len() + 16);
    let count = take(&mut pending)?;
    put(&mut entry, count);
    postings.entry((EMPTY_SYMBOL, EMPTY_SYMBOL)).or_default().push(id);
    for _ in 0..count {
        let mut ordinal = || ordinals.get(take(&mut pending)? as usize).copied();
        let (name, value) = (ordinal()?, ordinal()?);
        put(&mut entry, name.into());
        put(&mut entry, value.into());
        postings.entry((name, value)).or_default().push(id);
    }
    entry.extend_from_slice(pending);
    Some(entry)
}

/// Writes `length u32 | count u32 | entries | checksum` and returns its position.
fn write_table(index: &mut Output, count: usize, entries: &[u8]) -> Result<u64, BlockError> {
    let offset = index.position();
    let length = u32::try_from(entries.len() + 4).map_err(|_| BlockError::IndexTooLarge)?;
    index.write(&length.to_be_bytes())?;
    index.write_checked(&[&(count as u32).to_be_bytes(), entries].concat())?;
    Ok(offset)
}

fn sync_directory(path: &Path) -> Result<(), BlockError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(io_error(path))
}
