//! The instance metadata service of EC2, in version 2. It is contacted only for the source `instance-role`, and by the default chain.

use super::CredentialsError;
use super::fetch::{Fetched, checked, exchange};
use crate::client::{HttpClient, ServiceRoute};
use axum::http::Request;
use axum::http::header::CONTENT_LENGTH;
use bytes::Bytes;
use tokio::sync::OnceCell;

const ISSUER: &str = "the EC2 instance metadata service";
const ROLES_PATH: &str = "iam/security-credentials/";
/// A session serves at most two requests.
const SESSION_SECONDS: u32 = 60;

pub(super) struct Session<'a> {
    endpoint: &'a str,
    client: &'a OnceCell<HttpClient>,
    token: String,
}

impl<'a> Session<'a> {
    pub(super) async fn open(endpoint: &'a str, client: &'a OnceCell<HttpClient>) -> Result<Self, CredentialsError> {
        let request = Request::put(format!("{endpoint}/latest/api/token"))
            .header("x-aws-ec2-metadata-token-ttl-seconds", SESSION_SECONDS)
            .header(CONTENT_LENGTH, 0);
        let body = exchange(ISSUER, client, ServiceRoute::direct(None), request.body(Bytes::new()), None).await?;
        Ok(Self { endpoint, client, token: word(&body, |byte| byte.is_ascii_graphic())? })
    }

    pub(super) async fn credentials(&self) -> Fetched {
        let role = word(&self.get(ROLES_PATH).await?, |byte| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte))?;
        checked(ISSUER, serde_json::from_slice(&self.get(&format!("{ROLES_PATH}{role}")).await?).ok())
    }

    /// The result becomes part of a host name, so its characters are checked.
    pub(super) async fn region(&self) -> Result<String, CredentialsError> {
        word(&self.get("placement/region").await?, |byte| byte.is_ascii_alphanumeric() || byte == b'-')
    }

    async fn get(&self, path: &str) -> Result<Bytes, CredentialsError> {
        let request = Request::get(format!("{}/latest/meta-data/{path}", self.endpoint)).header("x-aws-ec2-metadata-token", &self.token);
        exchange(ISSUER, self.client, ServiceRoute::direct(None), request.body(Bytes::new()), Some(&self.token)).await
    }
}

/// Returns a body that consists of one word of allowed bytes.
fn word(body: &[u8], is_allowed: fn(u8) -> bool) -> Result<String, CredentialsError> {
    let text = str::from_utf8(body).ok().map(str::trim).filter(|text| !text.is_empty() && text.bytes().all(is_allowed));
    text.map(str::to_owned).ok_or(CredentialsError::Malformed { issuer: ISSUER })
}
