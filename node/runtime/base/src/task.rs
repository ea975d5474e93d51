//! Background work: every task has a name, is counted, and ends when the node drains.

mod panics;
mod query_threads;

pub use panics::{essential, isolated, watch_panics};
pub use query_threads::Evaluation;

use futures::FutureExt;
use futures::future::BoxFuture;
use query_threads::QueryThreads;
use std::any::Any;
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::{JoinError, JoinHandle};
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
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    run_on(spawn_blocking, work).await
}

/// Work and its result without their types, so that tokio's task code is compiled once and not for every caller.
type Job = Box<dyn FnOnce() -> Outcome + Send>;
type Outcome = Box<dyn Any + Send>;

async fn run_on<T: Send + 'static>(
    spawn: fn(Job) -> JoinHandle<Outcome>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if model::threads::are_inline() {
        return Ok(work());
    }
    let outcome = spawn(Box::new(move || Box::new(work()))).await?;
    Ok(*outcome.downcast().expect("the job returns the result of the work"))
}

#[allow(clippy::disallowed_methods, reason = "the one place of this crate")]
fn spawn_blocking(job: Job) -> JoinHandle<Outcome> {
    tokio::task::spawn_blocking(job)
}

/// As [`blocking`], for checkpoints and compactions, which run [`preemptible`].
///
/// # Errors
/// See [`blocking`].
pub async fn background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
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

/// Logs a warning if threads cannot lower their priority. Call it early: see [`sched::is_allowed`].
pub fn check_priorities() {
    if !sched::is_allowed() {
        tracing::warn!("a system call filter forbids sched_setattr, so queries compete with writes for the CPU; allow that call");
    }
}

/// Gives this thread, and those that it starts, the lowest priority.
///
/// # Errors
/// The kernel or a system call filter refuses.
pub fn take_lowest_priority() -> std::io::Result<()> {
    sched::go_behind(19, Duration::ZERO)
}

/// As [`blocking`], for evaluations of queries: on threads that let everything else go first, so that no flood of queries holds up writes.
///
/// # Errors
/// See [`blocking`].
pub async fn evaluating<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    evaluating_for(Evaluation::Query, work).await
}

/// As [`evaluating`], for a query or a rule.
///
/// # Errors
/// See [`blocking`].
pub async fn evaluating_for<T: Send + 'static>(kind: Evaluation, work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let spawn: fn(Job) -> JoinHandle<Outcome> = match kind {
        Evaluation::Query => |job| spawn_evaluation(Evaluation::Query, job),
        Evaluation::Rule => |job| spawn_evaluation(Evaluation::Rule, job),
    };
    run_on(spawn, work).await
}

/// As [`evaluating_for`], for work that delivers its results itself.
pub fn start_evaluating(kind: Evaluation, work: impl FnOnce() + Send + 'static) {
    if model::threads::are_inline() {
        return work();
    }
    spawn_evaluation(
        kind,
        Box::new(move || {
            work();
            Box::new(())
        }),
    );
}

fn spawn_evaluation(kind: Evaluation, job: Job) -> JoinHandle<Outcome> {
    static THREADS: OnceLock<QueryThreads> = OnceLock::new();
    THREADS.get_or_init(|| QueryThreads::new(crate::compute::cores())).spawn(kind, job)
}

/// The tasks of one node; cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Tasks {
    tracker: TaskTracker,
    stop: CancellationToken,
    withheld: Arc<OnceLock<&'static str>>,
}

impl Tasks {
    /// Runs `work` until it ends or the node drains; dropping it at an await must be safe.
    ///
    /// A panic ends the process. Wrap the work of one request or workspace in [`isolated`], so that its input cannot stop every node.
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(name, Box::pin(work));
    }

    /// Not generic, so that the wrappers and tokio's task code are compiled once.
    fn spawn_boxed(&self, name: &'static str, work: BoxFuture<'static, ()>) {
        let is_withheld = self.withheld.get() == Some(&name);
        let work = if is_withheld { Box::pin(std::future::pending::<()>().then(|()| work)) } else { work };
        self.tracker.spawn(self.stop.clone().run_until_cancelled_owned(essential(name, work)));
    }

    /// For tests: the tasks with this name that are spawned from now on hang. Only the first call has an effect.
    pub fn withhold(&self, name: &'static str) {
        self.withheld.get_or_init(|| name);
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
