//! Settings of the backup store and the backup schedule.

use super::resolve::Reader;
use super::settings as s;
use super::store::Section;
use super::{AwsConfig, StoreConfig, value};
use std::time::Duration;

/// Where backups go, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupConfig {
    /// The store. Without one there are no backups.
    pub store: StoreConfig,
    /// The time between scheduled backups.
    pub interval: Option<Duration>,
    /// The number of scheduled backups to keep.
    pub keep: usize,
    /// How long the last scheduled backup before a large deletion is kept in addition.
    pub keep_deleted: Duration,
    /// Bytes per second that this node uploads or verifies. 0 is unlimited.
    pub rate: u64,
}

pub(super) fn read(reader: &mut Reader<'_>, aws: &AwsConfig) -> BackupConfig {
    let section = Section { name: "backup", session_name: "flotilla-backup" };
    let store = section.read(reader, aws);
    let interval = reader.read(&s::BACKUP_INTERVAL, value::interval);
    if interval.is_some() && store.location.is_none() {
        reader.needs(&s::BACKUP_INTERVAL, "backup.url");
    }
    BackupConfig {
        store,
        interval,
        keep: reader.read(&s::BACKUP_KEEP, value::count),
        keep_deleted: reader.read(&s::BACKUP_KEEP_DELETED, value::duration),
        rate: reader.read(&s::BACKUP_RATE, value::bytes),
    }
}
