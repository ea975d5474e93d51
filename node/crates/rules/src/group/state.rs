//! The replicated state of a control group, and its log entries. Both are stored as JSON behind a version byte.

use crate::{alertmanager, evaluator};
use bytes::Bytes;
use model::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const VERSION: u8 = 1;

/// The state of all workspaces of one control group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupState {
    pub(super) workspaces: BTreeMap<String, WorkspaceState>,
}

/// The alerting state of one workspace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WorkspaceState {
    /// The cluster time of the newest entry. It decreases only when the clocks have gone back.
    pub time_ms: Timestamp,
    /// The progress and the alerts of its rule groups.
    pub evaluator: evaluator::State,
    /// The alerts, silences, notification log and history of its Alertmanager.
    pub alertmanager: alertmanager::State,
}

/// One log entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    pub(super) workspace: String,
    /// The cluster time at which the leader proposed the entry.
    pub(super) time_ms: Timestamp,
    /// The safe time, if it is earlier. Written from feature level 9 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) safe_ms: Option<Timestamp>,
    pub(super) command: Command,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Command {
    Evaluator(evaluator::Command),
    Alertmanager(alertmanager::Command),
    /// Removes the state of a deleted workspace.
    RemoveWorkspace,
    /// Moves the workspace's time back to that of the entry. Written from feature level 9 on.
    StepBack,
}

/// Why bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    #[error("a record of a control group has format version {found:?}, but this binary reads version {VERSION}")]
    Version { found: Option<u8> },
    #[error("a record of a control group is not understood by this binary: {0}")]
    Json(#[from] serde_json::Error),
}

impl GroupState {
    /// Applies an entry and returns its encoded outcome.
    pub(super) fn apply(&mut self, Entry { workspace, time_ms, safe_ms, command }: Entry) -> serde_json::Result<Bytes> {
        match command {
            Command::Evaluator(command) => {
                self.change(workspace, time_ms, safe_ms, |state, now_ms| evaluator::apply(state, now_ms, command))
            }
            Command::Alertmanager(command) => {
                self.change(workspace, time_ms, safe_ms, |state, now_ms| alertmanager::apply(state, now_ms, command))
            }
            Command::StepBack => {
                if let Some(state) = self.workspaces.get_mut(&workspace).filter(|state| state.time_ms > time_ms) {
                    state.evaluator.step_back(time_ms);
                    state.alertmanager.step_back(state.time_ms, time_ms);
                    state.time_ms = time_ms;
                }
                encode(&())
            }
            Command::RemoveWorkspace => {
                self.workspaces.remove(&workspace);
                encode(&())
            }
        }
    }

    fn change<T: Serialize>(
        &mut self,
        workspace: String,
        time_ms: Timestamp,
        safe_ms: Option<Timestamp>,
        apply: impl FnOnce(&mut WorkspaceState, Timestamp) -> T,
    ) -> serde_json::Result<Bytes> {
        let state = self.workspaces.entry(workspace).or_default();
        let now_ms = state.time_ms.max(time_ms);
        state.time_ms = now_ms;
        state.alertmanager.hold_expiry(safe_ms);
        let outcome = apply(state, now_ms);
        state.alertmanager.hold_expiry(None);
        encode(&outcome)
    }
}

pub(super) fn encode<T: Serialize>(value: &T) -> serde_json::Result<Bytes> {
    let mut bytes = vec![VERSION];
    serde_json::to_writer(&mut bytes, value)?;
    Ok(bytes.into())
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        Some((&VERSION, json)) => Ok(serde_json::from_slice(json)?),
        other => Err(DecodeError::Version { found: other.map(|(version, _)| *version) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alerting::alertmanager::log::Mark;
    use alerting::alertmanager::matchers::parse_list;
    use alerting::alertmanager::silence::{Silence, SilenceState};

    const T0: i64 = 1_800_000_000_000;
    const AHEAD: i64 = T0 + 365 * 24 * HOUR;
    const HOUR: i64 = 3_600_000;

    fn entry(time_ms: i64, safe_ms: Option<i64>, command: Command) -> Entry {
        Entry { workspace: "w".to_owned(), time_ms, safe_ms, command }
    }

    fn silence(id: &str, starts_at_ms: i64) -> Command {
        let silence = Silence { matchers: parse_list("a=1").unwrap(), starts_at_ms, ends_at_ms: starts_at_ms + HOUR, ..Silence::default() };
        Command::Alertmanager(alertmanager::Command::PutSilence { new_id: id.to_owned(), id: None, silence })
    }

    fn collect() -> Command {
        Command::Alertmanager(alertmanager::Command::Collect { alerts: Vec::new(), mark: Mark::default(), groups: Vec::new() })
    }

    #[test]
    fn entries_of_level_9_have_golden_bytes() {
        let golden = br#"{"workspace":"w","time_ms":7,"safe_ms":5,"command":"step_back"}"#;
        assert_eq!(encode(&entry(7, Some(5), Command::StepBack)).unwrap()[1..], *golden);
        let released = br#"{"workspace":"w","time_ms":7,"command":"remove_workspace"}"#;
        assert_eq!(encode(&entry(7, None, Command::RemoveWorkspace)).unwrap()[1..], *released);
    }

    #[test]
    fn c5_silences_and_history_outlast_a_provisional_jump() {
        let mut group = GroupState::default();
        for entry in
            [entry(T0, None, silence("before", T0)), entry(AHEAD, Some(T0), silence("during", AHEAD)), entry(AHEAD, Some(T0), collect())]
        {
            group.apply(decode(&encode(&entry).unwrap()).unwrap()).unwrap();
        }
        let mut confirmed = group.clone();
        confirmed.apply(entry(AHEAD, None, collect())).unwrap();
        assert_eq!(confirmed.workspaces["w"].alertmanager.silences().keys().collect::<Vec<_>>(), ["during"]);

        group.apply(entry(T0 + 1, None, Command::StepBack)).unwrap();
        let WorkspaceState { time_ms, alertmanager, .. } = &group.workspaces["w"];
        let states = |now_ms| alertmanager.silences().values().map(|silence| silence.state(now_ms)).collect::<Vec<_>>();
        assert_eq!((states(*time_ms), states(*time_ms + HOUR)), (vec![SilenceState::Active; 2], vec![SilenceState::Expired; 2]));
        assert_eq!(alertmanager.history().events().iter().map(|event| event.time_ms).collect::<Vec<_>>(), [T0, T0 + 1]);
    }
}
