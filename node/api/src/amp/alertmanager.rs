//! The Alertmanager definition of a workspace. It is validated when it is written, and returned byte for byte to callers that may see its secrets.

use super::ControlError;
use super::input::{Input, change_if, described};
use super::shapes::{ResourceType, active, time};
use crate::ApiHandle;
use crate::access::addresses::{self, AddressError, Servers, Signature};
use crate::access::{Granted, condition};
use crate::http::respond;
use alerting::alertmanager::definition::{self, Definition, DefinitionError};
use axum::http::StatusCode;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use cluster::contents::{self, Fetched};
use cluster::propagation;
use meta::conditional::{Expectation, Part};
use meta::precondition::{Precondition, Version};
use meta::service::ServiceCommand;
use rules::alertmanager::Loaded;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const KIND: ResourceType = ResourceType::AlertManagerDefinition;
const HIDDEN_REASON: &str = "the definition is invalid; the reason is hidden because it can quote a secret";
const FAULTS_SHOWN_MAX: usize = 10;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    data: String,
    client_token: Option<String>,
}

/// `POST` and `PUT /workspaces/{id}/alertmanager/definition`.
pub(super) async fn set(node: &ApiHandle, input: &Input, granted: &Granted, is_new: bool) -> Result<Response, ControlError> {
    let Body { data, client_token } = input.body()?;
    let bytes = STANDARD.decode(&data).map_err(|error| ControlError::field("data", &error.to_string()))?;
    let admitted = admit(node, granted, input.workspace(), bytes.into()).await?;
    let (definition, signature) = admitted.map_err(|error| ControlError::field("data", &error.to_string()))?;
    let expectation = input.expect(node, granted, Part::Alertmanager(input.workspace().to_owned()));
    write(node, input.workspace(), put_command(data, is_new, signature), client_token, expectation).await?;
    let status = in_effect(&faults(node, input.workspace(), &definition));
    Ok(respond::json_with(StatusCode::ACCEPTED, json!({"status": status}).to_string().into_bytes()))
}

/// `GET /workspaces/{id}/alertmanager/definition`. A definition that an earlier version stored may be invalid.
pub(super) async fn describe(node: &ApiHandle, input: &Input, hides_secrets: bool) -> Result<Response, ControlError> {
    let (stored, version) = stored(node, input.workspace(), hides_secrets).await?;
    let parsed = node.cluster().compute(move || (Loaded::parse(Some(&stored)), stored)).await;
    let (loaded, stored) = parsed.map_err(|error| ControlError::Unavailable(error.to_string()))?;
    let faults = faults(node, input.workspace(), &loaded.definition);
    let error = loaded.error.map(|reason| if hides_secrets { HIDDEN_REASON.to_owned() } else { reason });
    let data = if hides_secrets { STANDARD.encode(redacted(node, stored.data).await?) } else { stored.data };
    let failed = if stored.version == 1 { "CREATION_FAILED" } else { "UPDATE_FAILED" };
    let status = error.map_or_else(|| in_effect(&faults), |reason| json!({"statusCode": failed, "statusReason": reason}));
    let body = json!({"status": status, "data": data, "createdAt": time(stored.created_ms), "modifiedAt": time(stored.modified_ms)});
    Ok(condition::tagged(respond::json(json!({ "alertManagerDefinition": body }).to_string().into_bytes()), version))
}

/// `DELETE /workspaces/{id}/alertmanager/definition`.
pub(super) async fn delete(node: &ApiHandle, input: &Input, granted: &Granted) -> Result<Response, ControlError> {
    let expectation = input.expect(node, granted, Part::Alertmanager(input.workspace().to_owned()));
    remove(node, input.workspace(), input.param("clientToken").map(str::to_owned), expectation).await?;
    Ok(respond::json_with(StatusCode::ACCEPTED, Vec::new()))
}

/// A definition that the caller may store.
#[derive(Debug)]
pub(crate) struct Valid {
    pub(crate) warnings: Vec<String>,
    pub(crate) signature: Signature,
}

/// Returns the warnings of a valid definition, or why it is invalid.
pub(crate) async fn validate(
    node: &ApiHandle,
    granted: &Granted,
    id: &str,
    bytes: Bytes,
) -> Result<Result<Valid, DefinitionError>, ControlError> {
    Ok(admit(node, granted, id, bytes).await?.map(|(definition, signature)| {
        let faults = faults(node, id, &definition);
        Valid { warnings: [definition.warnings, faults].concat(), signature }
    }))
}

async fn admit(
    node: &ApiHandle,
    granted: &Granted,
    id: &str,
    bytes: Bytes,
) -> Result<Result<(Definition, Signature), DefinitionError>, ControlError> {
    let parse = move || Definition::parse_new(&bytes).map(|definition| (Servers::of_definition(&definition), definition));
    let parsed = node.cluster().compute(parse).await.map_err(|error| ControlError::Unavailable(error.to_string()))?;
    let (servers, definition) = match parsed.and_then(|(servers, definition)| Ok((servers, super::proxy_url::check(node, definition)?))) {
        Ok(valid) => valid,
        Err(error) => return Ok(Err(error)),
    };
    match addresses::admit(node, granted, id, servers).await {
        Ok(signature) => Ok(Ok((definition, signature))),
        Err(AddressError::Unavailable { reason }) => Err(ControlError::Unavailable(reason)),
        Err(denied) => Ok(Err(DefinitionError::Denied { reason: denied.to_string() })),
    }
}

/// Returns why integrations of a valid definition cannot deliver anything. No reason quotes a secret.
fn faults(node: &ApiHandle, id: &str, definition: &Definition) -> Vec<String> {
    let denied = node.rules().notifier().warnings(id, &definition.config.receivers);
    definition.faults.iter().map(ToString::to_string).chain(denied).collect()
}

/// Returns the status of a valid definition. It stays active with faults, because its other integrations deliver.
fn in_effect(faults: &[String]) -> Value {
    let mut status = active();
    if !faults.is_empty() {
        let (shown, others) = faults.split_at(faults.len().min(FAULTS_SHOWN_MAX));
        let others = if others.is_empty() { String::new() } else { format!("; and {} more", others.len()) };
        status["statusReason"] = (shown.join("; ") + &others).into();
    }
    status
}

/// Returns the newest definition and the version for its `ETag`. The form without secrets has a version that no change matches, so a
/// conditional change cannot store it in place of the real one.
pub(crate) async fn stored(node: &ApiHandle, id: &str, hides_secrets: bool) -> Result<(Fetched, Option<Version>), ControlError> {
    let (meta, workspace) = described(node, id).await?;
    let version = meta.version_of(&Part::Alertmanager(id.to_owned()));
    let version = version.map(|version| if hides_secrets { Version(!version.0) } else { version });
    let stored = workspace.service.alert_manager.ok_or_else(|| ControlError::NotFound { id: id.to_owned(), kind: KIND })?;
    Ok((contents::fetch(node.cluster(), &stored).await.map_err(|error| ControlError::Unavailable(error.to_string()))?, version))
}

/// Returns a definition, given in base64, as text without its secrets.
pub(crate) async fn redacted(node: &ApiHandle, data: String) -> Result<String, ControlError> {
    let text = node.cluster().compute(move || definition::redact(&STANDARD.decode(data).unwrap_or_default())).await;
    text.map_err(|error| ControlError::Unavailable(error.to_string()))
}

/// Stores a valid definition, given in base64, whether or not there is one.
pub(crate) async fn create_or_replace(
    node: &ApiHandle,
    id: &str,
    data: String,
    signature: Signature,
    expectation: Option<Expectation>,
) -> Result<(), ControlError> {
    let put = |is_new| put_command(data.clone(), is_new, signature);
    if let Some(is_new) = expectation.as_ref().map(|expected| expected.precondition == Precondition::Absent) {
        return write(node, id, put(is_new), None, expectation).await;
    }
    let is_new = node.cluster().meta().workspace(id).is_none_or(|workspace| workspace.record.service.alert_manager.is_none());
    match write(node, id, put(is_new), None, None).await {
        Err(ControlError::Conflict { .. } | ControlError::NotFound { .. }) => write(node, id, put(!is_new), None, None).await,
        result => result,
    }
}

/// Removes the definition. Alerts and silences stay.
pub(crate) async fn remove(
    node: &ApiHandle,
    id: &str,
    token: Option<String>,
    expectation: Option<Expectation>,
) -> Result<(), ControlError> {
    write(node, id, ServiceCommand::DeleteDefinition { namespace: None }, token, expectation).await
}

fn put_command(data: String, is_new: bool, signature: Signature) -> ServiceCommand {
    signature.sign(ServiceCommand::PutDefinition { namespace: None, data, is_new, tags: BTreeMap::new() })
}

/// Waits until the other nodes have the change, so that the next alert is routed by it.
async fn write(
    node: &ApiHandle,
    id: &str,
    command: ServiceCommand,
    token: Option<String>,
    expectation: Option<Expectation>,
) -> Result<(), ControlError> {
    change_if(node, id, command, token, KIND, id, expectation).await?;
    propagation::wait(node.cluster()).await;
    Ok(())
}
