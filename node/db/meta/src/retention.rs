//! Retention by selector: rules that keep some series of a workspace for a shorter time than the rest.

use crate::cost_plan::{PlannedMetric, PlannedMetrics};
use crate::precondition::Version;
use crate::state::Limits;
use model::regex::RegexError;
use model::{MatchOp, Matcher, Timestamp};
use serde::{Deserialize, Serialize};

/// Days of the longest retention of a workspace.
pub const RETENTION_DAYS_MAX: i64 = 36_500;
/// Retention rules of one workspace.
pub const RULES_MAX: usize = 16;
/// Bytes of the selector of a rule.
pub const SELECTOR_BYTES_MAX: usize = 4 << 10;
/// Milliseconds of a day.
pub const DAY_MS: i64 = 86_400_000;
/// Time after a rule is set before it deletes anything. Imports that were admitted under the earlier rules end within it.
pub const GRACE_MS: i64 = 15_000;
/// Time after a cost plan shortens the retention of a metric before that takes effect.
pub const PLAN_DELAY_MS: i64 = DAY_MS;
/// Time after the end of a day has expired before the day is deleted. Imports that were admitted just before end within it.
const MARGIN_MS: i64 = 3_600_000;

/// The operator of a stored matcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredOp {
    Equal,
    NotEqual,
    Regex,
    NotRegex,
}

/// A label matcher as the meta state stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredMatcher {
    name: String,
    op: StoredOp,
    value: String,
}

impl StoredMatcher {
    /// Compiles the matcher.
    ///
    /// # Errors
    /// This binary cannot compile its regular expression.
    pub fn compile(&self) -> Result<Matcher, RegexError> {
        let op = match self.op {
            StoredOp::Equal => MatchOp::Equal,
            StoredOp::NotEqual => MatchOp::NotEqual,
            StoredOp::Regex => MatchOp::Regex,
            StoredOp::NotRegex => MatchOp::NotRegex,
        };
        Matcher::new(&self.name, op, &self.value)
    }
}

impl From<&Matcher> for StoredMatcher {
    fn from(matcher: &Matcher) -> Self {
        let op = match matcher.op {
            MatchOp::Equal => StoredOp::Equal,
            MatchOp::NotEqual => StoredOp::NotEqual,
            MatchOp::Regex => StoredOp::Regex,
            MatchOp::NotRegex => StoredOp::NotRegex,
        };
        Self { name: matcher.name.clone(), op, value: matcher.value.clone() }
    }
}

/// A rule as a user sets it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetentionRule {
    /// The selector as it was written.
    pub selector: String,
    /// Its matchers.
    pub matchers: Vec<StoredMatcher>,
    /// For how many days matching series are kept.
    pub days: u32,
    /// The metrics that the selector names, if a cost plan has generated the rule.
    #[serde(default, skip_serializing_if = "PlannedMetrics::is_empty")]
    pub cost_plan: PlannedMetrics,
}

/// The time from which a generated rule may delete samples of a metric.
#[must_use]
pub fn start_ms(metric: &PlannedMetric) -> Timestamp {
    metric.since_ms.saturating_add(PLAN_DELAY_MS)
}

/// The version that a precondition is compared with. The progress of the rules does not change it.
#[must_use]
pub fn version(records: &[RetentionRecord]) -> Version {
    crate::conditional::version_of_json(&records.iter().map(|record| &record.rule).collect::<Vec<_>>())
}

impl RetentionRule {
    /// The time before which a generated rule neither deletes nor refuses samples.
    #[must_use]
    pub fn not_before_ms(&self) -> Option<Timestamp> {
        self.cost_plan.values().map(start_ms).max()
    }

    /// Whether the rule has yet to take effect at `now_ms`.
    #[must_use]
    pub fn is_pending(&self, now_ms: Timestamp) -> bool {
        self.not_before_ms().is_some_and(|start_ms| now_ms < start_ms)
    }

    /// Compiles the matchers.
    ///
    /// # Errors
    /// This binary cannot compile a regular expression that the binary which stored the rule could.
    pub fn compile(&self) -> Result<Vec<Matcher>, RegexError> {
        self.matchers.iter().map(StoredMatcher::compile).collect()
    }

    /// The oldest timestamp that the rule keeps at `now_ms`. Imports refuse older samples.
    #[must_use]
    pub fn oldest_ms(&self, now_ms: Timestamp) -> Timestamp {
        now_ms.saturating_sub(i64::from(self.days) * DAY_MS)
    }

    /// The start of the first day that the rule does not delete at `now_ms`.
    #[must_use]
    pub fn expired_before_ms(&self, now_ms: Timestamp) -> Timestamp {
        start_of_day(self.oldest_ms(now_ms).saturating_sub(MARGIN_MS))
    }
}

fn start_of_day(ms: Timestamp) -> Timestamp {
    ms.div_euclid(DAY_MS).saturating_mul(DAY_MS)
}

/// A rule in force, with its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetentionRecord {
    /// The rule.
    pub rule: RetentionRule,
    /// The cluster time at which it was set.
    pub set_ms: Timestamp,
    /// Matching samples before this start of a day have been deleted.
    pub deleted_before_ms: Option<Timestamp>,
}

impl RetentionRecord {
    /// The time from which the rule deletes samples.
    #[must_use]
    pub fn deletes_from_ms(&self) -> Timestamp {
        self.set_ms.max(self.rule.not_before_ms().unwrap_or(Timestamp::MIN)).saturating_add(GRACE_MS)
    }

    /// Starts the delay again at `now_ms` for the metrics of a generated rule that were still waiting at `then_ms`.
    pub fn restart_delay(&mut self, then_ms: Timestamp, now_ms: Timestamp) {
        for metric in self.rule.cost_plan.values_mut().filter(|metric| then_ms < start_ms(metric)) {
            (metric.since_ms, self.deleted_before_ms) = (now_ms, None);
        }
    }

    /// Returns the first and the last timestamp to delete at `now_ms`, if a day has expired since the last delete.
    ///
    /// The range leaves out the days that were deleted before, because a delete causes a rewrite of every day that it overlaps. The
    /// exception is a sample window longer than the rule, through which live writes can have reached those days again.
    #[must_use]
    pub fn due(&self, limits: &Limits, now_ms: Timestamp) -> Option<(Timestamp, Timestamp)> {
        let before_ms = self.rule.expired_before_ms(now_ms);
        let Some(done_ms) = self.deleted_before_ms else { return Some((Timestamp::MIN, before_ms.saturating_sub(1))) };
        let window_ms = limits.late_window_ms.max(limits.out_of_order_window_ms);
        let reach_ms = window_ms.saturating_sub(i64::from(self.rule.days) * DAY_MS).max(0);
        (done_ms < before_ms).then(|| (start_of_day(done_ms.saturating_sub(reach_ms)), before_ms - 1))
    }
}

/// Returns the records of `rules` when they replace `known`. A selector that stays keeps its progress.
pub(crate) fn replace(known: &[RetentionRecord], rules: Vec<RetentionRule>, now_ms: Timestamp) -> Vec<RetentionRecord> {
    let record = |mut rule: RetentionRule| {
        let same = known.iter().find(|known| known.rule.matchers == rule.matchers);
        // A client that sends back only the fields that it knows must not end the delay.
        if let Some(same) = same.filter(|_| rule.cost_plan.is_empty()) {
            rule.cost_plan.clone_from(&same.rule.cost_plan);
        }
        for (name, metric) in &mut rule.cost_plan {
            let as_short = known.iter().filter(|known| known.rule.days <= rule.days);
            metric.since_ms = as_short.filter_map(|known| Some(known.rule.cost_plan.get(name)?.since_ms)).min().unwrap_or(now_ms);
        }
        let set_ms = same.filter(|same| same.rule.days == rule.days).map_or(now_ms, |same| same.set_ms);
        // A longer rule admits imports into days that were deleted, so these must expire again.
        let deleted_before_ms = same.and_then(|same| same.deleted_before_ms).map(|done_ms| done_ms.min(rule.expired_before_ms(now_ms)));
        // So does a pending one.
        let deleted_before_ms = deleted_before_ms.filter(|_| !rule.is_pending(now_ms));
        RetentionRecord { rule, set_ms, deleted_before_ms }
    };
    rules.into_iter().map(record).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generated(names: &[&str], days: u32) -> RetentionRule {
        let matcher = Matcher::new("__name__", MatchOp::Regex, names.join("|")).unwrap();
        let cost_plan = names.iter().map(|name| ((*name).to_owned(), PlannedMetric::default())).collect();
        RetentionRule { selector: format!("{{{matcher}}}"), matchers: vec![StoredMatcher::from(&matcher)], days, cost_plan }
    }

    #[test]
    fn the_delay_starts_again_only_if_a_rule_deletes_more() {
        let mut known = replace(&[], vec![generated(&["a", "b"], 7)], 5);
        assert_eq!(known[0].deletes_from_ms(), 5 + DAY_MS + GRACE_MS, "whatever time the client has sent");
        known[0].deleted_before_ms = Some(-8 * DAY_MS);
        let after = |rule, now_ms| replace(&known, vec![rule], now_ms).remove(0);
        let now_ms = 3 * DAY_MS;
        for (names, days, is_pending) in [(&["a"][..], 7, false), (&["a", "b"], 8, false), (&["a", "b"], 6, true), (&["a", "c"], 7, true)] {
            assert_eq!(after(generated(names, days), now_ms).rule.is_pending(now_ms), is_pending, "{names:?} {days}");
        }
        assert_eq!(after(generated(&["a", "b"], 6), now_ms).deleted_before_ms, None, "imports can fill all days meanwhile");
        let unmarked = RetentionRule { cost_plan: PlannedMetrics::new(), ..generated(&["a", "b"], 7) };
        assert_eq!(after(unmarked, 6).rule, known[0].rule);
    }

    #[test]
    fn a_restart_delays_only_a_rule_that_was_pending() {
        for (then_ms, not_before_ms) in [(DAY_MS - 1, 10 * DAY_MS), (DAY_MS, DAY_MS)] {
            let mut record = replace(&[], vec![generated(&["a"], 7)], 0).remove(0);
            record.restart_delay(then_ms, 9 * DAY_MS);
            assert_eq!(record.rule.not_before_ms(), Some(not_before_ms));
        }
    }
}
