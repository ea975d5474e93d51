//! How far the alerts and recording rules of a group have been evaluated, where that differs from the group's cursor.

use crate::evaluator::state::Cursor;
use db_client::TargetScope;
use model::{Labels, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The position of the alerts of one scope, or of a recording rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScopeCursor {
    pub(super) evaluated_ms: Timestamp,
    /// The slots between the two are skipped.
    pub(super) next_ms: Timestamp,
    /// Whether the rule was added during the wait, so that it has not been evaluated at all.
    pub(super) is_new: bool,
}

/// By rule key and scope. Each listed rule has the scope [`TargetScope::ALL`]. Only the leader has these. The replicated state has the
/// earliest slot of each rule, from which a new leader evaluates all its scopes.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleCursors(pub(super) BTreeMap<u64, BTreeMap<TargetScope, ScopeCursor>>);

/// How the alerts of one scope take part in a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ScopeTurn {
    /// The time of the slots that an outage has cost them since their last evaluation.
    pub(crate) unseen_ms: i64,
    /// Alerts that have fired by this time are not resolved, because a gap distorts their input.
    pub(crate) keeps_fired_by_ms: Option<Timestamp>,
}

/// How a rule takes part in a pass. It has `None` for the scopes that do not.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleTurn(pub(super) Arc<BTreeMap<TargetScope, Option<ScopeTurn>>>);

impl RuleTurn {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.values().all(Option::is_none)
    }

    pub(crate) fn of(&self, alert: &Labels) -> Option<ScopeTurn> {
        *TargetScope::of(alert).find_in(&self.0)?
    }
}

/// The evaluation of one slot, for the rules and scopes whose turn it is.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pass {
    pub(crate) slot: Cursor,
    /// By the index of the rule. It is empty if all rules are evaluated as usual.
    pub(crate) turns: BTreeMap<usize, RuleTurn>,
    /// How many evaluations of rules were skipped since their last ones.
    pub(crate) skipped: u64,
}

impl RuleCursors {
    /// Restores the cursors from the result of [`Self::earliest`].
    pub(crate) fn restore(earliest: &BTreeMap<u64, Timestamp>, interval_ms: i64) -> Self {
        let scopes = |evaluated_ms| {
            BTreeMap::from([(TargetScope::ALL, ScopeCursor { evaluated_ms, next_ms: evaluated_ms + interval_ms, is_new: false })])
        };
        Self(earliest.iter().map(|(key, evaluated_ms)| (*key, scopes(*evaluated_ms))).collect())
    }

    /// Adds a rule that is new in a group with the cursor `group_ms`. It continues from `moved_ms`, if it has waited in another group.
    pub(crate) fn add(&mut self, key: u64, group_ms: Timestamp, moved_ms: Option<Timestamp>) {
        let evaluated_ms = moved_ms.unwrap_or(group_ms).min(group_ms);
        let cursor = ScopeCursor { evaluated_ms, next_ms: evaluated_ms + 1, is_new: moved_ms.is_none() };
        self.0.entry(key).or_insert_with(|| BTreeMap::from([(TargetScope::ALL, cursor)]));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns, by rule key, the last slot that all scopes of the rule have evaluated.
    pub(crate) fn earliest(&self) -> BTreeMap<u64, Timestamp> {
        self.0.iter().filter_map(|(key, scopes)| Some((*key, scopes.values().map(|cursor| cursor.evaluated_ms).min()?))).collect()
    }

    /// Returns the last slot that an alert has evaluated, unless that is the group's cursor.
    pub(crate) fn evaluated_ms(&self, rule: u64, alert: &Labels) -> Option<Timestamp> {
        TargetScope::of(alert).find_in(self.0.get(&rule)?).map(|cursor| cursor.evaluated_ms)
    }

    /// Returns the cursors after `pass`, which leaves the group's cursor at `group_ms`. `keys` are those of the group's rules.
    pub(crate) fn after(&self, pass: &Pass, keys: impl Iterator<Item = u64>, group_ms: Timestamp) -> Self {
        let passed = ScopeCursor { evaluated_ms: pass.slot.slot_ms, next_ms: pass.slot.slot_ms + pass.slot.interval_ms, is_new: false };
        let mut after = Self::default();
        for (index, key) in keys.enumerate() {
            let (Some(scopes), Some(turn)) = (self.0.get(&key), pass.turns.get(&index)) else { continue };
            let moved =
                |(scope, cursor): (&TargetScope, &ScopeCursor)| (*scope, turn.0.get(scope).copied().flatten().map_or(*cursor, |_| passed));
            let scopes: BTreeMap<_, _> = scopes.iter().map(moved).collect();
            if scopes.values().any(|cursor| cursor.evaluated_ms < group_ms || cursor.is_new) {
                after.0.insert(key, scopes);
            }
        }
        after
    }
}
