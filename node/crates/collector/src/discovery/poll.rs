//! Turns a mechanism that is asked at intervals into a stream of changes.

use super::{DiscoveryError, GroupStream};
use futures::StreamExt;
use scrape::discovery::TargetGroup;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a list is held back while some of its files or names have never been read.
///
/// After a change of leader, such a list would end the series of their targets. Holding it back forever would let one broken file stop
/// all others.
pub(super) const INCOMPLETE_WAIT: Duration = Duration::from_secs(30);
/// The longest pause after a failure, until there is a first list.
const FIRST_RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) type Groups = Vec<Arc<TargetGroup>>;

/// The outcome of asking once.
pub(super) struct Round {
    /// The latest known groups of each file, name or URL, with `None` for one that has never been read. Absent if the whole attempt failed.
    pub(super) parts: Option<Vec<Option<Groups>>>,
    /// The first failure.
    pub(super) error: Option<DiscoveryError>,
}

impl From<DiscoveryError> for Round {
    /// A failure that leaves the previous list as it is.
    fn from(error: DiscoveryError) -> Self {
        Self { parts: None, error: Some(error) }
    }
}

pub(super) trait Mechanism: Send + 'static {
    fn refresh(&mut self) -> impl Future<Output = Round> + Send;
}

struct Poller<M> {
    mechanism: M,
    interval: Duration,
    start: Instant,
    next: Instant,
    list: Option<Groups>,
    error: Option<String>,
    /// At most a list and an error.
    pending: VecDeque<Result<Groups, DiscoveryError>>,
}

pub(super) fn changes(mechanism: impl Mechanism, interval: Duration) -> GroupStream {
    let start = Instant::now();
    let poller = Poller { mechanism, interval, start, next: start, list: None, error: None, pending: VecDeque::new() };
    let next = |mut poller: Poller<_>| async move {
        loop {
            if let Some(item) = poller.pending.pop_front() {
                return Some((item, poller));
            }
            poller.refresh().await;
        }
    };
    futures::stream::unfold(poller, next).boxed()
}

impl<M: Mechanism> Poller<M> {
    async fn refresh(&mut self) {
        tokio::time::sleep_until(self.next).await;
        let begun = Instant::now();
        let Round { parts, error } = self.mechanism.refresh().await;
        let has_waited = self.start.elapsed() >= INCOMPLETE_WAIT;
        let is_usable = |parts: &Vec<Option<Groups>>| {
            self.list.is_some() || parts.iter().all(Option::is_some) || has_waited && parts.iter().any(Option::is_some)
        };
        let list = parts.filter(is_usable).map(|parts| parts.into_iter().flatten().flatten().collect::<Groups>());
        let text = error.as_ref().map(ToString::to_string);
        let has_recovered = self.error.is_some() && text.is_none();
        if let Some(list) = list.filter(|list| has_recovered || self.list.as_ref() != Some(list)) {
            self.pending.push_back(Ok(list.clone()));
            self.list = Some(list);
        }
        if let Some(error) = error.filter(|_| !self.pending.is_empty() || text != self.error) {
            self.pending.push_back(Err(error));
        }
        self.error = text;
        self.next = begun + if self.list.is_some() { self.interval } else { self.interval.min(FIRST_RETRY_INTERVAL) };
    }
}
