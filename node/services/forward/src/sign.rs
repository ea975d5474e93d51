//! Signs requests with SigV4.

use crate::ForwardHandle;
use crate::client::Client;
use crate::response::Failure;
use axum::http::HeaderMap;
use base::aws::{self, Credentials, CredentialsError, Provider, Query, Service};
use scrape_config::destination::AwsIdentity;
use scrape_config::http::HttpClient;
use scraper::aws::{AwsError, ROLE_REUSE, provider, signed_headers};
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::Instant;

pub(crate) struct Signer {
    identity: AwsIdentity,
    provider: Result<Arc<Provider>, AwsError>,
    /// The credentials of `role_arn`, and when they were issued. Locked while they are requested.
    role: Mutex<Option<(Arc<Credentials>, Instant)>>,
}

impl Signer {
    pub(crate) fn new(node: &ForwardHandle, mut identity: AwsIdentity) -> Self {
        if identity.region.is_empty() {
            identity.region.clone_from(&node.config().aws.region);
        }
        Self { provider: provider(node, identity.keys.as_ref(), &identity.profile), identity, role: Mutex::default() }
    }

    /// Returns the headers that authenticate a request to the destination.
    pub(crate) async fn sign(&self, client: &Client, content: (&str, &[u8])) -> Result<HeaderMap, Failure> {
        let credentials = self.credentials(client).await?;
        self.headers(client, &credentials, (Service::Aps, client.settings.url.expose()), content)
    }

    /// Forgets the credentials that a response may have refused as expired.
    pub(crate) async fn note_refusal(&self, body: &[u8]) {
        *self.role.lock().await = None;
        if let Ok(provider) = &self.provider {
            provider.discard_if_expired(&String::from_utf8_lossy(body));
        }
    }

    async fn credentials(&self, client: &Client) -> Result<Arc<Credentials>, Failure> {
        let (own, AwsIdentity { region, role_arn, external_id, .. }) = (self.provider.clone()?.credentials().await?, &self.identity);
        if role_arn.is_empty() {
            return Ok(own);
        }
        let mut role = self.role.lock().await;
        if let Some((credentials, _)) = role.as_ref().filter(|(_, issued_at)| issued_at.elapsed() < ROLE_REUSE) {
            return Ok(Arc::clone(credentials));
        }
        let url = client.node.config().aws.sts_endpoint.clone().unwrap_or_else(|| aws::endpoint("sts", region));
        let form = aws::assume_role_form(role_arn, external_id);
        let headers = self.headers(client, &own, (Service::Sts, &url), (aws::FORM_TYPE, form.as_bytes()))?;
        let http = HttpClient { proxy: client.settings.http.proxy.clone(), follow_redirects: false, ..HttpClient::default() };
        let (head, body) = client.poster.post(&url, &http, headers, form.into()).await?.into_parts();
        if !head.status.is_success() {
            let reason = aws::error_code(&body).unwrap_or_default().to_owned();
            return Err(CredentialsError::Refused { issuer: "STS", status: head.status.as_u16(), reason }.into());
        }
        let assumed = aws::assumed_credentials(&body).ok_or(CredentialsError::Malformed { issuer: "STS" })?;
        Ok(Arc::clone(&role.insert((Arc::new(assumed), Instant::now())).0))
    }

    fn headers(
        &self,
        client: &Client,
        credentials: &Credentials,
        (service, url): (Service, &str),
        (content_type, body): (&str, &[u8]),
    ) -> Result<HeaderMap, Failure> {
        let url = egress::parse_url(url).ok_or(Failure::Signature)?;
        let request = Query { service, region: &self.identity.region, url: &url, content_type, body };
        signed_headers(request, credentials, client.node.clock().now_ms()).ok_or(Failure::Signature)
    }
}
