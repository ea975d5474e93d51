//! AlertmanagerConfig objects.
//!
//! Every node follows them and keeps them in memory. A new leader therefore notifies their receivers at once, also while the API server
//! is unreachable. A node that starts meanwhile takes them from the others.

use super::credentials::{self, Credentials};
use super::lists::{Resource, Unread};
use super::pools::Pools;
use super::{problem, translate, watch_lists};
use crate::ScraperHandle;
use crate::definitions::Problem;
use crate::recall::{Items, Recall, Topic};
use alerting::alertmanager::config::Addition;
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
    let mut recall = Recall::new(Topic::Routes, &workspace);
    // `None` until the first listing.
    let mut unread = None;
    loop {
        let mut problems = lists.problems();
        if let Some(mut listing) = lists.objects() {
            problems.extend(listing.problems);
            let listed: BTreeSet<_> = listing.objects.iter().map(|object| object.id.clone()).collect();
            listing.objects.extend(entries.objects_among(&listing.unread).into_iter().filter(|object| !listed.contains(&object.id)));
            let read = credentials::reader(&node, lists.apis());
            match Box::pin(translate(std::mem::take(&mut entries), listing.objects, &mut credentials, read)).await {
                Ok(updated) => {
                    (entries, unread) = (updated, Some(listing.unread));
                    problems.extend(credentials.problems().chain(entries.problems()));
                }
                Err(error) => problems.push(problem("alertmanagerconfigs", format!("the translation ended unexpectedly: {error}"))),
            }
        }
        let (own, recalled, unlisted) = (entries.additions(), recall.items.clone(), unread.clone());
        let is_complete = unread.as_ref().is_some_and(Vec::is_empty) && own.iter().all(|(_, addition)| addition.is_some());
        if let Ok(all) = base::task::blocking(move || with_recalled(own, recalled, unlisted.as_deref())).await {
            recall.offer(&node, all.iter().map(|(key, addition)| (key.clone(), addition.text().clone())).collect(), is_complete);
            node.rule_definitions.set_alertmanager_additions(&workspace, all.into_iter().map(|(_, addition)| addition).collect());
        }
        node.routing_problems.send_modify(|all| drop(all.insert(workspace.clone(), problems)));
        tokio::select! {
            biased;
            () = lists.changed_within(credentials.next_round()) => {}
            () = recall.changed(&node) => {}
        }
    }
}

/// Adds what other nodes know of the objects that this node cannot list, or of which it has had no valid version.
fn with_recalled(
    own: Vec<([String; 3], Option<Addition>)>,
    mut recalled: Items,
    unread: Option<&[Unread]>,
) -> Vec<([String; 3], Addition)> {
    let mut all = Vec::new();
    for (key, addition) in own {
        let of_others = recalled.remove(&key);
        all.extend(addition.or_else(|| Addition::new(of_others?).ok()).map(|addition| (key, addition)));
    }
    recalled.retain(|[source, namespace, _], _| unread.is_none_or(|unread| unread.iter().any(|list| list.covers(source, namespace))));
    all.extend(recalled.into_iter().filter_map(|(key, text)| Some((key, Addition::new(text).ok()?))));
    all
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_supply_exactly_the_objects_that_this_node_cannot_read() {
        let key = |namespace: &str, name: &str| ["cluster", namespace, name].map(str::to_owned);
        let text = |receiver: &str| format!("route: {{receiver: {receiver}}}\nreceivers: [name: {receiver}]").into();
        let used = |own: &[(&str, Option<&str>)], unread: Option<&[Unread]>| {
            let own = own.iter().map(|(name, receiver)| (key("a", name), receiver.map(|receiver| Addition::new(text(receiver)).unwrap())));
            let recalled = [key("a", "x"), key("a", "y"), key("b", "z")].map(|key| (key, text("recalled")));
            let show = |([.., name], addition): ([String; 3], Addition)| (name, addition.text().expose().contains("recalled"));
            with_recalled(own.collect(), recalled.into(), unread).into_iter().map(show).collect::<Vec<_>>()
        };
        let (x, y, z) = ("x".to_owned(), "y".to_owned(), "z".to_owned());
        assert_eq!(used(&[], None), [(x.clone(), true), (y.clone(), true), (z.clone(), true)]);
        assert_eq!(used(&[("x", Some("own")), ("y", None)], Some(&[])), [(x.clone(), false), (y, true)]);
        let unread = Unread { source: "cluster".to_owned(), resource: RESOURCE, namespace: Some("b".to_owned()) };
        assert_eq!(used(&[("x", Some("own"))], Some(&[unread])), [(x, false), (z, true)]);
    }
}
