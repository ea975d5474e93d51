//! Reads the rest of a request that is rejected before its body is read.

use crate::http::extract::ReadLimits;
use axum::body::{Body, BodyDataStream, HttpBody};
use axum::http::Request;
use bytes::Bytes;
use futures::{StreamExt, stream};
use std::task::{Context, Poll, ready};

/// The limits of reading a rejected body: those of the largest one that is read as a whole.
const LIMITS: ReadLimits = ReadLimits::OTLP;

/// The frames that have not been read.
struct Unread(Option<BodyDataStream>);

impl Unread {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, axum::Error>>> {
        let Some(frames) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(frames.poll_next_unpin(context));
        if !matches!(frame, Some(Ok(_))) {
            self.0 = None;
        }
        Poll::Ready(frame)
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        let Some(mut frames) = self.0.take() else { return };
        tokio::spawn(tokio::time::timeout(LIMITS.time, async move {
            let mut bytes = 0;
            while bytes <= LIMITS.bytes
                && let Some(Ok(frame)) = frames.next().await
            {
                bytes += frame.len();
            }
        }));
    }
}

/// Makes the body discard its rest in the background when it is dropped. Otherwise the connection would be reset while the client is
/// still sending, and the client would retry a permanent error without ever seeing its cause.
pub(super) async fn drain_on_drop(request: Request<Body>) -> Request<Body> {
    if request.body().is_end_stream() {
        return request;
    }
    request.map(|body| {
        let mut unread = Unread(Some(body.into_data_stream()));
        Body::from_stream(stream::poll_fn(move |context| unread.poll_next(context)))
    })
}
