//! `flotilla ctl backup`: creates, lists, verifies, removes and restores backups.

use super::show::aligned;
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use axum::http::Method;
use base::client::escape;
use clap::{Args, Subcommand};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::Write as _;
use std::time::Duration;
use tokio::time::Instant;

/// `--wait` polls at a twentieth of the time that it has waited, within these bounds, so that it notices the end of a short job at once.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(200);
/// How long `--wait` goes on while the node does not answer.
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// Arguments of `flotilla ctl backup`.
#[derive(Debug, Args)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Args)]
struct Wait {
    /// Show the progress until the job ends, and fail if it fails.
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Start a backup of the cluster.
    Create {
        /// Back up only this workspace.
        #[arg(long, value_name = "ID")]
        workspace: Option<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// List the backups in the store.
    List,
    /// Read and check every object of a backup.
    Verify {
        /// Backup ID.
        #[arg(default_value = "newest")]
        backup: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a backup, and the objects that no other backup needs.
    Forget {
        /// Backup ID.
        backup: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Restore a backup into an empty cluster, or one workspace beside the existing ones.
    Restore(RestoreArgs),
    /// Show the running job and the recent ones.
    Status,
    /// End the running job, or give up a failed restore.
    Cancel,
    /// Continue a failed restore.
    Resume {
        /// Leave out damaged and missing objects, and restore the rest.
        #[arg(long)]
        skip_damaged: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Start evaluating the rules of a restored workspace.
    ResumeRules {
        /// Workspace ID.
        workspace: String,
    },
    /// Accept that a workspace lacks samples, so that reads no longer report it.
    AcceptGaps {
        /// Workspace ID.
        workspace: String,
    },
}

#[derive(Debug, Args)]
struct RestoreArgs {
    /// Backup ID.
    #[arg(default_value = "newest")]
    backup: String,
    /// Restore only this workspace.
    #[arg(long, value_name = "ID")]
    workspace: Option<String>,
    /// Restore the workspace under a new ID, with this alias.
    #[arg(long = "as", value_name = "ALIAS", requires = "workspace")]
    alias: Option<String>,
    /// Leave out samples before this time (RFC 3339 or Unix seconds).
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// Leave out samples after this time.
    #[arg(long, value_name = "TIME")]
    end: Option<String>,
    /// Leave out damaged and missing objects, and restore the rest.
    #[arg(long)]
    skip_damaged: bool,
    /// Lengthen a shorter retention to this, such as 90d, and its retention rules by as many days.
    #[arg(long, value_name = "DURATION")]
    retention: Option<String>,
    /// Restore a workspace even if all its samples are past retention.
    #[arg(long)]
    skip_expired: bool,
    #[command(flatten)]
    wait: Wait,
}

/// The method, the path below `/cluster`, the parameters, and whether to wait.
fn request(command: &BackupCommand) -> (Method, String, Vec<(&'static str, String)>, bool) {
    let given = |name, value: &Option<String>| value.clone().map(|value| (name, value));
    match command {
        BackupCommand::Create { workspace, wait } => {
            (Method::POST, "backups".into(), Vec::from_iter(given("workspace", workspace)), wait.wait)
        }
        BackupCommand::List => (Method::GET, "backups".into(), Vec::new(), false),
        BackupCommand::Verify { backup, wait } => (Method::POST, format!("backups/{}/verify", escape(backup)), Vec::new(), wait.wait),
        BackupCommand::Forget { backup, wait } => (Method::DELETE, format!("backups/{}", escape(backup)), Vec::new(), wait.wait),
        BackupCommand::Restore(RestoreArgs { backup, workspace, alias, start, end, skip_damaged, retention, skip_expired, wait }) => {
            let skip = Some(("skipDamaged", skip_damaged.to_string()));
            let query = [given("workspace", workspace), given("as", alias), given("start", start), given("end", end), skip];
            let query = query.into_iter().chain([given("retention", retention), skip_expired.then(|| ("skipExpired", "true".to_owned()))]);
            (Method::POST, format!("backups/{}/restore", escape(backup)), query.flatten().collect(), wait.wait)
        }
        BackupCommand::Status => (Method::GET, "backup-jobs".into(), Vec::new(), false),
        BackupCommand::Cancel => (Method::POST, "backup-jobs/cancel".into(), Vec::new(), false),
        BackupCommand::Resume { skip_damaged, wait } => {
            (Method::POST, "backup-jobs/resume".into(), vec![("skipDamaged", skip_damaged.to_string())], wait.wait)
        }
        BackupCommand::ResumeRules { workspace } => {
            (Method::POST, format!("workspaces/{}/rules/resume", escape(workspace)), Vec::new(), false)
        }
        BackupCommand::AcceptGaps { workspace } => {
            (Method::POST, format!("workspaces/{}/gaps/accept", escape(workspace)), Vec::new(), false)
        }
    }
}

pub(super) async fn run(args: &CtlArgs, BackupArgs { command }: &BackupArgs) -> Result<String, CtlError> {
    let (caller, (method, path, query, waits)) = (Caller::new(args)?, request(command));
    let mut data = caller.ask(method, &format!("cluster/{path}"), &query).await?;
    if waits {
        let bar = ProgressBar::no_length();
        let ended = wait(&caller, data, &bar).await;
        bar.finish_and_clear();
        data = ended?;
        if data["state"] != "succeeded" {
            return Err(CtlError::Refused(describe(&data)));
        }
    }
    Ok(match command {
        _ if args.json => data.to_string(),
        BackupCommand::List => list(&data),
        BackupCommand::Status if items(&data).next().is_none() => "no backup jobs".to_owned(),
        BackupCommand::Status => items(&data).map(describe).collect::<Vec<_>>().join("\n"),
        BackupCommand::ResumeRules { workspace } => format!("the rules of workspace {workspace} are evaluated"),
        BackupCommand::AcceptGaps { workspace } if gaps(&data).next().is_none() => format!("workspace {workspace} has no gaps"),
        BackupCommand::AcceptGaps { .. } => gaps(&data).map(|gap| format!("no longer reported: {gap}")).collect::<Vec<_>>().join("\n"),
        _ => describe(&data),
    })
}

/// Describes the backup that `forget` would remove.
pub(super) async fn loss(caller: &Caller, BackupArgs { command }: &BackupArgs) -> Result<Option<String>, CtlError> {
    let BackupCommand::Forget { backup: id, .. } = command else { return Ok(None) };
    let backups = caller.ask(Method::GET, "cluster/backups", &[]).await?;
    let Some(backup) = items(&backups).find(|backup| backup["id"] == *id) else {
        return Ok(Some(format!("The store does not list the backup {id}. Whatever is left of it will be removed.")));
    };
    let only: Vec<&str> = items(&backup["onlyCopyOf"]).map(text).collect();
    let only = if only.is_empty() { String::new() } else { format!("\nNo other undamaged backup has: {}", only.join(", ")) };
    Ok(Some(format!("This backup will be removed permanently:\n{}{only}", list(&Value::Array(vec![backup.clone()])))))
}

/// Returns the job once it has ended. The bar is drawn only on a terminal.
async fn wait(caller: &Caller, mut job: Value, bar: &ProgressBar) -> Result<Value, CtlError> {
    bar.set_style(
        ProgressStyle::with_template("{elapsed_precise} {wide_bar} {percent}% {msg}").unwrap_or_else(|_| ProgressStyle::default_bar()),
    );
    let (mut heard_at, mut reported) = (Instant::now(), BTreeSet::new());
    while job["state"] == "running" {
        let (done, total) =
            if job["shards"].is_null() { (&job["bytes"], &job["totalBytes"]) } else { (&job["shards"]["done"], &job["shards"]["total"]) };
        bar.set_length(total.as_u64().unwrap_or(0).max(1));
        bar.set_position(if total == 0 { 0 } else { done.as_u64().unwrap_or(0) });
        bar.set_message(bytes(&job["bytes"]));
        tokio::time::sleep((bar.elapsed() / 20).clamp(POLL_MIN, POLL_MAX)).await;
        let jobs = match caller.ask(Method::GET, "cluster/backup-jobs", &[]).await {
            Err(_) if heard_at.elapsed() < SILENCE_MAX => continue,
            jobs => jobs?,
        };
        // A node that has just restarted may not know the job yet.
        let Some(newer) = items(&jobs).find(|newer| newer["id"] == job["id"]) else {
            if heard_at.elapsed() < SILENCE_MAX {
                continue;
            }
            return Err(CtlError::Refused(format!("job {} is not listed any more", text(&job["id"]))));
        };
        if let Some(error) = unreported_error(newer, &mut reported) {
            bar.suspend(|| writeln!(std::io::stderr().lock(), "retrying: {error}"))?;
        }
        (job, heard_at) = (newer.clone(), Instant::now());
    }
    Ok(job)
}

/// Returns the error of a running job the first time that it appears. The errors of several shards replace each other in turn.
fn unreported_error<'a>(job: &'a Value, reported: &mut BTreeSet<String>) -> Option<&'a str> {
    job["error"].as_str().filter(|error| job["state"] == "running" && reported.insert((*error).to_owned()))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The messages of the gaps of a job, a backup or a workspace.
fn gaps(of: &Value) -> impl Iterator<Item = &str> {
    items(&of["gaps"]).map(|gap| text(&gap["message"]))
}

fn bytes(value: &Value) -> String {
    HumanBytes(value.as_u64().unwrap_or(0)).to_string()
}

fn list(backups: &Value) -> String {
    let mut rows = vec![["ID", "CLUSTER", "SCOPE", "SIZE", "SAMPLES", "WORKSPACES"].map(str::to_owned).to_vec()];
    for backup in items(backups) {
        let cluster = if backup["isOwn"] == true { "this" } else { text(&backup["cluster"]) };
        let name = |one: &Value| {
            let name = one["alias"].as_str().map_or_else(|| text(&one["id"]).to_owned(), |alias| format!("{} ({alias})", text(&one["id"])));
            if items(&backup["gaps"]).any(|gap| gap["workspace"] == one["id"]) { format!("{name} [has gaps]") } else { name }
        };
        let workspaces = items(&backup["workspaces"]).map(name).collect::<Vec<_>>().join(", ") + &remarks(backup);
        let scope = match (backup["isScheduled"] == true, backup["isWholeCluster"] == true) {
            (true, _) => "scheduled",
            (false, true) => "cluster",
            (false, false) => "workspace",
        };
        let details = match backup["error"].as_str() {
            Some(error) => ["-", "-", "-", error].map(str::to_owned),
            None => [scope.to_owned(), bytes(&backup["bytes"]), backup["samples"].to_string(), workspaces],
        };
        rows.push([text(&backup["id"]), cluster].map(str::to_owned).into_iter().chain(details).collect());
    }
    if rows.len() == 1 { "no backups".to_owned() } else { aligned(&rows) }
}

/// What is wrong with a backup, and why it is still there. Empty for most.
fn remarks(backup: &Value) -> String {
    let problem = match (backup["damage"].as_str(), backup["verification"]["error"].as_str()) {
        (Some(damage), _) => Some(format!("DAMAGED: {damage}")),
        (None, error) => error.map(|error| format!("VERIFY FAILED: {error}")),
    };
    let kept = backup["keptBecause"].as_str().map(|reason| format!("kept: {reason}"));
    problem
        .into_iter()
        .chain(omissions(backup).map(|line| format!("INCOMPLETE: {line}")))
        .chain(kept)
        .map(|one| format!(" [{one}]"))
        .collect()
}

/// One line for each workspace that a backup or a job lacks, entirely or in part.
fn omissions(of: &Value) -> impl Iterator<Item = String> {
    let lines = |field: &'static str, how: &'static str| {
        items(&of[field]).map(move |one| format!("workspace {} {how}: {}", text(&one["workspace"]), text(&one["reason"])))
    };
    lines("leftOut", "is left out").chain(lines("withoutSilences", "has no silences"))
}

/// One line for a job, and indented lines for what the operator has to know or do.
fn describe(job: &Value) -> String {
    let (kind, state, done, total) = (text(&job["kind"]), text(&job["state"]), bytes(&job["bytes"]), bytes(&job["totalBytes"]));
    let amount = match (kind, state) {
        ("create", "succeeded") => format!("{total}, {done} uploaded"),
        ("create", _) => format!("{done} uploaded"),
        ("forget", _) => format!("{done} removed"),
        _ => format!("{done} of {total} read"),
    };
    let mut out = format!("{kind} {}: {state} ({amount})", job["backup"].as_str().unwrap_or("expired backups"));
    let mut line = |text: String| {
        let _ = write!(out, "\n  {text}");
    };
    job["error"].as_str().into_iter().chain(items(&job["damaged"]).map(text)).for_each(|problem| line(problem.to_owned()));
    omissions(job).for_each(&mut line);
    items(&job["workspaces"]).for_each(|id| line(format!("workspace {}", text(id))));
    gaps(job).for_each(|gap| line(gap.to_owned()));
    if kind == "restore" && gaps(job).next().is_some() {
        line("reads report these gaps until you run: flotilla ctl backup accept-gaps WORKSPACE".to_owned());
    }
    if job["expiredSamples"].as_u64() > Some(0) {
        line(format!("{} samples are past retention and were left out", job["expiredSamples"]));
    }
    if job["futureSamples"].as_u64() > Some(0) {
        line(format!("{} samples that a wrong clock dated in the future were left out", job["futureSamples"]));
    }
    items(&job["pausedRules"])
        .for_each(|id| line(format!("rules are paused; start them with: flotilla ctl backup resume-rules {}", text(id))));
    items(&job["pausedScrapers"])
        .for_each(|id| line(format!("a scraper is paused; start it with: aws amp update-scraper --scraper-id {}", text(id))));
    let has_only_final_gaps =
        gaps(job).next().is_some() && job["leftOut"][0].is_null() && items(&job["gaps"]).all(|gap| gap["cause"] != "restoring");
    if (kind, state) == ("restore", "failed") && !has_only_final_gaps {
        line("continue with `flotilla ctl backup resume [--skip-damaged]`, or give up with `flotilla ctl backup cancel`".to_owned());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn alternating_errors_are_reported_once() {
        let jobs = ["shard 1", "shard 4", "shard 1", "shard 4"].map(|error| json!({"state": "running", "error": error}));
        let mut reported = BTreeSet::new();
        let errors: Vec<&str> = jobs.iter().filter_map(|job| unreported_error(job, &mut reported)).collect();
        assert_eq!(errors, ["shard 1", "shard 4"]);
        assert_eq!(unreported_error(&json!({"state": "failed", "error": "shard 5"}), &mut reported), None);
    }
}
