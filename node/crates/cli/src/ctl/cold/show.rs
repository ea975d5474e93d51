//! The responses of the cold tier as text.

use super::SETTING;
use crate::ctl::alerts::show::{escaped, table};
use crate::ctl::session::{items, text};
use indicatif::HumanBytes;
use model::time::format_duration;
use serde_json::Value;

/// Orphans that the text names. The JSON has more.
const ORPHANS_SHOWN: usize = 10;

fn bytes(value: &Value) -> String {
    HumanBytes(value.as_u64().unwrap_or(0)).to_string()
}

fn age(seconds: &Value) -> String {
    seconds.as_i64().map_or_else(|| "off".to_owned(), |seconds| format_duration(seconds.saturating_mul(1000)))
}

fn damage(days: &Value) -> impl Iterator<Item = String> {
    items(days).map(|day| {
        format!("DAMAGED: {} of workspace {}, shard {}: {}", text(&day["day"]), text(&day["workspace"]), day["shard"], text(&day["error"]))
    })
}

fn unanswered(of: &Value) -> impl Iterator<Item = String> {
    items(&of["unansweredShards"]).map(|shard| format!("INCOMPLETE: the leader of shard {shard} did not answer"))
}

/// Errors can quote the store's server.
fn joined(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| escaped(&line)).collect::<Vec<_>>().join("\n")
}

pub(super) fn pause_reason(pause: &str) -> &'static str {
    if pause == "conflict" { "another cluster has used the same folder of the store" } else { "the cluster was recovered" }
}

pub(super) fn status(data: &Value) -> String {
    let problems = items(&data["problems"]).map(|problem| format!("PROBLEM: {}", text(problem)));
    let Some(store) = data["storeId"].as_str() else {
        let state = if data["isConfigured"] == true { "the cold store is not in use yet" } else { "the cold tier is off: set --cold.url" };
        return joined([state.to_owned()].into_iter().chain(problems));
    };
    let mode = if data["isReadOnly"] == true { " (read-only)" } else { "" };
    let head = format!("store {store}{mode}; default age of cold days: {}", age(&data["defaultAfterSeconds"]));
    let header = ["WORKSPACE", "AFTER", "LOCAL DAYS", "LOCAL SIZE", "COLD DAYS", "COLD SIZE", "WAITING", "THAWING", "UNUSED OBJECTS"];
    let row = |one: &Value| {
        let count = |field: &str| one[field].to_string();
        let (id, after) = (text(&one["id"]).to_owned(), age(&one["afterSeconds"]));
        let tiers = [count("localDays"), bytes(&one["localBytes"]), count("coldDays"), bytes(&one["coldBytes"])];
        [id, after].into_iter().chain(tiers).chain(["waitingDays", "thawingDays", "garbageObjects"].map(count)).collect()
    };
    let notes = joined(items(&data["workspaces"]).flat_map(remarks).chain(problems));
    format!("{head}\n\n{}\n\n{notes}", table(&header, items(&data["workspaces"]).map(row))).trim_end().to_owned()
}

fn remarks(workspace: &Value) -> Vec<String> {
    let id = text(&workspace["id"]);
    let objects = [("objectsWithDeletes", "may still hold deleted samples"), ("objectsWithOldKey", "use an old data key")];
    let objects = objects.into_iter().filter(|(field, _)| workspace[field].as_u64() > Some(0));
    objects
        .map(|(field, what)| format!("workspace {id}: {} object(s) {what}", workspace[field]))
        .chain(workspace["lastError"].as_str().map(|error| format!("ERROR: workspace {id}: {error}")))
        .chain(damage(&workspace["damaged"]))
        .chain(unanswered(workspace))
        .collect()
}

pub(super) fn after(data: &Value) -> String {
    match data[SETTING].as_u64() {
        None => "default".to_owned(),
        Some(0) => "off".to_owned(),
        Some(days) => format!("{days}d"),
    }
}

pub(super) fn verification(report: &Value) -> String {
    let (read, damaged) = (bytes(&report["verifiedBytes"]), items(&report["damaged"]).count());
    let mut lines = vec![format!("read {} of {} object(s), {read}; {damaged} damaged", report["verifiedObjects"], report["objects"])];
    lines.extend(damage(&report["damaged"]).chain(unanswered(report)));
    lines.extend(items(&report["errors"]).map(|error| format!("ERROR: {}", text(error))));
    if report["orphanCount"].as_u64() > Some(0) {
        lines.push(format!("{} object(s) or folder(s) are unknown to this cluster, and are never removed:", report["orphanCount"]));
        lines.extend(items(&report["orphans"]).take(ORPHANS_SHOWN).map(|name| format!("  {}", text(name))));
    }
    joined(lines)
}

pub(super) fn rewrite(data: &Value) -> String {
    let line = format!("{} object(s) will be rewritten; `flotilla ctl cold status` shows how many are left", data["objects"]);
    joined([line].into_iter().chain(unanswered(data)))
}

pub(super) fn resumed(data: &Value) -> String {
    data["wasPaused"]
        .as_str()
        .map_or_else(|| "removal was not paused".to_owned(), |pause| format!("resumed; it was paused because {}", pause_reason(pause)))
}
