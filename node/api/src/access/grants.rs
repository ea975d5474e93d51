//! Grants: rules that read another workspace, scrapers that use a source, and remote write destinations. They run without a
//! principal, on the permission that their author had when storing them. Rules and destinations are suspended while the author lacks it.

use super::decide::Decider;
use super::subject::Subject;
use super::{Granted, addresses};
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
use db_client::authors::{GrantPolicy, GrantUse};
use meta::forwarding::Origin;
use meta::grants::{Author, Grantee, TakeOver};
use meta::service::ServiceCommand;
use meta::{LEVEL_SAFE_DEFAULTS, MetaCommand, MetaState};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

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
    #[serde(skip)]
    stored_by: Option<&'a Author>,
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
    fn new(node: &ApiHandle, holder: Holder<'a>, workspace: &'a str, source: &'a str, author: Option<&'a Author>) -> Self {
        let mut grant = Self { holder, workspace, source, author: None, lapsed: None, stored_by: author };
        grant.author = author.map(|author| principal_of(author).arn(node.gate().home()).to_string());
        grant.lapsed = author.and_then(|author| lapse(node, author, |decider| grant.denial(decider)));
        grant
    }

    /// Returns why a principal could not store it.
    fn denial(&self, decider: &Decider<'_>) -> Option<String> {
        match self.holder {
            Holder::Rules { .. } => use_denial(decider, GrantUse::Read(self.source)),
            Holder::Scraper { .. } => decider.scraper_denial(self.source, self.workspace),
            Holder::Destination { .. } => use_denial(decider, GrantUse::Forward(self.workspace)),
        }
    }

    /// Returns what has this grant, as far as a principal could store it. A group has one author for all its sources.
    fn grantees(&self, meta: &MetaState, decider: &Decider<'_>) -> Vec<Grantee> {
        match self.holder {
            _ if self.denial(decider).is_some() => Vec::new(),
            Holder::Rules { namespace } => {
                let Some(namespace) = namespace else { return Vec::new() };
                let may_read = |source: &String| source == self.workspace || decider.source_denial(source).is_none();
                let groups = meta.workspaces.get(self.workspace).and_then(|record| record.service.rule_authors.get(namespace));
                let taken =
                    groups.into_iter().flatten().filter(|(_, one)| one.sources.contains(self.source) && one.sources.iter().all(may_read));
                taken.map(|(name, _)| Grantee::Group { namespace: namespace.to_owned(), name: name.clone() }).collect()
            }
            Holder::Scraper { id } => vec![Grantee::Scraper { id: id.to_owned() }],
            Holder::Destination { .. } => vec![Grantee::Forwarding],
        }
    }
}

/// Policies do not depend on the credential, and a session policy only narrowed what the identity could do.
fn principal_of(author: &Author) -> Principal {
    Principal { identity: author.identity.clone(), credential: Credential::RootKey, session_policy: None, expires_ms: None }
}

/// Returns the `denial` of a request that the author would make now.
fn lapse(node: &ApiHandle, author: &Author, denial: impl FnOnce(&Decider<'_>) -> Option<String>) -> Option<String> {
    let environment = Environment::at(node.cluster().clock().now_ms(), author.source_ip, author.is_tls);
    node.gate().is_on().then(|| node.gate().with_decider(node, &principal_of(author), environment, denial)).flatten()
}

fn use_denial(decider: &Decider<'_>, usage: GrantUse<'_>) -> Option<String> {
    match usage {
        GrantUse::Read(source) => decider.source_denial(source),
        GrantUse::Forward(workspace) => {
            let put = Subject::plain(Action::PutForwarding, Some(workspace), decider.view.home);
            decider.decide(None, &put).denial.or_else(|| decider.source_denial(workspace))
        }
    }
}

impl GrantPolicy for ApiHandle {
    /// Nothing is suspended before it can be taken over.
    fn suspends(&self, author: &Author, usage: GrantUse<'_>) -> bool {
        self.cluster().meta().get().level >= LEVEL_SAFE_DEFAULTS && lapse(self, author, |decider| use_denial(decider, usage)).is_some()
    }
}

/// Has the services ask the policies about their grants. Must precede their tasks.
pub fn enforce(node: &Arc<ApiHandle>) {
    for grants in [&node.rules().grants, &node.forward().grants] {
        grants.set_policy(Arc::<ApiHandle>::downgrade(node));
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

/// As [`grants`], and also those of the rules of the workspace `only`, which gets the alert when they lapse.
fn grants_around<'a>(node: &ApiHandle, meta: &'a MetaState, only: Option<&str>) -> Vec<Grant<'a>> {
    let mut all = grants(node, meta, None);
    all.retain(|grant| only.is_none_or(|id| grant.workspace == id || (matches!(grant.holder, Holder::Rules { .. }) && grant.source == id)));
    all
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
        "the authors of rules, scrapers or destinations of {named}{more} have lost the permission, which suspends rules and destinations; \
         see `flotilla ctl grants`"
    )]
}

/// Answers a request about grants.
pub(crate) async fn answer(
    node: &ApiHandle,
    endpoint: GrantEndpoint,
    path: &HashMap<String, String>,
    granted: &Granted,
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
        GrantEndpoint::TakeOverGrants => {
            take_over(node, &meta, granted, workspace).await?;
            let meta = newest(node.cluster()).await.map_err(unavailable)?;
            propagation::wait(node.cluster()).await;
            return Ok(respond::json(success(grants_around(node, &meta, workspace))));
        }
        GrantEndpoint::ListKeptAddresses => {
            let kept = meta.workspaces.values().map(|record| (&record.id, &record.service.egress.kept));
            return Ok(respond::json(success(kept.filter(|(_, kept)| !kept.is_empty()).collect::<BTreeMap<_, _>>())));
        }
        GrantEndpoint::EndKeptAddresses => {
            let ended = end_addresses(node, &meta, part("id"), params.get("address")).await?;
            propagation::wait(node.cluster()).await;
            return Ok(respond::json(success(ended)));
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

/// Makes the caller the author of the lapsed grants that it could store itself.
async fn take_over(node: &ApiHandle, meta: &MetaState, granted: &Granted, only: Option<&str>) -> Result<(), ApiError> {
    let Some(to) = granted.author() else { return Ok(()) };
    let mut taken = BTreeMap::<&str, Vec<TakeOver>>::new();
    for grant in grants_around(node, meta, only).into_iter().filter(|grant| grant.lapsed.is_some()) {
        let grantees = granted.ask(node, |decider, _| grant.grantees(meta, decider)).unwrap_or_default();
        for grantee in grantees {
            taken.entry(grant.workspace).or_default().extend(grant.stored_by.map(|from| TakeOver {
                grantee,
                from: from.clone(),
                to: to.clone(),
            }));
        }
    }
    if !taken.is_empty() && meta.level < LEVEL_SAFE_DEFAULTS {
        return Err(ApiError::bad_data("grants can be taken over once all nodes are upgraded; until then, store them again"));
    }
    for (id, grants) in taken {
        addresses::change(node, id, ServiceCommand::TakeOver { grants }).await?;
    }
    Ok(())
}

/// Ends the exception for one kept address of a workspace, or for all if `address` is empty. Returns them.
async fn end_addresses(node: &ApiHandle, meta: &MetaState, id: &str, address: &str) -> Result<BTreeSet<String>, ApiError> {
    let kept = meta.workspaces.get(id).into_iter().flat_map(|record| &record.service.egress.kept);
    let servers: BTreeSet<String> = kept.filter(|server| address.is_empty() || *server == address).cloned().collect();
    if servers.is_empty() {
        return Err(ApiError::new(ErrorType::NotFound, format_args!("workspace {id} has kept no such address")));
    }
    addresses::change(node, id, ServiceCommand::Egress { command: meta::egress::Command::End { servers: servers.clone() } }).await?;
    Ok(servers)
}
