//! Settings of the backup store and the backup schedule.

use super::resolve::Reader;
use super::settings as s;
use super::value::{self, ValueError};
use super::{AwsConfig, CredentialSource, SecretText, WebIdentity};
use std::path::PathBuf;
use std::time::Duration;

/// Where backups go, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupConfig {
    /// The store. Without one there are no backups.
    pub location: Option<BackupLocation>,
    /// The URL of the server, or `None` for that of the cloud provider.
    pub endpoint: Option<String>,
    /// CAs that verify the server, or `None` for those of the system.
    pub ca_file: Option<PathBuf>,
    /// The settings for `s3://`.
    pub s3: S3Config,
    /// The key of the service account for `gs://`.
    pub gcs_key_file: Option<PathBuf>,
    /// The settings for `az://`.
    pub azure: Option<AzureConfig>,
    /// The time between scheduled backups.
    pub interval: Option<Duration>,
    /// The number of scheduled backups to keep.
    pub keep: usize,
    /// How long the last scheduled backup before a large deletion is kept in addition.
    pub keep_deleted: Duration,
    /// Bytes per second that this node uploads or verifies. 0 is unlimited.
    pub rate: u64,
    /// The time allowed for one operation on the store.
    pub timeout: Duration,
}

/// A backup store.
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

pub(super) fn read(reader: &mut Reader<'_>, aws: &AwsConfig) -> BackupConfig {
    let location = reader.read(&s::BACKUP_URL, location);
    let endpoint = reader.read(&s::BACKUP_ENDPOINT, value::optional_url);
    let region = reader.read(&s::BACKUP_REGION, value::region);
    let ca_file = reader.read(&s::BACKUP_CA_FILE, value::optional_path);
    let config = BackupConfig {
        location,
        endpoint,
        s3: S3Config {
            credentials: credentials(reader, &region, ca_file.clone()).or_else(|| aws.credentials.clone()),
            region,
            is_virtual_hosted: reader.read(&s::BACKUP_VIRTUAL_HOSTED, value::boolean),
            sse_kms_key: reader.read(&s::BACKUP_SSE_KMS_KEY, value::optional_text),
        },
        ca_file,
        gcs_key_file: reader.read(&s::BACKUP_GCS_KEY_FILE, value::optional_path),
        azure: azure(reader),
        interval: reader.read(&s::BACKUP_INTERVAL, value::interval),
        keep: reader.read(&s::BACKUP_KEEP, value::count),
        keep_deleted: reader.read(&s::BACKUP_KEEP_DELETED, value::duration),
        rate: reader.read(&s::BACKUP_RATE, value::bytes),
        timeout: reader.read(&s::BACKUP_TIMEOUT, value::positive_duration),
    };
    check(reader, &config);
    config
}

fn check(reader: &mut Reader<'_>, config: &BackupConfig) {
    let service = match &config.location {
        Some(BackupLocation::Bucket { service, .. }) => Some(*service),
        _ => None,
    };
    let needed = match service {
        Some(BucketService::S3) if config.s3.credentials.is_none() => {
            Some("backup.access_key, backup.credentials_file or backup.web_identity_token_file, or aws.credentials")
        }
        Some(BucketService::Gcs) if config.gcs_key_file.is_none() => Some("backup.gcs_key_file"),
        Some(BucketService::Azure) if config.azure.is_none() => Some(
            "backup.azure_account, and either backup.azure_key or backup.azure_token_file with backup.azure_client_id and \
             backup.azure_tenant_id",
        ),
        _ => None,
    };
    if let Some(needed) = needed {
        reader.needs(&s::BACKUP_URL, needed);
    }
    // Another store would ignore the key, and the backups would not be encrypted with it.
    if service != Some(BucketService::S3) {
        reader.refuse_without(&[&s::BACKUP_SSE_KMS_KEY], "an s3:// store in backup.url");
    }
    if config.s3.is_virtual_hosted && config.endpoint.as_deref().is_some_and(has_ip_address) {
        reader.needs(&s::BACKUP_VIRTUAL_HOSTED, "a host name in backup.endpoint, not an IP address");
    }
    if config.interval.is_some() && config.location.is_none() {
        reader.needs(&s::BACKUP_INTERVAL, "backup.url");
    }
}

fn has_ip_address(url: &str) -> bool {
    let is_address = |host: &str| host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
    url.parse::<axum::http::Uri>().is_ok_and(|url| url.host().is_some_and(is_address))
}

fn credentials(reader: &mut Reader<'_>, region: &str, ca_file: Option<PathBuf>) -> Option<CredentialSource> {
    let access_key = reader.read(&s::BACKUP_ACCESS_KEY, value::optional_access_key);
    let secret_key = reader.read(&s::BACKUP_SECRET_KEY, value::optional_secret);
    let file = reader.read(&s::BACKUP_CREDENTIALS_FILE, value::optional_path);
    let token_file = reader.read(&s::BACKUP_WEB_IDENTITY_TOKEN_FILE, value::optional_path);
    let role_arn = reader.read(&s::BACKUP_ROLE_ARN, |text| Ok(Some(text.to_owned()).filter(|arn| !arn.is_empty())));
    let sts_endpoint = reader.read(&s::BACKUP_STS_ENDPOINT, value::optional_url).unwrap_or_else(|| crate::aws::endpoint("sts", region));
    for (is_alone, given, needed) in [
        (access_key.is_some() && secret_key.is_none(), &s::BACKUP_ACCESS_KEY, "backup.secret_key"),
        (secret_key.is_some() && access_key.is_none(), &s::BACKUP_SECRET_KEY, "backup.access_key"),
        (token_file.is_some() && role_arn.is_none(), &s::BACKUP_WEB_IDENTITY_TOKEN_FILE, "backup.role_arn"),
        (role_arn.is_some() && token_file.is_none(), &s::BACKUP_ROLE_ARN, "backup.web_identity_token_file"),
    ] {
        if is_alone {
            reader.needs(given, needed);
        }
    }
    let key = access_key.zip(secret_key).map(|(id, secret)| CredentialSource::Keys(id, secret));
    let profile = file.map(|file| CredentialSource::Profile { file, name: "default".to_owned() });
    let identity = |(token_file, role_arn)| WebIdentity { token_file, role_arn, session_name: "flotilla-backup", sts_endpoint, ca_file };
    key.or(profile).or(token_file.zip(role_arn).map(identity).map(CredentialSource::WebIdentity))
}

/// Returns `None` unless the account and exactly one kind of credentials are set.
fn azure(reader: &mut Reader<'_>) -> Option<AzureConfig> {
    let account = reader.read(&s::BACKUP_AZURE_ACCOUNT, azure_account);
    let key = reader.read(&s::BACKUP_AZURE_KEY, value::optional_secret);
    let token_file = reader.read(&s::BACKUP_AZURE_TOKEN_FILE, value::optional_path);
    let client_id = reader.read(&s::BACKUP_AZURE_CLIENT_ID, value::optional_text);
    let tenant_id = reader.read(&s::BACKUP_AZURE_TENANT_ID, value::optional_text);
    let authority = reader.read(&s::BACKUP_AZURE_AUTHORITY, value::optional_url);
    let credentials = match (key, token_file) {
        (Some(key), None) => AzureCredentials::Key(key),
        (None, Some(token_file)) => {
            AzureCredentials::WorkloadIdentity { token_file, client_id: client_id?, tenant_id: tenant_id?, authority: authority? }
        }
        _ => return None,
    };
    Some(AzureConfig { account: account?, credentials })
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
