//! The STS action `AssumeRole`. The caller signs and sends the request, because its own proxy and egress policy apply.

use super::query::element;
use super::{Credentials, CredentialsError};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long the credentials of a role are used. STS issues them for an hour.
const ROLE_REUSE: Duration = Duration::from_secs(30 * 60);

/// Asks STS for the credentials of a role, and returns `None` if the response has none. `external_id` may be empty.
///
/// # Errors
/// Those of `send`, which posts a form and returns the body of a successful response.
pub async fn assume_role<E, F>(arn: &str, external_id: &str, send: impl FnOnce(String) -> F) -> Result<Option<Credentials>, E>
where
    F: Future<Output = Result<Bytes, E>>,
{
    Ok(assumed_credentials(&send(form(arn, external_id, "flotilla")).await?))
}

pub(super) fn form(arn: &str, external_id: &str, session_name: &str) -> String {
    url::form_urlencoded::Serializer::new(String::new())
        .extend_pairs([("Action", "AssumeRole"), ("Version", "2011-06-15"), ("RoleArn", arn), ("RoleSessionName", session_name)])
        .extend_pairs((!external_id.is_empty()).then_some(("ExternalId", external_id)))
        .finish()
}

fn assumed_credentials(body: &[u8]) -> Option<Credentials> {
    Credentials::checked(element(body, "AccessKeyId")?, element(body, "SecretAccessKey")?, Some(element(body, "SessionToken")?))
}

/// The credentials of one role, and when they were issued. Locked while they are requested.
#[derive(Debug, Default)]
pub struct RoleCache(Mutex<Option<(Arc<Credentials>, Instant)>>);

impl RoleCache {
    /// Returns the cached credentials, or new ones from [`assume_role`].
    ///
    /// # Errors
    /// `send` failed, or the response has no credentials.
    pub async fn get<E, F>(&self, arn: &str, external_id: &str, send: impl FnOnce(String) -> F) -> Result<Arc<Credentials>, E>
    where
        E: From<CredentialsError>,
        F: Future<Output = Result<Bytes, E>>,
    {
        let mut cached = self.0.lock().await;
        if let Some((credentials, _)) = cached.as_ref().filter(|(_, issued_at)| issued_at.elapsed() < ROLE_REUSE) {
            return Ok(Arc::clone(credentials));
        }
        let assumed = assume_role(arn, external_id, send).await?.ok_or(CredentialsError::Malformed { issuer: "STS" })?;
        Ok(Arc::clone(&cached.insert((Arc::new(assumed), Instant::now())).0))
    }

    /// Forgets the credentials.
    pub async fn clear(&self) {
        *self.0.lock().await = None;
    }
}
