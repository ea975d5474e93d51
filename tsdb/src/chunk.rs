//! Samples in few bytes, in two forms.
//!
//! In the head a series' samples are a stream that takes one after another: [`FloatStream`] of plain floats, [`RecordChunk`] of everything
//! else. In parts they are pages of columns
//! ([`PageCoder`]), which take fewer bytes and are decoded several values at a time. A checkpoint makes the one from the other.
//!
//! | module | codes |
//! |---|---|
//! | `stream`, `bits` | the stream of floats |
//! | `open`, `xor2` | the stream of floats in checkpoints of earlier versions |
//! | `records` | the stream of histograms, and of floats with the start of their counter |
//! | `page` | a page: times apart, values with their start times |
//! | `floats`, `histograms` | columns of values |
//! | `ints`, `pack` | columns of integers, and their bits |
//!
//! Values are any 64 bits, times any growing `i64`s. Decoders take any bytes, and cost memory in proportion to them and to the number
//! of samples asked for. Checksums are those of the values that pages lie in.

mod bits;
mod floats;
mod histograms;
mod ints;
mod open;
mod pack;
mod page;
mod records;
mod stream;
mod xor2;

pub use floats::Summary;
pub(crate) use floats::{POWERS, scaled};
pub use open::OpenChunk;
pub use page::{Decoded, PageCoder, PageContent, PageInput, PageValues, summary};
pub(crate) use page::{gist, is_plain};
pub use records::RecordChunk;
pub(crate) use stream::Columns;
pub use stream::FloatStream;

use crate::record::Record;

/// Most samples of one chunk.
pub const SAMPLES_MAX: usize = u16::MAX as usize;
/// Samples of a page at which it is full: more save hardly a bit, and whoever needs one has to decode all.
pub const PAGE_SAMPLES: usize = 480;

/// Samples out of chunks and pages: plain floats as two columns, everything else as records.
#[derive(Clone, Debug, Default)]
pub struct Samples {
    /// Times of the plain floats.
    pub ts: Vec<i64>,
    /// `values[i]` belongs to `ts[i]`.
    pub values: Vec<f64>,
    /// Histograms, and floats with a start.
    pub records: Vec<Record>,
}

impl Samples {
    /// Leaves nothing but the room.
    pub fn clear(&mut self) {
        self.ts.clear();
        self.values.clear();
        self.records.clear();
    }
}

/// A copy of `items` with room for as many as the original has. The head accounts for the room of its chunks, and its lines are copied
/// while a checkpoint reads them.
pub(crate) fn copy_with_room<T: Clone>(items: &[T], room: usize) -> Vec<T> {
    let mut copy = Vec::with_capacity(room);
    copy.extend_from_slice(items);
    copy
}

#[cfg(test)]
mod tests;
