//! The records of the audit log from feature level 9 on, with their retention and bounds.
//!
//! Each [`Class`] has its own bound. A full class drops a record of the caller that holds the most of it, so a flood displaces only
//! itself until it is no larger than the other callers. Among that caller's records, the oldest of the largest source goes. A source is
//! one action of one session, web identity or address.

use super::packed::PackedEntry;
use super::{Entry, Filter, PAGE_MAX, RECORDS_MAX};
use auth::audit::{Class, Record};
use auth::{Action, Arn};
use model::Timestamp;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

/// Bytes of JSON that the records of changes may have. The log must fit into one object of a backup.
const CHANGE_BYTES_MAX: u64 = 64 << 20;
/// The memory of a record in the maps and indexes, without its packed text.
const INDEXED_BYTES: u64 = 220;

/// A record in a checkpoint.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    /// The time from which its retention counts.
    from_ms: Timestamp,
    entry: Entry,
}

/// The records, and indexes that are rebuilt when they are read from a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Checkpoint")]
pub(super) struct Records {
    /// The retention setting of each store.
    retentions_ms: BTreeMap<u64, i64>,
    #[serde(serialize_with = "values")]
    stored: BTreeMap<u64, (Timestamp, PackedEntry)>,
    #[serde(skip)]
    memory_bytes: u64,
    #[serde(skip)]
    by_request: BTreeMap<[u8; 16], u64>,
    #[serde(skip)]
    by_age: BTreeSet<(Timestamp, u64)>,
    #[serde(skip)]
    classes: BTreeMap<Class, Callers>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Checkpoint {
    retentions_ms: BTreeMap<u64, i64>,
    #[serde(deserialize_with = "pack")]
    stored: Records,
}

/// Packs each record as it is read, because all of them together would take several times the memory.
fn pack<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Records, D::Error> {
    struct Packer;

    impl<'de> Visitor<'de> for Packer {
        type Value = Records;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list of audit records")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Records, A::Error> {
            let mut records = Records::default();
            while let Some(stored) = list.next_element()? {
                records.insert(stored);
            }
            Ok(records)
        }
    }

    deserializer.deserialize_seq(Packer)
}

/// Some records and their total weight.
#[derive(Clone, Debug, Default, PartialEq)]
struct Share<T> {
    weight: u64,
    parts: T,
}

type Callers = Share<BTreeMap<Option<Arn>, Sources>>;
type Sources = Share<BTreeMap<(String, Action), Numbers>>;
type Numbers = Share<BTreeSet<u64>>;

fn values<S: Serializer>(stored: &BTreeMap<u64, (Timestamp, PackedEntry)>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(stored.iter().map(|(number, (from_ms, packed))| Stored { from_ms: *from_ms, entry: packed.unpack(*number) }))
}

impl From<Checkpoint> for Records {
    fn from(Checkpoint { retentions_ms, stored }: Checkpoint) -> Self {
        Self { retentions_ms, ..stored }
    }
}

impl FromIterator<Entry> for Records {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        let mut records = Self::default();
        entries.into_iter().for_each(|entry| records.insert(Stored { from_ms: entry.record.time, entry }));
        records
    }
}

impl Records {
    /// Adds a record under the next number, or completes the one of its request. Its retention starts no earlier than `earliest_ms`.
    pub(super) fn put(&mut self, store: u64, record: Record, earliest_ms: Timestamp, appended: &mut u64) {
        let number = match self.by_request.get(&record.request_id.0).copied() {
            Some(number) if self.stored.get(&number).is_some_and(|(_, known)| known.is_complete) => return,
            Some(number) => {
                self.remove(number);
                number
            }
            None => {
                *appended += 1;
                *appended
            }
        };
        self.insert(Stored { from_ms: record.time.max(earliest_ms), entry: Entry { number, store, record } });
    }

    /// Notes the retention setting of a store, and returns the longest one. A node that lacks the setting therefore deletes nothing early.
    pub(super) fn set_retention(&mut self, store: u64, retention_ms: i64, is_member: impl Fn(u64) -> bool) -> i64 {
        self.retentions_ms.insert(store, retention_ms);
        self.retentions_ms.retain(|store, _| is_member(*store));
        self.retentions_ms.values().copied().fold(retention_ms, i64::max)
    }

    /// Removes the records whose retention started before `oldest_ms`.
    pub(super) fn expire(&mut self, oldest_ms: Timestamp) {
        while let Some((_, number)) = self.by_age.first().copied().filter(|(from_ms, _)| *from_ms < oldest_ms) {
            self.remove(number);
        }
    }

    /// Removes records until each class is within its bound. Returns how many of them were changes.
    pub(super) fn trim(&mut self) -> u64 {
        for class in [Class::Session, Class::Read, Class::Denial] {
            self.trim_to(class, RECORDS_MAX as u64);
        }
        self.trim_to(Class::Change, CHANGE_BYTES_MAX)
    }

    fn trim_to(&mut self, class: Class, weight_max: u64) -> u64 {
        let mut removed = 0;
        while let Some(number) = self.classes.get(&class).filter(|callers| callers.weight > weight_max).and_then(next_to_drop) {
            self.remove(number);
            removed += 1;
        }
        removed
    }

    pub(super) fn change_bytes(&self) -> u64 {
        self.classes.get(&Class::Change).map_or(0, |callers| callers.weight)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    pub(super) fn read(&self, filter: &Filter) -> Vec<Entry> {
        let range = (filter.after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let candidates = self.stored.range(range).filter(|(_, (_, packed))| packed.may_match(filter));
        let found = candidates.map(|(number, (_, packed))| packed.unpack(*number)).filter(|entry| filter.takes(entry));
        let limit = filter.limit.min(PAGE_MAX);
        if filter.after.is_some() {
            return found.take(limit).collect();
        }
        let mut newest: Vec<Entry> = found.rev().take(limit).collect();
        newest.reverse();
        newest
    }

    fn insert(&mut self, stored: Stored) {
        let (number, record) = (stored.entry.number, &stored.entry.record);
        let weight = weight(record);
        let callers = self.classes.entry(record.class()).or_default();
        callers.weight += weight;
        let sources = callers.parts.entry(record.caller()).or_default();
        sources.weight += weight;
        let numbers = sources.parts.entry(source(record)).or_default();
        numbers.weight += weight;
        numbers.parts.insert(number);
        self.by_request.insert(record.request_id.0, number);
        self.by_age.insert((stored.from_ms, number));
        let packed = PackedEntry::new(stored.entry.store, stored.entry.record);
        self.memory_bytes += INDEXED_BYTES + packed.heap_bytes();
        self.stored.insert(number, (stored.from_ms, packed));
    }

    fn remove(&mut self, number: u64) {
        let Some((from_ms, packed)) = self.stored.remove(&number) else { return };
        self.memory_bytes -= INDEXED_BYTES + packed.heap_bytes();
        let record = packed.unpack(number).record;
        self.by_request.remove(&record.request_id.0);
        self.by_age.remove(&(from_ms, number));
        let weight = weight(&record);
        subtract(&mut self.classes, &record.class(), weight, |callers| {
            subtract(callers, &record.caller(), weight, |sources| {
                subtract(sources, &source(&record), weight, |numbers| {
                    numbers.remove(&number);
                });
            });
        });
    }
}

/// Takes `weight` from the share of `key` and calls `inner` on its parts. Removes a share that is empty then.
fn subtract<K: Ord, T>(shares: &mut BTreeMap<K, Share<T>>, key: &K, weight: u64, inner: impl FnOnce(&mut T)) {
    let Some(share) = shares.get_mut(key) else { return };
    share.weight -= weight;
    inner(&mut share.parts);
    if share.weight == 0 {
        shares.remove(key);
    }
}

fn next_to_drop(callers: &Callers) -> Option<u64> {
    let sources = callers.parts.values().max_by_key(|sources| sources.weight)?;
    let numbers = sources.parts.values().max_by_key(|numbers| (numbers.weight, Reverse(numbers.parts.first().copied())))?;
    numbers.parts.first().copied()
}

/// What a record counts against the bound of its class. It is never 0.
fn weight(record: &Record) -> u64 {
    if record.class() == Class::Change { record.to_line().len() as u64 } else { 1 }
}

fn source(record: &Record) -> (String, Action) {
    let principal = record.who.principal.as_ref().map(|principal| principal.resource.clone());
    let name = principal.or_else(|| record.details.subject.clone()).or_else(|| record.source_ip.map(|address| address.to_string()));
    (name.unwrap_or_default(), record.action)
}

#[cfg(test)]
mod tests;
