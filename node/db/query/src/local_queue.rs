//! Evaluates the local shards of one query on a few threads. A thread for each shard would cost more than a small fragment does.

use base::task::{self, Evaluation};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// The fragments of one query that wait for a thread. The number of its shards bounds them.
#[derive(Clone)]
pub struct LocalQueue(Arc<Mutex<State>>);

struct State {
    jobs: VecDeque<Job>,
    /// How many more threads may start.
    spare_threads: usize,
    kind: Evaluation,
}

impl fmt::Debug for LocalQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalQueue").finish_non_exhaustive()
    }
}

impl LocalQueue {
    pub(crate) fn new(kind: Evaluation, threads_max: usize) -> Self {
        Self(Arc::new(Mutex::new(State { jobs: VecDeque::new(), spare_threads: threads_max, kind })))
    }

    /// Runs `work` when a thread is free. Returns `None` if it panics.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (sender, result) = oneshot::channel();
        self.push(Box::new(move || {
            if !sender.is_closed() {
                let _ = sender.send(work());
            }
        }));
        result.await.ok()
    }

    fn push(&self, job: Job) {
        let mut state = self.0.lock();
        state.jobs.push_back(job);
        let Some(spare_threads) = state.spare_threads.checked_sub(1) else { return };
        state.spare_threads = spare_threads;
        let kind = state.kind;
        drop(state);
        let queue = self.clone();
        task::start_evaluating(kind, move || {
            while let Some(job) = queue.pop() {
                // The job's caller sees that it has no result.
                let _ = catch_unwind(AssertUnwindSafe(job));
            }
        });
    }

    /// Returns the next job. If there is none, the calling thread must stop asking.
    fn pop(&self) -> Option<Job> {
        let mut state = self.0.lock();
        let job = state.jobs.pop_front();
        state.spare_threads += usize::from(job.is_none());
        job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn jobs_share_a_thread_and_a_panic_fails_only_its_job() {
        let (queue, (release, released)) = (LocalQueue::new(Evaluation::Query, 1), oneshot::channel());
        let thread = || std::thread::current().id();
        let first = queue.run(move || released.blocking_recv().map(|()| thread()).unwrap());
        let failing = queue.run(|| -> u8 { panic!("a bug") });
        let (first, failed, last, ()) = futures::join!(first, failing, queue.run(thread), async { release.send(()).unwrap() });
        assert_eq!((first.unwrap(), failed), (last.unwrap(), None));
        assert_eq!(queue.run(|| 7).await, Some(7));
    }
}
