//! The workspaces whose requests this node has recently refused for lack of a shared resource.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a refusal is remembered.
const LIFETIME: Duration = Duration::from_secs(150);
/// Beyond this many workspaces, the one with the oldest refusal is forgotten.
const WORKSPACES_MAX: usize = 100;

/// The time of the last refusal of each workspace.
#[derive(Debug, Default)]
pub struct OverloadRefusals(Mutex<BTreeMap<String, Instant>>);

impl OverloadRefusals {
    /// Notes that a request is refused now.
    pub fn note(&self, workspace: &str) {
        let mut refusals = self.0.lock();
        refusals.insert(workspace.to_owned(), Instant::now());
        if refusals.len() > WORKSPACES_MAX
            && let Some(oldest) = refusals.iter().min_by_key(|(_, at)| **at).map(|(workspace, _)| workspace.clone())
        {
            refusals.remove(&oldest);
        }
    }

    /// Returns the IDs of the workspaces, in order.
    pub fn workspaces(&self) -> Vec<String> {
        self.0.lock().iter().filter(|(_, at)| at.elapsed() < LIFETIME).map(|(workspace, _)| workspace.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn the_newest_refusals_are_kept_for_a_bounded_time() {
        let refusals = OverloadRefusals::default();
        for number in 0..=WORKSPACES_MAX {
            refusals.note(&format!("{number:03}"));
            advance(Duration::from_secs(1)).await;
        }
        let recent = refusals.workspaces();
        assert_eq!((recent.len(), recent[0].as_str()), (WORKSPACES_MAX, "001"));
        refusals.note("001");
        advance(LIFETIME - Duration::from_secs(1)).await;
        assert_eq!(refusals.workspaces(), ["001"]);
    }
}
