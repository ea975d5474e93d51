//! Limits how many responses to the same path are built at once.

use axum::body::Body;
use axum::http::Request;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

const BUILDERS_MAX: usize = 2;

/// One queue for each path and workspace that is being requested, so that a slow workspace delays no other.
#[derive(Debug, Default)]
pub(crate) struct Listings(Mutex<HashMap<String, Weak<Semaphore>>>);

impl Listings {
    /// Waits until the response to `request` may be built. Returns `None` at the deadline.
    pub(crate) fn turn(&self, request: &Request<Body>, deadline: Instant) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let key = format!("{} {:?}", request.uri().path(), request.headers().get("x-scope-orgid"));
        let mut queues = self.0.lock();
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(BUILDERS_MAX)));
        queues.insert(key, Arc::downgrade(&queue));
        async move { timeout_at(deadline, queue.acquire_owned()).await.ok()?.ok() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_third_request_waits_and_delays_no_other_workspace() {
        let listings = Listings::default();
        let turn = |workspace: &str| {
            let request = Request::get("/api/v1/rules").header("x-scope-orgid", workspace).body(Body::empty()).unwrap();
            listings.turn(&request, Instant::now() + Duration::from_secs(1))
        };
        let held = [turn("a").await.unwrap(), turn("a").await.unwrap()];
        assert!(turn("a").await.is_none() && turn("b").await.is_some());
        drop(held);
        assert!(turn("a").await.is_some());
        assert_eq!(listings.0.lock().len(), 1);
    }
}
