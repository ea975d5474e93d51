//! `targets`, `targets/metadata`, `targets/relabel_steps` and `scrape_pools`.
//!
//! A caller whose reads are restricted by labels sees the targets whose `up` series it may read, and nothing of the configuration.

mod list;
mod steps;

use super::delivery::buffered;
use super::query_api::api_error;
use super::ruler::{success_with, unavailable};
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::params::{Params, parse_int};
use crate::http::respond;
use crate::routes::ReadEndpoint;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures::future::try_join_all;
use model::labels::METRIC_NAME;
use model::{Labels, Matcher};
use query::engine::QueryError;
use query::federation::{Federation, Member};
use scrape_config::LabelSet;
use scrape_config::redact;
use scraper::status::{Filter, Status};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;

/// What the caller may see of one workspace.
struct Visible {
    member: Member,
    /// The ID of the workspace, if the request names several.
    workspace: Option<String>,
    status: Status,
}

pub(super) async fn answer(node: &ApiHandle, endpoint: ReadEndpoint, workspaces: &Federation, head: Parts) -> Response {
    let query = head.uri.query().unwrap_or("");
    buffered(node, |_| async move { Box::pin(body(node, endpoint, workspaces, query)).await.map(respond::json) }).await.into_response()
}

async fn body(node: &ApiHandle, endpoint: ReadEndpoint, workspaces: &Federation, query: &str) -> Result<Vec<u8>, ApiError> {
    let params = Params::new(query, None);
    match endpoint {
        ReadEndpoint::RelabelSteps => steps::answer(node, workspaces, &params?).await,
        ReadEndpoint::Targets => {
            let request = checked(node, workspaces, params.and_then(|params| list::Request::new(&params))).await?;
            list::answer(node, workspaces, request).await
        }
        ReadEndpoint::TargetMetadata => {
            let request = async { MetadataRequest::new(node, &params?).await }.await;
            metadata(node, workspaces, checked(node, workspaces, request).await?).await
        }
        _ => scrape_pools(node, workspaces).await,
    }
}

/// Invalid parameters are an error only where something is scraped. Other workspaces answer every request with empty lists.
async fn checked<T: Default>(node: &ApiHandle, workspaces: &Federation, request: Result<T, ApiError>) -> Result<T, ApiError> {
    if request.is_err() && gather(node, workspaces, &Filter::default()).await?.iter().all(|seen| seen.status.pools.is_empty()) {
        return Ok(T::default());
    }
    request
}

async fn gather(node: &ApiHandle, workspaces: &Federation, filter: &Filter) -> Result<Vec<Visible>, ApiError> {
    try_join_all(workspaces.members().iter().map(|member| gather_one(node, member, workspaces.only().is_none(), filter))).await
}

async fn gather_one(node: &ApiHandle, member: &Member, is_federated: bool, filter: &Filter) -> Result<Visible, ApiError> {
    let is_restricted = !member.reads().is_all();
    // The active targets decide which pools a restricted caller sees.
    let filter = if is_restricted { Filter { active: true, dropped: false, ..filter.clone() } } else { filter.clone() };
    let mut status = scraper::status::gather(node.scraper(), member.id(), &filter).await.map_err(unavailable)?;
    if is_restricted {
        restrict(&mut status, member);
    }
    for target in status.pools.iter_mut().flat_map(|pool| &mut pool.active) {
        // Another node can have an outcome from before a handover, which says nothing about the present.
        if target.node.as_ref().is_some_and(|owner| status.missing_nodes.contains(owner)) {
            target.last = None;
        }
    }
    for problem in &mut status.problems {
        (problem.subject, problem.message) = (redact::text(&problem.subject), redact::text(&problem.message));
    }
    Ok(Visible { member: member.clone(), workspace: is_federated.then(|| member.id().to_owned()), status })
}

fn restrict(status: &mut Status, member: &Member) {
    let admits = |metric: &str, labels: &LabelSet| {
        member.reads().admits(|name| if name == METRIC_NAME { metric } else { labels.get(name).map_or("", String::as_str) })
    };
    for pool in &mut status.pools {
        pool.active.retain(|active| admits("up", &active.target.labels));
        for active in &mut pool.active {
            active.metadata.retain(|family| admits(&family.metric, &active.target.labels));
            active.target.discovered.clear();
            let end = active.target.url.find('?').unwrap_or(active.target.url.len());
            let query = active.target.url.split_off(end);
            if let Some(last) = &mut active.last {
                last.error = last.error.take().map(|error| error.replace(&query, ""));
                // A write error can quote any series of the target.
                last.write_error = last.write_error.take().map(|_| "some samples were not written".to_owned());
            }
        }
        (pool.dropped, pool.dropped_count) = (Vec::new(), 0);
    }
    status.pools.retain(|pool| !pool.active.is_empty());
    status.problems.clear();
    let owners: BTreeSet<&String> = status.pools.iter().flat_map(|pool| &pool.active).filter_map(|active| active.node.as_ref()).collect();
    status.missing_nodes.retain(|name| owners.contains(name));
}

impl Visible {
    /// The final labels of a target, as the series of this request have them.
    fn labels(&self, labels: &LabelSet) -> LabelSet {
        let labels = self.member.labels(Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))));
        labels.iter().map(|(name, value)| (name.to_owned(), redact::text(value))).collect()
    }
}

fn missing_nodes(all: &[Visible]) -> BTreeSet<&str> {
    all.iter().flat_map(|seen| &seen.status.missing_nodes).map(String::as_str).collect()
}

fn missing_warning(all: &[Visible]) -> Option<String> {
    let names = Vec::from_iter(missing_nodes(all)).join(", ");
    (!names.is_empty()).then(|| format!("no answer from {names}: the state of the targets that are scraped there is unknown"))
}

fn envelope(data: impl Serialize, warnings: &[String]) -> Vec<u8> {
    success_with(data, &warnings.iter().map(String::as_str).collect::<Vec<_>>())
}

async fn scrape_pools(node: &ApiHandle, workspaces: &Federation) -> Result<Vec<u8>, ApiError> {
    let all = gather(node, workspaces, &Filter::default()).await?;
    let names: BTreeSet<&String> = all.iter().flat_map(|seen| &seen.status.pools).map(|pool| &pool.name).collect();
    Ok(envelope(json!({"scrapePools": names}), &[]))
}

#[derive(Default)]
struct MetadataRequest {
    matchers: Vec<Matcher>,
    metric: String,
    limit: Option<usize>,
}

impl MetadataRequest {
    async fn new(node: &ApiHandle, params: &Params) -> Result<Self, ApiError> {
        let limit = match params.get("limit") {
            "" => None,
            text => usize::try_from(parse_int(text).map_err(|_| ApiError::bad_data("limit must be a number"))?).ok(),
        };
        let invalid = |error| match error {
            QueryError::Parse(error) => ApiError::invalid_parameter("match_target", error),
            other => api_error(other),
        };
        let matchers = match params.get("match_target") {
            "" => Vec::new(),
            text => query::parse::selectors(node.query(), &[text]).await.map_err(invalid)?.concat(),
        };
        Ok(Self { matchers, metric: params.get("metric").to_owned(), limit })
    }
}

#[derive(Serialize)]
struct MetadataJson<'a> {
    target: &'a LabelSet,
    #[serde(skip_serializing_if = "Option::is_none")]
    metric: Option<&'a str>,
    r#type: &'a str,
    help: &'a str,
    unit: &'a str,
}

async fn metadata(node: &ApiHandle, workspaces: &Federation, mut request: MetadataRequest) -> Result<Vec<u8>, ApiError> {
    let workspaces = &*workspaces.for_selectors(std::slice::from_mut(&mut request.matchers));
    let all = gather(node, workspaces, &Filter { active: true, metadata: Some(request.metric.clone()), ..Filter::default() }).await?;
    base::task::blocking(move || metadata_body(&all, &request)).await.map_err(unavailable)
}

fn metadata_body(all: &[Visible], request: &MetadataRequest) -> Vec<u8> {
    let mut targets = Vec::new();
    for seen in all {
        targets.extend(seen.status.pools.iter().flat_map(|pool| &pool.active).map(|one| (seen.labels(&one.target.labels), &one.metadata)));
    }
    targets.retain(|(labels, _)| request.matchers.iter().all(|one| one.matches(labels.get(&one.name).map_or("", String::as_str))));
    let mut found = Vec::new();
    for (target, families) in &targets {
        // As in Prometheus, the limit is checked between targets.
        if request.limit.is_some_and(|limit| found.len() >= limit) {
            break;
        }
        found.extend(families.iter().map(|family| MetadataJson {
            target,
            metric: request.metric.is_empty().then_some(family.metric.as_str()),
            r#type: &family.metric_type,
            help: &family.help,
            unit: &family.unit,
        }));
    }
    envelope(found, missing_warning(all).as_slice())
}
