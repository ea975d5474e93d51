//! The workspaces whose limits have recently refused samples that this node received.

use meta::MetaState;
use meta::quotas::Quotas;
use meta::state::WorkspaceRecord;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a refusal counts. It spans the longest useful scrape interval.
const LIFETIME: Duration = Duration::from_secs(150);

#[derive(Debug)]
struct LastRefusal {
    at: Instant,
    quotas: Quotas,
}

/// The last refusal of each workspace by one kind of limit.
#[derive(Debug, Default)]
pub struct RecentRefusals(Mutex<BTreeMap<String, LastRefusal>>);

impl RecentRefusals {
    pub(crate) fn note(&self, workspace: &WorkspaceRecord) {
        self.0.lock().insert(workspace.id.clone(), LastRefusal { at: Instant::now(), quotas: workspace.quotas.clone() });
    }

    /// Returns the IDs of the workspaces. Forgets old refusals, and those from before a change of the limits.
    pub fn workspaces(&self, meta: &MetaState) -> Vec<String> {
        let mut refusals = self.0.lock();
        refusals.retain(|id, last| last.at.elapsed() < LIFETIME && meta.workspaces.get(id).is_some_and(|now| now.quotas == last.quotas));
        refusals.keys().cloned().collect()
    }
}
