//! HTTP clients and servers, and the sending of requests.

use super::eventually_async;
use bytes::Bytes;
use prost::Message;
use reqwest::header::HeaderMap;
use reqwest::{Client, ClientBuilder, RequestBuilder, StatusCode};
use serde_json::Value;

/// Returns a builder for a client that trusts no certificate. reqwest has no TLS provider of its own, so `Client::new` would panic.
pub(crate) fn builder() -> ClientBuilder {
    let _ = (*base::tls::provider()).clone().install_default();
    Client::builder().tls_certs_only([]).no_proxy()
}

pub(crate) fn client() -> Client {
    builder().build().unwrap()
}

/// Serves `router` until the test ends, and returns its URL.
pub(crate) async fn serve(router: axum::Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    url
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    path: String,
}

impl Reply {
    async fn to(request: RequestBuilder) -> reqwest::Result<Self> {
        let response = request.send().await?;
        let (status, headers, path) = (response.status(), response.headers().clone(), response.url().path().to_owned());
        Ok(Self { status, headers, path, body: response.bytes().await? })
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the body, as a string if it is not JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| Value::String(self.text()))
    }

    /// Returns the field `data` of the body.
    pub(crate) fn data(&self) -> Value {
        self.json()["data"].clone()
    }

    /// Returns the value of a header, which is empty if the header is missing.
    pub(crate) fn header(&self, name: &str) -> String {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap()).to_owned()
    }

    pub(crate) fn etag(&self) -> String {
        self.header("etag")
    }

    pub(crate) fn with_text(&self) -> (StatusCode, String) {
        (self.status, self.text())
    }

    pub(crate) fn with_json(&self) -> (StatusCode, Value) {
        (self.status, self.json())
    }

    /// Fails the test unless the response has this status.
    #[track_caller]
    pub(crate) fn expect(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{}: {}", self.path, self.text());
        self
    }

    /// Fails the test unless the status is 2xx.
    #[track_caller]
    pub(crate) fn success(self) -> Self {
        assert!(self.status.is_success(), "{}: {} {}", self.path, self.status, self.text());
        self
    }
}

/// Sends a request as real clients do: again while the server is unreachable or answers 503.
pub(crate) async fn send(request: RequestBuilder) -> Reply {
    let attempt =
        || async { Reply::to(request.try_clone().unwrap()).await.ok().filter(|reply| reply.status != StatusCode::SERVICE_UNAVAILABLE) };
    Box::pin(eventually_async(&format!("a final response to {request:?}"), attempt)).await
}

/// Sends a request once. Fails the test if there is no response.
pub(crate) async fn send_once(request: RequestBuilder) -> Reply {
    Reply::to(request).await.unwrap()
}

/// Returns a snappy block.
pub(crate) fn compress(bytes: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(bytes).unwrap()
}

/// Adds the headers and the body of remote write 1.0 to a request.
pub(crate) fn remote_write(request: RequestBuilder, message: &impl Message) -> RequestBuilder {
    request.header("content-encoding", "snappy").header("content-type", "application/x-protobuf").body(compress(&message.encode_to_vec()))
}
