//! Between frames and messages, the same way on every transport: what waits goes together, heartbeats of many groups wait for each other.
//!
//! A frame says how long it may wait for company. One that may not takes those that wait along. The end of an exchange only frees a
//! little memory at the peer, so it waits for the next frame however long that takes.

use super::MESSAGE_BYTES_TARGET;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use proto::raft::frame::Body;
use proto::raft::{Frame, Frames};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The longest that a frame waits for company.
pub(super) const PATIENCE_MAX: Duration = Duration::from_millis(10);

/// A boxed stream under a name: the compiler cannot see that a future which holds the bare box is `Send`.
pub(crate) struct Boxed<T>(pub(super) BoxStream<'static, T>);

impl<T> Stream for Boxed<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_next_unpin(context)
    }
}

/// A frame that arrived.
#[derive(Debug)]
pub struct Arrived {
    /// What arrived.
    pub frame: Frame,
    /// Until when its sender waits for what it asks, if it says so.
    pub deadline: Option<Instant>,
}

impl From<Frame> for Arrived {
    /// Takes a frame that arrives now.
    fn from(frame: Frame) -> Self {
        let patience = Duration::from_millis(frame.deadline_ms.into());
        Self { deadline: (!patience.is_zero()).then(|| Instant::now() + patience), frame }
    }
}

/// Gathers frames into messages: large ones alone, small ones together.
pub(crate) fn batches(frames: mpsc::Receiver<Frame>) -> Boxed<Frames> {
    let batches = futures::stream::unfold((frames, None), |(mut frames, held)| async move {
        let first = match held {
            Some(held) => held,
            None => frames.recv().await?,
        };
        // The other groups that are ready add their frames first.
        tokio::task::yield_now().await;
        let (batch, held) = gather(first, &mut frames).await;
        Some((Frames { frames: batch }, (frames, held)))
    });
    Boxed(batches.boxed())
}

/// One message that begins with `first`, and the frame that did not fit it any more.
async fn gather(first: Frame, frames: &mut mpsc::Receiver<Frame>) -> (Vec<Frame>, Option<Frame>) {
    let due = |frame: &Frame| match frame.body {
        Some(Body::Closed(_)) => None,
        _ => Some(Instant::now() + Duration::from_millis(frame.patience_ms.into()).min(PATIENCE_MAX)),
    };
    let mut until = due(&first);
    let mut bytes = prost::Message::encoded_len(&first);
    let mut batch = vec![first];
    loop {
        let next = match (frames.try_recv(), until) {
            (Ok(next), _) => Some(next),
            (Err(_), None) => frames.recv().await,
            (Err(_), Some(until)) if until <= Instant::now() => None,
            (Err(_), Some(until)) => tokio::time::timeout_at(until, frames.recv()).await.ok().flatten(),
        };
        let Some(next) = next else { return (batch, None) };
        bytes += prost::Message::encoded_len(&next);
        if bytes > MESSAGE_BYTES_TARGET {
            return (batch, Some(next));
        }
        until = until.into_iter().chain(due(&next)).min();
        batch.push(next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(stream: u64, patience_ms: u32) -> Frame {
        Frame { stream, patience_ms, ..Frame::default() }
    }

    fn streams(message: &Frames) -> Vec<u64> {
        message.frames.iter().map(|frame| frame.stream).collect()
    }

    /// Returns the next message if it comes without a timer.
    async fn at_once(messages: &mut Boxed<Frames>) -> Option<Vec<u64>> {
        let began = Instant::now();
        let message = tokio::time::timeout(Duration::from_millis(1), messages.next()).await.ok()??;
        assert_eq!(began.elapsed(), Duration::ZERO);
        Some(streams(&message))
    }

    #[tokio::test(start_paused = true)]
    async fn patient_frames_wait_for_those_that_come_within_ten_milliseconds() {
        let (sender, receiver) = mpsc::channel(8);
        let began = Instant::now();
        let sending = tokio::spawn(async move {
            for stream in 1..=100 {
                sender.send(frame(stream, 10)).await.unwrap();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        let messages: Vec<Frames> = batches(receiver).collect().await;
        sending.await.unwrap();
        assert_eq!(messages.iter().flat_map(streams).collect::<Vec<_>>(), (1..=100).collect::<Vec<_>>());
        let windows = began.elapsed().div_duration_f64(PATIENCE_MAX);
        assert!(messages.len() as f64 <= windows + 1.0, "{} messages in {windows} windows", messages.len());
    }

    #[tokio::test(start_paused = true)]
    async fn frame_that_may_not_wait_goes_at_once_and_takes_the_others_along() {
        let (sender, receiver) = mpsc::channel(8);
        let mut messages = batches(receiver);
        sender.send(frame(1, 10)).await.unwrap();
        sender.send(frame(2, 0)).await.unwrap();
        assert_eq!(at_once(&mut messages).await, Some(vec![1, 2]));
        sender.send(frame(3, 10)).await.unwrap();
        assert!(at_once(&mut messages).await.is_none(), "one that may wait does");
        // Whatever a peer asks for, nothing is held longer than agreed.
        sender.send(frame(4, u32::MAX)).await.unwrap();
        let held = tokio::time::timeout(Duration::from_secs(10), messages.next()).await.unwrap().unwrap();
        assert_eq!(streams(&held), [3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_an_exchange_travels_with_the_next_frame() {
        let (sender, receiver) = mpsc::channel(8);
        let mut messages = batches(receiver);
        let closed = |stream| Frame { body: Some(Body::Closed(true)), ..frame(stream, 0) };
        sender.send(closed(1)).await.unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(60), messages.next()).await.is_err());
        sender.send(frame(2, 0)).await.unwrap();
        assert_eq!(at_once(&mut messages).await, Some(vec![1, 2]));
        sender.send(frame(3, 10)).await.unwrap();
        sender.send(closed(2)).await.unwrap();
        let began = Instant::now();
        assert_eq!((streams(&messages.next().await.unwrap()), began.elapsed()), (vec![3, 2], PATIENCE_MAX));
    }
}
