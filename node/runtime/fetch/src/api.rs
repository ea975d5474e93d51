//! The requests of discovery that are not a `GET` over TCP. The caller limits their time.

use super::{Caller, FetchError, Fetcher, Get, body, request, scope};
use axum::body::Body;
use axum::http::{Response, StatusCode};
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;

impl Fetcher {
    /// Posts `content`, and returns the status and the body of the response, whatever the status.
    ///
    /// # Errors
    /// There is no complete response.
    pub async fn post(&self, caller: &Caller, head: Get<'_>, content: Bytes) -> Result<(StatusCode, Bytes), FetchError> {
        let scope = scope::current(&self.0, caller)?;
        self.read_response(Box::pin(request::send(&self.0, &scope, &head, Some(content))), head.body_bytes_max).await
    }

    /// Returns the body of a 200 response from a Unix socket of the operator.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn get_from_socket(&self, socket: &Path, path: &str, body_bytes_max: u64) -> Result<Bytes, FetchError> {
        let send = Box::pin(async { Ok(egress::get_from_socket(socket, path).await?) });
        let (status, bytes) = self.read_response(send, body_bytes_max).await?;
        if status == StatusCode::OK { Ok(bytes) } else { Err(FetchError::Status { status: status.as_u16() }) }
    }

    async fn read_response(
        &self,
        send: impl Future<Output = Result<Response<Body>, FetchError>>,
        body_bytes_max: u64,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        let exchange = Box::pin(async {
            let (head, frames) = send.await?.into_parts();
            Ok((head.status, body::read(&self.0, &head.headers, frames, body_bytes_max, None, &Arc::default()).await?))
        });
        // These servers can take seconds for a large list, so the request gets the longer grace period.
        self.0.slots.run(true, exchange).await
    }
}
