//! Decides whether each metric is used, and which of its labels are needed.

use super::report::{MetricCost, MetricState};
use crate::usage::Unparsed;
use std::collections::BTreeSet;

const PART_SUFFIXES: [&str; 3] = ["_bucket", "_sum", "_count"];
const BUCKET_LABEL: &str = "le";

/// Returns the name that all parts of a histogram or summary share. That name may itself end like a part, so all suffixes are removed.
pub(super) fn family(mut name: &str) -> &str {
    while let Some(base) = PART_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)) {
        name = base;
    }
    name
}

/// The words of the expressions that could not be analyzed. A metric that they could name may have an unknown reader.
#[derive(Debug, Default)]
pub(super) struct Mentions<'a> {
    words: BTreeSet<&'a str>,
    /// The words before a variable or a wildcard.
    prefixes: BTreeSet<&'a str>,
    /// The words after one.
    suffixes: BTreeSet<&'a str>,
}

fn is_separator(c: char) -> bool {
    !(c.is_alphanumeric() || c == '_' || c == ':')
}

impl<'a> Mentions<'a> {
    pub(super) fn new(unparsed: &'a [Unparsed]) -> Self {
        let mut found = Self::default();
        for mut rest in unparsed.iter().map(|unparsed| unparsed.expression.as_str()) {
            while let Some(start) = rest.find(|c| !is_separator(c)) {
                let word;
                (word, rest) = rest[start..].split_at(rest[start..].find(is_separator).unwrap_or(rest.len() - start));
                found.words.insert(word);
                if word.ends_with(['_', ':']) || ["$", "[[", ".*", ".+"].iter().any(|wildcard| rest.starts_with(wildcard)) {
                    found.prefixes.insert(word);
                }
                if word.starts_with(['_', ':']) {
                    found.suffixes.insert(word);
                }
            }
        }
        found
    }

    pub(super) fn contain(&self, name: &str) -> bool {
        let mut halves = name.char_indices().map(|(at, _)| name.split_at(at));
        !self.words.is_empty()
            && (name.split(is_separator).filter(|word| !word.is_empty()).all(|word| self.words.contains(word))
                || halves.any(|(prefix, suffix)| self.prefixes.contains(prefix) || self.suffixes.contains(suffix)))
    }
}

/// What is known beside the readers of each metric.
#[derive(Debug, Default)]
pub(super) struct Knowledge<'a> {
    /// Whether queries were recorded for the whole observation period.
    pub(super) is_observed: bool,
    pub(super) mentions: Mentions<'a>,
}

/// Sets the state and the needed labels of metrics whose readers are set. Every metric needs `always_needed`.
pub(super) fn assess(metrics: &mut [MetricCost], knowledge: &Knowledge<'_>, always_needed: &BTreeSet<String>) {
    let families = |is_meant: &dyn Fn(&MetricCost) -> bool| -> BTreeSet<String> {
        metrics.iter().filter(|metric| is_meant(metric)).map(|metric| family(&metric.name).to_owned()).collect()
    };
    let (read, mentioned) = (families(&|metric| !metric.readers.is_empty()), families(&|metric| knowledge.mentions.contain(&metric.name)));
    for metric in metrics {
        let is_mentioned = mentioned.contains(family(&metric.name));
        metric.state = match read.contains(family(&metric.name)) {
            true => MetricState::Used,
            false if knowledge.is_observed && !is_mentioned => MetricState::Unused,
            false => MetricState::Unknown,
        };
        let is_known = metric.state != MetricState::Unknown && !is_mentioned;
        metric.needed_labels = if is_known { needed_labels(metric, always_needed) } else { None };
    }
}

fn needed_labels(metric: &MetricCost, always_needed: &BTreeSet<String>) -> Option<BTreeSet<String>> {
    let mut labels = always_needed.clone();
    labels.extend(metric.name.ends_with("_bucket").then(|| BUCKET_LABEL.to_owned()));
    for reader in &metric.readers {
        labels.extend(reader.labels.as_ref()?.iter().cloned());
    }
    Some(labels)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::usage::{Reader, Source};

    fn set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    pub(in crate::cost) fn reader(age_ms: Option<i64>) -> Reader {
        Reader { source: Source::Query, name: String::new(), labels: None, age_ms, last_read_ms: None, count: 1, aggregates: Vec::new() }
    }

    pub(in crate::cost) fn metric(name: &str, readers: Vec<Reader>) -> MetricCost {
        MetricCost { series: 10, bytes_per_day: Some(100), readers, ..MetricCost::new(name.to_owned()) }
    }

    pub(in crate::cost) fn unparsed(expression: &str) -> [Unparsed; 1] {
        [Unparsed { source: Source::Dashboard, name: String::new(), expression: expression.to_owned(), error: String::new() }]
    }

    #[test]
    fn a_metric_is_unused_only_if_no_reader_of_its_family_can_have_been_missed() {
        use MetricState::{Unknown, Unused, Used};
        let unparsed = unparsed("sum(broken_sum{ + disk_${kind}_bytes + {\"dotted.name\"");
        let states = |is_observed| {
            let unread = ["h_sum", "h", "h_total", "broken_count", "disk_reads", "heap_bytes", "dotted.name", "dotted.other"];
            let mut metrics: Vec<_> = unread.iter().map(|name| metric(name, Vec::new())).collect();
            metrics.push(metric("h_bucket", vec![reader(None)]));
            assess(&mut metrics, &Knowledge { is_observed, mentions: Mentions::new(&unparsed) }, &BTreeSet::new());
            metrics.iter().map(|metric| metric.state).collect::<Vec<_>>()
        };
        assert_eq!(states(true), [Used, Used, Unused, Unknown, Unknown, Unknown, Unknown, Unused, Used]);
        assert_eq!(states(false), [Used, Used, Unknown, Unknown, Unknown, Unknown, Unknown, Unknown, Used]);
    }

    #[test]
    fn needed_labels_are_those_of_all_readers_and_settings() {
        let needing = |labels: &[&str]| Reader { labels: Some(set(labels)), ..reader(None) };
        let mut metrics = [
            metric("h_bucket", vec![needing(&["job"]), needing(&["code"])]),
            metric("all", vec![needing(&["job"]), reader(None)]),
            metric("unknown", Vec::new()),
        ];
        assess(&mut metrics, &Knowledge::default(), &set(&["team"]));
        assert_eq!(metrics.map(|metric| metric.needed_labels), [Some(set(&["code", "job", "le", "team"])), None, None]);
    }
}
