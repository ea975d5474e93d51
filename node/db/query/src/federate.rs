//! `/federate`: the newest sample of each selected series, in an exposition format.

mod format;
mod protobuf;
#[cfg(test)]
mod tests;
mod text;

pub use format::Format;

use crate::QueryHandle;
use crate::engine::QueryError;
use crate::federation::Federation;
use crate::gaps::Gaps;
use crate::remote_read::RemoteReadError;
use crate::scan::{Client, Purpose, Scan, Selection, Session, with_external};
use model::histogram::CounterResetHint;
use model::labels::METRIC_NAME;
use model::sample::is_stale;
use model::{FloatHistogram, Labels, Matcher, Timestamp};
use promql::source::RawSeries;
use std::sync::Arc;
use storage::read::memory::Claim;

/// The newest sample of a series.
#[derive(Clone, Debug)]
struct Newest {
    labels: Labels,
    timestamp_ms: Timestamp,
    value: Value,
}

#[derive(Clone, Debug)]
enum Value {
    Float(f64),
    Histogram(Arc<FloatHistogram>),
}

/// The type of a metric family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Untyped,
    Histogram,
    GaugeHistogram,
}

/// Returns the newest sample within the lookback of each series that matches any of the sets, and a warning for each gap in that
/// time. The text format begins with the warnings as comments. The claim is charged for the body.
///
/// # Errors
/// See [`RemoteReadError`].
pub async fn run(
    node: &Arc<QueryHandle>,
    workspaces: &Federation,
    matcher_sets: Vec<Vec<Matcher>>,
    format: Format,
    external: Labels,
    client: Client,
) -> Result<(Vec<u8>, Claim, Vec<String>), RemoteReadError> {
    let end_ms = node.cluster().time().latest();
    let lookback_ms = i64::try_from(node.cluster().config().query.lookback_delta.as_millis()).unwrap_or(i64::MAX);
    let selections = [Selection { matcher_sets, start_ms: end_ms.saturating_sub(lookback_ms), end_ms, newest_only: true }];
    let warnings = Gaps::find(workspaces, [(selections[0].start_ms, end_ms)]).check(false).map_err(QueryError::from)?;
    let mut session = Session::admit(node, workspaces, Purpose::Federate, &selections, client).await?;
    let (mut body, claim) = loop {
        let claim = session.next_attempt().await?;
        let outcome =
            claim.attempt(Box::pin(session.within(session.deadline(), respond(&session, &selections[0], format, external.clone())))).await;
        if let Some(body) = outcome {
            break (body?, claim);
        }
    };
    let warnings = workspaces.with_stale_warning(warnings);
    if !format.is_protobuf {
        body.splice(..0, warnings.iter().flat_map(|warning| format!("# {warning}\n").into_bytes()));
    }
    Ok((body, claim, warnings))
}

async fn respond(session: &Session, selection: &Selection, format: Format, external: Labels) -> Result<Vec<u8>, RemoteReadError> {
    let (deadline, limit) = (session.deadline(), session.samples_max());
    let mut scan = Scan::open(session, selection, deadline).await?;
    let (mut all, mut held): (Vec<Newest>, _) = (Vec::new(), Vec::new());
    loop {
        let batch = scan.next_batch(deadline).await?;
        if batch.is_empty() {
            let write = move || {
                all.iter_mut().for_each(|newest| newest.labels = with_external(&newest.labels, &external));
                render(all, format)
            };
            return Ok(session.compute(write).await?);
        }
        held.push(session.budget().reserve(0, batch.iter().map(|series| cost(series, &external)).sum()).map_err(QueryError::Eval)?);
        for newest in batch.into_iter().filter_map(Newest::of) {
            // A later generation has the newer sample.
            all.pop_if(|last| last.labels == newest.labels);
            all.push(newest);
        }
        if all.len() as u64 > limit {
            return Err(RemoteReadError::SampleLimit { limit });
        }
    }
}

/// Estimates the bytes of a series in memory and in the response. The text format repeats the labels for each custom bucket.
fn cost(series: &RawSeries, external: &Labels) -> u64 {
    let lines = series.histograms.last().map_or(1, |sample| sample.histogram.custom_values.len() + 3);
    (series.heap_bytes() + size_of::<Newest>() + lines * (series.labels.heap_bytes() + external.heap_bytes() + 32)) as u64
}

fn render(mut all: Vec<Newest>, format: Format) -> Vec<u8> {
    all.retain(|newest| match &newest.value {
        Value::Float(value) => !is_stale(*value),
        Value::Histogram(histogram) => !histogram.is_stale() && (format.is_protobuf || histogram.uses_custom_buckets()),
    });
    // Label order differs from name order where a label name sorts before `__name__`.
    all.sort_by(|a, b| a.labels.metric_name().cmp(b.labels.metric_name()));
    let mut out = Vec::new();
    // As in Prometheus, a name whose series have different types appears as several families.
    for family in all.chunk_by(|a, b| a.kind() == b.kind() && a.labels.metric_name() == b.labels.metric_name()) {
        let (name, kind) = (format.escaping.metric_name(family[0].labels.metric_name()), family[0].kind());
        if format.is_protobuf {
            protobuf::write_family(&mut out, &name, kind, family, format.escaping);
        } else {
            text::write_family(&mut out, &name, kind, family, format.escaping);
        }
    }
    out
}

impl Newest {
    /// Takes a series that has at most one sample.
    fn of(mut series: RawSeries) -> Option<Self> {
        let (timestamp_ms, value) = match series.histograms.pop() {
            Some(sample) => (sample.timestamp_ms, Value::Histogram(sample.histogram)),
            None => (series.timestamps.pop()?, Value::Float(series.values.pop()?)),
        };
        Some(Self { labels: series.labels, timestamp_ms, value })
    }

    fn kind(&self) -> Kind {
        match &self.value {
            Value::Float(_) => Kind::Untyped,
            Value::Histogram(histogram) if histogram.counter_reset_hint == CounterResetHint::Gauge => Kind::GaugeHistogram,
            Value::Histogram(_) => Kind::Histogram,
        }
    }

    /// The labels without the name. A series without `instance` gets an empty one, so that the scraper does not add its own.
    fn exposed_labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let instance = self.labels.get("instance").is_none().then_some(("instance", ""));
        self.labels.iter().filter(|(name, _)| *name != METRIC_NAME).chain(instance)
    }
}

/// Returns the upper bounds of custom buckets with their cumulative counts, without the bucket `+Inf`.
fn cumulative_buckets(histogram: &FloatHistogram) -> Vec<(f64, f64)> {
    let mut buckets: Vec<(f64, f64)> = histogram.custom_values.iter().map(|bound| (*bound, 0.0)).collect();
    let (mut index, mut counts) = (0_i64, histogram.positive_buckets.iter());
    for span in &histogram.positive_spans {
        index += i64::from(span.offset);
        for count in counts.by_ref().take(span.length as usize) {
            if let Some(bucket) = usize::try_from(index).ok().and_then(|index| buckets.get_mut(index)) {
                bucket.1 = *count;
            }
            index += 1;
        }
    }
    let mut total = 0.0;
    for (_, count) in &mut buckets {
        total += *count;
        *count = total;
    }
    buckets
}
