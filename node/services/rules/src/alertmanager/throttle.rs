//! Pauses the deliveries to a server that limits their rate.
//!
//! A rate limit concerns all notification groups. If each only waited for itself, all would return at once and all but one would be
//! refused again. So they queue, and send one at a time until the server has stopped refusing.

use alerting::receivers::{Content, Message};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep_until};

/// The pause if the server names none or a shorter one.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Consecutive requests that must not be throttled before requests are concurrent again.
const SERIAL_REQUESTS: u32 = 8;
/// How long after its pause a throttle without deliveries is kept.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The indexes of receiver and integration, and the hash of the URL. A URL can be a template, and one server must not pause another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Destination((usize, usize), u64);

impl Destination {
    pub(super) fn of(integration: (usize, usize), message: &Message) -> Self {
        let url = match &message.content {
            Content::Http(http) => http.destination(),
            Content::Mail(_) => "",
        };
        Self(integration, xxhash_rust::xxh3::xxh3_64(url.as_bytes()))
    }
}

/// The destinations that have recently throttled a request.
#[derive(Debug, Default)]
pub(super) struct Throttles(Mutex<BTreeMap<Destination, Arc<Throttle>>>);

/// The queue of one destination.
#[derive(Debug)]
pub(super) struct Throttle {
    queue: Arc<tokio::sync::Mutex<()>>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug)]
struct State {
    paused_until: Instant,
    serial_requests: u32,
}

/// The permission to send. Hold it until the result is reported.
#[derive(Debug)]
pub(super) struct Turn {
    _exclusive: Option<OwnedMutexGuard<()>>,
}

impl Throttles {
    /// Returns the throttle that a request must wait for, if any.
    pub(super) fn find(&self, destination: Destination) -> Option<Arc<Throttle>> {
        self.0.lock().get(&destination).filter(|throttle| throttle.is_active()).cloned()
    }

    /// Notes the result of a request: the wait that the server asks for, or `None` if it has not throttled the request.
    pub(super) fn report(&self, destination: Destination, retry_after: Option<Duration>) {
        let (mut throttles, now) = (self.0.lock(), Instant::now());
        let Some(wait) = retry_after else {
            if let Some(throttle) = throttles.get(&destination) {
                let mut state = throttle.state.lock();
                state.serial_requests = state.serial_requests.saturating_sub(1);
            }
            return;
        };
        throttles.retain(|_, throttle| Arc::strong_count(throttle) > 1 || now < throttle.state.lock().paused_until + IDLE_MAX);
        let new = || Arc::new(Throttle { queue: Arc::default(), state: Mutex::new(State { paused_until: now, serial_requests: 0 }) });
        let mut state = throttles.entry(destination).or_insert_with(new).state.lock();
        *state = State { paused_until: state.paused_until.max(now + wait.max(PAUSE_MIN)), serial_requests: SERIAL_REQUESTS };
    }
}

impl Throttle {
    fn is_active(&self) -> bool {
        let state = *self.state.lock();
        state.serial_requests > 0 || Instant::now() < state.paused_until
    }

    /// Waits for the earlier callers and for the end of the pause. Dropping the future leaves the queue.
    pub(super) async fn wait(&self) -> Turn {
        let exclusive = Arc::clone(&self.queue).lock_owned().await;
        loop {
            let state = *self.state.lock();
            if state.paused_until <= Instant::now() {
                return Turn { _exclusive: (state.serial_requests > 0).then_some(exclusive) };
            }
            sleep_until(state.paused_until).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use tokio::time::sleep;

    const ONE: Destination = Destination((0, 0), 1);
    const LATENCY: Duration = Duration::from_millis(100);

    /// Delivers `count` notifications at once to a server that `answer` simulates. Returns the number of requests.
    async fn deliver(throttles: &Throttles, count: usize, answer: impl Fn() -> Option<Duration>) -> usize {
        let one = async |_| {
            for requests in 1.. {
                let _turn = match throttles.find(ONE) {
                    Some(throttle) => Some(throttle.wait().await),
                    None => None,
                };
                let retry_after = answer();
                sleep(LATENCY).await;
                throttles.report(ONE, retry_after);
                if retry_after.is_none() {
                    return requests;
                }
            }
            0
        };
        join_all((0..count).map(one)).await.into_iter().sum()
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_of_one_a_second_costs_each_notification_a_few_requests() {
        let (start, next) = (Instant::now(), Mutex::new(Instant::now()));
        let requests = deliver(&Throttles::default(), 100, || {
            let mut next = next.lock();
            if Instant::now() < *next {
                return Some(Duration::from_secs(1));
            }
            *next = Instant::now() + Duration::from_secs(1);
            None
        })
        .await;
        assert!(requests <= 300 && start.elapsed() < Duration::from_secs(125), "{requests} in {:?}", start.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_holds_one_destination_and_then_requests_become_concurrent_again() {
        let (throttles, start, pause) = (Throttles::default(), Instant::now(), Duration::from_secs(30));
        throttles.report(ONE, Some(pause));
        // Requests that were in progress end no pause.
        (0..20).for_each(|_| throttles.report(ONE, None));
        assert!(throttles.find(ONE).is_some() && throttles.find(Destination((0, 0), 2)).is_none());
        throttles.report(ONE, Some(Duration::ZERO));
        deliver(&throttles, 100, || None).await;
        assert_eq!(start.elapsed(), pause + LATENCY * (SERIAL_REQUESTS + 1));
        assert!(throttles.find(ONE).is_none());
        sleep(IDLE_MAX).await;
        throttles.report(Destination((0, 0), 2), Some(pause));
        assert_eq!(throttles.0.lock().len(), 1);
    }
}
