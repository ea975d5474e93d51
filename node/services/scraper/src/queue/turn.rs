//! Decides when the scrapes of this node may be written. Times are monotonic.
//!
//! After an outage, spooled scrapes go before newer ones, also before those of the nodes that return. Otherwise they would be out of
//! order, and be refused beyond the out-of-order window.

use crate::ScraperHandle;
use db_client::thresholds::CUT_OFF_AFTER;
use std::time::Duration;

/// How long after a cut its list of targets, and what it knows of the other nodes, may be outdated.
const SETTLING: Duration = Duration::from_secs(2);
/// How long newer scrapes wait for a spool that can be written.
pub(super) const PRECEDENCE_MAX: Duration = Duration::from_secs(120);

/// The last time at which this node was not part of a majority.
#[derive(Clone, Copy, Debug)]
pub(super) enum Interruption {
    Start(Duration),
    CutOff(Duration),
}

/// The time since a majority has answered, if it ever has.
pub(super) fn silence(node: &ScraperHandle) -> Option<Duration> {
    node.metadata.time().majority_seen_at().map(|seen_at| node.local.clock().monotonic().saturating_sub(seen_at))
}

/// Notes if this node is cut off now.
pub(crate) fn observe_contact(node: &ScraperHandle) {
    if silence(node).is_none_or(|silence| silence > CUT_OFF_AFTER) {
        *node.queue.interruption.lock() = Interruption::CutOff(node.local.clock().monotonic());
    }
}

/// Whether this node is cut off, or was a moment ago. Other nodes may then scrape its targets without its knowledge.
pub(super) fn is_cut_off(node: &ScraperHandle) -> bool {
    observe_contact(node);
    matches!(*node.queue.interruption.lock(), Interruption::CutOff(at) if node.local.clock().monotonic() < at + SETTLING)
}

/// Whether the spool of another node goes first. A node that has stayed in the majority waits for none.
pub(super) fn waits_for_other_node(node: &ScraperHandle, workspace: &str) -> bool {
    let (Interruption::Start(at) | Interruption::CutOff(at)) = *node.queue.interruption.lock();
    if node.local.clock().monotonic() >= at + PRECEDENCE_MAX {
        return false;
    }
    let own = (node.lists.spooled_since_ms(workspace).unwrap_or(i64::MAX), node.local.store_id().0);
    let mut others = node.lists.announced().into_iter().filter(|other| node.peers.health().is_reachable(model::StoreId(other.store)));
    others.any(|other| other.spooled_since_ms.get(workspace).is_some_and(|since_ms| (*since_ms, other.store) < own))
}

/// Completes when `condition` holds, which is polled.
pub(super) async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(super::RETRY_PAUSE_MIN).await;
    }
}
