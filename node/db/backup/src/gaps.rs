//! Names the gaps of the workspaces in a backup that is created or verified.

use meta::backup::{DAMAGED_MAX, Progress};
use meta::gap::{Gap, GapCause};
use meta::state::WorkspaceRecord;

/// Returns the gaps that a backup of `record` has. The restore that the workspace is waiting for will not fill those of the backup.
pub(crate) fn of(record: &WorkspaceRecord) -> Vec<Gap> {
    let stored = |gap: Gap| if gap.cause == GapCause::Restoring { Gap { cause: GapCause::UnfinishedRestore, ..gap } } else { gap };
    record.service.all_gaps().map(stored).collect()
}

/// Adds the gaps of a workspace to what a job reports.
pub(crate) fn note(progress: &mut Progress, record: &WorkspaceRecord) {
    let gaps = of(record);
    if !gaps.is_empty() && progress.gaps.len() < DAMAGED_MAX {
        progress.gaps.insert(record.id.clone(), gaps);
    }
}
