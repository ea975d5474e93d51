//! Notes which metrics the reads of this node ask for. The [`Sender`] adds the notes to the [`State`](metric_usage::State) that the control
//! group of each workspace replicates, and `cost::usage` analyzes that state.
//!
//! A query that was seen before costs one hash of its text and a few increments.

mod sender;
mod tally;

pub use sender::Sender;
pub use tally::Tracker;

pub(crate) use sender::Outbox;

use crate::QueryHandle;
use crate::federation::{Federation, Member};
use metric_usage::{Demand, Fact, Names, age_class_ms};
use model::{Matcher, Timestamp};
use promql::Plan;
use promql::usage::{exact_name, needed_labels, selectors};
use std::collections::BTreeMap;
use std::slice;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The longest text of an aggregation that is counted.
const AGGREGATE_BYTES_MAX: usize = 512;

/// Notes a PromQL query.
pub(crate) fn note_query(node: &QueryHandle, workspaces: &Federation, text: &str, plan: &Plan) {
    let Some(now_ms) = now_ms(node) else { return };
    let age_ms = |after_ms| age_class_ms(now_ms.saturating_sub(after_ms));
    let is_alone = workspaces.only().is_some();
    let mix = |seed: u64, (after_ms, _)| xxh3_64_with_seed(&age_ms(after_ms).unwrap_or(0).to_le_bytes(), seed);
    let key = xxh3_64_with_seed(text.as_bytes(), plan.spans().fold(u64::from(is_alone), mix));
    for member in workspaces.members() {
        if node.usage().count_again(member.id(), key) {
            continue;
        }
        let mut facts = Facts::of(member);
        for selector in selectors(plan) {
            facts.add(selector.matchers, Demand { labels: selector.labels(), age_ms: age_ms(selector.after_ms) });
            if let Some(metric) = exact_name(selector.matchers).filter(|_| is_alone)
                && let Some(expr) = selector.aggregate().filter(|expr| expr.len() <= AGGREGATE_BYTES_MAX)
            {
                facts.demands.insert(Names::Aggregate { metric: metric.to_owned(), expr }, Demand::ALL);
            }
        }
        facts.count(node, Some(key));
    }
}

/// Notes a read of the series that any of `matcher_sets` selects, from `start_ms` on. `shown` is the only label that it shows, if any.
pub fn note_selectors(
    node: &QueryHandle,
    workspaces: &Federation,
    matcher_sets: &[Vec<Matcher>],
    start_ms: Timestamp,
    shown: Option<&String>,
) {
    let Some(now_ms) = now_ms(node).filter(|_| !matcher_sets.is_empty()) else { return };
    let age_ms = age_class_ms(now_ms.saturating_sub(start_ms));
    for member in workspaces.members() {
        let mut facts = Facts::of(member);
        for matchers in matcher_sets {
            facts.add(matchers, Demand { labels: shown.map(|label| needed_labels(matchers, slice::from_ref(label))), age_ms });
        }
        facts.count(node, None);
    }
}

/// Returns the cluster time, or `None` if this node does not record queries.
fn now_ms(node: &QueryHandle) -> Option<Timestamp> {
    node.cluster().config().query.tracks_usage.then(|| node.cluster().clock().now_ms().saturating_add(node.usage().clock_offset_ms()))
}

/// What one request asks of one workspace.
struct Facts<'a> {
    member: &'a Member,
    demands: BTreeMap<Names, Demand>,
}

impl<'a> Facts<'a> {
    fn of(member: &'a Member) -> Self {
        Self { member, demands: BTreeMap::new() }
    }

    fn add(&mut self, matchers: &[Matcher], mut demand: Demand) {
        // A workspace must not learn what was asked of the others.
        let Some(own) = self.member.stored_matchers(matchers) else { return };
        let stored = |label: String| self.member.stored_name(&label).map(str::to_owned);
        demand.labels = demand.labels.map(|labels| labels.into_iter().filter_map(stored).collect());
        demand.add_to(&mut self.demands, Names::of(&own));
    }

    fn count(self, node: &QueryHandle, key: Option<u64>) {
        node.usage().count(self.member.id(), key, self.demands.into_iter().map(|(names, demand)| Fact { names, demand }));
    }
}
