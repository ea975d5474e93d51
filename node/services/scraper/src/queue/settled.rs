//! Finds the targets for which no node has samples of an outage left to write. Rules need not wait for their series, even if those have
//! ended without stale markers.

use crate::ScraperHandle;
use crate::rpc::{Message, ask};
use db_client::scrape::ScrapeQueues;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

/// The targets of one node, by the keys of their scopes. Several targets can have the same key.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct TargetProgress {
    /// A scrape from the given time on is stored.
    current: BTreeSet<u64>,
    behind: BTreeSet<u64>,
}

/// Returns `None` if this node may have older samples of the workspace to write.
pub(crate) fn progress_since(node: &ScraperHandle, workspace: &str, since_ms: i64) -> Option<TargetProgress> {
    // Batches leave the memory after they have entered the spool.
    let has_older = node.queue.backlog.lock().oldest_slot_ms(workspace).is_some_and(|slot_ms| slot_ms < since_ms);
    if has_older || !node.queue.has_resumed.load(Ordering::Relaxed) || node.queue.spool.lock().of(workspace).next().is_some() {
        return None;
    }
    let mut progress = TargetProgress::default();
    for (key, written_ms) in node.scheduler.written_slots(workspace) {
        if written_ms >= since_ms { &mut progress.current } else { &mut progress.behind }.insert(key);
    }
    Some(progress)
}

pub(super) async fn gather(node: &ScraperHandle, workspace: &str, since_ms: i64) -> Option<BTreeSet<u64>> {
    node.lists.get(workspace)?;
    let own = progress_since(node, workspace, since_ms)?;
    let message = Message::Progress(since_ms);
    let others =
        join_all(node.peers.others().into_keys().map(|store| ask::<Option<TargetProgress>>(node, store, workspace, &message))).await;
    let all: Vec<TargetProgress> = others.into_iter().map(|answer| answer.ok()?).chain([Some(own)]).collect::<Option<_>>()?;
    let mut settled = node.gone(workspace);
    settled.extend(all.iter().flat_map(|progress| &progress.current));
    settled.retain(|key| all.iter().all(|progress| !progress.behind.contains(key)));
    Some(settled)
}
