//! Counts what this node alone sees of workspaces, and tells the meta group in batches, each once. What was counted since the last batch is lost
//! with a process that is killed; one that stops tells it.

use crate::LimitsHandle;
use cluster::meta_client::{MetaError, propose};
use futures::future::BoxFuture;
use meta::MetaCommand;
use meta::usage::{Batch, Taken, UsageCommand};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// How often the meta group is told.
const ROUND: Duration = Duration::from_secs(10);
/// How long a node that stops waits for the meta group.
const PATIENCE: Duration = Duration::from_secs(5);

/// What a node has yet to tell.
#[derive(Debug, Default)]
pub struct Ledger {
    pages: Mutex<Pages>,
    /// Held by whoever tells, so that batches go in their order.
    telling: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Pages {
    open: BTreeMap<String, Taken>,
    /// The batch that is being told, until the meta group has it.
    under_way: BTreeMap<String, Taken>,
    batches: u64,
}

impl Ledger {
    /// Counts samples that were refused before they reached a shard.
    pub fn discard(&self, workspace: &str, reason: &'static str, samples: u64) {
        self.note(workspace, |taken| taken.discard(reason, samples));
    }

    /// Counts samples that a query read.
    pub fn queried(&self, workspace: &str, samples: u64) {
        if samples > 0 {
            self.note(workspace, |taken| taken.queried += samples);
        }
    }

    fn note(&self, workspace: &str, add: impl FnOnce(&mut Taken)) {
        let open = &mut self.pages.lock().open;
        match open.get_mut(workspace) {
            Some(taken) => add(taken),
            None => add(open.entry(workspace.to_owned()).or_default()),
        }
    }

    /// The next batch, the same one until it [is done](Ledger::done): its number and what it tells.
    fn next(&self) -> Option<(u64, BTreeMap<String, Taken>)> {
        let mut pages = self.pages.lock();
        if pages.under_way.is_empty() {
            pages.under_way = std::mem::take(&mut pages.open);
            pages.under_way.retain(|_, taken| !taken.is_empty());
            if pages.under_way.is_empty() {
                return None;
            }
            pages.batches += 1;
        }
        Some((pages.batches, pages.under_way.clone()))
    }

    fn done(&self) {
        self.pages.lock().under_way.clear();
    }
}

/// Tells the meta group until dropped.
pub fn run(node: Arc<LimitsHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = tokio::time::interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            rounds.tick().await;
            if let Err(error) = tell(&node).await {
                tracing::debug!(%error, "usage report postponed");
            }
        }
    })
}

/// Tells what is left, once, before the node stops.
pub fn flush(node: &LimitsHandle) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let _ = tokio::time::timeout(PATIENCE, tell(node)).await;
    })
}

/// Tells the meta group everything that was counted before the call.
///
/// # Errors
/// The meta group does not answer; the same batch is told the next time.
pub async fn tell(node: &LimitsHandle) -> Result<(), MetaError> {
    let _alone = node.ledger().telling.lock().await;
    // One that was not heard of before may be under way, and what was counted since then behind it.
    for _ in 0..2 {
        let Some((number, taken)) = node.ledger().next() else { break };
        let batch = Batch { store: node.cluster().store_id().0, start: node.cluster().started(), number, taken };
        propose(node.cluster(), MetaCommand::Usage { command: UsageCommand::Add { batch } }).await?;
        node.ledger().done();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_stays_the_same_until_the_meta_group_has_it() {
        let ledger = Ledger::default();
        ledger.queried("w", 0);
        ledger.discard("w", "rate_limited", 0);
        assert_eq!(ledger.next(), None, "nothing is nothing to tell");
        ledger.queried("w", 5);
        let first = ledger.next().unwrap();
        ledger.discard("w", "rate_limited", 7);
        assert_eq!(ledger.next().as_ref(), Some(&first), "its number tells it from the next");
        ledger.done();
        let (number, taken) = ledger.next().unwrap();
        assert_eq!((first.0, number, taken["w"].queried, taken["w"].discarded["rate_limited"]), (1, 2, 0, 7));
        ledger.done();
        assert_eq!(ledger.next(), None);
    }
}
