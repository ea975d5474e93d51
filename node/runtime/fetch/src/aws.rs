//! The AWS credentials of an entry of `ec2_sd_configs`, `remote_write` or `alerting.alertmanagers`.

mod signer;

pub use signer::{SignError, Sigv4Signer};

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use base::aws::{self, Credentials, CredentialsError, DefaultChain, Provider, Query, Service};
use base::config::{Config, CredentialSource, CredentialVariables, SecretText};
use model::Clock;
use scrape_config::destination::AwsIdentity;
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

/// The credentials, the region and the endpoints of one entry.
#[derive(Debug)]
pub struct AwsAccess {
    /// The source of the credentials, before the entry's role is assumed.
    pub provider: Result<Arc<Provider>, AwsError>,
    region: Option<String>,
    sts_endpoint: Option<String>,
    chain: Option<DefaultChain>,
    /// Whether the credentials are those of `chain`.
    uses_chain: bool,
    /// Whether the node has `--aws.credentials=instance-role`.
    has_instance_role: bool,
    /// What is asked for the region of the instance.
    instance: Option<CredentialSource>,
}

impl AwsAccess {
    /// Selects the keys of the entry, else the node's credentials, else the default chain of `flotilla prometheus`. A tenant gets only its
    /// own keys. Does no I/O.
    #[must_use]
    pub fn new(config: &Config, clock: &Arc<dyn Clock>, identity: &AwsIdentity, is_tenant: bool) -> Self {
        let region = Some(identity.region.clone()).filter(|text| !text.is_empty());
        let profile = Some(identity.profile.clone()).filter(|text| !text.is_empty());
        let sts_endpoint = config.aws.sts_endpoint.clone();
        let of_node = config.aws.credentials.clone().filter(|_| !is_tenant);
        let variables = CredentialVariables::read(config).filter(|_| !is_tenant);
        let instance = of_node.clone().or_else(|| variables.as_ref()?.instance_role());
        let chain = variables.map(|variables| DefaultChain {
            variables,
            profile: profile.clone(),
            region: region.clone(),
            sts_endpoint: sts_endpoint.clone(),
            proxy: config.egress.service_proxy.clone(),
        });
        let own = |source| Arc::new(Provider::new(source, Arc::clone(clock)));
        let has_instance_role = matches!(of_node, Some(CredentialSource::InstanceRole { .. }));
        let mut uses_chain = false;
        let mut of_chain = || {
            uses_chain = true;
            chain.clone().map(|chain| own(CredentialSource::DefaultChain(Box::new(chain))))
        };
        let provider = match (&identity.keys, of_node, profile) {
            (Some((id, secret)), ..) => Ok(own(CredentialSource::Keys(id.clone(), SecretText::new(secret.expose().to_owned())))),
            (None, Some(source), None) => Ok(Provider::of(&source)),
            (None, Some(CredentialSource::Profile { file, .. }), Some(name)) => Ok(own(CredentialSource::Profile { file, name })),
            (None, None, None) => of_chain().ok_or(AwsError::NoCredentials),
            (None, _, Some(_)) => of_chain().ok_or(AwsError::NoProfiles),
        };
        Self { provider, region, sts_endpoint, chain, uses_chain, has_instance_role, instance }
    }

    /// Returns the region of the entry, or else of the default chain, unless the node is set to use that of its instance.
    ///
    /// # Errors
    /// A file of the chain cannot be read.
    pub async fn region(&self) -> Result<Option<String>, CredentialsError> {
        match &self.chain {
            Some(chain) if self.uses_chain || !self.has_instance_role => Box::pin(chain.region()).await,
            _ => Ok(self.region.clone()),
        }
    }

    /// Returns the region that precedes `--aws.region` in signatures. That of the default chain comes only with its credentials.
    async fn signing_region(&self) -> Result<Option<String>, CredentialsError> {
        if self.uses_chain { self.region().await } else { Ok(self.region.clone()) }
    }

    /// Returns the region of this EC2 instance, or `None` if the node may not ask for it.
    ///
    /// # Errors
    /// The instance metadata service gave no region.
    pub async fn instance_region(&self) -> Result<Option<String>, CredentialsError> {
        let Some(source) = &self.instance else { return Ok(None) };
        Provider::of(source).instance_region().await
    }

    /// Returns the URL of a service.
    #[must_use]
    pub fn endpoint(&self, service: Service, region: &str) -> String {
        let of_node = self.sts_endpoint.clone().filter(|_| matches!(service, Service::Sts));
        of_node.or_else(|| self.chain.as_ref()?.endpoint(service)).unwrap_or_else(|| aws::endpoint(service.as_str(), region))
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
