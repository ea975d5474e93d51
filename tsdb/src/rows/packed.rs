//! The compact form in which rows travel between nodes, from feature level 9 on.
//!
//! ```text
//! packed:  2 | checksum u128le | rows length | block length | an LZ4 block
//! block:   shapes | ordinals | ids | timestamps | rest     (each after its length)
//!          | a column of values (see `entry::values`)
//! shape:   0                                   `rest` has a length and that many bytes of rows, unchanged
//!          1 + 2 x samples + has_records       a row without labels, named by its series ID; `rest` has its records, if any
//! ```
//!
//! Ordinals, IDs and timestamps are zigzag differences from their predecessor. The receiver replaces each ID with the hashes in its
//! head. It uses the result only if its checksum is that of the sender's rows, so a wrong ID never leads to a wrong series.

use super::{COUNTS_AT, HEADER_BYTES, PACKED, Row, Rows, RowsBuilder};
use crate::entry::values;
use crate::error::Corruption;
use crate::head::Head;
use crate::shard::Shard;
use crate::wire::{Reader, put_bytes, put_varint, put_zigzag};
use bytes::Bytes;
use model::Sample;
use model::limits::ENTRY_BYTES_MAX;
use xxhash_rust::xxh3::xxh3_128;

const UNCHANGED: u64 = 0;

/// The result of [`pack`].
#[derive(Debug)]
pub struct Packed {
    /// What to send in place of the rows.
    pub bytes: Bytes,
    /// The identity hashes of the rows that have neither labels nor an ID, in order.
    pub unnamed: Vec<u128>,
}

/// The result of [`unpack`].
#[derive(Debug, PartialEq, Eq)]
pub struct Unpacked {
    /// The sender's rows.
    pub rows: Bytes,
    /// The series ID for each of [`Packed::unnamed`], if the head has the series.
    pub ids: Vec<Option<u32>>,
}

/// Why packed rows cannot be restored. The sender must send them unpacked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnpackError {
    /// The head has no series with this ID.
    #[error("series {id} is not in memory")]
    UnknownSeries {
        /// The ID.
        id: u32,
    },
    /// An ID is that of another series, or the bytes are damaged.
    #[error("the restored rows differ from those of the sender")]
    Mismatch,
    /// The bytes do not follow the format, or exceed a limit.
    #[error(transparent)]
    Malformed(#[from] Corruption),
}

/// Returns whether a buffer of rows is in the packed form.
#[must_use]
pub fn is_packed(rows: &[u8]) -> bool {
    rows.first() == Some(&PACKED)
}

/// Packs rows. `id_of` returns the presumed ID of a series by its identity hash. Returns `None` if the rows are malformed or too large.
pub fn pack(rows: &[u8], mut id_of: impl FnMut(u128) -> Option<u32>) -> Option<Packed> {
    if rows.len() > ENTRY_BYTES_MAX {
        return None;
    }
    let (mut reader, mut columns, mut unnamed) = (Rows::new(rows), ColumnWriter::for_rows(rows.len() / HEADER_BYTES), Vec::new());
    let mut written = 0;
    while let Some(row) = reader.next() {
        let row = row.ok()?;
        if !row.labels.is_empty() {
            continue;
        }
        let Some(id) = id_of(row.fp128) else {
            unnamed.push(row.fp128);
            continue;
        };
        columns.unchanged(&rows[written..reader.offset - HEADER_BYTES - row.samples.len() - row.records.1.len()]);
        columns.row(id, &row);
        written = reader.offset;
    }
    columns.unchanged(&rows[written..]);
    let block = columns.finish();
    let mut bytes = vec![PACKED];
    bytes.extend_from_slice(&xxh3_128(rows).to_le_bytes());
    put_varint(&mut bytes, rows.len() as u64);
    put_varint(&mut bytes, block.len() as u64);
    bytes.extend_from_slice(&lz4_flex::block::compress(&block));
    Some(Packed { bytes: bytes.into(), unnamed })
}

/// Restores rows from the head of any replica. Their size is subtracted from `bytes_left`, also if they then turn out to be unusable.
///
/// # Errors
/// See [`UnpackError`].
pub fn unpack(shard: &Shard, packed: &[u8], bytes_left: &mut usize) -> Result<Unpacked, UnpackError> {
    let mut r = Reader::new(packed.strip_prefix(&[PACKED]).ok_or(Corruption::new("kind of packed rows"))?);
    let checksum = u128::from_le_bytes(r.array()?);
    let (rows_bytes, block_bytes) = (r.varint_u32()? as usize, r.varint_u32()? as usize);
    // A sample takes 16 bytes in a row and at most 19 in a block.
    if rows_bytes > ENTRY_BYTES_MAX.min(*bytes_left) || block_bytes > 2 * rows_bytes + 64 {
        return Err(Corruption::new("size of packed rows").into());
    }
    *bytes_left -= rows_bytes;
    let block = lz4_flex::block::decompress(r.rest(), block_bytes).map_err(|_| Corruption::new("block of packed rows"))?;
    let mut r = Reader::new(&block);
    let mut column = || r.bytes().map(Reader::new);
    let (shapes, ordinals, ids, timestamps, rest) = (column()?, column()?, column()?, column()?, column()?);
    let mut bits = Vec::new();
    values::decode(&mut r, &mut bits, rows_bytes)?;
    r.end()?;
    let columns = ColumnReader { shapes, ordinals, ids, timestamps, rest, values: Reader::new(&bits), last: Last::default() };
    let unpacked = shard.with_head(|head| columns.restore(head, rows_bytes))?;
    if xxh3_128(&unpacked.rows) == checksum { Ok(unpacked) } else { Err(UnpackError::Mismatch) }
}

/// The values from which the next differences are taken.
#[derive(Default)]
struct Last {
    ordinal: u32,
    id: u32,
    timestamp_ms: i64,
}

#[derive(Default)]
struct ColumnWriter {
    shapes: Vec<u8>,
    ordinals: Vec<u8>,
    ids: Vec<u8>,
    timestamps: Vec<u8>,
    rest: Vec<u8>,
    values: Vec<[u8; 8]>,
    last: Last,
}

impl ColumnWriter {
    fn for_rows(count: usize) -> Self {
        let column = || Vec::with_capacity(count + 16);
        Self {
            shapes: column(),
            ordinals: column(),
            ids: column(),
            timestamps: column(),
            values: Vec::with_capacity(count),
            ..Self::default()
        }
    }

    fn unchanged(&mut self, rows: &[u8]) {
        if !rows.is_empty() {
            put_varint(&mut self.shapes, UNCHANGED);
            put_bytes(&mut self.rest, rows);
        }
    }

    fn row(&mut self, id: u32, row: &Row<'_>) {
        let (samples, (records, record_bytes)) = (row.samples(), row.records);
        let has_records = records > 0 || !record_bytes.is_empty();
        put_varint(&mut self.shapes, 1 + 2 * samples.len() as u64 + u64::from(has_records));
        put_zigzag(&mut self.ordinals, i64::from(row.ordinal) - i64::from(self.last.ordinal));
        put_zigzag(&mut self.ids, i64::from(id) - i64::from(self.last.id));
        (self.last.ordinal, self.last.id) = (row.ordinal, id);
        for sample in samples {
            put_zigzag(&mut self.timestamps, sample.timestamp_ms.wrapping_sub(self.last.timestamp_ms));
            self.last.timestamp_ms = sample.timestamp_ms;
            self.values.push(sample.value.to_le_bytes());
        }
        if has_records {
            put_varint(&mut self.rest, records.into());
            put_bytes(&mut self.rest, record_bytes);
        }
    }

    fn finish(self) -> Vec<u8> {
        let mut block = Vec::with_capacity(self.rest.len() + 8 * self.values.len());
        for column in [&self.shapes, &self.ordinals, &self.ids, &self.timestamps, &self.rest] {
            put_bytes(&mut block, column);
        }
        values::encode(&self.values, &mut block);
        block
    }
}

struct ColumnReader<'a> {
    shapes: Reader<'a>,
    ordinals: Reader<'a>,
    ids: Reader<'a>,
    timestamps: Reader<'a>,
    rest: Reader<'a>,
    values: Reader<'a>,
    last: Last,
}

impl ColumnReader<'_> {
    fn restore(mut self, head: &Head, rows_bytes: usize) -> Result<Unpacked, UnpackError> {
        let (mut rows, mut ids) = (RowsBuilder::with_room(rows_bytes), Vec::new());
        while !self.shapes.rest().is_empty() {
            match self.shapes.varint()? {
                UNCHANGED => {
                    let unchanged = self.rest.bytes()?;
                    let unnamed = Rows::new(unchanged).map_while(Result::ok).filter(|row| row.labels.is_empty());
                    ids.extend(unnamed.map(|row| Some(head.series(head.slot_of_fp(row.fp128)?)?.sid)));
                    rows.buffer.extend_from_slice(unchanged);
                }
                shape => self.row(head, shape - 1, &mut rows)?,
            }
            if rows.bytes() > rows_bytes {
                return Err(UnpackError::Mismatch);
            }
        }
        Ok(Unpacked { rows: rows.finish(), ids })
    }

    fn row(&mut self, head: &Head, shape: u64, rows: &mut RowsBuilder) -> Result<(), UnpackError> {
        let ordinal = self.last.ordinal.wrapping_add(self.ordinals.zigzag()? as u32);
        let id = self.last.id.wrapping_add(self.ids.zigzag()? as u32);
        (self.last.ordinal, self.last.id) = (ordinal, id);
        let series = head.slot_of_sid(id).and_then(|slot| head.series(slot)).ok_or(UnpackError::UnknownSeries { id })?;
        rows.series(ordinal, series.fp128, series.placement, &[]);
        for _ in 0..shape / 2 {
            self.last.timestamp_ms = self.last.timestamp_ms.wrapping_add(self.timestamps.zigzag()?);
            rows.sample(Sample { timestamp_ms: self.last.timestamp_ms, value: f64::from_bits(self.values.u64_le()?) });
        }
        if shape % 2 == 1 {
            let (records, bytes) = (self.rest.varint_u32()?, self.rest.bytes()?);
            rows.count(COUNTS_AT[1], records as usize);
            rows.count(COUNTS_AT[2], bytes.len());
            rows.buffer.extend_from_slice(bytes);
        }
        Ok(())
    }
}
