//! Signs requests to SNS with the credentials in a workspace's configuration, or with the node's.

use crate::SendError;
use crate::http::{Response, Session, parse_url};
use crate::topics::Destination;
use alerting::receivers::{AwsCredentials, AwsRole, Protocol, without_secrets, xml_element};
use base::aws::{self, Credentials, Query, Service};
use base::config::SecretText;
use egress::{ConnectError, Pools};
use http_config::{HttpConfig, Request, Secret};
use model::Clock;

/// Sends a request to SNS. If the credentials name a role, it is assumed first.
pub(crate) async fn publish(
    session: Session<'_>,
    request: &Request,
    credentials: &AwsCredentials,
    now_ms: i64,
) -> Result<Response, SendError> {
    let region = &credentials.region;
    let secret_key = SecretText::new(credentials.secret_key.expose().to_owned());
    let mut key = Credentials { access_key_id: credentials.access_key.clone(), secret_key, session_token: None };
    if let Some(role) = &credentials.role {
        let assumed = assume_role(session, role, &key, region, now_ms).await;
        key = assumed.map_err(|cause| SendError::Credentials { service: "STS", cause: Box::new(cause) })?;
    }
    session.send(request, &signature(request, &key, region, Service::Sns, now_ms)?).await
}

/// Sends the body of a request to SNS with the node's credentials. The workspace has no say in the URL, TLS, headers or redirects.
pub(crate) async fn publish_as_node(
    pools: &Pools,
    request: &Request,
    destination: Destination,
    clock: &dyn Clock,
) -> Result<Response, SendError> {
    let now_ms = clock.now_ms();
    let key = destination.provider.credentials().await.map_err(|error| {
        // The cause names the node's files and roles, which the workspace must not see.
        tracing::warn!(%error, "no AWS credentials for a notification to SNS");
        SendError::NodeCredentials
    })?;
    let request = Request { url: destination.url.into(), ..request.clone() };
    let config = &HttpConfig { follow_redirects: false, ..HttpConfig::default() };
    let session = Session { pools, clock, workspace: "", reach: &base::reach::Reach::default(), config };
    let response = session.send(&request, &signature(&request, &key, &destination.region, Service::Sns, now_ms)?).await?;
    let xml = String::from_utf8_lossy(&response.body);
    if let Some(message) = xml_element(&xml, "Message") {
        // The workspace gets only the error code, because the message names the node's role.
        let reason = without_secrets(message, &[key.secret_key.expose().to_owned()]);
        tracing::warn!(reason, "SNS rejected a notification with the node's credentials");
    }
    // This error is retried, and the next attempt gets new credentials.
    if destination.provider.discard_if_expired(&xml) { Err(SendError::NodeCredentials) } else { Ok(response) }
}

async fn assume_role(session: Session<'_>, role: &AwsRole, key: &Credentials, region: &str, now_ms: i64) -> Result<Credentials, SendError> {
    let send = |form: String| async move {
        let request = Request { body: form.into(), ..Request::form(role.sts_url.as_str().into(), []) };
        let response = session.send(&request, &signature(&request, key, region, Service::Sts, now_ms)?).await?;
        response.check(Protocol::Aws)?;
        Ok::<_, SendError>(response.body.into())
    };
    Ok(aws::assume_role(&role.arn, &role.external_id, send).await?.ok_or(ConnectError::Interrupted)?)
}

/// Returns the headers that authenticate a form.
fn signature(
    request: &Request,
    key: &Credentials,
    region: &str,
    service: Service,
    now_ms: i64,
) -> Result<Vec<(&'static str, Secret)>, SendError> {
    let url = parse_url(request.url.expose())?;
    let headers =
        Query { service, region, url: &url, content_type: aws::FORM_TYPE, body: request.body.expose().as_bytes() }.sign(key, now_ms);
    Ok(headers.ok_or(SendError::Invalid { setting: "sigv4" })?.into_iter().map(|(name, value)| (name, value.into())).collect())
}
