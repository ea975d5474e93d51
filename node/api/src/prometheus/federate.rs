//! `/federate`.

use super::delivery::charged;
use super::gaps::marked;
use super::query_api::matcher_sets;
use super::remote_read::{client, failure, plain_error};
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::params::Params;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use model::Matcher;
use query::federate::{self, Format};
use query::federation::Federation;

pub(super) async fn answer(node: &ApiHandle, workspaces: &Federation, head: Parts) -> Response {
    let read = async { Ok((selectors(node, head.uri.query().unwrap_or("")).await?, super::compat::settings(node, workspaces).await?)) };
    let (selectors, external) = match read.await {
        Ok((selectors, settings)) => (selectors, settings.exported_labels(node.cluster().config())),
        Err(error) => return plain_error(&error),
    };
    let format = Format::negotiate(head.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or(""));
    match federate::run(node.query(), workspaces, selectors, format, external, client(&head)).await {
        Ok((body, memory, warnings)) => {
            let response = ([(CONTENT_TYPE, format.content_type())], body).into_response();
            marked(charged(response, memory, node.cluster().config().query.timeout), &warnings)
        }
        Err(error) => failure(error),
    }
}

async fn selectors(node: &ApiHandle, query: &str) -> Result<Vec<Vec<Matcher>>, ApiError> {
    let params = Params::new(query, None)?;
    matcher_sets(node, &params.all("match[]").collect::<Vec<_>>()).await
}
