//! What a control group replicates for each workspace, and the commands that change it.

use crate::{alertmanager, evaluator};
use bytes::Bytes;
use db_client::state::{Entry, GroupState, State, encode};
use model::Timestamp;
use model::planted::{self, Bug};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The replicated state of one workspace.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct WorkspaceState {
    /// The cluster time of the newest entry. It decreases only when the clocks have gone back.
    pub time_ms: Timestamp,
    /// The progress and the alerts of its rule groups.
    pub evaluator: evaluator::State,
    /// The alerts, silences, notification log and history of its Alertmanager.
    pub alertmanager: alertmanager::State,
    /// Its documents. Written from feature level 9 on.
    #[serde(default, skip_serializing_if = "documents::State::is_empty")]
    pub documents: documents::State,
    /// The metrics that its queries have asked for. Written from feature level 9 on.
    #[serde(default, skip_serializing_if = "metric_usage::State::is_empty")]
    pub usage: metric_usage::State,
}

impl Serialize for WorkspaceState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

/// The encoded state repeats the texts that rules, Alertmanager and the history share in memory.
impl<'de> Deserialize<'de> for WorkspaceState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut state = Self::deserialize(deserializer)?;
        state.alertmanager.share_texts(state.evaluator.annotations());
        Ok(state)
    }
}

/// The change in a log entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Changes the state of the rules.
    Evaluator(evaluator::Command),
    /// Changes the state of Alertmanager.
    Alertmanager(alertmanager::Command),
    /// Removes the state of a deleted workspace.
    RemoveWorkspace,
    /// Moves the workspace's time back to that of the entry. Written from feature level 9 on.
    StepBack,
    /// Stores or removes a document. Written from feature level 9 on.
    Document(documents::Change),
    /// Records queries. Written from feature level 9 on.
    Usage(metric_usage::Merge),
}

impl State for WorkspaceState {
    type Command = Command;

    const REMOVE: Command = Command::RemoveWorkspace;
    const STEP_BACK: Command = Command::StepBack;

    fn is_removal(command: &Command) -> bool {
        matches!(command, Command::RemoveWorkspace)
    }

    fn time_ms(&self) -> Timestamp {
        self.time_ms
    }

    fn apply(group: &mut GroupState<Self>, Entry { workspace, time_ms, safe_ms, command }: Entry<Command>) -> serde_json::Result<Bytes> {
        match command {
            Command::Evaluator(command) => {
                change(group, workspace, time_ms, safe_ms, |state, now_ms| evaluator::apply(state, now_ms, command))
            }
            Command::Alertmanager(command) => {
                change(group, workspace, time_ms, safe_ms, |state, now_ms| alertmanager::apply(state, now_ms, command))
            }
            Command::Document(command) => {
                change(group, workspace, time_ms, safe_ms, |state, now_ms| state.documents.apply(now_ms, command))
            }
            Command::Usage(merge) => change(group, workspace, time_ms, safe_ms, |state, now_ms| state.usage.apply(now_ms, merge)),
            Command::StepBack => {
                if let Some(state) = group.workspaces.get_mut(&workspace).filter(|state| state.time_ms > time_ms) {
                    state.evaluator.step_back(time_ms);
                    state.usage.step_back(time_ms);
                    state.alertmanager.step_back(state.time_ms, time_ms);
                    state.time_ms = time_ms;
                }
                encode(&())
            }
            Command::RemoveWorkspace => {
                group.workspaces.remove(&workspace);
                encode(&())
            }
        }
    }

    fn plant_bugs(&mut self) {
        if planted::is(Bug::CheckpointDropsRuleState) {
            self.evaluator = Default::default();
        }
        if planted::is(Bug::CheckpointDropsAlertmanager) {
            self.alertmanager = Default::default();
        }
    }
}

fn change<T: Serialize>(
    group: &mut GroupState<WorkspaceState>,
    workspace: String,
    time_ms: Timestamp,
    safe_ms: Option<Timestamp>,
    apply: impl FnOnce(&mut WorkspaceState, Timestamp) -> T,
) -> serde_json::Result<Bytes> {
    let state = group.workspaces.entry(workspace).or_default();
    let now_ms = state.time_ms.max(time_ms);
    state.time_ms = now_ms;
    state.alertmanager.hold_expiry(safe_ms);
    let outcome = apply(state, now_ms);
    state.alertmanager.hold_expiry(None);
    encode(&outcome)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alerting::alertmanager::log::Mark;
    use alerting::alertmanager::matchers::parse_list;
    use alerting::alertmanager::silence::{Silence, SilenceState};
    use db_client::state::decode;

    const T0: i64 = 1_800_000_000_000;
    const AHEAD: i64 = T0 + 365 * 24 * HOUR;
    const HOUR: i64 = 3_600_000;

    fn entry(time_ms: i64, safe_ms: Option<i64>, command: Command) -> Entry<Command> {
        Entry { workspace: "w".to_owned(), time_ms, safe_ms, command }
    }

    fn silence(id: &str, starts_at_ms: i64) -> Command {
        let silence = Silence { matchers: parse_list("a=1").unwrap(), starts_at_ms, ends_at_ms: starts_at_ms + HOUR, ..Silence::default() };
        Command::Alertmanager(alertmanager::Command::PutSilence { new_id: id.to_owned(), id: None, silence, expected: None, editor: None })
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
            WorkspaceState::apply(&mut group, decode(&encode(&entry).unwrap()).unwrap()).unwrap();
        }
        let mut confirmed = group.clone();
        WorkspaceState::apply(&mut confirmed, entry(AHEAD, None, collect())).unwrap();
        assert_eq!(confirmed.workspaces["w"].alertmanager.silences().keys().collect::<Vec<_>>(), ["during"]);

        WorkspaceState::apply(&mut group, entry(T0 + 1, None, Command::StepBack)).unwrap();
        let WorkspaceState { time_ms, alertmanager, .. } = &group.workspaces["w"];
        let states = |now_ms| alertmanager.silences().values().map(|silence| silence.state(now_ms)).collect::<Vec<_>>();
        assert_eq!((states(*time_ms), states(*time_ms + HOUR)), (vec![SilenceState::Active; 2], vec![SilenceState::Expired; 2]));
        assert_eq!(alertmanager.history().events().iter().map(|event| event.time_ms).collect::<Vec<_>>(), [T0, T0 + 1]);
    }
}
