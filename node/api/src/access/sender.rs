//! What the sender of samples may do with a backlog.

use super::Granted;
use super::decide::Verdict;
use crate::ApiHandle;
use crate::routes::{Endpoint, ImportEndpoint};
use auth::Action;
use auth::policy::Denial;
use ingest::write::ImportRight;

impl Granted {
    /// Decides on an import into `workspace`. Returns none if access is not controlled.
    pub(crate) fn decide_import(&self, node: &ApiHandle, workspace: &str) -> Option<Verdict> {
        self.decide(node, Endpoint::Import(ImportEndpoint::Chunks), Action::ImportSamples, Some(workspace))
    }

    /// Returns the same decision as the write path needs it.
    pub(crate) fn import_right(&self, node: &ApiHandle, workspace: &str) -> ImportRight {
        match self.decide_import(node, workspace) {
            None => ImportRight::Allowed(base::scope::Scope::default()),
            Some(Verdict { denial: None, writes, .. }) => ImportRight::Allowed(writes),
            Some(Verdict { denial: Some(reason), decision, .. }) if decision.denial == Some(Denial::Explicit) => {
                ImportRight::Denied(reason)
            }
            Some(Verdict { denial: Some(reason), .. }) => ImportRight::NotGranted(reason),
        }
    }
}
