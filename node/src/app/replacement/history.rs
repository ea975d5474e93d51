//! Applies the retention and the out-of-order window of a Prometheus, and imports its data directory without changing it.
//!
//! The head, which is in the write-ahead log, comes first, and all rules wait for it. The blocks follow in stages, the newest first.
//! A rule is skipped until the samples that it reads are stored.

use super::imported::{DirectoryPart, ImportOutcome, Imported};
use super::{size_limit, tool, trial};
use api::ApiHandle;
use api::server::router::Shared;
use base::config::Replacement;
use cluster::meta_client::{MetaError, propose};
use meta::removal::RemovalCommand;
use meta::retention::{DAY_MS, RETENTION_DAYS_MAX};
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaResponse};
use model::Timestamp;
use model::time::format_time;
use rules::ImportedHistory;
use std::ffi::OsString;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;
use storage::admin::AdminError;
use storage::removals;

/// The stages before the last one reach back at least this many days from the end of the blocks.
const STAGE_DAYS: [i64; 2] = [1, 7];
/// The exit status of an import that has skipped damaged, refused or unreadable samples.
const EXIT_INCOMPLETE: i32 = 3;
pub(super) const IMPORTING: &str =
    "the samples of Prometheus are being imported, so queries may lack history, and the rules that need it are skipped";
/// How often a trial begins the import of one range.
const ATTEMPTS_MAX: u32 = 10;
const PAUSE: Duration = Duration::from_millis(250);
const REPORT_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(super) enum TakeoverError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the storage settings were not applied: {0}")]
    Meta(#[from] MetaError),
    #[error("the retention was not applied: {0}")]
    Retention(#[from] AdminError),
    #[error("the storage settings were not applied: {reason}")]
    Refused { reason: String },
    #[error("the import has ended with {status}")]
    Import { status: ExitStatus },
    #[error("samples were damaged or refused, or could not be read; delete {} to import again, or move the files of Prometheus away to accept the loss", record.display())]
    Incomplete { record: PathBuf },
    #[error("samples were damaged or refused, or could not be read; delete {} to begin the trial again", data.display())]
    IncompleteTrial { data: PathBuf },
}

/// Imports what is due. Afterwards all rules run, and the status has the outcome.
pub(super) async fn run(node: &ApiHandle, shared: &Shared, replacement: &Replacement) {
    let result = match replacement.trial {
        Some(_) => Box::pin(trial::import(node, shared, replacement)).await,
        None => Box::pin(take_over(node, shared, replacement)).await,
    };
    node.rules().set_imported_history(ImportedHistory::Complete);
    let warning =
        result.err().map(|error| format!("the history of Prometheus may be incomplete: {error}; see the log, and restart the node"));
    warning.iter().for_each(|warning| tracing::error!("{warning}"));
    node.replacement().report().import_warning = warning;
}

async fn take_over(node: &ApiHandle, shared: &Shared, replacement: &Replacement) -> Result<(), TakeoverError> {
    let path = &replacement.tsdb_path;
    let mut imported = Imported::read(path, &node.cluster().config().node.data)?;
    let is_head_new = imported.is_due(DirectoryPart::Head);
    // Blocks that only a longer retention makes due again hold no rule.
    let awaited = imported.range_of_due_blocks(path, node.cluster().clock().now_ms());
    let importer = Importer { node, shared, path, awaited, is_takeover: is_head_new, of_trial: None };
    if !is_head_new {
        importer.release_head();
    }
    node.replacement().report().import_warning = (is_head_new || imported.is_due(DirectoryPart::Blocks)).then(|| IMPORTING.to_owned());
    imported.set_retention(apply_settings(node, replacement).await?);
    let due: Vec<_> = DirectoryPart::ALL.into_iter().filter(|part| imported.is_due(*part)).collect();
    let mut result = Ok(());
    for part in &due {
        node.replacement().report().import_warning = Some(IMPORTING.to_owned());
        tracing::info!(path = %path.display(), "importing {part} of Prometheus");
        // A part that fails does not keep the other from being imported.
        let recorded = importer.import(*part).await.and_then(|outcome| Ok(imported.record(*part, outcome)?));
        result = result.and(recorded);
    }
    result?;
    if !due.is_empty() {
        tracing::info!("the import has ended; the files of Prometheus are unchanged, and are no longer read");
    }
    if imported.has_loss() { Err(TakeoverError::Incomplete { record: imported.into_path() }) } else { Ok(()) }
}

/// Waits until the node is ready, applies the retention and the out-of-order window, and returns the retention.
pub(super) async fn apply_settings(node: &ApiHandle, replacement: &Replacement) -> Result<i64, TakeoverError> {
    let id = &node.cluster().config().scrape.workspace;
    let (workspace, now_ms) = loop {
        match node.cluster().meta().workspace(id).zip(node.cluster().time().now().ok()).filter(|_| api::health::missing(node).is_none()) {
            Some(found) => break found,
            None => tokio::time::sleep(PAUSE).await,
        }
    };
    let limits = &workspace.record.limits;
    // The node's own scrapes can arrive out of order after an outage, so the file only extends the default window.
    let default_window_ms = model::time::millis(node.cluster().config().limits.out_of_order_window);
    let window_ms = replacement.out_of_order_window_ms.map_or(limits.out_of_order_window_ms, |ms| ms.max(default_window_ms));
    let command = |retention_ms, out_of_order_window_ms| ServiceCommand::Configure {
        retention_ms,
        out_of_order_window_ms,
        late_window_ms: None,
        rule_query_offset_s: None,
        label_set_limits: None,
    };
    if window_ms != limits.out_of_order_window_ms {
        configure(node, id, command(None, Some(window_ms)), now_ms).await?;
    }
    if size_limit::replaces_retention(node, replacement, &workspace.record) {
        match configure(node, id, command(Some(RETENTION_DAYS_MAX * DAY_MS), None), now_ms).await {
            Err(TakeoverError::Refused { reason }) => tracing::warn!(reason, "the workspace keeps its retention time"),
            result => result?,
        }
    }
    Ok(report_retention(node, replacement).await?)
}

/// Tells the cluster this node's retention flag, and returns the retention that applies.
async fn report_retention(node: &ApiHandle, replacement: &Replacement) -> Result<i64, AdminError> {
    let cluster = node.cluster();
    let origin = removals::origin(cluster, Some(format!("node {}", cluster.config().node.name)));
    let command = RemovalCommand::ReportRetention { store: cluster.store_id().0, retention_ms: replacement.retention_ms };
    Ok(removals::change(cluster, &cluster.config().scrape.workspace, origin, command).await?.limits.retention_ms)
}

/// Repeats the report of the retention flag until the cluster has it or refuses it.
pub(super) async fn ensure_retention_reported(node: &ApiHandle, replacement: &Replacement) {
    loop {
        let meta = node.cluster().meta().get();
        let Some(workspace) = meta.workspaces.get(&node.cluster().config().scrape.workspace) else { return };
        if meta.retention_flags(workspace).get(&node.cluster().store_id().0).copied() == replacement.retention_ms {
            return;
        }
        match report_retention(node, replacement).await {
            Ok(_) | Err(AdminError::Refused { .. }) => return,
            Err(error) => tracing::warn!(%error, "the retention flag is not applied yet"),
        }
        tokio::time::sleep(REPORT_PAUSE).await;
    }
}

async fn configure(node: &ApiHandle, id: &str, command: ServiceCommand, now_ms: i64) -> Result<(), TakeoverError> {
    match propose(node.cluster(), MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms }).await? {
        MetaResponse::Conflict { reason, .. } | MetaResponse::Full { reason, .. } => Err(TakeoverError::Refused { reason }),
        _ => Ok(()),
    }
}

/// Imports the parts of one data directory.
pub(super) struct Importer<'a> {
    pub(super) node: &'a ApiHandle,
    pub(super) shared: &'a Shared,
    pub(super) path: &'a Path,
    /// The time range of the blocks that rules wait for.
    pub(super) awaited: Option<Range<Timestamp>>,
    /// Whether Prometheus has run since this node last did.
    pub(super) is_takeover: bool,
    /// The times that a trial imports. Its Prometheus is still running.
    pub(super) of_trial: Option<RangeInclusive<Timestamp>>,
}

impl Importer<'_> {
    /// Lets the rules run that need no block.
    pub(super) fn release_head(&self) {
        let history = self.awaited.as_ref().map_or(ImportedHistory::Complete, |range| ImportedHistory::Since(range.end));
        self.node.rules().set_imported_history(history);
    }

    pub(super) async fn import(&self, part: DirectoryPart) -> Result<ImportOutcome, TakeoverError> {
        if part == DirectoryPart::Head {
            let outcome = self.import_range(part, None, None).await;
            if self.is_takeover {
                self.node.rules().set_takeover(self.node.cluster().clock().now_ms());
            }
            self.release_head();
            return outcome;
        }
        let mut outcome = ImportOutcome::Complete;
        let mut end_ms = None;
        for start_ms in self.awaited.as_ref().map(stage_starts).unwrap_or_default() {
            outcome = outcome.max(self.import_range(part, Some(start_ms), end_ms).await?);
            self.node.rules().set_imported_history(ImportedHistory::Since(start_ms));
            end_ms = Some(start_ms - 1);
        }
        Ok(outcome.max(self.import_range(part, None, end_ms).await?))
    }

    /// Both ends are included. A running Prometheus can delete a file that is being read, and then has its samples in another.
    pub(super) async fn import_range(
        &self,
        part: DirectoryPart,
        start_ms: Option<Timestamp>,
        end_ms: Option<Timestamp>,
    ) -> Result<ImportOutcome, TakeoverError> {
        let Some(times) = &self.of_trial else { return self.run_import(part, start_ms, end_ms).await };
        let start_ms = start_ms.unwrap_or(0).max(*times.start());
        let end_ms = end_ms.unwrap_or(Timestamp::MAX).min(*times.end());
        if start_ms > end_ms {
            return Ok(ImportOutcome::Complete);
        }
        let mut attempts = 1;
        loop {
            let files = trial::files_of_prometheus(self.path);
            let result = self.run_import(part, Some(start_ms), Some(end_ms)).await;
            if matches!(result, Ok(ImportOutcome::Complete)) || attempts == ATTEMPTS_MAX || files.iter().all(|file| file.exists()) {
                return result;
            }
            tracing::info!("Prometheus has compacted its files meanwhile, so the import is repeated");
            attempts += 1;
        }
    }

    async fn run_import(
        &self,
        part: DirectoryPart,
        start_ms: Option<Timestamp>,
        end_ms: Option<Timestamp>,
    ) -> Result<ImportOutcome, TakeoverError> {
        let data = &self.node.cluster().config().node.data;
        let flags = ["--no-external-labels", "--concurrency=1", "--retry-for=5m", "--takeover", "--skip-damaged", "--only", part.name()];
        let mut arguments = flags.map(OsString::from).to_vec();
        arguments.extend(start_ms.map(|ms| format!("--start={}", format_time(ms)).into()));
        arguments.extend(end_ms.map(|ms| format!("--end={}", format_time(ms)).into()));
        // The root file system of a container is often read-only.
        arguments.extend(["--tmp-dir".into(), data.into(), "--state-dir".into(), data.into(), "--".into(), self.path.into()]);
        match tool::run(self.node, self.shared, "import", arguments).await? {
            status if status.success() => Ok(ImportOutcome::Complete),
            status if status.code() == Some(EXIT_INCOMPLETE) => Ok(ImportOutcome::Incomplete),
            status => Err(TakeoverError::Import { status }),
        }
    }
}

/// Returns the starts of all stages but the last. They depend only on the blocks, so an interrupted stage resumes.
fn stage_starts(blocks: &Range<Timestamp>) -> Vec<Timestamp> {
    let starts = STAGE_DAYS.into_iter().map(|days| (blocks.end.div_euclid(DAY_MS) - days).saturating_mul(DAY_MS));
    starts.filter(|start_ms| *start_ms > blocks.start.max(0)).collect()
}
