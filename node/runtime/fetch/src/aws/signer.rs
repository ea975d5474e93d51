//! Signs requests as the setting `sigv4` asks.

use super::{AwsAccess, AwsError, signed_headers};
use crate::{FetchError, Poster};
use axum::http::HeaderMap;
use base::aws::{self, Credentials, CredentialsError, Query, RoleCache, Service};
use base::config::Config;
use bytes::Bytes;
use futures::future::BoxFuture;
use model::Clock;
use scrape_config::destination::AwsIdentity;
use scrape_config::http::HttpClient;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Why a request cannot be signed.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// STS was not reached.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// The entry has no source of credentials.
    #[error("sigv4: {0}")]
    Aws(#[from] AwsError),
    /// The source gave none.
    #[error("sigv4: {0}")]
    Credentials(#[from] CredentialsError),
    /// A value cannot be sent in a header or a URL.
    #[error("sigv4: the region or the access key is malformed")]
    Malformed,
}

/// Signs the requests of one entry for the service `aps`.
#[derive(Debug)]
pub struct Sigv4Signer {
    identity: AwsIdentity,
    access: AwsAccess,
    region: OnceCell<String>,
    default_region: String,
    role: RoleCache,
    /// How STS is reached.
    sts_http: HttpClient,
    clock: Arc<dyn Clock>,
}

impl Sigv4Signer {
    /// Returns the URL of STS in a region. An empty one stands for that of the cluster.
    #[must_use]
    pub fn sts_url(&self, region: &str) -> String {
        self.access.endpoint(Service::Sts, if region.is_empty() { &self.default_region } else { region })
    }

    /// Creates a signer that reaches STS through the proxy of `http`. Does no I/O.
    #[must_use]
    pub fn new(config: &Config, clock: &Arc<dyn Clock>, identity: AwsIdentity, http: &HttpClient, is_tenant: bool) -> Self {
        Self {
            access: AwsAccess::new(config, clock, &identity, is_tenant),
            identity,
            region: OnceCell::new(),
            default_region: config.aws.region.clone(),
            role: RoleCache::default(),
            sts_http: HttpClient { proxy: http.proxy.clone(), follow_redirects: false, ..HttpClient::default() },
            clock: Arc::clone(clock),
        }
    }

    /// Returns the content type and the headers that authenticate a `POST`. `poster` sends the requests to STS.
    ///
    /// # Errors
    /// See [`SignError`].
    pub fn sign<'a>(
        &'a self,
        poster: &'a Poster,
        url: &'a str,
        content_type: &'a str,
        body: &'a [u8],
    ) -> BoxFuture<'a, Result<HeaderMap, SignError>> {
        Box::pin(async move {
            let find = || async { self.access.signing_region().await.map(|region| region.unwrap_or_else(|| self.default_region.clone())) };
            let region = self.region.get_or_try_init(find).await?;
            let credentials = self.credentials(poster, region).await?;
            let url = egress::parse_url(url).ok_or(SignError::Malformed)?;
            let request = Query { service: Service::Aps, region, url: &url, content_type, body };
            signed_headers(request, &credentials, self.clock.now_ms()).ok_or(SignError::Malformed)
        })
    }

    /// Forgets the credentials that a response may have refused as expired.
    pub async fn note_refusal(&self, body: &[u8]) {
        self.role.clear().await;
        if let Ok(provider) = &self.access.provider {
            provider.discard_if_expired(&String::from_utf8_lossy(body));
        }
    }

    async fn credentials(&self, poster: &Poster, region: &str) -> Result<Arc<Credentials>, SignError> {
        let own = self.access.provider.clone()?.credentials().await?;
        let AwsIdentity { role_arn, external_id, .. } = &self.identity;
        if role_arn.is_empty() {
            return Ok(own);
        }
        self.role.get(role_arn, external_id, |form| self.ask_sts(poster, region, &own, form)).await
    }

    /// Returns the body of a successful response.
    async fn ask_sts(&self, poster: &Poster, region: &str, own: &Credentials, form: String) -> Result<Bytes, SignError> {
        let url = egress::parse_url(&self.sts_url(region)).ok_or(SignError::Malformed)?;
        let request = Query { service: Service::Sts, region, url: &url, content_type: aws::FORM_TYPE, body: form.as_bytes() };
        let headers = signed_headers(request, own, self.clock.now_ms()).ok_or(SignError::Malformed)?;
        let (head, body) = poster.post(url.as_str(), &self.sts_http, headers, form.into()).await?.into_parts();
        if !head.status.is_success() {
            let reason = aws::error_code(&body).unwrap_or_default().to_owned();
            return Err(CredentialsError::Refused { issuer: "STS", status: head.status.as_u16(), reason }.into());
        }
        Ok(body)
    }
}
