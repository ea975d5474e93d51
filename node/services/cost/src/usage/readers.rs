//! The readers of a workspace's metrics, from all sources.

use super::ended::Ended;
use crate::assess::{PART_SUFFIXES, family};
use crate::existing::drops_by_name;
use meta::retention::DAY_MS;
use metric_usage::analysis::{Analysis, pattern_matchers};
use metric_usage::{Demand, Names, State};
use model::labels::METRIC_NAME;
use model::regex::Regex;
use model::{MatchOp, Matcher, Timestamp};
use relabel::RelabelRule;
use relabel::Relabelled;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The patterns that each name is compared with, and the memory of their compiled forms.
const PATTERNS_MAX: usize = 2000;
const PATTERNS_COST_MAX: usize = 64 << 20;

/// What kind of thing reads a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// Requests to the read API.
    Query,
    /// A stored alerting or recording rule.
    Rule,
    /// An uploaded Grafana dashboard.
    Dashboard,
    /// A saved page of the web UI.
    Page,
    /// The keep list of the workspace.
    Keep,
    /// A remote write destination.
    Destination,
}

/// One reader of a metric.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reader {
    /// Its kind.
    pub source: Source,
    /// A rule as `NAMESPACE/GROUP/NAME`, the name of a dashboard or a page, a pattern of the keep list, or the selector of queries unless they name the metric.
    pub name: String,
    /// The labels that it needs, or `None` if it needs all.
    pub labels: Option<BTreeSet<String>>,
    /// The greatest age of a sample that it asks for, or `None` if that has no known bound.
    pub age_ms: Option<i64>,
    /// For queries, the start of the last day with one.
    pub last_read_ms: Option<Timestamp>,
    /// For queries, their approximate number.
    pub count: u64,
    /// For queries, aggregations of the metric that a recording rule could compute, with their approximate numbers.
    pub aggregates: Vec<(String, u64)>,
}

/// An expression whose selectors are unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Unparsed {
    /// The kind of its reader.
    pub source: Source,
    /// The name of its reader.
    pub name: String,
    /// The text.
    pub expression: String,
    /// The error of the parser.
    pub error: String,
}

impl Unparsed {
    /// Names the reader of each pair of an expression and its error.
    #[must_use]
    pub fn list(source: Source, name: &str, pairs: Vec<(String, String)>) -> Vec<Self> {
        pairs.into_iter().map(|(expression, error)| Self { source, name: name.to_owned(), expression, error }).collect()
    }
}

/// The readers of a workspace at one time.
#[derive(Debug, Default)]
pub struct Usage {
    /// The time from which all queries are recorded, or `None` if they are not recorded.
    pub observed_since_ms: Option<Timestamp>,
    /// How long queries must be recorded before a metric without readers counts as unused.
    pub observation_ms: i64,
    /// The readers whose selectors do not restrict the metric name.
    pub broad: Vec<Reader>,
    /// The expressions that could not be analyzed.
    pub unparsed: Vec<Unparsed>,
    /// The bytes that the record of queries takes in the control group.
    pub recorded_bytes: usize,
    /// The entries of plans that readers have ended, the newest first.
    pub ended: Vec<Ended>,
    /// The names of the recording rules, each with the metric that it writes.
    pub(super) recording_rules: Vec<(String, String)>,
    /// The readers that are not broad, each with the exact time of its last query. The indexes hold positions in this list.
    entries: Vec<(Reader, Option<Timestamp>)>,
    by_name: BTreeMap<String, Vec<usize>>,
    by_pattern: BTreeMap<String, (Vec<Matcher>, Vec<usize>)>,
    patterns_cost: usize,
}

impl Reader {
    /// Whether it may ask for samples that are older than `days`, which are 0 for a metric that is dropped.
    #[must_use]
    pub fn needs_more_than(&self, days: u32) -> bool {
        self.age_ms.is_none_or(|age_ms| age_ms >= i64::from(days) * DAY_MS)
    }

    pub(super) fn new(source: Source, name: &str, Demand { labels, age_ms }: Demand) -> Self {
        Self { source, name: name.to_owned(), labels, age_ms, last_read_ms: None, count: 0, aggregates: Vec::new() }
    }

    fn merge(&mut self, other: &Self) {
        let mut demand = Demand { labels: self.labels.take(), age_ms: self.age_ms };
        demand.widen(Demand { labels: other.labels.clone(), age_ms: other.age_ms });
        (self.labels, self.age_ms) = (demand.labels, demand.age_ms);
        self.last_read_ms = self.last_read_ms.max(other.last_read_ms);
        self.count = self.count.saturating_add(other.count);
        self.aggregates.extend_from_slice(&other.aggregates);
        self.aggregates.sort_by_key(|(_, count)| Reverse(*count));
    }
}

/// Sorts readers, and merges those of the same source and name.
fn merged<'a>(readers: impl Iterator<Item = &'a Reader>) -> Vec<Reader> {
    let mut all: BTreeMap<(Source, &str), Reader> = BTreeMap::new();
    for reader in readers {
        all.entry((reader.source, &reader.name)).and_modify(|known| known.merge(reader)).or_insert_with(|| reader.clone());
    }
    all.into_values().collect()
}

impl Usage {
    /// Returns what a rule with this expression would read.
    #[must_use]
    pub fn of_rule(expr: &str) -> Self {
        let (mut usage, mut analysis) = (Self::default(), Analysis::default());
        analysis.add(expr, promql::QueryParams::instant(0).lookback_ms);
        usage.add(Source::Rule, "", analysis);
        usage
    }

    /// Whether all queries of the observation period before `now_ms` are recorded.
    #[must_use]
    pub fn is_observed(&self, now_ms: Timestamp) -> bool {
        self.observed_since_ms.is_some_and(|since_ms| now_ms.saturating_sub(since_ms) >= self.observation_ms)
    }

    /// Returns the readers of the metric `name`, and of the other parts of its histogram or summary.
    #[must_use]
    pub fn family_readers(&self, name: &str) -> Vec<Reader> {
        let base = family(name);
        let parts = PART_SUFFIXES.iter().map(|suffix| format!("{base}{suffix}"));
        // A pattern that happens to match the name of a part does not show that the metric has such a part.
        let named: Vec<String> = parts.chain([base.to_owned()]).filter(|part| part != name).collect();
        let of_parts = named.iter().filter_map(|part| self.by_name.get(part)).flatten().map(|at| &self.entries[*at]);
        merged(self.entries_of(name).chain(of_parts).map(|(reader, _)| reader))
    }

    /// Returns the readers of the metrics `affected`, and those that name a metric which `rules` drop by its name.
    #[must_use]
    pub fn readers_affected_by(&self, rules: &[RelabelRule], affected: &BTreeSet<String>) -> Vec<Reader> {
        let drops = drops_by_name(rules);
        let is_dropped = |name: &&String| matches!(drops.apply(&[(METRIC_NAME, name.as_str())]), Some(Relabelled::Dropped));
        let names: BTreeSet<&String> = self.by_name.keys().filter(is_dropped).chain(affected).collect();
        merged(names.into_iter().flat_map(|name| self.entries_of(name)).map(|(reader, _)| reader))
    }

    /// Returns the readers whose selectors match the metric `name`, without the broad ones.
    #[must_use]
    pub fn readers(&self, name: &str) -> Vec<Reader> {
        merged(self.entries_of(name).map(|(reader, _)| reader))
    }

    /// Returns the number of queries of the metric `name`, in which each rule counts once, and the time at which the last was recorded.
    #[must_use]
    pub fn requests(&self, name: &str) -> (u64, Option<Timestamp>) {
        self.entries_of(name).fold((0, None), |(count, last_ms), (reader, read_ms)| {
            (count.saturating_add(reader.count).saturating_add(u64::from(reader.source == Source::Rule)), last_ms.max(*read_ms))
        })
    }

    /// Returns the recording rules whose output nothing else reads, except the metrics in `new`. Returns none unless the observation is
    /// long enough at `now_ms`.
    #[must_use]
    pub fn unread_rules(&self, now_ms: Timestamp, new: &BTreeSet<&str>) -> Vec<String> {
        let observed = self.recording_rules.iter().filter(|(_, metric)| self.is_observed(now_ms) && !new.contains(metric.as_str()));
        let unread = observed
            .filter(|(rule, metric)| self.entries_of(metric).all(|(reader, _)| reader.source == Source::Rule && reader.name == *rule));
        Vec::from_iter(unread.map(|(rule, _)| rule.clone()).collect::<BTreeSet<_>>())
    }

    fn entries_of(&self, name: &str) -> impl Iterator<Item = &(Reader, Option<Timestamp>)> {
        let patterns = self.by_pattern.values().filter(move |(matchers, _)| matchers.iter().all(|matcher| matcher.matches(name)));
        self.by_name.get(name).into_iter().chain(patterns.map(|(_, positions)| positions)).flatten().map(|at| &self.entries[*at])
    }

    /// Adds a reader other than queries.
    pub(super) fn add(&mut self, source: Source, name: &str, analysis: Analysis) {
        for (names, demand) in analysis.demands {
            self.insert(names, Reader::new(source, name, demand), None);
        }
        self.unparsed.extend(Unparsed::list(source, name, analysis.unparsed));
    }

    /// Adds the recorded queries. It must be called last.
    pub(super) fn add_queries(&mut self, state: State, expired_before_ms: Timestamp, now_ms: Timestamp) {
        self.recorded_bytes = state.bytes;
        let observed_ms = self.observed_since_ms.map_or(i64::MAX, |since_ms| now_ms.saturating_sub(since_ms));
        for (fact, seen) in state.facts.into_iter().filter(|(_, seen)| seen.last_ms >= expired_before_ms) {
            // A count that is older than the observation is scaled to it, so that the two give a rate.
            let counted_ms = now_ms.saturating_sub(seen.first_ms).max(1);
            let count = u128::from(seen.count) * u128::from(observed_ms.clamp(0, counted_ms).unsigned_abs());
            let count = u64::try_from(count.div_ceil(counted_ms.unsigned_abs().into())).unwrap_or(u64::MAX).max(1);
            let last_read_ms = Some(seen.last_ms - seen.last_ms.rem_euclid(DAY_MS));
            let reader = match &fact.names {
                Names::Exact(_) => Reader { count, last_read_ms, ..Reader::new(Source::Query, "", fact.demand) },
                Names::Pattern(text) | Names::Broad(text) => {
                    Reader { count, last_read_ms, ..Reader::new(Source::Query, text, fact.demand) }
                }
                Names::Aggregate { metric, expr } => {
                    // Exact facts sort first, so the reader exists unless it was removed.
                    let mut positions = self.by_name.get(metric).into_iter().flatten().rev();
                    if let Some(at) =
                        positions.find(|at| self.entries[**at].0.source == Source::Query && self.entries[**at].0.name.is_empty())
                    {
                        let aggregates = &mut self.entries[*at].0.aggregates;
                        aggregates.insert(aggregates.partition_point(|(_, other)| *other >= count), (expr.clone(), count));
                    }
                    continue;
                }
            };
            self.insert(fact.names, reader, Some(seen.last_ms));
        }
        self.broad = merged(self.broad.iter());
    }

    fn insert(&mut self, names: Names, reader: Reader, last_ms: Option<Timestamp>) {
        let position = self.entries.len();
        match names {
            Names::Broad(_) => return self.broad.push(reader),
            Names::Exact(name) | Names::Aggregate { metric: name, .. } => self.by_name.entry(name).or_default().push(position),
            Names::Pattern(text) => {
                if let Err(error) = self.index_pattern(text, position) {
                    // Any metric could have this reader.
                    if self.observed_since_ms.take().is_some() {
                        self.unparsed.push(Unparsed { source: reader.source, name: reader.name.clone(), expression: String::new(), error });
                    }
                    return self.broad.push(reader);
                }
            }
        }
        self.entries.push((reader, last_ms));
    }

    fn index_pattern(&mut self, text: String, position: usize) -> Result<(), String> {
        if let Some((_, positions)) = self.by_pattern.get_mut(&text) {
            positions.push(position);
            return Ok(());
        }
        if self.by_pattern.len() >= PATTERNS_MAX || self.patterns_cost > PATTERNS_COST_MAX {
            return Err("the readers of the workspace have too many patterns of metric names".to_owned());
        }
        let matchers = pattern_matchers(&text)?;
        let listed = matchers.iter().filter(|matcher| matcher.op == MatchOp::Regex).find_map(|matcher| matcher.regex()?.set_matches());
        if let Some(names) = listed {
            for name in BTreeSet::from_iter(names).into_iter().filter(|name| matchers.iter().all(|matcher| matcher.matches(name))) {
                self.patterns_cost += name.len() + size_of::<(String, Vec<usize>)>();
                self.by_name.entry(name.clone()).or_default().push(position);
            }
        } else {
            self.patterns_cost += matchers.iter().filter_map(Matcher::regex).map(Regex::cost).sum::<usize>();
            self.by_pattern.insert(text, (matchers, vec![position]));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
