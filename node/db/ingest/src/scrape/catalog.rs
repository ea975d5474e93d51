//! The series of a target's latest scrape.

use super::batch::Row;
use super::label_store::{LabelRange, LabelReader, LabelStore, LabelWriter};
use hashbrown::HashTable;
use model::Timestamp;
use model::hash::Identity;
use model::sample::stale_nan;
use tsdb::record::Value;

/// A catalog with at most these series and bytes of labels is rebuilt in about a millisecond.
const SMALL: (usize, usize) = (8192, 1 << 20);

/// What becomes of the samples of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// They are written.
    Stored,
    /// The workspace does not admit the labels.
    Refused,
    /// The workspace's rules drop them.
    Discarded,
    /// The job's rules drop them.
    Dropped,
}

/// A series after both kinds of relabeling. It is empty if rules drop the series.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stored {
    /// In halves, because a `u128` would align the struct to 16 bytes.
    pub(super) fp128: [u64; 2],
    pub(crate) placement: u64,
    pub(crate) labels: LabelRange,
}

impl Stored {
    pub(super) fn new(identity: Identity, labels: LabelRange) -> Self {
        Self { fp128: [(identity.fp128 >> 64) as u64, identity.fp128 as u64], placement: identity.placement, labels }
    }

    pub(crate) fn fp128(&self) -> u128 {
        u128::from(self.fp128[0]) << 64 | u128::from(self.fp128[1])
    }
}

/// A series as the target exposes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Series {
    /// See [`super::sink::Sink`].
    pub(super) key: u64,
    pub(super) stored: Stored,
    pub(super) text_bytes: u32,
    pub(super) fate: Fate,
    /// Whether it gets a stale marker when it ends.
    pub(super) is_tracked: bool,
    pub(super) is_report: bool,
}

const _: () = assert!(size_of::<Series>() == 48);

/// The series of one scrape in the order of its body, followed by the report series. It is replaced, never changed.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub(super) series: Box<[Series]>,
    pub(super) labels: LabelStore,
    /// The workspace's key of the hashes in `series`.
    pub(super) hash_key: u64,
    /// Whether several series are stored under the same labels.
    pub(super) has_collisions: bool,
}

impl Catalog {
    pub(super) fn new(mut series: Box<[Series]>, mut labels: LabelStore, hash_key: u64) -> Self {
        if labels.is_wasteful(series.iter().map(|series| series.stored.labels.bytes as usize).sum()) {
            let (mut reader, mut writer) = (LabelReader::new(&labels), LabelWriter::default());
            series.iter_mut().for_each(|series| series.stored.labels = writer.push(reader.get(series.stored.labels)));
            labels = writer.finish();
        }
        let mut seen = Seen::default();
        let has_collisions = series.iter().any(|series| series.fate == Fate::Stored && !seen.insert(&series.stored, 0));
        Self { series, labels, hash_key, has_collisions }
    }

    pub(super) fn is_small(&self) -> bool {
        self.series.len() <= SMALL.0 && self.labels.bytes() <= SMALL.1
    }
}

/// A set of pairs of a stored series and a timestamp.
#[derive(Default)]
pub(super) struct Seen(HashTable<([u64; 2], Timestamp)>);

impl Seen {
    /// Returns whether the pair is new.
    pub(super) fn insert(&mut self, series: &Stored, timestamp_ms: Timestamp) -> bool {
        let hash = |(fp128, ms): &([u64; 2], Timestamp)| xxhash_rust::xxh3::xxh3_64_with_seed(&ms.to_le_bytes(), fp128[0]);
        let pair = (series.fp128, timestamp_ms);
        let is_new = self.0.find(hash(&pair), |other| *other == pair).is_none();
        if is_new {
            self.0.insert_unique(hash(&pair), pair, hash);
        }
        is_new
    }
}

/// One marker for each stored series that is tracked in `before` and not in `after`.
pub(super) fn stale_markers(before: &[Series], after: &[Series], slot_ms: Timestamp) -> Vec<Row> {
    let is_live = |series: &&Series| series.is_tracked && series.fate == Fate::Stored;
    let mut seen = Seen::default();
    for series in after.iter().filter(is_live) {
        seen.insert(&series.stored, 0);
    }
    let ended = before.iter().filter(is_live).filter(|series| seen.insert(&series.stored, 0));
    ended.map(|series| Row::new(series, false, slot_ms, Value::Float(stale_nan()))).collect()
}
