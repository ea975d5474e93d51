//! `forwarding` of a workspace: its remote write destinations and their progress.

use super::rule_lists::{replace, success};
use crate::ApiHandle;
use crate::access::addresses::{self, Servers};
use crate::access::condition;
use crate::access::{Granted, Refusal};
use crate::http::error::{ApiError, ErrorType};
use crate::http::etag;
use crate::http::extract::{ReadLimits, read_body};
use crate::http::params::Params;
use crate::prometheus::ruler::unavailable;
use crate::routes::{Endpoint, ForwardingEndpoint as E};
use auth::Action;
use axum::body::Body;
use axum::http::Request;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cluster::meta_client::newest;
use forward::status::gather;
use meta::conditional::Part;
use meta::forwarding::{Command, DOCUMENT_ID, Origin};
use meta::otlp::Delta;
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use model::labels::quote;
use model::time::format_time;
use scrape_config::config::redact;
use scrape_config::config::remote_write::{TENANT_BYTES_MAX, parse_tenant};
use scrape_config::destination::Destination;
use serde_json::json;
use std::collections::HashMap;
use yaml::{Kind, Node, PLACEHOLDER};

const DELTAS_WARNING: &str = "protocol 1.0 omits the start timestamps of OTLP deltas, so their rates are wrong at the destination; \
    set protobuf_message: io.prometheus.write.v2.Request";

/// Answers a request about the destinations of a workspace. A change returns the names of all destinations.
pub(crate) async fn answer(
    node: &ApiHandle,
    endpoint: E,
    path: &HashMap<String, String>,
    granted: &Granted,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let body =
        read_body(&head.headers, body, ReadLimits { bytes: TENANT_BYTES_MAX, ..ReadLimits::FORM }).await.map_err(ApiError::bad_data)?;
    let [id, name] = ["workspace", "destination"].map(|part| path.get(part).cloned().unwrap_or_default());
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let workspace = meta.workspaces.get(&id).ok_or_else(|| not_found(format!("there is no workspace {id}")))?;
    if path.contains_key("destination") {
        let missing = || not_found(format!("workspace {id} has no destination {}", quote(&name)));
        // The destinations of `prometheus.yml` belong to the operator.
        if workspace.service.forwarding.destinations.get(&name).ok_or_else(missing)?.origin == Origin::File
            && let Some(denial) =
                granted.decide(node, Endpoint::ReloadConfiguration, Action::ChangeCluster, None).and_then(|one| one.denial)
        {
            return Ok(Refusal::Denied(denial).into_response());
        }
    }
    let (now, mut warnings) = (|| node.cluster().time().now().map_err(unavailable), Vec::new());
    let put =
        |names, configuration, author| Command::Put { origin: Origin::Api, names, configuration, author, from_ms: None, is_paused: false };
    let mut signature = None;
    let command = match endpoint {
        E::GetDestinations => return show(node, workspace).await,
        E::ShowForwardingStatus => return Ok(success(json!(gather(node.forward(), workspace).await), None)),
        E::PutDestinations => {
            let keys = node.storage().keys().document_keys(workspace).await.map_err(unavailable)?;
            let sealed = keys.seal_scraper(DOCUMENT_ID, &body);
            let has_deltas = workspace.service.otlp.delta == Delta::Counter;
            let (destinations, notes) = node.cluster().compute(move || parse(&body, has_deltas)).await.map_err(unavailable)??;
            warnings.extend(notes);
            signature = Some(addresses::admit(node, granted, &id, Servers::of_destinations(node, &destinations)).await?);
            put(destinations.into_iter().map(|destination| destination.name).collect(), Some(sealed), granted.author())
        }
        E::DeleteDestinations => put(Vec::new(), None, None),
        E::SeekDestination => Command::Seek { name, from_ms: seek_time(&Params::new(head.uri.query().unwrap_or(""), None)?, now()?)? },
        E::PauseDestination | E::ResumeDestination => Command::SetPaused { name, is_paused: endpoint == E::PauseDestination },
    };
    warnings.extend(abandoned(node, workspace, &command).await);
    let mut command = ServiceCommand::Forward { command: Box::new(command) };
    if let Some(signature) = signature {
        command = signature.sign(command);
    }
    let is_conditional = endpoint == E::PutDestinations && meta.level >= meta::LEVEL_CONSOLE;
    let expectation = condition::expect(node, granted, etag::precondition(&head.headers), Part::Forwarding(id.clone()));
    let changed = replace(node, &id, expectation.filter(|_| is_conditional), command, now()?).await?;
    Ok(success(json!({"destinations": Vec::from_iter(changed.service.forwarding.destinations.keys())}), warnings))
}

fn not_found(message: String) -> ApiError {
    ApiError::new(ErrorType::NotFound, message)
}

async fn show(node: &ApiHandle, workspace: &WorkspaceRecord) -> Result<Response, ApiError> {
    let missing = || not_found(format!("workspace {} has no destinations that were set through the API", workspace.id));
    let sealed = workspace.service.forwarding.configuration.as_ref().ok_or_else(missing)?;
    let bytes = node.storage().keys().document_keys(workspace).await.map_err(unavailable)?.open_scraper(DOCUMENT_ID, sealed);
    let bytes = bytes.ok_or_else(|| ApiError::new(ErrorType::Internal, "the stored configuration is damaged; set it again"))?;
    Ok(([(CONTENT_TYPE, "application/yaml")], node.cluster().compute(move || without_secrets(&bytes)).await.map_err(unavailable)?)
        .into_response())
}

/// Marks the URLs that have lost their credentials or their query, so that the text cannot be set again as it is.
pub(super) fn without_secrets(bytes: &[u8]) -> String {
    let destinations = parse_tenant(bytes).map(|(destinations, _)| destinations).unwrap_or_default();
    let shortened: Vec<String> =
        destinations.iter().filter_map(|one| Some(one.public_url()).filter(|url| url != one.url.expose())).collect();
    let mark = |line: &str| match shortened.iter().find(|url| line.trim_end_matches(['\n', '"', '\'']).ends_with(url.as_str())) {
        Some(url) => line.replace(url, &format!("{url}?{PLACEHOLDER}")),
        None => line.to_owned(),
    };
    redact(bytes).split_inclusive('\n').map(mark).collect()
}

/// Returns the destinations, and the warnings.
fn parse(body: &Bytes, has_deltas: bool) -> Result<(Vec<Destination>, Vec<String>), ApiError> {
    let (destinations, mut warnings) = parse_tenant(body).map_err(ApiError::bad_data)?;
    if has_deltas && destinations.iter().any(|destination| !destination.is_version_2) {
        warnings.push(DELTAS_WARNING.to_owned());
    }
    let document = yaml::parse(body, yaml::Dialect::Configuration).map_err(ApiError::bad_data)?;
    if let Some(Node { line, .. }) = find_placeholder(&document.root) {
        return Err(ApiError::bad_data(format_args!("line {line}: replace the placeholder {PLACEHOLDER} with the value that it hides")));
    }
    Ok((destinations, warnings))
}

fn find_placeholder(node: &Node) -> Option<&Node> {
    match &node.kind {
        Kind::List(items) => items.iter().find_map(find_placeholder),
        Kind::Mapping(entries) => entries.iter().find_map(|entry| find_placeholder(&entry.value)),
        Kind::Scalar { text, .. } => text.contains(PLACEHOLDER).then_some(node),
        Kind::Null => None,
    }
}

fn seek_time(params: &Params, now_ms: Timestamp) -> Result<Timestamp, ApiError> {
    let time_ms = if params.get("time") == "now" { now_ms } else { params.time("time")? };
    if !(0..=now_ms).contains(&time_ms) {
        let cause = format!("must be from 1970 to the present, which is {}; use RFC 3339, Unix seconds or now", format_time(now_ms));
        return Err(ApiError::invalid_parameter("time", cause));
    }
    Ok(time_ms)
}

/// Returns a warning for each destination whose unsent samples the command gives up.
async fn abandoned(node: &ApiHandle, workspace: &WorkspaceRecord, command: &Command) -> Vec<String> {
    let forwarding = &workspace.service.forwarding;
    let (affected, before_ms, remedy): (Vec<&String>, _, _) = match command {
        Command::Put { names, .. } => {
            (forwarding.names(Origin::Api).filter(|name| !names.contains(name)).collect(), Timestamp::MAX, "seek its replacement")
        }
        Command::Seek { name, from_ms } => (vec![name], *from_ms, "seek back"),
        Command::SetPaused { .. } | Command::AddDormant { .. } => Default::default(),
    };
    let all = if affected.is_empty() { Vec::new() } else { gather(node.forward(), workspace).await.destinations };
    let warnings = all.into_iter().filter(|one| affected.contains(&&one.name)).filter_map(|one| {
        let time = format_time(one.oldest_unsent_ms.filter(|ms| *ms < before_ms)?);
        Some(format!("destination {} had unsent samples; to send them, {remedy} to {time}", quote(&one.name)))
    });
    warnings.collect()
}
