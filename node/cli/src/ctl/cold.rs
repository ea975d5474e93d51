//! `flotilla ctl cold`: shows, configures and verifies the days in the cold store.

mod show;

use super::answer::{decode, field};
use super::session::{PAUSE, Session, body_of, duration};
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use axum::http::Method;
use base::client::escape;
use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use meta::cold::report::{ColdStatus, Verification};
use meta::retention::DAY_MS;
use serde_json::{Value, json};
use std::io::Write;
use std::time::Duration;
use tokio::time::Instant;

const SETTING: &str = "coldAfterDays";

/// Arguments of `flotilla ctl cold`.
#[derive(Debug, Args)]
pub struct ColdArgs {
    #[command(subcommand)]
    command: ColdCommand,
}

#[derive(Debug, Subcommand)]
enum ColdCommand {
    /// Show the days and bytes of each workspace in both tiers. Fails if there is a problem or a shard does not answer.
    Status,
    /// Show or set the time after which the days of a workspace move to the cold store.
    After {
        /// Workspace ID.
        workspace: String,
        /// A whole number of days such as 7d, `off` to keep all days on the disks, or `default` to follow --cold.after.
        #[arg(value_parser = days)]
        value: Option<Value>,
    },
    /// Read every cold day from the store. Fails unless all of them were read and are undamaged.
    Verify {
        /// Verify only this workspace.
        #[arg(long, value_name = "ID")]
        workspace: Option<String>,
        /// How long to wait while an error prevents progress.
        #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
        retry_for: Duration,
    },
    /// Encrypt the cold days of a workspace with its newest data key.
    Rewrite {
        /// Workspace ID.
        workspace: String,
    },
    /// Resume the removal of unused objects after a recovery, or after another cluster has used the store.
    Resume,
}

fn days(text: &str) -> Result<Value, String> {
    match (text, model::time::parse_duration(text)) {
        ("default", _) => Ok(Value::Null),
        ("off", _) => Ok(json!(0)),
        (_, Ok(ms)) if ms % DAY_MS == 0 => Ok(json!(ms / DAY_MS)),
        _ => Err("expected a whole number of days such as 7d, off or default".to_owned()),
    }
}

pub(super) async fn run(args: &CtlArgs, ColdArgs { command }: &ColdArgs) -> Result<String, CtlError> {
    let caller = Caller::new(args)?;
    let output = |data: Value, text: String| if args.json { data.to_string() } else { text };
    let (text, data) = match command {
        ColdCommand::Status => {
            let data = caller.ask(Method::GET, "cluster/cold", &[]).await?;
            let status = decode(&data)?;
            if has_problems(&status) {
                writeln!(std::io::stdout().lock(), "{}", output(data, show::status(&status)))?;
                return Err(CtlError::Refused("the cold tier has a problem, or its status is incomplete".to_owned()));
            }
            (show::status(&status), data)
        }
        ColdCommand::After { workspace, value } => {
            let days = after(&caller, workspace, value.as_ref()).await?;
            (show::after(decode(&days)?), json!({SETTING: days}))
        }
        ColdCommand::Verify { workspace, retry_for } => {
            let (report, data) = verify(&Session { caller, retry_for: *retry_for }, workspace.as_deref()).await?;
            if !is_whole(&report) {
                if args.json {
                    writeln!(std::io::stdout().lock(), "{data}")?;
                }
                return Err(CtlError::Refused(show::verification(&report)));
            }
            (show::verification(&report), data)
        }
        ColdCommand::Rewrite { workspace } => {
            let data = caller.ask(Method::POST, &format!("cluster/workspaces/{}/cold/rewrite", escape(workspace)), &[]).await?;
            (show::rewrite(&decode(&data)?), data)
        }
        ColdCommand::Resume => {
            let data = caller.ask(Method::POST, "cluster/cold/resume", &[]).await?;
            (show::resumed(&decode(&data)?), data)
        }
    };
    Ok(output(data, text))
}

async fn after(caller: &Caller, workspace: &str, value: Option<&Value>) -> Result<Value, CtlError> {
    let path = format!("workspaces/{}/configuration", escape(workspace));
    if let Some(value) = value {
        body_of(&caller.send_json(Method::PATCH, &path, &json!({SETTING: value})).await?)?;
    }
    let body = body_of(&caller.client.ask(Method::GET, &format!("{}/{path}", caller.url), &[], &caller.credentials).await?)?;
    field(&body["workspaceConfiguration"], SETTING)
}

/// Returns the last report with its JSON: once the verification is done, or once errors have kept it from progressing for too long.
async fn verify(session: &Session, workspace: Option<&str>) -> Result<(Verification, Value), CtlError> {
    if workspace == Some("") {
        return Err(CtlError::Refused("the workspace ID is empty".to_owned()));
    }
    let path = format!("cluster/cold/verify?workspace={}", escape(workspace.unwrap_or_default()));
    let ask = async |path: &str| {
        let data = session.json(Method::POST, path, &Value::Null).await?["data"].take();
        decode::<Verification>(&data).map(|report| (report, data))
    };
    let (mut report, mut data) = ask(&path).await?;
    let (path, bar, mut progressed_at) = (format!("{path}&startedMs={}", report.started_ms), ProgressBar::no_length(), Instant::now());
    while !report.is_done {
        bar.set_length(report.objects);
        bar.set_position(report.verified_objects);
        if is_blocked(&report) && progressed_at.elapsed() >= session.retry_for {
            break;
        }
        tokio::time::sleep(PAUSE).await;
        let (newer, newer_data) = ask(&path).await?;
        if !is_blocked(&report) || newer.verified_objects > report.verified_objects {
            progressed_at = Instant::now();
        }
        (report, data) = (newer, newer_data);
    }
    bar.finish_and_clear();
    Ok((report, data))
}

fn has_problems(status: &ColdStatus) -> bool {
    !status.problems.is_empty() || status.workspaces.iter().any(|one| !one.damaged.is_empty() || !one.unanswered_shards.is_empty())
}

fn is_blocked(report: &Verification) -> bool {
    !report.errors.is_empty() || !report.unanswered_shards.is_empty()
}

fn is_whole(report: &Verification) -> bool {
    report.is_done && report.verified_objects == report.objects && report.damaged.is_empty() && !is_blocked(report)
}

/// Describes what resuming the removal would put at risk.
pub(super) async fn loss(caller: &Caller, ColdArgs { command }: &ColdArgs) -> Result<Option<String>, CtlError> {
    if !matches!(command, ColdCommand::Resume) {
        return Ok(None);
    }
    let status: ColdStatus = caller.get("cluster/cold").await?;
    Ok(status.removal_paused.map(|pause| {
        format!(
            "Removal is paused because {}.\nThis cluster will delete the objects in the folder {} that it no longer needs. Any copy of the \
             cluster that still uses them loses those days.",
            show::pause_reason(pause),
            status.store_id.unwrap_or_default()
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verification_succeeds_only_if_everything_was_read_and_is_undamaged() {
        let whole = json!(Verification { is_done: true, objects: 2, verified_objects: 2, orphan_count: 1, ..Verification::default() });
        let is_whole = |report: &Value| is_whole(&decode(report).unwrap());
        assert!(is_whole(&whole));
        for (field, value) in [
            ("isDone", json!(false)),
            ("verifiedObjects", json!(1)),
            ("damaged", json!([{"workspace": "w", "shard": 3, "day": "2026-01-01", "error": "missing"}])),
            ("errors", json!(["down"])),
            ("unansweredShards", json!([3])),
        ] {
            let mut report = whole.clone();
            report[field] = value;
            assert!(!is_whole(&report), "{field}");
        }
    }
}
