//! Writes an OTLP request, and then ends the series that its points without a recorded value do not name.

use super::OtlpRequest;
use crate::otlp::endings::{self, Ending};
use crate::split::Findings;
use crate::write::{Accepted, RejectedCause, Sender, Source, UnavailableCause, WriteError, WriteOutcome, write_from};
use crate::{IngestHandle, route};
use cluster::view::Workspace;
use futures::future::BoxFuture;
use promql::EvalError;
use std::sync::Arc;
use storage::read::fragment_service::{Found, ReadError, ReadKind, ReadSpec};
use storage::read::scatter::scatter;
use tokio::time::Instant;

/// Bytes of endings after which another read begins.
const READ_BYTES_TARGET: usize = 256 << 10;

/// The result of an OTLP request that must not be repeated.
#[derive(Debug)]
pub struct Exported {
    /// An upper bound of the rejected points, and the causes.
    pub rejected: Option<(u64, String)>,
    /// What was stored differently than it was sent.
    pub warnings: Vec<String>,
}

/// Writes the points of `request` to a workspace, if its sender may write all its series. Repeating the write is safe.
///
/// # Errors
/// Any [`WriteError`] but [`WriteError::Rejected`].
pub fn write_otlp<'a>(
    node: &'a IngestHandle,
    workspace: &'a Arc<Workspace>,
    sender: Sender<'a>,
    request: OtlpRequest,
) -> BoxFuture<'a, Result<Exported, WriteError>> {
    Box::pin(async move {
        // The request holds the memory for its endings, so it must outlive the write.
        let request = Arc::new(request);
        let WriteOutcome { written, result, findings, .. } = write_from(node, workspace, sender, Source::Otlp(Arc::clone(&request))).await;
        let Findings { mut warnings, mut endings } = findings;
        let rejected = match result {
            Ok(Accepted::Deduplicated) => return Ok(Exported { rejected: None, warnings }),
            Ok(Accepted::Stored) => None,
            Err(WriteError::Rejected { cause }) => Some((written.rejected, cause.to_string())),
            Err(error) => return Err(error),
        };
        // The series are read after the write, because the request itself may have begun them.
        endings.sort_by_key(|ending| ending.timestamp_ms);
        let (mut endings, mut failure) = (endings.into_iter(), None);
        while endings.len() > 0 {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while bytes < READ_BYTES_TARGET
                && let Some(ending) = endings.next()
            {
                bytes += ending.bytes();
                batch.push(ending);
            }
            match Box::pin(end_series(node, workspace, sender, batch, request.lookback_ms)).await {
                Ok(()) => {}
                Err(WriteError::Rejected { cause }) => failure = failure.or(Some(cause)),
                Err(error) => return Err(error),
            }
        }
        warnings.extend(failure.map(|cause| format!("some series of points without a recorded value have no stale marker: {cause}")));
        Ok(Exported { rejected, warnings })
    })
}

/// Reads the series of `batch`, which is sorted by time, and writes their stale markers. A permanent failure is a rejection.
async fn end_series(
    node: &IngestHandle,
    workspace: &Arc<Workspace>,
    sender: Sender<'_>,
    batch: Vec<Ending>,
    lookback_ms: i64,
) -> Result<(), WriteError> {
    let Some((first, last)) = batch.first().zip(batch.last()) else { return Ok(()) };
    let kind = ReadKind::Samples { samples_max: node.cluster().config().query.max_samples as u64 };
    let range = ReadSpec::new(kind, first.timestamp_ms.saturating_sub(lookback_ms), last.timestamp_ms);
    let spec = ReadSpec { matcher_sets: endings::matcher_sets(&batch), ..range };
    let found = scatter(node.storage(), &workspace.record, spec, Instant::now() + route::BUDGET, &Arc::default()).await;
    let found = found.map_err(|error| match error {
        ReadError::Unavailable { .. }
        | ReadError::StaleMap { .. }
        | ReadError::Cancelled
        | ReadError::MemoryBusy
        | ReadError::Cold { .. }
        | ReadError::OverBudget(EvalError::Cancelled) => UnavailableCause::EndedSeries(Box::new(error)).into(),
        _ => WriteError::Rejected { cause: RejectedCause::EndedSeries(Box::new(error)) },
    })?;
    let work = move || {
        let series = found.iter().flat_map(|found| if let Found::Samples(series) = found { series.as_slice() } else { &[] });
        endings::markers(&batch, series, lookback_ms)
    };
    let markers = node.writes().run(work).await?;
    if !markers.is_empty() {
        write_from(node, workspace, sender, Source::StaleMarkers(markers.into())).await.result?;
    }
    Ok(())
}
