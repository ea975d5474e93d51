//! Prometheus remote read: raw samples in one message, or chunks in a stream of frames.

mod request;
mod samples;
mod stream;

pub use request::{BODY_BYTES_MAX, RequestError};
pub use stream::Frames;

use crate::QueryHandle;
use crate::engine::QueryError;
use crate::federation::Federation;
use crate::gaps::Gaps;
use crate::scan::{Client, Purpose, Selection, Session};
use bytes::Bytes;
use model::time::DisplayDuration;
use model::{Labels, MatchOp, Matcher};
use std::sync::Arc;
use storage::read::memory::Claim;

/// Why a remote read or a federation scrape failed.
#[derive(Debug, thiserror::Error)]
pub enum RemoteReadError {
    /// The request is invalid.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The response would hold too many samples. The text is that of Prometheus.
    #[error("exceeded sample limit ({limit})")]
    SampleLimit {
        /// How many it may hold.
        limit: u64,
    },
    /// The read was not admitted, was stopped, or a shard failed.
    #[error(transparent)]
    Query(#[from] QueryError),
}

/// The response to a remote read.
#[derive(Debug)]
pub enum Response {
    /// A `ReadResponse`, compressed with Snappy, and the claim that is charged for it.
    Samples(Vec<u8>, Claim),
    /// Frames of `ChunkedReadResponse`.
    Chunks(Frames),
}

/// Answers the Snappy-compressed `ReadRequest` in `body`, and returns a warning for each gap that it reads. Dropping the future or the
/// frames stops all work.
///
/// # Errors
/// See [`RemoteReadError`]. A stream reports here what fails before its first frame.
pub async fn run(
    node: &Arc<QueryHandle>,
    workspaces: &Federation,
    body: Bytes,
    external: Labels,
    client: Client,
) -> Result<(Response, Vec<String>), RemoteReadError> {
    let regex_bytes_max = node.cluster().config().query.lengths.regex_bytes;
    let mut request = node.cluster().compute(move || request::decode(&body, regex_bytes_max)).await.map_err(|_| QueryError::Aborted)??;
    // As in Prometheus, a client that names an external label asks for the series that lack it.
    for matcher in request.selections.iter_mut().flat_map(|selection| &mut selection.matcher_sets).flatten() {
        if matcher.op == MatchOp::Equal && external.get(&matcher.name) == Some(&matcher.value) {
            *matcher = Matcher::equal(&matcher.name, "");
        }
    }
    request.selections.iter().try_for_each(|selection| check_length(workspaces, selection))?;
    let gaps = Gaps::find(workspaces, request.selections.iter().map(|one| (one.start_ms, one.end_ms)));
    let warnings = gaps.check(false).map_err(QueryError::from)?;
    let purpose = if request.is_streamed { Purpose::Stream } else { Purpose::Samples };
    let mut session = Session::admit(node, workspaces, purpose, &request.selections, client).await?;
    if request.is_streamed {
        let frames = stream::start(node, session, request.selections, external).await?;
        return Ok((Response::Chunks(frames), workspaces.with_stale_warning(warnings)));
    }
    loop {
        let claim = session.next_attempt().await?;
        let outcome = claim
            .attempt(Box::pin(session.within(session.deadline(), samples::respond(&session, &claim, &request.selections, &external))))
            .await;
        if let Some(body) = outcome {
            return Ok((Response::Samples(body?, claim), workspaces.with_stale_warning(warnings)));
        }
    }
}

fn check_length(workspaces: &Federation, selection: &Selection) -> Result<(), QueryError> {
    let length_ms = selection.end_ms.saturating_sub(selection.start_ms);
    match workspaces.least(|quotas| quotas.max_query_range_ms).and_then(|limit| i64::try_from(limit).ok()) {
        Some(limit_ms) if length_ms > limit_ms => {
            Err(QueryError::TooLong { length: DisplayDuration(length_ms), limit: DisplayDuration(limit_ms) })
        }
        _ => Ok(()),
    }
}
