//! Tells when the workspace first has the rules and settings of this node's file. Until then, answers would follow an earlier file.

use super::OWNER;
use super::read::Loaded;
use crate::{ScraperHandle, owned_rules};
use meta::state::WorkspaceRecord;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(50);
/// How long the file may take once the cluster can store it. It never arrives if the leader has another copy.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the node waits for a cluster that can store it.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(300);

/// Whether the node has started, and still waits for its `prometheus.yml` to apply.
#[must_use]
pub fn is_applying(node: &ScraperHandle) -> bool {
    node.local.config().scrape.config_file.is_some() && !*node.files().has_started.borrow()
}

/// Waits until [`is_applying`] is false. It then stays so.
pub async fn applied(node: &ScraperHandle) {
    if is_applying(node) {
        // The sender lives as long as `node`.
        let _is_open = node.files().has_started.subscribe().wait_for(|has_started| *has_started).await.is_ok();
    }
}

/// Ends the wait.
pub(super) async fn watch(node: &ScraperHandle) {
    let mut changes = node.metadata.view().watch();
    while changes.newest().cluster_id.is_none() && changes.changed().await {}
    let has_applied = async {
        while !is_settled(node) {
            sleep(POLL).await;
        }
    };
    let has_timed_out = async {
        let began = Instant::now();
        while began.elapsed() < CLUSTER_TIMEOUT && node.metadata.newest().await.is_err() {
            sleep(POLL).await;
        }
        sleep(APPLY_TIMEOUT).await;
        tracing::warn!("the workspace does not have the rules and settings of this node's {OWNER}; the node serves without them");
    };
    tokio::select! {
        biased;
        () = has_applied => {}
        () = has_timed_out => {}
    }
    node.files().has_started.send_replace(true);
}

/// Whether the file has applied, or this node has tried as the leader and reports why it cannot.
fn is_settled(node: &ScraperHandle) -> bool {
    let Some(config) = node.files().state().config else { return true };
    let workspace = node.metadata.view().workspace(&node.local.config().scrape.workspace);
    workspace.is_some_and(|known| follows(&known.record, &config) || !node.files().applied.borrow().problems.is_empty())
}

fn follows(workspace: &WorkspaceRecord, config: &Loaded) -> bool {
    config.sections.commands(workspace).is_ok_and(|commands| commands.is_empty())
        && owned_rules::is_synced(workspace, OWNER, &config.rule_files)
}
