//! A selector with a time range, and the ways to divide it.
//!
//! The parts of a piece always have exactly its samples. What a server has listed or counted decides only where a piece is divided: one
//! part gets a matcher, and the other its negation.

use std::collections::{BTreeMap, BTreeSet};

use model::labels::METRIC_NAME;
use model::{Labels, MatchOp, Matcher};

use crate::transfer::{TimeRange, TransferError};

/// A piece with this many matchers is divided only by time.
const MATCHERS_MAX: usize = 64;
/// Bytes of the metric names that one matcher excludes.
const EXCLUDED_BYTES_MAX: u64 = 4096;

/// Labels with a size, such as their number of samples.
pub(super) type Weighted = (Labels, u64);

#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) matchers: Vec<Matcher>,
    pub(crate) range: TimeRange,
    /// The samples of each series, if the server has counted them.
    pub(super) counts: Option<Vec<Weighted>>,
    /// Whether an earlier answer had fewer samples than were counted.
    pub(super) is_repeated: bool,
}

/// The parts of a piece.
#[derive(Debug, Default)]
pub(crate) struct MetricPieces {
    /// One for each metric that is known.
    pub(crate) known: Vec<Piece>,
    /// All other metrics.
    pub(crate) rest: Vec<Piece>,
}

impl Piece {
    pub(crate) fn new(matchers: Vec<Matcher>, range: TimeRange) -> Self {
        Self { matchers, range, counts: None, is_repeated: false }
    }

    pub(crate) fn during(&self, range: TimeRange) -> Self {
        Self::new(self.matchers.clone(), range)
    }

    /// Returns the name of the metric, if only one is selected.
    pub(crate) fn metric(&self) -> Option<&str> {
        self.matchers.iter().find(|matcher| matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal).map(|matcher| &*matcher.value)
    }

    pub(crate) fn selector(&self) -> String {
        format!("{{{}}}", self.matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }

    pub(super) fn counted(&self) -> u64 {
        total(self.counts.as_deref().unwrap_or_default())
    }

    pub(super) fn allows(&self, name: &str, value: &str) -> bool {
        self.matchers.iter().all(|matcher| matcher.name != name || matcher.matches(value))
    }

    fn and(&self, matcher: Matcher) -> Self {
        Self::new([&self.matchers[..], &[matcher]].concat(), self.range.clone())
    }

    /// Divides by metric. `names` may lack some, and have others that do not exist.
    pub(crate) fn by_metric(&self, names: &BTreeSet<String>) -> Result<MetricPieces, TransferError> {
        if self.metric().is_some() {
            return Ok(MetricPieces { known: vec![self.clone()], rest: Vec::new() });
        }
        let (mut parts, mut sizes) = (MetricPieces::default(), Vec::new());
        for name in names {
            if let Some(others) = Matcher::given(&self.matchers, METRIC_NAME, name) {
                parts.known.push(Self::new(others, self.range.clone()).and(Matcher::equal(METRIC_NAME, name)));
                sizes.push((Labels::from_pairs([(METRIC_NAME, name.as_str())]), name.len() as u64 + 1));
            }
        }
        // Servers limit the length of a pattern, so each part of the rest excludes only some of the names.
        let mut open = vec![(self.clone(), sizes)];
        while let Some((piece, sizes)) = open.pop() {
            if let Some(halves) = (total(&sizes) > EXCLUDED_BYTES_MAX).then(|| piece.halves(&sizes)).flatten() {
                open.extend(halves);
            } else if sizes.is_empty() {
                parts.rest.push(piece);
            } else {
                let names: Vec<String> = sizes.iter().map(|(labels, _)| escaped(labels.metric_name())).collect();
                parts.rest.push(piece.and(Matcher::new(METRIC_NAME, MatchOp::NotRegex, names.join("|"))?));
            }
        }
        Ok(parts)
    }

    /// Divides the counted series. Each part keeps their counts.
    pub(super) fn by_counts(&self) -> Option<[Self; 2]> {
        Some(self.halves(self.counts.as_ref()?)?.map(|(piece, counts)| Self { counts: Some(counts), ..piece }))
    }

    /// Divides between the `values` of a label.
    pub(super) fn by_values(&self, name: &str, values: &BTreeSet<String>) -> Option<[Self; 2]> {
        let values = values.iter().filter(|value| self.allows(name, value));
        let known: Vec<Weighted> = values.map(|value| (Labels::from_pairs([(name, value.as_str())]), 1)).collect();
        Some(self.halves(&known)?.map(|(piece, _)| piece))
    }

    pub(super) fn by_time(&self) -> Option<[Self; 2]> {
        let (start_ms, end_ms) = self.range.clone().into_inner();
        let middle_ms = start_ms + (end_ms - start_ms) / 2;
        (start_ms < end_ms).then(|| [self.during(start_ms..=middle_ms), self.during(middle_ms + 1..=end_ms)])
    }

    /// Divides by the label that halves `known` best.
    fn halves(&self, known: &[Weighted]) -> Option<[(Self, Vec<Weighted>); 2]> {
        if self.matchers.len() >= MATCHERS_MAX {
            return None;
        }
        let names: BTreeSet<&str> = known.iter().flat_map(|(labels, _)| labels.iter().map(|(name, _)| name)).collect();
        let candidate = |name| {
            let mut values = BTreeMap::<&str, u64>::new();
            known.iter().for_each(|(labels, weight)| *values.entry(labels.get(name).unwrap_or_default()).or_default() += weight);
            halving_pattern(&values).map(|(lighter, pattern)| (lighter, name, pattern))
        };
        let (_, name, pattern) = names.into_iter().filter_map(candidate).max()?;
        let half = |op| {
            let matcher = Matcher::new(name, op, pattern.as_str()).ok()?;
            let own: Vec<Weighted> = known.iter().filter(|(labels, _)| matcher.matches_labels(labels)).cloned().collect();
            Some((self.and(matcher), own))
        };
        Some([half(MatchOp::NotRegex)?, half(MatchOp::Regex)?])
    }
}

fn total(all: &[Weighted]) -> u64 {
    all.iter().map(|(_, weight)| weight).sum()
}

/// Returns a short pattern that matches some of the values, and the weight of those or of the others, whichever is less.
///
/// It selects by the first character in which the values differ.
fn halving_pattern(values: &BTreeMap<&str, u64>) -> Option<(u64, String)> {
    let (first, last) = (values.keys().next()?, values.keys().next_back()?);
    let prefix: String = first.chars().zip(last.chars()).map_while(|(own, other)| (own == other).then_some(own)).collect();
    let mut weights = BTreeMap::<Option<char>, u64>::new();
    for (value, weight) in values {
        *weights.entry(value.strip_prefix(prefix.as_str())?.chars().next()).or_default() += weight;
    }
    let (all, mut below, mut best) = (weights.values().sum::<u64>(), 0, None);
    for (weight, next) in weights.values().zip(weights.keys().skip(1)) {
        below += weight;
        best = best.max(Some((below.min(all - below), (*next)?)));
    }
    let (lighter, from) = best?;
    let [from, to] = [from, (*weights.keys().next_back()?)?].map(|c| escaped(&c.to_string()));
    Some((lighter, format!("{}[{from}-{to}](?s:.*)", escaped(&prefix))))
}

/// Returns a pattern for exactly this text.
pub(crate) fn escaped(text: &str) -> String {
    text.chars().flat_map(|c| r"\.+*?()|[]{}^$-".contains(c).then_some('\\').into_iter().chain([c])).collect()
}
