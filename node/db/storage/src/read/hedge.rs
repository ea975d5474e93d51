//! Sends a slow request a second time, within a budget.

use parking_lot::Mutex;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// A node hedges one of this many requests.
const REQUESTS_PER_HEDGE: u32 = 20;
/// The most hedges that a node can save up.
const BURST: u32 = 20;
/// A hedge is canceled after this time. If it is slow too, the query is expensive, and running it twice would only double its cost.
const HEDGE_TIMEOUT: Duration = Duration::from_secs(1);
/// A read of old data is slow on every replica, so its hedge begins so many times later and may take so many times longer.
const OLD_DATA_FACTOR: u32 = 5;

/// When a hedge begins, and how long it may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct HedgeTiming {
    delay: Duration,
    timeout: Duration,
}

impl HedgeTiming {
    pub(super) const fn new(hedge_after: Duration, is_recent: bool) -> Self {
        let factor = if is_recent { 1 } else { OLD_DATA_FACTOR };
        Self { delay: hedge_after.saturating_mul(factor), timeout: HEDGE_TIMEOUT.saturating_mul(factor) }
    }
}

/// Bounds the hedges of a node.
#[derive(Debug, Default)]
pub(super) struct Budget {
    /// The requests that must still be made to pay for past hedges.
    debt: Mutex<u32>,
}

impl Budget {
    fn count_request(&self) {
        let mut debt = self.debt.lock();
        *debt = debt.saturating_sub(1);
    }

    fn take(&self) -> bool {
        let mut debt = self.debt.lock();
        let is_allowed = *debt + REQUESTS_PER_HEDGE <= BURST * REQUESTS_PER_HEDGE;
        *debt += if is_allowed { REQUESTS_PER_HEDGE } else { 0 };
        is_allowed
    }
}

/// What became of a request that was slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The hedge succeeded first.
    Won,
    /// The hedge was not used.
    Lost,
    /// The budget allowed no hedge.
    Denied,
}

impl Outcome {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Won => "won",
            Self::Lost => "lost",
            Self::Denied => "denied",
        }
    }
}

/// Returns the result of `first`, or that of a hedge which begins after a delay and succeeds earlier. The other one is dropped.
///
/// `hedge` returns `None` if there is no other replica. Its future must do nothing until it is polled. Its errors are ignored.
pub(super) async fn race<T, E, F: Future<Output = Result<T, E>>>(
    budget: &Budget,
    timing: HedgeTiming,
    first: impl Future<Output = Result<T, E>>,
    hedge: impl FnOnce() -> Option<F>,
) -> (Result<T, E>, Option<Outcome>) {
    budget.count_request();
    let mut first = pin!(first);
    if let Ok(result) = timeout(timing.delay, &mut first).await {
        return (result, None);
    }
    let Some(second) = hedge().map(Box::pin) else { return (first.await, None) };
    if !budget.take() {
        return (first.await, Some(Outcome::Denied));
    }
    // The block drops the request as soon as it has timed out.
    let second = async move { timeout(timing.timeout, second).await.ok()?.ok() };
    tokio::select! {
        biased;
        result = first => (result, Some(Outcome::Lost)),
        Some(response) = second => (Ok(response), Some(Outcome::Won)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;
    use tokio::time::{Instant, sleep};

    const DELAY: Duration = Duration::from_millis(100);
    const RECENT: HedgeTiming = HedgeTiming::new(DELAY, true);

    type Response = Result<&'static str, &'static str>;

    async fn after(ms: u64, response: Response) -> Response {
        sleep(Duration::from_millis(ms)).await;
        response
    }

    /// Races two requests that take so many milliseconds. Also returns the milliseconds that the race took.
    async fn raced(budget: &Budget, first: (u64, Response), second: Option<(u64, Response)>) -> (Response, Option<Outcome>, u128) {
        let began = Instant::now();
        let (response, outcome) = race(budget, RECENT, after(first.0, first.1), || second.map(|(ms, response)| after(ms, response))).await;
        (response, outcome, began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_request_is_hedged_and_only_an_earlier_success_replaces_it() {
        let (budget, a, b) = (Budget::default(), Ok("a"), Ok("b"));
        assert_eq!(raced(&budget, (99, a), Some((0, b))).await, (a, None, 99));
        assert_eq!(raced(&budget, (500, a), None).await, (a, None, 500));
        assert_eq!(raced(&budget, (500, a), Some((10, b))).await, (b, Some(Outcome::Won), 110));
        assert_eq!(raced(&budget, (500, a), Some((450, b))).await, (a, Some(Outcome::Lost), 500));
        assert_eq!(raced(&budget, (500, a), Some((10, Err("b")))).await, (a, Some(Outcome::Lost), 500));
        assert_eq!(raced(&budget, (500, Err("a")), Some((450, b))).await, (Err("a"), Some(Outcome::Lost), 500));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hedge_that_is_slow_too_is_canceled_while_the_first_request_goes_on() {
        let ((running, dropped), budget, began) = (oneshot::channel::<()>(), Budget::default(), Instant::now());
        let second = async move {
            let _running = running;
            after(5000, Ok("b")).await
        };
        let ended = async { dropped.await.map_err(|_| began.elapsed()) };
        let (raced, ended) = tokio::join!(race(&budget, RECENT, after(9000, Ok("a")), || Some(second)), ended);
        assert_eq!((raced, ended), ((Ok("a"), Some(Outcome::Lost)), Err(DELAY + HEDGE_TIMEOUT)));
    }

    #[tokio::test(start_paused = true)]
    async fn hedges_are_a_bounded_share_even_after_many_fast_requests() {
        let budget = Budget::default();
        (0..100_000).for_each(|_| budget.count_request());
        let mut hedges = 0;
        for _ in 0..2000 {
            let (_, outcome, _) = raced(&budget, (500, Ok("a")), Some((10, Ok("b")))).await;
            hedges += u32::from(outcome != Some(Outcome::Denied));
        }
        assert_eq!(hedges, BURST + 1999 / REQUESTS_PER_HEDGE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hedge_of_old_data_begins_later_and_may_take_longer() {
        let began = Instant::now();
        let timing = HedgeTiming::new(DELAY, false);
        let (response, _) = race(&Budget::default(), timing, after(60_000, Ok("a")), || Some(after(3000, Ok("b")))).await;
        assert_eq!((response, began.elapsed().as_millis()), (Ok("b"), 3500));
    }
}
