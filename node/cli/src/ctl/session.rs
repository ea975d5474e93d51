//! Requests that are repeated while the server is unavailable, for commands that run unattended.

use super::answer::field;
use super::{Caller, CtlError, read};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{Method, Request, Response, StatusCode};
use base::client::ClientError;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Display;
use std::io::Write;
use std::time::Duration;
use tokio::time::Instant;

/// The pause before a request or a check is repeated.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// A client that repeats each request for up to `retry_for`.
pub(super) struct Session {
    pub(super) caller: Caller,
    pub(super) retry_for: Duration,
}

impl Session {
    /// Returns the first response that does not ask for a retry, or else the last one.
    pub(super) async fn send(&self, method: Method, path: &str, content_type: &str, body: Bytes) -> Result<Response<Bytes>, CtlError> {
        let (url, began, mut progress) = (format!("{}/{path}", self.caller.url), Instant::now(), Progress::default());
        loop {
            let mut request = Request::builder().method(method.clone()).uri(&url).header(CONTENT_TYPE, content_type);
            if let Some(value) = self.caller.credentials.header() {
                request = request.header(AUTHORIZATION, value);
            }
            let response = self.caller.client.send(request.body(body.clone()).map_err(ClientError::from)?).await;
            let cause = match &response {
                Ok(response) if is_retriable(response.status()) => read(response).err().map(|error| error.to_string()),
                Err(error @ (ClientError::NoAnswer(_) | ClientError::ConnectionRefused(_) | ClientError::Timeout(_))) => {
                    Some(error.to_string())
                }
                _ => None,
            };
            match cause {
                Some(cause) if began.elapsed() < self.retry_for => progress.report(format_args!("waiting for {url}: {cause}")),
                _ => return Ok(response?),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Sends `body`, unless it is null, and returns the whole body of a successful response.
    pub(super) async fn json(&self, method: Method, path: &str, body: &Value) -> Result<Value, CtlError> {
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        body_of(&self.send(method, path, "application/json", body).await?)
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, CtlError> {
        self.json(Method::GET, path, &Value::Null).await
    }

    /// Returns the field `name` of all pages of a list in the AMP API. `path` must have a query string.
    pub(super) async fn list<T: DeserializeOwned>(&self, path: &str, name: &str) -> Result<Vec<T>, CtlError> {
        let (mut all, mut next) = (Vec::new(), path.to_owned());
        loop {
            let page = self.get(&next).await?;
            all.extend(field::<Vec<T>>(&page, name)?);
            let Some(token) = page["nextToken"].as_str() else { return Ok(all) };
            next = format!("{path}&nextToken={}", base::client::escape(token));
        }
    }
}

fn is_retriable(status: StatusCode) -> bool {
    status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS
}

/// Returns the JSON body of a successful response, or its error.
pub(super) fn body_of(response: &Response<Bytes>) -> Result<Value, CtlError> {
    read(response)?;
    Ok(serde_json::from_slice(response.body()).unwrap_or_default())
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Parses a duration argument in the Prometheus syntax.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    model::time::parse_duration(text).map(|ms| Duration::from_millis(ms.unsigned_abs())).map_err(|error| error.to_string())
}

/// Prints what a command is waiting for to standard error, without repeating a line.
#[derive(Default)]
pub(super) struct Progress(String);

impl Progress {
    pub(super) fn report(&mut self, line: impl Display) {
        let line = line.to_string();
        if line != self.0 {
            // A closed standard error is no reason to stop waiting.
            let _ = writeln!(std::io::stderr().lock(), "{line}");
            self.0 = line;
        }
    }
}
