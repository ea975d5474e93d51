//! `flotilla ctl cold`: shows, configures and verifies the days in the cold store.

mod show;

use super::session::{PAUSE, Session, body_of, duration, items, text};
use super::{Caller, CtlError};
use crate::args::CtlArgs;
use axum::http::Method;
use base::client::escape;
use clap::{Args, Subcommand};
use indicatif::ProgressBar;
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
    let (data, show): (Value, fn(&Value) -> String) = match command {
        ColdCommand::Status => {
            let status = caller.ask(Method::GET, "cluster/cold", &[]).await?;
            if has_problems(&status) {
                writeln!(std::io::stdout().lock(), "{}", if args.json { status.to_string() } else { show::status(&status) })?;
                return Err(CtlError::Refused("the cold tier has a problem, or its status is incomplete".to_owned()));
            }
            (status, show::status)
        }
        ColdCommand::After { workspace, value } => (after(&caller, workspace, value.as_ref()).await?, show::after),
        ColdCommand::Verify { workspace, retry_for } => {
            let report = verify(&Session { caller, retry_for: *retry_for }, workspace.as_deref()).await?;
            if !is_whole(&report) {
                if args.json {
                    writeln!(std::io::stdout().lock(), "{report}")?;
                }
                return Err(CtlError::Refused(show::verification(&report)));
            }
            (report, show::verification)
        }
        ColdCommand::Rewrite { workspace } => {
            (caller.ask(Method::POST, &format!("cluster/workspaces/{}/cold/rewrite", escape(workspace)), &[]).await?, show::rewrite)
        }
        ColdCommand::Resume => (caller.ask(Method::POST, "cluster/cold/resume", &[]).await?, show::resumed),
    };
    Ok(if args.json { data.to_string() } else { show(&data) })
}

async fn after(caller: &Caller, workspace: &str, value: Option<&Value>) -> Result<Value, CtlError> {
    let path = format!("workspaces/{}/configuration", escape(workspace));
    if let Some(value) = value {
        body_of(&caller.send_json(Method::PATCH, &path, &json!({SETTING: value})).await?)?;
    }
    let body = body_of(&caller.client.ask(Method::GET, &format!("{}/{path}", caller.url), &[], &caller.credentials).await?)?;
    let days = body["workspaceConfiguration"].get(SETTING);
    days.map(|days| json!({SETTING: days})).ok_or_else(|| CtlError::Refused("this node runs a version without the cold tier".to_owned()))
}

/// Returns the last report: once the verification is done, or once errors have kept it from progressing for too long.
async fn verify(session: &Session, workspace: Option<&str>) -> Result<Value, CtlError> {
    if workspace == Some("") {
        return Err(CtlError::Refused("the workspace ID is empty".to_owned()));
    }
    let path = format!("cluster/cold/verify?workspace={}", escape(workspace.unwrap_or_default()));
    let mut report = session.json(Method::POST, &path, &Value::Null).await?["data"].take();
    let (path, bar, mut progressed_at) = (format!("{path}&startedMs={}", report["startedMs"]), ProgressBar::no_length(), Instant::now());
    while report["isDone"] == false {
        bar.set_length(report["objects"].as_u64().unwrap_or(0));
        bar.set_position(report["verifiedObjects"].as_u64().unwrap_or(0));
        let is_blocked = items(&report["errors"]).chain(items(&report["unansweredShards"])).next().is_some();
        if is_blocked && progressed_at.elapsed() >= session.retry_for {
            break;
        }
        tokio::time::sleep(PAUSE).await;
        let newer = session.json(Method::POST, &path, &Value::Null).await?["data"].take();
        if !is_blocked || newer["verifiedObjects"].as_u64() > report["verifiedObjects"].as_u64() {
            progressed_at = Instant::now();
        }
        report = newer;
    }
    bar.finish_and_clear();
    Ok(report)
}

fn has_problems(status: &Value) -> bool {
    let of_workspaces = items(&status["workspaces"]).flat_map(|one| items(&one["damaged"]).chain(items(&one["unansweredShards"])));
    items(&status["problems"]).chain(of_workspaces).next().is_some()
}

fn is_whole(report: &Value) -> bool {
    let has_none = |list: &str| report[list].as_array().is_some_and(Vec::is_empty);
    report["isDone"] == true
        && report["verifiedObjects"] == report["objects"]
        && ["damaged", "errors", "unansweredShards"].into_iter().all(has_none)
}

/// Describes what resuming the removal would put at risk.
pub(super) async fn loss(caller: &Caller, ColdArgs { command }: &ColdArgs) -> Result<Option<String>, CtlError> {
    if !matches!(command, ColdCommand::Resume) {
        return Ok(None);
    }
    let status = caller.ask(Method::GET, "cluster/cold", &[]).await?;
    Ok(status["removalPaused"].as_str().map(|pause| {
        format!(
            "Removal is paused because {}.\nThis cluster will delete the objects in the folder {} that it no longer needs. Any copy of the \
             cluster that still uses them loses those days.",
            show::pause_reason(pause),
            text(&status["storeId"])
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verification_succeeds_only_if_everything_was_read_and_is_undamaged() {
        let whole = json!({"isDone": true, "objects": 2, "verifiedObjects": 2, "damaged": [], "errors": [], "unansweredShards": [], "orphanCount": 1});
        assert!(is_whole(&whole) && !is_whole(&Value::Null));
        for (field, value) in [
            ("isDone", json!(false)),
            ("verifiedObjects", json!(1)),
            ("damaged", json!([{}])),
            ("errors", json!(["down"])),
            ("unansweredShards", json!([3])),
        ] {
            let mut report = whole.clone();
            report[field] = value;
            assert!(!is_whole(&report), "{field}");
        }
    }
}
