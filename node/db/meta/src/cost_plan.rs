//! The marks of the drop and retention rules that a cost plan has generated. Stored from feature level 9 on.

use crate::ingest::IngestRecord;
use model::Timestamp;
use relabel::{DROP_MARK, RelabelRule};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The metrics that the generated drop rules of a workspace may name.
pub const DROPPED_METRICS_MAX: usize = 10_000;
/// The characters that are escaped in an alternation.
const SPECIAL: &str = r"\.+*?()|[]{}^$";

/// The metrics of generated rules, by name.
pub type PlannedMetrics = BTreeMap<String, PlannedMetric>;

/// What a plan predicted for one metric, and when it was applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PlannedMetric {
    /// The active series to be saved.
    pub series: u64,
    /// The bytes to be saved on one replica over the workspace's retention.
    pub bytes: u64,
    /// The bytes that the metric added per day before.
    pub bytes_per_day: u64,
    /// The cluster time at which the rule was set for this metric. The server sets it, whatever a client sends.
    pub since_ms: Timestamp,
}

/// Why the marks of rules are not valid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MarkError {
    /// A marked rule does something other than drop a list of names.
    #[error("rule {number}: the replacement {DROP_MARK:?} is only for rules that drop a list of metric names; remove it from this rule")]
    NotGenerated {
        /// The position of the rule, from 1.
        number: usize,
    },
    /// See [`DROPPED_METRICS_MAX`].
    #[error("cost plans can drop at most {DROPPED_METRICS_MAX} metrics of a workspace")]
    TooMany,
}

/// Returns a regular expression that matches exactly `names`.
pub fn alternation<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let escaped = |name: &str| name.chars().flat_map(|c| SPECIAL.contains(c).then_some('\\').into_iter().chain([c])).collect::<String>();
    names.into_iter().map(escaped).collect::<Vec<_>>().join("|")
}

/// The inverse of [`alternation`]. Returns `None` for any other pattern.
#[must_use]
pub fn names_of(pattern: &str) -> Option<Vec<String>> {
    let (mut names, mut chars) = (vec![String::new()], pattern.chars());
    while let Some(c) = chars.next() {
        match c {
            '|' if names.len() > DROPPED_METRICS_MAX => return None,
            '|' => names.push(String::new()),
            '\\' => names.last_mut()?.push(chars.next().filter(|c| SPECIAL.contains(*c))?),
            c if SPECIAL.contains(c) => return None,
            c => names.last_mut()?.push(c),
        }
    }
    names.iter().all(|name| !name.is_empty()).then_some(names)
}

impl IngestRecord {
    /// Makes [`Self::cost_plan`] list exactly the metrics of the marked rules. A metric that `stored` lists keeps its record.
    ///
    /// # Errors
    /// See [`MarkError`].
    pub fn index_generated(&mut self, stored: &Self, now_ms: Timestamp) -> Result<(), MarkError> {
        let given = std::mem::take(&mut self.cost_plan);
        for (number, rule) in (1..).zip(&self.write_relabel_configs).filter(|(_, rule)| rule.is_generated()) {
            let names = names_of(&rule.regex).filter(|_| *rule == RelabelRule::generated(rule.regex.clone()));
            for name in names.ok_or(MarkError::NotGenerated { number })? {
                let new = PlannedMetric { since_ms: now_ms, ..given.get(&name).copied().unwrap_or_default() };
                let metric = stored.cost_plan.get(&name).copied().unwrap_or(new);
                self.cost_plan.insert(name, metric);
            }
            if self.cost_plan.len() > DROPPED_METRICS_MAX {
                return Err(MarkError::TooMany);
            }
        }
        Ok(())
    }
}

/// Returns an estimate of the bytes that `metrics` take in the state.
pub(crate) fn stored_bytes(metrics: &PlannedMetrics) -> usize {
    metrics.keys().map(|name| name.len() + size_of::<PlannedMetric>()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::regex::Regex;

    #[test]
    fn an_alternation_matches_exactly_its_names() {
        let mut names = ["a.b", "x|y", "größe", "\\d+ (\"q\")\n", "^[a]{2}$", "*?", "}]"];
        let pattern = alternation(names);
        assert_eq!(names_of(&pattern).unwrap(), names);
        names.sort_unstable();
        assert_eq!(Regex::anchored(&pattern).unwrap().set_matches().unwrap(), names);
        for other in ["", "a|", "go_.*", "(a)", "a\\d", "a\\"] {
            assert_eq!(names_of(other), None, "{other}");
        }
    }

    #[test]
    fn the_index_follows_the_marked_rules_and_keeps_its_records() {
        let own = RelabelRule { replacement: "$1".to_owned(), ..RelabelRule::generated("own".to_owned()) };
        let record = |regex: &str| IngestRecord {
            write_relabel_configs: vec![own.clone(), RelabelRule::generated(regex.to_owned())],
            ..IngestRecord::default()
        };
        let metric = |series, since_ms| PlannedMetric { series, since_ms, ..PlannedMetric::default() };
        let mut first = record("a|b");
        first.cost_plan = [("a".to_owned(), metric(7, -1)), ("own".to_owned(), metric(1, 1))].into();
        first.index_generated(&IngestRecord::default(), 10).unwrap();
        assert_eq!(first.cost_plan, [("a".to_owned(), metric(7, 10)), ("b".to_owned(), metric(0, 10))].into());
        let mut second = record("a|c");
        second.index_generated(&first, 20).unwrap();
        assert_eq!(second.cost_plan, [("a".to_owned(), metric(7, 10)), ("c".to_owned(), metric(0, 20))].into());
        assert_eq!(record("a.*").index_generated(&first, 20), Err(MarkError::NotGenerated { number: 2 }));
    }
}
