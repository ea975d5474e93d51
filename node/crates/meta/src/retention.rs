//! Retention by selector: rules that keep some series of a workspace for a shorter time than the rest.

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
}

impl RetentionRule {
    /// Compiles the matchers.
    ///
    /// # Errors
    /// This binary cannot compile a regular expression that the binary which stored the rule could.
    pub fn compile(&self) -> Result<Vec<Matcher>, RegexError> {
        let compile = |StoredMatcher { name, op, value }: &StoredMatcher| {
            let op = match op {
                StoredOp::Equal => MatchOp::Equal,
                StoredOp::NotEqual => MatchOp::NotEqual,
                StoredOp::Regex => MatchOp::Regex,
                StoredOp::NotRegex => MatchOp::NotRegex,
            };
            Matcher::new(name, op, value)
        };
        self.matchers.iter().map(compile).collect()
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
    let record = |rule: RetentionRule| {
        let same = known.iter().find(|known| known.rule.matchers == rule.matchers);
        let set_ms = same.filter(|same| same.rule.days == rule.days).map_or(now_ms, |same| same.set_ms);
        // A longer rule admits imports into days that were deleted, so these must expire again.
        let deleted_before_ms = same.and_then(|same| same.deleted_before_ms).map(|done_ms| done_ms.min(rule.expired_before_ms(now_ms)));
        RetentionRecord { rule, set_ms, deleted_before_ms }
    };
    rules.into_iter().map(record).collect()
}
