//! The results of rules that a node or promtool does not store. Each makes its rule fail.

use alerting::rules::{Sample, SampleValue};
use base::config::settings::LIMITS_LATE_WINDOW;
use base::scope::is_reserved_label;
use model::histogram::HistogramError;
use model::limits::{LABELS_BYTES_MAX, LABELS_PER_SERIES_MAX};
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
    #[error("series has too many labels (actual: {actual}, limit: {LABELS_PER_SERIES_MAX})")]
    TooManyLabels { actual: usize },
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
    if labels.len() > LABELS_PER_SERIES_MAX {
        return Err(Refusal::TooManyLabels { actual: labels.len() });
    }
    if !ignores_limits && age_ms > 0 && parse_duration(LIMITS_LATE_WINDOW.default).is_ok_and(|window_ms| age_ms >= window_ms) {
        return Err(Refusal::TooOld);
    }
    Ok(())
}
