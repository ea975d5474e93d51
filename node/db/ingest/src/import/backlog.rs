//! A remote write request whose samples may be too old for a live write, as the input of an import.

use super::encode::{Encoder, Fate};
use super::source::{Feed, PIECE_WEIGHT};
use super::{BODY_BYTES_MAX, ImportError, Importer, STALL_MAX, Summary};
use crate::admit::series_text;
use crate::decode::{self, BodyLimits, DecodeError, SeriesReader, SnappyBuffer, Version, WriteRequestReader, claimed_bytes};
use crate::split::texts_of;
use crate::write::{
    Accepted, ForbiddenCause, RefusedBacklog, RejectedCause, Reservation, UnavailableCause, WriteError, WriteOutcome, Written,
};
use crate::{IngestHandle, route};
use base::scope::Scope;
use bytes::Bytes;
use cluster::view::Workspace;
use futures::future::BoxFuture;
use model::{Sample, Timestamp};
use std::sync::Arc;
use tsdb::chunk::Samples;
use tsdb::import::Run;
use tsdb::record::{Record, Value};

const LIMITS: BodyLimits = BodyLimits { compressed_bytes: BODY_BYTES_MAX, decoded_bytes: BODY_BYTES_MAX };
/// How much later than this node a shard may judge a live write.
const MARGIN_MS: i64 = 2 * route::BUDGET.as_millis() as i64;

/// A well-formed remote write request.
#[derive(Clone, Debug)]
pub struct Backlog {
    version: Version,
    body: Bytes,
    has_floats: bool,
    has_histograms: bool,
    /// Whether a live write may refuse one of its samples for its age alone.
    pub is_too_old: bool,
}

impl Backlog {
    /// Checks a compressed body, and compares its timestamps with the sample windows of the workspace.
    ///
    /// # Errors
    /// The body is malformed or too large, or the node lacks memory or the time.
    pub async fn read(
        node: &IngestHandle,
        workspace: &Workspace,
        version: Version,
        body: Bytes,
        reservation: Reservation,
    ) -> Result<Self, WriteError> {
        let body_bytes = body.len();
        reservation.grow_to(body_bytes + claimed_bytes(&body).min(BODY_BYTES_MAX)).await?;
        let window_ms = workspace.record.limits.late_window_ms.max(workspace.record.limits.out_of_order_window_ms);
        let live_from_ms = node.cluster().time().now().map_err(UnavailableCause::NoTime)?.saturating_sub(window_ms) + MARGIN_MS;
        let survey = move || {
            let result = Self::survey(version, body, live_from_ms);
            reservation.claim().shrink_to(body_bytes);
            result
        };
        Ok(node.writes().run(survey).await??)
    }

    fn survey(version: Version, body: Bytes, live_from_ms: Timestamp) -> Result<Self, DecodeError> {
        let mut buffer = SnappyBuffer::default();
        let mut reader = WriteRequestReader::of(version, buffer.decode(&body, &LIMITS)?)?;
        let mut found = Self { version, body, has_floats: false, has_histograms: false, is_too_old: false };
        while let Some(SeriesReader { mut body, .. }) = reader.next_series()? {
            found.has_floats |= body.samples.len() > 0;
            found.has_histograms |= body.histograms > 0;
            found.is_too_old |= body.samples.any(|sample| sample.timestamp_ms < live_from_ms);
            body.each_histogram(|histogram| found.is_too_old |= histogram.timestamp_ms < live_from_ms)?;
        }
        Ok(found)
    }

    /// Imports its samples, without exemplars and metadata. The result is that of [`crate::write::write`].
    pub fn import<'a>(self, node: &'a IngestHandle, workspace: &'a Workspace, scope: &'a Scope) -> BoxFuture<'a, WriteOutcome> {
        Box::pin(async move {
            // A summary does not tell floats from histograms, so each kind is an import of its own.
            let run = async |of_histograms: bool| {
                if !(if of_histograms { self.has_histograms } else { self.has_floats }) {
                    return Ok(Summary::default());
                }
                let mut importer = Importer::begin(node, workspace, scope, 2 * claimed_bytes(&self.body), STALL_MAX).await?;
                importer.is_backlog = true;
                importer.add(Box::new(Pass { request: self.clone(), of_histograms, done: 0 })).await?;
                importer.finish().await
            };
            match async { Ok((run(false).await?, run(true).await?)) }.await {
                Ok((floats, histograms)) => conclude(floats, histograms),
                Err(error @ ImportError::Forbidden { .. }) => {
                    WriteOutcome::failed(WriteError::Forbidden { cause: ForbiddenCause::Import(Box::new(error)) })
                }
                Err(error) => WriteOutcome::failed(UnavailableCause::Import(Box::new(error)).into()),
            }
        })
    }
}

fn conclude(mut summary: Summary, of_histograms: Summary) -> WriteOutcome {
    let [samples, histograms] = [&summary, &of_histograms].map(|one| one.stored + one.present + one.deduplicated + one.dropped);
    summary.add(of_histograms);
    let rejected = summary.conflicting + summary.refused.values().sum::<u64>();
    let refused = RefusedBacklog { samples: rejected, examples: summary.examples.into_values().collect() };
    let result = match rejected {
        0 => Ok(Accepted::Stored),
        _ if summary.is_limited_for_now => Err(UnavailableCause::Backlog(refused).into()),
        _ => Err(WriteError::Rejected { cause: RejectedCause::Backlog(refused) }),
    };
    WriteOutcome::new(Written { samples, histograms, exemplars: 0, rejected }, result)
}

/// The floats or the histograms of a request. Each step decompresses it again, and most requests need only one.
struct Pass {
    request: Backlog,
    of_histograms: bool,
    /// The number of series that earlier steps have encoded.
    done: usize,
}

impl Feed for Pass {
    fn feed(&mut self, encoder: &mut Encoder<'_>) -> Result<bool, ImportError> {
        let mut buffer = SnappyBuffer::default();
        let mut reader = WriteRequestReader::of(self.request.version, buffer.decode(&self.request.body, &LIMITS)?)?;
        (0..self.done).try_for_each(|_| reader.next_raw().map(drop))?;
        while !encoder.is_full() {
            let Some(series) = reader.next_series()? else { return Ok(false) };
            self.done += 1;
            self.feed_series(encoder, series)?;
        }
        Ok(true)
    }
}

impl Pass {
    fn feed_series(&self, encoder: &mut Encoder<'_>, series: SeriesReader<'_, '_>) -> Result<(), ImportError> {
        let SeriesReader { labels, label_count, refs, body, .. } = series;
        let fate = match texts_of(labels, label_count).filter(|_| refs.is_ok()) {
            Some(mut texts) => encoder.admit(&mut texts, false)?,
            None => Fate::Refused { reason: "label_invalid", text: format!("invalid labels of series {}", series_text(labels)) },
        };
        let (mut piece, mut weight) = (Samples::default(), 0);
        let mut push = |encoder: &mut Encoder<'_>, record: Record| {
            weight += Run::Records(std::slice::from_ref(&record)).weight();
            if let Record { timestamp_ms, start_ms: 0, value: Value::Float(value) } = record {
                piece.ts.push(timestamp_ms);
                piece.values.push(value);
            } else {
                piece.records.push(record);
            }
            if weight >= PIECE_WEIGHT {
                encoder.add(&fate, &mut piece);
                weight = 0;
            }
        };
        if self.of_histograms {
            body.each_histogram(|histogram| {
                let (timestamp_ms, start_ms) = (histogram.timestamp_ms, histogram.start_ms);
                match histogram.checked() {
                    Ok(histogram) => push(encoder, Record { timestamp_ms, start_ms, value: Value::Histogram(Arc::new(histogram)) }),
                    Err(error) => encoder.summary.refuse("histogram_invalid", 1, || format!("{error} for series {}", series_text(labels))),
                }
            })?;
        } else {
            for (Sample { timestamp_ms, value }, start_ms) in decode::Samples::with_starts(&body) {
                let start_ms = if body.samples.has_starts { start_ms } else { 0 };
                push(encoder, Record { timestamp_ms, start_ms, value: Value::Float(value) });
            }
        }
        encoder.add(&fate, &mut piece);
        Ok(())
    }
}
