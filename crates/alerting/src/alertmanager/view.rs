//! Reads of the state: lists of alerts and silences, the history, and explanations.

pub mod answers;
mod events;
mod explain;

pub use events::EventFilter;

use super::alert::{Alert, Expiry, Fingerprint};
use super::config::Config;
use super::history::GroupName;
use super::limits::BATCH_BYTES;
use super::matchers::{self, MatcherSpec, all_match};
use super::mute::Muter;
use super::route;
use super::silence::Silence;
use super::state::{State, StoredAlert};
use model::Timestamp;
use model::regex::RegexError;
use serde::{Deserialize, Serialize};
use std::ops::Bound::{Excluded, Unbounded};

/// A firing alert with its routes and what mutes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertView {
    /// Its fingerprint.
    pub fingerprint: Fingerprint,
    /// The revision of its stored form.
    pub revision: u64,
    /// The alert. An alert from a rule has no end time, and is shown to end after `resolve_timeout`.
    pub alert: Alert,
    /// When it was last posted or changed.
    pub updated_ms: Timestamp,
    /// The IDs of its active silences, the oldest first.
    pub silenced_by: Vec<String>,
    /// An alert that inhibits it.
    pub inhibited_by: Option<Fingerprint>,
    /// Its groups, each with the time intervals that mute it.
    pub groups: Vec<(GroupName, Vec<String>)>,
}

impl AlertView {
    /// What it counts for in a page.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let groups = self.groups.iter().map(|(group, intervals)| group.bytes() + intervals.iter().map(String::len).sum::<usize>());
        self.alert.bytes() + groups.sum::<usize>() + self.silenced_by.iter().map(String::len).sum::<usize>()
    }
}

/// A part of a list that is sorted by key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// Whether more items follow the last one.
    pub has_more: bool,
}

impl<T> Page<T> {
    fn fill(mut source: impl Iterator<Item = T>, size: impl Fn(&T) -> usize) -> Self {
        let (mut items, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES {
            let Some(item) = source.next() else { return Self { items, has_more: false } };
            bytes += size(&item);
            items.push(item);
        }
        Self { items, has_more: source.next().is_some() }
    }
}

/// The state at one time.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The state.
    pub state: &'a State,
    /// The indexes, refreshed for `state`.
    pub muter: &'a Muter,
    /// The time.
    pub now_ms: Timestamp,
}

impl View<'_> {
    /// Returns the firing alerts that match `filter` and follow the fingerprint `after`.
    ///
    /// # Errors
    /// A regular expression is invalid.
    pub fn alerts(&self, filter: &[MatcherSpec], after: Option<Fingerprint>) -> Result<Page<AlertView>, RegexError> {
        let filter = matchers::compile(filter)?;
        let following = self.state.alerts().range((after.map_or(Unbounded, Excluded), Unbounded));
        let selected = following.filter(|(_, stored)| !stored.alert.is_resolved(self.now_ms) && all_match(&filter, &stored.alert.labels));
        Ok(Page::fill(selected.map(|(fingerprint, stored)| self.alert(*fingerprint, stored)), AlertView::bytes))
    }

    fn alert(&self, fingerprint: Fingerprint, stored: &StoredAlert) -> AlertView {
        let Self { config, muter, now_ms, .. } = *self;
        let mut alert = stored.alert.clone();
        if alert.expiry == Expiry::Rule {
            alert.ends_at_ms = now_ms.saturating_add(config.resolve_timeout_ms);
        }
        let group = |index: usize| {
            let route = &config.routes[index];
            let labels = route.group_labels(&alert.labels);
            (
                GroupName { id: route.group_id(&labels), receiver: config.receiver(route).name.clone(), labels },
                config.muting_intervals(route, now_ms),
            )
        };
        let mut silenced_by: Vec<String> = muter.silencer.silences_of(&stored.alert.labels, now_ms).map(str::to_owned).collect();
        silenced_by.sort_by_key(|id| self.state.silences().get(id).map(|silence| silence.updated_at_ms));
        AlertView {
            fingerprint,
            revision: stored.revision,
            updated_ms: stored.updated_ms,
            silenced_by,
            inhibited_by: muter.inhibitor.inhibitor_of(&config.inhibit_rules, &alert.labels, now_ms).map(|(_, source)| source),
            groups: route::matching(&config.routes, &alert.labels).into_iter().map(group).collect(),
            alert,
        }
    }

    /// Returns the silences that have each matcher of `filter` and follow the ID `after`.
    #[must_use]
    pub fn silences(&self, filter: &[MatcherSpec], after: Option<&str>) -> Page<(String, Silence)> {
        let following = self.state.silences().range::<str, _>((after.map_or(Unbounded, Excluded), Unbounded));
        let selected = following.filter(|(_, silence)| filter.iter().all(|matcher| silence.matchers.contains(matcher)));
        Page::fill(selected.map(|(id, silence)| (id.clone(), (**silence).clone())), |(_, silence)| silence.bytes())
    }
}
