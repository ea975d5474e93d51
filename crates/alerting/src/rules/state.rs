//! The alerts of one rule, and the changes that replicate them. The JSON form of these types is stored.

use super::{AlertLoad, LateNotice};
use crate::LabelSet;
use crate::alertmanager::Shared;
use model::Labels;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state of an alert. The state of a rule is the greatest of its alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertState {
    /// Its condition does not hold.
    Inactive,
    /// Its condition has held for less than `for`.
    Pending,
    /// It fires.
    Firing,
}

impl AlertState {
    /// Returns `inactive`, `pending` or `firing`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Pending => "pending",
            Self::Firing => "firing",
        }
    }
}

/// The evaluation times at which an alert changed its state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifecycle {
    /// When its condition began to hold.
    pub active_at_ms: i64,
    /// When it began to fire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fired_at_ms: Option<i64>,
    /// When it stopped firing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolved_at_ms: Option<i64>,
    /// When its condition ended, if `keep_firing_for` made it fire longer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_firing_since_ms: Option<i64>,
    /// The slot of the last change, if slots up to it may be evaluated again. Written from feature level 12 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_ms: Option<i64>,
    /// Set if it has fired late. Written from feature level 12 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late: Option<LateNotice>,
}

impl Lifecycle {
    /// Returns the state that the times imply.
    #[must_use]
    pub fn state(&self) -> AlertState {
        match (self.fired_at_ms, self.resolved_at_ms) {
            (_, Some(_)) => AlertState::Inactive,
            (Some(_), None) => AlertState::Firing,
            (None, None) => AlertState::Pending,
        }
    }
}

/// An alert of a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// Its labels, with `alertname` and without external labels.
    #[serde(serialize_with = "serialize_labels", deserialize_with = "deserialize_labels")]
    pub labels: Labels,
    /// Its expanded annotations.
    #[serde(default, skip_serializing_if = "LabelSet::is_empty")]
    pub annotations: LabelSet,
    /// The bits of the query's value; those of 0 for a histogram.
    pub value_bits: u64,
    /// When it changed its state.
    pub lifecycle: Lifecycle,
}

impl Alert {
    /// Returns the hash of its labels, which identifies it within its rule.
    #[must_use]
    pub fn key(&self) -> u64 {
        super::group::hash(&self.labels)
    }

    /// Returns its state.
    #[must_use]
    pub fn state(&self) -> AlertState {
        self.lifecycle.state()
    }

    /// Returns what it takes.
    #[must_use]
    pub fn load(&self) -> AlertLoad {
        AlertLoad::of(&self.labels, &self.annotations)
    }

    /// Returns the query's value.
    #[must_use]
    pub fn value(&self) -> f64 {
        f64::from_bits(self.value_bits)
    }
}

fn serialize_labels<S: Serializer>(labels: &Labels, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(labels)
}

fn deserialize_labels<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Labels, D::Error> {
    let pairs = BTreeMap::<String, String>::deserialize(deserializer)?;
    Ok(super::merge_labels(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))))
}

/// A change to one alert. Applying a change twice has the effect of applying it once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// An alert became active. It replaces a resolved alert with the same labels.
    Put(Alert),
    /// An alert changed its state, or `keep_firing_for` began or ended.
    Lifecycle {
        /// See [`Alert::key`].
        key: u64,
        /// The new times.
        lifecycle: Lifecycle,
    },
    /// The annotations of an alert expanded to another text.
    Annotations {
        /// See [`Alert::key`].
        key: u64,
        /// The new annotations.
        annotations: LabelSet,
    },
    /// The value of an alert changed. No later evaluation depends on it, so it need not be replicated.
    Value {
        /// See [`Alert::key`].
        key: u64,
        /// The bits of the new value.
        value_bits: u64,
    },
    /// An alert is deleted: it was pending, it was resolved long ago, or its rule exceeded the limit.
    Remove {
        /// See [`Alert::key`].
        key: u64,
    },
}

/// A change of an alert's state. An alert that does not exist is inactive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transition {
    /// The state before.
    pub from: AlertState,
    /// The state after.
    pub to: AlertState,
    /// The alert after the change, or before it if it was removed.
    pub alert: Alert,
}

/// The pending, firing and recently resolved alerts of one rule. Serializes as a list of alerts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleState {
    /// Copies of the state share the alerts that have not changed.
    alerts: BTreeMap<u64, Arc<Alert>>,
    load: AlertLoad,
}

impl RuleState {
    /// Returns all alerts, including resolved ones, in the order of their keys.
    pub fn alerts(&self) -> impl Iterator<Item = &Alert> {
        self.alerts.values().map(Arc::as_ref)
    }

    /// Returns the alerts from the key `first` on, including resolved ones, with their keys.
    pub fn alerts_from(&self, first: u64) -> impl Iterator<Item = (u64, &Alert)> {
        self.alerts.range(first..).map(|(key, alert)| (*key, &**alert))
    }

    /// Returns what all alerts take, including resolved ones.
    #[must_use]
    pub fn load(&self) -> AlertLoad {
        self.load
    }

    /// Returns what the alert that `change` concerns takes before and after the change. Both are 0 if the change cannot affect that.
    #[must_use]
    pub fn load_around(&self, change: &Change) -> [AlertLoad; 2] {
        let stored = |key| self.get(key).map(Alert::load).unwrap_or_default();
        match change {
            Change::Put(alert) => [stored(alert.key()), alert.load()],
            Change::Annotations { key, annotations } => {
                [stored(*key), self.get(*key).map(|alert| AlertLoad::of(&alert.labels, annotations)).unwrap_or_default()]
            }
            Change::Remove { key } => [stored(*key), AlertLoad::default()],
            Change::Lifecycle { .. } | Change::Value { .. } => [AlertLoad::default(); 2],
        }
    }

    /// Returns by how much the changes of one evaluation increase the load.
    #[must_use]
    pub fn growth(&self, changes: &[Change]) -> AlertLoad {
        let add = |[freed, added]: [AlertLoad; 2], [before, after]: [AlertLoad; 2]| [freed + before, added + after];
        let [freed, added] = changes.iter().map(|change| self.load_around(change)).fold(Default::default(), add);
        added - freed
    }

    /// Returns the pending and firing alerts.
    pub fn active(&self) -> impl Iterator<Item = &Alert> {
        self.alerts().filter(|alert| alert.state() != AlertState::Inactive)
    }

    /// Returns the alert with a key.
    #[must_use]
    pub fn get(&self, key: u64) -> Option<&Alert> {
        self.alerts.get(&key).map(Arc::as_ref)
    }

    /// Returns the alert with these labels.
    #[must_use]
    pub fn find(&self, labels: &Labels) -> Option<&Alert> {
        self.get(super::group::hash(labels))
    }

    /// Returns false if the alert with these labels has been changed by the slot `slot_ms` or by a later one.
    #[must_use]
    pub fn is_due(&self, labels: &Labels, slot_ms: i64) -> bool {
        self.find(labels).is_none_or(|alert| alert.lifecycle.changed_ms < Some(slot_ms))
    }

    /// Returns the number of alerts, including resolved ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.alerts.len()
    }

    /// Returns whether there is no alert.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.alerts.is_empty()
    }

    /// Returns the state of the rule.
    #[must_use]
    pub fn state(&self) -> AlertState {
        self.alerts().map(Alert::state).max().unwrap_or(AlertState::Inactive)
    }

    /// Moves the times of alerts that are after `now_ms` back to it, so that `for` and `keep_firing_for` can elapse.
    pub fn step_back(&mut self, now_ms: i64) {
        for Alert { lifecycle, .. } in self.alerts.values_mut().map(Arc::make_mut) {
            let Lifecycle { active_at_ms, fired_at_ms, resolved_at_ms, keep_firing_since_ms, changed_ms, late } = lifecycle;
            *changed_ms = changed_ms.filter(|changed_ms| *changed_ms <= now_ms);
            *late = late.filter(|late| late.announced_ms <= now_ms);
            let times = [Some(active_at_ms), fired_at_ms.as_mut(), resolved_at_ms.as_mut(), keep_firing_since_ms.as_mut()];
            times.into_iter().flatten().for_each(|time_ms| *time_ms = now_ms.min(*time_ms));
        }
    }

    /// Applies a change, and returns the transition if it changed the state of an alert. A change to an unknown alert is ignored.
    pub fn apply(&mut self, change: Change) -> Option<Transition> {
        let transition = |from, to, alert: &Alert| (from != to).then(|| Transition { from, to, alert: alert.clone() });
        let [before, after] = self.load_around(&change);
        self.load = self.load - before + after;
        match change {
            Change::Put(alert) => {
                let key = alert.key();
                let result = transition(self.get(key).map_or(AlertState::Inactive, Alert::state), alert.state(), &alert);
                self.alerts.insert(key, Arc::new(alert));
                result
            }
            Change::Lifecycle { key, lifecycle } => {
                let alert = Arc::make_mut(self.alerts.get_mut(&key)?);
                let from = std::mem::replace(&mut alert.lifecycle, lifecycle).state();
                transition(from, lifecycle.state(), alert)
            }
            Change::Annotations { key, annotations } => {
                Arc::make_mut(self.alerts.get_mut(&key)?).annotations = annotations;
                None
            }
            Change::Value { key, value_bits } => {
                Arc::make_mut(self.alerts.get_mut(&key)?).value_bits = value_bits;
                None
            }
            Change::Remove { key } => self.alerts.remove(&key).and_then(|alert| transition(alert.state(), AlertState::Inactive, &alert)),
        }
    }
}

impl Serialize for RuleState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.alerts())
    }
}

impl<'de> Deserialize<'de> for RuleState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let listed = Vec::<Shared<Alert>>::deserialize(deserializer)?;
        let alerts: BTreeMap<u64, Arc<Alert>> = listed.iter().map(|alert| (alert.key(), Arc::clone(alert.as_arc()))).collect();
        Ok(Self { load: alerts.values().map(|alert| alert.load()).sum(), alerts })
    }
}
