//! What deletes mean for the samples of one series.

use crate::record::Record;
use model::Timestamp;

/// Log indexes have fewer bits than this.
const LOG_INDEX_BITS: u32 = 48;

/// A time range that a delete covers, for what was written before `log_index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DeletedSpan {
    pub(super) first_ms: Timestamp,
    pub(super) last_ms: Timestamp,
    pub(super) log_index: u64,
    /// An undone delete hides nothing. A sample that was written after it replaces an earlier one at the same time.
    pub(super) is_undone: bool,
}

impl DeletedSpan {
    fn contains(&self, t: Timestamp) -> bool {
        self.first_ms <= t && t <= self.last_ms
    }
}

/// The deleted spans of one series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deleted(pub(super) Vec<DeletedSpan>);

impl Deleted {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn hiding(&self) -> impl Iterator<Item = &DeletedSpan> {
        self.0.iter().filter(|span| !span.is_undone)
    }

    /// The log index before which everything written at `t` is deleted; 0 if nothing is.
    pub(crate) fn before(&self, t: Timestamp) -> u64 {
        self.hiding().filter(|span| span.contains(t)).map(|span| span.log_index).max().unwrap_or(0)
    }

    /// Returns the log indexes from which to look for the sample at `t`, in the order to try. The last is [`Deleted::before`].
    pub(crate) fn search_order(&self, t: Timestamp) -> impl Iterator<Item = u64> + use<> {
        let hidden_before = self.before(t);
        let undone = self.0.iter().filter(|span| span.is_undone && span.contains(t) && span.log_index > hidden_before);
        let mut indexes: Vec<u64> = undone.map(|span| span.log_index).collect();
        indexes.sort_unstable();
        indexes.into_iter().rev().chain([hidden_before])
    }

    /// Ranks a chunk with this log index. Of two samples at one time, that of the lower rank counts. Without an undone delete, the rank is
    /// the log index.
    pub(crate) fn rank(&self, log_index: u64) -> i64 {
        let undone_before = self.0.iter().filter(|span| span.is_undone && span.log_index <= log_index).count() as i64;
        log_index.cast_signed() - (undone_before << LOG_INDEX_BITS)
    }

    /// Returns the log index of the first delete that covers a sample at `t` in a chunk with this log index, whether or not it is undone.
    pub(crate) fn first_after(&self, t: Timestamp, log_index: u64) -> Option<u64> {
        self.0.iter().filter(|span| span.contains(t) && span.log_index > log_index).map(|span| span.log_index).min()
    }

    /// Whether nothing is deleted of what a chunk with this log index holds from `first_ms` to `last_ms`.
    pub(crate) fn spares(&self, log_index: u64, first_ms: Timestamp, last_ms: Timestamp) -> bool {
        self.hiding().all(|span| span.log_index <= log_index || span.last_ms < first_ms || last_ms < span.first_ms)
    }

    /// Takes the deleted samples out of those from `from` on, which one chunk with this log index held; gives the latest of them.
    pub(crate) fn cut(&self, log_index: u64, from: usize, ts: &mut Vec<Timestamp>, values: &mut Vec<f64>) -> Option<Timestamp> {
        if self.hiding().all(|span| span.log_index <= log_index) {
            return None;
        }
        let (mut kept, mut latest) = (from, None);
        for at in from..ts.len() {
            let t = ts[at];
            if self.before(t) > log_index {
                latest = latest.max(Some(t));
                continue;
            }
            ts[kept] = t;
            values[kept] = values[at];
            kept += 1;
        }
        ts.truncate(kept);
        values.truncate(kept);
        latest
    }

    /// As [`Deleted::cut`], of records.
    pub(crate) fn cut_records(&self, log_index: u64, from: usize, records: &mut Vec<Record>) -> Option<Timestamp> {
        let is_deleted = |record: &Record| self.before(record.timestamp_ms) > log_index;
        let latest = records[from..].iter().filter(|record| is_deleted(record)).map(|record| record.timestamp_ms).max();
        if latest.is_some() {
            let kept: Vec<Record> = records.drain(from..).filter(|record| !is_deleted(record)).collect();
            records.extend(kept);
        }
        latest
    }
}
