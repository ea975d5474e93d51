//! Workspace IDs that an operator chooses, such as the tenant IDs of Mimir or the workspace IDs of AMP.
//!
//! An ID can be chosen again after its workspace is deleted. Shards and caches tell the two workspaces apart by
//! their shard IDs and placement keys. Control groups and backup jobs know only the ID, so it is blocked while they refer to it.

use crate::backup::{Job, JobState, Task};
use crate::{LEVEL_AMP_IDS, LEVEL_CHOSEN_IDS, MetaState};
use model::WorkspaceId;

/// What generated IDs begin with.
pub const GENERATED_PREFIX: &str = "ws-";
/// The limit of AWS clients.
const ID_BYTES_MAX: usize = 64;

/// Why a text cannot be chosen as an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidId {
    /// It could not stand in a path, an ARN or a list of IDs.
    #[error("a workspace ID has 1 to {ID_BYTES_MAX} letters, digits, dots, hyphens and underscores, and begins with a letter or digit")]
    Form,
    /// The cluster creates this workspace itself.
    #[error("the workspace IDs default and system are reserved")]
    Reserved,
    /// It may be the generated ID of a deleted workspace, which a sender or a file must not bring back.
    #[error("a workspace whose ID begins with {GENERATED_PREFIX} is not created automatically")]
    Generated,
}

/// Why a workspace cannot get an ID or an alias now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameConflict {
    /// The ID is the alias of another workspace.
    #[error("the ID is the alias of workspace {owner}")]
    IdIsAlias {
        /// That workspace.
        owner: String,
    },
    /// The alias is the chosen ID of another workspace.
    #[error("the alias is the ID of another workspace")]
    AliasIsId,
    /// The control group of a deleted workspace has yet to remove its state.
    #[error("the previous workspace with this ID is still being deleted")]
    Deleting,
    /// A job would mix the samples of the two workspaces.
    #[error("job {job} still refers to the previous workspace with this ID; wait for it or cancel it")]
    Job {
        /// Its ID.
        job: String,
    },
}

/// Checks that a workspace with this ID can be created automatically.
///
/// # Errors
/// See [`InvalidId`].
pub fn check(id: &str) -> Result<(), InvalidId> {
    check_explicit(id)?;
    if id.to_ascii_lowercase().starts_with(GENERATED_PREFIX) { Err(InvalidId::Generated) } else { Ok(()) }
}

/// Checks that an operator can choose `id`.
///
/// # Errors
/// [`InvalidId::Form`], [`InvalidId::Reserved`].
pub fn check_explicit(id: &str) -> Result<(), InvalidId> {
    let is_plain = id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if !is_plain || id.len() > ID_BYTES_MAX || !id.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return Err(InvalidId::Form);
    }
    let lower = id.to_ascii_lowercase();
    let is_reserved = [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM].contains(&lower.as_str());
    if is_reserved { Err(InvalidId::Reserved) } else { Ok(()) }
}

impl MetaState {
    pub(crate) fn is_chosen(&self, id: &str) -> bool {
        let level = if check(id) == Err(InvalidId::Generated) { LEVEL_AMP_IDS } else { LEVEL_CHOSEN_IDS };
        self.level >= level && check_explicit(id).is_ok()
    }

    /// Returns what keeps a new workspace from having this ID and alias, other than a workspace with the same ID.
    pub(crate) fn name_conflict(&self, id: &str, alias: Option<&str>) -> Option<NameConflict> {
        if !self.is_chosen(id) || self.workspaces.contains_key(id) {
            return self.alias_conflict(id, alias);
        }
        if let Some(owner) = self.workspaces.values().find(|other| other.alias.as_deref() == Some(id)) {
            return Some(NameConflict::IdIsAlias { owner: owner.id.clone() });
        }
        let refers = |job: &&Job| {
            let can_go_on = job.state == JobState::Running || (job.state == JobState::Failed && matches!(job.task, Task::Restore(_)));
            can_go_on && (job.workspaces.contains(id) || job.shards.iter().any(|shard| shard.workspace == id))
        };
        let job = self.backup.jobs.iter().find(refers).map(|job| NameConflict::Job { job: job.id.clone() });
        job.or_else(|| self.deleting.contains_key(id).then_some(NameConflict::Deleting)).or_else(|| self.alias_conflict(id, alias))
    }

    /// Returns what keeps the workspace `id` from having this alias.
    pub(crate) fn alias_conflict(&self, id: &str, alias: Option<&str>) -> Option<NameConflict> {
        // An alias has always been allowed to equal a generated ID.
        let alias = alias.filter(|alias| check(alias).is_ok());
        alias.filter(|alias| *alias != id && self.is_chosen(alias) && self.workspaces.contains_key(*alias)).map(|_| NameConflict::AliasIsId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_fits_into_paths_arns_and_lists_and_is_none_of_the_clusters() {
        for id in ["team-a", "1", "A.b_c", "anonymous", "wsx", &"x".repeat(64)] {
            assert_eq!(check(id), Ok(()), "{id}");
        }
        for id in ["", ".", "..", "-a", "a/b", "a|b", "a*", "a b", "a:b", "\u{e9}", &"x".repeat(65)] {
            assert_eq!(check(id), Err(InvalidId::Form), "{id}");
        }
        for id in ["default", "System"] {
            assert_eq!(check_explicit(id), Err(InvalidId::Reserved), "{id}");
        }
        for id in ["ws-1", "WS-1"] {
            assert_eq!((check(id), check_explicit(id)), (Err(InvalidId::Generated), Ok(())), "{id}");
        }
    }
}
