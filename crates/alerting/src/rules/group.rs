//! Rule groups and rules.

use super::expand::Templates;
use super::{ALERT_NAME, ALERTS, ALERTS_FOR_STATE};
use model::Matcher;
use model::labels::METRIC_NAME;
use std::collections::BTreeMap;
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

/// Rules that are evaluated in order at the same times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleGroup {
    /// Its name, unique in its file.
    pub name: String,
    /// Time between evaluations, above 0; `None` for the default.
    pub interval_ms: Option<i64>,
    /// How far queries and samples lie before the evaluation time; `None` for the default.
    pub query_offset_ms: Option<i64>,
    /// The most alerts or series that one rule may produce; 0 for no limit.
    pub limit: u64,
    /// The fields that Prometheus lacks.
    pub mimir: MimirFields,
    /// Its rules.
    pub rules: Vec<Rule>,
    pub(super) labels: Arc<Templates>,
}

/// The fields of a group that Mimir adds to the format of Prometheus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MimirFields {
    /// Which names the query offset was given under. Clients compare what they read back with what they stored.
    pub(super) offset_names: Vec<&'static str>,
    /// Whether the group is evaluated at the multiples of its interval.
    pub is_aligned: bool,
    /// The workspaces that its queries read. If there are none, they read the group's own.
    pub source_tenants: Vec<String>,
}

/// What a rule produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleKind {
    /// Series.
    Recording,
    /// Alerts.
    Alerting,
}

/// A valid rule, with its templates parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// What it produces.
    pub kind: RuleKind,
    /// The name of the metric or alert.
    pub name: String,
    /// The query, as written.
    pub expr: String,
    /// How long an alert is pending before it fires.
    pub for_ms: i64,
    /// How long an alert fires after its condition has ended.
    pub keep_firing_for_ms: i64,
    pub(super) group_labels: Arc<Templates>,
    pub(super) labels: Templates,
    pub(super) annotations: Templates,
}

impl Rule {
    /// Returns the labels of the group and of the rule, with templates not expanded. The rule's take precedence.
    #[must_use]
    pub fn labels(&self) -> BTreeMap<&str, &str> {
        self.group_labels.sources().chain(self.labels.sources()).collect()
    }

    /// Returns the annotations, with templates not expanded.
    #[must_use]
    pub fn annotations(&self) -> BTreeMap<&str, &str> {
        self.annotations.sources().collect()
    }

    /// Returns whether a selector can match the series that this rule writes, as far as the metric name and `alertname` show.
    #[must_use]
    pub fn is_read_by(&self, selector: &[Matcher]) -> bool {
        let allows =
            |label: &str, value: &str| selector.iter().filter(|matcher| matcher.name == label).all(|matcher| matcher.matches(value));
        match self.kind {
            RuleKind::Recording => allows(METRIC_NAME, &self.name),
            RuleKind::Alerting => (allows(METRIC_NAME, ALERTS) || allows(METRIC_NAME, ALERTS_FOR_STATE)) && allows(ALERT_NAME, &self.name),
        }
    }
}

impl RuleGroup {
    /// Returns a key for each rule, under which its state survives edits of the group.
    ///
    /// As in Prometheus, a rule is identified by its name and labels, and rules that agree in both by their order. Keys are stored, so
    /// the hash must not change.
    #[must_use]
    pub fn rule_keys(&self) -> Vec<u64> {
        let mut occurrences = BTreeMap::<u64, u64>::new();
        let key = |rule: &Rule| {
            let kind = if rule.kind == RuleKind::Alerting { "alert" } else { "record" };
            let identity = hash([(kind, rule.name.as_str())].into_iter().chain(rule.labels()));
            let earlier = occurrences.entry(identity).or_default();
            *earlier += 1;
            identity.wrapping_add(*earlier - 1)
        };
        self.rules.iter().map(key).collect()
    }

    /// Returns the depth of each rule. Evaluating the rules by depth, and in their order within a depth, has the results of evaluating them
    /// in order, if the results are written after each depth. `selectors` has the matchers of each selector in each rule's query. Takes
    /// quadratic time.
    #[must_use]
    pub fn depths(&self, selectors: &[Vec<Vec<Matcher>>]) -> Vec<usize> {
        // The function `query` in a template can read any series.
        let reads_all: Vec<bool> = self.rules.iter().map(Rule::may_query).collect();
        let reads =
            |reader: usize, writer: &Rule| reads_all[reader] || selectors[reader].iter().any(|selector| writer.is_read_by(selector));
        let writes_alerts = |rule: &Rule| matches!(rule.name.as_str(), ALERTS | ALERTS_FOR_STATE);
        let mut depths: Vec<usize> = Vec::with_capacity(self.rules.len());
        for (index, rule) in self.rules.iter().enumerate() {
            let least = |(at, earlier): (usize, &Rule)| {
                // A rule must not overtake one that reads its previous result, or that may write the same series.
                let follows = || reads(at, rule) || earlier.name == rule.name || writes_alerts(earlier) || writes_alerts(rule);
                if reads(index, earlier) { Some(depths[at] + 1) } else { follows().then_some(depths[at]) }
            };
            depths.push(self.rules[..index].iter().enumerate().filter_map(least).max().unwrap_or(0));
        }
        depths
    }
}

/// Hashes pairs of texts. The byte 0xff does not occur in UTF-8, so it separates them.
pub(super) fn hash<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> u64 {
    let mut hasher = Xxh3::new();
    for text in pairs.into_iter().flat_map(|(name, value)| [name, value]) {
        hasher.update(text.as_bytes());
        hasher.update(&[0xff]);
    }
    hasher.digest()
}

/// Returns how long after each multiple of its interval a group is evaluated. The offsets spread groups over the interval.
#[must_use]
pub fn slot_offset_ms(file: &str, group: &str, interval_ms: i64) -> i64 {
    (hash([(file, group)]) % interval_ms.max(1).unsigned_abs()) as i64
}

/// Returns the last evaluation time that is not after `now_ms`.
#[must_use]
pub fn slot_at(now_ms: i64, interval_ms: i64, offset_ms: i64) -> i64 {
    now_ms - (now_ms - offset_ms).rem_euclid(interval_ms.max(1))
}
