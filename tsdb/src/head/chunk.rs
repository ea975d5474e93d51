//! A chunk in the head: plain floats, or records.

use super::page::EncodedPage;
use crate::chunk::{FloatStream, OpenChunk, RecordChunk, Samples};
use crate::error::{Corruption, UnknownFormat, Unreadable};
use crate::wire::Reader;
use model::Timestamp;

const FLOATS: u8 = 0;
const RECORDS: u8 = 1;

/// A run of samples of one form.
#[derive(Clone, Debug)]
pub(crate) enum HeadChunk {
    /// Floats without a start: nearly all there are.
    Floats(FloatStream),
    /// Histograms, and floats with a start; plain floats too, while it is open.
    Records(Box<RecordChunk>),
    /// An imported page.
    Page(EncodedPage),
}

const _: () = assert!(size_of::<Option<HeadChunk>>() <= 56, "a line has one for each series");

impl HeadChunk {
    pub(crate) fn first_ms(&self) -> Timestamp {
        match self {
            Self::Floats(chunk) => chunk.first_ms(),
            Self::Records(chunk) => chunk.first_ms(),
            Self::Page(page) => page.first_ms,
        }
    }

    pub(crate) fn last_ms(&self) -> Timestamp {
        match self {
            Self::Floats(chunk) => chunk.last_ms(),
            Self::Records(chunk) => chunk.last_ms(),
            Self::Page(page) => page.last_ms,
        }
    }

    /// Number of samples, at least 1.
    #[allow(clippy::len_without_is_empty)]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Floats(chunk) => chunk.len(),
            Self::Records(chunk) => chunk.len(),
            Self::Page(page) => page.count as usize,
        }
    }

    /// Bytes outside the struct, for memory accounting.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Floats(chunk) => chunk.heap_bytes(),
            Self::Records(chunk) => size_of::<RecordChunk>() + chunk.heap_bytes(),
            Self::Page(page) => page.heap_bytes(),
        }
    }

    /// Appends the samples to `out`.
    pub(crate) fn decode(&self, out: &mut Samples) -> Result<(), Corruption> {
        match self {
            Self::Floats(chunk) => chunk.decode(&mut out.ts, &mut out.values),
            Self::Records(chunk) => chunk.decode(&mut out.records),
            Self::Page(page) => page.decode(out),
        }
    }

    /// As [`Self::decode`], but may leave out records up to `after_ms`.
    pub(crate) fn decode_after(&self, after_ms: Timestamp, out: &mut Samples) -> Result<(), Corruption> {
        if let Self::Records(chunk) = self { chunk.decode_after(Some(after_ms), &mut out.records) } else { self.decode(out) }
    }

    /// Lets go of what only a further append needs.
    pub(crate) fn finish(&mut self) {
        match self {
            Self::Floats(chunk) => chunk.finish(),
            Self::Records(chunk) => chunk.finish(),
            Self::Page(_) => {}
        }
    }

    /// Appends a chunk of records in the form that [`HeadChunk::read_from`] reads.
    pub(crate) fn write_records(chunk: &RecordChunk, out: &mut Vec<u8>) {
        out.push(RECORDS);
        chunk.write_to(out);
    }

    pub(crate) fn read_from(reader: &mut Reader<'_>) -> Result<Self, Unreadable> {
        match reader.u8()? {
            FLOATS => {
                let (mut times, mut values) = (Vec::new(), Vec::new());
                OpenChunk::read_from(reader)?.decode(&mut times, &mut values)?;
                Ok(Self::Floats(FloatStream::from_samples(&times, &values)?))
            }
            RECORDS => Ok(Self::Records(Box::new(RecordChunk::read_from(reader)?))),
            found => Err(UnknownFormat { what: "the codec of an open chunk", found, known: RECORDS }.into()),
        }
    }
}
