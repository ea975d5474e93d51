//! Gets credentials from their source. Files are read each time, because their contents are rotated.

use super::{Credentials, CredentialsError, FORM_TYPE, error_text, instance, is_header_text, profile, unreachable};
use crate::client::{ClientError, HttpClient, ServiceRoute, escape};
use crate::config::{CredentialSource, WebIdentity, read_text};
use crate::task;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{self, Request};
use bytes::Bytes;
use model::Clock;
use serde::Deserialize;
use std::path::Path;
use std::time::Duration;
use tokio::sync::OnceCell;

pub(super) const STS: &str = "STS";
const AGENT: &str = "the EKS Pod Identity agent";
/// The time limit of a request, and of reading a file.
const TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const RESPONSE_BYTES_MAX: usize = 64 << 10;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Temporary {
    access_key_id: String,
    secret_access_key: String,
    #[serde(alias = "Token")]
    session_token: String,
    expiration: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsResponse {
    #[serde(alias = "AssumeRoleResult")]
    assume_role_with_web_identity_result: StsResult,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsResult {
    credentials: Temporary,
}

/// Credentials, and their expiration time if they have one.
pub(super) type Fetched = Result<(Credentials, Option<i64>), CredentialsError>;

/// `client` is created by the first request.
pub(super) async fn fetch(source: &CredentialSource, client: &OnceCell<HttpClient>, clock: &dyn Clock) -> Fetched {
    match source {
        CredentialSource::DefaultChain(chain) => chain.fetch(clock).await,
        CredentialSource::Keys(id, secret) => {
            Ok((Credentials { access_key_id: id.clone(), secret_key: secret.clone(), session_token: None }, None))
        }
        CredentialSource::Profile { file, name } => match profile::find(&read(file).await?, name) {
            Ok(credentials) => Ok((credentials, None)),
            Err(cause) => Err(CredentialsError::Profile { path: file.clone(), cause }),
        },
        CredentialSource::WebIdentity(identity) => assume_role(identity, identity.session_name, client).await,
        CredentialSource::InstanceRole { endpoint } => instance::Session::open(endpoint, client).await?.credentials().await,
        CredentialSource::PodIdentity { endpoint, token_file } => {
            let token = read_token(token_file).await?;
            let request = Request::get(endpoint).header(AUTHORIZATION, &token).body(Bytes::new());
            let body = exchange(AGENT, client, ServiceRoute::direct(None), request, Some(&token)).await?;
            checked(AGENT, serde_json::from_slice(&body).ok())
        }
    }
}

pub(super) async fn assume_role(identity: &WebIdentity, session_name: &str, client: &OnceCell<HttpClient>) -> Fetched {
    let token = read_token(&identity.token_file).await?;
    // The token is in the body, because servers and proxies log URLs.
    let form = format!(
        "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={}&RoleSessionName={}&WebIdentityToken={}",
        escape(&identity.role_arn),
        escape(session_name),
        escape(&token)
    );
    let request = Request::post(&identity.sts_endpoint).header(CONTENT_TYPE, FORM_TYPE).body(form.into());
    let route = ServiceRoute { ca_file: identity.ca_file.clone(), proxy: identity.proxy.clone() };
    let body = exchange(STS, client, route, request, Some(&token)).await?;
    from_sts(&body)
}

pub(super) fn from_sts(body: &[u8]) -> Fetched {
    let response = quick_xml::de::from_reader::<_, StsResponse>(body).ok();
    checked(STS, response.map(|response| response.assume_role_with_web_identity_result.credentials))
}

/// The errors of the parsers are not reported, because they can quote a secret.
pub(super) fn checked(issuer: &'static str, parsed: Option<Temporary>) -> Fetched {
    let valid = parsed.and_then(|given| {
        let credentials =
            Credentials::checked(given.access_key_id.trim(), given.secret_access_key.trim(), Some(given.session_token.trim()));
        Some((credentials?, Some(model::time::parse_time(given.expiration.trim()).ok()?)))
    });
    valid.ok_or(CredentialsError::Malformed { issuer })
}

/// Returns the body of a successful response. No error quotes `token`.
pub(super) async fn exchange(
    issuer: &'static str,
    client: &OnceCell<HttpClient>,
    route: ServiceRoute,
    request: http::Result<Request<Bytes>>,
    token: Option<&str>,
) -> Result<Bytes, CredentialsError> {
    let send = async {
        let request = request?;
        let is_plain = request.uri().scheme_str() == Some("http");
        let create = move || match is_plain {
            true => route.plain_client(TIMEOUT, RESPONSE_BYTES_MAX),
            false => route.client(TIMEOUT, RESPONSE_BYTES_MAX),
        };
        let create = || async { task::blocking(create).await.map_err(|error| ClientError::NoAnswer(error.to_string()))? };
        client.get_or_try_init(create).await?.send(request).await
    };
    let response = send.await.map_err(|error| unreachable(issuer, &error))?;
    if response.status().is_success() {
        return Ok(response.into_body());
    }
    Err(CredentialsError::Refused { issuer, status: response.status().as_u16(), reason: error_text(response.body(), token) })
}

pub(super) async fn read(path: &Path) -> Result<String, CredentialsError> {
    let (file, failed) = (path.to_owned(), |reason: String| CredentialsError::File { path: path.to_owned(), reason });
    let read = tokio::time::timeout(TIMEOUT, task::blocking(move || read_text(&file))).await.map_err(|error| failed(error.to_string()))?;
    read.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))
}

pub(super) async fn read_token(path: &Path) -> Result<String, CredentialsError> {
    let invalid = || CredentialsError::File { path: path.to_owned(), reason: "expected one token without white space".to_owned() };
    Some(read(path).await?.trim().to_owned()).filter(|token| is_header_text(token)).ok_or_else(invalid)
}
