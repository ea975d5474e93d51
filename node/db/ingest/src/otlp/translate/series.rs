//! Adds one series to the sink: from the series cache if possible, else with its labels.

use super::{Translator, is_identifying};
use crate::decode::wire::Wire;
use crate::otlp::{Ending, Stop, utf8};
use crate::split::sink::{Added, Observation, Origin};
use model::Timestamp;
use model::labels::METRIC_NAME;
use model::limits::LABELS_BYTES_MAX;
use model::number::DisplayFloat;
use std::borrow::Cow;
use std::fmt::Write;
use tsdb::record::Record;

/// Bytes of a row with one sample and no labels.
const ROW_BYTES: usize = 72;
/// Bytes that the request keeps of a series for the series cache.
const LEARNED_BYTES: usize = 64;

/// What the series of one point have in common.
pub(super) struct Base<'b> {
    /// The hash of everything that their common labels depend on.
    pub(super) hash: u128,
    pub(super) family: usize,
    /// The point and the field number of its attributes; `None` for `target_info`.
    pub(super) point: Option<(Wire<'b>, u32)>,
}

/// One of the series of a point.
#[derive(Clone, Copy)]
pub(super) enum Member {
    Plain,
    Sum,
    Count,
    Bucket(f64),
    Quantile(f64),
}

impl Member {
    /// The suffix of the metric name, and the additional label.
    fn naming(self) -> (&'static str, Option<(&'static str, f64)>) {
        match self {
            Self::Plain => ("", None),
            Self::Sum => ("_sum", None),
            Self::Count => ("_count", None),
            Self::Bucket(bound) => ("_bucket", Some(("le", bound))),
            Self::Quantile(quantile) => ("", Some(("quantile", quantile))),
        }
    }
}

impl<'b> Translator<'_, '_, 'b> {
    /// Notes that a point without a recorded value ends the stored series of each of `kinds`. A kind is a list of examples, of which
    /// the first that relabeling keeps stands for all buckets or quantiles.
    pub(super) fn end(&mut self, base: &Base<'b>, timestamp_ms: Timestamp, kinds: &[&[Member]], is_native: bool) -> Result<(), Stop> {
        if kinds.is_empty() || !(self.how.backlog_from_ms..=*self.how.accepted_ms.end()).contains(&timestamp_ms) {
            return Ok(());
        }
        let mut ending = Ending { timestamp_ms, selectors: Vec::with_capacity(kinds.len()), is_native };
        for examples in kinds {
            for member in *examples {
                self.set_labels(base, *member)?;
                let is_inherited = |value: &[u8]| self.context.has_value(value);
                let (labels, varying) = (self.labels.iter().collect::<Vec<_>>(), member.naming().1.map(|(name, _)| name));
                if let Some(selector) = self.sink.selector(&labels, varying, Origin::Point { is_inherited: &is_inherited }) {
                    ending.selectors.push(selector);
                    break;
                }
            }
            self.spend(self.labels.bytes())?;
        }
        self.spend(ending.bytes())?;
        self.sink.end(ending);
        Ok(())
    }

    /// Adds a sample, with the point's exemplars from the first to the last of `buckets`.
    #[inline]
    pub(super) fn add(&mut self, base: &Base<'b>, member: Member, record: Record, buckets: Option<(usize, usize)>) -> Result<(), Stop> {
        self.spend(ROW_BYTES)?;
        let known = self.sink.find(self.series_hash(base, member));
        if known.is_none() {
            self.build_labels(base, member)?;
        }
        let exemplars = buckets.map_or(&[][..], |(first, last)| self.exemplars.of_buckets(first, last));
        let observation = Observation { record, exemplars, exemplar_labels: &self.exemplars.labels };
        let added = match known {
            None => {
                let is_inherited = |value: &[u8]| self.context.has_value(value);
                let origin = if base.point.is_some() { Origin::Point { is_inherited: &is_inherited } } else { Origin::TargetInfo };
                self.sink.add(self.labels.iter(), &observation, origin)
            }
            Some(known) => {
                if let Some(refusal) = self.sink.add_known(known, &observation) {
                    self.build_labels(base, member)?;
                    self.sink.refuse_known(refusal, self.labels.iter());
                }
                if known.is_dropped() { Added::No } else { Added::Yes }
            }
        };
        let family = &mut self.families[base.family];
        match added {
            Added::Yes if !family.is_described => {
                family.is_described = true;
                self.sink.describe(family.name.as_bytes(), false, family.kind, &help_text(family.help), &family.unit);
            }
            Added::As(name) if name != family.renamed => {
                self.sink.describe(&name, true, family.kind, &help_text(family.help), &family.unit);
                family.renamed = name;
            }
            Added::Yes | Added::As(_) | Added::No => {}
        }
        Ok(())
    }

    #[inline]
    fn series_hash(&self, base: &Base<'_>, member: Member) -> u128 {
        let (tag, number) = match member {
            Member::Plain => return base.hash,
            Member::Sum => (1, 0.0),
            Member::Count => (2, 0.0),
            Member::Bucket(bound) => (3, bound),
            Member::Quantile(quantile) => (4, quantile),
        };
        let mut bytes = [tag; 25];
        bytes[..16].copy_from_slice(&base.hash.to_le_bytes());
        bytes[16..24].copy_from_slice(&f64::to_le_bytes(number));
        self.sink.hash(&bytes)
    }

    #[inline(never)]
    fn build_labels(&mut self, base: &Base<'b>, member: Member) -> Result<(), Stop> {
        self.set_labels(base, member)?;
        self.spend(self.labels.bytes() + LEARNED_BYTES)
    }

    fn set_labels(&mut self, base: &Base<'b>, member: Member) -> Result<(), Stop> {
        if !self.has_base {
            self.build_base(base)?;
            self.has_base = true;
        }
        let (suffix, label) = member.naming();
        self.labels.copy_from(&self.base);
        self.labels.set(METRIC_NAME, &[&self.families[base.family].name, suffix]);
        if let Some((name, number)) = label {
            self.labels.set_with(name, |text| _ = write!(text, "{}", DisplayFloat(number)));
        }
        Ok(())
    }

    fn build_base(&mut self, base: &Base<'b>) -> Result<(), Stop> {
        let (labels, settings, context) = (&mut self.base, self.how.settings, &self.context);
        if let Some((point, field)) = base.point {
            self.attributes.read(point, field)?;
            self.attributes.join_into(labels, settings, |key| key != METRIC_NAME)?;
            for (name, value) in context.promoted.iter() {
                if !labels.has(name) {
                    labels.set(name, &[value]);
                }
            }
            context.scope.iter().for_each(|(name, value)| labels.set(name, &[value]));
        } else {
            let is_wanted = |key: &str| settings.keep_identifying_resource_attributes || !is_identifying(key);
            self.resource_attributes.join_into(labels, settings, is_wanted)?;
        }
        context.identifying.iter().for_each(|(name, value)| labels.set(name, &[value]));
        Ok(())
    }
}

/// The start of a description, which is longer than what metadata keeps.
fn help_text(help: &[u8]) -> Cow<'_, str> {
    utf8(help.get(..LABELS_BYTES_MAX).unwrap_or(help))
}
