//! AWS KMS: `Encrypt` and `Decrypt`, signed by SigV4. The encryption context names the workspace, so that no wrapped key opens for another.

use super::external::{Asker, KeyArn, ProviderError};
use auth::sigv4::{Service, Signer, amz_date};
use auth::{Payload, Secret};
use axum::http::{Request, Uri};
use base::aws::{Credentials, Provider};
use base::client::{ClientError, ServiceRoute};
use base::config::KmsConfig;
use bytes::Bytes;
use model::Clock;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) const NAME: &str = "AWS KMS";
/// Errors about the named key. All others, such as an expired token or a wrong signature, are problems of this node or of KMS.
pub(super) const KEY_ERRORS: [&str; 9] = [
    "AccessDeniedException",
    "DisabledException",
    "IncorrectKeyException",
    "InvalidArnException",
    "InvalidCiphertextException",
    "InvalidKeyUsageException",
    "KMSInvalidStateException",
    "NotFoundException",
    "ValidationException",
];

#[derive(Debug)]
pub(super) struct Kms {
    endpoint: Option<String>,
    provider: Arc<Provider>,
    asker: Asker,
    clock: Arc<dyn Clock>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Encrypted {
    ciphertext_blob: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Decrypted {
    plaintext: String,
}

impl Kms {
    pub(super) fn new(config: KmsConfig, clock: Arc<dyn Clock>) -> Result<Self, ClientError> {
        Ok(Self {
            endpoint: config.endpoint,
            provider: Provider::of(&config.credentials),
            asker: Asker::new(NAME, ServiceRoute { ca_file: None, proxy: config.proxy })?,
            clock,
        })
    }

    /// Takes and gives base64.
    pub(super) async fn wrap(&self, arn: &KeyArn, workspace: &str, plain: &str) -> Result<String, ProviderError> {
        let body = json!({"KeyId": arn.text, "Plaintext": plain, "EncryptionContext": {"workspace": workspace}});
        Ok(self.ask::<Encrypted>(arn, "Encrypt", &body).await?.ciphertext_blob)
    }

    /// Takes and gives base64.
    pub(super) async fn unwrap(&self, arn: &KeyArn, workspace: &str, wrapped: &str) -> Result<String, ProviderError> {
        let body = json!({"KeyId": arn.text, "CiphertextBlob": wrapped, "EncryptionContext": {"workspace": workspace}});
        Ok(self.ask::<Decrypted>(arn, "Decrypt", &body).await?.plaintext)
    }

    async fn ask<T: DeserializeOwned>(&self, arn: &KeyArn, action: &str, body: &Value) -> Result<T, ProviderError> {
        match self.ask_signed(arn, action, body).await {
            Err(ProviderError::Refused { reason, .. }) if self.provider.discard_if_expired(&reason) => {}
            answer => return answer,
        }
        self.ask_signed(arn, action, body).await
    }

    async fn ask_signed<T: DeserializeOwned>(&self, arn: &KeyArn, action: &str, body: &Value) -> Result<T, ProviderError> {
        let credentials = self.provider.credentials().await?;
        let endpoint = self.endpoint.clone().unwrap_or_else(|| endpoint_of(arn));
        self.asker.ask(request(&endpoint, action, body, &arn.region, &credentials, &amz_date(self.clock.now_ms()))?).await
    }
}

/// The endpoint of a key's region.
fn endpoint_of(arn: &KeyArn) -> String {
    let country = if arn.partition == "aws-cn" { ".cn" } else { "" };
    format!("https://kms.{}.amazonaws.com{country}", arn.region)
}

fn request(
    endpoint: &str,
    action: &str,
    body: &Value,
    region: &str,
    credentials: &Credentials,
    date: &str,
) -> Result<Request<Bytes>, ProviderError> {
    let failed = |reason: String| ProviderError::Request { provider: NAME, reason };
    let uri: Uri = format!("{endpoint}/").parse().map_err(|e: axum::http::uri::InvalidUri| failed(e.to_string()))?;
    let host = uri.authority().map(ToString::to_string).unwrap_or_default();
    let target = format!("TrentService.{action}");
    let mut headers = vec![
        ("content-type", "application/x-amz-json-1.1"),
        ("host", host.as_str()),
        ("x-amz-date", date),
        ("x-amz-target", target.as_str()),
    ];
    headers.extend(credentials.session_token.as_ref().map(|token| ("x-amz-security-token", token.expose())));
    let body = body.to_string();
    let signed: Vec<(&str, &[u8])> = headers.iter().map(|(name, value)| (*name, value.as_bytes())).collect();
    let secret = Secret::from(credentials.secret_key.expose());
    let signer = Signer { access_key_id: &credentials.access_key_id, secret: &secret, region, service: Service::Kms };
    let authorization = signer
        .authorize(&auth::Request {
            method: "POST",
            path: uri.path(),
            query: "",
            authority: None,
            headers: &signed,
            body: Payload::Whole(body.as_bytes()),
            is_tls: false,
        })
        .map_err(|e| failed(e.to_string()))?;
    let mut request = Request::post(uri.clone()).header("authorization", authorization);
    for (name, value) in &headers {
        request = request.header(*name, *value);
    }
    request.body(Bytes::from(body)).map_err(|e| failed(e.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_region_has_its_endpoint() {
        let endpoint = |arn| endpoint_of(&KeyArn::parse(arn).unwrap());
        assert_eq!(endpoint("arn:aws:kms:eu-west-1:123456789012:key/a"), "https://kms.eu-west-1.amazonaws.com");
        assert_eq!(endpoint("arn:aws-cn:kms:cn-north-1:123456789012:key/a"), "https://kms.cn-north-1.amazonaws.com.cn");
    }
}
