//! The metadata of a target's metric families. Usually it is only compared with that of the previous scrape.

use super::sink::Description;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use tsdb::metadata::{FamilyMetadata as Family, HELP_BYTES_MAX, MetricKind, NAME_BYTES_MAX};
use tsdb::wire::{Reader, put_bytes};
use xxhash_rust::xxh3::xxh3_64;

/// Bytes of descriptions after which those of a body are ignored.
const BYTES_MAX: usize = 1 << 20;
/// Families after which the others of a body are ignored.
const FAMILIES_MAX: usize = 10_000;
/// The tags of descriptions. A lower one is the number of a [`MetricKind`].
const HELP: u8 = 0xfe;
const UNIT: u8 = 0xff;

/// The metadata of a metric family in the latest scrape.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FamilyMetadata {
    /// The name of the family.
    pub metric: String,
    /// Its type, as the HTTP API spells it.
    #[serde(rename = "type")]
    pub metric_type: String,
    /// Its help text.
    pub help: String,
    /// Its unit.
    pub unit: String,
}

impl From<&Family<'_>> for FamilyMetadata {
    fn from(Family { family, kind, help, unit }: &Family<'_>) -> Self {
        Self { metric: (*family).to_owned(), metric_type: kind.name().to_owned(), help: (*help).to_owned(), unit: (*unit).to_owned() }
    }
}

/// The descriptions of one body in its order, each as a tag, the family and a text.
#[derive(Debug, Default)]
pub(super) struct Described(Vec<u8>);

impl Described {
    #[inline]
    pub(super) fn push(&mut self, family: &str, description: Description<'_>) {
        let (tag, text) = match description {
            Description::Kind(kind) => (kind as u8, ""),
            Description::Help(help) => (HELP, help),
            Description::Unit(unit) => (UNIT, unit),
        };
        if self.0.len() < BYTES_MAX && family.len() <= NAME_BYTES_MAX {
            self.0.push(tag);
            put_bytes(&mut self.0, family.as_bytes());
            put_bytes(&mut self.0, &text.as_bytes()[..text.floor_char_boundary(HELP_BYTES_MAX)]);
        }
    }

    /// The families in the order of their names.
    fn families(&self) -> Arc<[FamilyMetadata]> {
        let (mut reader, mut families) = (Reader::new(&self.0), BTreeMap::new());
        while let (Ok(tag), Ok(family), Ok(text), true) = (reader.u8(), reader.text(), reader.text(), families.len() <= FAMILIES_MAX) {
            let known = families.entry(family).or_insert(Family { family, kind: MetricKind::Unknown, help: "", unit: "" });
            match tag {
                HELP => known.help = text,
                UNIT => known.unit = text,
                kind => known.kind = MetricKind::from_number(kind.into()),
            }
        }
        families.values().take(FAMILIES_MAX).map(FamilyMetadata::from).collect()
    }
}

/// The metadata of a job's targets by the hash of its descriptions. Targets that run the same program share one copy.
#[derive(Debug, Default)]
pub(super) struct SharedMetadata(Mutex<HashMap<u64, Weak<[FamilyMetadata]>>>);

impl SharedMetadata {
    fn get_or_add(&self, hash: u64, described: &Described) -> Arc<[FamilyMetadata]> {
        if let Some(families) = self.0.lock().get(&hash).and_then(Weak::upgrade) {
            return families;
        }
        let families = described.families();
        let mut shared = self.0.lock();
        // The map grows only for metadata that is in use.
        if shared.len() == shared.capacity() {
            shared.retain(|_, families| families.strong_count() > 0);
        }
        shared.insert(hash, Arc::downgrade(&families));
        families
    }
}

/// The metadata of one body. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    pub(super) families: Arc<[FamilyMetadata]>,
    /// The size of its descriptions.
    pub(super) bytes: usize,
    hash: u64,
}

impl Metadata {
    /// Takes over `described`, and returns whether that changed anything.
    pub(super) fn update(&mut self, described: &Described, shared: &SharedMetadata) -> bool {
        let hash = xxh3_64(&described.0);
        let is_changed = hash != self.hash;
        if is_changed {
            *self = Self { families: shared.get_or_add(hash, described), bytes: described.0.len(), hash };
        }
        is_changed
    }

    /// The families in the form that shards store.
    pub(crate) fn stored(&self) -> impl Iterator<Item = Family<'_>> {
        self.families.iter().filter_map(|FamilyMetadata { metric, metric_type, help, unit }| {
            let kind = MetricKind::ALL.into_iter().find(|kind| kind.name() == metric_type)?;
            Family { family: metric, kind, help, unit }.bounded()
        })
    }
}
