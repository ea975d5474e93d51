//! Questions that a split asks of the labels of one series.

use super::SplitRules;
use crate::decode::{LabelBytes, SeriesBody};
use model::Matcher;
use model::labels::METRIC_NAME;
use relabel::Relabelled;
use tsdb::metadata::MetricKind;

/// Labels as rules take them: sorted text, each name once and no value empty; `None` if they are not such, and refused therefore.
pub(crate) fn texts_of<'b>(labels: &mut [LabelBytes<'b>], label_count: usize) -> Option<Vec<(&'b str, &'b str)>> {
    labels.sort_by(|a, b| a.0.cmp(b.0));
    let is_sound =
        label_count == labels.len() && labels.is_sorted_by(|a, b| a.0 < b.0) && labels.first().is_none_or(|(name, _)| !name.is_empty());
    let text = |(name, value): &LabelBytes<'b>| Some((std::str::from_utf8(name).ok()?, std::str::from_utf8(value).ok()?));
    let texts = labels.iter().map(text).collect::<Option<Vec<_>>>().filter(|_| is_sound)?;
    Some(texts.into_iter().filter(|(_, value)| !value.is_empty()).collect())
}

/// Hands over the labels under which a series that was recognised is stored.
pub(super) fn as_stored<T>(labels: &mut Vec<LabelBytes<'_>>, rules: &SplitRules<'_>, tell: impl FnOnce(&[LabelBytes<'_>]) -> T) -> T {
    let count = labels.len();
    let texts = texts_of(labels, count).unwrap_or_default();
    let relabelled = rules.relabel.apply(&texts);
    let mut stored = if let Some(Relabelled::Changed(edited)) = &relabelled { bytes_of(&edited.labels()) } else { bytes_of(&texts) };
    rules.take_twin(&mut stored);
    tell(&stored)
}

pub(super) fn metric_name<'l>(labels: &[LabelBytes<'l>]) -> Option<&'l [u8]> {
    labels.iter().find(|(name, _)| *name == METRIC_NAME.as_bytes()).map(|(_, name)| *name)
}

/// Whether a series fits one of the sets, if there are any.
pub(super) fn may_write(required: &[Vec<Matcher>], labels: &[LabelBytes<'_>]) -> bool {
    let value = |name: &str| labels.iter().find(|label| label.0 == name.as_bytes()).map_or(&b""[..], |label| label.1);
    let holds = |matcher: &Matcher| std::str::from_utf8(value(&matcher.name)).is_ok_and(|value| matcher.matches(value));
    required.is_empty() || required.iter().any(|set| set.iter().all(holds))
}

/// What version 2 does not allow of a series, in Prometheus's words. Unlike Prometheus's receiver, this accepts a series with only
/// exemplars or metadata: Prometheus's own sender puts each exemplar in a series of its own.
pub(super) fn unfit(body: &SeriesBody<'_>, has_metadata: bool) -> Option<&'static str> {
    match (body.samples.len(), body.histograms) {
        (0, 0) if body.exemplars == 0 && !has_metadata => Some("TimeSeries must contain at least one sample or histogram for series"),
        (1.., 1..) => Some("TimeSeries must contain either samples or histograms but not both for series"),
        _ => None,
    }
}

/// The family that a series of this name and type belongs to.
pub(super) fn family_of(name: &[u8], kind: MetricKind) -> &[u8] {
    let suffixes: &[&[u8]] = match kind {
        MetricKind::Histogram | MetricKind::GaugeHistogram => &[b"_bucket", b"_sum", b"_count", b"_gsum", b"_gcount"],
        MetricKind::Summary => &[b"_sum", b"_count"],
        _ => &[],
    };
    suffixes.iter().find_map(|suffix| name.strip_suffix(*suffix)).filter(|family| !family.is_empty()).unwrap_or(name)
}

/// Labels as they are admitted and stored.
pub(crate) fn bytes_of<'l>(labels: &[(&'l str, &'l str)]) -> Vec<LabelBytes<'l>> {
    labels.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect()
}
