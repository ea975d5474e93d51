//! The difference between two states, which nodes exchange in place of the whole state.
//!
//! The large maps are compared by entry, and everything else as JSON, so a new field needs no code here.

use super::{MetaState, ShardRecord, SharedMap, TokenRecord, WorkspaceRecord};
use crate::hidden::HiddenWorkspace;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Identifies a state. Of two states, the newer one has the greater version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// [`MetaState::revision`].
    pub revision: u64,
    /// [`MetaState::time_reports`].
    pub time_reports: u64,
    /// The number of recoveries. A recovery can reuse the revision of a state that was lost.
    pub recoveries: u64,
}

/// Turns one state into another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delta {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    workspaces: Vec<(String, Option<WorkspaceRecord>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    hidden: Vec<(u64, Option<HiddenWorkspace>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    shards: Vec<(u64, Option<ShardRecord>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tokens: Vec<(String, Option<TokenRecord>)>,
    /// Apart from the other fields, because it can be large and rarely changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    directory: Option<Patch>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    other: Option<Patch>,
}

/// A change of a JSON value. Unlike a JSON merge patch, it can set a member to null.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Patch {
    Set(Value),
    /// Changes members of an object, and removes those with `None`.
    Merge(BTreeMap<String, Option<Patch>>),
}

impl Patch {
    /// Returns `None` if the values are equal.
    fn between<T: Serialize + PartialEq>(before: &T, after: &T) -> serde_json::Result<Option<Self>> {
        if before == after {
            return Ok(None);
        }
        Ok(Some(Self::of_json(&serde_json::to_value(before)?, serde_json::to_value(after)?)))
    }

    fn of_json(before: &Value, after: Value) -> Self {
        match (before, after) {
            (Value::Object(before), Value::Object(after)) => {
                let removed = before.keys().filter(|name| !after.contains_key(*name));
                let mut members: BTreeMap<String, Option<Self>> = removed.map(|name| (name.clone(), None)).collect();
                for (name, value) in after.into_iter().filter(|(name, value)| before.get(name) != Some(value)) {
                    let patch = Self::of_json(before.get(&name).unwrap_or(&Value::Null), value);
                    members.insert(name, Some(patch));
                }
                Self::Merge(members)
            }
            (_, after) => Self::Set(after),
        }
    }

    fn apply<T: Serialize + DeserializeOwned>(patch: Option<Self>, before: T) -> serde_json::Result<T> {
        let Some(patch) = patch else { return Ok(before) };
        serde_json::from_value(patch.apply_to_json(serde_json::to_value(before)?))
    }

    fn apply_to_json(self, before: Value) -> Value {
        let members = match self {
            Self::Set(value) => return value,
            Self::Merge(members) => members,
        };
        let mut object = if let Value::Object(object) = before { object } else { serde_json::Map::new() };
        for (name, patch) in members {
            let before = object.remove(&name).unwrap_or_default();
            object.extend(patch.map(|patch| (name, patch.apply_to_json(before))));
        }
        Value::Object(object)
    }
}

impl MetaState {
    /// Returns the version of this state.
    #[must_use]
    pub fn version(&self) -> Version {
        Version { revision: self.revision, time_reports: self.time_reports, recoveries: self.recoveries.len() as u64 }
    }

    /// Returns the fields that [`Delta::other`] covers.
    fn other_fields(&self) -> Self {
        let (workspaces, hidden, shards, tokens, directory) = Default::default();
        Self { workspaces, hidden, shards, tokens, directory, ..self.clone() }
    }
}

impl Delta {
    /// Returns the delta from `before` to `after`.
    ///
    /// # Errors
    /// A state has no JSON form.
    pub fn between(before: &MetaState, after: &MetaState) -> serde_json::Result<Self> {
        Ok(Self {
            workspaces: changes(&before.workspaces, &after.workspaces),
            hidden: changes(&before.hidden, &after.hidden),
            shards: changes(&before.shards, &after.shards),
            tokens: changes(&before.tokens, &after.tokens),
            directory: Patch::between(&before.directory, &after.directory)?,
            other: Patch::between(&before.other_fields(), &after.other_fields())?,
        })
    }

    /// Returns the next state. `before` must be the state from which the delta was computed.
    ///
    /// # Errors
    /// The result is not a state that this binary knows.
    pub fn apply(self, before: &MetaState) -> serde_json::Result<MetaState> {
        Ok(MetaState {
            workspaces: changed(&before.workspaces, self.workspaces),
            hidden: changed(&before.hidden, self.hidden),
            shards: changed(&before.shards, self.shards),
            tokens: changed(&before.tokens, self.tokens),
            directory: Patch::apply(self.directory, before.directory.clone())?,
            ..Patch::apply(self.other, before.other_fields())?
        })
    }
}

fn changes<K: Ord + Clone, V: Clone + PartialEq>(before: &SharedMap<K, V>, after: &SharedMap<K, V>) -> Vec<(K, Option<V>)> {
    after.changes_since(before).into_iter().map(|(key, value)| (key.clone(), value.cloned())).collect()
}

fn changed<K: Ord + Clone, V: Clone>(before: &SharedMap<K, V>, changes: Vec<(K, Option<V>)>) -> SharedMap<K, V> {
    let mut after = before.clone();
    for (key, value) in changes {
        match value {
            Some(value) => after.insert(key, value),
            None => drop(after.remove(&key)),
        }
    }
    after
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::{ClockState, EARLIEST_MS};
    use crate::command::{decode, encode};
    use crate::service::ServiceCommand;
    use crate::testing::{created, founded, report, workspace};
    use crate::{LEVEL_SMALL_STATE, MetaCommand};
    use auth::directory::Command;
    use auth::id::{Id, IdKind};
    use proptest::prelude::*;

    fn command(state: &MetaState, kind: u8, n: u64) -> MetaCommand {
        let (id, store_id, now_ms) = (format!("w{}", n % 4), n % 4, EARLIEST_MS + n.cast_signed() * 1_000_000);
        match kind {
            0 => created(&id, 1, Some(&format!("t{n}"))),
            1 => MetaCommand::DeleteWorkspace { id, token: None },
            2 => MetaCommand::ReportTime { store_id, now_ms, synced: Some(n) },
            3 => MetaCommand::ReportSilent { stores: (0..n % 3).collect(), now_ms: Some(now_ms) },
            4 => MetaCommand::SetClock { from: state.clock, to: ClockState::new(now_ms) },
            5 => MetaCommand::RegisterStore { store_id: None, report: report(&format!("new-{n}"), "z") },
            6 => MetaCommand::Access {
                command: Command::CreateUser { name: id, id: Id::new(IdKind::User, [n as u8; 10]), tags: Default::default(), now_ms },
            },
            7 => MetaCommand::Access { command: Command::DeleteUser { name: id } },
            8 => MetaCommand::SetDraining { store_id, is_draining: n < 50 },
            _ => {
                MetaCommand::Serve { id, command: ServiceCommand::SetAlias { alias: (n < 50).then(|| n.to_string()) }, token: None, now_ms }
            }
        }
    }

    proptest! {
        #[test]
        fn a_node_that_applies_deltas_has_the_same_state(steps in prop::collection::vec((0..10u8, 0..100u64), 1..30)) {
            let mut state = MetaState { level: LEVEL_SMALL_STATE, ..founded(&["", "", ""]) };
            let mut follower: MetaState = decode(&encode(&state)).unwrap();
            for (kind, n) in steps {
                let before = state.clone();
                state.apply(command(&before, kind, n));
                let delta: Delta = decode(&encode(&Delta::between(&before, &state).unwrap())).unwrap();
                follower = delta.apply(&follower).unwrap();
                prop_assert_eq!(&follower, &state);
            }
        }
    }

    #[test]
    fn a_patch_distinguishes_null_from_a_removed_member() {
        let before = serde_json::json!({"a": 1, "b": {"c": 2, "d": 3}, "e": null, "f": 4});
        let after = serde_json::json!({"a": null, "b": {"c": 2}, "f": {"g": [null]}, "h": null});
        let patch: Option<Patch> = decode(&encode(&Patch::between(&before, &after).unwrap())).unwrap();
        assert_eq!(Patch::apply(patch, before).unwrap(), after);
    }

    #[test]
    fn a_time_report_makes_no_revision_and_its_delta_has_golden_bytes() {
        let mut state = founded(&["", "", ""]);
        workspace(&mut state, "w", 3);
        let report = |now_ms| MetaCommand::ReportTime { store_id: 2, now_ms, synced: None };
        (state.level, state.revision) = (LEVEL_SMALL_STATE - 1, 10);
        state.apply(report(8));
        assert_eq!(state.revision, 11, "as the last release applies it");
        assert!(!String::from_utf8_lossy(&encode(&state)).contains("time_reports"));
        state.level = LEVEL_SMALL_STATE;
        let before = state.clone();
        state.apply(report(9));
        assert!(state.revision == 11 && state.version() > before.version());
        let golden = r#"{"other":{"merge":{"stores":{"merge":{"2":{"merge":{"reported_ms":{"set":9}}}}},"time_reports":{"set":1}}}}"#;
        assert_eq!(encode(&Delta::between(&before, &state).unwrap())[1..], *golden.as_bytes());
    }
}
