//! Imports over HTTP: frames of Prometheus chunks, and the JSON lines of VictoriaMetrics.

use crate::ApiHandle;
use crate::http::error::{ApiError, BodyError, ErrorType};
use crate::http::extract::{BodyCharge, ReadLimits, announced_bytes, read_frames};
use crate::http::mistake::{Head, Reader, hint};
use crate::http::params::Params;
use crate::http::respond;
use crate::routes::ImportEndpoint;
use axum::body::{Body, BodyDataStream};
use axum::http::header::CONTENT_ENCODING;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use base::scope::Scope;
use cluster::view::Workspace;
use ingest::import::{
    BODY_BYTES_MAX, ImportError, Importer, LineOptions, STALL_MAX, STREAM_BUFFER_BYTES, STREAM_STALL_MAX, Source, Summary,
};
use model::labels::quote;
use model::limits::LABELS_PER_SERIES_MAX;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The parameter that declares all series of a request to come from an HA replica.
const HA_REPLICA: &str = "ha_replica_name";

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Import(#[from] ImportError),
    #[error("unsupported Content-Encoding {}", quote(.0))]
    Encoding(String),
}

impl From<ImportError> for ApiError {
    fn from(error: ImportError) -> Self {
        let error_type = match &error {
            ImportError::NoWorkspace => ErrorType::NotFound,
            error if error.is_retriable() => ErrorType::Unavailable,
            _ => ErrorType::BadData,
        };
        Self::new(error_type, error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Api(error) => return error.into_response(),
            Self::Body(error) => error.status(),
            Self::Encoding(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::Import(ImportError::Forbidden { .. }) => StatusCode::FORBIDDEN,
            Self::Import(ImportError::Idle { .. }) => StatusCode::REQUEST_TIMEOUT,
            Self::Import(error) => return ApiError::from(error).into_response(),
        };
        let mut response = (status, ApiError::bad_data(self)).into_response();
        if status == StatusCode::FORBIDDEN {
            response.headers_mut().insert("x-amzn-errortype", HeaderValue::from_static("AccessDeniedException"));
        }
        response
    }
}

/// Answers an import request of a caller who may write the series in `scope`.
pub async fn handle(node: &ApiHandle, endpoint: ImportEndpoint, workspace: &Workspace, scope: &Scope, request: Request<Body>) -> Response {
    let (head, body) = request.into_parts();
    let (start, body) = Head::watch(body);
    let mut body = body.into_data_stream();
    let result = match endpoint {
        ImportEndpoint::Chunks => Box::pin(chunks(node, workspace, scope, &head, &mut body)).await,
        ImportEndpoint::Lines => Box::pin(lines(node, workspace, scope, &head, &mut body)).await,
        ImportEndpoint::Status => status(node, workspace),
    };
    result.unwrap_or_else(|failure| {
        if matches!(failure, Failure::Import(ImportError::NoRoom)) {
            node.ingest().memory_refusals().note(&workspace.record.id);
        }
        let reader = if endpoint == ImportEndpoint::Chunks { Reader::Frames } else { Reader::Lines };
        match (hint(reader, start.bytes()), failure) {
            (Some(hint), Failure::Import(error)) if error.is_malformed() => {
                ApiError::bad_data(format_args!("{error}; {hint}")).into_response()
            }
            (_, failure) => failure.into_response(),
        }
    })
}

async fn chunks(
    node: &ApiHandle,
    workspace: &Workspace,
    scope: &Scope,
    head: &Parts,
    body: &mut BodyDataStream,
) -> Result<Response, Failure> {
    if let Some(encoding) = content_encoding(head) {
        return Err(Failure::Encoding(encoding));
    }
    let announced = announced_bytes(&head.headers).unwrap_or(BODY_BYTES_MAX);
    if announced > BODY_BYTES_MAX {
        return Err(BodyError::TooLarge { limit: BODY_BYTES_MAX }.into());
    }
    let params = Params::new(head.uri.query().unwrap_or(""), None)?;
    let importer = Importer::begin(node.ingest(), workspace, scope, announced, STALL_MAX).await?.with_ha_replica(params.get(HA_REPLICA));
    let charge = BodyCharge { claim: importer.claim(), free_bytes: BODY_BYTES_MAX };
    let frames = match read_frames(&head.headers, body, ReadLimits::IMPORT, Some(charge)).await {
        Err(BodyError::NoRoom) => return Err(ImportError::NoRoom.into()),
        result => result?,
    };
    Ok(success(&json!(importer.run(Source::Frames(frames)).await?)))
}

/// Answers 204, as `vmctl` requires, unless samples within retention may be missing. The counts are in headers.
async fn lines(
    node: &ApiHandle,
    workspace: &Workspace,
    scope: &Scope,
    head: &Parts,
    body: &mut BodyDataStream,
) -> Result<Response, Failure> {
    let is_gzip = match content_encoding(head) {
        Some(encoding) if encoding != "gzip" => return Err(Failure::Encoding(encoding)),
        encoding => encoding.is_some(),
    };
    let params = Params::new(head.uri.query().unwrap_or(""), None)?;
    let extra_labels = extra_labels(&params)?;
    let importer = Importer::begin(node.ingest(), workspace, scope, STREAM_BUFFER_BYTES, STREAM_STALL_MAX)
        .await?
        .with_ha_replica(params.get(HA_REPLICA));
    let summary = importer.run_lines(body, LineOptions { is_gzip, extra_labels }).await?;
    let mut response = match summary.refused_within_retention() {
        Some((samples, example)) => {
            ApiError::bad_data(format_args!("{samples} samples refused, the others are stored: {example}")).into_response()
        }
        None => StatusCode::NO_CONTENT.into_response(),
    };
    let Summary { stored, present, conflicting, deduplicated, dropped, refused, .. } = summary;
    for (name, samples) in [
        ("x-flotilla-samples-stored", stored),
        ("x-flotilla-samples-present", present),
        ("x-flotilla-samples-conflicting", conflicting),
        ("x-flotilla-samples-deduplicated", deduplicated),
        ("x-flotilla-samples-dropped", dropped),
        ("x-flotilla-samples-refused", refused.values().sum()),
    ] {
        response.headers_mut().insert(name, HeaderValue::from(samples));
    }
    Ok(response)
}

fn status(node: &ApiHandle, workspace: &Workspace) -> Result<Response, Failure> {
    let now_ms = node.cluster().time().now().map_err(|error| ApiError::new(ErrorType::Unavailable, error))?;
    let retention_ms = workspace.record.limits.retention_ms;
    let first_ms = workspace.record.generations.first().map_or(0, |first| first.from_ms.max(0));
    let rules = workspace.record.service.retention_rules.iter().filter(|record| !record.rule.is_pending(now_ms));
    Ok(success(&json!({
        "nowMs": now_ms,
        "retentionMs": retention_ms,
        "oldestMs": now_ms.saturating_sub(retention_ms).max(first_ms),
        "lateMs": workspace.record.limits.late_window_ms.max(workspace.record.limits.out_of_order_window_ms),
        "lacksHistory": node.replacement().report().import_warning.is_some(),
        "haDeduplication": workspace.record.service.ingest.ha_deduplication,
        "mergesReplicas": true,
        "bodyBytesMax": BODY_BYTES_MAX,
        "forwards": workspace.record.service.forwarding.started().next().is_some(),
        "retentionRules": rules.map(|record| json!({"selector": record.rule.selector, "days": record.rule.days})).collect::<Vec<_>>(),
    })))
}

/// The content encoding in lower case, unless it is absent or `identity`.
fn content_encoding(head: &Parts) -> Option<String> {
    let encoding = String::from_utf8_lossy(head.headers.get(CONTENT_ENCODING)?.as_bytes()).trim().to_ascii_lowercase();
    (!encoding.is_empty() && encoding != "identity").then_some(encoding)
}

/// Reads the `extra_label=name=value` parameters. The last value of a name counts.
fn extra_labels(params: &Params) -> Result<Vec<(String, String)>, ApiError> {
    let mut labels = BTreeMap::new();
    for given in params.all("extra_label") {
        let invalid = || ApiError::invalid_parameter("extra_label", format_args!("expected name=value, got {}", quote(given)));
        let (name, value) = given.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or_else(invalid)?;
        labels.insert(name.to_owned(), value.to_owned());
    }
    if labels.len() > LABELS_PER_SERIES_MAX {
        return Err(ApiError::invalid_parameter("extra_label", format_args!("more than {LABELS_PER_SERIES_MAX} labels")));
    }
    Ok(labels.into_iter().collect())
}

fn success(data: &Value) -> Response {
    respond::json(json!({"status": "success", "data": data}).to_string().into_bytes())
}
