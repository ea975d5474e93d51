//! Reads and writes the documents of a workspace, such as saved pages, which its control group holds.

use crate::error::{BackupError, Result};
use crate::format::documents::Texts;
use documents::{Change, Error, Kind, Refusal};
use meta::precondition::Precondition;
use meta::state::WorkspaceRecord;
use model::labels::quote;
use rules::RulesHandle;
use std::sync::Arc;

/// The documents of all kinds. A kind without documents has no entry.
pub(crate) async fn read(node: &Arc<RulesHandle>, workspace: &WorkspaceRecord) -> Result<Texts> {
    let mut texts = Texts::new();
    for kind in Kind::ALL.into_iter().filter(|_| workspace.control_group.is_some()) {
        for (name, document) in documents::list(node, &workspace.id, kind).await.map_err(BackupError::unavailable)? {
            texts.entry(kind).or_default().insert(name, document.text);
        }
    }
    Ok(texts)
}

/// Creates the documents. One that exists already is newer than the backup, and stays.
pub(crate) async fn write(node: &Arc<RulesHandle>, workspace: &str, texts: &Texts) -> Result<()> {
    for (kind, of_kind) in texts {
        for (name, text) in of_kind {
            let change = Change { kind: *kind, name: name.clone(), text: Some(text.clone()), precondition: Precondition::Absent };
            let explain = |error: Error| format!("cannot restore document {} of workspace {workspace}: {error}", quote(name));
            match documents::change(node, workspace, change).await {
                Ok(()) | Err(Error::Refused(Refusal::Changed)) => {}
                Err(error @ Error::Refused(_)) => return Err(BackupError::refused(explain(error))),
                Err(error) => return Err(BackupError::unavailable(explain(error))),
            }
        }
    }
    Ok(())
}
