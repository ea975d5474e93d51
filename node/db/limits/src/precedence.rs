//! Requests of a workspace that sends more than its ingestion rate begin when the node has nothing to do for the others.
//!
//! A flood costs cores also where it is refused, and what is let in shares the threads and syncs of everybody. The slowest requests of a
//! neighbour are those that meet several others, so the flood's wait for a lull, but never long.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// For so long after a refusal its workspace gives way.
const BEYOND_FOR: Duration = Duration::from_secs(1);
/// The longest wait for a lull: a busy node has none.
const WAIT_MAX: Duration = Duration::from_millis(25);

/// Who goes first on one node.
#[derive(Debug, Default)]
pub struct Precedence {
    /// When each workspace was refused last, if lately.
    refused: Mutex<HashMap<String, Instant>>,
    /// Requests under way of workspaces within their rate.
    serving: AtomicUsize,
    lull: Notify,
}

/// A request that floods give way to, until this is dropped.
#[derive(Debug)]
pub struct Serving<'a>(&'a Precedence);

impl Precedence {
    /// Takes note that a write was beyond its workspace's rate.
    pub fn refused(&self, workspace: &str) {
        let (mut refused, now) = (self.refused.lock(), Instant::now());
        if let Some(at) = refused.get_mut(workspace) {
            *at = now;
        } else {
            refused.retain(|_, at| now - *at < BEYOND_FOR);
            refused.insert(workspace.to_owned(), now);
        }
    }

    /// Takes note of a request that begins; none if its workspace is beyond its rate.
    #[must_use]
    pub fn serve(&self, workspace: &str) -> Option<Serving<'_>> {
        (!self.is_beyond(workspace)).then(|| {
            self.serving.fetch_add(1, SeqCst);
            Serving(self)
        })
    }

    /// Returns at once for a workspace within its rate; for another when no request of those is under way, or after 25 ms. Cancel safe.
    pub async fn give_way(&self, workspace: &str) {
        if !self.is_beyond(workspace) {
            return;
        }
        // Made before the count is read, so that no lull passes between the two.
        let lull = self.lull.notified();
        if self.serving.load(SeqCst) > 0 {
            let _none_came = tokio::time::timeout(WAIT_MAX, lull).await;
        }
    }

    fn is_beyond(&self, workspace: &str) -> bool {
        self.refused.lock().get(workspace).is_some_and(|at| at.elapsed() < BEYOND_FOR)
    }
}

impl Drop for Serving<'_> {
    fn drop(&mut self) {
        if self.0.serving.fetch_sub(1, SeqCst) == 1 {
            self.0.lull.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn waited(precedence: &Precedence, workspace: &str) -> Duration {
        let began = Instant::now();
        precedence.give_way(workspace).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_waits_for_the_last_request_of_others_and_for_none_of_its_own() {
        let precedence = Precedence::default();
        precedence.refused("loud");
        let _own = precedence.serve("loud");
        assert_eq!(waited(&precedence, "loud").await, Duration::ZERO);
        let requests = [precedence.serve("quiet"), precedence.serve("quiet")];
        let ending = async {
            for _request in requests {
                tokio::time::sleep(Duration::from_millis(4)).await;
            }
        };
        assert_eq!(tokio::join!(waited(&precedence, "loud"), ending).0, Duration::from_millis(8));
    }

    #[tokio::test(start_paused = true)]
    async fn only_who_was_refused_lately_waits_and_not_for_long() {
        let precedence = Precedence::default();
        let _endless = precedence.serve("quiet");
        precedence.refused("loud");
        assert_eq!(waited(&precedence, "third").await, Duration::ZERO);
        assert_eq!(waited(&precedence, "loud").await, WAIT_MAX);
        tokio::time::sleep(BEYOND_FOR).await;
        assert_eq!(waited(&precedence, "loud").await, Duration::ZERO);
        precedence.refused("third");
        assert_eq!(precedence.refused.lock().len(), 1);
    }
}
