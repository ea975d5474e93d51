//! Settings of the backup store and the backup schedule.

use super::resolve::Reader;
use super::settings as s;
use super::value::{self, ValueError};
use super::{Fact, SecretText};
use std::path::PathBuf;
use std::time::Duration;

/// Where backups go, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupConfig {
    /// The store. Without one there are no backups.
    pub location: Option<BackupLocation>,
    /// The URL of the S3 server, or `None` for AWS.
    pub endpoint: Option<String>,
    /// The region of the bucket.
    pub region: String,
    /// CAs that verify the server, or `None` for those of the system.
    pub ca_file: Option<PathBuf>,
    /// Credentials for S3.
    pub credentials: Option<BackupCredentials>,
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
    /// An S3 bucket.
    S3 {
        /// Its name.
        bucket: String,
        /// The key prefix, without slashes at its ends. It may be empty.
        prefix: String,
    },
}

/// The one source of credentials that the operator has configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupCredentials {
    /// An access key and its secret.
    Key(String, SecretText),
    /// The profile `default` of a credentials file.
    File(PathBuf),
    /// A token that STS exchanges for temporary credentials.
    WebIdentity {
        /// The file with the token.
        token_file: PathBuf,
        /// The role to assume.
        role_arn: String,
        /// The URL of STS, or `None` for that of the region.
        sts_endpoint: Option<String>,
    },
}

pub(super) fn read(reader: &mut Reader<'_>) -> BackupConfig {
    let config = BackupConfig {
        location: reader.read(&s::BACKUP_URL, location),
        endpoint: reader.read(&s::BACKUP_ENDPOINT, value::optional_url),
        region: reader.read(&s::BACKUP_REGION, value::region),
        ca_file: reader.read(&s::BACKUP_CA_FILE, value::optional_path),
        credentials: credentials(reader),
        interval: reader.read(&s::BACKUP_INTERVAL, value::interval),
        keep: reader.read(&s::BACKUP_KEEP, value::count),
        keep_deleted: reader.read(&s::BACKUP_KEEP_DELETED, value::duration),
        rate: reader.read(&s::BACKUP_RATE, value::bytes),
        timeout: reader.read(&s::BACKUP_TIMEOUT, value::positive_duration),
    };
    if matches!(config.location, Some(BackupLocation::S3 { .. })) && config.credentials.is_none() {
        needs(reader, &s::BACKUP_URL, "backup.access_key, backup.credentials_file or backup.web_identity_token_file");
    }
    if config.interval.is_some() && config.location.is_none() {
        needs(reader, &s::BACKUP_INTERVAL, "backup.url");
    }
    config
}

fn needs(reader: &mut Reader<'_>, given: &'static s::Setting, needed: &'static str) {
    let origin = reader.origin(given);
    reader.problem(origin, Fact::Needs { key: given.key, needed });
}

fn credentials(reader: &mut Reader<'_>) -> Option<BackupCredentials> {
    let access_key = reader.read(&s::BACKUP_ACCESS_KEY, value::optional_access_key);
    let secret_key = reader.read(&s::BACKUP_SECRET_KEY, value::optional_secret);
    let file = reader.read(&s::BACKUP_CREDENTIALS_FILE, value::optional_path);
    let token_file = reader.read(&s::BACKUP_WEB_IDENTITY_TOKEN_FILE, value::optional_path);
    let role_arn = reader.read(&s::BACKUP_ROLE_ARN, |text| Ok(Some(text.to_owned()).filter(|arn| !arn.is_empty())));
    let sts_endpoint = reader.read(&s::BACKUP_STS_ENDPOINT, value::optional_url);
    for (is_alone, given, needed) in [
        (access_key.is_some() && secret_key.is_none(), &s::BACKUP_ACCESS_KEY, "backup.secret_key"),
        (secret_key.is_some() && access_key.is_none(), &s::BACKUP_SECRET_KEY, "backup.access_key"),
        (token_file.is_some() && role_arn.is_none(), &s::BACKUP_WEB_IDENTITY_TOKEN_FILE, "backup.role_arn"),
        (role_arn.is_some() && token_file.is_none(), &s::BACKUP_ROLE_ARN, "backup.web_identity_token_file"),
    ] {
        if is_alone {
            needs(reader, given, needed);
        }
    }
    let key = access_key.zip(secret_key).map(|(id, secret)| BackupCredentials::Key(id, secret));
    let web = token_file.zip(role_arn).map(|(token_file, role_arn)| BackupCredentials::WebIdentity { token_file, role_arn, sts_endpoint });
    key.or(file.map(BackupCredentials::File)).or(web)
}

fn location(text: &str) -> Result<Option<BackupLocation>, ValueError> {
    if text.is_empty() {
        return Ok(None);
    }
    if let Some(path) = text.strip_prefix("file://").filter(|path| path.starts_with('/')) {
        return Ok(Some(BackupLocation::Folder(path.into())));
    }
    let rest = text.strip_prefix("s3://").ok_or(ValueError::BackupUrl)?.trim_end_matches('/');
    let is_name = |part: &str| !matches!(part, "" | "." | "..") && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.=".contains(c));
    if !rest.split('/').all(is_name) {
        return Err(ValueError::BackupUrl);
    }
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    Ok(Some(BackupLocation::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_an_absolute_folder_or_a_bucket() {
        assert_eq!(location("file:///a b"), Ok(Some(BackupLocation::Folder("/a b".into()))));
        assert_eq!(location("s3://b/p/q/"), Ok(Some(BackupLocation::S3 { bucket: "b".into(), prefix: "p/q".into() })));
        for text in ["/a", "file://a", "s3://", "s3://key:secret@b", "s3://b/../c", "s3://b?x=1", "gs://b"] {
            assert_eq!(location(text), Err(ValueError::BackupUrl), "{text}");
        }
    }
}
