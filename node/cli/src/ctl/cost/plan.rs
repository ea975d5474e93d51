//! The plan file: writes it from a report, and reads it after a person has edited it.

use super::stored::{Generated, Stored, drop_patterns};
use super::{Output, Workspace, report, size};
use crate::ctl::CtlError;
use cost::{Recommendation, Remedy, Report, Savings};
use meta::cost_plan::names_of;
use relabel::RelabelRule;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use std::collections::BTreeSet;
use yaml::print::quoted;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    pub(super) workspace: String,
    #[serde(default)]
    pub(super) unverified_readers: BTreeSet<String>,
    #[serde(default)]
    pub(super) drop: Vec<DropEntry>,
    #[serde(default)]
    pub(super) retention: Vec<RetentionEntry>,
    #[serde(default)]
    pub(super) record: Vec<RecordEntry>,
    /// For senders only.
    #[serde(default)]
    write_relabel_configs: Vec<RelabelRule>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DropEntry {
    pub(super) metrics: Vec<String>,
    #[serde(default)]
    pub(super) saves: Saves,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RetentionEntry {
    pub(super) metrics: Vec<String>,
    #[serde(deserialize_with = "whole_days")]
    pub(super) days: u32,
    #[serde(default)]
    pub(super) saves: Saves,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RecordEntry {
    pub(super) record: String,
    pub(super) expr: String,
    #[serde(default)]
    saves: Saves,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Saves {
    series: u64,
    pub(super) bytes: u64,
    series_read_per_day: u64,
}

/// Why a file is not a plan.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlanError {
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    #[error("line {line}: a plan is a single YAML document")]
    SecondDocument { line: u64 },
    #[error("the metric {name:?} is in more than one entry")]
    Repeated { name: String },
    #[error(
        "the metric {name:?} is under drop, but not under write_relabel_configs. Only drop is applied: delete the entry there to keep the \
         metric, or delete the section write_relabel_configs to drop it"
    )]
    NotForSenders { name: String },
}

/// The YAML reader would drop a fraction, and so shorten the retention.
fn whole_days<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let text = String::deserialize(deserializer)?;
    let days = text.parse().ok().filter(|days| *days > 0);
    days.ok_or_else(|| serde::de::Error::custom(format_args!("days must be a whole number from 1, got {text:?}")))
}

pub(super) async fn run(workspace: &Workspace<'_>) -> Result<Output, CtlError> {
    let (stored, report) = (Stored::read(workspace).await?, report::fetch(workspace).await?);
    let plan = Plan::of(workspace.id, &report, &stored.generated);
    Ok(Output { data: json!(plan), text: plan.to_yaml(&report) })
}

impl Plan {
    /// Collects the recommendations that are not applied yet.
    pub(super) fn of(workspace: &str, report: &Report, applied: &Generated) -> Self {
        let mut plan = Self { workspace: workspace.to_owned(), unverified_readers: report::unverified_readers(report), ..Self::default() };
        for Recommendation { metrics, remedy, savings } in report.recommendations.iter().cloned() {
            let Savings { series, bytes, series_read_per_day } = savings;
            let saves = Saves { series, bytes, series_read_per_day };
            let is_as_short = |name: &String, days| applied.retention.get(name).is_some_and(|(kept, _)| *kept <= days);
            match remedy {
                Remedy::Drop if metrics.iter().all(|name| applied.drops.contains_key(name)) => {}
                Remedy::Drop => plan.drop.push(DropEntry { metrics, saves }),
                Remedy::Retention { days } if metrics.iter().all(|name| is_as_short(name, days)) => {}
                Remedy::Retention { days } => plan.retention.push(RetentionEntry { metrics, days, saves }),
                Remedy::Record { record, .. } if applied.records.contains_key(&record) => {}
                Remedy::Record { record, expr } => plan.record.push(RecordEntry { record, expr, saves }),
            }
        }
        plan.write_relabel_configs = sender_rules(plan.dropped());
        plan
    }

    pub(super) fn parse(bytes: &[u8]) -> Result<Self, PlanError> {
        let document = yaml::parse(bytes, yaml::Dialect::Configuration)?;
        if let Some(line) = document.ignored_from_line {
            return Err(PlanError::SecondDocument { line });
        }
        let plan = Self::deserialize(&document.root)?;
        let entries = plan.drop.iter().map(|entry| &entry.metrics).chain(plan.retention.iter().map(|entry| &entry.metrics));
        let mut seen = BTreeSet::new();
        if let Some(name) = entries.flatten().chain(plan.record.iter().map(|entry| &entry.record)).find(|name| !seen.insert(*name)) {
            return Err(PlanError::Repeated { name: name.clone() });
        }
        let for_senders = plan.dropped_by_senders();
        let missing = plan.dropped().into_iter().find(|name| !for_senders.contains(*name)).cloned();
        match missing.filter(|_| !plan.write_relabel_configs.is_empty()) {
            Some(name) => Err(PlanError::NotForSenders { name }),
            None => Ok(plan),
        }
    }

    fn dropped(&self) -> BTreeSet<&String> {
        self.drop.iter().flat_map(|entry| &entry.metrics).collect()
    }

    fn dropped_by_senders(&self) -> BTreeSet<String> {
        self.write_relabel_configs.iter().filter_map(|rule| names_of(&rule.regex)).flatten().collect()
    }

    /// Whether the rules for senders still name metrics whose entries were deleted.
    pub(super) fn has_outdated_sender_rules(&self) -> bool {
        self.dropped_by_senders().len() > self.dropped().len()
    }

    fn to_yaml(&self, report: &Report) -> String {
        let saves = self.drop.iter().map(|entry| entry.saves).chain(self.retention.iter().map(|entry| entry.saves));
        let (series, bytes) = saves.fold((0, 0), |(series, bytes), saves| (series + saves.series, bytes + saves.bytes));
        let basis = match (report.measured_day_ms, report.is_extrapolated) {
            (None, _) => "not measured yet",
            (Some(_), true) => "extrapolated from a part of a day",
            (Some(_), false) => "extrapolated from one day",
        };
        let list = |names: &[String]| names.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(", ");
        let drop = |DropEntry { metrics, saves }: &DropEntry| {
            format!("metrics: [{}]\n    saves: {{series: {}, bytes: {}}}", list(metrics), saves.series, saves.bytes)
        };
        let retention = |RetentionEntry { metrics, days, saves }: &RetentionEntry| {
            format!("metrics: [{}]\n    days: {days}\n    saves: {{bytes: {}}}", list(metrics), saves.bytes)
        };
        let record = |RecordEntry { record, expr, saves }: &RecordEntry| {
            format!(
                "record: {}\n    expr: {}\n    saves: {{series_read_per_day: {}}}",
                quoted(record),
                quoted(expr),
                saves.series_read_per_day
            )
        };
        [
            "# Delete the entries that you do not want, then run `flotilla ctl cost apply FILE`.",
            &format!("# {}", report::observation(report)),
            &format!("# Predicted savings: {series} of {} active series, and {} per replica ({basis}).", report.series_total, size(bytes)),
            &format!("workspace: {}", quoted(&self.workspace)),
            "\n# These may read any metric below. Check them, then apply with --acknowledge.",
            &section("unverified_readers", self.unverified_readers.iter().map(|reader| quoted(reader))),
            "\n# Nothing reads these metrics. Their new samples will be discarded.",
            &section("drop", self.drop.iter().map(drop)),
            "\n# Only recent samples of these metrics are read. Older ones will be deleted, starting a day after the plan is applied.",
            &section("retention", self.retention.iter().map(retention)),
            "\n# These aggregations are queried often. They save work once queries use the recorded metric.",
            &section("record", self.record.iter().map(record)),
            "\n# The same drops for a sender's remote_write, which also saves the traffic. This section is not applied, and does not follow",
            "# your edits. `flotilla ctl cost status --sender-rules` prints it for the applied drops.",
            &sender_section(&self.write_relabel_configs),
        ]
        .join("\n")
    }
}

/// Returns the rules that drop `names`, without the mark of a plan.
pub(super) fn sender_rules<'a>(names: impl IntoIterator<Item = &'a String>) -> Vec<RelabelRule> {
    let rule = |regex| RelabelRule { replacement: RelabelRule::default().replacement, ..RelabelRule::generated(regex) };
    drop_patterns(names).into_iter().map(rule).collect()
}

pub(super) fn sender_section(rules: &[RelabelRule]) -> String {
    let rule = |rule: &RelabelRule| format!("source_labels: [__name__]\n    action: drop\n    regex: {}", quoted(&rule.regex));
    section("write_relabel_configs", rules.iter().map(rule))
}

fn section(key: &str, items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { format!("{key}: []") } else { format!("{key}:\n  - {}", items.join("\n  - ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::cost::check::tests::report;

    #[test]
    fn a_plan_reads_back_as_it_was_written_whatever_its_names() {
        let name = "a\"b\\c.\n#: \u{7}\u{7f}\u{85}\u{2028}\u{feff}\u{ffff}ü😀";
        let record = json!({"type": "record", "record": "job:m:sum", "expr": "sum by (job) ({\"m\"})"});
        let mut report = report(&[(name, json!({"type": "drop"})), ("007", json!({"type": "retention", "days": 7})), ("m", record)]);
        report.unparsed =
            vec![serde_json::from_value(json!({"source": "dashboard", "name": "d", "expression": name, "error": ""})).unwrap()];
        let plan = Plan::of("default", &report, &Generated::default());
        assert_eq!([plan.drop.len(), plan.retention.len(), plan.record.len(), plan.write_relabel_configs.len()], [1; 4]);
        let text = plan.to_yaml(&report);
        assert_eq!(Plan::parse(text.as_bytes()).unwrap(), plan, "{text}");
    }

    #[test]
    fn an_ambiguous_edit_is_refused() {
        for (rest, expected) in [
            ("retention: [{metrics: [a], days: 7.5}]", "whole number"),
            ("retention: [{metrics: [a], days: }]", "whole number"),
            ("drops: []", "unknown field"),
            ("drop: [{metrics: [a]}]\nretention: [{metrics: [a], days: 7}]", "more than one entry"),
            ("drop: [{metrics: [a, b]}]\nwrite_relabel_configs: [{regex: a}]", "\"b\" is under drop"),
            ("---\ndrop: []", "single YAML document"),
        ] {
            let error = Plan::parse(format!("workspace: w\n{rest}").as_bytes()).unwrap_err().to_string();
            assert!(error.contains(expected), "{rest}: {error}");
        }
    }
}
