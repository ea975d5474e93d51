//! Stores the names of the entries of `remote_write`. Their settings stay in the file of each node.

use super::read::Loaded;
use super::workspace;
use crate::ScraperHandle;
use crate::owned_rules::{ChangeError, change, newest_record};
use meta::forwarding::{Command, Origin};
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use std::collections::BTreeSet;

/// A new destination starts at `loaded_ms`, so that it gets the first scrapes of the same file.
pub(super) async fn store(node: &ScraperHandle, id: &str, config: &Loaded, loaded_ms: i64) -> Result<(), ChangeError> {
    let meta = node.metadata.view().get();
    let Some(mut record) = meta.workspaces.get(id).cloned() else { return Ok(()) };
    let mut names: BTreeSet<String> = config.remote_write.iter().map(|destination| destination.name.clone()).collect();
    if workspace::is_of_earlier_version(&record) {
        if meta.level >= meta::LEVEL_SAFE_DEFAULTS {
            record = adopt(node, id, &names).await?;
        } else if may_have_ignored_entries(node, &record) {
            return Ok(());
        }
    }
    let known: BTreeSet<String> = record.service.forwarding.names(Origin::File).cloned().collect();
    if config.is_remote_write_partial {
        // A mistake in an entry must not discard its backlog.
        names.extend(known.iter().cloned());
    }
    if known == names {
        return Ok(());
    }
    check_replacement(&known, &names)?;
    let (names, from_ms) = (names.into_iter().collect(), Some(loaded_ms));
    let command = Box::new(Command::Put { origin: Origin::File, names, configuration: None, author: None, from_ms, is_paused: false });
    change(node, id, ServiceCommand::Forward { command }).await
}

/// Earlier versions stored the entries only under `flotilla prometheus`, or with a flag.
fn may_have_ignored_entries(node: &ScraperHandle, record: &WorkspaceRecord) -> bool {
    node.local.config().replacement.is_none() && record.service.forwarding.names(Origin::File).next().is_none()
}

/// Takes over the file from an earlier version, and returns the workspace. Entries that had no effect must not begin to send unasked.
async fn adopt(node: &ScraperHandle, id: &str, names: &BTreeSet<String>) -> Result<WorkspaceRecord, ChangeError> {
    let record = newest_record(node, id).await?;
    if !workspace::is_of_earlier_version(&record) {
        return Ok(record);
    }
    let mut commands = vec![ServiceCommand::Tag { namespace: None, tags: workspace::marks() }];
    if !names.is_empty() && may_have_ignored_entries(node, &record) {
        commands.push(ServiceCommand::Forward { command: Box::new(Command::AddDormant { names: names.iter().cloned().collect() }) });
    }
    change(node, id, ServiceCommand::Batch { commands }).await?;
    newest_record(node, id).await
}

/// Refuses an edit that does not show which new destination continues which backlog.
fn check_replacement(old: &BTreeSet<String>, new: &BTreeSet<String>) -> Result<(), ChangeError> {
    let removed: Vec<&str> = old.difference(new).map(String::as_str).collect();
    if removed.len() * new.difference(old).count() <= 1 {
        return Ok(());
    }
    let remedy = "set name to the old name to keep a backlog, or remove the old entries in an edit of their own";
    Err(ChangeError::Refused { reason: format!("it is not clear which entries replace {}; {remedy}", removed.join(" and ")) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_are_replaced_one_at_a_time() {
        let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        for (new, is_clear) in [("", true), ("a c", true), ("a b c d", true), ("c d", false), ("c", false), ("a c d", false)] {
            assert_eq!(check_replacement(&names("a b"), &names(new)).is_ok(), is_clear, "{new}");
        }
    }
}
