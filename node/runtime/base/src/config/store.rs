//! The settings of an object store, which the sections `backup` and `cold` share.

use super::resolve::Reader;
use super::value::{self, ValueError};
use super::{AwsConfig, CredentialSource, SecretText, Setting, WebIdentity, settings};
use std::path::PathBuf;
use std::time::Duration;

/// The location of the backup store or the cold store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupLocation {
    /// A folder that all nodes share.
    Folder(PathBuf),
    /// A bucket, or a container of Azure.
    Bucket {
        /// Its protocol.
        service: BucketService,
        /// Its name.
        name: String,
        /// The key prefix, without slashes at its ends. It may be empty.
        prefix: String,
    },
}

/// The protocol of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BucketService {
    /// `s3://`.
    S3,
    /// `gs://`: Google Cloud Storage.
    Gcs,
    /// `az://`: Azure Blob Storage.
    Azure,
}

/// Access to an S3 bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Config {
    /// The region of the bucket.
    pub region: String,
    /// The credentials in `backup.*`, or else the node's.
    pub credentials: Option<CredentialSource>,
    /// Whether the bucket is named in the host instead of the path.
    pub is_virtual_hosted: bool,
    /// The KMS key with which the server encrypts new objects.
    pub sse_kms_key: Option<String>,
}

/// Access to Azure Blob Storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AzureConfig {
    /// The storage account.
    pub account: String,
    /// The credentials.
    pub credentials: AzureCredentials,
}

/// Credentials for Azure Blob Storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AzureCredentials {
    /// An access key of the storage account.
    Key(SecretText),
    /// A token that Microsoft Entra ID exchanges for an access token.
    WorkloadIdentity {
        /// The file with the token.
        token_file: PathBuf,
        /// The ID of the application or managed identity.
        client_id: String,
        /// The ID of its tenant.
        tenant_id: String,
        /// The URL of Microsoft Entra ID.
        authority: String,
    },
}

/// Where an object store is, and how to reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// What messages call the store. It is also the section of its settings, such as `backup`.
    pub name: &'static str,
    /// The location, or `None` if no store is configured.
    pub location: Option<BackupLocation>,
    /// The URL of the server, or `None` for that of the cloud provider.
    pub endpoint: Option<String>,
    /// CAs that verify the server, or `None` for those of the system.
    pub ca_file: Option<PathBuf>,
    /// `--egress.service-proxy`.
    pub proxy: Option<super::ProxyConfig>,
    /// The settings for `s3://`.
    pub s3: S3Config,
    /// The key of the service account for `gs://`.
    pub gcs_key_file: Option<PathBuf>,
    /// The settings for `az://`.
    pub azure: Option<AzureConfig>,
    /// The time allowed for one operation.
    pub timeout: Duration,
}

/// A section of the configuration that describes a store.
#[derive(Clone, Copy)]
pub(super) struct Section {
    pub(super) name: &'static str,
    /// The name of its sessions at STS.
    pub(super) session_name: &'static str,
}

impl Section {
    pub(super) fn read(self, reader: &mut Reader<'_>, aws: &AwsConfig) -> StoreConfig {
        let location = reader.read(self.setting("url"), location);
        let endpoint = reader.read(self.setting("endpoint"), value::optional_url);
        let region = reader.read(self.setting("region"), value::region);
        let ca_file = reader.read(self.setting("ca_file"), value::optional_path);
        let store = StoreConfig {
            name: self.name,
            location,
            endpoint,
            s3: S3Config {
                credentials: self.credentials(reader, &region, ca_file.clone()).or_else(|| aws.credentials.clone()),
                region,
                is_virtual_hosted: reader.read(self.setting("virtual_hosted"), value::boolean),
                sse_kms_key: reader.read(self.setting("sse_kms_key"), value::optional_text),
            },
            ca_file,
            proxy: reader.service_proxy.clone(),
            gcs_key_file: reader.read(self.setting("gcs_key_file"), value::optional_path),
            azure: self.azure(reader),
            timeout: reader.read(self.setting("timeout"), value::positive_duration),
        };
        self.check(reader, &store);
        store
    }

    fn setting(self, name: &str) -> &'static Setting {
        settings::by_key(&format!("{}.{name}", self.name)).expect("both sections have all settings of a store, which a test checks")
    }

    fn check(self, reader: &mut Reader<'_>, store: &StoreConfig) {
        let section = self.name;
        let service = match &store.location {
            Some(BackupLocation::Bucket { service, .. }) => Some(*service),
            _ => None,
        };
        let needed = match service {
            Some(BucketService::S3) if store.s3.credentials.is_none() => {
                Some(format!("{section}.access_key, {section}.credentials_file or {section}.web_identity_token_file, or aws.credentials"))
            }
            Some(BucketService::Gcs) if store.gcs_key_file.is_none() => Some(format!("{section}.gcs_key_file")),
            Some(BucketService::Azure) if store.azure.is_none() => Some(format!(
                "{section}.azure_account, and either {section}.azure_key or {section}.azure_token_file with {section}.azure_client_id and \
                 {section}.azure_tenant_id"
            )),
            _ => None,
        };
        if let Some(needed) = needed {
            reader.needs(self.setting("url"), &needed);
        }
        // Another store would ignore the key, and the objects would not be encrypted with it.
        if service != Some(BucketService::S3) {
            reader.refuse_without(&[self.setting("sse_kms_key")], &format!("an s3:// store in {section}.url"));
        }
        if store.s3.is_virtual_hosted && store.endpoint.as_deref().is_some_and(has_ip_address) {
            reader.needs(self.setting("virtual_hosted"), &format!("a host name in {section}.endpoint, not an IP address"));
        }
    }

    fn credentials(self, reader: &mut Reader<'_>, region: &str, ca_file: Option<PathBuf>) -> Option<CredentialSource> {
        let access_key = reader.read(self.setting("access_key"), value::optional_access_key);
        let secret_key = reader.read(self.setting("secret_key"), value::optional_secret);
        let file = reader.read(self.setting("credentials_file"), value::optional_path);
        let token_file = reader.read(self.setting("web_identity_token_file"), value::optional_path);
        let role_arn = reader.read(self.setting("role_arn"), |text| Ok(Some(text.to_owned()).filter(|arn| !arn.is_empty())));
        let sts_endpoint =
            reader.read(self.setting("sts_endpoint"), value::optional_url).unwrap_or_else(|| crate::aws::endpoint("sts", region));
        for (is_alone, given, needed) in [
            (access_key.is_some() && secret_key.is_none(), "access_key", "secret_key"),
            (secret_key.is_some() && access_key.is_none(), "secret_key", "access_key"),
            (token_file.is_some() && role_arn.is_none(), "web_identity_token_file", "role_arn"),
            (role_arn.is_some() && token_file.is_none(), "role_arn", "web_identity_token_file"),
        ] {
            if is_alone {
                reader.needs(self.setting(given), self.setting(needed).key);
            }
        }
        let key = access_key.zip(secret_key).map(|(id, secret)| CredentialSource::Keys(id, secret));
        let profile = file.map(|file| CredentialSource::Profile { file, name: "default".to_owned() });
        let proxy = reader.service_proxy.clone();
        let identity =
            |(token_file, role_arn)| WebIdentity { token_file, role_arn, session_name: self.session_name, sts_endpoint, ca_file, proxy };
        key.or(profile).or(token_file.zip(role_arn).map(identity).map(CredentialSource::WebIdentity))
    }

    /// Returns `None` unless the account and exactly one kind of credentials are set.
    fn azure(self, reader: &mut Reader<'_>) -> Option<AzureConfig> {
        let account = reader.read(self.setting("azure_account"), azure_account);
        let key = reader.read(self.setting("azure_key"), value::optional_secret);
        let token_file = reader.read(self.setting("azure_token_file"), value::optional_path);
        let client_id = reader.read(self.setting("azure_client_id"), value::optional_text);
        let tenant_id = reader.read(self.setting("azure_tenant_id"), value::optional_text);
        let authority = reader.read(self.setting("azure_authority"), value::optional_url);
        let credentials = match (key, token_file) {
            (Some(key), None) => AzureCredentials::Key(key),
            (None, Some(token_file)) => {
                AzureCredentials::WorkloadIdentity { token_file, client_id: client_id?, tenant_id: tenant_id?, authority: authority? }
            }
            _ => return None,
        };
        Some(AzureConfig { account: account?, credentials })
    }
}

fn has_ip_address(url: &str) -> bool {
    let is_address = |host: &str| host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
    url.parse::<axum::http::Uri>().is_ok_and(|url| url.host().is_some_and(is_address))
}

fn azure_account(text: &str) -> Result<Option<String>, ValueError> {
    let is_valid = text.len() <= 24 && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    if is_valid { value::optional_text(text) } else { Err(ValueError::AzureAccount) }
}

fn location(text: &str) -> Result<Option<BackupLocation>, ValueError> {
    let (service, rest) = match text.split_once("://") {
        None if text.is_empty() => return Ok(None),
        Some(("file", path)) if path.starts_with('/') => return Ok(Some(BackupLocation::Folder(path.into()))),
        Some(("s3", rest)) => (BucketService::S3, rest),
        Some(("gs", rest)) => (BucketService::Gcs, rest),
        Some(("az", rest)) => (BucketService::Azure, rest),
        _ => return Err(ValueError::BackupUrl),
    };
    let rest = rest.trim_end_matches('/');
    let is_name = |part: &str| !matches!(part, "" | "." | "..") && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.=".contains(c));
    if !rest.split('/').all(is_name) {
        return Err(ValueError::BackupUrl);
    }
    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    Ok(Some(BackupLocation::Bucket { service, name: name.to_owned(), prefix: prefix.to_owned() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_an_absolute_folder_or_a_bucket() {
        assert_eq!(location("file:///a b"), Ok(Some(BackupLocation::Folder("/a b".into()))));
        for (scheme, service) in [("s3", BucketService::S3), ("gs", BucketService::Gcs), ("az", BucketService::Azure)] {
            let bucket = BackupLocation::Bucket { service, name: "b".into(), prefix: "p/q".into() };
            assert_eq!(location(&format!("{scheme}://b/p/q/")), Ok(Some(bucket)));
        }
        for text in ["/a", "file://a", "s3://", "s3://key:secret@b", "s3://b/../c", "s3://b?x=1", "ftp://b"] {
            assert_eq!(location(text), Err(ValueError::BackupUrl), "{text}");
        }
    }
}
