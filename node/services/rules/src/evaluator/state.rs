//! The replicated state of a workspace's rule groups.

mod handover;
mod load;
mod publish;
#[cfg(test)]
mod tests;

use super::outage::{BacklogTimes, Outage, SampleGap};
use crate::group::WorkspaceState;
use alerting::rules::{Alert, Change, RuleState};
use model::Timestamp;
use publish::Publication;
use rule_definitions::definition::Output;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The size of a workspace's alerts up to which rules add to them.
pub(super) const ALERTS_BYTES_MAX: usize = 64 << 20;
/// The size at which `apply` drops what would add to it. Only groups that grow at the same time get from the first limit to this one.
const ALERTS_BYTES_HARD_MAX: usize = 96 << 20;

/// Names a rule group within its workspace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupId {
    /// The namespace, which the API calls the file.
    pub namespace: String,
    /// The name of the group.
    pub name: String,
}

impl GroupId {
    /// Returns the fields that name a rule of this group in the workspace's log.
    pub(super) fn log_fields<'a>(&'a self, rule: &'a str) -> [(&'static str, &'a str); 3] {
        [("name", rule), ("group", &self.name), ("namespace", &self.namespace)]
    }
}

/// The replicated state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// The newest revision of the meta state whose definitions a leader has acted on.
    pub(super) revision: u64,
    /// The size of all alerts, as [`alerting::rules::AlertLoad::stored_bytes`] counts it.
    pub(super) alerts_bytes: usize,
    /// By namespace and name.
    groups: BTreeMap<String, BTreeMap<String, GroupState>>,
    /// The outages of the last hour. Written from feature level 11 on. The last one is ongoing if the groups have fallen back for it,
    /// which a leader of 0.5.0 discards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) outages: Vec<Outage>,
    /// Up to this time, there was no outage besides `outages`. Only feature level 11 writes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outages_settled_ms: Option<Timestamp>,
    /// The backlogs that were seen to arrive after those outages. Written from feature level 12 on.
    #[serde(default, skip_serializing_if = "BacklogTimes::is_empty")]
    pub(super) backlogs: BacklogTimes,
    /// Whether the groups have fallen back for an outage from which they have not recovered. Written from feature level 13 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_fallen_back: bool,
}

/// The progress and the alerts of one rule group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupState {
    /// Counts the commits.
    pub(super) sequence: u64,
    pub(super) cursor: Cursor,
    /// The series that the last evaluation could write.
    pub(super) outputs: Vec<Output>,
    /// By rule key. Only rules that have alerts are listed.
    pub(super) rules: BTreeMap<u64, RuleAlerts>,
    /// The slots that rules have skipped because of outages. Only feature level 11 writes them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) gaps: BTreeMap<u64, Vec<SampleGap>>,
    /// By key, the rules that are behind the cursor, with the last slot that all their alerts have had. Written from feature level 12 on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) waiting: BTreeMap<u64, Timestamp>,
    /// The first parts of a commit that does not fit into one entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    staged: Vec<Vec<Edit>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RuleAlerts {
    pub(super) generator_url: String,
    pub(super) alerts: SharedAlerts,
}

/// The alerts of one rule. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SharedAlerts(pub Arc<RuleState>);

impl Serialize for SharedAlerts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        RuleState::serialize(&self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for SharedAlerts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        RuleState::deserialize(deserializer).map(Arc::new).map(Self)
    }
}

/// A slot with the schedule that it belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cursor {
    /// The evaluation time.
    pub slot_ms: Timestamp,
    /// The distance between slots.
    pub interval_ms: i64,
    /// How far queries and samples lie before the slot.
    pub query_offset_ms: i64,
}

impl Cursor {
    /// The timestamp of the slot's queries and samples.
    #[must_use]
    pub fn sample_ms(self) -> Timestamp {
        self.slot_ms.saturating_sub(self.query_offset_ms)
    }
}

/// One small part of a [`Commit`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Edit {
    /// Empties the list of outputs.
    ClearOutputs,
    /// Appends to the list of outputs.
    AddOutput(Output),
    /// Sets the link to a rule's expression. It precedes the changes of the rule's alerts.
    Link {
        /// The key of the rule.
        rule: u64,
        /// The link.
        generator_url: String,
    },
    /// Changes one alert.
    Alert {
        /// The key of the rule.
        rule: u64,
        /// The change.
        change: Change,
    },
    /// Gives the alerts of rules other keys, all at once. Written from feature level 9 on.
    Rekey {
        /// Each old key with the new one, which no other rule has afterwards.
        keys: Vec<(u64, u64)>,
    },
    /// Replaces the slots that a rule has skipped. Written from feature level 11 on.
    SetGaps {
        /// The key of the rule.
        rule: u64,
        /// The gaps in its results.
        gaps: Vec<SampleGap>,
    },
    /// Replaces the rules that are behind the cursor. Written from feature level 12 on.
    SetWaiting {
        /// By rule key, the last slot that all alerts of the rule have had.
        rules: BTreeMap<u64, Timestamp>,
    },
    /// Resolves and removes all alerts of a rule that no longer exists.
    RemoveRule {
        /// The key of the rule.
        rule: u64,
    },
}

/// The result of one slot.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Commit {
    /// The group.
    pub group: GroupId,
    /// The commit is ignored unless this is one more than the group's. The first commit creates the group.
    pub sequence: u64,
    /// The revision of the meta state that the group's definition was read from.
    pub revision: u64,
    /// The new cursor.
    pub cursor: Cursor,
    /// How many parts were staged for it.
    pub staged: usize,
    /// The edits that follow the staged ones.
    pub edits: Vec<Edit>,
}

/// A change of the replicated state. Applying one twice in a row has the effect of applying it once.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Command {
    /// Stores a part of the next commit, and drops all later parts. It has no visible effect.
    Stage {
        /// The group.
        group: GroupId,
        /// The position of the part, from 0.
        index: usize,
        /// Its edits.
        edits: Vec<Edit>,
    },
    /// Advances the cursor of a group and applies all edits at once.
    Commit(Commit),
    /// Removes a group and resolves its alerts.
    Remove {
        /// The group.
        group: GroupId,
    },
    /// Gives the alerts of a rule that is no longer defined to another rule. Written from feature level 9 on.
    Move {
        /// The group and the key of the rule that has them.
        from: (GroupId, u64),
        /// The group, which must have state, and the key of the rule that gets them.
        to: (GroupId, u64),
    },
    /// Replaces the recent outages. Written from feature level 11 on.
    SetOutages(Vec<Outage>),
    /// Notes that the stored outages are complete up to a time. Only feature level 11 writes it.
    SettleOutages(Timestamp),
    /// Replaces the times at which the lag of targets last shrank. Written from feature level 12 on.
    SetBacklogs(BacklogTimes),
    /// Notes that the groups have fallen back, or have recovered from that. Written from feature level 13 on.
    SetFallenBack(bool),
    /// Sets the labels that alerts get in the workspace's Alertmanager. Written from feature level 9 on.
    SetExternalLabels {
        /// The revision of the meta state that they were read from.
        revision: u64,
        /// The labels.
        labels: BTreeMap<String, String>,
    },
}

/// The result of a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It took effect.
    Applied {
        /// Changes of alerts that were dropped because of a limit.
        dropped: usize,
    },
    /// It does not follow from the state, typically because it has been applied before.
    Ignored,
}

impl State {
    pub(super) fn group(&self, id: &GroupId) -> Option<&GroupState> {
        self.groups.get(&id.namespace)?.get(&id.name)
    }

    pub(super) fn group_ids(&self) -> Vec<GroupId> {
        let ids = |(namespace, groups): (&String, &BTreeMap<String, GroupState>)| {
            groups.keys().map(|name| GroupId { namespace: namespace.clone(), name: name.clone() }).collect::<Vec<_>>()
        };
        self.groups.iter().flat_map(ids).collect()
    }

    /// Returns the newest evaluated slot, or the oldest slot that is not evaluated if that is earlier.
    fn evaluated_until_ms(&self) -> Option<Timestamp> {
        let cursors = || self.groups.values().flat_map(BTreeMap::values).map(|group| group.cursor);
        cursors().map(|cursor| cursor.slot_ms).max().min(cursors().map(|cursor| cursor.slot_ms.saturating_add(cursor.interval_ms)).min())
    }

    /// Returns the last slot of a rule that is behind in any group.
    pub(super) fn waiting_since_ms(&self, rule: u64) -> Option<Timestamp> {
        self.groups.values().flat_map(BTreeMap::values).filter_map(|group| group.waiting.get(&rule).copied()).min()
    }

    /// Returns the oldest slot that a rule has yet to evaluate.
    pub(crate) fn oldest_pending_ms(&self) -> Option<Timestamp> {
        self.groups.values().flat_map(BTreeMap::values).map(GroupState::pending_ms).min()
    }

    /// Returns the time before which no further outage is looked for, or `None` without groups. One may have delayed `waiting_ms`.
    pub(super) fn outages_known_until_ms(&self, waiting_ms: Option<Timestamp>) -> Option<Timestamp> {
        let evaluated_ms = self.evaluated_until_ms()?.min(waiting_ms.unwrap_or(Timestamp::MAX));
        Some(evaluated_ms.max(self.outages_settled_ms.unwrap_or(Timestamp::MIN)))
    }

    /// Moves cursors and alerts that are after `now_ms` back.
    pub(crate) fn step_back(&mut self, now_ms: Timestamp) {
        self.outages_settled_ms = self.outages_settled_ms.filter(|settled_ms| *settled_ms <= now_ms);
        self.backlogs = BacklogTimes::default();
        for group in self.groups.values_mut().flat_map(BTreeMap::values_mut) {
            // A commit that was prepared before the step is ignored.
            group.sequence += 1;
            group.staged.clear();
            group.waiting.clear();
            let Cursor { slot_ms, interval_ms, .. } = group.cursor;
            group.cursor.slot_ms = slot_ms.min(now_ms - (now_ms - slot_ms).rem_euclid(interval_ms.max(1)));
            group.rules.values_mut().for_each(|rule| Arc::make_mut(&mut rule.alerts.0).step_back(now_ms));
        }
    }

    fn group_mut(&mut self, id: &GroupId) -> Option<&mut GroupState> {
        self.groups.get_mut(&id.namespace)?.get_mut(&id.name)
    }

    fn rules(&self) -> impl Iterator<Item = &RuleAlerts> {
        self.groups.values().flat_map(BTreeMap::values).flat_map(|group| group.rules.values())
    }

    pub(super) fn alert_count(&self) -> usize {
        self.rules().map(|rule| rule.alerts.0.len()).sum()
    }

    fn stage(&mut self, id: &GroupId, index: usize, edits: Vec<Edit>) -> Option<()> {
        let group = self.group_mut(id).filter(|group| index <= group.staged.len())?;
        group.staged.truncate(index);
        group.staged.push(edits);
        Some(())
    }

    fn commit(&mut self, Commit { group: id, sequence, revision, cursor, staged, edits }: Commit) -> Option<Publication> {
        let (last, parts) = self.group(&id).map_or((0, 0), |group| (group.sequence, group.staged.len()));
        if sequence != last + 1 || staged > parts {
            return None;
        }
        self.revision = self.revision.max(revision);
        let group = self.groups.entry(id.namespace).or_default().entry(id.name).or_default();
        (group.sequence, group.cursor) = (sequence, cursor);
        let mut publication = Publication::default();
        for edit in std::mem::take(&mut group.staged).into_iter().take(staged).flatten().chain(edits) {
            group.edit(edit, &mut self.alerts_bytes, &mut publication);
        }
        group.rules.retain(|_, rule| !rule.alerts.0.is_empty());
        Some(publication)
    }

    fn remove(&mut self, id: &GroupId) -> Option<Publication> {
        let namespace = self.groups.get_mut(&id.namespace)?;
        let mut group = namespace.remove(&id.name)?;
        if namespace.is_empty() {
            self.groups.remove(&id.namespace);
        }
        let mut publication = Publication::default();
        for rule in group.rules.keys().copied().collect::<Vec<_>>() {
            group.edit(Edit::RemoveRule { rule }, &mut self.alerts_bytes, &mut publication);
        }
        Some(publication)
    }
}

impl GroupState {
    /// Returns the oldest slot that one of its rules has yet to evaluate.
    pub(super) fn pending_ms(&self) -> Timestamp {
        self.waiting.values().copied().fold(self.cursor.slot_ms, Timestamp::min).saturating_add(self.cursor.interval_ms)
    }

    fn edit(&mut self, edit: Edit, bytes: &mut usize, publication: &mut Publication) {
        match edit {
            Edit::ClearOutputs => self.outputs.clear(),
            Edit::AddOutput(output) => self.outputs.push(output),
            Edit::Link { rule, generator_url } => self.rules.entry(rule).or_default().generator_url = generator_url,
            Edit::Alert { rule, change } => self.rules.entry(rule).or_default().change(change, bytes, publication),
            Edit::SetGaps { rule, gaps } if gaps.is_empty() => drop(self.gaps.remove(&rule)),
            Edit::SetGaps { rule, gaps } => drop(self.gaps.insert(rule, gaps)),
            Edit::SetWaiting { rules } => self.waiting = rules,
            Edit::Rekey { keys } => {
                let moved: Vec<_> = keys.into_iter().filter_map(|(from, to)| self.rules.remove(&from).map(|rule| (to, rule))).collect();
                self.rules.extend(moved);
            }
            Edit::RemoveRule { rule } => {
                let mut removed = self.rules.remove(&rule).unwrap_or_default();
                for key in removed.alerts.0.alerts().map(Alert::key).collect::<Vec<_>>() {
                    removed.change(Change::Remove { key }, bytes, publication);
                }
            }
        }
    }
}

impl RuleAlerts {
    fn change(&mut self, change: Change, bytes: &mut usize, publication: &mut Publication) {
        let alerts = Arc::make_mut(&mut self.alerts.0);
        let [before, after] = alerts.load_around(&change).map(|load| load.stored_bytes);
        let total = bytes.saturating_sub(before) + after;
        if after > before && total > ALERTS_BYTES_HARD_MAX {
            publication.dropped += 1;
            return;
        }
        *bytes = total;
        let annotated = if let Change::Annotations { key, .. } = change { Some(key) } else { None };
        if let Some(transition) = alerts.apply(change) {
            publication.transition(transition, &self.generator_url);
        } else if let Some(alert) = annotated.and_then(|key| alerts.get(key)) {
            publication.refresh(alert, &self.generator_url);
        }
    }
}

pub(crate) fn apply(state: &mut WorkspaceState, now_ms: Timestamp, command: Command) -> Outcome {
    let publication = match command {
        Command::Stage { group, index, edits } => state.evaluator.stage(&group, index, edits).map(|()| Publication::default()),
        Command::Commit(commit) => state.evaluator.commit(commit),
        Command::Remove { group } => state.evaluator.remove(&group),
        Command::Move { from, to } => state.evaluator.hand_over(&from, &to),
        Command::SetOutages(outages) => {
            state.evaluator.outages = outages;
            Some(Publication::default())
        }
        Command::SettleOutages(time_ms) => {
            state.evaluator.outages_settled_ms = Some(time_ms);
            Some(Publication::default())
        }
        Command::SetBacklogs(backlogs) => {
            state.evaluator.backlogs = backlogs;
            Some(Publication::default())
        }
        Command::SetFallenBack(has_fallen_back) => {
            state.evaluator.has_fallen_back = has_fallen_back;
            Some(Publication::default())
        }
        Command::SetExternalLabels { revision, labels } => {
            state.evaluator.revision = state.evaluator.revision.max(revision);
            return Outcome::Applied { dropped: publish::set_external_labels(state, now_ms, labels) };
        }
    };
    publication.map_or(Outcome::Ignored, |publication| Outcome::Applied { dropped: publication.publish(state, now_ms) })
}
