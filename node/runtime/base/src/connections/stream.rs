//! A connection that records its activity and can be closed while it is idle.

use super::Slot;
use crate::metrics;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use tonic::transport::server::Connected;

/// Time a new connection has to send its first byte before it counts as idle.
const FIRST_BYTE_TIME: Duration = Duration::from_millis(250);

/// What one connection is doing.
#[derive(Debug)]
pub struct Activity(Mutex<State>);

#[derive(Debug)]
struct State {
    requests: usize,
    last_active: Instant,
    last_response: Option<Instant>,
    has_received: bool,
    /// The next read or write that would block fails instead. Any activity before that cancels the eviction.
    is_evicted: bool,
    waker: Option<Waker>,
}

impl State {
    fn touch(&mut self) {
        self.last_active = Instant::now();
        self.is_evicted = false;
    }
}

impl Activity {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State {
            requests: 0,
            last_active: Instant::now(),
            last_response: None,
            has_received: false,
            is_evicted: false,
            waker: None,
        }))
    }

    /// Returns the time since the last request ended, or `None` if there was none or another is in progress.
    #[must_use]
    pub fn pause(&self) -> Option<Duration> {
        let state = self.0.lock();
        state.last_response.filter(|_| state.requests == 0).map(|ended| ended.elapsed())
    }

    /// Protects the connection from eviction until the guard is dropped.
    #[must_use]
    pub fn begin_request(self: &Arc<Self>) -> RequestGuard {
        let mut state = self.0.lock();
        state.requests += 1;
        state.touch();
        RequestGuard(Arc::clone(self))
    }

    /// Returns the time of the last activity if the connection is idle and not evicted yet.
    pub(super) fn idle_since(&self, now: Instant, idle_after: Duration) -> Option<Instant> {
        let state = self.0.lock();
        let needed = if state.has_received { idle_after } else { FIRST_BYTE_TIME };
        let is_idle = state.requests == 0 && now.saturating_duration_since(state.last_active) >= needed;
        (is_idle && !state.is_evicted).then_some(state.last_active)
    }

    pub(super) fn evict(&self) {
        let mut state = self.0.lock();
        state.is_evicted = state.requests == 0;
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
    }
}

/// A request in progress.
#[derive(Debug)]
pub struct RequestGuard(Arc<Activity>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.requests -= 1;
        state.touch();
        state.last_response = Some(state.last_active);
    }
}

/// An accepted connection that holds a slot of its listener.
#[derive(Debug)]
pub struct Tracked<S> {
    // Declared first: the descriptor is closed before the slot is free.
    inner: S,
    activity: Arc<Activity>,
    slot: Slot,
}

impl<S> Tracked<S> {
    pub(super) fn new(inner: S, activity: Arc<Activity>, slot: Slot) -> Self {
        Self { inner, activity, slot }
    }

    /// Returns the handle through which the server reports requests.
    #[must_use]
    pub fn activity(&self) -> Arc<Activity> {
        Arc::clone(&self.activity)
    }

    fn observe<T>(&self, cx: &Context<'_>, polled: Poll<io::Result<T>>, is_read: bool) -> Poll<io::Result<T>> {
        let mut state = self.activity.0.lock();
        if polled.is_ready() {
            state.has_received |= is_read;
            state.touch();
        } else if state.is_evicted {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "idle connection closed to admit a new one")));
        } else if !state.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            state.waker = Some(cx.waker().clone());
        }
        polled
    }
}

impl<S> Drop for Tracked<S> {
    fn drop(&mut self) {
        if self.activity.0.lock().is_evicted {
            metrics::count_evicted_connection(self.slot.table.listener);
        }
    }
}

impl<S: Connected> Connected for Tracked<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.inner.connect_info()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Tracked<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_read(cx, buffer);
        self.observe(cx, polled, true)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Tracked<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.observe(cx, polled, false)
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write_vectored(cx, parts);
        self.observe(cx, polled, false)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
