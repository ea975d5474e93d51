//! The readers of metrics that users declare: Grafana dashboards and the keep list.

mod dashboards;

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use crate::http::{etag, respond, user_json};
use crate::prometheus::ruler::{success, unavailable};
use crate::routes::ReadersEndpoint;
use crate::ui::document_source::DocumentSource;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use bytes::Bytes;
use cluster::meta_client::newest;
use cost::usage::keep::{self, KeepList};
use dashboards::Dashboards;
use db_client::CallError;
use documents::{Change, Error, Kind, Refusal};
use meta::precondition::{Precondition, Version};

const KEEP_LIST: &str = "the keep list";

/// Answers a request about workspace `id`. `name` is the dashboard that the path names.
pub(crate) async fn answer(
    node: &ApiHandle,
    endpoint: ReadersEndpoint,
    id: &str,
    name: &str,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let body = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(ApiError::bad_data)?;
    let source = DocumentSource::of(node, id, &head);
    if !source.is_stale() && !newest(node.cluster()).await.map_err(unavailable)?.workspaces.contains_key(id) {
        return Err(ApiError::new(ErrorType::NotFound, format_args!("there is no workspace {id}")));
    }
    let precondition = etag::precondition(&head.headers);
    let dashboards = Dashboards { node, workspace: id, source: &source };
    let response = match endpoint {
        ReadersEndpoint::ListDashboards => dashboards.list().await,
        ReadersEndpoint::ListCostDashboards => dashboards.list_for_cost().await,
        ReadersEndpoint::GetDashboard => dashboards.get(name).await,
        ReadersEndpoint::PutDashboard => dashboards.put(name, body, precondition).await,
        ReadersEndpoint::PutCostDashboard => dashboards.put_for_cost(name, body, precondition).await,
        ReadersEndpoint::DeleteDashboard => dashboards.delete(name, precondition).await,
        ReadersEndpoint::GetKeepList => Ok(show(&keep_list(node, id).await?.0)),
        ReadersEndpoint::PutKeepList => put_keep_list(node, id, body, precondition).await,
    };
    Ok(source.mark(response?))
}

/// Returns the list, and the precondition under which it is still the current one.
async fn keep_list(node: &ApiHandle, id: &str) -> Result<(KeepList, Precondition), ApiError> {
    let stored = documents::get(node.rules(), id, Kind::Cost, keep::DOCUMENT).await.map_err(|error| failed(KEEP_LIST, error))?;
    let unchanged = stored.as_ref().map_or(Precondition::Absent, |document| Precondition::OneOf(vec![document.version()]));
    Ok((KeepList::of(stored.as_ref()).map_err(internal)?, unchanged))
}

async fn put_keep_list(node: &ApiHandle, id: &str, body: Bytes, mut precondition: Precondition) -> Result<Response, ApiError> {
    let parse = move || {
        let list: KeepList = user_json::parse(&body).map_err(ApiError::bad_data)?;
        list.validate().map(|()| list).map_err(ApiError::bad_data)
    };
    let list = node.cluster().compute(parse).await.map_err(unavailable)??;
    if !precondition.is_none() {
        // The default list has a version, but no document.
        let (current, unchanged) = keep_list(node, id).await?;
        if current != list && !precondition.holds(Some(Version::of(current.text()))) {
            return Err(failed(KEEP_LIST, Refusal::Changed.into()));
        }
        precondition = unchanged;
    }
    let change = Change::new(Kind::Cost, keep::DOCUMENT, Some(list.text()), precondition);
    documents::change(node.rules(), id, change).await.map_err(|error| failed(KEEP_LIST, error))?;
    Ok(show(&list))
}

fn show(list: &KeepList) -> Response {
    etag::tagged(respond::json(success(list)), Version::of(list.text()))
}

fn failed(what: &str, error: Error) -> ApiError {
    let error_type = match &error {
        Error::Refused(Refusal::Changed) => ErrorType::PreconditionFailed,
        Error::Refused(_) => ErrorType::BadData,
        Error::Call(CallError::NoWorkspace { .. }) => ErrorType::NotFound,
        Error::Call(_) => ErrorType::Unavailable,
    };
    ApiError::new(error_type, format_args!("{what}: {error}"))
}

fn internal(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorType::Internal, error)
}
