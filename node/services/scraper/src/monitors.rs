//! The objects of the Prometheus Operator.
//!
//! The leader of a workspace lists the objects that the sources select for it. Monitors become pools, and PrometheusRule objects become
//! rule namespaces. The two are followed separately, so that neither waits for the other. `routing` follows the AlertmanagerConfig objects,
//! and `dashboards` the ConfigMaps with dashboards.

mod credentials;
pub(crate) mod dashboards;
mod lists;
mod pools;
pub(crate) mod routing;
#[cfg(test)]
mod tests;

use crate::definitions::{DefinitionStream, Definitions, Problem};
use crate::discovery::kubernetes;
use crate::list::Origin;
use crate::{ScraperHandle, owned_rules, sync};
use credentials::{Credentials, Location};
use futures::future::Either;
use futures::stream::{self, Stream, StreamExt};
use lists::{Lists, Resource};
use pools::Pools;
use scrape_config::monitor::{self, Kind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinError;

/// The owner of the rule namespaces of PrometheusRule objects. It shares its tag with the owners that users give to `ctl apply`.
pub(crate) const RULES_OWNER: &str = "PrometheusRule";
/// The pause before rules that could not be stored are tried again.
const RULES_RETRY: Duration = Duration::from_secs(10);
/// The interval at which rule namespaces that were changed through the API are restored.
const RULES_REFRESH: Duration = Duration::from_secs(60);
/// The most problems that are listed for a workspace.
const PROBLEMS_MAX: usize = 200;
/// The longest message of a problem, which may quote an object.
const MESSAGE_CHARS_MAX: usize = 1000;

const MONITORS: &[Resource] = &[
    Resource::Monitor(Kind::ServiceMonitor),
    Resource::Monitor(Kind::PodMonitor),
    Resource::Monitor(Kind::Probe),
    Resource::Monitor(Kind::ScrapeConfig),
];

/// The workspaces for which this node knows the monitors and rule objects.
#[must_use]
pub fn workspaces(node: &ScraperHandle) -> BTreeSet<String> {
    node.files().sources().selections().map(|selection| selection.workspace.clone()).collect()
}

/// Follows the monitors and rule objects of a workspace that this node leads.
pub fn follow(node: &Arc<ScraperHandle>, workspace: &str) -> DefinitionStream {
    let pools = follow_pools(Arc::clone(node), workspace.to_owned(), watch_lists(node, workspace, MONITORS));
    let rules = follow_rules(Arc::clone(node), workspace.to_owned(), watch_lists(node, workspace, &[Resource::Rule]));
    let mut latest = [Vec::new(), Vec::new()];
    let others = stream::select(rules.map(|problems| (0, problems)), routing::problems(node, workspace).map(|problems| (1, problems)));
    let others = others.map(move |(index, problems): (usize, _)| {
        latest[index] = problems;
        latest.concat()
    });
    combine(pools.boxed(), others.boxed())
}

fn watch_lists(node: &Arc<ScraperHandle>, workspace: &str, resources: &'static [Resource]) -> Lists {
    let watcher = Arc::clone(node);
    let watch: lists::Watch = Box::new(move |api, resource, selection| kubernetes::watch_objects(&watcher, api, resource, selection));
    Lists::new(node.files().watch_sources(), workspace, resources, watch)
}

fn follow_pools(node: Arc<ScraperHandle>, workspace: String, lists: Lists) -> impl Stream<Item = Definitions> + Send {
    let state = ((node, workspace), lists, Pools::default(), Credentials::default(), false);
    stream::unfold(state, |((node, workspace), mut lists, mut pools, mut credentials, has_started)| async move {
        if has_started {
            lists.changed_within(credentials.next_round()).await;
        } else if !lists.is_empty() {
            sync::adopt(&node, &workspace).await;
        }
        let mut definitions = Definitions { pools: None, is_partial: false, problems: lists.problems() };
        if let Some(listing) = lists.objects() {
            definitions.problems.extend(listing.problems);
            let read = credentials::reader(&node, lists.apis());
            match Box::pin(translate(std::mem::take(&mut pools), listing.objects, &mut credentials, read)).await {
                Ok(updated) => {
                    pools = updated;
                    let previous = node.lists.get(&workspace);
                    let previous = previous.iter().flat_map(|list| &list.pools).filter(|(_, pool)| pool.origin == Origin::Monitors);
                    pools.inherit(previous.map(|(name, pool)| (name, &*pool.spec)), &listing.unread);
                    (definitions.pools, definitions.is_partial) = (pools.pools(), !listing.unread.is_empty());
                    definitions.problems.extend(credentials.problems().chain(pools.problems()));
                }
                Err(error) => definitions.problems.push(problem("monitors", format!("the translation ended unexpectedly: {error}"))),
            }
        }
        Some((definitions, ((node, workspace), lists, pools, credentials, true)))
    })
}

/// Brings `pools` up to date. The CPU work runs on other threads.
async fn translate(
    mut pools: Pools,
    objects: Vec<lists::Object>,
    credentials: &mut Credentials,
    read: impl Fn(Location) -> credentials::Read,
) -> Result<Pools, JoinError> {
    let update = base::task::blocking(move || {
        pools.update(objects);
        pools
    });
    let mut pools = update.await?;
    let changed = credentials.refresh(pools.references(), read).await;
    let credentials = credentials.clone();
    let translation = base::task::blocking(move || {
        pools.translate(&credentials, &changed);
        pools
    });
    translation.await
}

fn follow_rules(node: Arc<ScraperHandle>, workspace: String, lists: Lists) -> impl Stream<Item = Vec<Problem>> + Send {
    stream::unfold((node, workspace, lists, None), |(node, workspace, mut lists, mut pause)| async move {
        lists.changed_within(pause).await;
        let mut problems = lists.problems();
        // A node whose sources have never selected anything for the workspace may just lack the file, so it removes no rules.
        if let Some(listing) = lists.objects().filter(|_| lists.has_selected()) {
            problems.extend(listing.problems);
            let files = rule_files(&listing.objects, &mut problems);
            let unread = listing.unread.iter().map(|list| monitor::rule_namespace_prefix(&list.source, list.namespace.as_deref()));
            let failures = Box::pin(owned_rules::sync(&node, &workspace, RULES_OWNER, &files, &unread.collect::<Vec<_>>())).await;
            pause = if failures.is_empty() { (!lists.is_empty()).then_some(RULES_REFRESH) } else { Some(RULES_RETRY) };
            problems.extend(failures);
        }
        Some((problems, (node, workspace, lists, pause)))
    })
}

fn rule_files(objects: &[lists::Object], problems: &mut Vec<Problem>) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for lists::Object { id, content, .. } in objects {
        let file = monitor::rule_file(&content.data["spec"]);
        problems.extend(file.ignored.iter().map(|field| problem(id, format!("{field} is not supported, and has no effect"))));
        files.insert(monitor::rule_namespace(&id.source, &id.namespace, &id.name), file.data);
    }
    files
}

/// Yields the latest pools with the problems of both streams, whenever either has changed.
fn combine(pools: DefinitionStream, rules: stream::BoxStream<'static, Vec<Problem>>) -> DefinitionStream {
    let (mut of_pools, mut of_rules, mut last) = (Definitions::default(), Vec::new(), None);
    let changes = stream::select(pools.map(Either::Left), rules.map(Either::Right)).filter_map(move |update| {
        match update {
            Either::Left(definitions) => of_pools = definitions,
            Either::Right(problems) => of_rules = problems,
        }
        let mut all = of_pools.clone();
        all.problems.extend(of_rules.iter().filter(|problem| !of_pools.problems.contains(problem)).cloned());
        if let Some(more @ 1..) = all.problems.len().checked_sub(PROBLEMS_MAX) {
            all.problems.truncate(PROBLEMS_MAX);
            all.problems.push(problem("monitors", format!("{more} more problems are not listed")));
        }
        let is_new = last.as_ref() != Some(&all);
        last = Some(all.clone());
        std::future::ready(is_new.then_some(all))
    });
    changes.boxed()
}

fn problem(subject: impl std::fmt::Display, message: impl std::fmt::Display) -> Problem {
    Problem { subject: subject.to_string(), message: message.to_string().chars().take(MESSAGE_CHARS_MAX).collect() }
}
