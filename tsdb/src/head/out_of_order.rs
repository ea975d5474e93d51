//! Samples of a series that arrived out of order and are not in a chunk yet.

use super::chunk::HeadChunk;
use super::line::{SealedChunk, day_of};
use crate::chunk::{FloatStream, RecordChunk, copy_with_room};
use crate::record::{Content, Record};
use model::Timestamp;

/// Samples older than the newest of their time: floats and records, each sorted by timestamp, each timestamp once in both together.
#[derive(Debug, Default)]
pub(crate) struct OutOfOrder {
    pub(crate) samples: Vec<(Timestamp, u64)>,
    pub(crate) records: Vec<Record>,
    /// Log index of the first entry that wrote into it.
    pub(crate) min_index: u64,
}

impl Clone for OutOfOrder {
    fn clone(&self) -> Self {
        let Self { samples, records, min_index } = self;
        let samples = copy_with_room(samples, samples.capacity());
        Self { samples, records: copy_with_room(records, records.capacity()), min_index: *min_index }
    }
}

impl OutOfOrder {
    pub(crate) fn len(&self) -> usize {
        self.samples.len() + self.records.len()
    }

    /// Times of all samples; those of floats first.
    pub(crate) fn times(&self) -> impl Iterator<Item = Timestamp> + '_ {
        self.samples.iter().map(|(t, _)| *t).chain(self.records.iter().map(|record| record.timestamp_ms))
    }

    /// Late samples mostly come in order too, and then need no search.
    pub(super) fn may_have_float(&self, t: Timestamp) -> bool {
        self.samples.last().is_some_and(|(last_ms, _)| t <= *last_ms)
    }

    pub(super) fn find(&self, t: Timestamp) -> Option<Content> {
        if self.may_have_float(t)
            && let Ok(at) = self.samples.binary_search_by_key(&t, |(t, _)| *t)
        {
            return Some(Content::Float(self.samples[at].1));
        }
        let at = self.records.binary_search_by_key(&t, |record| record.timestamp_ms).ok()?;
        Some(self.records[at].value.content())
    }

    /// Converts the samples into chunks, one for each day and form.
    pub(crate) fn into_chunks(self) -> Vec<SealedChunk> {
        let Self { samples, records, min_index } = self;
        let mut chunks = Vec::new();
        for day in samples.chunk_by(|a, b| day_of(a.0) == day_of(b.0)) {
            let Some(((t, bits), rest)) = day.split_first() else { continue };
            let mut chunk = FloatStream::new(*t, f64::from_bits(*bits));
            rest.iter().for_each(|(t, bits)| chunk.append(*t, f64::from_bits(*bits)));
            chunks.push(SealedChunk::new(HeadChunk::Floats(chunk), min_index));
        }
        for day in records.chunk_by(|a, b| day_of(a.timestamp_ms) == day_of(b.timestamp_ms)) {
            let Some((first, rest)) = day.split_first() else { continue };
            let mut chunk = RecordChunk::new(first);
            rest.iter().for_each(|record| chunk.append(record));
            chunks.push(SealedChunk::new(HeadChunk::Records(Box::new(chunk)), min_index));
        }
        chunks
    }

    pub(super) fn bytes(&self) -> usize {
        let records = self.records.capacity() * size_of::<Record>() + self.records.iter().map(|r| r.value.heap_bytes()).sum::<usize>();
        size_of::<Self>() + self.samples.capacity() * 16 + records
    }
}
