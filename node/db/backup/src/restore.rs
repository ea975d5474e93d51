//! Restores a backup: workspaces and identities first, and then the samples as an import, newest day first.

mod choice;
mod crew;
mod days;
mod forwarding;
mod omissions;
mod plan;
mod remote;
mod request;
mod retention;
mod room;
mod scrapers;
mod segment;
mod settings;
mod shards;

pub(crate) use remote::hand_over;
pub use remote::{OpenBackup, serve};
pub use request::{Request, resolve};

use crate::archive::Archive;
use crate::error::{BackupError, Result};
use crate::format::documents::Extras;
use crate::jobs::{Attempt, note_damage};
use futures::FutureExt;
use ingest::import;
use meta::backup::{Cursor, Progress, Restore};
use model::{Labels, Sample, Timestamp};
use plan::{Item, Target};
use std::collections::{BTreeMap, BTreeSet};
use tsdb::metadata::{Known, MetricKind};

/// One attempt at a restore.
struct Restoration<'a> {
    attempt: &'a Attempt,
    archive: &'a Archive,
    parameters: &'a Restore,
    progress: Progress,
    /// The workspaces that this attempt leaves out. `progress` also lists those of earlier attempts, until they have caught up.
    left_out: BTreeSet<String>,
    /// The workspaces of which this attempt has read samples.
    with_samples: BTreeSet<String>,
    /// The workspaces whose damaged settings were skipped, and everything else with them.
    without_settings: Vec<String>,
}

pub(crate) async fn run(attempt: &Attempt, parameters: &Restore) -> Result<()> {
    let archive = &Archive::open(attempt.node.storage(), &attempt.store, &parameters.backup).await?;
    let now_ms = attempt.node.cluster().time().now().map_err(BackupError::unavailable)?;
    let mut restoration = Restoration {
        attempt,
        archive,
        parameters,
        progress: attempt.job.progress.clone(),
        left_out: BTreeSet::new(),
        with_samples: BTreeSet::new(),
        without_settings: Vec::new(),
    };
    let (targets, items) = restoration.plan(now_ms).boxed().await?;
    if attempt.job.workspaces.is_empty() && !parameters.skips_expired {
        retention::check(&targets, archive.manifest.started_ms, now_ms)?;
        if parameters.range != (Timestamp::MIN, Timestamp::MAX) && items.iter().all(|item| item.range.is_none()) {
            return Err(BackupError::refused(format_args!(
                "the backup, made at {}, has no samples between --start and --end; to restore only settings, add --skip-expired",
                model::time::format_time(archive.manifest.started_ms)
            )));
        }
    }
    restoration.leave_out_absent().boxed().await?;
    restoration.prepare(&targets).boxed().await?;
    let items: Vec<Item> = items.into_iter().filter(|item| !restoration.left_out.contains(&targets[item.target].id)).collect();
    restoration.progress.total_bytes = items.iter().map(|item| item.bytes).sum();
    restoration.progress.cursor.get_or_insert_default();
    attempt.advance(&restoration.progress).await?;
    // Shard leaders must know the restored retention before they judge samples by it.
    cluster::propagation::wait(attempt.node.cluster()).await;
    restoration.import(&targets, &items).boxed().await?;
    restoration.progress.bytes = restoration.progress.total_bytes;
    restoration.progress.left_out.retain(|one| restoration.left_out.contains(&one.workspace));
    attempt.advance(&restoration.progress).await?;
    restoration.ensure_complete(&targets, now_ms).boxed().await
}

impl Restoration<'_> {
    /// The position up to which earlier attempts have restored a workspace. `None` if they have not begun with it or have left it out.
    fn position(&self, id: &str) -> Option<Cursor> {
        let earlier = &self.attempt.job.progress;
        earlier.cursor.clone().filter(|_| earlier.left_out.iter().all(|one| one.workspace != id))
    }

    /// Turns a damaged object into `None` if the operator has asked to skip such objects.
    fn tolerate<T>(&mut self, read: std::result::Result<T, impl Into<BackupError>>) -> Result<Option<T>> {
        let read: Result<T> = read.map_err(Into::into);
        if self.parameters.skips_damaged { note_damage(&mut self.progress, read) } else { read.map(Some) }
    }

    async fn extras(&mut self, target: &Target, item: &Item) -> Result<()> {
        let read = self.archive.store.document::<Extras>(&target.keys, &item.object).await;
        let (Some(stored), Some(workspace)) = (self.tolerate(read)?, self.attempt.node.cluster().meta().workspace(&target.id)) else {
            return Ok(());
        };
        let labels = |map: &BTreeMap<String, String>| Labels::from_sorted(map.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let (mut extras, (first_ms, last_ms)) = (import::Extras::default(), self.parameters.range);
        for one in stored.exemplars.iter().filter(|one| (first_ms..=last_ms).contains(&one.timestamp_ms)) {
            let sample = Sample { timestamp_ms: one.timestamp_ms, value: f64::from_bits(one.value_bits) };
            extras.exemplars.push((labels(&one.series), sample, labels(&one.labels)));
        }
        for one in stored.metadata {
            let kind = MetricKind::from_number(one.kind.into());
            extras.metadata.push((one.family, Known { kind, help: one.help.into(), unit: one.unit.into(), since_ms: one.since_ms }));
        }
        import::write_extras(&self.attempt.node.ingest, &workspace, extras).await.map_err(BackupError::unavailable)
    }
}
