//! Finds the day objects that the remaining backups need, or may need.

use super::Folders;
use crate::error::BackupError;
use crate::format::documents::Listing;
use crate::format::names;
use crate::inventory::Found;
use crate::store::Store;
use objects::format::envelope::Keys;
use std::collections::BTreeSet;

/// A backup is taken to refer only to days that were last written before this time after its start.
const BACKUP_DURATION_MS: i64 = 24 * 3_600_000;

#[derive(Debug, Default)]
pub(super) struct References {
    stems: BTreeSet<String>,
    /// The backups that refer to unknown days, each with the workspace that those days belong to, or `None` for any.
    unknown: BTreeSet<(String, Option<String>)>,
    /// The first object that may be intact but cannot be read.
    unreadable: Option<BackupError>,
}

impl References {
    pub(super) fn of_vanished(vanished: &BTreeSet<String>) -> Self {
        Self { unknown: vanished.iter().map(|id| (id.clone(), None)).collect(), ..Self::default() }
    }

    /// Adds the days of a backup. Returns whether this has found its first damage.
    pub(super) async fn add(&mut self, store: &Store, id: &str, Found { manifest, stored }: &mut Found, folders: &Folders) -> bool {
        let listings: Vec<(&String, Option<&String>)> = match &*manifest {
            Ok(manifest) => manifest.workspaces.iter().flat_map(|one| one.listings.iter().map(|name| (name, Some(&one.id)))).collect(),
            // The operator may have a copy of the manifest.
            Err(error) if error.is_damage() => {
                folders.get(id).into_iter().flatten().filter(|(name, _)| names::is_listing(name)).map(|(name, _)| (name, None)).collect()
            }
            Err(error) => {
                self.unreadable.get_or_insert_with(|| error.clone());
                return false;
            }
        };
        let mut has_new_damage = false;
        for (name, workspace) in listings {
            match store.document::<Listing>(&Keys::default(), name).await {
                Ok(listing) => self.stems.extend(listing.days.into_iter().map(|day| day.stem)),
                Err(error) if error.is_damage() => {
                    has_new_damage |= stored.note_damage(&error.to_string());
                    self.unknown.insert((id.to_owned(), workspace.cloned()));
                }
                Err(error) => {
                    self.unreadable.get_or_insert(error.into());
                    break;
                }
            }
        }
        has_new_damage
    }

    /// Whether `name` belongs to a day object that no backup can need.
    pub(super) fn is_unused(&self, name: &str) -> bool {
        let Some((workspace, written_ms)) = names::day_of(name) else { return false };
        let may_need = |(id, only): &(String, Option<String>)| {
            only.as_ref().is_none_or(|only| only == workspace) && *id >= names::id_prefix(written_ms.saturating_sub(BACKUP_DURATION_MS))
        };
        self.unreadable.is_none() && !self.stems.contains(names::stem_of(name)) && !self.unknown.iter().any(may_need)
    }

    pub(super) fn into_error(self) -> Option<BackupError> {
        self.unreadable
            .map(|error| BackupError::refused(format_args!("{error}; no day is removed until it is readable or its backup is forgotten")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_references_protect_only_the_days_that_they_can_name() {
        let day = |workspace: &str, written_ms: i64| format!("days/{workspace}/1/1970-01-01_5_{written_ms}_0123456789abcdef.0");
        let mut references = References::default();
        assert!(references.is_unused(&day("a", 0)) && !references.is_unused("days/a/1/notes.txt"));
        references.unknown.insert((names::job_id(10_000), Some("a".into())));
        assert!(!references.is_unused(&day("a", 0)) && !references.is_unused(&day("a", BACKUP_DURATION_MS)));
        assert!(references.is_unused(&day("b", 0)) && references.is_unused(&day("a", 2 * BACKUP_DURATION_MS)));
        references.unreadable = Some(BackupError::Ended);
        assert!(!references.is_unused(&day("b", 0)));
    }
}
