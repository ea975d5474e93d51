//! What the meta group knows of the cold store: its ID, who owns it, and the folders of shards that no longer exist.
//!
//! The references to objects are in the shards. The leader of the meta group regularly commits a random *token* and then writes it to the
//! store. A token in the store that this state does not list was written by a copy of the cluster.

pub mod report;

use crate::{LEVEL_COLD, MetaResponse, MetaState};
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Tokens that are kept. The write of a deposed leader can arrive late.
const TOKENS_MAX: usize = 8;
/// Tokens that must follow the last use of an object before it is removed. A copy of the cluster has noticed them by then.
const TOKENS_BEFORE_REMOVAL: usize = 3;
/// Shards whose folders wait for removal. The objects of further shards stay in the store as orphans.
pub const RETIRED_MAX: usize = 16_384;

/// The cold store of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColdRecord {
    /// The random store ID, which is also the name of the cluster's folder. A recovery does not change it.
    pub store_id: String,
    /// The last value of `--cold.after` on which all nodes agreed.
    pub after_ms: Option<i64>,
    /// The newest tokens with the times of their commits, oldest first.
    pub tokens: Vec<(String, Timestamp)>,
    /// Whether the store is yet to be claimed: the newest token replaces whatever it has.
    pub is_claiming: bool,
    /// Whether another cluster was seen to use the folder since removal was last resumed.
    pub has_conflict: bool,
    /// The number of recoveries when removal was last resumed.
    pub recoveries: usize,
    /// Shards that no longer exist, with the time of the first token after that.
    pub retired: BTreeMap<u64, Option<Timestamp>>,
    /// By workspace, the number of the data key below which objects are rewritten.
    pub rewrites: BTreeMap<String, u32>,
}

/// Why no object is removed until an operator resumes the removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Pause {
    /// Another cluster uses the same folder. No day cools either.
    Conflict,
    /// The cluster was recovered from the loss of nodes.
    Recovery,
}

/// A change of the [`ColdRecord`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum ColdCommand {
    /// Starts to use a store that already holds the ID.
    Adopt {
        /// The ID that the proposer saw. No shard refers to that store.
        replaces: Option<String>,
        /// The new ID.
        store_id: String,
        /// The default age at which days cool.
        after_ms: Option<i64>,
        /// The first token.
        token: (String, Timestamp),
    },
    /// Sets the default age at which days cool.
    SetAfter {
        /// `None` turns the default off.
        after_ms: Option<i64>,
    },
    /// Adds a token.
    Advance {
        /// The newest token, which the proposer found in the store.
        from: String,
        /// The next one.
        token: (String, Timestamp),
    },
    /// Records that another cluster uses the folder.
    Conflict {
        /// The newest token that the proposer knew.
        at: String,
    },
    /// Ends a pause, and claims the store for this cluster.
    Resume {
        /// The token that replaces all others.
        token: (String, Timestamp),
    },
    /// Records that the folders of retired shards are empty.
    Removed {
        /// The shards.
        shards: Vec<u64>,
    },
    /// Has the objects of a workspace rewritten that do not use its newest data key.
    Rewrite {
        /// The workspace.
        id: String,
    },
}

impl ColdRecord {
    /// The newest token.
    #[must_use]
    pub fn token(&self) -> &str {
        self.tokens.last().map_or("", |(token, _)| token)
    }

    /// Whether this cluster has committed `token`.
    #[must_use]
    pub fn owns(&self, token: &str) -> bool {
        self.tokens.iter().any(|(own, _)| own == token)
    }

    /// Whether the cluster has held the store for several tokens after `since_ms`.
    #[must_use]
    pub fn is_held_since(&self, since_ms: Timestamp) -> bool {
        let later = self.tokens.iter().rev().take_while(|(_, at_ms)| *at_ms > since_ms);
        later.count() >= TOKENS_BEFORE_REMOVAL
    }

    fn add_token(&mut self, token: (String, Timestamp)) {
        let now_ms = token.1;
        self.tokens.push(token);
        self.tokens.drain(..self.tokens.len().saturating_sub(TOKENS_MAX));
        // The minimum undoes a time from a clock that was ahead.
        self.retired.values_mut().for_each(|since_ms| *since_ms = Some(since_ms.map_or(now_ms, |since_ms| since_ms.min(now_ms))));
        self.is_claiming = false;
    }
}

impl MetaState {
    /// Why the removal of cold objects is paused, if it is.
    #[must_use]
    pub fn cold_pause(&self) -> Option<Pause> {
        let cold = self.cold.as_ref()?;
        if cold.has_conflict { Some(Pause::Conflict) } else { (self.recoveries.len() != cold.recoveries).then_some(Pause::Recovery) }
    }

    pub(crate) fn change_cold(&mut self, command: ColdCommand) -> MetaResponse {
        let conflict = |reason: &str| MetaResponse::Conflict { id: "cold".to_owned(), reason: reason.to_owned() };
        if self.level < LEVEL_COLD {
            return conflict("the cold tier is available once every node is upgraded");
        }
        let (before, recoveries) = (self.cold.clone(), self.recoveries.len());
        match (command, &mut self.cold) {
            (ColdCommand::Adopt { store_id, .. }, Some(cold)) if cold.store_id == store_id => {}
            (ColdCommand::Adopt { replaces, store_id, after_ms, token }, cold) => {
                if cold.as_ref().map(|cold| &cold.store_id) != replaces.as_ref() {
                    return conflict("the cluster has another cold store");
                }
                let (tokens, retired, rewrites) = (vec![token], BTreeMap::new(), BTreeMap::new());
                *cold =
                    Some(ColdRecord { store_id, after_ms, tokens, is_claiming: true, has_conflict: false, recoveries, retired, rewrites });
            }
            (_, None) => return conflict("the cluster has no cold store"),
            (ColdCommand::SetAfter { after_ms }, Some(cold)) => cold.after_ms = after_ms,
            (ColdCommand::Advance { token, .. } | ColdCommand::Resume { token }, Some(cold)) if cold.owns(&token.0) => {}
            (ColdCommand::Advance { from: seen, .. } | ColdCommand::Conflict { at: seen }, Some(cold)) if cold.token() != seen => {
                return conflict("the token has changed");
            }
            (ColdCommand::Advance { token, .. }, Some(cold)) => cold.add_token(token),
            (ColdCommand::Conflict { .. }, Some(cold)) => cold.has_conflict = true,
            (ColdCommand::Resume { token }, Some(cold)) => {
                (cold.tokens, cold.is_claiming, cold.has_conflict, cold.recoveries) = (vec![token], true, false, recoveries);
            }
            (ColdCommand::Removed { shards }, Some(cold)) => cold.retired.retain(|shard, _| !shards.contains(shard)),
            (ColdCommand::Rewrite { id }, Some(cold)) => {
                let Some(workspace) = self.workspaces.get(&id) else { return MetaResponse::NotFound { id } };
                cold.rewrites.insert(id, u32::try_from(workspace.keys.older.len()).unwrap_or(u32::MAX));
            }
        }
        self.revision += u64::from(self.cold != before);
        MetaResponse::Revision { revision: self.revision }
    }

    /// Has the folder of a shard removed that leaves the state. Shard IDs are never reused.
    pub(crate) fn retire_cold_shard(&mut self, shard: u64) {
        if let Some(cold) = self.cold.as_mut().filter(|cold| cold.retired.len() < RETIRED_MAX) {
            cold.retired.entry(shard).or_default();
        }
    }

    /// Does the same for all shards of a workspace.
    pub(crate) fn retire_cold_workspace(&mut self, id: &str) {
        let Some(cold) = &mut self.cold else { return };
        cold.rewrites.remove(id);
        let shards: Vec<u64> = self.shards.values().filter(|record| record.workspace == id).map(|record| record.shard).collect();
        shards.into_iter().for_each(|shard| self.retire_cold_shard(shard));
    }
}

#[cfg(test)]
mod tests;
