//! Finds credentials, the region and endpoints in the environment and in `~/.aws`, in the order of the AWS SDK for Go.
//!
//! The first source that is configured decides. If it fails, no other one is tried.

use super::fetch::{self, Fetched, STS, checked, exchange};
use super::profile::{self, ProfileSettings};
use super::{Credentials, CredentialsError, FORM_TYPE, ProfileError, Query, Service, process};
use crate::client::ServiceRoute;
use crate::config::{CredentialVariables, ProxyConfig, SecretText, WebIdentity};
use crate::task;
use axum::http::Request;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use bytes::Bytes;
use futures::future::BoxFuture;
use model::Clock;
use std::path::{Path, PathBuf};
use tokio::sync::OnceCell;

const CONTAINER: &str = "the credentials endpoint of the container";
const ECS_AGENT: &str = "http://169.254.170.2";
const SESSION_NAME: &str = "flotilla";
const SOURCE_PROFILES_MAX: usize = 8;

/// Why the default chain has no usable source.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    /// No source is configured.
    #[error("there are no AWS credentials in the entry, in the environment or in ~/.aws, and the instance metadata service is disabled")]
    NotFound,
    /// A source is incomplete.
    #[error("{setting} is missing or invalid")]
    Invalid {
        /// The variable, or the setting of the profile.
        setting: &'static str,
    },
    /// Profiles name each other.
    #[error("source_profile leads through more than {SOURCE_PROFILES_MAX} profiles")]
    Cycle,
    /// The profile cannot be used.
    #[error(transparent)]
    Profile(ProfileError),
}

/// The default chain for one entry of `prometheus.yml`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefaultChain {
    /// The environment.
    pub variables: CredentialVariables,
    /// The `profile` of the entry, which takes precedence over credentials in the environment.
    pub profile: Option<String>,
    /// The `region` of the entry.
    pub region: Option<String>,
    /// `--aws.sts-endpoint`.
    pub sts_endpoint: Option<String>,
    /// `--egress.service-proxy`, through which STS is reached.
    pub proxy: Option<ProxyConfig>,
}

/// The contents of `~/.aws/credentials` and `~/.aws/config`.
struct SharedFiles {
    credentials: String,
    config: String,
}

impl SharedFiles {
    fn profile(&self, name: &str) -> Option<ProfileSettings<'_>> {
        ProfileSettings::find(&[self.credentials.as_str(), self.config.as_str()], name)
    }
}

impl DefaultChain {
    /// Returns the region of the entry, of the environment or of the profile.
    ///
    /// # Errors
    /// A file exists and cannot be read.
    pub async fn region(&self) -> Result<Option<String>, CredentialsError> {
        if let Some(region) = self.region.as_deref().or(self.either("AWS_REGION", "AWS_DEFAULT_REGION")) {
            return Ok(Some(region.to_owned()));
        }
        let files = self.files().await?;
        Ok(files.profile(self.named_profile().unwrap_or("default")).and_then(|settings| settings.get("region")).map(str::to_owned))
    }

    /// Returns the URL that the environment sets for a service.
    #[must_use]
    pub fn endpoint(&self, service: Service) -> Option<String> {
        self.either(&format!("AWS_ENDPOINT_URL_{}", service.as_str().to_ascii_uppercase()), "AWS_ENDPOINT_URL").map(str::to_owned)
    }

    pub(super) fn fetch<'a>(&'a self, clock: &'a dyn Clock) -> BoxFuture<'a, Fetched> {
        Box::pin(async move {
            if self.profile.is_none() {
                if let Some(keys) = self.environment_keys() {
                    return keys;
                }
                if let Some(token_file) = self.variables.get("AWS_WEB_IDENTITY_TOKEN_FILE") {
                    let role_arn = self.variables.get("AWS_ROLE_ARN").ok_or(invalid("AWS_ROLE_ARN"))?;
                    return self.web_identity(token_file, role_arn, self.variables.get("AWS_ROLE_SESSION_NAME")).await;
                }
            }
            let files = self.files().await?;
            let name = self.named_profile().or(files.profile("default").map(|_| "default"));
            match name {
                Some(name) => self.profile_credentials(&files, name, 0, clock).await,
                None => self.host_role(clock).await,
            }
        })
    }

    fn either(&self, name: &str, other: &str) -> Option<&str> {
        self.variables.get(name).or(self.variables.get(other))
    }

    fn named_profile(&self) -> Option<&str> {
        self.profile.as_deref().or(self.either("AWS_PROFILE", "AWS_DEFAULT_PROFILE"))
    }

    fn ca_file(&self) -> Option<PathBuf> {
        self.variables.get("AWS_CA_BUNDLE").map(PathBuf::from)
    }

    async fn files(&self) -> Result<SharedFiles, CredentialsError> {
        let credentials = self.file("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials").await?;
        Ok(SharedFiles { credentials, config: self.file("AWS_CONFIG_FILE", ".aws/config").await? })
    }

    /// A missing file is empty.
    async fn file(&self, variable: &str, in_home: &str) -> Result<String, CredentialsError> {
        let default = self.variables.get("HOME").map(|home| Path::new(home).join(in_home));
        let path = self.variables.get(variable).map(PathBuf::from).or(default);
        let existing = task::blocking(move || path.filter(|path| path.is_file())).await.ok().flatten();
        match existing {
            Some(path) => fetch::read(&path).await,
            None => Ok(String::new()),
        }
    }

    fn environment_keys(&self) -> Option<Fetched> {
        let id = self.either("AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY")?;
        let secret = self.either("AWS_SECRET_ACCESS_KEY", "AWS_SECRET_KEY")?;
        let keys = Credentials::checked(id, secret, self.variables.get("AWS_SESSION_TOKEN"));
        Some(keys.map(|keys| (keys, None)).ok_or(invalid("AWS_ACCESS_KEY_ID or AWS_SESSION_TOKEN")))
    }

    /// `depth` counts the profiles that have led to this one.
    fn profile_credentials<'a>(
        &'a self,
        files: &'a SharedFiles,
        name: &'a str,
        depth: usize,
        clock: &'a dyn Clock,
    ) -> BoxFuture<'a, Fetched> {
        Box::pin(async move {
            if depth > SOURCE_PROFILES_MAX {
                return Err(ChainError::Cycle.into());
            }
            let settings = files.profile(name).ok_or_else(|| ChainError::Profile(ProfileError::NotFound { name: name.to_owned() }))?;
            let has_keys = settings.get("aws_access_key_id").is_some();
            // A source with keys ends the chain, so a profile can be its own source.
            let role_arn = settings.get("role_arn").filter(|_| depth == 0 || !has_keys);
            let own = if let Some(source) = role_arn.and(settings.get("source_profile")) {
                self.profile_credentials(files, source, depth + 1, clock).await?
            } else if has_keys || settings.get("sso_session").or(settings.get("sso_start_url")).or(settings.get("login_session")).is_some()
            {
                // The error names a source that is not supported.
                (profile::access_key(&settings, name).map_err(ChainError::Profile)?, None)
            } else if let Some(source) = settings.get("credential_source") {
                self.named_source(source, clock).await?
            } else if let Some(token_file) = settings.get("web_identity_token_file") {
                let role_arn = role_arn.ok_or(invalid("role_arn of the profile"))?;
                return self.web_identity(token_file, role_arn, settings.get("role_session_name")).await;
            } else if let Some(command) = settings.get("credential_process") {
                process::credentials(command, clock.now_ms()).await?
            } else {
                self.host_role(clock).await?
            };
            match role_arn {
                Some(role_arn) => self.assume_role(&own.0, role_form(role_arn, &settings), clock).await,
                None => Ok(own),
            }
        })
    }

    async fn named_source(&self, source: &str, clock: &dyn Clock) -> Fetched {
        match source {
            "Environment" => self.environment_keys().ok_or(invalid("AWS_ACCESS_KEY_ID or AWS_SECRET_ACCESS_KEY"))?,
            "EcsContainer" => self.container_role(self.container_url().ok_or(invalid("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"))?).await,
            "Ec2InstanceMetadata" => self.instance_role(clock).await,
            _ => Err(invalid("credential_source of the profile")),
        }
    }

    async fn host_role(&self, clock: &dyn Clock) -> Fetched {
        match self.container_url() {
            Some(url) => self.container_role(url).await,
            None => self.instance_role(clock).await,
        }
    }

    fn container_url(&self) -> Option<String> {
        let relative = self.variables.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(|path| format!("{ECS_AGENT}{path}"));
        relative.or_else(|| self.variables.get("AWS_CONTAINER_CREDENTIALS_FULL_URI").map(str::to_owned))
    }

    async fn container_role(&self, url: String) -> Fetched {
        let token = match self.variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            Some(file) => Some(fetch::read_token(Path::new(file)).await?),
            None => self.variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned),
        };
        let request = token.iter().fold(Request::get(url), |request, token| request.header(AUTHORIZATION, token)).body(Bytes::new());
        let body = exchange(CONTAINER, &OnceCell::new(), ServiceRoute::direct(self.ca_file()), request, token.as_deref()).await?;
        checked(CONTAINER, serde_json::from_slice(&body).ok())
    }

    async fn instance_role(&self, clock: &dyn Clock) -> Fetched {
        let source = self.variables.instance_role().ok_or(ChainError::NotFound)?;
        Box::pin(fetch::fetch(&source, &OnceCell::new(), clock)).await
    }

    async fn sts_region(&self) -> Result<String, CredentialsError> {
        Ok(self.region().await?.unwrap_or_else(|| "us-east-1".to_owned()))
    }

    fn sts_url(&self, region: &str) -> String {
        self.sts_endpoint.clone().or_else(|| self.endpoint(Service::Sts)).unwrap_or_else(|| super::endpoint("sts", region))
    }

    async fn web_identity(&self, token_file: &str, role_arn: &str, session_name: Option<&str>) -> Fetched {
        let identity = WebIdentity {
            token_file: token_file.into(),
            role_arn: role_arn.to_owned(),
            session_name: SESSION_NAME,
            sts_endpoint: self.sts_url(&self.sts_region().await?),
            ca_file: self.ca_file(),
            proxy: self.proxy.clone(),
        };
        fetch::assume_role(&identity, session_name.unwrap_or(SESSION_NAME), &OnceCell::new()).await
    }

    async fn assume_role(&self, own: &Credentials, form: String, clock: &dyn Clock) -> Fetched {
        let region = self.sts_region().await?;
        let url = url::Url::parse(&self.sts_url(&region)).map_err(|_| invalid("the URL of STS"))?;
        let query = Query { service: Service::Sts, region: &region, url: &url, content_type: FORM_TYPE, body: form.as_bytes() };
        let mut request = Request::post(url.as_str()).header(CONTENT_TYPE, FORM_TYPE);
        for (name, value) in query.sign(own, clock.now_ms()).ok_or(invalid("the region"))? {
            request = request.header(name, value);
        }
        let token = own.session_token.as_ref().map(SecretText::expose);
        let route = ServiceRoute { ca_file: self.ca_file(), proxy: self.proxy.clone() };
        fetch::from_sts(&exchange(STS, &OnceCell::new(), route, request.body(form.into()), token).await?)
    }
}

fn role_form(role_arn: &str, settings: &ProfileSettings<'_>) -> String {
    super::role::form(role_arn, settings.get("external_id").unwrap_or_default(), settings.get("role_session_name").unwrap_or(SESSION_NAME))
}

fn invalid(setting: &'static str) -> CredentialsError {
    ChainError::Invalid { setting }.into()
}
