//! Signs requests to SNS with the credentials in a workspace's configuration, or with the node's.

use crate::SendError;
use crate::http::{Response, Session, parse_url};
use crate::topics::Destination;
use alerting::receivers::{AwsCredentials, AwsRole, Protocol, without_secrets, xml_element};
use auth::sigv4::{Service, Signer, amz_date};
use egress::{ConnectError, Pools};
use http_config::{HttpConfig, Request, Secret};
use model::Clock;
use url::Position;

#[derive(Clone)]
struct Key {
    id: String,
    secret: Secret,
    session_token: Option<Secret>,
}

/// Sends a request to SNS. If the credentials name a role, it is assumed first.
pub(crate) async fn publish(
    session: Session<'_>,
    request: &Request,
    credentials: &AwsCredentials,
    now_ms: i64,
) -> Result<Response, SendError> {
    let region = &credentials.region;
    let mut key = Key { id: credentials.access_key.clone(), secret: credentials.secret_key.clone(), session_token: None };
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
    let credentials = destination.provider.credentials().await.map_err(|error| {
        // The cause names the node's files and roles, which the workspace must not see.
        tracing::warn!(%error, "no AWS credentials for a notification to SNS");
        SendError::NodeCredentials
    })?;
    let key = Key {
        id: credentials.access_key_id.clone(),
        secret: credentials.secret_key.expose().into(),
        session_token: credentials.session_token.as_ref().map(|token| token.expose().into()),
    };
    let request = Request { url: destination.url.into(), ..request.clone() };
    let session = Session { pools, clock, workspace: "", config: &HttpConfig { follow_redirects: false, ..HttpConfig::default() } };
    let response = session.send(&request, &signature(&request, &key, &destination.region, Service::Sns, now_ms)?).await?;
    let xml = String::from_utf8_lossy(&response.body);
    if let Some(message) = xml_element(&xml, "Message") {
        // The workspace gets only the error code, because the message names the node's role.
        let reason = without_secrets(message, &[key.secret.expose().to_owned()]);
        tracing::warn!(reason, "SNS rejected a notification with the node's credentials");
    }
    // This error is retried, and the next attempt gets new credentials.
    if destination.provider.discard_if_expired(&xml) { Err(SendError::NodeCredentials) } else { Ok(response) }
}

async fn assume_role(session: Session<'_>, role: &AwsRole, key: &Key, region: &str, now_ms: i64) -> Result<Key, SendError> {
    let form = [("Action", "AssumeRole"), ("Version", "2011-06-15"), ("RoleArn", role.arn.as_str()), ("RoleSessionName", "flotilla")];
    let external_id = (!role.external_id.is_empty()).then_some(("ExternalId", role.external_id.as_str()));
    let request = Request::form(role.sts_url.as_str().into(), form.into_iter().chain(external_id));
    let response = session.send(&request, &signature(&request, key, region, Service::Sts, now_ms)?).await?;
    response.check(Protocol::Aws)?;
    let xml = String::from_utf8_lossy(&response.body);
    let element = |name| xml_element(&xml, name).ok_or(ConnectError::Interrupted);
    Ok(Key {
        id: element("AccessKeyId")?.to_owned(),
        secret: element("SecretAccessKey")?.into(),
        session_token: Some(element("SessionToken")?.into()),
    })
}

/// Returns the headers that authenticate the request.
fn signature(request: &Request, key: &Key, region: &str, service: Service, now_ms: i64) -> Result<Vec<(&'static str, Secret)>, SendError> {
    let url = parse_url(request.url.expose())?;
    let mut headers =
        vec![("host", Secret::from(&url[Position::BeforeHost..Position::AfterPort])), ("x-amz-date", amz_date(now_ms).into())];
    headers.extend(key.session_token.clone().map(|token| ("x-amz-security-token", token)));
    let mut signed: Vec<(&str, &[u8])> = headers.iter().map(|(name, value)| (*name, value.expose().as_bytes())).collect();
    signed.push(("content-type", request.content_type.as_bytes()));
    let secret = auth::Secret::new(key.secret.expose().as_bytes().to_vec());
    let authorization = Signer { access_key_id: &key.id, secret: &secret, region, service }.authorize(&auth::Request {
        method: request.method,
        path: url.path(),
        query: url.query().unwrap_or_default(),
        authority: None,
        headers: &signed,
        body: auth::Payload::Whole(request.body.expose().as_bytes()),
        is_tls: url.scheme() == "https",
    });
    headers.push(("authorization", authorization.map_err(|_| SendError::Invalid { setting: "sigv4" })?.into()));
    // The client derives the same value from the URL.
    headers.retain(|(name, _)| *name != "host");
    Ok(headers)
}
