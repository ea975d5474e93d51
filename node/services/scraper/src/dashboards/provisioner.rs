//! Makes the stored dashboards of one origin equal to its files.

use crate::ScraperHandle;
use crate::definitions::Problem;
use crate::owned_rules::problem;
use documents::dashboards::{FileError, Origin, OriginKind, Parsed, built_in, details};
use documents::{Change, Document, Error, Kind, Refusal};
use futures::future::BoxFuture;
use meta::precondition::{Precondition, Version};
use std::time::Duration;

/// The pause after the control group was unavailable.
const RETRY: Duration = Duration::from_secs(5);
/// The interval at which unchanged files are compared again, because a name or space may have become free.
const REFRESH: Duration = Duration::from_secs(60);
const PROBLEMS_MAX: usize = 200;

/// A file, or a key of a ConfigMap.
pub(crate) struct File {
    /// The name of its dashboard.
    pub(crate) name: String,
    pub(crate) location: String,
    pub(crate) content: Result<Vec<u8>, FileError>,
}

/// Everything that an origin has.
pub(crate) struct Found {
    pub(crate) files: Vec<File>,
    /// The prefixes of the names whose files could not be listed. Those dashboards stay.
    pub(crate) kept: Vec<String>,
    pub(crate) problems: Vec<Problem>,
}

/// Why a file was not stored.
#[derive(Debug, thiserror::Error)]
enum StoreError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("the name {name:?} belongs to another dashboard ({origin}); delete that one, or rename this one")]
    Taken { name: String, origin: Origin },
    #[error(transparent)]
    Interrupted(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Documents(#[from] Error),
}

/// Stores the dashboards of one origin. Dropping it withdraws its problems.
pub(crate) struct Provisioner<'a> {
    pub(super) node: &'a ScraperHandle,
    pub(super) workspace: &'a str,
    pub(super) kind: OriginKind,
}

impl Provisioner<'_> {
    /// Stores what has changed, and publishes the problems. An invalid file keeps its previous version. Returns the time after which the
    /// call must be repeated.
    pub(crate) fn store(&self, mut found: Found) -> BoxFuture<'_, Duration> {
        Box::pin(async move {
            let failure = self.sync(&mut found).await.err();
            found.problems.extend(failure.iter().map(|error| problem("dashboards", error)));
            self.publish(found.problems);
            if failure.is_some() { RETRY } else { REFRESH }
        })
    }

    /// Replaces the problems, and logs the new ones.
    pub(crate) fn publish(&self, mut problems: Vec<Problem>) {
        if let Some(more @ 1..) = problems.len().checked_sub(PROBLEMS_MAX) {
            problems.truncate(PROBLEMS_MAX);
            problems.push(problem("dashboards", format_args!("{more} more problems are not listed")));
        }
        let known = self.node.dashboard_problems.lock().insert((self.workspace.to_owned(), self.kind), problems.clone());
        let known = known.unwrap_or_default();
        for Problem { subject, message } in problems.iter().filter(|problem| !known.contains(problem)) {
            tracing::warn!(workspace = self.workspace, subject, "cannot load a dashboard: {message}");
        }
    }

    async fn sync(&self, found: &mut Found) -> Result<(), Error> {
        let stored = documents::list(&self.node.documents, self.workspace, Kind::Dashboard).await?;
        // Removals come first, so that a renamed file does not count twice towards the limits.
        for (name, document) in &stored {
            let stays = found.files.iter().any(|file| file.name == *name) || found.kept.iter().any(|prefix| name.starts_with(prefix));
            if !stays && details(document).is_some_and(|details| details.origin.kind == self.kind) {
                let removal = Change::new(Kind::Dashboard, name, None, unchanged(Some(document)));
                documents::change(&self.node.documents, self.workspace, removal).await?;
            }
        }
        let mut full: Option<Refusal> = None;
        for file in std::mem::take(&mut found.files) {
            let origin = Origin { kind: self.kind, location: file.location.clone() };
            let current = stored.get(&file.name).cloned().or_else(|| built_in(self.workspace, &file.name));
            let result = match &full {
                // A change that is refused still fills the log.
                Some(refusal) if current.is_none() => Err(Error::Refused(refusal.clone()).into()),
                _ => self.put(file, origin.clone(), current.as_ref()).await,
            };
            if let Err(StoreError::Documents(Error::Refused(refusal @ (Refusal::Full | Refusal::AttachmentsFull)))) = &result {
                full = Some(refusal.clone());
            }
            match result {
                Ok(()) => {}
                Err(StoreError::Documents(error @ Error::Call(_))) => return Err(error),
                Err(error) => found.problems.push(problem(origin, error)),
            }
        }
        Ok(())
    }

    async fn put(&self, file: File, origin: Origin, current: Option<&Document>) -> Result<(), StoreError> {
        let content = file.content?;
        if let Some(known) = current.map(|document| details(document).unwrap_or_default()) {
            if known.origin.kind != self.kind {
                return Err(StoreError::Taken { name: file.name, origin: known.origin });
            }
            if known.origin == origin && known.digest == Version::of(&content).0 {
                return Ok(());
            }
        }
        let parsed = base::task::blocking(move || Parsed::new(&content, origin)).await??;
        Ok(documents::change(&self.node.documents, self.workspace, parsed.change(&file.name, unchanged(current))).await?)
    }
}

impl Drop for Provisioner<'_> {
    fn drop(&mut self) {
        self.node.dashboard_problems.lock().remove(&(self.workspace.to_owned(), self.kind));
    }
}

fn unchanged(document: Option<&Document>) -> Precondition {
    document.map_or(Precondition::Absent, |document| Precondition::OneOf(vec![document.version()]))
}
