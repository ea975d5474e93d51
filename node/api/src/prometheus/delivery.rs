//! Sends large responses, which count against the query memory budget until the client has read them.
//!
//! The server does not poll the body of a client that has stopped reading. So a task owns the data, and drops it if the client is too
//! slow while other requests wait for memory.

use super::query_api::read_error;
use crate::ApiHandle;
use crate::http::error::ApiError;
use axum::body::{Body, HttpBody};
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use query::scan::STALL_DIVISOR;
use std::io;
use std::time::Duration;
use storage::read::fragment_service::ReadError;
use storage::read::memory::Claim;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Bytes of a response that are handed to the server at once. A shorter response is not charged.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// Answers a request that reads labels or metadata. `handler` charges its claim, and runs again if that is aborted.
pub(super) async fn buffered<F>(node: &ApiHandle, handler: impl FnMut(Claim) -> F) -> Result<Response, ApiError>
where
    F: Future<Output = Result<Response, ApiError>> + Send,
{
    let timeout = node.cluster().config().query.timeout;
    let (response, claim) = node.storage().admit_read(false).run(Instant::now() + timeout, handler).await?;
    Ok(charged(response, claim, timeout))
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        read_error(error)
    }
}

/// Charges `claim` for a response whose body is in memory.
pub(crate) fn charged(mut response: Response, claim: Claim, timeout: Duration) -> Response {
    let Some(length) = response.body().size_hint().exact().filter(|length| *length > CHUNK_BYTES as u64) else { return response };
    claim.pin(length);
    response.headers_mut().insert(CONTENT_LENGTH, length.into());
    response.map(|body| {
        let chunks = body.into_data_stream().map_err(io::Error::other).map_ok(chunks_of).try_flatten();
        Body::from_stream(deliver(chunks, claim, timeout))
    })
}

/// Copies each chunk, because a slice would keep the whole body in memory.
fn chunks_of(whole: Bytes) -> impl Stream<Item = io::Result<Vec<u8>>> {
    let starts = (0..whole.len()).step_by(CHUNK_BYTES);
    stream::iter(starts.map(move |start| Ok(whole[start..whole.len().min(start + CHUNK_BYTES)].to_vec())))
}

/// Passes `chunks` on, and holds the pinned `claim` until they end.
///
/// While other requests wait for memory, the result fails if the client has read nothing for an eighth of `timeout`, or has not finished
/// within `timeout`.
pub(super) fn deliver(
    chunks: impl Stream<Item = io::Result<Vec<u8>>> + Send + 'static,
    claim: Claim,
    timeout: Duration,
) -> impl Stream<Item = io::Result<Vec<u8>>> + Send + 'static {
    let (sender, receiver) = mpsc::channel(1);
    let deadline = Instant::now() + timeout;
    tokio::spawn(async move {
        let mut chunks = chunks.boxed();
        loop {
            // `None` marks the end, so that the receiver can tell it from an abort.
            let next = chunks.next().await;
            let is_last = next.is_none();
            tokio::select! {
                biased;
                () = claim.overdue(deadline.min(Instant::now() + timeout / STALL_DIVISOR)) => {
                    tracing::warn!("aborted the response to a slow client because other queries need its memory");
                    return;
                }
                sent = sender.send(next) => if sent.is_err() || is_last {
                    return;
                }
            }
        }
    });
    stream::try_unfold(receiver, |mut receiver| async move {
        let next = receiver.recv().await.ok_or_else(|| io::Error::new(io::ErrorKind::TimedOut, "the client reads too slowly"))?;
        Ok::<_, io::Error>(next.transpose()?.map(|chunk| (chunk, receiver)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::respond;
    use axum::body::to_bytes;
    use storage::read::memory::QueryMemory;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn an_unread_response_is_kept_until_another_reader_needs_its_memory_and_then_fails() {
        let memory = QueryMemory::new(&base::memory::NodeMemory::with_limits(9 << 20));
        let admit = || memory.admit(memory.ticket(0, 1, false));
        let body: Vec<u8> = (0..6 * MIB + 1).map(|i| (i % 251) as u8).collect();
        let respond = || charged(respond::json(body.clone()), admit().pinned(0).unwrap(), Duration::from_millis(8));

        let late = respond();
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(late.headers()[CONTENT_LENGTH], body.len().to_string());
        assert!(to_bytes(late.into_body(), usize::MAX).await.unwrap() == body);

        let unread = respond();
        let deadline = Instant::now() + Duration::from_secs(600);
        admit().run(deadline, |claim| async move { claim.hold(6 << 20) }).await.unwrap();
        assert!(to_bytes(unread.into_body(), usize::MAX).await.is_err());
    }
}
