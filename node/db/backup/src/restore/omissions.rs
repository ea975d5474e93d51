//! What a restore cannot bring back: workspaces that it leaves out, and gaps.

use super::plan::{Range, Target};
use super::request::has_series;
use super::{Restoration, choice, retention};
use crate::archive;
use crate::error::{BackupError, Result};
use meta::backup::{BackupCommand, Cursor, LeftOut};
use meta::gap::{Gap, GapCause};
use meta::state::WorkspaceRecord;
use model::Timestamp;
use objects::format::day::hull;

/// Workspaces that the error of an incomplete restore names. The job lists all of them.
const NAMED_MAX: usize = 10;

impl Restoration<'_> {
    /// Turns the failure of a workspace's key into `None`, and leaves the workspace out. Other errors stay.
    pub(super) async fn unless_locked<T>(&mut self, id: &str, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error @ BackupError::Key { .. }) if self.parameters.workspace.is_none() => {
                self.leave_out(id, format!("{error}; once the key is available, continue with `flotilla ctl backup resume`")).await?;
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Leaves out the workspaces that the backup has left out.
    pub(super) async fn leave_out_absent(&mut self) -> Result<()> {
        let manifest = &self.archive.manifest;
        if manifest.left_out.is_empty() || self.parameters.workspace.is_some() {
            return Ok(());
        }
        let listed = archive::list(&self.attempt.store).await?;
        for LeftOut { workspace, reason } in &manifest.left_out {
            let alternative = choice::alternative(&listed, &manifest.cluster, workspace);
            self.leave_out(workspace, format!("the backup left it out: {reason}; {alternative}")).await?;
        }
        Ok(())
    }

    async fn leave_out(&mut self, id: &str, reason: String) -> Result<()> {
        tracing::warn!(workspace = id, reason, "the restore leaves out a workspace");
        self.progress.left_out.retain(|known| known.workspace != id);
        self.progress.left_out.push(LeftOut { workspace: id.to_owned(), reason });
        self.left_out.insert(id.to_owned());
        self.mark_built_in(id).await
    }

    /// Gives `default` or `system` a gap if the restore does not take it over. It exists all the same, and would look complete.
    pub(super) async fn mark_built_in(&self, id: &str) -> Result<()> {
        let is_untouched = self.parameters.workspace.is_none() && !self.attempt.job.workspaces.contains(id);
        match self.attempt.node.cluster().meta().workspace(id).filter(|workspace| is_untouched && workspace.record.is_built_in()) {
            Some(workspace) => self.add_gap(id, Gap::new(self.whole_range(&workspace.record), GapCause::LeftOut)).await,
            None => Ok(()),
        }
    }

    /// The time range in which the backup can have samples of a workspace.
    pub(super) fn whole_range(&self, record: &WorkspaceRecord) -> Range {
        let manifest = &self.archive.manifest;
        (manifest.started_ms.saturating_sub(record.limits.retention_ms).max(0), manifest.finished_ms)
    }

    /// Records the requested part of a gap.
    pub(super) async fn add_gap(&self, id: &str, gap: Gap) -> Result<()> {
        match gap.within(self.parameters.range) {
            Some(gap) => self.attempt.change(BackupCommand::AddGap { workspace: id.to_owned(), gap }).await,
            None => Ok(()),
        }
    }

    /// Whether skipping damage has left none of the samples that the backup has of a workspace.
    async fn has_lost_all(&self, target: &Target, record: &WorkspaceRecord) -> Result<bool> {
        let is_skipped = |gap: &&Gap| gap.cause == GapCause::DamagedBackup && !target.settings.record.service.gaps.contains(gap);
        let skipped = record.service.gaps.iter().filter(is_skipped).map(|gap| (gap.first_ms, gap.last_ms)).reduce(hull);
        let is_unread = self.parameters.skips_damaged && !self.with_samples.contains(&target.id);
        let Some(skipped) = skipped.filter(|_| is_unread) else { return Ok(false) };
        // An earlier attempt may have restored some.
        let has_begun = self.position(&target.id).is_some_and(|cursor| cursor != Cursor::default());
        Ok(!has_begun || !has_series(self.attempt.node.storage(), record, target.range.unwrap_or(skipped)).await?)
    }

    /// Fails the restore if anything is missing that the operator has not agreed to do without.
    pub(super) async fn ensure_complete(&self, targets: &[Target], now_ms: Timestamp) -> Result<()> {
        let (node, mut problems) = (&self.attempt.node, Vec::new());
        let left_out: Vec<&str> = self.left_out.iter().map(String::as_str).collect();
        problems.extend(names(&left_out).map(|names| format!("it left out {names}")));
        let (mut with_gaps, mut lost) = (Vec::new(), Vec::from_iter(self.without_settings.iter().map(String::as_str)));
        for (target, workspace) in targets.iter().filter_map(|target| Some((target, node.cluster().meta().workspace(&target.id)?))) {
            let (inherited, current) = (&target.settings.record.service, &workspace.record.service);
            if !inherited.gaps.is_empty() && !current.gaps.is_empty() {
                with_gaps.push(target.id.as_str());
            }
            if self.has_lost_all(target, &workspace.record).await? {
                lost.push(target.id.as_str());
            }
            // Which series a retention rule matches is known only once they are read.
            let may_be_expired = self.progress.expired_samples > 0 && !inherited.retention_rules.is_empty();
            let is_checked = may_be_expired && !self.parameters.skips_expired && !self.left_out.contains(&target.id);
            let retained_ms = now_ms.saturating_sub(workspace.record.limits.retention_ms);
            if let Some(range) = target.range.filter(|(_, last_ms)| is_checked && *last_ms >= retained_ms)
                && !has_series(node.storage(), &workspace.record, range).await?
            {
                let advice = retention::advice(target, self.archive.manifest.started_ms, now_ms);
                problems.push(format!("all samples of workspace {} are past its retention rules; {advice}", target.id));
            }
        }
        problems.extend(
            names(&lost).map(|names| format!("damage has left no sample of {names} (check the store, or restore an older backup)")),
        );
        problems.extend(
            names(&with_gaps)
                .map(|names| format!("the backup has gaps in {names} (`flotilla ctl backup list` shows whether an older one has none)")),
        );
        let is_wanted = |id: &&str| self.parameters.workspace.as_deref().is_none_or(|only| only == *id);
        let without_silences: Vec<&str> =
            self.archive.manifest.without_silences.iter().map(|one| one.workspace.as_str()).filter(is_wanted).collect();
        problems.extend(
            names(&without_silences)
                .map(|names| format!("the backup lacks the silences of {names}, and any saved pages and other documents")),
        );
        problems.truncate(NAMED_MAX);
        if problems.is_empty() {
            Ok(())
        } else {
            Err(BackupError::refused(format_args!("the restore is incomplete: {}", problems.join("; "))))
        }
    }
}

fn names(ids: &[&str]) -> Option<String> {
    match ids {
        [] => None,
        [only] => Some(format!("workspace {only}")),
        _ if ids.len() <= NAMED_MAX => Some(format!("the workspaces {}", ids.join(", "))),
        _ => Some(format!("the workspaces {} and {} more", ids[..NAMED_MAX].join(", "), ids.len() - NAMED_MAX)),
    }
}
