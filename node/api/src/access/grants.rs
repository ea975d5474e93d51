//! Grants: rules that read another workspace, scrapers that use a source, and remote write destinations. They run without a
//! principal, on the permission that their author had when storing them.

use super::decide::Decider;
use super::subject::Subject;
use crate::ApiHandle;
use crate::amp::{ControlError, scrapers};
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use crate::http::respond;
use crate::prometheus::ruler::{success, unavailable};
use crate::routes::GrantEndpoint;
use auth::policy::Environment;
use auth::principal::Credential;
use auth::{Action, Principal};
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use cluster::meta_client::{newest, propose};
use cluster::propagation;
use meta::forwarding::Origin;
use meta::grants::Author;
use meta::{MetaCommand, MetaState};
use serde::Serialize;
use std::collections::{BTreeSet, HashMap};

/// The workspaces that the warning names.
const NAMED_MAX: usize = 5;

/// One grant.
#[derive(Debug, Serialize)]
struct Grant<'a> {
    #[serde(flatten)]
    holder: Holder<'a>,
    /// The workspace that has the rules, the scraper or the destination.
    workspace: &'a str,
    /// The workspace that is read, or the source of the scraper.
    source: &'a str,
    /// The ARN of the author, if that is known.
    author: Option<String>,
    /// Why the author could not store it now.
    lapsed: Option<String>,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Holder<'a> {
    /// A grant from before feature level 10 has no namespace: it covers all groups of the workspace.
    Rules {
        namespace: Option<&'a str>,
    },
    Scraper {
        id: &'a str,
    },
    Destination {
        name: &'a str,
    },
}

impl<'a> Grant<'a> {
    fn new(node: &ApiHandle, holder: Holder<'a>, workspace: &'a str, source: &'a str, author: Option<&Author>) -> Self {
        let mut grant = Self { holder, workspace, source, author: None, lapsed: None };
        let Some(Author { identity, source_ip, is_tls }) = author else { return grant };
        // Policies do not depend on the credential, and a session policy only narrowed what the identity could do.
        let principal = Principal { identity: identity.clone(), credential: Credential::RootKey, session_policy: None, expires_ms: None };
        grant.author = Some(principal.arn(node.gate().home()).to_string());
        if node.gate().is_on() {
            let denial = |decider: &Decider<'_>| match holder {
                Holder::Rules { .. } => decider.source_denial(source),
                Holder::Scraper { .. } => decider.scraper_denial(source, workspace),
                Holder::Destination { .. } => {
                    let put = Subject::plain(Action::PutForwarding, Some(workspace), decider.view.home);
                    decider.decide(None, &put).denial.or_else(|| decider.source_denial(workspace))
                }
            };
            grant.lapsed =
                node.gate().with_decider(node, &principal, Environment::at(node.cluster().clock().now_ms(), *source_ip, *is_tls), denial);
        }
        grant
    }
}

/// Returns the grants that are in force: all, or those that read the workspace `only` or write to it.
fn grants<'a>(node: &ApiHandle, meta: &'a MetaState, only: Option<&str>) -> Vec<Grant<'a>> {
    let (is_wanted, mut grants) = (|id: &str| only.is_none_or(|only| only == id), Vec::new());
    for record in meta.workspaces.values() {
        let (workspace, service) = (record.id.as_str(), &record.service);
        for source in service.readable_sources().into_iter().filter(|source| *source != workspace && is_wanted(source)) {
            let mut authors = Vec::new();
            for (namespace, groups) in &service.rule_authors {
                let first = authors.len();
                for group in groups.values().filter(|group| group.sources.contains(source)) {
                    let author = (Some(namespace.as_str()), group.author.as_ref());
                    if !authors[first..].contains(&author) {
                        authors.push(author);
                    }
                }
            }
            if service.rule_sources.contains(source) {
                authors.push((None, None));
            }
            for (namespace, author) in authors {
                grants.push(Grant::new(node, Holder::Rules { namespace }, workspace, source, author));
            }
        }
        for (id, scraper) in service.scrapers.iter().filter(|(_, scraper)| !scraper.is_paused && is_wanted(workspace)) {
            grants.push(Grant::new(node, Holder::Scraper { id }, workspace, scraper.source.name(), scraper.author.as_ref()));
        }
        let running = service.forwarding.destinations.iter().filter(|(_, one)| one.origin == Origin::Api && !one.is_paused);
        for (name, _) in running.filter(|_| is_wanted(workspace)) {
            grants.push(Grant::new(node, Holder::Destination { name }, workspace, workspace, service.forwarding.author.as_ref()));
        }
    }
    grants
}

/// Returns a warning for the status if the authors of grants have lost their permission. Costs one decision for each grant.
pub(crate) fn warnings(node: &ApiHandle, meta: &MetaState) -> Vec<String> {
    let lapsed = grants(node, meta, None).into_iter().filter(|grant| grant.lapsed.is_some());
    let workspaces: BTreeSet<&str> = lapsed.map(|grant| grant.workspace).collect();
    if workspaces.is_empty() {
        return Vec::new();
    }
    let more = if workspaces.len() > NAMED_MAX { " and others" } else { "" };
    let named = workspaces.into_iter().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    vec![format!(
        "rules, scrapers or destinations of {named}{more} still run although their authors have lost the permission; see GET /cluster/grants"
    )]
}

/// Answers a request about grants.
pub(crate) async fn answer(
    node: &ApiHandle,
    endpoint: GrantEndpoint,
    path: &HashMap<String, String>,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let params = Params::new(request.uri().query().unwrap_or(""), None)?;
    let part = |name: &str| path.get(name).map_or("", String::as_str);
    let (workspace, meta) = (path.get("workspace").map(String::as_str), newest(node.cluster()).await.map_err(unavailable)?);
    if let Some(id) = workspace.filter(|id| !meta.workspaces.contains_key(*id)) {
        return Err(ApiError::new(ErrorType::NotFound, format_args!("there is no workspace {id}")));
    }
    match endpoint {
        GrantEndpoint::ListGrants => {
            let (mut listed, source) = (grants(node, &meta, workspace), params.get("source"));
            listed.retain(|grant| source.is_empty() || grant.source == source);
            return Ok(respond::json(success(listed)));
        }
        GrantEndpoint::EndRuleGrant => end_rules(node, &meta, part("workspace"), part("reader")).await?,
        GrantEndpoint::EndScraperGrant => {
            if let Err(error) = scrapers::pause(node, part("scraper")).await {
                return Ok(ControlError::into_response(error));
            }
        }
    }
    propagation::wait(node.cluster()).await;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn end_rules(node: &ApiHandle, meta: &MetaState, source: &str, reader: &str) -> Result<(), ApiError> {
    if !meta.workspaces.get(reader).is_some_and(|record| record.service.readable_sources().contains(source)) {
        return Err(ApiError::new(ErrorType::NotFound, format_args!("no rules of a workspace {reader} may read workspace {source}")));
    }
    let command = MetaCommand::EndRuleSource { source: source.to_owned(), reader: reader.to_owned() };
    propose(node.cluster(), command).await.map(drop).map_err(unavailable)
}
