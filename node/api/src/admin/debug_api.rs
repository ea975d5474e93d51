//! The routes under `/debug`. With the parameter `node`, this node fetches the answer from another one.

use super::cluster_api::{show, store_of};
use super::profiles::{CPU_SECONDS, ProfileError, ProfileKind};
use crate::ApiHandle;
use crate::http::error::{ApiError, plain};
use crate::http::params::Params;
use crate::routes::DebugEndpoint;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cluster::peers::{header, request};
use model::StoreId;
use proto::node::{DiagnoseReply, DiagnoseRequest};
use serde_json::json;
use std::time::Duration;

const SECONDS_DEFAULT: u64 = 30;
/// The time that another node gets in addition to that of the profile.
const PEER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
enum DebugError {
    #[error("{}", .0.message)]
    Request(#[from] ApiError),
    #[error(transparent)]
    Profile(#[from] ProfileError),
    #[error("node {node} runs an older version, which lacks this route")]
    OlderNode { node: StoreId },
    #[error("node {node} is unreachable: {cause}")]
    Unreachable { node: StoreId, cause: String },
    #[error("{message}")]
    Remote { status: StatusCode, message: String },
}

impl DebugError {
    fn status(&self) -> StatusCode {
        match self {
            Self::Request(error) => error.error_type.status(),
            Self::Profile(ProfileError::Busy) => StatusCode::CONFLICT,
            Self::Profile(ProfileError::NotBuiltIn | ProfileError::HeapSamplingOff) | Self::OlderNode { .. } => StatusCode::NOT_IMPLEMENTED,
            Self::Profile(ProfileError::Io(_) | ProfileError::HeapDump { .. }) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unreachable { .. } | Self::Profile(ProfileError::NotRunning) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Remote { status, .. } => *status,
        }
    }
}

pub(crate) async fn answer(node: &ApiHandle, endpoint: DebugEndpoint, query: String) -> Response {
    let content_type = match endpoint {
        DebugEndpoint::CpuProfile | DebugEndpoint::HeapProfile => "application/octet-stream",
        DebugEndpoint::NodeStatus => "application/json",
        DebugEndpoint::NodeSettings | DebugEndpoint::NodeMetrics => "text/plain; charset=utf-8",
    };
    match fetch(node, endpoint, query).await {
        Ok(body) => ([(CONTENT_TYPE, content_type)], body).into_response(),
        // With this header, pprof prints the text of an error.
        Err(error) => ([("x-go-pprof", "1")], plain(error.status(), &error.to_string())).into_response(),
    }
}

/// Answers another node, which has authorized the request.
pub async fn serve(node: &ApiHandle, request: &DiagnoseRequest) -> DiagnoseReply {
    let answer = async {
        let endpoint = DebugEndpoint::at(&request.path).ok_or(DebugError::OlderNode { node: node.cluster().store_id() })?;
        let duration = duration_of(endpoint, &Params::new(&request.query, None)?)?;
        of_this_node(node, endpoint, duration).await
    };
    match answer.await {
        Ok(body) => DiagnoseReply { status: StatusCode::OK.as_u16().into(), body },
        Err(error) => DiagnoseReply { status: error.status().as_u16().into(), body: error.to_string().into() },
    }
}

/// Returns how long the request samples.
fn duration_of(endpoint: DebugEndpoint, params: &Params) -> Result<Duration, ApiError> {
    match (endpoint, params.get("seconds")) {
        (DebugEndpoint::CpuProfile, "") => Ok(Duration::from_secs(SECONDS_DEFAULT)),
        (DebugEndpoint::CpuProfile, text) => {
            let invalid = || ApiError::invalid_parameter("seconds", format_args!("must be a whole number from 1 to {}", CPU_SECONDS.end()));
            text.parse().ok().filter(|seconds| CPU_SECONDS.contains(seconds)).map(Duration::from_secs).ok_or_else(invalid)
        }
        (_, "") => Ok(Duration::ZERO),
        _ => Err(ApiError::invalid_parameter("seconds", "applies only to CPU profiles")),
    }
}

async fn fetch(node: &ApiHandle, endpoint: DebugEndpoint, query: String) -> Result<Bytes, DebugError> {
    let cluster = node.cluster();
    let params = Params::new(&query, None)?;
    let duration = duration_of(endpoint, &params)?;
    let store = match params.get("node") {
        "" => cluster.store_id(),
        named => StoreId(store_of(node, &cluster.meta().get(), named)?),
    };
    if store == cluster.store_id() {
        return of_this_node(node, endpoint, duration).await;
    }
    let unreachable = |cause: &str| DebugError::Unreachable { node: store, cause: cause.to_owned() };
    let address = cluster.others().remove(&store).ok_or_else(|| unreachable("it has no address"))?;
    let mut client = cluster.peers().client(&address).map_err(|error| unreachable(&error.to_string()))?;
    let timeout = duration + PEER_TIMEOUT;
    let header = Some(header(&cluster.cluster_id(), cluster.store_id().0, timeout));
    let call = client.diagnose(request(DiagnoseRequest { header, path: endpoint.path().to_owned(), query, store_id: store.0 }, timeout));
    // Unlike other calls, this one also waits for an impaired node, whose profile matters most.
    let reply = match tokio::time::timeout(timeout, call).await.map_err(|_| unreachable("timed out"))? {
        Ok(reply) => reply.into_inner(),
        Err(status) => return Err(unreachable(status.message())),
    };
    match u16::try_from(reply.status).ok().and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or(StatusCode::BAD_GATEWAY) {
        StatusCode::OK => Ok(reply.body),
        status => Err(DebugError::Remote { status, message: String::from_utf8_lossy(&reply.body).into_owned() }),
    }
}

async fn profile(node: &ApiHandle, kind: ProfileKind) -> Result<Bytes, DebugError> {
    let cluster = node.cluster();
    Ok(node.profiles().take_until(kind, cluster.clock().now_ms(), || cluster.is_stopping()).await?.into())
}

async fn of_this_node(node: &ApiHandle, endpoint: DebugEndpoint, duration: Duration) -> Result<Bytes, DebugError> {
    let cluster = node.cluster();
    let now_ms = cluster.clock().now_ms();
    Ok(match endpoint {
        DebugEndpoint::CpuProfile => profile(node, ProfileKind::Cpu(duration)).await?,
        DebugEndpoint::HeapProfile => profile(node, ProfileKind::Heap).await?,
        DebugEndpoint::NodeSettings => cluster.config().redacted.as_str().to_owned().into(),
        DebugEndpoint::NodeMetrics => cluster.metrics_text(::cluster::exposition::Detail::Workspaces).unwrap_or_default().into(),
        DebugEndpoint::NodeStatus => {
            let status = json!({
                "name": cluster.config().node.name,
                "version": env!("CARGO_PKG_VERSION"),
                "revision": node.build().revision,
                "architecture": std::env::consts::ARCH,
                "cores": base::compute::cores(),
                "startTimeMs": node.start_time_ms(),
                "timeMs": now_ms,
                "cluster": show::status(node, &cluster.meta().get(), &|_| false),
            });
            format!("{status:#}\n").into()
        }
    })
}
