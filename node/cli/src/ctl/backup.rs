//! `flotilla ctl backup`: creates, lists, verifies, removes and restores backups.

mod show;

use super::answer::decode;
use super::{Caller, CtlError, read};
use crate::args::CtlArgs;
use api_types::backup::{AcceptedGaps, Backup, Contents, Job, UnlistedJob};
use axum::http::{Method, StatusCode};
use base::client::escape;
use clap::{Args, Subcommand};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use meta::backup::JobState;
use serde_json::Value;
use show::{describe, list};
use std::collections::BTreeSet;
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
    /// Restore access keys, tokens and roles disabled, because some may have been revoked after the backup.
    #[arg(long, conflicts_with = "workspace")]
    disable_credentials: bool,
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
        BackupCommand::Restore(RestoreArgs {
            backup, workspace, alias, start, end, skip_damaged, retention, skip_expired, wait, ..
        }) => {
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
    let (caller, (method, path, mut query, waits)) = (Caller::new(args)?, request(command));
    if matches!(command, BackupCommand::Restore(RestoreArgs { disable_credentials: true, .. })) {
        query.push(("disableCredentials", "true".to_owned()));
    }
    let mut data = caller.ask(method, &format!("cluster/{path}"), &query).await?;
    if waits {
        let bar = ProgressBar::no_length();
        let ended = wait(&caller, data, &bar).await;
        bar.finish_and_clear();
        data = ended?;
        let job: Job = decode(&data)?;
        if job.state != JobState::Succeeded {
            return Err(CtlError::Refused(describe(&job)));
        }
    }
    Ok(match command {
        _ if args.json => data.to_string(),
        BackupCommand::List => list(&decode::<Vec<Backup>>(&data)?),
        BackupCommand::Status => lines_or(decode::<Vec<Job>>(&data)?.iter().map(describe), "no backup jobs"),
        BackupCommand::ResumeRules { workspace } => format!("the rules of workspace {workspace} are evaluated"),
        BackupCommand::AcceptGaps { workspace } => {
            let AcceptedGaps { gaps, .. } = decode(&data)?;
            lines_or(gaps.iter().map(|gap| format!("no longer reported: {}", gap.message)), &format!("workspace {workspace} has no gaps"))
        }
        _ => match decode(&data) {
            Ok(UnlistedJob { id }) => format!("job {id}: `flotilla ctl backup status` shows its state"),
            Err(_) => describe(&decode(&data)?),
        },
    })
}

fn lines_or(lines: impl Iterator<Item = String>, otherwise: &str) -> String {
    let lines: Vec<String> = lines.collect();
    if lines.is_empty() { otherwise.to_owned() } else { lines.join("\n") }
}

/// Describes the backup that `forget` would remove.
pub(super) async fn loss(caller: &Caller, BackupArgs { command }: &BackupArgs) -> Result<Option<String>, CtlError> {
    let BackupCommand::Forget { backup: id, .. } = command else { return Ok(None) };
    let backups: Vec<Backup> = caller.get("cluster/backups").await?;
    let Some(backup) = backups.into_iter().find(|backup| backup.id == *id) else {
        return Ok(Some(format!("The store does not list the backup {id}. Whatever is left of it will be removed.")));
    };
    let only = match &backup.contents {
        Contents::Readable(summary) if !summary.only_copy_of.is_empty() => {
            format!("\nNo other undamaged backup has: {}", summary.only_copy_of.join(", "))
        }
        _ => String::new(),
    };
    Ok(Some(format!("This backup will be removed permanently:\n{}{only}", list(&[backup]))))
}

/// Returns the [`Job`] in `data` once it has ended. The bar is drawn only on a terminal.
async fn wait(caller: &Caller, mut data: Value, bar: &ProgressBar) -> Result<Value, CtlError> {
    bar.set_style(
        ProgressStyle::with_template("{elapsed_precise} {wide_bar} {percent}% {msg}").unwrap_or_else(|_| ProgressStyle::default_bar()),
    );
    let (mut heard_at, mut reported) = (Instant::now(), BTreeSet::new());
    let mut job: Job = decode(&data)?;
    while job.state == JobState::Running {
        let (done, total) = job.shards.as_ref().map_or((job.bytes, job.total_bytes), |shards| (shards.done as u64, shards.total as u64));
        bar.set_length(total.max(1));
        bar.set_position(if total == 0 { 0 } else { done });
        bar.set_message(HumanBytes(job.bytes).to_string());
        tokio::time::sleep((bar.elapsed() / 20).clamp(POLL_MIN, POLL_MAX)).await;
        let response = caller.client.ask(Method::GET, &format!("{}/cluster/backup-jobs", caller.url), &[], &caller.credentials).await;
        let is_denied = response.as_ref().is_ok_and(|response| response.status() == StatusCode::FORBIDDEN);
        let mut jobs = match response.map_err(CtlError::from).and_then(|response| read(&response)) {
            Err(error) if is_denied => {
                return Err(CtlError::Refused(format!("job {} has started, and cannot be followed: {error}", job.id)));
            }
            Err(_) if heard_at.elapsed() < SILENCE_MAX => continue,
            jobs => jobs?,
        };
        // A node that has just restarted may not know the job yet.
        let Some((at, newer)) = decode::<Vec<Job>>(&jobs)?.into_iter().enumerate().find(|(_, newer)| newer.id == job.id) else {
            if heard_at.elapsed() < SILENCE_MAX {
                continue;
            }
            return Err(CtlError::Refused(format!("job {} is not listed any more", job.id)));
        };
        if let Some(error) = unreported_error(&newer, &mut reported) {
            bar.suspend(|| writeln!(std::io::stderr().lock(), "retrying: {error}"))?;
        }
        (job, data, heard_at) = (newer, jobs[at].take(), Instant::now());
    }
    Ok(data)
}

/// Returns the error of a running job the first time that it appears. The errors of several shards replace each other in turn.
fn unreported_error<'a>(job: &'a Job, reported: &mut BTreeSet<String>) -> Option<&'a str> {
    job.error.as_deref().filter(|error| job.state == JobState::Running && reported.insert((*error).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::answer::tests::job;

    #[test]
    fn alternating_errors_are_reported_once() {
        let jobs = ["shard 1", "shard 4", "shard 1", "shard 4"].map(|error| job("running", error));
        let mut reported = BTreeSet::new();
        let errors: Vec<&str> = jobs.iter().filter_map(|job| unreported_error(job, &mut reported)).collect();
        assert_eq!(errors, ["shard 1", "shard 4"]);
        assert_eq!(unreported_error(&job("failed", "shard 5"), &mut reported), None);
    }
}
