//! The transit engine of HashiCorp's Vault. The context names the workspace: a key made with `derived=true` wraps for each workspace under a key
//! of its own.

use super::external::{Asker, KeyArn, ProviderError, read_credentials};
use axum::http::{HeaderValue, Method, Request};
use base::client::{ClientError, ServiceRoute};
use base::config::{VaultConfig, VaultToken};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

pub(super) const NAME: &str = "Vault";

#[derive(Debug)]
pub(super) struct Vault {
    config: VaultConfig,
    asker: Asker,
}

#[derive(Deserialize)]
struct Answer<T> {
    data: T,
}

#[derive(Deserialize)]
struct Encrypted {
    ciphertext: String,
}

#[derive(Deserialize)]
struct Decrypted {
    plaintext: String,
}

impl Vault {
    pub(super) fn new(config: VaultConfig) -> Result<Self, ClientError> {
        let route = ServiceRoute { ca_file: config.ca_file.clone(), proxy: config.proxy.clone() };
        Ok(Self { config, asker: Asker::new(NAME, route)? })
    }

    /// Takes base64 and gives what Vault calls a ciphertext.
    pub(super) async fn wrap(&self, arn: &KeyArn, workspace: &str, plain: &str) -> Result<String, ProviderError> {
        let body = json!({"plaintext": plain, "context": BASE64_STANDARD.encode(workspace)});
        Ok(self.ask::<Encrypted>(arn, "encrypt", &body).await?.ciphertext)
    }

    /// Takes what Vault calls a ciphertext and gives base64.
    pub(super) async fn unwrap(&self, arn: &KeyArn, workspace: &str, wrapped: &str) -> Result<String, ProviderError> {
        let body = json!({"ciphertext": wrapped, "context": BASE64_STANDARD.encode(workspace)});
        Ok(self.ask::<Decrypted>(arn, "decrypt", &body).await?.plaintext)
    }

    async fn ask<T: DeserializeOwned>(&self, arn: &KeyArn, action: &str, body: &Value) -> Result<T, ProviderError> {
        let path = format!("{}/{action}/{}", self.config.mount, arn.name);
        match self.send::<Answer<T>>(Method::POST, &path, body.to_string()).await {
            Ok(answer) => Ok(answer.data),
            // Vault answers 403 both for an expired token and for a key that a valid token may not use.
            Err(denied @ ProviderError::Refused { status: 403, .. }) => {
                match self.send::<IgnoredAny>(Method::GET, "auth/token/lookup-self", String::new()).await {
                    Err(ProviderError::Refused { provider, status: 403, reason }) => Err(ProviderError::TokenRejected { provider, reason }),
                    Err(error) if error.is_retriable() => Err(error),
                    _ => Err(denied),
                }
            }
            Err(error) => Err(error),
        }
    }

    async fn send<T: DeserializeOwned>(&self, method: Method, path: &str, body: String) -> Result<T, ProviderError> {
        let mut token = HeaderValue::try_from(self.token().await?).map_err(|_| failed("the token is not a valid header value"))?;
        token.set_sensitive(true);
        let request = Request::builder().method(method).uri(format!("{}/v1/{path}", self.config.address));
        // An agent in front of Vault may insist on the second one.
        let request = request.header("x-vault-token", token).header("x-vault-request", "true").header("content-type", "application/json");
        self.asker.ask(request.body(Bytes::from(body)).map_err(|e| failed(&e.to_string()))?).await
    }

    async fn token(&self) -> Result<String, ProviderError> {
        match &self.config.token {
            VaultToken::Text(token) => Ok(token.expose().to_owned()),
            VaultToken::File(path) => Ok(read_credentials(path).await?.trim().to_owned()),
        }
    }
}

fn failed(reason: &str) -> ProviderError {
    ProviderError::Request { provider: NAME, reason: reason.to_owned() }
}
