//! Buckets of S3.

use super::crypto::Ring;
use super::transport::{Failure, OpenError, Retries, Transport};
use axum::http::{HeaderValue, Method, Request};
use base::aws::{self, Provider};
use base::config::StoreConfig;
use base::task;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use md5::{Digest, Md5};
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequestBody;
use std::sync::Arc;

/// Reads files.
pub(super) fn open(bucket: &str, config: &StoreConfig, retries: &Retries) -> Result<AmazonS3, OpenError> {
    let s3 = &config.s3;
    let provider = Provider::of(s3.credentials.as_ref().ok_or("no credentials are configured")?);
    let mut endpoint = config.endpoint.clone().unwrap_or_else(|| aws::endpoint("s3", &s3.region));
    if s3.is_virtual_hosted {
        endpoint = endpoint.replacen("://", &format!("://{bucket}."), 1);
    }
    let transport = Transport::new(config, &[&endpoint], retries, Some(Signer { provider, region: s3.region.clone() }))?;
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(&s3.region)
        .with_endpoint(endpoint)
        .with_virtual_hosted_style_request(s3.is_virtual_hosted)
        .with_http_connector(transport)
        .with_retry(retries.config())
        // The transport signs each attempt, so the builder never looks for credentials.
        .with_skip_signature(true)
        .with_crypto_provider(Arc::new(Ring))
        .with_disable_bulk_delete(true);
    if let Some(key) = &s3.sse_kms_key {
        builder = builder.with_sse_kms_encryption(key);
    }
    Ok(builder.build()?)
}

/// Signs each attempt with the current time and credentials. `object_store` would repeat the signature of the first one.
#[derive(Clone, Debug)]
pub(super) struct Signer {
    pub(super) provider: Arc<Provider>,
    region: String,
}

impl Signer {
    pub(super) async fn sign(&self, request: Request<Bytes>) -> Result<Request<Bytes>, Failure> {
        let credentials = self.provider.credentials().await?;
        let (mut head, body) = request.into_parts();
        if head.method == Method::PUT {
            // Object Lock requires a checksum. Every S3 server knows this one, while some reject `x-amz-checksum-*`.
            let body = body.clone();
            let digest = task::evaluating(move || BASE64_STANDARD.encode(Md5::digest(&body))).await.map_err(unsigned)?;
            head.headers.insert("content-md5", HeaderValue::try_from(digest).map_err(unsigned)?);
        }
        let credential = AwsCredential {
            key_id: credentials.access_key_id.clone(),
            secret_key: credentials.secret_key.expose().to_owned(),
            token: credentials.session_token.as_ref().map(|token| token.expose().to_owned()),
        };
        let mut request = Request::from_parts(head, HttpRequestBody::empty());
        // The signed checksum covers the payload.
        let authorizer = AwsAuthorizer::new(&credential, "s3", &self.region).with_crypto(&Ring).with_sign_payload(false);
        authorizer.try_authorize(&mut request, None).map_err(unsigned)?;
        Ok(request.map(|_| body))
    }
}

fn unsigned(error: impl Into<OpenError>) -> Failure {
    Failure::Signature(error.into())
}
