//! Records of series in a checkpoint's pages.
//!
//! ```text
//! sid varint | pairs varint, each varint | flags u8
//!   [newest, if NEWEST and not NEWEST_IS_OPEN: t zigzag, kind u8, bits u64le]
//!   [open chunk: log index - that of the record before zigzag | form u8 | by form]
//!   [stored: last - anchor zigzag, last - first varint]
//!   [out of order: log index varint | samples varint, each t zigzag, bits u64le | records varint, each]
//! form: 0 a stream: of records, or of floats in checkpoints of earlier versions
//!       1 count varint, column of times and column of values, each behind its length
//!       2 column of values behind its length; times are those of the record before that has them
//! ```
//!
//! Columns are smaller than the head's bit stream, and series of one target share their times. A restored chunk keeps its columns and
//! continues with a bit stream. The anchor is the first time of the open chunk, or else the newest. Metric number, identity and placement
//! are functions of the labels.

#![deny(clippy::indexing_slicing)]

use crate::chunk::{Columns, FloatStream, PageCoder, PageValues, is_plain, summary};
use crate::error::{Corruption, UnknownFormat, Unreadable};
use crate::head::{FrozenLine, HeadChunk, Line, NewestSample, OutOfOrder, SEAL_SAMPLES, SavedLine, Series};
use crate::record::{Content, Item};
use crate::wire::{Reader, put_bytes, put_varint, put_zigzag};
use model::Timestamp;

const OPEN: u8 = 1;
const OUT_OF_ORDER: u8 = 2;
const NEWEST_IS_DELETED: u8 = 4;
const NEWEST: u8 = 8;
/// The newest sample is the last of the open chunk, a float.
const NEWEST_IS_OPEN: u8 = 16;
const STORED: u8 = 32;
const NEWEST_IS_PLAIN: u8 = 64;

const STREAM: u8 = 0;
const COLUMNS: u8 = 1;
const SHARED_TIMES: u8 = 2;

/// Writes records; those of one page lean on each other.
#[derive(Debug, Default)]
pub(super) struct LineWriter {
    coder: PageCoder,
    /// Times of the last record with columns in this page; empty if there is none.
    times: Vec<Timestamp>,
    encoded_times: Vec<u8>,
    open_index: u64,
    own_times: Vec<Timestamp>,
    values: Vec<f64>,
    column: Vec<u8>,
}

impl LineWriter {
    /// Forgets the records of the page before.
    pub(super) fn begin_page(&mut self) {
        self.times.clear();
        self.open_index = 0;
    }

    /// Appends a record. Sealed chunks are not part of it. Returns [`FloatStream::in_columns`] of the open chunk.
    /// Fails only if memory is damaged.
    pub(super) fn write(&mut self, series: Series<'_>, frozen: &FrozenLine, out: &mut Vec<u8>) -> Result<Option<FloatStream>, Corruption> {
        let (Series { sid, pairs, metric: _, fp128: _, placement: _ }, FrozenLine { line, open_len }) = (series, frozen);
        put_varint(out, u64::from(sid));
        put_varint(out, pairs.iter().count() as u64);
        out.extend_from_slice(pairs.0);
        let SavedLine { newest, open, out_of_order, stored } = line.saved();
        // Then nothing of the newest sample is written, so samples that were appended since the freeze never reach the record.
        let is_newest_open = matches!(open, Some((HeadChunk::Floats(_), _)));
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        out.push(
            flag(open.is_some(), OPEN)
                | flag(out_of_order.is_some(), OUT_OF_ORDER)
                | flag(newest.is_some_and(|newest| newest.is_deleted), NEWEST_IS_DELETED)
                | flag(newest.is_some_and(|newest| newest.is_plain), NEWEST_IS_PLAIN)
                | flag(newest.is_some(), NEWEST)
                | flag(is_newest_open, NEWEST_IS_OPEN)
                | flag(stored.is_some(), STORED),
        );
        if let Some(NewestSample { timestamp_ms, content, .. }) = newest.filter(|_| !is_newest_open) {
            let (kind, bits) = content.parts();
            put_zigzag(out, timestamp_ms);
            out.push(kind);
            out.extend_from_slice(&bits.to_le_bytes());
        }
        let mut in_columns = None;
        if let Some((open, open_index)) = open {
            put_zigzag(out, open_index.wrapping_sub(self.open_index).cast_signed());
            self.open_index = open_index;
            in_columns = self.write_open(open, *open_len, out)?;
        }
        if let Some((first, last)) = stored {
            put_zigzag(out, last.wrapping_sub(anchor(open.map(|(open, _)| open), newest)));
            put_varint(out, last.wrapping_sub(first).cast_unsigned());
        }
        if let Some(pending) = out_of_order {
            write_out_of_order(pending, out);
        }
        Ok(in_columns)
    }

    /// Writes an open chunk; of floats only the first `len`, if that is given.
    fn write_open(&mut self, open: &HeadChunk, len: Option<usize>, out: &mut Vec<u8>) -> Result<Option<FloatStream>, Corruption> {
        let chunk = match open {
            HeadChunk::Floats(chunk) => chunk,
            HeadChunk::Records(chunk) => {
                out.push(STREAM);
                HeadChunk::write_records(chunk, out);
                return Ok(None);
            }
            HeadChunk::Page(_) => unreachable!("an imported page is never an open chunk"),
        };
        self.own_times.clear();
        self.values.clear();
        chunk.decode(&mut self.own_times, &mut self.values)?;
        if let Some(len) = len {
            self.own_times.truncate(len);
            self.values.truncate(len);
        }
        if self.own_times == self.times {
            out.push(SHARED_TIMES);
        } else {
            std::mem::swap(&mut self.times, &mut self.own_times);
            out.push(COLUMNS);
            put_varint(out, self.times.len() as u64);
            self.encoded_times.clear();
            self.coder.encode_times(&self.times, &mut self.encoded_times);
            put_bytes(out, &self.encoded_times);
        }
        self.column.clear();
        self.coder.encode_values(PageValues::Floats(&self.values), &[], &mut self.column);
        put_bytes(out, &self.column);
        let Self { times, encoded_times, values, column: encoded_values, .. } = &*self;
        Ok(values.last().and_then(|&last_value| chunk.in_columns(Columns { encoded_times, encoded_values, times, last_value })))
    }
}

/// Reads the records of one page.
#[derive(Debug, Default)]
pub(crate) struct LineReader {
    coder: PageCoder,
    times: Vec<Timestamp>,
    encoded_times: Vec<u8>,
    open_index: u64,
    values: Vec<f64>,
}

impl LineReader {
    /// Takes a record off the front of `r`. Appends the series' pairs to `pairs`, and returns its ID and its line.
    pub(crate) fn read(&mut self, r: &mut Reader<'_>, pairs: &mut Vec<u8>) -> Result<(u32, Line), Unreadable> {
        let sid = r.varint_u32()?;
        for _ in 0..r.count(1)? {
            put_varint(pairs, r.varint_u32()?.into());
        }
        let flags = r.u8()?;
        let (is_deleted, is_plain) = (flags & NEWEST_IS_DELETED != 0, flags & NEWEST_IS_PLAIN != 0);
        let (mut newest, mut open, mut stored) = (None, None, None);
        if flags & (NEWEST | NEWEST_IS_OPEN) == NEWEST {
            let (timestamp_ms, kind) = (r.zigzag()?, r.u8()?);
            newest = Some(NewestSample { timestamp_ms, content: Content::from_parts(kind, r.u64_le()?)?, is_deleted, is_plain });
        }
        if flags & OPEN != 0 {
            self.open_index = self.open_index.wrapping_add_signed(r.zigzag()?);
            open = Some(self.read_open(r)?);
        }
        if let Some(HeadChunk::Floats(open)) = open.as_ref().filter(|_| flags & NEWEST_IS_OPEN != 0) {
            newest = Some(NewestSample { is_deleted, is_plain, ..NewestSample::last_of(open) });
        }
        if (flags & NEWEST != 0) != newest.is_some() {
            return Err(Corruption::new("newest sample of a series").into());
        }
        if flags & STORED != 0 {
            let last = anchor(open.as_ref(), newest).wrapping_add(r.zigzag()?);
            stored = Some((last.wrapping_sub(r.varint()?.cast_signed()), last));
        }
        let out_of_order = (flags & OUT_OF_ORDER != 0).then(|| read_out_of_order(r).map(Box::new)).transpose()?;
        Ok((sid, Line::restored(newest, open.map(|open| (open, self.open_index)), out_of_order, stored)))
    }

    fn read_open(&mut self, r: &mut Reader<'_>) -> Result<HeadChunk, Unreadable> {
        match r.u8()? {
            STREAM => {
                let chunk = HeadChunk::read_from(r)?;
                return if chunk.len() < SEAL_SAMPLES { Ok(chunk) } else { Err(Corruption::new("open chunk too long").into()) };
            }
            COLUMNS => {
                let count = usize::try_from(r.varint()?).ok().filter(|count| *count < SEAL_SAMPLES);
                let count = count.ok_or(Corruption::new("open chunk too long"))?;
                self.times.clear();
                r.bytes()?.clone_into(&mut self.encoded_times);
                self.coder.decode_times(&self.encoded_times, count, &mut self.times)?;
            }
            SHARED_TIMES => {}
            found => return Err(UnknownFormat { what: "the form of an open chunk", found, known: SHARED_TIMES }.into()),
        }
        let Self { coder, times, encoded_times, values, .. } = self;
        let encoded_values = r.bytes()?;
        // The page has a checksum, so a column is decoded only if it does not state its last value.
        let last_value = if let Some(summary) = summary(encoded_values)?.filter(|_| is_plain(encoded_values)) {
            summary.last
        } else {
            values.clear();
            coder.decode_plain(encoded_values, times.len(), values)?;
            *values.last().ok_or(Corruption::new("open chunk without floats"))?
        };
        Ok(HeadChunk::Floats(FloatStream::from_columns(Columns { encoded_times, encoded_values, times, last_value })?))
    }
}

fn anchor(open: Option<&HeadChunk>, newest: Option<NewestSample>) -> Timestamp {
    open.map(HeadChunk::first_ms).or(newest.map(|newest| newest.timestamp_ms)).unwrap_or(0)
}

fn write_out_of_order(pending: &OutOfOrder, out: &mut Vec<u8>) {
    let OutOfOrder { samples, records, min_index } = pending;
    put_varint(out, *min_index);
    put_varint(out, samples.len() as u64);
    for (t, bits) in samples {
        put_zigzag(out, *t);
        out.extend_from_slice(&bits.to_le_bytes());
    }
    put_varint(out, records.len() as u64);
    records.iter().for_each(|record| record.write(out));
}

fn read_out_of_order(r: &mut Reader<'_>) -> Result<OutOfOrder, Corruption> {
    let min_index = r.varint()?;
    let n = r.count(9)?;
    let samples = (0..n).map(|_| Ok((r.zigzag()?, r.u64_le()?))).collect::<Result<_, Corruption>>()?;
    let n = r.count(4)?;
    let records = (0..n).map(|_| match Item::read(r)? {
        Item::Sample(record) => Ok(record),
        Item::Exemplar(_) => Err(Corruption::new("exemplar among samples")),
    });
    let records = records.collect::<Result<_, _>>()?;
    Ok(OutOfOrder { samples, records, min_index })
}

#[cfg(test)]
#[allow(clippy::indexing_slicing)]
mod tests {
    use super::*;
    use crate::chunk::{OpenChunk, Samples};
    use crate::head::join;
    use crate::postings::Pairs;
    use model::Sample;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Series of one target and a few others: steps between samples, and kinds of values.
    fn lines() -> impl Strategy<Value = Vec<(u8, usize, Vec<f64>)>> {
        let value = prop_oneof![
            8 => (0u32..1000).prop_map(|v| f64::from(v) / 10.0),
            1 => any::<u64>().prop_map(f64::from_bits),
        ];
        vec((0u8..3, prop_oneof![0usize..300, (0usize..3).prop_map(|chunks| chunks * SEAL_SAMPLES)], vec(value, 300)), 1..12)
    }

    fn line(target: u8, count: usize, values: &[f64]) -> Line {
        let mut line = Line::default();
        for (i, value) in values.iter().take(count).enumerate() {
            let timestamp_ms = 1_700_000_000_000 + i as i64 * 15_000 + i64::from(target) * ((i as i64 * 7919) % 11);
            line.append(Sample { timestamp_ms, value: *value }, 1000 + i as u64);
        }
        line
    }

    fn written_frozen(lines: impl Iterator<Item = FrozenLine>) -> Vec<u8> {
        let (mut writer, mut out) = (LineWriter::default(), Vec::new());
        writer.begin_page();
        for (sid, line) in (0..).zip(lines) {
            writer.write(Series { sid, metric: 0, fp128: 0, placement: 0, pairs: Pairs(&[1, sid as u8]) }, &line, &mut out).unwrap();
        }
        out
    }

    fn written(lines: &[Line]) -> Vec<u8> {
        written_frozen(lines.iter().map(|line| FrozenLine { line: line.clone(), open_len: None }))
    }

    #[test]
    fn c2_samples_appended_since_the_freeze_leave_no_trace() {
        let values: Vec<f64> = (0..240).map(|i| f64::from(i * i % 17)).collect();
        for (at_freeze, now) in [(1, 2), (50, 119), (121, 239)] {
            let grown = FrozenLine { line: line(1, now, &values), open_len: Some(at_freeze % SEAL_SAMPLES) };
            assert_eq!(written_frozen([grown].into_iter()), written(&[line(1, at_freeze, &values)]));
        }
    }

    /// The log index, times and value bits of the open chunk.
    fn open_samples(line: &Line) -> Option<(u64, Vec<i64>, Vec<u64>)> {
        let ((open, log_index), mut samples) = (line.open()?, Samples::default());
        open.decode(&mut samples).unwrap();
        Some((log_index, samples.ts, samples.values.iter().map(|value| value.to_bits()).collect()))
    }

    #[test]
    fn xor_streams_of_earlier_versions_are_read_and_continued() {
        let values = [0.1, f64::from_bits(0x1234_5678_9abc_def0), 7.0];
        let mut xor = OpenChunk::new(1_700_000_000_000, values[0]);
        xor.append(1_700_000_015_000, values[1]);
        // ID 0, no pairs, flags, log index 1000, form and codec.
        let mut record = vec![0, 0, OPEN | NEWEST | NEWEST_IS_OPEN | NEWEST_IS_PLAIN, 208, 15, STREAM, 0];
        xor.write_to(&mut record);
        let (_, mut back) = LineReader::default().read(&mut Reader::new(&record), &mut Vec::new()).unwrap();
        assert_eq!(back.newest_sample(), line(0, 2, &values).newest_sample());
        back.append(Sample { timestamp_ms: 1_700_000_030_000, value: values[2] }, 1002);
        assert_eq!(open_samples(&back), open_samples(&line(0, 3, &values)));
    }

    proptest! {
        #[test]
        fn c2_lines_come_back_bit_for_bit(lines in lines(), at: prop::sample::Index, flip in 1u8..) {
            let lines: Vec<Line> = lines.iter().map(|(target, count, values)| line(*target, *count, values)).collect();
            let mut bytes = written(&lines);
            let (mut reader, mut r) = (LineReader::default(), Reader::new(&bytes));
            for (sid, line) in (0..).zip(&lines) {
                let mut pairs = Vec::new();
                let (of, back) = reader.read(&mut r, &mut pairs).unwrap();
                prop_assert_eq!((of, &pairs[..]), (sid, &[1, sid as u8][..]));
                prop_assert_eq!(back.newest_sample(), line.newest_sample());
                prop_assert_eq!(open_samples(&back), open_samples(line));
                let sealed = line.sealed().iter().fold(line.stored(), |range, s| Some(join(range, s.chunk.first_ms(), s.chunk.last_ms())));
                prop_assert_eq!(back.stored(), sealed.map(|(first, last)| (first - first % 3_600_000, last)));
            }
            prop_assert!(r.rest().is_empty());
            let i = at.index(bytes.len());
            bytes[i] ^= flip;
            let (mut reader, mut r) = (LineReader::default(), Reader::new(&bytes));
            while !r.rest().is_empty() && reader.read(&mut r, &mut Vec::new()).is_ok() {}
        }
    }

    #[test]
    fn series_of_one_target_share_their_times() {
        let values: Vec<f64> = (0..100).map(|i| f64::from(i * i % 17)).collect();
        let lines: Vec<Line> = (0..20).map(|_| line(1, 100, &values)).collect();
        let (one, all) = (written(&lines[..1]).len(), written(&lines).len());
        assert!(all < 20 * (one - 25), "{all} bytes for twenty, {one} for one");
    }

    #[test]
    fn line_bytes_are_frozen() {
        let line = line(0, 4, &[1.0, 2.0, 3.0, 5.5]);
        let bytes = written(&[line]);
        assert_eq!(bytes, GOLDEN, "{bytes:?}");
    }

    const GOLDEN: &[u8] =
        &[0, 2, 1, 0, 89, 208, 15, 1, 4, 10, 1, 128, 160, 171, 254, 249, 98, 176, 234, 1, 9, 97, 45, 68, 20, 5, 4, 2, 0, 48];
}
