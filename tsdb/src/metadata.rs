//! What senders say about metric families: type, help and unit; the last written counts.
//!
//! ```text
//! metadata: kind u8 | family | help | unit        (texts behind their length)
//! ```

use crate::error::Corruption;
use crate::store::Day;
use crate::wire::{Reader, put_bytes, put_zigzag};
use model::Timestamp;
use std::collections::BTreeMap;

/// Families that one shard keeps; others are passed over.
pub const FAMILIES_MAX: usize = 50_000;
/// Bytes of a help text that are kept.
pub const HELP_BYTES_MAX: usize = 4096;
/// The memory of a family without its texts.
const FAMILY_BYTES: u64 = 128;
/// Bytes of a family's name and of a unit.
pub const NAME_BYTES_MAX: usize = 1024;

/// Type of a metric family, by its number in both versions of remote write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum MetricKind {
    /// Not told.
    #[default]
    Unknown = 0,
    /// Only grows, but for resets.
    Counter = 1,
    /// Goes up and down.
    Gauge = 2,
    /// Counts of buckets.
    Histogram = 3,
    /// Counts of buckets that may go down.
    GaugeHistogram = 4,
    /// Quantiles.
    Summary = 5,
    /// Labels alone.
    Info = 6,
    /// States.
    StateSet = 7,
}

impl MetricKind {
    /// Every kind, by number.
    pub const ALL: [Self; 8] =
        [Self::Unknown, Self::Counter, Self::Gauge, Self::Histogram, Self::GaugeHistogram, Self::Summary, Self::Info, Self::StateSet];

    /// The kind of this number; unknown for a number that has none.
    #[must_use]
    pub fn from_number(number: u64) -> Self {
        usize::try_from(number).ok().and_then(|n| Self::ALL.get(n).copied()).unwrap_or_default()
    }

    /// Prometheus's word for it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::GaugeHistogram => "gaugehistogram",
            Self::Summary => "summary",
            Self::Info => "info",
            Self::StateSet => "stateset",
        }
    }
}

/// What a sender says about one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FamilyMetadata<'a> {
    /// Its name.
    pub family: &'a str,
    /// Its type.
    pub kind: MetricKind,
    /// What it is.
    pub help: &'a str,
    /// Its unit.
    pub unit: &'a str,
}

impl<'a> FamilyMetadata<'a> {
    /// What is kept of it: texts cut to their bounds; `None` without a name, or with one that is too long.
    #[must_use]
    pub fn bounded(self) -> Option<Self> {
        let Self { family, kind, help, unit } = self;
        let is_name = !family.is_empty() && family.len() <= NAME_BYTES_MAX;
        is_name.then(|| Self { family, kind, help: cut(help, HELP_BYTES_MAX), unit: cut(unit, NAME_BYTES_MAX) })
    }

    /// Appends the encoded form.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.push(self.kind as u8);
        for text in [self.family, self.help, self.unit] {
            put_bytes(out, text.as_bytes());
        }
    }

    /// Takes the encoded form off the front of `r`.
    ///
    /// # Errors
    /// The bytes are cut off, or of an unknown kind.
    pub fn read(r: &mut Reader<'a>) -> Result<Self, Corruption> {
        let kind = *MetricKind::ALL.get(usize::from(r.u8()?)).ok_or(Corruption::new("kind of a metric"))?;
        Ok(Self { kind, family: r.text()?, help: r.text()?, unit: r.text()? })
    }
}

fn cut(text: &str, max: usize) -> &str {
    text.get(..text.floor_char_boundary(max)).unwrap_or_default()
}

/// What a shard knows about one family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    /// Type.
    pub kind: MetricKind,
    /// Help.
    pub help: Box<str>,
    /// Unit.
    pub unit: Box<str>,
    /// Entry time of the last change or renewal: of two shards that know the family, the later counts.
    pub since_ms: Timestamp,
}

/// The families of a shard, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Families {
    by_name: BTreeMap<Box<str>, Known>,
    bytes: u64,
    /// When version 7 of the write rules began. Families were not renewed before, so all count as sent then.
    pub(crate) aging_since_ms: Option<Timestamp>,
}

fn bytes_of(family: &str, help: &str, unit: &str) -> u64 {
    (family.len() + help.len() + unit.len()) as u64 + FAMILY_BYTES
}

impl Families {
    /// Whether writing `metadata` at `time_ms` would change nothing.
    pub(crate) fn has(&self, metadata: &FamilyMetadata<'_>, time_ms: Timestamp) -> bool {
        let FamilyMetadata { family, kind, help, unit } = metadata;
        let is_same = |known: &Known| known.kind == *kind && *known.help == **help && *known.unit == **unit;
        let is_fresh = |known: &Known| self.aging_since_ms.is_none() || Day::of(known.since_ms) >= Day::of(time_ms);
        self.by_name.get(*family).is_some_and(|known| is_same(known) && is_fresh(known))
    }

    /// Drops the families that were last sent before `before_ms`, the start of a day.
    pub(crate) fn expire(&mut self, before_ms: Timestamp) {
        if self.aging_since_ms.is_some_and(|since_ms| since_ms < before_ms) {
            self.by_name.retain(|_, known| known.since_ms >= before_ms);
            self.bytes = self.iter().map(|(family, known)| bytes_of(family, &known.help, &known.unit)).sum();
        }
    }

    /// Takes over what was written at `time_ms`; tells whether the family is kept.
    pub(crate) fn put(&mut self, metadata: &FamilyMetadata<'_>, time_ms: Timestamp) -> bool {
        let FamilyMetadata { family, kind, help, unit } = *metadata;
        if self.by_name.len() >= FAMILIES_MAX && !self.by_name.contains_key(family) {
            return false;
        }
        let replaced = self.by_name.insert(family.into(), Known { kind, help: help.into(), unit: unit.into(), since_ms: time_ms });
        self.bytes += bytes_of(family, help, unit);
        self.bytes -= replaced.map_or(0, |known| bytes_of(family, &known.help, &known.unit));
        true
    }

    /// Estimates the memory of all families.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Keeps of `metadata` what would change or renew a family at `time_ms`, and fits into `bytes_max`. Returns how many do not fit.
    pub(crate) fn retain_admitted(&self, metadata: &mut Vec<FamilyMetadata<'_>>, time_ms: Timestamp, bytes_max: u64) -> usize {
        metadata.retain(|family| !self.has(family, time_ms));
        let changed = metadata.len();
        let mut free_bytes = bytes_max.saturating_sub(self.bytes);
        metadata.retain(|new| {
            let known_bytes = self.get(new.family).map_or(0, |known| bytes_of(new.family, &known.help, &known.unit));
            let added_bytes = bytes_of(new.family, new.help, new.unit).saturating_sub(known_bytes);
            free_bytes.checked_sub(added_bytes).map(|left| free_bytes = left).is_some()
        });
        changed - metadata.len()
    }

    /// Dates changes from after `now_ms` back to it, so that later changes on other shards count as newer.
    pub(crate) fn step_back(&mut self, now_ms: Timestamp) {
        self.by_name.values_mut().for_each(|known| known.since_ms = known.since_ms.min(now_ms));
        self.aging_since_ms = self.aging_since_ms.min(Some(now_ms));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Known)> {
        self.by_name.iter().map(|(family, known)| (&**family, known))
    }

    pub(crate) fn get(&self, family: &str) -> Option<&Known> {
        self.by_name.get(family)
    }

    /// Each family as a record of its own.
    pub(crate) fn write(&self, mut record: impl FnMut(&[u8])) {
        let mut out = Vec::new();
        for (family, Known { kind, help, unit, since_ms }) in &self.by_name {
            out.clear();
            put_zigzag(&mut out, *since_ms);
            FamilyMetadata { family, kind: *kind, help, unit }.write(&mut out);
            record(&out);
        }
    }

    /// Reads one record that [`Families::write`] gave.
    pub(crate) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let since_ms = r.zigzag()?;
        self.put(&FamilyMetadata::read(r)?, since_ms);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_written_counts_and_texts_are_bounded() {
        let long = "ä".repeat(HELP_BYTES_MAX);
        let first = FamilyMetadata { family: "up", kind: MetricKind::Gauge, help: &long, unit: "" }.bounded().unwrap();
        assert_eq!(first.help.len(), HELP_BYTES_MAX);
        assert!(FamilyMetadata { family: "", ..first }.bounded().is_none());
        assert!(FamilyMetadata { family: &long, ..first }.bounded().is_none());

        let mut families = Families::default();
        assert!(!families.has(&first, 5) && families.put(&first, 5) && families.has(&first, 5));
        let second = FamilyMetadata { help: "whether it answers", ..first };
        assert!(!families.has(&second, 6) && families.put(&second, 6) && families.has(&second, 6) && !families.has(&first, 6));

        let mut bytes = Vec::new();
        families.write(|record| bytes.extend_from_slice(record));
        let (mut again, mut reader) = (Families::default(), Reader::new(&bytes));
        again.read(&mut reader).unwrap();
        assert_eq!((again.get("up").map(|known| known.since_ms), &again), (Some(6), &families));
        for cut in 0..bytes.len() {
            assert!(Families::default().read(&mut Reader::new(&bytes[..cut])).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn c16_the_leader_admits_metadata_while_it_fits_and_changes_that_need_no_memory() {
        let help = "h".repeat(1000);
        let names: Vec<String> = (0..100).map(|number| number.to_string()).collect();
        let mut offered = names.iter().map(|family| FamilyMetadata { family, kind: MetricKind::Gauge, help: &help, unit: "" }).collect();
        let mut families = Families::default();
        assert_eq!(families.retain_admitted(&mut offered, 1, 12_000), 90);
        assert!(offered.iter().all(|family| families.put(family, 1)));
        let retyped = FamilyMetadata { kind: MetricKind::Counter, ..offered[0] };
        let mut offered = vec![offered[1], retyped, FamilyMetadata { family: "new", ..retyped }];
        assert_eq!((families.retain_admitted(&mut offered, 1, 0), offered), (1, vec![retyped]));
        let before = families.bytes();
        families.put(&FamilyMetadata { help: "", ..retyped }, 2);
        assert_eq!(before - families.bytes(), 1000);
    }

    #[test]
    fn a_full_shard_keeps_what_it_has() {
        let mut families = Families::default();
        for n in 0..FAMILIES_MAX {
            assert!(families.put(&FamilyMetadata { family: &n.to_string(), kind: MetricKind::Gauge, help: "", unit: "" }, 1));
        }
        let new = FamilyMetadata { family: "new", kind: MetricKind::Gauge, help: "", unit: "" };
        assert!(!families.put(&new, 2) && !families.has(&new, 2));
        assert!(families.put(&FamilyMetadata { family: "7", ..new }, 2), "a known family is still updated");
    }
}
