//! Reads the rest of a request that is rejected before its body is read.

use crate::http::extract::ReadLimits;
use axum::body::{Body, BodyDataStream, HttpBody};
use bytes::Bytes;
use futures::{StreamExt, stream};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The limits of reading a rejected body: those of the largest one that is read as a whole.
const LIMITS: ReadLimits = ReadLimits::OTLP;
/// The pause after which a client counts as no longer sending.
const PAUSE_MAX: Duration = Duration::from_secs(3);

struct Unread {
    /// `None` after the end of the body.
    frames: Option<BodyDataStream>,
    shutdown: CancellationToken,
}

impl Unread {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, axum::Error>>> {
        let Some(frames) = &mut self.frames else { return Poll::Ready(None) };
        let frame = ready!(frames.poll_next_unpin(context));
        if !matches!(frame, Some(Ok(_))) {
            self.frames = None;
        }
        Poll::Ready(frame)
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        let Some(mut frames) = self.frames.take() else { return };
        let discard = timeout(LIMITS.time, async move {
            let mut bytes = 0;
            while bytes <= LIMITS.bytes
                && let Ok(Some(Ok(frame))) = timeout(PAUSE_MAX, frames.next()).await
            {
                bytes += frame.len();
            }
        });
        tokio::spawn(self.shutdown.clone().run_until_cancelled_owned(discard));
    }
}

/// Makes the body discard its rest in the background when it is dropped, until `shutdown`. Otherwise the connection would be reset while
/// the client is still sending, and the client would retry a permanent error without ever seeing its cause.
pub(super) fn drain_on_drop(body: Body, shutdown: &CancellationToken) -> Body {
    if body.is_end_stream() {
        return body;
    }
    let mut unread = Unread { frames: Some(body.into_data_stream()), shutdown: shutdown.clone() };
    Body::from_stream(stream::poll_fn(move |context| unread.poll_next(context)))
}
