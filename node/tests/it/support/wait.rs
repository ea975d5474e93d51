//! Polling with a timeout.

use std::time::{Duration, Instant};

/// The timeout of every wait. It allows for a loaded machine, and for steps that a node retries only after twenty seconds.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(250);

/// Returns the pause before the next attempt, or fails the test. Long waits poll less often, because many attempts start a process.
fn pause(what: &str, began: Instant) -> Duration {
    assert!(began.elapsed() < PATIENCE, "within {PATIENCE:?}: {what}");
    (began.elapsed() / 4).clamp(POLL_MIN, POLL_MAX)
}

/// Calls `ask` until it returns a value.
pub(crate) fn eventually<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        std::thread::sleep(pause(what, began));
    }
}

/// Calls `ask` until its future returns a value.
pub(crate) async fn eventually_async<T, F: Future<Output = Option<T>>>(what: &str, mut ask: impl FnMut() -> F) -> T {
    let began = Instant::now();
    loop {
        if let Some(answer) = ask().await {
            return answer;
        }
        tokio::time::sleep(pause(what, began)).await;
    }
}
