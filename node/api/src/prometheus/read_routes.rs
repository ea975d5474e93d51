//! Answers the routes of remote read, federation, status, targets and the OpenAPI document.

use super::{federate, remote_read, status, targets};
use crate::ApiHandle;
use crate::openapi;
use crate::routes::ReadEndpoint;
use axum::body::Body;
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use query::federation::Federation;

pub(crate) async fn answer(node: &ApiHandle, endpoint: ReadEndpoint, workspaces: &Federation, request: Request<Body>) -> Response {
    match endpoint {
        ReadEndpoint::RemoteRead => remote_read::answer(node, workspaces, request).await,
        ReadEndpoint::Federate => federate::answer(node, workspaces, request.into_parts().0).await,
        ReadEndpoint::Config => status::config(node, workspaces).into_response(),
        ReadEndpoint::Flags => status::flags(node, workspaces).into_response(),
        ReadEndpoint::RuntimeInfo => status::runtime_info(node, workspaces).into_response(),
        ReadEndpoint::WalReplay => status::wal_replay(),
        ReadEndpoint::Targets | ReadEndpoint::TargetMetadata | ReadEndpoint::RelabelSteps | ReadEndpoint::ScrapePools => {
            targets::answer(node, endpoint, workspaces, request.into_parts().0).await
        }
        ReadEndpoint::OpenApi => openapi::answer(node, request.uri().path().ends_with(".yaml")).await.into_response(),
    }
}
