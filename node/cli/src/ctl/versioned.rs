//! Reads a resource with its entity tag, and replaces it only if nobody has changed it since.

use super::{Caller, CtlError, read_confirmed};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, ETAG, IF_MATCH};
use axum::http::{HeaderValue, Method, Request, StatusCode};
use base::client::ClientError;
use bytes::Bytes;
use serde_json::Value;

/// How often a change is computed again after a concurrent one.
const ATTEMPTS_MAX: usize = 10;

/// The entity tag of a resource. A server that cannot check tags sends none.
pub(super) type Tag = Option<HeaderValue>;

impl Caller {
    /// Returns the data at `path` and its tag.
    pub(super) async fn get_tagged(&self, path: &str) -> Result<(Value, Tag), CtlError> {
        let response = self.client.ask(Method::GET, &format!("{}/{path}", self.url), &[], &self.credentials).await?;
        Ok((read_confirmed(&response)?, response.headers().get(ETAG).cloned()))
    }

    /// Replaces what is at `path`, if it still has `tag`.
    pub(super) async fn put_tagged(&self, path: &str, body: &Value, tag: &Tag) -> Result<Value, CtlError> {
        let request = Request::put(format!("{}/{path}", self.url)).header(CONTENT_TYPE, "application/json");
        let mut request = request.body(Bytes::from(body.to_string())).map_err(ClientError::from)?;
        request.headers_mut().extend(self.credentials.header().map(|value| (AUTHORIZATION, value)));
        self.send_tagged(request, tag).await
    }

    /// Sends a request that takes effect only if its resource still has `tag`.
    pub(super) async fn send_tagged(&self, mut request: Request<Bytes>, tag: &Tag) -> Result<Value, CtlError> {
        request.headers_mut().extend(tag.clone().map(|tag| (IF_MATCH, tag)));
        let response = self.client.send(request).await?;
        if response.status() == StatusCode::PRECONDITION_FAILED { Err(CtlError::Changed) } else { read_confirmed(&response) }
    }
}

/// Repeats `change`, which reads and then writes, while a concurrent change comes in between.
pub(super) async fn retry<T>(mut change: impl AsyncFnMut() -> Result<T, CtlError>) -> Result<T, CtlError> {
    for _ in 1..ATTEMPTS_MAX {
        match change().await {
            Err(CtlError::Changed) => {}
            result => return result,
        }
    }
    change().await
}
