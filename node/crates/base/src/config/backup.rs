//! Settings of the backup store and the backup schedule.

use super::resolve::Reader;
use super::settings as s;
use super::store::{Access, Section};
use super::{AwsConfig, AzureConfig, BackupLocation, S3Config, value};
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

pub(super) fn read(reader: &mut Reader<'_>, aws: &AwsConfig) -> BackupConfig {
    let section = Section { name: "backup", session_name: "flotilla-backup" };
    let Access { location, endpoint, ca_file, s3, gcs_key_file, azure, timeout } = section.read(reader, aws);
    let interval = reader.read(&s::BACKUP_INTERVAL, value::interval);
    if interval.is_some() && location.is_none() {
        reader.needs(&s::BACKUP_INTERVAL, "backup.url");
    }
    BackupConfig {
        location,
        endpoint,
        ca_file,
        s3,
        gcs_key_file,
        azure,
        interval,
        keep: reader.read(&s::BACKUP_KEEP, value::count),
        keep_deleted: reader.read(&s::BACKUP_KEEP_DELETED, value::duration),
        rate: reader.read(&s::BACKUP_RATE, value::bytes),
        timeout,
    }
}
