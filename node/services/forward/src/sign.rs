//! Signs requests with SigV4.

use crate::ForwardHandle;
use crate::client::Client;
use crate::response::Failure;
use axum::http::HeaderMap;
use base::aws::{self, Credentials, CredentialsError, Provider, Query, RoleCache, Service};
use bytes::Bytes;
use fetch::aws::{AwsError, provider, signed_headers};
use scrape_config::destination::AwsIdentity;
use scrape_config::http::HttpClient;
use std::sync::Arc;

pub(crate) struct Signer {
    identity: AwsIdentity,
    provider: Result<Arc<Provider>, AwsError>,
    role: RoleCache,
}

impl Signer {
    pub(crate) fn new(node: &ForwardHandle, mut identity: AwsIdentity) -> Self {
        if identity.region.is_empty() {
            identity.region.clone_from(&node.local.config().aws.region);
        }
        Self {
            provider: provider(node.local.config(), node.local.clock(), identity.keys.as_ref(), &identity.profile),
            identity,
            role: RoleCache::default(),
        }
    }

    /// Returns the headers that authenticate a request to the destination.
    pub(crate) async fn sign(&self, client: &Client, content_type: &str, body: &[u8]) -> Result<HeaderMap, Failure> {
        let credentials = self.credentials(client).await?;
        self.headers(client, &credentials, Service::Aps, client.settings.url.expose(), content_type, body)
    }

    /// Forgets the credentials that a response may have refused as expired.
    pub(crate) async fn note_refusal(&self, body: &[u8]) {
        self.role.clear().await;
        if let Ok(provider) = &self.provider {
            provider.discard_if_expired(&String::from_utf8_lossy(body));
        }
    }

    async fn credentials(&self, client: &Client) -> Result<Arc<Credentials>, Failure> {
        let own = self.provider.clone()?.credentials().await?;
        let AwsIdentity { role_arn, external_id, .. } = &self.identity;
        if role_arn.is_empty() {
            return Ok(own);
        }
        self.role.get(role_arn, external_id, |form| self.ask_sts(client, &own, form)).await
    }

    /// Returns the body of a successful response.
    async fn ask_sts(&self, client: &Client, own: &Credentials, form: String) -> Result<Bytes, Failure> {
        let url = client.node.local.config().aws.sts_endpoint.clone().unwrap_or_else(|| aws::endpoint("sts", &self.identity.region));
        let headers = self.headers(client, own, Service::Sts, &url, aws::FORM_TYPE, form.as_bytes())?;
        let http = HttpClient { proxy: client.settings.http.proxy.clone(), follow_redirects: false, ..HttpClient::default() };
        let (head, body) = client.poster.post(&url, &http, headers, form.into()).await?.into_parts();
        if !head.status.is_success() {
            let reason = aws::error_code(&body).unwrap_or_default().to_owned();
            return Err(CredentialsError::Refused { issuer: "STS", status: head.status.as_u16(), reason }.into());
        }
        Ok(body)
    }

    fn headers(
        &self,
        client: &Client,
        credentials: &Credentials,
        service: Service,
        url: &str,
        content_type: &str,
        body: &[u8],
    ) -> Result<HeaderMap, Failure> {
        let url = egress::parse_url(url).ok_or(Failure::Signature)?;
        let request = Query { service, region: &self.identity.region, url: &url, content_type, body };
        signed_headers(request, credentials, client.node.local.clock().now_ms()).ok_or(Failure::Signature)
    }
}
