//! The threads that evaluate queries. The kernel shares the CPU among threads, so fifty of them at one niceness would starve the few that
//! carry writes and Raft's heartbeats. Those beyond two for each core therefore have a much lower priority. Rules count
//! their threads separately, so that a flood of queries does not lower theirs.

use super::{Job, LONG_SLICE, Outcome, spawn_blocking};
use std::sync::Arc;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

const REGULAR_PER_CORE: usize = 2;
/// Beside a thread of the usual niceness, 0, such a thread gets a quarter of a core.
const REGULAR_NICENESS: i32 = 5;
/// Twelve of these weigh as much as a regular one.
const OVERFLOW_NICENESS: i32 = 16;

/// What a thread evaluates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evaluation {
    /// A query of a client, or other work that gives way to writes.
    Query,
    /// The query of a rule.
    Rule,
}

/// Two pools, because a thread cannot raise its priority again. A pool that cannot be built is `None`.
pub(super) struct QueryThreads {
    regular: Option<Runtime>,
    overflow: Option<Runtime>,
    /// The regular threads that are free for queries, and for rules.
    free_for_queries: Arc<Semaphore>,
    free_for_rules: Arc<Semaphore>,
}

impl QueryThreads {
    pub(super) fn new(cores: usize) -> Self {
        let free = || Arc::new(Semaphore::new(cores * REGULAR_PER_CORE));
        Self { regular: pool(REGULAR_NICENESS), overflow: pool(OVERFLOW_NICENESS), free_for_queries: free(), free_for_rules: free() }
    }

    pub(super) fn spawn(&self, kind: Evaluation, job: Job) -> JoinHandle<Outcome> {
        let free = if kind == Evaluation::Rule { &self.free_for_rules } else { &self.free_for_queries };
        let permit = Arc::clone(free).try_acquire_owned().ok();
        let threads = if permit.is_some() { &self.regular } else { &self.overflow };
        let job: Job = Box::new(move || {
            let _permit = permit;
            job()
        });
        match threads {
            Some(threads) => threads.spawn_blocking(job),
            None => spawn_blocking(job),
        }
    }
}

fn pool(niceness: i32) -> Option<Runtime> {
    // Where the kernel refuses, queries are as important as all else.
    let lower_priority = move || {
        let inherited = rustix::process::getpriority_process(None).unwrap_or(0);
        let _ = sched::go_behind(niceness.max(inherited), LONG_SLICE);
    };
    Builder::new_current_thread().thread_name("query").on_thread_start(lower_priority).build().ok()
}

#[cfg(test)]
mod tests {
    use super::Evaluation::{Query, Rule};
    use super::*;
    use rustix::process::getpriority_process;
    use std::sync::Barrier;

    #[test]
    fn c16_only_the_threads_beyond_two_for_each_core_have_the_lower_priority() {
        let own = getpriority_process(None).unwrap();
        let threads = QueryThreads::new(1);
        let waiter = Builder::new_current_thread().build().unwrap();
        for _ in 0..2 {
            let all_run = Arc::new(Barrier::new(6));
            let start = |kind| {
                let all_run = Arc::clone(&all_run);
                threads.spawn(
                    kind,
                    Box::new(move || {
                        all_run.wait();
                        Box::new(getpriority_process(None).unwrap())
                    }),
                )
            };
            let found =
                [Query, Query, Query, Rule, Rule, Rule].map(start).map(|job| *waiter.block_on(job).unwrap().downcast::<i32>().unwrap());
            // A process that is niced already may keep its niceness.
            for (niceness, wanted) in found.into_iter().zip([5, 5, 16, 5, 5, 16]) {
                assert!(niceness == wanted || (own > wanted && niceness == own), "{found:?}");
            }
        }
    }
}
