//! Background work: every task has a name, is counted, and ends when the node drains.

mod panics;

pub use panics::{essential, isolated, watch_panics};

use futures::future::BoxFuture;
use std::future::Future;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Long enough that every thread of the usual slice that wakes up goes first, and short enough for queries among themselves.
const LONG_SLICE: Duration = Duration::from_millis(10);

/// Runs one piece of work that waits for a disk, off the reactor's threads.
///
/// Nothing bounds how many run at once: only for callers that wait for one before they begin the next, or have their own bound. In a
/// simulation it runs where it is asked for.
///
/// # Errors
/// The work panicked, or the runtime is closing.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, tokio::task::JoinError> {
    if model::threads::are_inline() {
        return Ok(work());
    }
    #[allow(clippy::disallowed_methods, reason = "the one place of this crate")]
    let done = tokio::task::spawn_blocking(work);
    done.await
}

/// As [`blocking`], for checkpoints and compactions, which run [`preemptible`].
///
/// # Errors
/// See [`blocking`].
pub async fn background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, tokio::task::JoinError> {
    blocking(move || preemptible(work)).await
}

/// Runs `work` on this thread. It keeps its share of the cores, but a thread that wakes up preempts it at once.
pub fn preemptible<T>(work: impl FnOnce() -> T) -> T {
    // Where the kernel refuses, the work runs like any other. A slice of zero selects the default.
    let set_slice = |slice| {
        if let Ok(niceness) = rustix::process::getpriority_process(None) {
            let _ = sched::go_behind(niceness, slice);
        }
    };
    set_slice(LONG_SLICE);
    let done = work();
    set_slice(Duration::ZERO);
    done
}

/// As [`blocking`], for evaluations of queries: on threads that let everything else go first, so that no flood of queries holds up writes.
///
/// # Errors
/// See [`blocking`].
pub async fn evaluating<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, tokio::task::JoinError> {
    /// Beside a thread of the usual niceness, 0, one gets a quarter of a core.
    const NICENESS: i32 = 5;
    static THREADS: OnceLock<Option<Runtime>> = OnceLock::new();
    if model::threads::are_inline() {
        return Ok(work());
    }
    let start = || {
        // Where the kernel refuses, queries are as important as all else.
        let go_behind = || {
            let _ = sched::go_behind(NICENESS, LONG_SLICE);
        };
        Builder::new_current_thread().thread_name("query").on_thread_start(go_behind).build().ok()
    };
    match THREADS.get_or_init(start) {
        Some(threads) => threads.spawn_blocking(work).await,
        None => blocking(work).await,
    }
}

/// The tasks of one node; cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl Tasks {
    /// Runs `work` until it ends or the node drains; dropping it at an await must be safe.
    ///
    /// A panic ends the process. Wrap the work of one request or workspace in [`isolated`], so that its input cannot stop every node.
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        // One instance of the wrappers for all tasks keeps them small and quick to compile.
        let work: BoxFuture<'static, ()> = Box::pin(work);
        self.tracker.spawn(stop.run_until_cancelled_owned(essential(name, work)));
    }

    /// Resolves when draining begins.
    pub async fn stopped(&self) {
        self.stop.cancelled().await;
    }

    /// Whether draining has begun.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Ends all tasks and waits for them, at most `deadline`.
    pub async fn drain(&self, deadline: Duration) {
        self.stop.cancel();
        self.tracker.close();
        if tokio::time::timeout(deadline, self.tracker.wait()).await.is_err() {
            tracing::warn!(left = self.tracker.len(), "tasks did not end in time");
        }
    }
}
