//! Signs requests for Amazon Managed Service for Prometheus (AMP).

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use auth::sigv4::{Service, Signer, amz_date};
use base::aws::{Credentials, Provider};
use base::config::{CredentialSource, SecretText};
use model::Clock;
use model::clock::SystemClock;
use reqwest::Request;
use reqwest::header::{AUTHORIZATION, HeaderValue};
use url::Position;

use super::{RequestError, TransferError};

#[derive(Debug)]
pub(super) struct AwsSigner {
    region: String,
    keys: AwsKeys,
}

#[derive(Debug)]
enum AwsKeys {
    Fixed(Arc<Credentials>),
    /// It is read for each request, so another program can renew temporary keys.
    File(Arc<Provider>),
}

impl AwsSigner {
    /// Takes the keys of the environment's `variable`s, or else those of the credentials file.
    pub(super) fn new(region: &str, variable: impl Fn(&str) -> Option<OsString>) -> Result<Self, TransferError> {
        let variable = |name| variable(name)?.into_string().ok().filter(|value| !value.is_empty());
        let keys = if let Some((access_key_id, secret)) = variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY")) {
            let session_token = variable("AWS_SESSION_TOKEN").map(SecretText::new);
            AwsKeys::Fixed(Arc::new(Credentials { access_key_id, secret_key: SecretText::new(secret), session_token }))
        } else {
            let in_home = || Some(Path::new(&variable("HOME")?).join(".aws/credentials")).filter(|file| file.exists());
            let file = variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from).or_else(in_home).ok_or(TransferError::NoAwsKeys)?;
            let name = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
            AwsKeys::File(Provider::of(&CredentialSource::Profile { file, name }))
        };
        Ok(Self { region: region.to_owned(), keys })
    }

    pub(super) async fn sign(&self, request: &mut Request) -> Result<(), RequestError> {
        let keys = match &self.keys {
            AwsKeys::Fixed(keys) => Arc::clone(keys),
            AwsKeys::File(provider) => provider.credentials().await.map_err(Box::new)?,
        };
        // Servers disagree on whether a signed `+` is a space.
        let query = request.url().query().map(|query| query.replace('+', "%20"));
        request.url_mut().set_query(query.as_deref());
        let value = |text: &str| HeaderValue::from_str(text).map_err(|_| RequestError::AwsKeyText);
        request.headers_mut().remove(AUTHORIZATION);
        request.headers_mut().insert("x-amz-date", value(&amz_date(SystemClock::default().now_ms()))?);
        if let Some(token) = &keys.session_token {
            request.headers_mut().insert("x-amz-security-token", value(token.expose())?);
        }
        let url = request.url();
        let mut headers = vec![("host", url[Position::BeforeHost..Position::AfterPort].as_bytes())];
        headers.extend(request.headers().iter().map(|(name, value)| (name.as_str(), value.as_bytes())));
        let secret = auth::Secret::new(keys.secret_key.expose().as_bytes().to_vec());
        let signer = Signer { access_key_id: &keys.access_key_id, secret: &secret, region: &self.region, service: Service::Aps };
        let authorization = signer.authorize(&auth::Request {
            method: request.method().as_str(),
            path: url.path(),
            query: url.query().unwrap_or_default(),
            authority: None,
            headers: &headers,
            body: auth::Payload::Whole(request.body().and_then(reqwest::Body::as_bytes).unwrap_or_default()),
            is_tls: url.scheme() == "https",
        });
        request.headers_mut().insert(AUTHORIZATION, value(&authorization.map_err(|_| RequestError::AwsKeyText)?)?);
        Ok(())
    }
}
