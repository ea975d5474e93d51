//! Splits the results of rules. They are validated like the samples of any sender, but not relabelled.

use super::SplitRequest;
use super::parts::{Adding, OpenParts};
use super::scratch::Scratch;
use crate::admit::{AdmitLimits, admit_labels, series_text};
use crate::decode::{BUCKETS_MAX, BadHistogram, LabelBytes};
use db_client::write::RuleSample;
use model::histogram::FloatHistogram;
use model::{GenerationList, Sample};
use tsdb::record::{Record, Value};

/// What the labels and the sample of a series typically take in a request.
const SERIES_BYTES: usize = 400;

/// Validates the samples and sorts them into one part per shard.
pub(crate) fn split_rule_samples(samples: &[RuleSample], generations: &GenerationList, hash_key: u64, admit: &AdmitLimits) -> SplitRequest {
    let mut request = SplitRequest::default();
    let mut parts = OpenParts::new(generations, samples.len() * SERIES_BYTES);
    let mut scratch = Scratch::default();
    scratch.prepare(hash_key);
    let mut labels: Vec<LabelBytes<'_>> = Vec::new();
    for (ordinal, RuleSample { labels: series, timestamp_ms, value }) in (0..).zip(samples) {
        labels.clear();
        labels.extend(series.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())));
        if let Err(refusal) = admit_labels(&mut labels, series.len(), admit) {
            request.refuse(ordinal, refusal, 1, &labels);
            continue;
        }
        if let Value::Histogram(histogram) = value
            && let Err(error) = check(histogram)
        {
            request.refuse_for(ordinal, "histogram_invalid", 1, || format!("{error} for series {}", series_text(&labels)));
            continue;
        }
        let mut adding = Adding { series: &scratch.identify(ordinal, &labels), current: None, refused: None };
        let timestamp_ms = *timestamp_ms;
        match parts.place(&mut adding, Sample { timestamp_ms, value: 0.0 }, admit) {
            Ok(part) => {
                match value {
                    Value::Float(value) => parts.rows(part).sample(Sample { timestamp_ms, value: *value }),
                    Value::Histogram(_) => parts.rows(part).record(&Record { timestamp_ms, start_ms: 0, value: value.clone() }),
                }
                request.series += 1;
                request.samples += 1;
            }
            Err(refusal) => request.refuse(ordinal, refusal, 1, &labels),
        }
    }
    request.parts = parts.finish(&request.twins);
    request
}

/// A query can compute histograms that cannot be stored, such as those with negative counts.
fn check(histogram: &FloatHistogram) -> Result<(), BadHistogram> {
    let buckets = histogram.positive_buckets.len() + histogram.negative_buckets.len() + histogram.custom_values.len();
    if buckets > BUCKETS_MAX {
        return Err(BadHistogram::TooManyBuckets { buckets });
    }
    Ok(histogram.validate()?)
}
