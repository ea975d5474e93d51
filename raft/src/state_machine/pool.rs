//! The threads that apply: beside tokio's, so that heartbeats never wait for a slice of apply.

use std::{fmt, io};
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// A fixed set of threads. Each group has at most one job in it, which bounds the queue. A job wakes one thread alone.
#[derive(Clone)]
pub(crate) struct ApplyPool {
    /// None in a simulation: there jobs run where they come from.
    jobs: Option<flume::Sender<Job>>,
}

impl fmt::Debug for ApplyPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApplyPool")
    }
}

impl ApplyPool {
    /// Starts `threads`; they end when the last handle is dropped.
    pub(crate) fn start(threads: usize) -> io::Result<Self> {
        if model::threads::are_inline() {
            return Ok(Self { jobs: None });
        }
        let (jobs, queue) = flume::unbounded::<Job>();
        for number in 0..threads.max(1) {
            let queue = queue.clone();
            #[allow(clippy::disallowed_methods, reason = "a thread that blocks, and none in a simulation")]
            std::thread::Builder::new().name(format!("raft-apply-{number}")).spawn(move || queue.iter().for_each(|job| job()))?;
        }
        Ok(Self { jobs: Some(jobs) })
    }

    /// Runs `job` on one of the threads.
    ///
    /// # Errors
    /// The job panicked or the threads are gone.
    pub(crate) async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        let Some(jobs) = &self.jobs else { return Ok(job()) };
        let (sender, receiver) = oneshot::channel();
        let job: Job = Box::new(move || drop(sender.send(job())));
        // The jobs of all groups that are ready then arrive together, and wake the threads once.
        tokio::task::yield_now().await;
        jobs.send(job).map_err(|_| io::Error::other("the apply threads are gone"))?;
        receiver.await.map_err(|_| io::Error::other("apply panicked"))
    }
}
