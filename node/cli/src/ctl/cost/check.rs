//! Decides from a fresh report whether a plan is still safe, and which rules follow from it.

use super::CostError;
use super::plan::{Plan, RecordEntry};
use super::report::{by_name, describe, unverified_readers};
use super::stored::{Generated, NAMESPACE, Stored};
use crate::ctl::alerts::show::escaped;
use cost::usage::Usage;
use cost::{MetricCost, MetricState, Remedy, Report};
use meta::cost_plan::PlannedMetric;
use std::collections::BTreeMap;
use yaml::print::quoted;

/// The readers that the refusal of one entry names.
const READERS_MAX: usize = 3;

struct Check<'a> {
    metrics: BTreeMap<&'a str, &'a MetricCost>,
    /// The days of samples that the report recommends keeping: 0 for a drop.
    needed_days: BTreeMap<&'a str, u32>,
    reasons: Vec<String>,
    /// Whether any entry would discard samples that are kept now.
    is_lossy: bool,
}

/// Returns the generated rules after `plan` is applied. Entries that are applied already are not checked again.
pub(super) fn merge(plan: &Plan, report: &Report, stored: &Stored, is_acknowledged: bool) -> Result<Generated, CostError> {
    let (mut check, mut wanted) = (Check::new(report), stored.generated.clone());
    for entry in &plan.drop {
        for name in entry.metrics.iter().filter(|name| !stored.generated.drops.contains_key(*name)) {
            check.discards(name, 0);
            wanted.drops.insert(name.clone(), check.predict(name, &entry.metrics, entry.saves.bytes));
        }
    }
    for entry in &plan.retention {
        for name in &entry.metrics {
            let applied_days = stored.generated.retention.get(name).map(|(days, _)| *days);
            if applied_days.is_none_or(|days| entry.days < days) {
                check.discards(name, entry.days);
            }
            if applied_days != Some(entry.days) {
                let metric = PlannedMetric { series: 0, ..check.predict(name, &entry.metrics, entry.saves.bytes) };
                wanted.retention.insert(name.clone(), (entry.days, metric));
            }
        }
    }
    for RecordEntry { record, expr, .. } in &plan.record {
        if stored.generated.records.get(record).is_some_and(|applied| applied == expr.trim()) {
            continue;
        }
        if stored.groups.contains(record) {
            check.refuse(record, &format!("the namespace {NAMESPACE} has a different group of this name"));
        } else if check.metrics.get(record.as_str()).is_some_and(|metric| metric.series > 0) {
            check.refuse(record, "a metric of this name exists; choose another name");
        }
        if let Err(error) = promql::parse_with(expr, promql::Options::ALL) {
            check.refuse(record, &format!("its expression is not valid: {error}"));
        }
        wanted.records.insert(record.clone(), expr.trim().to_owned());
    }
    for (record, expr) in wanted.records.iter().filter(|(record, _)| !stored.generated.records.contains_key(*record)) {
        check.records(record, expr, &wanted);
    }
    if check.is_lossy {
        check.acknowledgement(plan, report, is_acknowledged);
    }
    if check.reasons.is_empty() { Ok(wanted) } else { Err(CostError::Unsafe { reasons: check.reasons }) }
}

impl<'a> Check<'a> {
    fn new(report: &'a Report) -> Self {
        let mut needed_days = BTreeMap::new();
        for recommendation in &report.recommendations {
            let days = match recommendation.remedy {
                Remedy::Drop => 0,
                Remedy::Retention { days } => days,
                Remedy::Record { .. } => continue,
            };
            needed_days.extend(recommendation.metrics.iter().map(|name| (name.as_str(), days)));
        }
        Self { metrics: by_name(report), needed_days, reasons: Vec::new(), is_lossy: false }
    }

    fn refuse(&mut self, name: &str, reason: &str) {
        self.reasons.push(format!("{}: {}", quoted(name), escaped(reason)));
    }

    /// Checks an entry that keeps only `days` of a metric.
    fn discards(&mut self, name: &str, days: u32) {
        self.is_lossy = true;
        let Some(metric) = self.metrics.get(name).copied() else {
            return self.refuse(name, "the report has no such metric, so its readers are unknown");
        };
        let needed = self.needed_days.get(name).copied();
        let readers = metric.readers.iter().take(READERS_MAX).map(describe).collect::<Vec<_>>().join(", ");
        let reason = match (metric.state, needed) {
            _ if metric.is_new => "it is younger than the observation period, so its readers are unknown".to_owned(),
            (MetricState::Unknown, _) => "its readers are unknown".to_owned(),
            (_, Some(needed)) if needed <= days => return,
            (MetricState::Unused, None) if days > 0 => return,
            (MetricState::Unused, _) if metric.is_dropped => "one of your own ingest rules drops it already".to_owned(),
            (MetricState::Unused, _) if days == 0 => "the cluster itself writes it, so ingest rules cannot drop it".to_owned(),
            (MetricState::Unused, _) => "the report recommends a longer retention".to_owned(),
            (MetricState::Used, _) if readers.is_empty() => "another part of its histogram or summary is read".to_owned(),
            (MetricState::Used, _) if days == 0 => format!("it is read by: {readers}"),
            (MetricState::Used, Some(needed)) => format!("it needs {needed} days for: {readers}"),
            (MetricState::Used, None) => format!("samples older than {days} days may be read by: {readers}"),
        };
        self.refuse(name, &reason);
    }

    /// Checks that a new recording rule reads no samples that the plans discard. The report does not have it as a reader yet.
    fn records(&mut self, record: &str, expr: &str, wanted: &Generated) {
        let usage = Usage::of_rule(expr);
        let needs = |name: &str, days: u32| usage.family_readers(name).iter().any(|reader| reader.needs_more_than(days));
        if let Some(dropped) = wanted.drops.keys().find(|name| needs(name, 0)) {
            self.refuse(record, &format!("its expression names {dropped}, which is dropped"));
        }
        if let Some((name, (days, _))) = wanted.retention.iter().find(|(name, (days, _))| needs(name, *days)) {
            self.refuse(record, &format!("its expression reads {name} beyond the {days} days that are kept"));
        }
    }

    /// Returns the current series of a metric, and its share of the bytes that the plan predicts for its entry.
    fn predict(&self, name: &str, entry: &[String], bytes: u64) -> PlannedMetric {
        let daily = |name: &str| self.metrics.get(name).and_then(|metric| metric.bytes_per_day).unwrap_or(0);
        let (bytes_per_day, total) = (daily(name), entry.iter().map(|name| u128::from(daily(name))).sum::<u128>());
        let bytes = (u128::from(bytes) * u128::from(bytes_per_day) / total.max(1)) as u64;
        PlannedMetric { series: self.metrics.get(name).map_or(0, |metric| metric.series), bytes, bytes_per_day, since_ms: 0 }
    }

    /// The flag covers only the readers that were in the file when it was reviewed.
    fn acknowledgement(&mut self, plan: &Plan, report: &Report, is_acknowledged: bool) {
        let current = unverified_readers(report);
        for reader in current.difference(&plan.unverified_readers) {
            self.reasons.push(format!("a new reader may read any metric; check it and add it to unverified_readers: {}", quoted(reader)));
        }
        if !current.is_empty() && !is_acknowledged {
            self.reasons.push(format!("{} reader(s) may read any metric; check unverified_readers and pass --acknowledge", current.len()));
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn reader(name: &str) -> Value {
        json!({"source": "rule", "name": name, "count": 0, "aggregates": []})
    }

    /// A report with one metric for each remedy. A metric is unused if it is to be dropped, and unknown if its remedy is null.
    pub(in crate::ctl::cost) fn report(remedies: &[(&str, Value)]) -> Report {
        let metric = |(name, remedy): &(&str, Value)| {
            let (state, readers) = match remedy["type"].as_str() {
                Some("drop") => ("unused", vec![]),
                Some(_) => ("used", vec![reader("n/g/r")]),
                None => ("unknown", vec![]),
            };
            json!({"name": name, "state": state, "series": 3, "bytesPerDay": 10, "readers": readers})
        };
        let savings = |remedy: &Value| match remedy["type"].as_str() {
            Some("record") => json!({"series": 0, "bytes": 0, "seriesReadPerDay": 9}),
            kind => json!({"series": if kind == Some("drop") { 3 } else { 0 }, "bytes": 100, "seriesReadPerDay": 0}),
        };
        let recommended = remedies.iter().filter(|(_, remedy)| !remedy.is_null());
        let recommendations = recommended.map(|(name, remedy)| json!({"metrics": [name], "remedy": remedy, "savings": savings(remedy)}));
        let report = json!({
            "observationMs": 1, "isExtrapolated": false, "metricsTotal": 0, "seriesTotal": 0, "bytesPerDayTotal": 0, "broadReaders": [],
            "unparsed": [], "metrics": remedies.iter().map(metric).collect::<Vec<_>>(), "recommendations": Vec::from_iter(recommendations),
        });
        serde_json::from_value(report).unwrap()
    }

    fn sample() -> Report {
        report(&[("idle", json!({"type": "drop"})), ("recent", json!({"type": "retention", "days": 7})), ("new", Value::Null)])
    }

    fn merged(rest: &str, report: &Report, stored: &Stored, is_acknowledged: bool) -> Result<Generated, String> {
        let plan = Plan::parse(format!("workspace: w\n{rest}").as_bytes()).unwrap();
        merge(&plan, report, stored, is_acknowledged).map_err(|error| error.to_string())
    }

    #[test]
    fn an_entry_may_keep_more_than_the_report_recommends_but_not_less() {
        for (rest, refusal) in [
            ("drop: [{metrics: [idle]}]", None),
            ("retention: [{metrics: [idle], days: 1}, {metrics: [recent], days: 8}]", None),
            ("retention: [{metrics: [recent], days: 6}]", Some("needs 7 days for: rule n/g/r")),
            ("drop: [{metrics: [idle]}]\nrecord: [{record: r, expr: sum(idle)}]", Some("names idle, which is dropped")),
            ("drop: [{metrics: [idle]}]\nrecord: [{record: r, expr: 'sum({__name__=~\"id.+\"})'}]", Some("names idle")),
            ("retention: [{metrics: [idle], days: 7}]\nrecord: [{record: r, expr: 'rate(idle[6d])'}]", None),
            ("retention: [{metrics: [idle], days: 7}]\nrecord: [{record: r, expr: 'rate(idle[30d])'}]", Some("beyond the 7 days")),
            ("drop: [{metrics: [recent]}]", Some("read by: rule n/g/r")),
            ("drop: [{metrics: [new]}]", Some("unknown")),
            ("retention: [{metrics: [new], days: 99}]", Some("unknown")),
            ("drop: [{metrics: [gone]}]", Some("no such metric")),
            ("record: [{record: r, expr: sum(up}]", Some("not valid")),
            ("record: [{record: idle, expr: up}]", Some("exists")),
        ] {
            let error = merged(rest, &sample(), &Stored::default(), false).err();
            assert!(refusal.map_or(error.is_none(), |text| error.as_ref().is_some_and(|error| error.contains(text))), "{rest}: {error:?}");
        }
    }

    #[test]
    fn only_reviewed_readers_can_be_acknowledged_and_applied_entries_need_no_check() {
        let (mut report, mut stored) = (sample(), Stored::default());
        report.broad_readers = vec![serde_json::from_value(reader("all")).unwrap()];
        let entry = "drop: [{metrics: [idle], saves: {bytes: 100}}]";
        let reviewed = format!("{entry}\nunverified_readers: [broad rule all]");
        assert!(merged(entry, &report, &stored, true).unwrap_err().contains("a new reader"));
        assert!(merged(&reviewed, &report, &stored, false).unwrap_err().contains("--acknowledge"));
        stored.generated = merged(&reviewed, &report, &stored, true).unwrap();
        assert_eq!(stored.generated.drops["idle"], PlannedMetric { series: 3, bytes: 100, bytes_per_day: 10, since_ms: 0 });
        report.metrics.clear();
        assert_eq!(merged(entry, &report, &stored, false).as_ref(), Ok(&stored.generated));
    }
}
