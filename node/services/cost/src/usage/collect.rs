//! Gathers the readers of a workspace from its control group and from the stored rules.

use super::keep::{self, KeepList};
use super::{Reader, Source, Usage, ended, rule};
use crate::CostHandle;
use alerting::rules::RuleKind;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use db_client::CallError;
use db_client::usage::{expired_before_ms, observation_ms};
use documents::dashboards::{Dashboard, add_built_in};
use documents::{Document, Kind};
use futures::future::{BoxFuture, join_all};
use meta::state::WorkspaceRecord;
use metric_usage::analysis::{Analysis, matching};
use metric_usage::{Demand, State};
use model::StoreId;
use rule_definitions::definition::{self, Namespace};
use rule_definitions::settings;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The name of the one reader that stands for the rules of other workspaces, whose names and texts are not shown.
const FOREIGN_RULES: &str = "rules of another workspace";

/// How long the sources of readers may take. `flotilla ctl` waits 30 seconds.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long a node may take to send its queries. It is longer than an election.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(8);
const FLUSH_PAUSE: Duration = Duration::from_millis(200);

/// The readers to collect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sources {
    All,
    Declared,
}

/// A stored namespace.
struct Stored {
    name: String,
    /// The rules, or the text and the error if they are not valid.
    content: Result<Arc<Namespace>, (String, String)>,
    /// The query offset of groups that set none.
    offset_ms: i64,
    is_own: bool,
}

/// The queries of a saved page.
#[derive(Deserialize)]
struct Page {
    panels: Vec<Panel>,
}

#[derive(Deserialize)]
struct Panel {
    expr: Vec<String>,
}

/// Collects the readers of a workspace, with every query that a reachable node has answered before the call.
///
/// # Errors
/// A source could not be read.
pub fn read<'a>(node: &'a CostHandle, workspace: &'a str) -> BoxFuture<'a, Result<Usage, CallError>> {
    limited(gather(node, workspace, Sources::All))
}

/// Collects the readers other than queries. It does not wait for unreachable nodes.
///
/// # Errors
/// A source could not be read.
pub fn read_declared<'a>(node: &'a CostHandle, workspace: &'a str) -> BoxFuture<'a, Result<Usage, CallError>> {
    limited(gather(node, workspace, Sources::Declared))
}

fn limited(gathering: BoxFuture<'_, Result<Usage, CallError>>) -> BoxFuture<'_, Result<Usage, CallError>> {
    Box::pin(async move {
        let no_answer = |_| CallError::unavailable(format_args!("no answer within {TIMEOUT:?}; a majority of the nodes may be down"));
        timeout(TIMEOUT, gathering).await.map_err(no_answer)?
    })
}

fn gather<'a>(node: &'a CostHandle, workspace: &'a str, sources: Sources) -> BoxFuture<'a, Result<Usage, CallError>> {
    Box::pin(async move {
        let meta = node.metadata.newest().await.map_err(CallError::unavailable)?;
        let record = meta.workspaces.get(workspace).ok_or_else(|| CallError::NoWorkspace { workspace: workspace.to_owned() })?;
        let has_queries = sources == Sources::All;
        let (state, is_complete) = if has_queries { queries(node, workspace).await? } else { (State::default(), false) };
        let mut dashboards = documents::list(&node.documents, workspace, Kind::Dashboard).await.map_err(call_error)?;
        let pages = documents::list(&node.documents, workspace, Kind::Page).await.map_err(call_error)?;
        let own = documents::list(&node.documents, workspace, Kind::Cost).await.map_err(call_error)?;
        let mut stored = Vec::new();
        for owner in meta.workspaces.values().filter(|owner| owner.id == workspace || owner.service.readable_sources().contains(workspace))
        {
            stored.extend(Box::pin(namespaces(node, owner, owner.id == workspace)).await?);
        }

        let (config, now_ms) = (&node.local.config().query, node.metadata.time().latest());
        let is_observed = config.tracks_usage && is_complete && node.metadata.view().trusts(now_ms);
        let since_ms = meta.observation.since_ms_of(record).filter(|_| is_observed);
        let mut usage = Usage::default();
        usage.observed_since_ms = since_ms.map(|since_ms| since_ms.max(state.complete_after_ms).min(now_ms));
        usage.observation_ms = observation_ms(node.local.config());
        usage.broad.extend(record.service.forwarding.destinations.keys().map(|name| Reader::new(Source::Destination, name, Demand::ALL)));
        let (id, expired_before_ms) = (workspace.to_owned(), expired_before_ms(node.local.config(), node.metadata.view(), now_ms));
        let lookback_ms = i64::try_from(config.lookback_delta.as_millis()).unwrap_or(i64::MAX);
        let build = move || {
            add_built_in(&id, &mut dashboards);
            add_declared(&mut usage, &dashboards, own.get(keep::DOCUMENT))?;
            usage.ended = ended::of(own.get(ended::DOCUMENT), now_ms);
            add_pages(&mut usage, &pages)?;
            add_rules(&mut usage, &id, stored, lookback_ms);
            usage.add_queries(state, expired_before_ms, now_ms);
            Ok(usage)
        };
        node.local.compute(build).await.map_err(CallError::unavailable)?
    })
}

fn call_error(error: documents::Error) -> CallError {
    if let documents::Error::Call(error) = error { error } else { CallError::unavailable(error) }
}

/// Asks the nodes to send what they have noted, and then reads the state. Also returns whether all nodes did.
async fn queries(node: &CostHandle, workspace: &str) -> Result<(State, bool), CallError> {
    let stores = node.peers.others().into_keys().chain([node.local.store_id()]);
    let flushed = join_all(stores.map(|store| timeout(FLUSH_TIMEOUT, flush(node, workspace, store)))).await;
    let state = Arc::clone(&node.usage).read(workspace).await?;
    Ok((state, flushed.into_iter().all(|result| result.unwrap_or(false))))
}

/// Asks a node until it has sent its queries. Returns `false` if it is unreachable.
async fn flush(node: &CostHandle, workspace: &str, store: StoreId) -> bool {
    while store == node.local.store_id() || node.peers.health().is_reachable(store) {
        if Arc::clone(&node.usage).flush(workspace, store).await.is_ok() {
            return true;
        }
        sleep(FLUSH_PAUSE).await;
    }
    false
}

/// Loads all namespaces of a workspace, whether or not its rules are paused.
async fn namespaces(node: &CostHandle, owner: &WorkspaceRecord, is_own: bool) -> Result<Vec<Stored>, CallError> {
    let settings = settings::of_record(&node.definitions, owner).await.map_err(CallError::unavailable)?;
    let offset_ms = settings.query_offset_ms.unwrap_or(i64::from(owner.service.rule_query_offset_s.unwrap_or(0)) * 1000);
    let mut namespaces = Vec::new();
    for (name, stored) in &owner.service.rules {
        let content = match definition::load(&node.definitions, &owner.id, name, stored).await.map_err(CallError::unavailable)? {
            Ok(namespace) => Ok(namespace),
            Err(error) => {
                let data = node.metadata.fetch(stored).await.map_err(CallError::unavailable)?.data;
                Err((String::from_utf8_lossy(&STANDARD.decode(data).unwrap_or_default()).into_owned(), error.to_string()))
            }
        };
        namespaces.push(Stored { name: name.clone(), content, offset_ms, is_own });
    }
    Ok(namespaces)
}

fn add_declared(usage: &mut Usage, dashboards: &BTreeMap<String, Document>, keep: Option<&Document>) -> Result<(), CallError> {
    for pattern in KeepList::of(keep).map_err(CallError::malformed)?.patterns {
        usage.add(Source::Keep, &pattern, Analysis { demands: [(matching(&pattern), Demand::ALL)].into(), unparsed: Vec::new() });
    }
    for (name, document) in dashboards {
        let dashboard: Dashboard = serde_json::from_str(&document.text).map_err(CallError::malformed)?;
        usage.add(Source::Dashboard, name, dashboard.into_analysis());
    }
    Ok(())
}

/// Like a dashboard, a page can stay closed for months and can show any time range.
fn add_pages(usage: &mut Usage, pages: &BTreeMap<String, Document>) -> Result<(), CallError> {
    for (name, document) in pages {
        let page: Page = serde_json::from_str(&document.text).map_err(CallError::malformed)?;
        let mut analysis = Analysis::default();
        for expr in page.panels.iter().flat_map(|panel| &panel.expr) {
            analysis.add_with_variables(expr, &BTreeSet::new());
        }
        usage.add(Source::Page, name, analysis);
    }
    Ok(())
}

fn add_rules(usage: &mut Usage, workspace: &str, stored: Vec<Stored>, lookback_ms: i64) {
    let mut foreign = Analysis::default();
    for Stored { name: namespace, content, offset_ms, is_own } in stored {
        let loaded = match content {
            Ok(loaded) => loaded,
            Err((text, error)) if is_own => {
                let mut analysis = Analysis::default();
                analysis.add_unparsed(&text, &error);
                usage.add(Source::Rule, &format!("{namespace}/"), analysis);
                continue;
            }
            Err(_) => continue,
        };
        for group in loaded.groups.values().map(|group| &group.definition) {
            let sources = &group.mimir.source_tenants;
            let reads_workspace = if sources.is_empty() { is_own } else { sources.iter().any(|source| source == workspace) };
            for rule in &group.rules {
                let name = format!("{namespace}/{}/{}", group.name, rule.name);
                if is_own && rule.kind == RuleKind::Recording {
                    usage.recording_rules.push((name.clone(), rule.name.clone()));
                }
                if !reads_workspace {
                    continue;
                }
                let analysis = rule::analyze(rule, lookback_ms, group.query_offset_ms.unwrap_or(offset_ms));
                if is_own {
                    usage.add(Source::Rule, &name, analysis);
                } else {
                    analysis.demands.into_iter().for_each(|(names, demand)| demand.add_to(&mut foreign.demands, names));
                }
            }
        }
    }
    usage.add(Source::Rule, FOREIGN_RULES, foreign);
}
