//! AlertmanagerConfig objects.
//!
//! Every node follows them and keeps them in memory. A new leader therefore notifies their receivers at once, also while the API server
//! is unreachable.

use super::credentials::{self, Credentials};
use super::lists::Resource;
use super::pools::Pools;
use super::{problem, translate, watch_lists};
use crate::ScraperHandle;
use crate::definitions::Problem;
use futures::FutureExt;
use futures::stream::{self, FuturesUnordered, Stream, StreamExt};
use scrape_config::monitor::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;

const RESOURCE: Resource = Resource::Monitor(Kind::AlertmanagerConfig);

/// The problems of the objects, by workspace.
pub(crate) type Problems = watch::Sender<BTreeMap<String, Vec<Problem>>>;

/// Follows the objects of each workspace for which the sources select them. Runs until dropped.
pub(crate) async fn run(node: Arc<ScraperHandle>) {
    let (mut sources, mut followed, mut running) = (node.files().watch_sources(), BTreeSet::new(), FuturesUnordered::new());
    loop {
        let current = Arc::clone(&sources.borrow_and_update());
        for selection in current.selections().filter(|selection| RESOURCE.is_selected_by(selection)) {
            if followed.insert(selection.workspace.clone()) {
                running.push(follow(Arc::clone(&node), selection.workspace.clone()).boxed());
            }
        }
        tokio::select! {
            biased;
            Ok(()) = sources.changed() => {}
            Some(()) = running.next() => {}
            else => return,
        }
    }
}

async fn follow(node: Arc<ScraperHandle>, workspace: String) {
    let (mut lists, mut entries, mut credentials) = (watch_lists(&node, &workspace, &[RESOURCE]), Pools::default(), Credentials::default());
    loop {
        let mut problems = lists.problems();
        if let Some(mut listing) = lists.objects() {
            problems.extend(listing.problems);
            let listed: BTreeSet<_> = listing.objects.iter().map(|object| object.id.clone()).collect();
            listing.objects.extend(entries.objects_among(&listing.unread).into_iter().filter(|object| !listed.contains(&object.id)));
            let read = credentials::reader(&node, lists.apis());
            match Box::pin(translate(std::mem::take(&mut entries), listing.objects, &mut credentials, read)).await {
                Ok(updated) => {
                    entries = updated;
                    node.rule_definitions.set_alertmanager_additions(&workspace, entries.additions());
                    problems.extend(credentials.problems().chain(entries.problems()));
                }
                Err(error) => problems.push(problem("alertmanagerconfigs", format!("the translation ended unexpectedly: {error}"))),
            }
        }
        node.routing_problems.send_modify(|all| drop(all.insert(workspace.clone(), problems)));
        lists.changed_within(credentials.next_round()).await;
    }
}

/// Yields the problems of a workspace now, and whenever they may have changed.
pub(super) fn problems(node: &ScraperHandle, workspace: &str) -> impl Stream<Item = Vec<Problem>> + Send + use<> {
    let mut all = node.routing_problems.subscribe();
    all.mark_changed();
    stream::unfold((all, workspace.to_owned()), |(mut all, workspace)| async move {
        all.changed().await.ok()?;
        let problems = all.borrow_and_update().get(&workspace).cloned().unwrap_or_default();
        Some((problems, (all, workspace)))
    })
}
