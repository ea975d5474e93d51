//! Scrapers: scrape configurations of tenants, each for one source of the operator and one workspace.

pub(super) mod read;
pub(crate) mod request;

use super::ControlError;
use super::input::{Input, check_tags, check_token};
use super::rules::unavailable;
use super::shapes::{ResourceType, active};
use super::sources::Rejection;
use crate::ApiHandle;
use crate::access::{Granted, Refusal};
use crate::http::respond;
use crate::routes::{Endpoint, Operation};
use auth::Action;
use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster::identity::random_hex;
use cluster::meta_client::{newest, propose};
use meta::scraper::{Scraper, ScraperCommand, SealedConfiguration};
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse};
use request::Body;
use scrape_config::config::{Author, Config};
use scraper::scrapers::stored::{Reader, ScraperError, check_discovery};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

const KIND: ResourceType = ResourceType::Scraper;
const CONFIGURATION: &str = "scrapeConfiguration";

/// A configuration to begin with.
const DEFAULT_CONFIGURATION: &str = "global:
  scrape_interval: 30s
scrape_configs:
  - job_name: node
    static_configs:
      - targets: ['localhost:9100']
";

/// `GET /scraperconfiguration`.
pub(super) fn default_configuration() -> Response {
    respond::json(json!({"configuration": STANDARD.encode(DEFAULT_CONFIGURATION)}).to_string().into_bytes())
}

/// `POST /scrapers`.
pub(super) async fn create(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, Rejection> {
    let body: Body = input.body()?;
    body.check_supported()?;
    check_tags(&body.tags)?;
    let missing = |field| ControlError::field(field, "required");
    let (alias, token) = (body.alias()?, token("create", body.client_token.as_deref(), &body)?);
    let bytes = body.configuration()?.ok_or_else(|| missing(CONFIGURATION))?;
    let source = body.source()?.ok_or_else(|| missing("source"))?;
    let destination = body.destination(node.gate().home())?.ok_or_else(|| missing("destination"))?;
    authorize(node, granted, source.name(), destination)?;
    let id = format!("s-{}", uuid::Uuid::new_v4());
    let configuration = check_and_seal(node, granted, &id, source.name(), destination, bytes).await?;
    let changed = change(node, &id, ScraperCommand::Create { alias, source, configuration, tags: body.tags.clone() }, token).await?;
    Ok(accepted(node, changed))
}

/// `PUT /scrapers/{id}`. Members that are left out keep their values, and are checked again.
pub(super) async fn update(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, Rejection> {
    let (id, body): (&str, Body) = (input.part("scraper"), input.body()?);
    body.check_supported()?;
    let (alias, bytes, destination) = (body.alias()?, body.configuration()?, body.destination(node.gate().home())?);
    let token = token("update", body.client_token.as_deref(), &(id, &body))?;
    let (workspace, scraper) = find(node, id).await?;
    let (source, destination) = (scraper.source.name(), destination.unwrap_or(&workspace.id));
    authorize(node, granted, source, &workspace.id)?;
    if destination != workspace.id {
        let verdict = granted.decide(node, Endpoint::Control(Operation::CreateScraper), Action::CreateScraper, Some(destination));
        deny(verdict.and_then(|verdict| verdict.denial))?;
        authorize(node, granted, source, destination)?;
    }
    if body.source()?.is_some_and(|given| given != scraper.source) {
        return Err(ControlError::field("source", "it cannot be changed; create another scraper").into());
    }
    let bytes = match bytes {
        Some(bytes) => bytes,
        None => Reader::new(node.scraper()).open(&workspace, id, &scraper).await.map_err(invalid)?,
    };
    let configuration = check_and_seal(node, granted, id, source, destination, bytes).await?;
    let command = ScraperCommand::Update { version: scraper.definition.version, alias: alias.or(scraper.alias), configuration };
    Ok(accepted(node, change(node, id, command, token).await?))
}

/// `DELETE /scrapers/{id}`. The scraper is gone when this returns, but AMP's model has no other status for that.
pub(super) async fn delete(node: &ApiHandle, input: &Input) -> Result<Response, ControlError> {
    let id = input.part("scraper");
    change(node, id, ScraperCommand::Delete, token("delete", input.param("clientToken"), &id)?).await?;
    let body = json!({"scraperId": id, "status": {"statusCode": "DELETING"}});
    Ok(respond::json_with(StatusCode::ACCEPTED, body.to_string().into_bytes()))
}

/// Pauses a scraper until someone who may use its source updates it.
pub(crate) async fn pause(node: &ApiHandle, id: &str) -> Result<(), ControlError> {
    change(node, id, ScraperCommand::Pause, token("pause", None, &id)?).await.map(drop)
}

/// Adds and removes tags.
pub(super) async fn tag(node: &ApiHandle, id: &str, add: BTreeMap<String, String>, remove: Vec<String>) -> Result<(), ControlError> {
    change(node, id, ScraperCommand::Tag { add, remove }, token("tag", None, &id)?).await.map(drop)
}

fn no_scraper(id: &str) -> ControlError {
    ControlError::NotFound { id: id.to_owned(), kind: KIND }
}

/// Returns the newest version of a scraper, with its workspace.
async fn find(node: &ApiHandle, id: &str) -> Result<(Box<WorkspaceRecord>, Scraper), ControlError> {
    let meta = newest(node.cluster()).await?;
    meta.scraper(id).map(|(workspace, scraper)| (Box::new(workspace.clone()), scraper.clone())).ok_or_else(|| no_scraper(id))
}

fn deny(denial: Option<String>) -> Result<(), Rejection> {
    denial.map_or(Ok(()), |message| Err(Rejection::Denied(Refusal::Denied(message))))
}

/// Call it before anything shows whether the source or the workspace exists.
fn authorize(node: &ApiHandle, granted: &Granted, source: &str, workspace: &str) -> Result<(), Rejection> {
    deny(granted.ask(node, |decider, _| decider.scraper_denial(source, workspace)).flatten())
}

fn invalid(error: ScraperError) -> ControlError {
    match error {
        ScraperError::Unavailable { .. } => unavailable(error),
        ScraperError::NoSource { .. } => ControlError::field("source", &error.to_string()),
        _ => ControlError::field(CONFIGURATION, &error.to_string()),
    }
}

async fn check_and_seal(
    node: &ApiHandle,
    granted: &Granted,
    id: &str,
    source: &str,
    destination: &str,
    bytes: Vec<u8>,
) -> Result<SealedConfiguration, ControlError> {
    let meta = newest(node.cluster()).await?;
    let workspace = meta.workspaces.get(destination).ok_or_else(|| ControlError::no_workspace(destination))?;
    let source = node.scraper().files().sources().get(source).cloned().ok_or_else(|| ScraperError::NoSource { name: source.to_owned() });
    let source = source.map_err(invalid)?;
    let (id, keys) = (id.to_owned(), Reader::new(node.scraper()).keys(workspace).await.map_err(invalid)?);
    let sealed = node.cluster().compute(move || {
        let config = Config::parse(&bytes, Author::Tenant).map_err(|error| ControlError::field(CONFIGURATION, &error.to_string()))?;
        if config.jobs.is_empty() {
            return Err(ControlError::field(CONFIGURATION, "scrape_configs has no job"));
        }
        check_discovery(&config, &source).map_err(invalid)?;
        Ok(keys.seal_scraper(&id, &bytes))
    });
    Ok(SealedConfiguration {
        data: sealed.await.map_err(unavailable)??,
        workspace: workspace.id.clone(),
        placement_key: workspace.placement_key,
        scrapers_max: node.cluster().config().scrape.scrapers_max,
        author: granted.author(),
    })
}

/// Returns the token of a command, and the hash of its request. Without a client's token it makes one, because a command whose outcome is
/// unknown is proposed again.
fn token(verb: &str, given: Option<&str>, request: &impl Serialize) -> Result<(String, u64), ControlError> {
    check_token(given)?;
    let token = format!("{}/{verb}/{}", KIND.name(), given.map_or_else(random_hex, str::to_owned));
    Ok((token, xxh3_64(&serde_json::to_vec(request).map_err(ControlError::cannot_parse)?)))
}

/// The ID and the tags of a scraper after a change.
struct Changed {
    id: String,
    tags: BTreeMap<String, String>,
}

async fn change(node: &ApiHandle, id: &str, command: ScraperCommand, token: (String, u64)) -> Result<Changed, ControlError> {
    let now_ms = node.cluster().time().now().map_err(unavailable)?;
    match propose(node.cluster(), MetaCommand::Scraper { id: id.to_owned(), command, token, now_ms }).await? {
        MetaResponse::Scraper { id, tags } => Ok(Changed { id, tags }),
        MetaResponse::NotFound { id } => Err(ControlError::no_workspace(&id)),
        MetaResponse::Missing { id, .. } => Err(no_scraper(&id)),
        MetaResponse::Conflict { id, reason } => Err(ControlError::Conflict { id, kind: KIND, message: reason }),
        MetaResponse::Full { id, reason } => Err(ControlError::Quota { id, kind: KIND, message: reason }),
        other => Err(unavailable(format_args!("unexpected response: {other}"))),
    }
}

fn accepted(node: &ApiHandle, Changed { id, tags }: Changed) -> Response {
    let body = json!({"arn": node.gate().home().scraper(&id).to_string(), "scraperId": id, "status": active(), "tags": tags});
    respond::json_with(StatusCode::ACCEPTED, body.to_string().into_bytes())
}
