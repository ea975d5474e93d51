//! The AWS credentials of an entry of `ec2_sd_configs` or `remote_write`.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use base::aws::{Credentials, Provider, Query};
use base::config::{Config, CredentialSource, SecretText};
use http_config::Secret;
use model::Clock;
use std::sync::Arc;

/// Why an entry cannot sign requests.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AwsError {
    /// Neither the entry nor the node has credentials.
    #[error("there are no credentials: set access_key and secret_key, or --aws.credentials, such as instance-role")]
    NoCredentials,
    /// The entry names a profile, and the node has no credentials file.
    #[error("profile needs --aws.credentials=profile and --aws.credentials-file")]
    NoProfiles,
}

/// Returns the provider of an entry's `keys`, or else of the node's credentials or their `profile`.
///
/// # Errors
/// The node has no such credentials.
pub fn provider(
    config: &Config,
    clock: &Arc<dyn Clock>,
    keys: Option<&(String, Secret)>,
    profile: &str,
) -> Result<Arc<Provider>, AwsError> {
    let own = |source| Ok(Arc::new(Provider::new(source, Arc::clone(clock))));
    match (keys, &config.aws.credentials) {
        (Some((id, secret)), _) => own(CredentialSource::Keys(id.clone(), SecretText::new(secret.expose().to_owned()))),
        (None, Some(source)) if profile.is_empty() => Ok(Provider::of(source)),
        (None, None) if profile.is_empty() => Err(AwsError::NoCredentials),
        (None, Some(CredentialSource::Profile { file, .. })) => {
            own(CredentialSource::Profile { file: file.clone(), name: profile.to_owned() })
        }
        (None, _) => Err(AwsError::NoProfiles),
    }
}

/// Returns the headers of a signed request, or `None` if a credential or the region cannot be sent in a header.
#[must_use]
pub fn signed_headers(request: Query<'_>, credentials: &Credentials, now_ms: i64) -> Option<HeaderMap> {
    let header = |(name, value): (&'static str, String)| {
        let mut value = HeaderValue::try_from(value).ok()?;
        value.set_sensitive(name != "content-type");
        Some((HeaderName::from_static(name), value))
    };
    request.sign(credentials, now_ms)?.into_iter().chain([("content-type", request.content_type.to_owned())]).map(header).collect()
}
