//! Validates exemplars and adds them to the parts of a request.

use super::Splitting;
use super::parts::Adding;
use crate::admit::is_label_text;
use crate::decode::{DecodeError, LabelBytes, SeriesBody};
use model::Sample;
use tsdb::record::Exemplar;
use tsdb::rows::push_label;

/// Bytes of an exemplar's labels beyond which they have more runes than Prometheus takes.
const EXEMPLAR_BYTES_MAX: usize = 2048;

impl<'b> Splitting<'_, 'b> {
    /// Adds the exemplars of a series to the part that got its last sample. If there is none, each goes where a sample with its timestamp
    /// would go, and the shard attaches it to the series that an earlier row or request created.
    ///
    /// An exemplar that cannot be stored never fails the request; it stays counted in [`super::SplitRequest::exemplars_dropped`].
    pub(super) fn exemplars(&mut self, samples: &Adding<'_>, body: &SeriesBody<'b>) -> Result<(), DecodeError> {
        let Self { parts, request, rules, symbols, exemplar_labels, exemplar_region: region, .. } = self;
        let mut alone = Adding { series: samples.series, current: None, refused: None };
        body.each_exemplar(symbols, exemplar_labels, |exemplar, labels| {
            let Some(exemplar) = exemplar.ok().filter(|_| encode_labels(labels, region)) else { return };
            let (timestamp_ms, value) = (exemplar.timestamp_ms, exemplar.value);
            let part = samples.current.map(|(_, part)| part);
            if let Some(part) = part.or_else(|| parts.place(&mut alone, Sample { timestamp_ms, value }, rules.admit).ok()) {
                if parts.rows(part).bytes() > rules.bytes_max {
                    // The caller fails the request.
                    return;
                }
                parts.rows(part).exemplar(&Exemplar { timestamp_ms, value, labels: region });
                request.exemplars_dropped -= 1;
            }
        })
    }
}

/// Writes the labels of an exemplar into `region`, sorted and without empty values. Returns false if no shard would accept them.
pub(crate) fn encode_labels(labels: &mut Vec<LabelBytes<'_>>, region: &mut Vec<u8>) -> bool {
    labels.sort_unstable_by(|a, b| a.0.cmp(b.0));
    labels.retain(|(_, value)| !value.is_empty());
    // Checked first: version 2 can refer to one large symbol many times.
    if labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > EXEMPLAR_BYTES_MAX {
        return false;
    }
    let is_text = labels.iter().all(|(name, value)| !name.is_empty() && is_label_text(name) && is_label_text(value));
    if !is_text || labels.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return false;
    }
    region.clear();
    labels.iter().for_each(|(name, value)| push_label(region, name, value));
    true
}
