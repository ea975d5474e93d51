//! Answers of the cluster for people: tables and lines.

mod cluster;

use super::alerts::show::table;
use super::answer::{decode, field};
use super::{CtlError, health, ingest_rules};
use crate::args::{CtlCommand, OperatorCommand};
use api_types::amp;
use api_types::cluster::{ConfirmedTime, Workspace};
use api_types::status::Status;
use serde_json::Value;
use std::fmt::Write;

/// The answer to `command` as text.
pub(super) fn show(command: &CtlCommand, data: &Value) -> Result<String, CtlError> {
    Ok(match command {
        CtlCommand::Status => status(data, super::confirm::is_typed_at_a_terminal())?,
        CtlCommand::Recover { .. } | CtlCommand::Certs { .. } | CtlCommand::Limits { .. } | CtlCommand::Windows { .. } => lines(data),
        CtlCommand::BlockedQueries(_) => {
            let row = |query: &Value| ["pattern", "regex", "reason"].map(|name| cell(&query[name])).to_vec();
            table(&["PATTERN", "REGEX", "REASON"], field::<Vec<Value>>(data, "blocked_queries")?.iter().map(row))
        }
        CtlCommand::Retention(command) => super::retention::show(command, data)?,
        CtlCommand::Alerts(_)
        | CtlCommand::Query(_)
        | CtlCommand::Silence(_)
        | CtlCommand::Alertmanager(_)
        | CtlCommand::TestEmergencyWebhook
        | CtlCommand::Backup(_)
        | CtlCommand::Cold(_)
        | CtlCommand::Debug { .. }
        | CtlCommand::Forward(_)
        | CtlCommand::Targets(_)
        | CtlCommand::Grants(_)
        | CtlCommand::Undo(_)
        | CtlCommand::Versions(_)
        | CtlCommand::Dashboards(_)
        | CtlCommand::Cost(_) => lines(data),
        CtlCommand::Apply(_) => super::apply::show(data),
        CtlCommand::Kubernetes(_) | CtlCommand::Wait(_) => super::session::text(data).to_owned(),
        CtlCommand::Usage { .. } => usage(data),
        CtlCommand::IngestRules(rules) if rules.status => ingest_rules::show_status(&decode(data)?),
        CtlCommand::IngestRules(rules) => ingest_rules::show(rules, data),
        CtlCommand::Otlp(_) => super::otlp::show(data),
        CtlCommand::Rules(rules) => super::rules::show(rules, data)?,
        CtlCommand::Nodes => cluster::nodes(&decode::<Vec<_>>(data)?),
        CtlCommand::Shards => cluster::shards(&decode::<Vec<_>>(data)?),
        CtlCommand::Workspace { command: Some(_), .. } => format!("created workspace {}", decode::<amp::Workspace>(data)?.workspace_id),
        CtlCommand::Workspace { id: None, .. } => cluster::workspaces(&decode::<Vec<_>>(data)?),
        CtlCommand::Workspace { id: Some(_), .. } => cluster::workspace(&decode(data)?),
        CtlCommand::Operator { command: None } => cluster::operators(&decode::<Vec<_>>(data)?),
        CtlCommand::Scale { cancel: true, .. } => "cancelled, unless the change was already committed".to_owned(),
        CtlCommand::Scale { .. } => {
            "started: `flotilla ctl workspaces` shows when the change is committed and when it takes effect".to_owned()
        }
        CtlCommand::Drain { cancel: false, .. } => "draining: `flotilla ctl nodes` shows when it is drained".to_owned(),
        CtlCommand::Move { .. } => "started: `flotilla ctl operators` shows its progress".to_owned(),
        CtlCommand::Operator { command: Some(OperatorCommand::Cancel { .. }) } => {
            "cancelling, unless the change has already completed".to_owned()
        }
        CtlCommand::ConfirmOriginal => String::from(if field::<bool>(data, "isChanged")? { "confirmed" } else { "nothing to confirm" }),
        CtlCommand::Clone { .. } => String::from(if field::<bool>(data, "isChanged")? { "resumed" } else { "nothing was paused" }),
        CtlCommand::ConfirmTime => {
            let ConfirmedTime { time, jump_ms } = decode(data)?;
            format!("{}: cluster time is {time}", if jump_ms == 0 { "nothing to confirm" } else { "confirmed" })
        }
        CtlCommand::RotateKey { .. } => {
            format!("done: the workspace has {} data keys, and new data is encrypted with the newest", decode::<Workspace>(data)?.keys)
        }
        CtlCommand::RewrapKey { .. } => "done: `flotilla ctl status` shows which nodes may still store the old wrapping".to_owned(),
        CtlCommand::Drain { .. } | CtlCommand::Remove { .. } | CtlCommand::Leader { .. } => "done".to_owned(),
    })
}

/// The summary, the fields of the status, then each problem, warning and note on a line of its own. A person gets the fields last.
fn status(data: &Value, is_for_person: bool) -> Result<String, CtlError> {
    let status: Status = decode(data)?;
    // The fields come from the JSON, so that those of a newer node are shown.
    let mut fields = data.clone();
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|name, _| {
            !["problems", "warnings", "notes", "longestSilenceMs", "settingDifferences", "allOthersStop", "encryptionKeys"]
                .contains(&name.as_str())
        });
        if status.encryption_keys.len() > 1 {
            let describe = |key: &Value| format!("{} ({})", cell(&key["id"]), cell(&key["state"]));
            fields.insert("encryptionKeys".to_owned(), data["encryptionKeys"].as_array().into_iter().flatten().map(describe).collect());
        }
    }
    let mut shown: Vec<String> = health::problem_lines(&status).collect();
    shown.extend(status.warnings.iter().map(|warning| format!("WARNING: {warning}")));
    shown.extend(status.notes.iter().map(|note| format!("NOTE: {note}")));
    if is_for_person {
        shown.extend((!shown.is_empty()).then(String::new));
        shown.push(lines(&fields));
    } else {
        shown.insert(0, lines(&fields));
    }
    Ok(format!("{}\n\n{}", health::summary(&status), shown.join("\n")))
}

/// What a workspace took and holds: a line for each number.
fn usage(data: &Value) -> String {
    let mut rows = Vec::new();
    for (name, value) in data.as_object().into_iter().flatten() {
        match value {
            Value::Object(reasons) => rows.extend(reasons.iter().map(|(reason, samples)| vec![format!("{name}, {reason}"), cell(samples)])),
            Value::Array(sets) => rows.extend(sets.iter().map(label_set)),
            number => rows.push(vec![name.clone(), cell(number)]),
        }
    }
    aligned(&rows)
}

fn label_set(of: &Value) -> Vec<String> {
    let labels = of["label_set"].as_object().into_iter().flatten().map(|(name, value)| format!("{name}={}", cell(value)));
    let most = of["max_series"].as_u64().map_or_else(String::new, |most| format!(" of {most}"));
    vec![format!("active_series, {{{}}}", labels.collect::<Vec<_>>().join(",")), format!("{}{most}", cell(&of["active_series"]))]
}

fn dash() -> String {
    "-".to_owned()
}

pub(super) fn lines(data: &Value) -> String {
    let rows = data.as_object().into_iter().flatten().map(|(name, value)| [name.clone(), cell(value)]);
    aligned(&rows.map(Vec::from).collect::<Vec<_>>())
}

/// One value in a table. An object with a `cause` is an unavailable replica.
fn cell(value: &Value) -> String {
    match value {
        Value::Null => dash(),
        Value::String(text) if text.is_empty() => dash(),
        Value::String(text) => text.clone(),
        Value::Array(items) if items.is_empty() => dash(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Object(fields) if fields.contains_key("cause") => {
            format!("shard {} on node {} ({})", value["shard"], value["node"], cell(&value["cause"]))
        }
        other => other.to_string(),
    }
}

pub(super) fn aligned(rows: &[Vec<String>]) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut out = String::new();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            let _ = write!(line, "{cell:width$}  ");
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out.truncate(out.trim_end().len());
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn show(command: &CtlCommand, data: &Value) -> String {
        super::show(command, data).unwrap()
    }

    fn rows(shown: &str) -> Vec<Vec<String>> {
        shown.lines().map(|line| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).map(str::to_owned).collect()).collect()
    }

    #[test]
    fn tables_show_what_tells_rows_apart() {
        let replicas = json!([
            {"replica": 1024, "store": 1, "role": "voter", "is_lost": false},
            {"replica": 1030, "store": 4, "role": "learner", "is_lost": false},
            {"replica": 1026, "store": 3, "role": "voter", "is_lost": true},
        ]);
        let change = json!({"shard": 7, "add": [1030], "remove": [1026], "reason": "lost", "began_ms": 5, "is_cancelled": false});
        let shards = json!([
            {"id": 7, "workspace": "default", "leader": 1, "preferredLeader": 1, "replicas": replicas, "version": 2, "change": change},
            {"id": 12, "workspace": "w", "leader": null, "preferredLeader": 2, "replicas": [], "version": 1, "change": null},
        ]);
        let shown = show(&CtlCommand::Shards, &shards);
        let rows = rows(&shown);
        assert_eq!(rows[0], ["ID", "WORKSPACE", "LEADER", "PREFERRED LEADER", "REPLICAS", "VERSION", "SAMPLES/S", "SERIES", "CHANGE"]);
        assert_eq!(rows[1], ["7", "default", "1", "1", "1,4(joining),3(lost)", "2", "-", "-", "lost"]);
        assert_eq!(rows[2], ["12", "w", "-", "2", "-", "1", "-", "-", "-"]);
        let places: Vec<usize> = shown.lines().map(|line| line.find(['W', 'd', 'w']).unwrap()).collect();
        assert_eq!(places, [4, 4, 4], "columns stand under one another");
    }

    #[test]
    fn workspaces_are_told_in_words_and_not_in_json() {
        let pending = json!({"generation": 2, "rev": 2, "from_ms": 1_000, "shards": [1, 2, 3, 8, 9, 10]});
        let generations = json!([{"generation": 1, "rev": 1, "from_ms": i64::MIN, "shards": [1, 2, 3]}]);
        let default =
            json!({"id": "default", "shards": 3, "generations": generations, "pending": pending, "acceptedBy": [2], "keys": 0, "gaps": []});
        let shown = show(&CtlCommand::Workspace { id: None, command: None }, &json!([default]));
        assert_eq!(
            rows(&shown),
            [
                ["ID", "ALIAS", "SHARDS", "SINCE", "GENERATIONS", "PENDING"],
                ["default", "-", "3", "the beginning", "1", "6 shards from 1970-01-01T00:00:01.000Z, 1 of 3 agree"]
            ]
        );
        let mut whole = default;
        whole["limits"] = json!({"retention_ms": 86_400_000, "late_window_ms": 3_600_000, "out_of_order_window_ms": 0});
        whole["allShards"] = json!([{"id": 1, "workspace": "default", "leader": 2, "replicas": [], "version": 1}]);
        whole["createdMs"] = json!(0);
        let shown = show(&CtlCommand::Workspace { id: Some("default".to_owned()), command: None }, &whole);
        assert!(!shown.contains(['{', '"']), "{shown}");
        assert!(rows(&shown).contains(&vec!["retention".to_owned(), "1d".to_owned()]), "{shown}");
        assert!(rows(&shown).contains(&vec!["1".to_owned(), "the beginning".to_owned(), "1,2,3".to_owned()]), "{shown}");
    }

    #[test]
    fn usage_is_a_number_a_line() {
        let sets = json!([{"label_set": {"team": "a"}, "active_series": 2, "max_series": 9}, {"label_set": {}, "active_series": 1, "max_series": null}]);
        let took =
            json!({"ingested_samples": 7, "discarded_samples": {"new-value-for-timestamp": 3, "sample-too-old": 4}, "label_sets": sets});
        let mut shown = rows(&show(&CtlCommand::Usage { workspace: "w".to_owned() }, &took));
        shown.sort();
        assert_eq!(
            shown,
            [
                ["active_series, {team=a}", "2 of 9"],
                ["active_series, {}", "1"],
                ["discarded_samples, new-value-for-timestamp", "3"],
                ["discarded_samples, sample-too-old", "4"],
                ["ingested_samples", "7"],
            ]
        );
    }

    #[test]
    fn operators_are_moves_drains_and_changes_of_shards() {
        let under_way = json!([
            {"kind": "replicas", "shard": 7, "add": [9], "remove": [8], "reason": "asked", "from": [2], "to": [4], "began_ms": 1_000, "is_cancelled": true},
            {"kind": "drain", "node": 3, "name": "n3", "replicas": 5},
            {"kind": "scale", "workspace": "w", "shards": 6, "from_ms": 2_000, "accepted": 1, "needed": 3, "reason": "load", "began_ms": 1_000, "decide_by_ms": 1_500},
            {"kind": "added later", "reason": "asked"},
        ]);
        let shown = rows(&show(&CtlCommand::Operator { command: None }, &under_way));
        assert_eq!(shown[1], ["replicas", "shard 7", "asked", "store 2 to 4, cancelling", "1970-01-01T00:00:01.000Z"]);
        assert_eq!(shown[2], ["drain", "node n3", "-", "5 replicas left", "-"]);
        assert_eq!(shown[3][3], "6 shards from 1970-01-01T00:00:02.000Z, 1 of 3 agree");
        assert_eq!(shown[4][0], "unknown");
    }
}
