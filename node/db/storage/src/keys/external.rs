//! Keys that somebody else keeps: AWS KMS, or the transit engine of HashiCorp's Vault. They wrap data keys and never leave there.
//!
//! A workspace names such a key by an ARN, as AMP's clients know it. Where a Vault is set up, ARNs of the cluster's own account name keys of it;
//! all others are AWS's.

use super::kms::{self, Kms};
use super::vault::{self, Vault};
use crate::metrics;
use auth::Arn;
use axum::http::Request;
use base::aws::{self, CredentialsError};
use base::client::{ClientError, HttpClient, ServiceRoute};
use base::config::Config;
use base::task;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use model::Clock;
use model::seal::{DataKey, KEY_BYTES, KeyError};
use rand::RngExt;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

/// Time for one answer.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Bytes of an answer: a wrapped key and what is told of it.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// How often a request is sent at most; later tries are the caller's.
const ATTEMPTS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(100);
/// Requests under way at once, of each provider.
const REQUESTS_MAX: usize = 64;
/// Characters of a refusal that are told.
const REASON_CHARS_MAX: usize = 300;

/// Why a data key could not be wrapped or unwrapped.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    /// The text names no key.
    #[error("{0:?} names no key: expected arn:aws:kms:REGION:ACCOUNT:key/NAME")]
    NotArn(String),
    /// No settings tell how the key's keeper is asked.
    #[error("this node has no key provider for the key {0}: see the settings kms.* and vault.*")]
    NotSetUp(String),
    /// There is nothing to wrap.
    #[error("encryption at rest is not enabled")]
    NotEncrypted,
    /// Credentials cannot be read.
    #[error("credentials in {path}: {reason}")]
    Credentials {
        /// Which file.
        path: PathBuf,
        /// Why not.
        reason: String,
    },
    /// The node has no AWS credentials now.
    #[error("no credentials for AWS KMS: {0}")]
    AwsCredentials(#[from] CredentialsError),
    /// The request cannot be made.
    #[error("no request to {provider}: {reason}")]
    Request {
        /// Whom it was for.
        provider: &'static str,
        /// Why not.
        reason: String,
    },
    /// The connection.
    #[error("{provider}: {source}")]
    NoAnswer {
        /// Who was asked.
        provider: &'static str,
        /// Why there is no answer.
        source: ClientError,
    },
    /// The answer is a refusal.
    #[error("{provider} answers {status}: {reason}")]
    Refused {
        /// Who was asked.
        provider: &'static str,
        /// The status.
        status: u16,
        /// What it says.
        reason: String,
    },
    /// The provider does not accept this node's token.
    #[error("{provider} does not accept this node's token, which may have expired: {reason}")]
    TokenRejected {
        /// Who was asked.
        provider: &'static str,
        /// What it says.
        reason: String,
    },
    /// Unwrapping a new wrapping gave another key.
    #[error("the key {arn} does not unwrap to the data key that it wrapped")]
    RoundTrip {
        /// The external key.
        arn: String,
    },
    /// The answer cannot be read.
    #[error("the answer of {provider} is malformed")]
    Malformed {
        /// Who was asked.
        provider: &'static str,
    },
    /// What was unwrapped is no data key of this workspace.
    #[error(transparent)]
    Key(#[from] KeyError),
}

impl ProviderError {
    /// Whether the same request may succeed a moment later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::NoAnswer { source, .. } => {
                matches!(source, ClientError::NoAnswer(_) | ClientError::ConnectionRefused(_) | ClientError::Timeout(_))
            }
            Self::AwsCredentials(cause) => cause.is_retriable(),
            // AWS refuses those who ask too often with 400. A Vault standby redirects with 307, and answers 412 while it lags.
            Self::Refused { status, reason, .. } => matches!(status, 307 | 408 | 412 | 429 | 500..) || reason.contains("Throttling"),
            _ => false,
        }
    }

    /// Whether whoever named the key has to name another one, or get leave to use it.
    #[must_use]
    pub fn is_askers(&self) -> bool {
        match self {
            Self::NotArn(_) | Self::NotSetUp(_) | Self::NotEncrypted => true,
            Self::Refused { provider: kms::NAME, status: 400..500, reason } => kms::KEY_ERRORS.iter().any(|name| reason.contains(name)),
            Self::Refused { provider: vault::NAME, status, .. } => matches!(status, 400 | 403 | 404),
            _ => false,
        }
    }
}

/// The name of a key, in the parts that matter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeyArn {
    pub(super) text: String,
    pub(super) partition: String,
    pub(super) region: String,
    pub(super) account: String,
    /// What follows `key/`: letters, digits, `-` and `_`.
    pub(super) name: String,
}

impl KeyArn {
    pub(super) fn parse(text: &str) -> Result<Self, ProviderError> {
        let parsed =
            text.parse::<Arn>().ok().filter(|arn| arn.service == "kms" && arn.partition.starts_with("aws") && !arn.region.is_empty());
        let is_name = |name: &str| (1..=128).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
        let named = parsed.and_then(|arn| {
            let name = arn.resource.strip_prefix("key/").filter(|name| is_name(name))?.to_owned();
            let Arn { partition, region, account, .. } = arn;
            Some(Self { text: text.to_owned(), partition, region, account, name })
        });
        named.ok_or_else(|| ProviderError::NotArn(text.chars().take(REASON_CHARS_MAX).collect()))
    }
}

/// Whom to ask for keys that workspaces name.
#[derive(Debug, Default)]
pub struct External {
    /// The cluster's own account.
    account: String,
    kms: Option<Kms>,
    vault: Option<Vault>,
}

/// Who keeps a key.
enum Keeper<'a> {
    Kms(&'a Kms),
    Vault(&'a Vault),
}

impl External {
    /// Reads files of authorities; asks nobody.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn new(config: &Config, clock: &Arc<dyn Clock>) -> Result<Self, ClientError> {
        let kms = config.keys.kms.clone().map(|kms| Kms::new(kms, Arc::clone(clock))).transpose()?;
        let vault = config.keys.vault.clone().map(Vault::new).transpose()?;
        Ok(Self { account: config.aws.account_id.clone(), kms, vault })
    }

    fn keeper(&self, arn: &KeyArn) -> Result<Keeper<'_>, ProviderError> {
        match (&self.vault, &self.kms) {
            (Some(vault), _) if arn.account == self.account => Ok(Keeper::Vault(vault)),
            (_, Some(kms)) => Ok(Keeper::Kms(kms)),
            _ => Err(ProviderError::NotSetUp(arn.text.clone())),
        }
    }

    /// Wraps a data key and proves that the result unwraps to it. Permission to encrypt does not imply permission to decrypt.
    pub(super) async fn wrap(&self, arn: &str, workspace: &str, key: &DataKey) -> Result<String, ProviderError> {
        let wrapped = self.encrypt(arn, workspace, key).await?;
        if self.unwrap(arn, workspace, &wrapped).await?.expose() != key.expose() {
            return Err(ProviderError::RoundTrip { arn: arn.to_owned() });
        }
        Ok(wrapped)
    }

    async fn encrypt(&self, arn: &str, workspace: &str, key: &DataKey) -> Result<String, ProviderError> {
        let arn = KeyArn::parse(arn)?;
        let plain = Zeroizing::new(BASE64_STANDARD.encode(key.expose()));
        match self.keeper(&arn)? {
            Keeper::Kms(kms) => kms.wrap(&arn, workspace, &plain).await,
            Keeper::Vault(vault) => vault.wrap(&arn, workspace, &plain).await,
        }
    }

    pub(super) async fn unwrap(&self, arn: &str, workspace: &str, wrapped: &str) -> Result<DataKey, ProviderError> {
        let arn = KeyArn::parse(arn)?;
        let plain = Zeroizing::new(match self.keeper(&arn)? {
            Keeper::Kms(kms) => kms.unwrap(&arn, workspace, wrapped).await?,
            Keeper::Vault(vault) => vault.unwrap(&arn, workspace, wrapped).await?,
        });
        let bytes = Zeroizing::new(BASE64_STANDARD.decode(plain.as_bytes()).map_err(|_| KeyError::Refused)?);
        Ok(DataKey::new(<[u8; KEY_BYTES]>::try_from(bytes.as_slice()).map_err(|_| KeyError::Refused)?))
    }
}

/// Reads a file with credentials. Whoever renews them replaces it, so it is read for every request.
pub(super) async fn read_credentials(path: &Path) -> Result<String, ProviderError> {
    let read = path.to_owned();
    let failed = |reason: String| ProviderError::Credentials { path: path.to_owned(), reason };
    let text = task::blocking(move || std::fs::read_to_string(read)).await.map_err(|e| failed(e.to_string()))?;
    text.map_err(|e| failed(e.to_string()))
}

/// Asks one provider.
#[derive(Debug)]
pub(super) struct Asker {
    name: &'static str,
    client: HttpClient,
    room: Semaphore,
}

impl Asker {
    pub(super) fn new(name: &'static str, route: ServiceRoute) -> Result<Self, ClientError> {
        Ok(Self { name, client: route.client(TIMEOUT, ANSWER_BYTES_MAX)?, room: Semaphore::new(REQUESTS_MAX) })
    }

    /// Sends a request, again after failures that pass, and reads the answer.
    pub(super) async fn ask<T: DeserializeOwned>(&self, request: Request<Bytes>) -> Result<T, ProviderError> {
        let mut pause = PAUSE;
        for _ in 1..ATTEMPTS {
            match self.ask_once(request.clone()).await {
                Err(error) if error.is_retriable() => tracing::debug!(%error, "asked again"),
                answer => return answer,
            }
            let varied = pause.mul_f64(rand::rng().random_range(0.5..1.5));
            tokio::time::sleep(varied).await;
            pause *= 4;
        }
        self.ask_once(request).await
    }

    async fn ask_once<T: DeserializeOwned>(&self, request: Request<Bytes>) -> Result<T, ProviderError> {
        let (provider, token) = (self.name, request.headers().get("x-amz-security-token").cloned());
        let answer = {
            let _room = self.room.acquire().await;
            self.client.send(request).await
        };
        let is_done = answer.as_ref().is_ok_and(|answer| answer.status().is_success());
        metrics::count_key_request(provider, is_done);
        let answer = answer.map_err(|source| ProviderError::NoAnswer { provider, source })?;
        if !is_done {
            // An error about a signature quotes the signed headers.
            let reason = aws::error_text(answer.body(), token.as_ref().and_then(|token| token.to_str().ok()));
            return Err(ProviderError::Refused { provider, status: answer.status().as_u16(), reason });
        }
        serde_json::from_slice(answer.body()).map_err(|_| ProviderError::Malformed { provider })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_named_as_amps_clients_name_it() {
        let arn = KeyArn::parse("arn:aws-cn:kms:cn-north-1:123456789012:key/1234abcd-12ab-34cd-56ef-1234567890ab").unwrap();
        assert_eq!((arn.partition.as_str(), arn.region.as_str(), arn.account.as_str()), ("aws-cn", "cn-north-1", "123456789012"));
        assert_eq!(arn.name, "1234abcd-12ab-34cd-56ef-1234567890ab");
        for text in [
            "",
            "1234abcd",
            "arn:aws:kms::123456789012:key/a",
            "arn:aws:s3:us-east-1:123456789012:key/a",
            "arn:aws:kms:us-east-1:123456789012:alias/a",
            "arn:aws:kms:us-east-1:123456789012:key/",
            "arn:aws:kms:us-east-1:123456789012:key/../sys/seal",
            "arn:gcp:kms:us-east-1:123456789012:key/a",
        ] {
            assert!(matches!(KeyArn::parse(text), Err(ProviderError::NotArn(_))), "{text}");
        }
    }
}
