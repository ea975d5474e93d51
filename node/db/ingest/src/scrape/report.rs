//! The series that report on a scrape.

use super::Attempt;
use super::scan::Counts;
use scrape_config::job::SampleRules;

pub(super) const DURATION: &str = "scrape_duration_seconds";

/// Their names and values.
pub(super) fn samples(
    attempt: &Attempt,
    settings: &SampleRules,
    counts: Counts,
    is_up: bool,
) -> impl Iterator<Item = (&'static str, f64)> + use<> {
    let always = [
        ("up", f64::from(u8::from(is_up))),
        (DURATION, attempt.duration.as_secs_f64()),
        ("scrape_samples_scraped", counts.scraped as f64),
        ("scrape_samples_post_metric_relabeling", counts.kept as f64),
        ("scrape_series_added", counts.series_added as f64),
    ];
    let body_bytes = attempt.body.as_ref().map_or(if attempt.is_too_large { -1.0 } else { 0.0 }, |body| body.bytes.len() as f64);
    let extra = [
        ("scrape_timeout_seconds", attempt.timeout.as_secs_f64()),
        ("scrape_sample_limit", settings.samples_max as f64),
        ("scrape_body_size_bytes", body_bytes),
    ];
    always.into_iter().chain(settings.extra_scrape_metrics.then_some(extra).into_iter().flatten())
}
