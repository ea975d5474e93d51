//! Finds dropped work in the counters that count it, so that no place that drops work can bypass the status.

use super::watch::Probe;
use super::{Duty, MINUTE, State, Work};
use crate::ClusterHandle;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long work counts as unfinished after it was dropped.
const REMEMBERED: Duration = MINUTE.saturating_mul(10);

/// A counter of dropped work. It has the label `workspace`.
#[derive(Clone, Copy, Debug)]
pub struct Loss {
    /// The name of the counter.
    pub counter: &'static str,
    /// Whose work it counts.
    pub duty: Duty,
    /// See [`Work::what`].
    pub what: &'static str,
    /// Whether a restart or a failover causes a few. They then count only if they go on.
    pub is_tolerated: bool,
}

/// Returns the probe of some counters.
#[must_use]
pub fn losses(node: &Arc<ClusterHandle>, counters: Vec<Loss>) -> Probe {
    let node = Arc::clone(node);
    // By counter and workspace, the value and the monotonic time at which it last grew.
    let mut known = BTreeMap::<(&'static str, String), (u64, Duration)>::new();
    Probe::from_fn(Probe::OFTEN, move || {
        let (now, before) = (node.clock().monotonic(), std::mem::take(&mut known));
        let mut found = Vec::new();
        for loss in &counters {
            for (workspace, count) in node.exposition().map(|all| all.counts(loss.counter)).unwrap_or_default() {
                let key = (loss.counter, workspace);
                let grown_at = before.get(&key).filter(|(last, _)| *last >= count).map_or(now, |(_, grown_at)| *grown_at);
                if now < grown_at + REMEMBERED {
                    let patience = if loss.is_tolerated { REMEMBERED * 3 / 2 } else { Duration::ZERO };
                    found.push(Work::in_state(loss.duty, State::Dropped, loss.what).of(&key.1).with_patience(patience));
                }
                known.insert(key, (count, grown_at));
            }
        }
        Box::pin(std::future::ready(found))
    })
}
