//! The workspaces whose writes this node has recently refused with 503 for lack of memory.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a refusal is remembered.
const LIFETIME: Duration = Duration::from_secs(150);
/// Beyond this many workspaces, the one with the oldest refusal is forgotten.
const WORKSPACES_MAX: usize = 100;

/// What a refused write has lacked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// The pool `write_room` of this node.
    WritePool,
    /// The leader of a shard took no more: its pool `proposals` or `heads` was full, or its queue did not move.
    Leader,
}

/// The last refusal of one workspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryRefusal {
    /// The ID of the workspace.
    pub workspace: String,
    /// What the write has lacked.
    pub shortage: Shortage,
    /// When it was refused.
    pub at: Instant,
}

/// The last refusal of each workspace.
#[derive(Debug, Default)]
pub struct MemoryRefusals(Mutex<BTreeMap<String, MemoryRefusal>>);

impl MemoryRefusals {
    /// Notes that a sender gets 503 now.
    pub fn note(&self, workspace: &str, shortage: Shortage) {
        let mut refusals = self.0.lock();
        refusals.insert(workspace.to_owned(), MemoryRefusal { workspace: workspace.to_owned(), shortage, at: Instant::now() });
        if refusals.len() > WORKSPACES_MAX
            && let Some(oldest) = refusals.values().min_by_key(|refusal| refusal.at).map(|refusal| refusal.workspace.clone())
        {
            refusals.remove(&oldest);
        }
    }

    /// Returns the refusals of the last 150 seconds, of at most 100 workspaces, sorted by workspace.
    pub fn recent(&self) -> Vec<MemoryRefusal> {
        self.0.lock().values().filter(|refusal| refusal.at.elapsed() < LIFETIME).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn the_newest_refusals_are_kept_for_a_bounded_time() {
        let refusals = MemoryRefusals::default();
        for number in 0..=WORKSPACES_MAX {
            refusals.note(&format!("{number:03}"), Shortage::WritePool);
            advance(Duration::from_secs(1)).await;
        }
        let recent = refusals.recent();
        assert_eq!((recent.len(), recent[0].workspace.as_str()), (WORKSPACES_MAX, "001"));
        refusals.note("001", Shortage::Leader);
        let at = Instant::now();
        advance(LIFETIME - Duration::from_secs(1)).await;
        assert_eq!(refusals.recent(), [MemoryRefusal { workspace: "001".to_owned(), shortage: Shortage::Leader, at }]);
    }
}
