//! Encodes the samples of an object as the pages of `ThawPages` entries.

use crate::chunk::{PageCoder, Samples};
use crate::error::Corruption;
use crate::import::{BatchWriter, Run};
use crate::record::Record;
use crate::store::Day;
use bytes::Bytes;
use model::hash::Identity;
use model::{Sample, Timestamp};

/// Cuts the series of a day into batches of bounded size, each for one [`crate::entry::thaw_pages`].
///
/// A batch is that of an [import](crate::import), with the series ID in place of the identity hash and without labels.
#[derive(Debug)]
pub struct ThawBuilder {
    day: Day,
    writer: BatchWriter,
    coder: PageCoder,
}

impl ThawBuilder {
    /// Creates a builder without samples.
    #[must_use]
    pub fn new(day: Day) -> Self {
        Self { day, writer: BatchWriter::new(day), coder: PageCoder::default() }
    }

    /// Adds the samples of a series that are not deleted. There may be none.
    ///
    /// # Errors
    /// A timestamp is outside the day, repeated or out of order. Replicas could not apply such a page.
    pub fn add(&mut self, sid: u32, samples: &Samples) -> Result<(), Corruption> {
        let Samples { ts, values, records } = samples;
        if ts.len() != values.len() {
            return Err(Corruption::new("number of values of a thawed series"));
        }
        let mut merged = Vec::new();
        let run = if records.is_empty() {
            self.check(ts.iter().copied())?;
            Run::Floats(ts, values)
        } else {
            merged.extend(ts.iter().zip(values).map(|(t, value)| Record::float(Sample { timestamp_ms: *t, value: *value })));
            merged.extend_from_slice(records);
            merged.sort_by_key(|record| record.timestamp_ms);
            self.check(merged.iter().map(|record| record.timestamp_ms))?;
            Run::Records(&merged)
        };
        self.writer.add(&mut self.coder, Identity { fp128: sid.into(), placement: 0 }, &[], run);
        Ok(())
    }

    fn check(&self, mut times: impl Iterator<Item = Timestamp>) -> Result<(), Corruption> {
        let last = times.try_fold(self.day.first_ms() - 1, |before, t| (before < t).then_some(t));
        last.filter(|last| *last <= self.day.last_ms()).map(drop).ok_or(Corruption::new("timestamps of a thawed series"))
    }

    /// Returns the batches that have become full since the last call.
    pub fn take(&mut self) -> Vec<Bytes> {
        self.writer.take_finished()
    }

    /// Returns the remaining batches.
    #[must_use]
    pub fn finish(self) -> Vec<Bytes> {
        self.writer.finish()
    }
}
