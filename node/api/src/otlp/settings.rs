//! Reads and replaces the OTLP settings of a workspace.

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use crate::http::{respond, user_json};
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, Request};
use axum::response::Response;
use cluster::meta_client::{newest, propose};
use cluster::propagation;
use meta::otlp::{Delta, OtlpSettings};
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaResponse};
use scraper::file::{Section, override_warning, reverts_settings};
use scraper::owned_rules::Notes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::fmt::Display;
use yaml::{Dialect, Kind, Node};

/// The key under which `prometheus.yml` has the settings.
const SECTION: &str = "otlp";
const BODY_BYTES_MAX: usize = 64 << 10;

/// Returns the settings of workspace `id`, after replacing them if the method is PUT.
///
/// # Errors
/// 400 for invalid settings, 404 for an unknown workspace, 503 if the meta group is unavailable.
pub async fn settings(node: &ApiHandle, id: &str, request: Request<Body>) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let missing = || ApiError::new(ErrorType::NotFound, format!("there is no workspace {id}"));
    if head.method != Method::PUT {
        let meta = newest(node.cluster()).await.map_err(unavailable)?;
        return Ok(success(&meta.workspaces.get(id).ok_or_else(missing)?.service.otlp, &Notes::default()));
    }
    let body =
        read_body(&head.headers, body, ReadLimits { bytes: BODY_BYTES_MAX, ..ReadLimits::FORM }).await.map_err(ApiError::bad_data)?;
    let is_json = head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/json"));
    let (settings, warning) = node.cluster().compute(move || parse(&body, is_json)).await.map_err(unavailable)??;
    let (command, now_ms) = (ServiceCommand::PutOtlp { settings }, node.cluster().time().now().map_err(unavailable)?);
    let is_reverted = reverts_settings(node.scraper(), id, &command);
    match propose(node.cluster(), MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms }).await.map_err(unavailable)? {
        MetaResponse::Workspace { workspace } => {
            propagation::wait(node.cluster()).await;
            let wrong_rates =
                workspace.service.otlp.warning(node.cluster().config().query.features.use_start_timestamps).map(str::to_owned);
            let warnings: Vec<String> = override_warning(&workspace, &[Section::Otlp]).or(warning).into_iter().chain(wrong_rates).collect();
            Ok(success(&workspace.service.otlp, &Notes { warnings, is_reverted }))
        }
        MetaResponse::NotFound { .. } => Err(missing()),
        MetaResponse::Full { reason, .. } => Err(ApiError::bad_data(reason)),
        other => Err(unavailable(format!("unexpected response: {other}"))),
    }
}

fn success(settings: &OtlpSettings, Notes { warnings, is_reverted }: &Notes) -> Response {
    let mut body = json!({"status": "success", "data": settings});
    if settings.delta == Delta::Auto {
        body["data"]["delta"] = json!("auto");
    }
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    if *is_reverted {
        body["reverted"] = json!(true);
    }
    respond::json(body.to_string().into_bytes())
}

fn unavailable(reason: impl Display) -> ApiError {
    ApiError::new(ErrorType::Unavailable, reason)
}

/// Reads a mapping of settings, alone or under the key `otlp`. A setting with an empty value has its default. Returns a warning if a
/// part of the body was ignored.
fn parse(body: &[u8], is_json: bool) -> Result<(OtlpSettings, Option<String>), ApiError> {
    let (settings, warning) = if is_json {
        let mut root: Map<String, Value> = user_json::parse(body).map_err(ApiError::bad_data)?;
        if let (1, Some(Value::Object(section))) = (root.len(), root.get(SECTION)) {
            root = section.clone();
        }
        root.retain(|_, value| !value.is_null());
        (OtlpSettings::deserialize(root).map_err(ApiError::bad_data)?, None)
    } else {
        let document = yaml::parse(body, Dialect::Configuration).map_err(ApiError::bad_data)?;
        (from_yaml(&document.root, true)?, document.warning())
    };
    Ok((settings.validated().map_err(ApiError::bad_data)?, warning))
}

fn from_yaml(node: &Node, is_root: bool) -> Result<OtlpSettings, ApiError> {
    let Kind::Mapping(entries) = &node.kind else {
        return Err(ApiError::bad_data("expected a mapping of OTLP settings; {} restores the defaults"));
    };
    match &entries[..] {
        [section] if is_root && &*section.key == SECTION => from_yaml(&section.value, false),
        _ => {
            let kind = Kind::Mapping(entries.iter().filter(|entry| !entry.value.is_null()).cloned().collect());
            OtlpSettings::deserialize(&Node { line: node.line, kind }).map_err(ApiError::bad_data)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_alone_or_as_the_section_of_prometheus() {
        let expected = OtlpSettings { promote_resource_attributes: ["a.b".to_owned()].into(), ..OtlpSettings::default() };
        for (body, is_json) in [
            ("promote_resource_attributes: [' a.b']\ndelta:", false),
            ("otlp:\n  promote_resource_attributes:\n  - a.b", false),
            (r#"{"otlp": {"promote_resource_attributes": ["a.b"], "delta": null}}"#, true),
            (&json!(expected).to_string(), false),
        ] {
            assert_eq!(parse(body.as_bytes(), is_json), Ok((expected.clone(), None)), "{body}");
        }
    }

    #[test]
    fn only_stored_deltas_get_a_warning() {
        for (delta, is_warned) in [("reject", false), ("store", true), ("counter", false)] {
            let (settings, _) = parse(format!("delta: {delta}").as_bytes(), false).unwrap();
            assert_eq!((settings.warning(false).is_some(), settings.warning(true)), (is_warned, None));
            assert_eq!(json!(settings)["delta"], delta);
        }
    }

    #[test]
    fn invalid_settings_are_named() {
        for (body, cause) in [
            ("", "expected a mapping"),
            ("delta: convert", "`store`, `counter`"),
            ("promote_resource_attribute: [a]", "promote_resource_attribute"),
            ("ignore_resource_attributes: [a]", "requires promote_all_resource_attributes"),
            ("{promote_all_resource_attributes: true, promote_resource_attributes: [a]}", "cannot both be set"),
            ("promote_resource_attributes: [' ']", "is empty"),
            (&format!("promote_resource_attributes: [{}]", "a".repeat(20_000)), "more than the limit"),
        ] {
            let message = parse(body.as_bytes(), false).unwrap_err().message;
            assert!(message.contains(cause), "{cause}: {message}");
        }
    }
}
