//! Settings of the node's own AWS credentials, and of the SNS topics to which workspaces may publish with them.

use super::resolve::Reader;
use super::settings as s;
use super::value::{self, ValueError};
use super::{AwsConfig, SecretText, Setting};
use std::path::PathBuf;

/// Where AWS credentials come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CredentialSource {
    /// An access key and its secret.
    Keys(String, SecretText),
    /// A profile of a credentials file.
    Profile {
        /// The file.
        file: PathBuf,
        /// The name of the profile.
        name: String,
    },
    /// A token that STS exchanges for temporary credentials.
    WebIdentity(WebIdentity),
    /// A token that the EKS Pod Identity agent exchanges for temporary credentials.
    PodIdentity {
        /// The URL of the agent.
        endpoint: String,
        /// The file with the token.
        token_file: PathBuf,
    },
    /// The role of the EC2 instance.
    InstanceRole {
        /// The URL of the instance metadata service, without a slash at the end.
        endpoint: String,
    },
    /// The first source that the environment names.
    DefaultChain(Box<crate::aws::DefaultChain>),
}

/// A role that is assumed with a web identity token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebIdentity {
    /// The file with the token.
    pub token_file: PathBuf,
    /// The role.
    pub role_arn: String,
    /// The session name, which trust policies and CloudTrail see.
    pub session_name: &'static str,
    /// The URL of STS.
    pub sts_endpoint: String,
    /// CAs that verify STS, or `None` for those of the system.
    pub ca_file: Option<PathBuf>,
    /// `--egress.service-proxy`.
    pub proxy: Option<super::ProxyConfig>,
}

/// Publishing to SNS with the node's credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnsConfig {
    /// Which workspace may publish to which topics. Never empty.
    pub allow: Vec<TopicGrant>,
    /// The URL of SNS, or `None` for that of each topic's region.
    pub endpoint: Option<String>,
    /// The node's credentials.
    pub credentials: CredentialSource,
}

/// One item of `sns.allow`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicGrant {
    /// A workspace ID, or `*`. Aliases do not count, because tenants choose them.
    workspace: String,
    /// The ARN of a topic. Its name may end in `*`.
    topic: String,
}

impl TopicGrant {
    /// Reads `WORKSPACE=ARN`.
    ///
    /// # Errors
    /// [`ValueError::TopicGrant`].
    pub fn parse(text: &str) -> Result<Self, ValueError> {
        let is_workspace = |id: &str| id == "*" || (!id.is_empty() && id.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b)));
        let is_topic =
            |arn: &str| topic_region(&arn.strip_suffix('*').map_or_else(|| arn.to_owned(), |start| format!("{start}a"))).is_some();
        let parts = text.split_once('=').map(|(workspace, topic)| (workspace.trim(), topic.trim()));
        let (workspace, topic) = parts
            .filter(|(workspace, topic)| is_workspace(workspace) && is_topic(topic))
            .ok_or_else(|| ValueError::TopicGrant { text: text.to_owned() })?;
        Ok(Self { workspace: workspace.to_owned(), topic: topic.to_owned() })
    }

    /// Returns whether the grant applies to the workspace with this ID.
    #[must_use]
    pub fn is_for(&self, workspace: &str) -> bool {
        self.workspace == "*" || self.workspace == workspace
    }

    /// Returns whether the grant includes a topic.
    #[must_use]
    pub fn includes(&self, topic: &str) -> bool {
        self.topic.strip_suffix('*').map_or(self.topic == topic, |start| topic.starts_with(start))
    }
}

/// Returns the region of a topic, or `None` if `arn` is not the ARN of an SNS topic.
#[must_use]
pub fn topic_region(arn: &str) -> Option<String> {
    let auth::Arn { service, region, account, resource, .. } = arn.parse().ok()?;
    let is_name = resource.len() <= 256 && resource.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    value::region(&region).ok().filter(|_| service == "sns" && is_name && value::account_id(&account).is_ok())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Keys,
    Profile,
    WebIdentity,
    PodIdentity,
    InstanceRole,
}

/// Each kind of source that has settings, how it is chosen, and those settings.
static KINDS: [(Kind, &str, &[&Setting]); 4] = [
    (Kind::Keys, "aws.credentials=keys", &[&s::AWS_ACCESS_KEY, &s::AWS_SECRET_KEY]),
    (Kind::Profile, "aws.credentials=profile", &[&s::AWS_CREDENTIALS_FILE, &s::AWS_PROFILE]),
    (Kind::WebIdentity, "aws.credentials=web-identity", &[&s::AWS_WEB_IDENTITY_TOKEN_FILE, &s::AWS_ROLE_ARN]),
    (Kind::PodIdentity, "aws.credentials=pod-identity", &[&s::AWS_POD_IDENTITY_ENDPOINT, &s::AWS_POD_IDENTITY_TOKEN_FILE]),
];

pub(super) fn read(reader: &mut Reader<'_>) -> AwsConfig {
    let region = reader.read(&s::AWS_REGION, value::region);
    let account_id = reader.read(&s::AWS_ACCOUNT_ID, value::account_id);
    let sts_endpoint = reader.read(&s::AWS_STS_ENDPOINT, value::optional_url);
    let credentials = credentials(reader, sts_endpoint.clone().unwrap_or_else(|| crate::aws::endpoint("sts", &region)));
    let allow: Vec<_> = reader.read(&s::SNS_ALLOW, |text| value::items(text).map(TopicGrant::parse).collect());
    let endpoint = reader.read(&s::SNS_ENDPOINT, value::optional_url);
    if !allow.is_empty() && credentials.is_none() {
        reader.needs(&s::SNS_ALLOW, "aws.credentials");
    }
    let sns = credentials.clone().filter(|_| !allow.is_empty()).map(|credentials| SnsConfig { allow, endpoint, credentials });
    AwsConfig { region, account_id, credentials, sts_endpoint, sns }
}

fn credentials(reader: &mut Reader<'_>, sts_endpoint: String) -> Option<CredentialSource> {
    let kind = reader.read(&s::AWS_CREDENTIALS, kind);
    let access_key = reader.read(&s::AWS_ACCESS_KEY, value::optional_access_key);
    let secret_key = reader.read(&s::AWS_SECRET_KEY, value::optional_secret);
    let file = reader.read(&s::AWS_CREDENTIALS_FILE, value::optional_path);
    let name = reader.read(&s::AWS_PROFILE, value::name);
    let web_token_file = reader.read(&s::AWS_WEB_IDENTITY_TOKEN_FILE, value::optional_path);
    let role_arn = reader.read(&s::AWS_ROLE_ARN, value::optional_text);
    let pod_endpoint = reader.read(&s::AWS_POD_IDENTITY_ENDPOINT, value::optional_url);
    let token_file = reader.read(&s::AWS_POD_IDENTITY_TOKEN_FILE, value::path);
    for (_, choice, settings) in KINDS.iter().filter(|(other, ..)| Some(*other) != kind) {
        reader.refuse_without(settings, choice);
    }
    let (source, needed) = match kind? {
        Kind::Keys => {
            (access_key.zip(secret_key).map(|(id, secret)| CredentialSource::Keys(id, secret)), "aws.access_key and aws.secret_key")
        }
        Kind::Profile => (file.map(|file| CredentialSource::Profile { file, name }), "aws.credentials_file"),
        Kind::WebIdentity => {
            let proxy = reader.service_proxy.clone();
            let identity =
                |(token_file, role_arn)| WebIdentity { token_file, role_arn, session_name: "flotilla", sts_endpoint, ca_file: None, proxy };
            (web_token_file.zip(role_arn).map(identity).map(CredentialSource::WebIdentity), "aws.web_identity_token_file and aws.role_arn")
        }
        Kind::PodIdentity => {
            (pod_endpoint.map(|endpoint| CredentialSource::PodIdentity { endpoint, token_file }), "aws.pod_identity_endpoint")
        }
        Kind::InstanceRole => (
            instance_role(|name| std::env::var_os(name).unwrap_or_default().to_string_lossy().into_owned()),
            "AWS_EC2_METADATA_DISABLED not to be true, and AWS_EC2_METADATA_SERVICE_ENDPOINT to be unset or an http or https URL",
        ),
    };
    if source.is_none() {
        reader.needs(&s::AWS_CREDENTIALS, needed);
    }
    source
}

/// Returns `None` if the environment disables the instance metadata service or has an invalid URL for it. An unset variable is empty.
pub(super) fn instance_role(variable: impl Fn(&str) -> String) -> Option<CredentialSource> {
    if variable("AWS_EC2_METADATA_DISABLED").trim().eq_ignore_ascii_case("true") {
        return None;
    }
    let endpoint = value::optional_url(&variable("AWS_EC2_METADATA_SERVICE_ENDPOINT")).ok()?;
    Some(CredentialSource::InstanceRole { endpoint: endpoint.unwrap_or_else(|| "http://169.254.169.254".to_owned()) })
}

fn kind(text: &str) -> Result<Option<Kind>, ValueError> {
    match text {
        "" => Ok(None),
        "keys" => Ok(Some(Kind::Keys)),
        "profile" => Ok(Some(Kind::Profile)),
        "web-identity" => Ok(Some(Kind::WebIdentity)),
        "pod-identity" => Ok(Some(Kind::PodIdentity)),
        "instance-role" => Ok(Some(Kind::InstanceRole)),
        _ => Err(ValueError::Word { text: text.to_owned(), expected: "keys, profile, web-identity, pod-identity, instance-role" }),
    }
}
