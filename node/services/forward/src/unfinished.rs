//! The oldest unsent sample of each destination, by the cursors in the shards that this node leads.

use crate::ForwardHandle;
use crate::status::waiting_since_ms;
use db_client::duty::{Duty, MINUTE, Work};
use std::sync::Arc;

/// A destination may be five minutes behind, or one minute with errors.
pub async fn unfinished(node: Arc<ForwardHandle>) -> Vec<Work> {
    let (meta, mut found) = (node.metadata.view().get(), Vec::new());
    for workspace in meta.workspaces.values().filter(|workspace| workspace.service.forwarding.started().next().is_some()) {
        let mut all = Vec::new();
        for local in node.shards.led(workspace.all_shards()) {
            all.extend(local.progress().await.into_iter().flatten());
        }
        for (name, destination) in workspace.service.forwarding.started() {
            let own = || all.iter().filter(|progress| progress.round.destination == destination.id);
            let Some(since_ms) = own().filter_map(waiting_since_ms).min() else { continue };
            let findings = node.findings(&(workspace.id.clone(), destination.id));
            let has_error = findings.error.is_some() || findings.senders.values().any(|error| error.lock().is_some());
            let allowed = if has_error || own().any(|progress| progress.held.is_some()) { MINUTE } else { MINUTE * 5 };
            found.push(Work::due(Duty::Forwarding, "a sample for a destination", since_ms, allowed).of(&workspace.id).named(name));
        }
    }
    found
}
