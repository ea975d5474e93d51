//! What a read asks for, without the values of its labels. Control groups store these types as JSON.

use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};
use promql::usage::exact_name;
use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// The facts with a broad selector that a workspace keeps apart. Further ones are counted as [`Fact::other_broad`].
pub const BROAD_MAX: usize = 100;
const BROAD_CHARS_MAX: usize = 200;

const HOUR_MS: i64 = 3_600_000;
/// The upper bounds of the age classes. Each leaves room for a range selector at the start of a usual dashboard range.
const AGE_CLASS_HOURS: [i64; 11] = [2, 24, 2 * 24, 4 * 24, 8 * 24, 16 * 24, 32 * 24, 64 * 24, 96 * 24, 192 * 24, 384 * 24];
/// What is stored with a fact besides its own JSON.
const OVERHEAD_BYTES: usize = 80;

/// Rounds the age of a sample up to its class. Returns `None` beyond the last class.
#[must_use]
pub fn age_class_ms(age_ms: i64) -> Option<i64> {
    AGE_CLASS_HOURS.iter().map(|hours| hours * HOUR_MS).find(|bound_ms| age_ms <= *bound_ms)
}

/// The metrics that a selector can match.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Names {
    /// One metric.
    Exact(String),
    /// Those that match a selector, which has only matchers of the metric name.
    Pattern(String),
    /// Any metric. The text is the beginning of the selector.
    Broad(String),
    /// One metric, in an aggregation that a rule could record. The same read also has an [`Self::Exact`] fact.
    Aggregate {
        /// The name of the metric.
        metric: String,
        /// The aggregation.
        expr: String,
    },
}

impl Names {
    /// Classifies the matchers of a selector.
    #[must_use]
    pub fn of(matchers: &[Matcher]) -> Self {
        if let Some(name) = exact_name(matchers) {
            return Self::Exact(name.to_owned());
        }
        let of_name = || matchers.iter().filter(|matcher| matcher.name == METRIC_NAME);
        let restricts = |matcher: &Matcher| matcher.op == MatchOp::Regex && !matches!(matcher.value.trim_matches(['(', ')']), ".*" | ".+");
        if of_name().any(restricts) {
            Self::Pattern(selector_text(of_name()))
        } else {
            Self::Broad(selector_text(matchers.iter()).chars().take(BROAD_CHARS_MAX).collect())
        }
    }
}

fn selector_text<'a>(matchers: impl Iterator<Item = &'a Matcher>) -> String {
    format!("{{{}}}", matchers.map(ToString::to_string).collect::<Vec<_>>().join(","))
}

/// What a reader needs of a metric.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Demand {
    /// The labels, or `None` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeSet<String>>,
    /// The greatest age of a sample, or `None` if it has no known bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<i64>,
}

impl Demand {
    /// All labels and all samples.
    pub const ALL: Self = Self { labels: None, age_ms: None };

    /// Widens this demand so that it covers `other`.
    pub fn widen(&mut self, other: Self) {
        self.age_ms = self.age_ms.zip(other.age_ms).map(|(own, other)| own.max(other));
        match (&mut self.labels, other.labels) {
            (Some(own), Some(other)) => own.extend(other),
            _ => self.labels = None,
        }
    }

    /// Inserts this demand for `names`, or widens the one that is there.
    pub fn add_to(self, demands: &mut BTreeMap<Names, Self>, names: Names) {
        match demands.entry(names) {
            Entry::Vacant(entry) => drop(entry.insert(self)),
            Entry::Occupied(entry) => entry.into_mut().widen(self),
        }
    }
}

/// One way in which metrics are read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fact {
    /// The metrics.
    pub names: Names,
    /// What is needed of them.
    pub demand: Demand,
}

impl Fact {
    /// The fact that stands for all broad selectors beyond [`BROAD_MAX`].
    #[must_use]
    pub fn other_broad() -> Self {
        Self { names: Names::Broad("other selectors".to_owned()), demand: Demand::ALL }
    }

    /// Returns the bytes that the fact takes in the replicated state, at most.
    #[must_use]
    pub fn bytes(&self) -> usize {
        serde_json::to_vec(self).map_or(0, |json| json.len()) + OVERHEAD_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_is_broad_unless_it_restricts_the_name() {
        let names = |text| Names::of(&promql::parse_selector(text).unwrap());
        assert_eq!(names("up{job='a'}"), Names::Exact("up".to_owned()));
        assert_eq!(names("{__name__=~'a.*',job='a',__name__!='ab'}"), Names::Pattern(r#"{__name__=~"a.*",__name__!="ab"}"#.to_owned()));
        for text in [r#"{job="a"}"#, r#"{__name__=~"(.+)"}"#, r#"{__name__!~"go_.*",job="a"}"#] {
            assert_eq!(names(text), Names::Broad(text.to_owned()));
        }
    }

    #[test]
    fn ages_are_rounded_up() {
        let classes = [i64::MIN, 2 * HOUR_MS, 2 * HOUR_MS + 1, i64::MAX].map(age_class_ms);
        assert_eq!(classes, [Some(2 * HOUR_MS), Some(2 * HOUR_MS), Some(24 * HOUR_MS), None]);
    }
}
