//! What workspaces took that no shard knows of: samples that queries read, and those that were refused before they reached a shard.
//!
//! Nodes count them and tell the meta group in batches; a batch that comes twice counts once. The meta group keeps the sums beside its
//! state, as it does the audit log, so that they reach no node that does not ask.

use super::audit::Heard;
use super::state::is_zero;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Samples of one workspace, by what became of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Taken {
    /// Stored.
    #[serde(skip_serializing_if = "is_zero")]
    pub ingested: u64,
    /// Read by queries.
    #[serde(skip_serializing_if = "is_zero")]
    pub queried: u64,
    /// Refused, by reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub discarded: BTreeMap<String, u64>,
}

impl Taken {
    /// Whether it is nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds samples that were refused.
    pub fn discard(&mut self, reason: &str, samples: u64) {
        if samples == 0 {
            return;
        }
        match self.discarded.get_mut(reason) {
            Some(sum) => *sum += samples,
            None => drop(self.discarded.insert(reason.to_owned(), samples)),
        }
    }

    /// Adds what `other` holds.
    pub fn add(&mut self, other: &Self) {
        self.ingested += other.ingested;
        self.queried += other.queried;
        other.discarded.iter().for_each(|(reason, samples)| self.discard(reason, *samples));
    }
}

/// What one node saw since its batch before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Batch {
    /// The node's store.
    pub store: u64,
    /// Names the start of its process.
    pub start: u64,
    /// Counts the batches of that start, from 1.
    pub number: u64,
    /// By workspace.
    pub taken: BTreeMap<String, Taken>,
}

/// What can be asked of the sums.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum UsageCommand {
    /// Adds to them, once.
    Add {
        /// What.
        batch: Batch,
    },
    /// Reads those of all workspaces.
    Read,
}

/// The sums since each workspace was created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UsageLog {
    batches: Heard,
    taken: BTreeMap<String, Taken>,
}

impl UsageLog {
    /// Whether nothing was ever told: then older binaries need not know of it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds a batch unless it was added already; `exists` tells which workspaces there are.
    pub fn add(&mut self, batch: Batch, exists: impl Fn(&str) -> bool) {
        let Batch { store, start, number, taken } = batch;
        if !self.batches.is_new(store, start, number) {
            return;
        }
        for (workspace, taken) in taken.into_iter().filter(|(workspace, _)| exists(workspace)) {
            self.taken.entry(workspace).or_default().add(&taken);
        }
    }

    /// Forgets a workspace, and returns its sums.
    pub fn forget(&mut self, workspace: &str) -> Option<Taken> {
        self.taken.remove(workspace)
    }

    /// The sums by workspace.
    #[must_use]
    pub fn taken(&self) -> &BTreeMap<String, Taken> {
        &self.taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{decode, encode};

    fn batch(store: u64, start: u64, number: u64, queried: u64) -> Batch {
        let mut taken = Taken { queried, ..Taken::default() };
        taken.discard("rate_limited", 2 * queried);
        Batch { store, start, number, taken: BTreeMap::from([("w".to_owned(), taken.clone()), ("gone".to_owned(), taken)]) }
    }

    #[test]
    fn a_batch_counts_once_and_only_for_workspaces_that_exist() {
        let mut log = UsageLog::default();
        let mut add = |batch: Batch| {
            log.add(batch, |workspace| workspace == "w");
            log.taken()["w"].queried
        };
        let told =
            [batch(1, 7, 1, 1), batch(1, 7, 1, 1), batch(1, 7, 2, 10), batch(2, 7, 1, 100), batch(1, 8, 1, 1000), batch(1, 8, 1, 1000)];
        assert_eq!(told.map(&mut add), [1, 1, 11, 111, 1111, 1111]);
        assert_eq!((log.taken().len(), log.taken()["w"].discarded["rate_limited"]), (1, 2222));
        assert_eq!(decode::<UsageLog>(&encode(&log)).unwrap(), log);
        log.forget("w");
        assert!(log.taken().is_empty() && !log.is_empty(), "what was told is not counted anew");
    }
}
