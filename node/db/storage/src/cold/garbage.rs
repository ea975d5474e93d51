//! The only code that deletes day objects. It deletes what a replicated list names, and never what merely seems unused.

use super::leader::Leader;
use super::owner::{self, Claim};
use super::{ColdError, health, store};
use crate::StorageHandle;
use meta::MetaState;
use meta::cold::ColdCommand;
use model::Timestamp;
use model::planted::{self, Bug};
use objects::format::names;
use objects::{ObjectError, Store};
use std::collections::BTreeSet;
use tsdb::entry;

/// Stems that one job removes.
pub(super) const STEMS_MAX: usize = 64;
/// Folders of retired shards that are emptied between two tokens.
const FOLDERS_MAX: usize = 64;
/// Names that are held between listing and deleting. A folder with more is listed again.
const NAMES_MAX: usize = 10_000;

/// Returns a test of whether something that has been unused since a time may be removed.
pub(super) fn is_due<'a>(node: &StorageHandle, meta: &'a MetaState) -> impl Fn(Timestamp) -> bool + 'a {
    let may_remove = meta.cold_pause().is_none() && !health::is_read_only(node) && health::check_owner(node).is_ok();
    let safe_ms = node.cluster().time().now().ok().filter(|_| may_remove).map(|now_ms| node.cluster().meta().safe_ms(now_ms));
    let until_ms = safe_ms.map(|safe_ms| safe_ms.saturating_sub(health::millis(node.cluster().config().cold.delete_after)));
    move |since_ms| {
        if planted::is(Bug::ColdGraceIgnored) {
            return true;
        }
        until_ms.is_some_and(|until_ms| since_ms <= until_ms) && meta.cold.as_ref().is_some_and(|cold| cold.is_held_since(since_ms))
    }
}

/// Deletes the objects of stems from a shard's garbage list, and then commits that. A listed stem is never used again.
pub(super) async fn remove(leader: &Leader, stems: &[String]) -> Result<(), ColdError> {
    let store = removable_store(&leader.node).await?;
    let mut refused = Vec::new();
    for folder in stems.iter().filter_map(|stem| Some(stem.rsplit_once('/')?.0)).collect::<BTreeSet<&str>>() {
        refused.extend(delete_where(&leader.node, &store, folder, |name| stems.iter().any(|stem| is_file_of(stem, name))).await?);
    }
    // A folder that was unmounted meanwhile has appeared empty.
    store::check(&leader.node).await?;
    let (kept, removed): (Vec<&String>, Vec<&String>) =
        stems.iter().partition(|stem| refused.iter().any(|(name, _)| is_file_of(stem, name)));
    leader.local.cold.lock().postpone_removal(&kept);
    if !removed.is_empty() {
        leader.propose(entry::cold_removed(&removed)).await?;
        tracing::info!(shard = %leader.local.id, objects = removed.len(), "unused cold objects removed");
    }
    refused.pop().map_or(Ok(()), |(_, error)| Err(error.into()))
}

fn is_file_of(stem: &str, name: &str) -> bool {
    if planted::is(Bug::ColdRemovesLive) {
        return stem.split('_').next() == name.split('_').next();
    }
    Some(stem) == names::own_stem_of(name)
}

/// Empties the folders of shards that no longer exist, once their grace period is over.
pub(super) async fn remove_retired(node: &StorageHandle) -> Result<(), ColdError> {
    let meta = node.cluster().meta().get();
    let Some(cold) = &meta.cold else { return Ok(()) };
    let shards: Vec<u64> = {
        let is_due = is_due(node, &meta);
        let due = cold.retired.iter().filter(|(shard, since_ms)| since_ms.is_some_and(&is_due) && !meta.shards.contains_key(*shard));
        due.map(|(shard, _)| *shard).take(FOLDERS_MAX).collect()
    };
    if shards.is_empty() {
        return Ok(());
    }
    let (mut emptied, mut outcome) = (Vec::new(), Ok(()));
    for shard in shards {
        match delete_where(node, &removable_store(node).await?, &store::shard_folder(&cold.store_id, shard), |_| true).await?.pop() {
            Some((_, error)) => outcome = Err(ColdError::from(error)),
            None => emptied.push(shard),
        }
    }
    store::check(node).await?;
    if !emptied.is_empty() {
        tracing::info!(shards = ?emptied, "cold objects of retired shards removed");
        owner::propose(node, ColdCommand::Removed { shards: emptied }).await?;
    }
    outcome
}

/// The store, after new checks of its ID and its owner.
async fn removable_store(node: &StorageHandle) -> Result<Store, ColdError> {
    health::check_writable(node)?;
    health::check_owner(node)?;
    let store = store::check(node).await?;
    Box::pin(Claim::read(node, &store)).await?.check_removal()?;
    Ok(store)
}

/// Returns the objects that the store has refused to delete although it answers, as it does for a locked one.
async fn delete_where(
    node: &StorageHandle,
    store: &Store,
    folder: &str,
    is_meant: impl Fn(&str) -> bool,
) -> Result<Vec<(String, ObjectError)>, ColdError> {
    let mut refused = Vec::new();
    loop {
        let (mut objects, mut names) = (store.list(folder), Vec::new());
        while names.len() < NAMES_MAX
            && let Some((name, _)) = objects.next().await?
        {
            names.extend(Some(name).filter(|name| is_meant(name)));
        }
        for name in &names {
            if let Err(error) = store.delete(name).await {
                store::check(node).await?;
                refused.push((name.clone(), error));
            }
        }
        if names.len() < NAMES_MAX || !refused.is_empty() {
            // An upload whose temporary file is removed fails, and is repeated.
            return store.within(folder).remove_temporary_files(std::future::ready(Ok(()))).await.map(|()| refused);
        }
    }
}
