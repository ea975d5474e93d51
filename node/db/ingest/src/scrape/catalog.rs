//! The series of a target's latest scrape.

use super::batch::Row;
use super::label_store::{LabelRange, LabelReader, LabelStore, LabelWriter};
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use model::Timestamp;
use model::hash::Identity;
use model::sample::stale_nan;
use tsdb::record::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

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
    /// Whether several series may be stored under the same labels.
    pub(super) has_collisions: bool,
    /// Its memory.
    pub(super) bytes: usize,
}

impl Catalog {
    pub(super) fn new(mut series: Box<[Series]>, mut labels: LabelStore, hash_key: u64) -> Self {
        if labels.is_wasteful(series.iter().map(|series| series.stored.labels.bytes as usize).sum()) {
            let (mut reader, mut writer) = (LabelReader::new(&labels), LabelWriter::default());
            series.iter_mut().for_each(|series| series.stored.labels = writer.push(reader.get(series.stored.labels)));
            labels = writer.finish();
        }
        let mut hashes = Vec::with_capacity(series.len());
        hashes.extend(series.iter().filter(|series| series.fate == Fate::Stored).map(|series| series.stored.fp128[0]));
        hashes.sort_unstable();
        let has_collisions = hashes.windows(2).any(|pair| pair[0] == pair[1]);
        let bytes = size_of_val(&*series) + labels.compressed_bytes();
        Self { series, labels, hash_key, has_collisions, bytes }
    }

    pub(super) fn is_small(&self) -> bool {
        self.series.len() <= SMALL.0 && self.labels.bytes() <= SMALL.1
    }
}

/// How a series occurs in a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Absent,
    Untracked,
    Tracked,
}

/// Returns the series that are present, in `order`. It reuses the memory of `new`, whose series are in that order already.
pub(super) fn merge(previous: &[Series], mut new: Vec<Series>, order: &[u32], presence: &[Presence]) -> Box<[Series]> {
    let mut of_new = presence[previous.len()..].iter();
    new.retain(|_| of_new.next() != Some(&Presence::Absent));
    let mut unplaced = new.len();
    if let Some(filler) = previous.first() {
        new.reserve_exact(order.len() - new.len());
        new.resize(order.len(), *filler);
    }
    // From the end, so that no new series is overwritten before it has moved.
    for (position, number) in order.iter().enumerate().rev() {
        let series = previous.get(*number as usize).copied().unwrap_or_else(|| {
            unplaced -= 1;
            new[unplaced]
        });
        new[position] = Series { is_tracked: presence[*number as usize] == Presence::Tracked, ..series };
    }
    new.into_boxed_slice()
}

/// Removes the rows whose series and timestamp an earlier one has. `reports` count as the last rows.
pub(super) fn remove_repeated(rows: &mut Vec<Row>, reports: &mut Vec<Row>) {
    let hash = |row: &&Row| xxh3_64_with_seed(&row.timestamp_ms.to_le_bytes(), row.series.fp128[0]);
    let mut seen: HashTable<&Row> = HashTable::with_capacity(rows.len() + reports.len());
    let mut are_first = Vec::with_capacity(rows.len() + reports.len());
    for row in rows.iter().chain(reports.iter()) {
        let entry = seen.entry(hash(&row), |other| other.series.fp128 == row.series.fp128 && other.timestamp_ms == row.timestamp_ms, hash);
        are_first.push(matches!(entry, Entry::Vacant(_)));
        entry.or_insert(row);
    }
    drop(seen);
    let mut are_first = are_first.into_iter();
    for list in [rows, reports] {
        list.retain(|_| are_first.next() == Some(true));
    }
}

/// Returns one marker for each stored series that is tracked in `before` and not in `after`.
pub(super) fn stale_markers<'s>(before: &'s [Series], after: &'s [Series], slot_ms: Timestamp) -> impl Iterator<Item = Row> {
    let is_live = |series: &&Series| series.is_tracked && series.fate == Fate::Stored;
    let after = if before.is_empty() { &[] } else { after };
    let capacity = before.iter().filter(is_live).count().max(after.iter().filter(is_live).count());
    let mut seen: HashTable<&'s Stored> = HashTable::with_capacity(capacity);
    let mut is_first = move |stored: &'s Stored| {
        let entry = seen.entry(stored.fp128[0], |other| other.fp128 == stored.fp128, |other| other.fp128[0]);
        let is_vacant = matches!(entry, Entry::Vacant(_));
        entry.or_insert(stored);
        is_vacant
    };
    for series in after.iter().filter(is_live) {
        is_first(&series.stored);
    }
    let ended = before.iter().filter(move |series| is_live(series) && is_first(&series.stored));
    ended.map(move |series| Row::new(series, false, slot_ms, Value::Float(stale_nan())))
}
