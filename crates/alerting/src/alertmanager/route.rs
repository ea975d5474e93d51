//! The routing tree, and the notification groups that its routes form.

use super::Shared;
use super::alert::{Fingerprint, LabelSet, format_labels};
use super::matchers::all_match;
use model::{Matcher, Timestamp};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Identifies a notification group. It stays the same when other routes are added or removed.
pub type GroupId = Fingerprint;

/// The labels by which a route groups alerts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupBy {
    /// All labels, written `...`.
    All,
    /// These labels.
    Labels(Shared<BTreeSet<String>>),
}

/// The settings that a route inherits from its parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The index of the receiver in the configuration.
    pub receiver: usize,
    /// The labels that form a group.
    pub group_by: GroupBy,
    /// The time before the first notification of a group.
    pub group_wait_ms: i64,
    /// The time between the flushes of a group. Positive.
    pub group_interval_ms: i64,
    /// The time after which an unchanged notification is repeated.
    pub repeat_interval_ms: i64,
    /// Templates whose results the templates of the receiver can read.
    pub labels: LabelSet,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            receiver: 0,
            group_by: GroupBy::Labels(Shared::default()),
            group_wait_ms: 30_000,
            group_interval_ms: 5 * 60_000,
            repeat_interval_ms: 4 * 3_600_000,
            labels: LabelSet::default(),
        }
    }
}

/// A node of the routing tree.
#[derive(Clone, Debug)]
pub struct Route {
    /// The matchers of the route and its ancestors, as in Alertmanager's group keys.
    pub key: String,
    /// A hash of the key, the receiver, and the number of earlier routes that have the same two.
    pub identity: u64,
    /// Its line in the configuration.
    pub line: u64,
    /// Its own matchers.
    pub matchers: Vec<Matcher>,
    /// Whether its later siblings are tried after it has matched.
    pub continues: bool,
    /// The indexes of its children.
    pub children: Vec<usize>,
    /// For the root, the indexes of the top routes of additions. Each is tried, whatever the other routes take.
    pub added: Vec<usize>,
    /// Its own and its inherited settings.
    pub settings: Settings,
    /// The time intervals during which it is muted.
    pub mute_time_intervals: Vec<String>,
    /// If not empty, the time intervals outside of which it is muted.
    pub active_time_intervals: Vec<String>,
}

impl Route {
    /// Returns the labels of the group to which an alert belongs.
    #[must_use]
    pub fn group_labels(&self, labels: &LabelSet) -> LabelSet {
        let GroupBy::Labels(names) = &self.settings.group_by else { return labels.clone() };
        LabelSet::from_pairs(labels.iter().filter(|(name, _)| names.contains(*name)))
    }

    /// Returns the ID of the group that has these labels.
    #[must_use]
    pub fn group_id(&self, group_labels: &LabelSet) -> GroupId {
        Fingerprint(xxh3_64_with_seed(&Fingerprint::of(group_labels).0.to_le_bytes(), self.identity))
    }

    /// Returns Alertmanager's key of the group that has these labels.
    #[must_use]
    pub fn group_key(&self, group_labels: &LabelSet) -> String {
        format!("{}:{}", self.key, format_labels(group_labels))
    }

    /// Returns when a group is first flushed. An alert that is older than `group_wait` does not wait again.
    #[must_use]
    pub fn first_flush_ms(&self, starts_at_ms: Timestamp, received_ms: Timestamp) -> Timestamp {
        let wait_ms = self.settings.group_wait_ms;
        if starts_at_ms.saturating_add(wait_ms) < received_ms { received_ms } else { received_ms.saturating_add(wait_ms) }
    }

    /// Returns the time of the latest flush that is due, or `None` before the first one.
    #[must_use]
    pub fn latest_flush_ms(&self, first_flush_ms: Timestamp, now_ms: Timestamp) -> Option<Timestamp> {
        (now_ms >= first_flush_ms).then(|| now_ms - (now_ms - first_flush_ms) % self.settings.group_interval_ms)
    }

    /// Returns the time of the first flush after `now_ms`.
    #[must_use]
    pub fn next_flush_ms(&self, first_flush_ms: Timestamp, now_ms: Timestamp) -> Timestamp {
        self.latest_flush_ms(first_flush_ms, now_ms).map_or(first_flush_ms, |latest| latest.saturating_add(self.settings.group_interval_ms))
    }
}

/// Returns the indexes of the routes that take an alert. `routes[0]` is the root.
#[must_use]
pub fn matching(routes: &[Route], labels: &LabelSet) -> Vec<usize> {
    let mut found = Vec::new();
    descend(routes, 0, labels, &mut found);
    for &top in routes[0].added.iter().filter(|top| all_match(&routes[**top].matchers, labels)) {
        descend(routes, top, labels, &mut found);
    }
    found
}

/// The YAML reader bounds the depth of the recursion.
fn descend(routes: &[Route], index: usize, labels: &LabelSet, found: &mut Vec<usize>) {
    let before = found.len();
    for &child in routes[index].children.iter().filter(|child| all_match(&routes[**child].matchers, labels)) {
        descend(routes, child, labels, found);
        if !routes[child].continues {
            break;
        }
    }
    if found.len() == before {
        found.push(index);
    }
}
