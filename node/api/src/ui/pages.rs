//! Saved pages of queries: `/workspaces/{id}/pages`.

mod content;

use super::document_source::DocumentSource;
use super::success;
use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::http::etag;
use crate::http::extract::{ReadLimits, read_body};
use crate::routes::PageEndpoint;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use content::Page;
use db_client::CallError;
use documents::{Change, Document, Error, Kind, Refusal};
use meta::precondition::Version;
use model::labels::quote;
use model::time::format_time;
use serde_json::{Value, json};
use std::sync::Arc;

const BODY_BYTES_MAX: usize = 64 << 10;

/// Answers a request about the pages of a workspace. `name` is empty for the list.
pub(crate) async fn answer(
    node: &Arc<ApiHandle>,
    endpoint: PageEndpoint,
    workspace: &str,
    name: &str,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let change = |text| Change::new(Kind::Page, name, text, etag::precondition(&head.headers));
    let failed = |error: Error| api_error(name, &error);
    let source = DocumentSource::of(node, workspace, &head);
    match endpoint {
        PageEndpoint::ListPages => {
            let pages = documents::list(&source, workspace, Kind::Page).await.map_err(failed)?;
            Ok(source.mark(success(&pages.iter().map(|(name, document)| summary(name, document)).collect())))
        }
        PageEndpoint::GetPage => {
            let document = documents::get(&source, workspace, Kind::Page, name).await.map_err(failed)?;
            let document = document.ok_or_else(|| ApiError::new(ErrorType::NotFound, format_args!("there is no page {}", quote(name))))?;
            Ok(source.mark(show(&document.text)?))
        }
        PageEndpoint::PutPage => {
            // Browsers remove these segments from a path, so they could not open such a page.
            if matches!(name, "." | "..") {
                return Err(ApiError::bad_data("the name of a page cannot be . or .."));
            }
            let limits = ReadLimits { bytes: BODY_BYTES_MAX, ..ReadLimits::FORM };
            let body = read_body(&head.headers, body, limits).await.map_err(ApiError::bad_data)?;
            let options = node.cluster().config().query.parser_options();
            let parsed = node.cluster().compute(move || Page::parse(&body, options)).await;
            let page = parsed.map_err(|error| ApiError::new(ErrorType::Unavailable, error))?.map_err(ApiError::bad_data)?;
            let text = json!(page).to_string();
            documents::change(node.rules(), workspace, change(Some(text.clone()))).await.map_err(failed)?;
            show(&text)
        }
        PageEndpoint::DeletePage => {
            documents::change(node.rules(), workspace, change(None)).await.map_err(failed)?;
            Ok(StatusCode::NO_CONTENT.into_response())
        }
    }
}

fn summary(name: &str, document: &Document) -> Value {
    json!({"name": name, "modified": format_time(document.modified_ms), "etag": etag::tag(document.version())})
}

fn show(text: &str) -> Result<Response, ApiError> {
    let page = serde_json::from_str(text).map_err(|error| ApiError::new(ErrorType::Internal, error))?;
    Ok(etag::tagged(success(&page), Version::of(text)))
}

fn api_error(name: &str, error: &Error) -> ApiError {
    let error_type = match error {
        Error::Refused(Refusal::Changed) => ErrorType::PreconditionFailed,
        Error::Refused(_) | Error::Call(CallError::TooLarge { .. }) => ErrorType::BadData,
        Error::Call(CallError::NoWorkspace { .. }) => ErrorType::NotFound,
        Error::Call(_) => ErrorType::Unavailable,
    };
    match error {
        Error::Call(_) => ApiError::new(error_type, error),
        _ => ApiError::new(error_type, format_args!("page {}: {error}", quote(name))),
    }
}
