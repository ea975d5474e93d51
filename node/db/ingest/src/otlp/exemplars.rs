//! Reads the exemplars of a point.

use super::attributes::{Attributes, LabelSet};
use super::read::{each_message, milliseconds};
use super::{Invalid, Stop, recover};
use crate::decode::wire::Wire;
use crate::split::sink::PointExemplar;
use std::fmt::Write;
use tsdb::rows::push_label;

/// Exemplars of one point that are kept.
const EXEMPLARS_MAX: usize = 512;
/// Characters of all names and values of an exemplar's labels.
const LABEL_CHARS_MAX: usize = 128;

/// The exemplars of one point.
#[derive(Debug, Default)]
pub(super) struct Exemplars<'b> {
    /// Sorted by bucket, then by time.
    list: Vec<PointExemplar>,
    /// `buckets[i]` is the bucket of `list[i]`.
    buckets: Vec<usize>,
    /// The encoded labels that `list` refers to.
    pub(super) labels: Vec<u8>,
    attributes: Attributes<'b>,
    set: LabelSet,
}

impl<'b> Exemplars<'b> {
    #[inline]
    pub(super) fn clear(&mut self) {
        self.list.clear();
        self.buckets.clear();
        self.labels.clear();
    }

    /// Reads field `number` of `point` and sorts the exemplars into the buckets of `bounds`. Returns how many are dropped.
    pub(super) fn read(&mut self, point: Wire<'b>, number: u32, bounds: &[f64]) -> Result<u32, Stop> {
        let mut dropped = 0;
        each_message(point, number, |exemplar| {
            let is_kept = self.list.len() < EXEMPLARS_MAX && recover(self.push(exemplar))?.is_ok();
            dropped += u32::from(!is_kept);
            Ok(())
        })?;
        let bucket = |exemplar: &PointExemplar| bounds.partition_point(|bound| *bound < exemplar.value);
        self.list.sort_unstable_by_key(|exemplar| (bucket(exemplar), exemplar.timestamp_ms, exemplar.labels.start));
        self.buckets.extend(self.list.iter().map(bucket));
        Ok(dropped)
    }

    /// The exemplars from bucket `first` to bucket `last`.
    #[inline]
    pub(super) fn of_buckets(&self, first: usize, last: usize) -> &[PointExemplar] {
        &self.list[self.buckets.partition_point(|bucket| *bucket < first)..self.buckets.partition_point(|bucket| *bucket <= last)]
    }

    /// The memory that the exemplars take in a row.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.labels.len() + size_of_val(self.list.as_slice())
    }

    fn push(&mut self, exemplar: Wire<'b>) -> Result<(), Stop> {
        let (mut wire, mut timestamp_ms, mut value) = (exemplar, 0, None);
        let (mut span, mut trace) = (&[][..], &[][..]);
        while let Some((field, found)) = wire.key()? {
            match field {
                2 => timestamp_ms = milliseconds(wire.fixed64(field, found)?),
                3 => value = Some(f64::from_bits(wire.fixed64(field, found)?)),
                6 => value = Some(wire.fixed64(field, found)?.cast_signed() as f64),
                4 => span = wire.bytes(field, found)?,
                5 => trace = wire.bytes(field, found)?,
                _ => wire.skip(field, found)?,
            }
        }
        let value = value.ok_or(Invalid::NoValue)?;
        let ids = [("trace_id", trace, 16), ("span_id", span, 8)];
        let ids = ids.iter().filter(|(_, id, length)| id.len() == *length && id.iter().any(|byte| *byte != 0));
        let id_chars: usize = ids.clone().map(|(name, id, _)| name.len() + 2 * id.len()).sum();
        self.set.clear();
        if recover(self.attributes.read(exemplar, 7))?.is_ok()
            && self.attributes.iter().map(|(key, value)| key.chars().count() + value.chars().count()).sum::<usize>() + id_chars
                <= LABEL_CHARS_MAX
        {
            self.attributes.iter().filter(|(key, _)| !key.is_empty()).for_each(|(key, value)| self.set.set(key, &[value]));
        }
        for (name, id, _) in ids {
            self.set.set_with(name, |text| id.iter().for_each(|byte| _ = write!(text, "{byte:02x}")));
        }
        let start = self.labels.len();
        self.set.iter().for_each(|(name, value)| push_label(&mut self.labels, name.as_bytes(), value.as_bytes()));
        self.list.push(PointExemplar { timestamp_ms, value, labels: start..self.labels.len() });
        Ok(())
    }
}
