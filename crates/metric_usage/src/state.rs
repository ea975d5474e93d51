//! The replicated record of the queries of one workspace.

use super::{BROAD_MAX, Fact, Names};
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The limit of one workspace's facts, on a node and in the replicated state.
pub const BYTES_MAX: usize = 1 << 20;

/// Facts with the number of reads since they were last taken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Batch {
    /// The facts and their counts.
    pub facts: Vec<(Fact, u64)>,
    /// Whether a fact was lost, so that the observation must begin again.
    pub has_loss: bool,
}

/// The aggregations that are kept. They only inform recommendations, so removing one is not a loss.
const AGGREGATES_MAX: usize = 200;
/// The stores whose last batch is remembered.
const SENDERS_MAX: usize = 256;

/// Adds a node's batch to the state. Repeating it changes no count.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Merge {
    /// The store that sends the batch.
    pub store: u64,
    /// Differs from the ID of the store's previous batch.
    pub id: u64,
    /// The facts and their counts.
    pub batch: Batch,
    /// Facts that were last seen before this time are removed.
    pub expired_before_ms: Timestamp,
}

/// When and how often a fact was seen. The times are those of log entries, and so never earlier than the reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seen {
    /// The time of the first batch with the fact.
    pub first_ms: Timestamp,
    /// The time of the last batch with the fact.
    pub last_ms: Timestamp,
    /// The number of reads.
    pub count: u64,
}

/// The facts of one workspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// Sorted by fact.
    pub facts: Vec<(Fact, Seen)>,
    /// Every read after this time has its fact.
    pub complete_after_ms: Timestamp,
    /// The sum of [`Fact::bytes`].
    pub bytes: usize,
    /// The ID of the last batch of each store.
    batches: BTreeMap<u64, u64>,
}

impl State {
    /// Whether nothing was ever recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Applies a committed batch.
    pub fn apply(&mut self, now_ms: Timestamp, Merge { store, id, batch, expired_before_ms }: Merge) {
        if self.batches.insert(store, id) == Some(id) {
            return;
        }
        if self.batches.len() > SENDERS_MAX {
            self.batches.pop_first();
        }
        if batch.has_loss {
            self.complete_after_ms = now_ms;
        }
        self.remove(|_, seen| seen.last_ms < expired_before_ms);
        let mut facts: BTreeMap<Fact, Seen> = std::mem::take(&mut self.facts).into_iter().collect();
        let is_broad = |fact: &Fact| matches!(fact.names, Names::Broad(_));
        let mut broad = facts.keys().filter(|fact| is_broad(fact)).count();
        for (fact, count) in batch.facts {
            let fact = if is_broad(&fact) && broad >= BROAD_MAX && !facts.contains_key(&fact) { Fact::other_broad() } else { fact };
            let seen = facts.entry(fact).or_insert_with_key(|fact| {
                self.bytes += fact.bytes();
                broad += usize::from(is_broad(fact));
                Seen { first_ms: now_ms, last_ms: now_ms, count: 0 }
            });
            (seen.last_ms, seen.count) = (now_ms, seen.count.saturating_add(count));
        }
        self.facts = facts.into_iter().collect();
        self.keep_frequent_aggregates();
        while self.bytes > BYTES_MAX && !self.facts.is_empty() {
            // A quarter at once, so that the next batches fit.
            let mut times: Vec<Timestamp> = self.facts.iter().map(|(_, seen)| seen.last_ms).collect();
            let (_, limit_ms, _) = times.select_nth_unstable(self.facts.len() / 4);
            self.remove(|_, seen| seen.last_ms <= *limit_ms);
        }
    }

    /// Follows a step of the clocks back to `now_ms`, after which the length of the observation is not known.
    pub fn step_back(&mut self, now_ms: Timestamp) {
        if !self.is_empty() {
            self.complete_after_ms = now_ms;
        }
        for (_, seen) in &mut self.facts {
            (seen.first_ms, seen.last_ms) = (seen.first_ms.min(now_ms), seen.last_ms.min(now_ms));
        }
    }

    fn keep_frequent_aggregates(&mut self) {
        let mut ranked: Vec<(Reverse<u64>, &Fact)> =
            self.facts.iter().filter(|(fact, _)| is_aggregate(fact)).map(|(fact, seen)| (Reverse(seen.count), fact)).collect();
        ranked.sort_unstable();
        if let Some((count, first)) = ranked.get(AGGREGATES_MAX).map(|(count, fact)| (*count, (*fact).clone())) {
            self.remove(|fact, seen| is_aggregate(fact) && (Reverse(seen.count), fact) >= (count, &first));
        }
    }

    /// Removes facts, and shortens the observation to the time after their last reads.
    fn remove(&mut self, is_removed: impl Fn(&Fact, &Seen) -> bool) {
        for (fact, seen) in self.facts.extract_if(.., |(fact, seen)| is_removed(fact, seen)) {
            self.bytes = self.bytes.saturating_sub(fact.bytes());
            if !is_aggregate(&fact) {
                self.complete_after_ms = self.complete_after_ms.max(seen.last_ms);
            }
        }
    }
}

fn is_aggregate(fact: &Fact) -> bool {
    matches!(fact.names, Names::Aggregate { .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Demand;

    fn merge(id: u64, names: impl IntoIterator<Item = Names>) -> Merge {
        let facts = names.into_iter().map(|names| (Fact { names, demand: Demand::ALL }, id)).collect();
        Merge { store: 1, id, batch: Batch { facts, has_loss: false }, expired_before_ms: 0 }
    }

    fn exact(name: &str) -> [Names; 1] {
        [Names::Exact(name.to_owned())]
    }

    #[test]
    fn a_repeated_batch_counts_once_and_the_formats_have_golden_bytes() {
        let mut state = State::default();
        for (now_ms, id) in [(10, 1), (20, 1), (30, 2)] {
            state.apply(now_ms, merge(id, exact("up")));
        }
        let fact = r#"{"names":{"exact":"up"},"demand":{}}"#;
        let golden = format!(
            r#"{{"facts":[[{fact},{{"first_ms":10,"last_ms":30,"count":3}}]],"complete_after_ms":0,"bytes":116,"batches":{{"1":2}}}}"#
        );
        assert_eq!(serde_json::to_string(&state).unwrap(), golden);
        assert_eq!(serde_json::from_str::<State>(&golden).unwrap(), state);
        let golden = format!(r#"{{"store":1,"id":1,"batch":{{"facts":[[{fact},1]],"has_loss":false}},"expired_before_ms":0}}"#);
        assert_eq!(serde_json::to_string(&merge(1, exact("up"))).unwrap(), golden);
    }

    #[test]
    fn whatever_is_forgotten_shortens_the_observation() {
        let mut state = State::default();
        state.apply(10, merge(1, exact("old")));
        state.apply(20, Merge { expired_before_ms: 11, ..merge(2, exact("new")) });
        assert_eq!((state.facts.len(), state.complete_after_ms), (1, 10));
        for id in 3..6 {
            state.apply(10 * id, merge(id.unsigned_abs(), (0..4000).map(|number| Names::Exact(format!("m{id}_{number}")))));
        }
        assert_eq!((state.facts.len(), state.complete_after_ms), (8000, 30));
        assert!(serde_json::to_vec(&state).unwrap().len() <= BYTES_MAX);
        state.apply(60, Merge { batch: Batch { facts: Vec::new(), has_loss: true }, ..merge(6, []) });
        assert_eq!(state.complete_after_ms, 60);
        state.step_back(5);
        assert!(state.complete_after_ms == 5 && state.facts.iter().all(|(_, seen)| seen.last_ms == 5));
    }

    #[test]
    fn many_broad_selectors_and_aggregations_do_not_shorten_the_observation() {
        let mut state = State::default();
        for id in [2, 3, 1] {
            let texts = || (0..150).map(move |number| format!("{id}_{number}"));
            let aggregates = texts().map(|expr| Names::Aggregate { metric: "up".to_owned(), expr });
            state.apply(10, merge(id, aggregates.chain(texts().map(Names::Broad))));
        }
        assert_eq!((state.facts.len(), state.complete_after_ms), (AGGREGATES_MAX + BROAD_MAX + 1, 0));
        assert_eq!(state.facts.iter().filter(|(fact, seen)| is_aggregate(fact) && seen.count == 3).count(), 150);
        assert_eq!(state.bytes, state.facts.iter().map(|(fact, _)| fact.bytes()).sum::<usize>());
    }
}
