//! The results of rules that a node or promtool does not store. Each makes its rule fail.

use alerting::rules::{Sample, SampleValue};
use base::config::settings::LIMITS_LATE_WINDOW;
use base::scope::is_reserved_label;
use model::histogram::HistogramError;
use model::limits::{LABEL_NAME_BYTES_MAX, LABEL_VALUE_BYTES_MAX, LABELS_BYTES_MAX, LABELS_PER_SERIES_MAX};
use model::time::parse_duration;

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("duplicate sample for timestamp")]
    Duplicate,
    #[error("out of order sample")]
    OutOfOrder,
    #[error(transparent)]
    Histogram(#[from] HistogramError),
    #[error("reserved label {name}")]
    Reserved { name: String },
    #[error("labels size bytes exceeded (actual: {actual}, limit: {LABELS_BYTES_MAX})")]
    LabelsTooLong { actual: usize },
    #[error("{what} (actual: {actual}, default limit: {limit}, see --ignore-limits)")]
    Limit { what: &'static str, actual: usize, limit: usize },
    #[error("too old sample (query_offset is not within the default late window of {}, see --ignore-limits)", LIMITS_LATE_WINDOW.default)]
    TooOld,
}

/// Checks what depends on no stored sample. `age_ms` is the query offset of the rule.
pub(super) fn check(Sample { labels, value }: &Sample, age_ms: i64, ignores_limits: bool) -> Result<(), Refusal> {
    if let SampleValue::Histogram(histogram) = value {
        histogram.validate()?;
    }
    if let Some((name, _)) = labels.iter().find(|(name, _)| is_reserved_label(name.as_bytes())) {
        return Err(Refusal::Reserved { name: name.to_owned() });
    }
    let actual: usize = labels.iter().map(|(name, value)| name.len() + value.len()).sum();
    if actual > LABELS_BYTES_MAX {
        return Err(Refusal::LabelsTooLong { actual });
    }
    if ignores_limits {
        return Ok(());
    }
    let limits = [
        ("series has too many labels", labels.len(), LABELS_PER_SERIES_MAX),
        ("label name too long", labels.iter().map(|(name, _)| name.len()).max().unwrap_or(0), LABEL_NAME_BYTES_MAX),
        ("label value too long", labels.iter().map(|(_, value)| value.len()).max().unwrap_or(0), LABEL_VALUE_BYTES_MAX),
    ];
    if let Some((what, actual, limit)) = limits.into_iter().find(|(_, actual, limit)| actual > limit) {
        return Err(Refusal::Limit { what, actual, limit });
    }
    if age_ms > 0 && parse_duration(LIMITS_LATE_WINDOW.default).is_ok_and(|window_ms| age_ms >= window_ms) {
        return Err(Refusal::TooOld);
    }
    Ok(())
}
