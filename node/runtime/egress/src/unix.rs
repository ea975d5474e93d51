//! HTTP over a Unix socket that the operator names. The egress policy does not apply, so no tenant may choose the path.

use crate::ConnectError;
use crate::dial::{client_builder, dial};
use axum::body::Body;
use axum::http::{Response, Uri};
use bytes::Bytes;
use futures::TryFutureExt;
use http_body_util::Empty;
use std::path::Path;
use tokio::net::UnixStream;

/// Sends a `GET` for a path and query on a new connection. The caller limits the time and the size of the response.
///
/// # Errors
/// The socket cannot be opened, or the connection ended before the head of the response.
pub async fn get_from_socket(socket: &Path, path: &str) -> Result<Response<Body>, ConnectError> {
    let uri = Uri::try_from(format!("http://localhost{path}")).map_err(|_| ConnectError::Invalid { setting: "the URL" })?;
    let socket = socket.to_owned();
    let dial = dial(move |_| UnixStream::connect(socket.clone()).map_err(|error| ConnectError::Connect(error.kind())));
    let client = client_builder().pool_max_idle_per_host(0).build::<_, Empty<Bytes>>(dial);
    let response = client.get(uri).await.map_err(|error| ConnectError::from_chain(&error))?;
    Ok(response.map(Body::new))
}
