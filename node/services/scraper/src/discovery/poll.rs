//! Turns a mechanism that is asked at intervals into a stream of changes.

use super::{DiscoveryError, GroupStream};
use futures::StreamExt;
use scrape_config::discovery::TargetGroup;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Marks a group that stands for a file or name that has never been read.
const UNREAD_LABEL: &str = "__unread__";
/// The longest pause after a failure, until there is a first list.
const FIRST_RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) type Groups = Vec<Arc<TargetGroup>>;

/// The outcome of asking once.
pub(super) struct Round {
    /// The latest known groups of each file, name or URL, or its [`unread`] group. Absent if the whole attempt failed.
    pub(super) parts: Option<Vec<Groups>>,
    /// The first failure.
    pub(super) error: Option<DiscoveryError>,
}

impl From<DiscoveryError> for Round {
    /// A failure that leaves the previous list as it is.
    fn from(error: DiscoveryError) -> Self {
        Self { parts: None, error: Some(error) }
    }
}

/// Stands for a file or name that has never been read, and whose targets have this discovered label. A new leader keeps those targets.
pub(super) fn unread(label: &str, value: &str) -> Groups {
    let labels = [(UNREAD_LABEL, label), (label, value)].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    vec![Arc::new(TargetGroup { targets: Vec::new(), labels })]
}

/// Returns the label and the value of a group that [`unread`] has made.
pub(crate) fn unread_origin(group: &TargetGroup) -> Option<(&String, &String)> {
    group.labels.get_key_value(group.labels.get(UNREAD_LABEL).filter(|_| group.targets.is_empty())?)
}

pub(super) trait Mechanism: Send + 'static {
    fn refresh(&mut self) -> impl Future<Output = Round> + Send;
}

struct Poller<M> {
    mechanism: M,
    interval: Duration,
    next: Instant,
    list: Option<Groups>,
    error: Option<String>,
    /// At most a list and an error.
    pending: VecDeque<Result<Groups, DiscoveryError>>,
}

pub(super) fn changes(mechanism: impl Mechanism, interval: Duration) -> GroupStream {
    let poller = Poller { mechanism, interval, next: Instant::now(), list: None, error: None, pending: VecDeque::new() };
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
        crate::metrics::scrapes::count_refresh(error.is_some());
        let is_read = |part: &Groups| part.iter().all(|group| unread_origin(group).is_none());
        let is_usable = |parts: &Vec<Groups>| self.list.is_some() || parts.is_empty() || parts.iter().any(is_read);
        let list = parts.filter(is_usable).map(|parts| parts.concat());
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
