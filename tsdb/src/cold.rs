//! Days whose samples are in an object store. The shard keeps a reference to the object, the day's index and the records of its series.
//!
//! This crate never talks to the store. The leader moves a day with the entries of [`crate::entry`], and readers bring a [`ColdSource`].
//! `docs/internals/cold.md` describes the protocol.

mod thaw;

pub use thaw::ThawBuilder;

use crate::chunk::Samples;
use crate::shard::DayVersion;
use crate::state::{Tombstone, Tombstones};
use crate::store::{Day, StoredPage};
use model::time::format_time;
use model::{Labels, Timestamp};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

/// The length of the garbage list from which a shard begins no upload. Expiry and thawing can still add one stem for each cold day.
pub const GARBAGE_MAX: usize = 8192;
/// The length of the longest stem.
pub const STEM_BYTES_MAX: usize = 1024;

/// The object that holds one day of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdObject {
    /// The day of all its samples.
    pub day: Day,
    /// The common prefix of its files, relative to the root of the store.
    pub stem: String,
    /// The hash of its stored directory.
    pub hash: [u8; 32],
    /// The bytes of all its files.
    pub bytes: u64,
    /// The number of its samples.
    pub samples: u64,
    /// The number of the data key that encrypts it, or 0.
    pub key: u32,
}

/// A day whose samples must be read from its object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdDay {
    /// The object.
    pub object: ColdObject,
    /// The object has all changes up to this entry. Later deletes hide samples of it.
    pub log_index: u64,
    /// While the day thaws, the position of the next entry of pages. A delete sets it back to 0.
    pub thawed: Option<u64>,
}

/// An object that a leader is writing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// The day.
    pub day: Day,
    /// The version that the object will hold.
    pub version: DayVersion,
    /// The stem, which was never used before.
    pub stem: String,
}

/// An object that no replica will refer to again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Garbage {
    /// Its stem.
    pub stem: String,
    /// The entry time at which it became garbage.
    pub since_ms: Timestamp,
}

/// Days that are past retention and hidden from queries. They return if the retention is raised before they are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The end of the last of these days.
    pub before_ms: Timestamp,
    /// The entry time since which they are hidden.
    pub since_ms: Timestamp,
}

/// What a shard has in the object store. It is equal on all replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColdState {
    /// The cold days.
    pub days: BTreeMap<Day, Arc<ColdDay>>,
    /// The upload that has begun.
    pub upload: Option<Upload>,
    /// The objects to remove, oldest first. See [`GARBAGE_MAX`].
    pub garbage: Vec<Garbage>,
    /// The hidden days, oldest first. Each item adds at least one day.
    pub expired: Vec<Expired>,
}

impl ColdState {
    /// The time before which queries see nothing.
    #[must_use]
    pub fn expired_before_ms(&self) -> Timestamp {
        self.expired.last().map_or(Timestamp::MIN, |expired| expired.before_ms)
    }

    /// Whether a day is hidden from queries.
    #[must_use]
    pub fn is_expired(&self, day: Day) -> bool {
        day.first_ms() < self.expired_before_ms()
    }

    /// The cold days that are not hidden, oldest first.
    pub fn retained(&self) -> impl DoubleEndedIterator<Item = &Arc<ColdDay>> {
        self.days.values().filter(|cold| !self.is_expired(cold.object.day))
    }

    /// The cold days that overlap `first_ms..=last_ms`, oldest first.
    pub fn days_in(&self, first_ms: Timestamp, last_ms: Timestamp) -> impl Iterator<Item = &Arc<ColdDay>> {
        let first = Day::of(first_ms.max(0)).filter(|_| first_ms <= last_ms);
        let later = first.into_iter().flat_map(|first| self.days.range(first..));
        later.take_while(move |(day, _)| day.first_ms() <= last_ms).map(|(_, cold)| cold)
    }
}

/// A cold day whose version is newer than its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutdatedDay {
    /// The day.
    pub day: Day,
    /// The version that its object can get.
    pub version: DayVersion,
    /// Whether a delete may match a series of the day. The object must then be replaced. Otherwise [`crate::entry::cold_advance`] is enough.
    pub may_match: bool,
    /// Whether a delete has waited long enough, the shard has many deletes, or [`crate::Shard::clean_tombstones`] was called since.
    pub is_due: bool,
}

/// The deletes that turn the samples of an object into those of one version of its day.
#[derive(Clone, Debug)]
pub struct ColdDeletes {
    /// The version of the day that results.
    pub version: DayVersion,
    pub(crate) log_index: u64,
    pub(crate) tombstones: Tombstones,
}

impl ColdDeletes {
    /// Whether the object has no deleted samples.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tombstones.is_empty()
    }

    /// Leaves out the deletes that can still be undone. A thaw and a new object keep their samples, and the shard goes on hiding them.
    #[must_use]
    pub fn without_pending(self) -> Self {
        Self { tombstones: self.tombstones.only(Tombstone::is_final), ..self }
    }

    /// Removes the deleted samples of a series that was read from the object.
    pub fn remove_deleted(&self, labels: &Labels, samples: &mut Samples) {
        let deleted = self.tombstones.of(labels);
        deleted.cut(self.log_index, 0, &mut samples.ts, &mut samples.values);
        deleted.cut_records(self.log_index, 0, &mut samples.records);
    }
}

/// A [`ColdSource`] does not have all pages that were asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("pages of a cold day are not available")]
pub struct ColdMiss;

/// Pages of cold days that can be read without the network.
pub trait ColdSource: Send + Sync + Debug {
    /// Visits all pages that the object of `day` has of `sids`. The pages of a series come in the same order in every call. A series
    /// that the object does not have is no error.
    ///
    /// The caller ignores other series, and the fields `log_index`, `column`, `group` and `is_final`.
    ///
    /// # Errors
    /// Some of these pages are not available, or the source has another object of the day.
    fn pages(&self, day: &ColdDay, sids: &RoaringBitmap, visit: &mut dyn FnMut(StoredPage<'_>)) -> Result<(), ColdMiss>;
}

/// Hashes the samples of a series. The wrapping sum over all series of a day is its [`crate::Shard::day_digest`].
#[must_use]
pub fn digest_of(labels: &Labels, samples: &Samples) -> u64 {
    let Samples { ts, values, records } = samples;
    let series = crate::SelectedSeries { sid: 0, labels, timestamps: ts, values, start_timestamps: &[], histograms: records, places: &[] };
    crate::stats::series_digest(&series)
}

/// Lists days as dates, for a message.
pub(crate) fn format_days(days: &[Day]) -> String {
    const NAMED_MAX: usize = 8;
    let date = |day: &Day| format_time(day.first_ms()).split('T').next().unwrap_or_default().to_owned();
    match days {
        [first, .., last] if days.len() > NAMED_MAX => format!("{} days from {} to {}", days.len(), date(first), date(last)),
        _ => days.iter().map(date).collect::<Vec<_>>().join(", "),
    }
}
