//! The metadata of a target's metric families. Usually it is only compared with that of the previous scrape.

use super::sink::{Description, MetadataLine};
use parking_lot::Mutex;
use scrape_config::result::FamilyMetadata;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use tsdb::metadata::{FamilyMetadata as Family, HELP_BYTES_MAX, MetricKind, NAME_BYTES_MAX};
use tsdb::wire::{Reader, put_bytes};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Bytes of descriptions after which those of a body are ignored.
const BYTES_MAX: usize = 1 << 20;
/// Families after which the others of a body are ignored.
const FAMILIES_MAX: usize = 10_000;
/// The tags of descriptions. A lower one is the number of a [`MetricKind`].
const HELP: u8 = 0xfe;
const UNIT: u8 = 0xff;

fn to_owned(Family { family, kind, help, unit }: &Family<'_>) -> FamilyMetadata {
    FamilyMetadata { metric: (*family).to_owned(), metric_type: kind.name().to_owned(), help: (*help).to_owned(), unit: (*unit).to_owned() }
}

/// The descriptions of one body in its order.
#[derive(Debug, Default)]
pub(super) struct Described {
    /// Each as a tag, the family and a text.
    encoded: Vec<u8>,
    lines: Vec<MetadataLine>,
    /// Whether they are those of the previous body, and therefore left out.
    pub(super) is_repeated: bool,
}

impl Described {
    #[inline]
    pub(super) fn push(&mut self, family: &str, description: Description<'_>) {
        let (tag, text) = match description {
            Description::Kind(kind) => (kind as u8, ""),
            Description::Help(help) => (HELP, help),
            Description::Unit(unit) => (UNIT, unit),
        };
        if self.encoded.len() < BYTES_MAX && family.len() <= NAME_BYTES_MAX {
            self.encoded.push(tag);
            put_bytes(&mut self.encoded, family.as_bytes());
            put_bytes(&mut self.encoded, &text.as_bytes()[..text.floor_char_boundary(HELP_BYTES_MAX)]);
        }
    }

    pub(super) fn push_line(&mut self, line: MetadataLine) {
        if self.lines.len() < 3 * FAMILIES_MAX {
            self.lines.push(line);
        }
    }

    fn hash(&self) -> u64 {
        self.lines.iter().fold(xxh3_64(&self.encoded), |hash, line| xxh3_64_with_seed(&line.hash.to_le_bytes(), hash))
    }

    /// The families in the order of their names.
    fn families(&self) -> Arc<[FamilyMetadata]> {
        let (mut reader, mut families) = (Reader::new(&self.encoded), BTreeMap::new());
        while let (Ok(tag), Ok(family), Ok(text), true) = (reader.u8(), reader.text(), reader.text(), families.len() <= FAMILIES_MAX) {
            let known = families.entry(family).or_insert(Family { family, kind: MetricKind::Unknown, help: "", unit: "" });
            match tag {
                HELP => known.help = text,
                UNIT => known.unit = text,
                kind => known.kind = MetricKind::from_number(kind.into()),
            }
        }
        families.values().take(FAMILIES_MAX).map(to_owned).collect()
    }
}

/// What is kept of [`Described`].
#[derive(Debug, Default)]
pub(super) struct Known {
    pub(super) families: Arc<[FamilyMetadata]>,
    pub(super) lines: Box<[MetadataLine]>,
}

/// The metadata of a job's targets by the hash of its descriptions. Targets that run the same program share one copy.
#[derive(Debug, Default)]
pub(super) struct SharedMetadata(Mutex<HashMap<u64, Weak<Known>>>);

impl SharedMetadata {
    fn get_or_add(&self, hash: u64, described: &Described) -> Arc<Known> {
        if let Some(known) = self.0.lock().get(&hash).and_then(Weak::upgrade) {
            return known;
        }
        let known = Arc::new(Known { families: described.families(), lines: described.lines.as_slice().into() });
        let mut shared = self.0.lock();
        // The map grows only for metadata that is in use.
        if shared.len() == shared.capacity() {
            shared.retain(|_, known| known.strong_count() > 0);
        }
        shared.insert(hash, Arc::downgrade(&known));
        known
    }
}

/// The metadata of one body. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    pub(super) known: Arc<Known>,
    /// The size of its descriptions.
    pub(super) bytes: usize,
    hash: u64,
}

impl Metadata {
    /// The metadata of a decoded batch. `bytes` is its encoded size.
    pub(super) fn of_families(families: Vec<FamilyMetadata>, bytes: usize) -> Self {
        Self { known: Arc::new(Known { families: families.into(), lines: Box::default() }), bytes, hash: 0 }
    }

    /// Takes over `described`, and returns whether that changed anything.
    pub(super) fn update(&mut self, described: &Described, shared: &SharedMetadata) -> bool {
        let hash = if described.is_repeated { self.hash } else { described.hash() };
        let is_changed = hash != self.hash;
        if is_changed {
            *self = Self { known: shared.get_or_add(hash, described), bytes: described.encoded.len(), hash };
        }
        is_changed
    }

    /// The families in the form that shards store.
    pub(crate) fn stored(&self) -> impl Iterator<Item = Family<'_>> {
        self.known.families.iter().filter_map(|FamilyMetadata { metric, metric_type, help, unit }| {
            let kind = MetricKind::ALL.into_iter().find(|kind| kind.name() == metric_type)?;
            Family { family: metric, kind, help, unit }.bounded()
        })
    }
}
