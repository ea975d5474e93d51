//! The metadata of a target's metric families. Usually it is only compared with that of the previous scrape.

use super::sink::Description;
use std::collections::BTreeMap;
use std::sync::Arc;
use tsdb::metadata::{FamilyMetadata as Family, HELP_BYTES_MAX, MetricKind, NAME_BYTES_MAX};
use tsdb::wire::{Reader, put_bytes};
use xxhash_rust::xxh3::xxh3_64;

/// Bytes of descriptions after which those of a body are ignored.
const BYTES_MAX: usize = 1 << 20;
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
}

/// Compressed descriptions. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    compressed: Option<Arc<[u8]>>,
    bytes: usize,
    hash: u64,
}

impl Metadata {
    /// Takes over `described`, and returns whether that changed anything.
    pub(super) fn update(&mut self, Described(described): &Described) -> bool {
        let hash = xxh3_64(described);
        let is_changed = hash != self.hash;
        if is_changed {
            *self = Self { compressed: Some(lz4_flex::compress(described).into()), bytes: described.len(), hash };
        }
        is_changed
    }

    /// The size before compression.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn compressed_bytes(&self) -> usize {
        self.compressed.as_deref().map_or(0, <[u8]>::len)
    }

    /// Visits the families in the order of their names.
    pub(crate) fn each(&self, visit: impl FnMut(&Family<'_>)) {
        let Some(compressed) = &self.compressed else { return };
        let described = lz4_flex::decompress(compressed, self.bytes).expect("this process compressed the metadata");
        let (mut reader, mut families) = (Reader::new(&described), BTreeMap::new());
        while let (Ok(tag), Ok(family), Ok(text)) = (reader.u8(), reader.text(), reader.text()) {
            let known = families.entry(family).or_insert(Family { family, kind: MetricKind::Unknown, help: "", unit: "" });
            match tag {
                HELP => known.help = text,
                UNIT => known.unit = text,
                kind => known.kind = MetricKind::from_number(kind.into()),
            }
        }
        families.values().for_each(visit);
    }
}
