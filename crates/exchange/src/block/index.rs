//! Reads the series of an `index` file of version 2.
//!
//! ```text
//! file:     magic u32 | version u8 | symbols | series* | postings and offset tables | table of contents
//! symbols:  length u32 | count u32 | (length uvarint | text)* | checksum
//! series:   padding to 16 | length uvarint | label count | (name, value as ordinals of symbols)* | chunk count | chunk* | checksum
//! chunk:    start - previous end | end - start | reference - previous reference
//! contents: symbols, series, label indices, label offsets, postings, postings offsets as u64 positions | checksum
//! ```

use std::path::Path;

use model::varint::{take, take_bytes, unzigzag};
use model::{Labels, Timestamp};

use super::file::{Input, Part};
use super::{BlockError, Damage};
use crate::frame::LABELS_MAX;

pub(super) const MAGIC: u32 = 0xbaaa_d700;
pub(super) const VERSION: u8 = 2;
pub(super) const SERIES_ALIGNMENT: u64 = 16;

const CONTENTS_BYTES: u64 = 6 * 8;
const SYMBOLS_BYTES_MAX: usize = 2 << 30;
const SERIES_BYTES_MAX: usize = 16 << 20;

/// Bytes of the labels of one series. A short entry can refer to a long symbol many times.
const LABELS_BYTES_MAX: usize = 4 << 20;

/// Where a chunk is and which times it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkMeta {
    /// The time of the first sample.
    pub min_time_ms: Timestamp,
    /// The time of the last sample.
    pub max_time_ms: Timestamp,
    /// The position for [`ChunkReader::read`](super::ChunkReader::read).
    pub reference: u64,
}

/// A series in the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesEntry {
    /// The number by which tombstones refer to the series.
    pub id: u64,
    /// The labels.
    pub labels: Labels,
    /// The chunks, in order of time.
    pub chunks: Vec<ChunkMeta>,
}

/// Iterates over the series of a block in the order of their labels. The iterator ends after an error.
#[derive(Debug)]
pub struct IndexReader {
    input: Input,
    symbols: Symbols,
    position: u64,
    end: u64,
}

#[derive(Debug)]
struct Symbols {
    text: String,
    /// Symbol `i` is `text[bounds[i]..bounds[i + 1]]`.
    bounds: Vec<u32>,
}

impl IndexReader {
    /// Opens the index of the block in `directory` and reads its symbols.
    ///
    /// # Errors
    /// The file cannot be read, is damaged or has another version.
    pub fn open(directory: &Path) -> Result<Self, BlockError> {
        let mut input = Input::open(directory.join("index"), MAGIC, VERSION)?;
        let contents = Part { name: "the table of contents", offset: input.size().saturating_sub(CONTENTS_BYTES + 4) };
        let (offsets, _) = input.checked(contents, contents.offset, CONTENTS_BYTES, usize::MAX)?.as_chunks();
        let offsets: Vec<u64> = offsets.iter().map(|bytes| u64::from_be_bytes(*bytes)).collect();
        let end = offsets[2..].iter().copied().filter(|offset| *offset >= offsets[1]).fold(contents.offset, u64::min);
        if offsets[1] > end {
            return Err(input.damaged(contents, Damage::Malformed));
        }

        let part = Part { name: "the symbol table", offset: offsets[0] };
        let length = u32::from_be_bytes(input.array(part, part.offset)?);
        let symbols = Symbols::parse(input.checked(part, part.offset + 4, length.into(), SYMBOLS_BYTES_MAX)?);
        let symbols = symbols.ok_or_else(|| input.damaged(part, Damage::Malformed))?;
        input.release();
        Ok(Self { input, symbols, position: offsets[1], end })
    }

    /// Iterates over all label names and values of the block.
    pub fn symbols(&self) -> impl Iterator<Item = &str> {
        self.symbols.bounds.windows(2).map(|bounds| &self.symbols.text[bounds[0] as usize..bounds[1] as usize])
    }

    fn read_series(&mut self, offset: u64) -> Result<SeriesEntry, BlockError> {
        let part = Part { name: "the series", offset };
        let (length, start) = self.input.length(part)?;
        let mut content = self.input.checked(part, start, length, SERIES_BYTES_MAX)?;
        let parsed = self.symbols.take_labels(&mut content).zip(take_chunks(&mut content));
        let (labels, chunks) = parsed.ok_or_else(|| self.input.damaged(part, Damage::Malformed))?;
        self.position = start + length + 4;
        Ok(SeriesEntry { id: offset / SERIES_ALIGNMENT, labels, chunks })
    }
}

impl Iterator for IndexReader {
    type Item = Result<SeriesEntry, BlockError>;

    fn next(&mut self) -> Option<Self::Item> {
        let offset = self.position.next_multiple_of(SERIES_ALIGNMENT);
        self.position = self.end;
        (offset < self.end).then(|| self.read_series(offset))
    }
}

impl Symbols {
    fn parse(content: &[u8]) -> Option<Self> {
        let (count, mut rest) = content.split_first_chunk()?;
        let mut symbols = Self { text: String::with_capacity(rest.len()), bounds: vec![0] };
        for _ in 0..u32::from_be_bytes(*count) {
            symbols.text.push_str(std::str::from_utf8(take_bytes(&mut rest)?).ok()?);
            symbols.bounds.push(symbols.text.len() as u32);
        }
        Some(symbols)
    }

    fn take(&self, input: &mut &[u8]) -> Option<&str> {
        let [start, end] = *self.bounds.get(usize::try_from(take(input)?).ok()?..)?.first_chunk()?;
        Some(&self.text[start as usize..end as usize])
    }

    fn take_labels(&self, input: &mut &[u8]) -> Option<Labels> {
        let count = take(input).filter(|count| *count <= LABELS_MAX as u64)?;
        let pairs = (0..count).map(|_| Some((self.take(input)?, self.take(input)?))).collect::<Option<Vec<_>>>()?;
        let bytes: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
        let is_valid = bytes <= LABELS_BYTES_MAX && pairs.is_sorted_by(|a, b| a.0 < b.0);
        is_valid.then(|| Labels::from_sorted(pairs.into_iter().filter(|(_, value)| !value.is_empty())))
    }
}

fn take_chunks(input: &mut &[u8]) -> Option<Vec<ChunkMeta>> {
    let count = take(input)?;
    let mut chunks: Vec<ChunkMeta> = Vec::with_capacity((input.len() / 3).min(count as usize));
    for _ in 0..count {
        let (start, duration, reference) = (take(input)?, take(input)?, take(input)?);
        let (min_time_ms, reference) = match chunks.last() {
            None => (unzigzag(start), reference),
            Some(last) => (last.max_time_ms.wrapping_add_unsigned(start), last.reference.wrapping_add_signed(unzigzag(reference))),
        };
        chunks.push(ChunkMeta { min_time_ms, max_time_ms: min_time_ms.checked_add_unsigned(duration)?, reference });
    }
    Some(chunks)
}
