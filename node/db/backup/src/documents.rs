//! Reads and writes the documents of a workspace, such as saved pages, which its control group holds.

use crate::BackupHandle;
use crate::error::{BackupError, Result};
use crate::format::documents::{Settings, Texts};
use documents::{Change, Error, Kind, Refusal};
use meta::precondition::Precondition;
use meta::state::WorkspaceRecord;
use model::labels::quote;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) texts: Texts,
    pub(crate) attachments: Texts,
}

/// The documents of all kinds. A kind without documents has no entry.
pub(crate) async fn read(node: &Arc<BackupHandle>, workspace: &WorkspaceRecord) -> Result<Contents> {
    let mut contents = Contents::default();
    for kind in Kind::ALL.into_iter().filter(|_| workspace.control_group.is_some()) {
        for (name, mut document) in documents::list(&node.documents, &workspace.id, kind).await.map_err(BackupError::unavailable)? {
            if kind == Kind::Dashboard {
                // The text is read again, so that both parts are of one version.
                let whole = documents::get_whole(&node.documents, &workspace.id, kind, &name).await.map_err(BackupError::unavailable)?;
                let Some(whole) = whole else { continue };
                document = whole;
            }
            if let Some(attachment) = document.attachment {
                contents.attachments.entry(kind).or_default().insert(name.clone(), attachment);
            }
            contents.texts.entry(kind).or_default().insert(name, document.text);
        }
    }
    Ok(contents)
}

/// Creates the documents. One that exists already is newer than the backup, and stays.
pub(crate) async fn write(node: &Arc<BackupHandle>, workspace: &str, settings: &Settings) -> Result<()> {
    for (kind, of_kind) in &settings.documents {
        for (name, text) in of_kind {
            let attachment = settings.attachments.get(kind).and_then(|attachments| attachments.get(name)).cloned();
            let change =
                Change { kind: *kind, name: name.clone(), text: Some(text.clone()), attachment, precondition: Precondition::Absent };
            let explain = |error: Error| format!("cannot restore document {} of workspace {workspace}: {error}", quote(name));
            match documents::change(&node.documents, workspace, change).await {
                Ok(()) | Err(Error::Refused(Refusal::Changed)) => {}
                Err(error @ Error::Refused(_)) => return Err(BackupError::refused(explain(error))),
                Err(error) => return Err(BackupError::unavailable(explain(error))),
            }
        }
    }
    Ok(())
}
