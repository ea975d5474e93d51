//! `flotilla ctl cost status`: the applied rules, with what they were predicted to save and what the report shows now.

use super::stored::Stored;
use super::{Output, Workspace, plan, report, size};
use crate::ctl::CtlError;
use crate::ctl::alerts::show::{escaped, table, text};
use cost::MetricCost;
use cost::usage::Source;
use cost::usage::ended::Ended;
use model::time::format_time;
use serde_json::{Value, json};

pub(super) async fn sender_rules(workspace: &Workspace<'_>) -> Result<Output, CtlError> {
    let rules = plan::sender_rules(Stored::read(workspace).await?.generated.drops.keys());
    Ok(Output { text: plan::sender_section(&rules), data: json!({"write_relabel_configs": rules}) })
}

pub(super) async fn run(workspace: &Workspace<'_>) -> Result<Output, CtlError> {
    let (stored, report) = (Stored::read(workspace).await?, report::fetch(workspace).await?);
    let (metrics, mut drops, mut retention, mut records) = (report::by_name(&report), Vec::new(), Vec::new(), Vec::new());
    for (name, planned) in &stored.generated.drops {
        let now = metrics.get(name.as_str());
        // Only a day that began after the drop shows its effect.
        let is_measured = report.measured_day_ms.is_some_and(|day_ms| day_ms >= planned.since_ms);
        let saved_per_day = planned.bytes_per_day.saturating_sub(now.and_then(|metric| metric.bytes_per_day).unwrap_or(0));
        drops.push(json!({
            "metric": name,
            "since": format_time(planned.since_ms),
            "predictedSeries": planned.series,
            "achievedSeries": planned.series.saturating_sub(now.map_or(0, |metric| metric.series)),
            "predictedBytes": planned.bytes,
            "predictedBytesPerDay": planned.bytes_per_day,
            "achievedBytesPerDay": is_measured.then_some(saved_per_day),
            "affectedReaders": affected_readers(now.copied(), 0),
        }));
    }
    for rule in &stored.retention {
        retention.extend(rule.cost_plan.iter().map(|(name, planned)| {
            json!({
                "metric": name,
                "days": rule.days,
                "notBefore": rule.not_before,
                "deletedBefore": rule.deleted_before,
                "predictedBytes": planned.bytes,
                "affectedReaders": affected_readers(metrics.get(name.as_str()).copied(), rule.days),
            })
        }));
    }
    for (name, expr) in &stored.generated.records {
        let readers = metrics.get(name.as_str()).into_iter().flat_map(|metric| &metric.readers);
        let queries: u64 = readers.filter(|reader| reader.source == Source::Query).map(|reader| reader.count).sum();
        records.push(json!({"record": name, "expr": expr, "queries": queries}));
    }
    // A node without the list deletes whatever the observation is.
    let is_paused = report.ended.is_some() && !report.is_observed && !retention.is_empty();
    let ended = report.ended.as_deref().unwrap_or_default();
    let mut parts = vec![show(&drops, &retention, &records)];
    parts.extend(is_paused.then(|| format!("The plan deletes nothing while readers may be unknown. {}", report::observation(&report))));
    parts.extend((!ended.is_empty()).then(|| show_ended(ended)));
    let data = json!({"drop": drops, "retention": retention, "record": records, "ended": ended, "isDeletionPaused": is_paused});
    Ok(Output { text: parts.join("\n\n"), data })
}

fn show_ended(ended: &[Ended]) -> String {
    let row = |entry: &Ended| {
        let rule = entry.days.map_or_else(|| "drop".to_owned(), |days| format!("keep {days}d"));
        let reader = format!("{} {}", report::kind(entry.source), escaped(&entry.reader));
        vec![escaped(&entry.metric), rule, format_time(entry.ended_ms), reader.trim_end().to_owned()]
    };
    let advice = "If senders drop these metrics too, give them the output of `flotilla ctl cost status --sender-rules`.";
    let rows = table(&["ENDED", "RULE", "SINCE", "READER"], ended.iter().map(row));
    format!("These entries have ended, because a reader needs their samples. {advice}\n\n{rows}")
}

/// Describes the readers that ask for more than the `days` of a metric that are kept, which are 0 for a drop.
fn affected_readers(metric: Option<&MetricCost>, days: u32) -> Vec<String> {
    let readers = metric.into_iter().flat_map(|metric| &metric.readers);
    readers.filter(|reader| reader.needs_more_than(days)).map(report::describe).collect()
}

fn show(drops: &[Value], retention: &[Value], records: &[Value]) -> String {
    let bytes = |value: &Value| value.as_u64().map_or_else(|| "-".to_owned(), size);
    let total = |rows: &[Value], field: &str| rows.iter().filter_map(|row| row[field].as_u64()).fold(0, u64::saturating_add);
    let mut parts = Vec::new();
    if !drops.is_empty() {
        let row = |one: &Value| {
            let texts = ["metric", "since", "predictedSeries", "achievedSeries"].map(|field| text(&one[field]));
            texts.into_iter().chain(["predictedBytesPerDay", "achievedBytesPerDay"].map(|field| bytes(&one[field]))).collect()
        };
        parts.push(table(&["DROPPED", "SINCE", "PREDICTED SERIES", "ACHIEVED", "PREDICTED BYTES/DAY", "ACHIEVED"], drops.iter().map(row)));
        let (achieved, predicted) = (total(drops, "achievedSeries"), total(drops, "predictedSeries"));
        parts.push(format!("{achieved} of {predicted} predicted series are saved. A dropped series counts until it is no longer active."));
    }
    if !retention.is_empty() {
        let row = |one: &Value| {
            let state = match &one["deletedBefore"] {
                Value::Null => format!("pending until {}", text(&one["notBefore"])),
                before => format!("deleted before {}", text(before)),
            };
            vec![text(&one["metric"]), text(&one["days"]), bytes(&one["predictedBytes"]), state]
        };
        parts.push(table(&["SHORTENED", "DAYS", "PREDICTED BYTES", "STATE"], retention.iter().map(row)));
    }
    if !records.is_empty() {
        let row = |one: &Value| ["record", "queries", "expr"].map(|field| text(&one[field])).to_vec();
        parts.push(table(&["RECORDED", "QUERIES", "EXPRESSION"], records.iter().map(row)));
    }
    let affected: Vec<_> = drops.iter().chain(retention).filter(|one| one["affectedReaders"][0].is_string()).collect();
    if !affected.is_empty() {
        parts.push("These readers may need samples that the plan discards. See `flotilla ctl cost undo`.".to_owned());
        let row = |one: &Value| ["metric", "affectedReaders"].map(|field| text(&one[field])).to_vec();
        parts.push(table(&["METRIC", "READERS"], affected.into_iter().map(row)));
    }
    if parts.is_empty() { "no plan is applied".to_owned() } else { parts.join("\n\n") }
}
