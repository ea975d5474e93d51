//! The names of objects, relative to the folder of their cluster.

use model::Timestamp;
use model::time::format_time;
pub(crate) use objects::format::names::{DAYS, damage_marker, day_of, day_version, days_of, directory, new_stem, segment, stem_of};
use objects::format::names::{is_hex, unique};
use rand::RngExt;

pub(crate) const MANIFESTS: &str = "manifests";
pub(crate) const BACKUPS: &str = "backups";

/// The ID of a job, and of the backup that it creates. IDs sort by time.
pub(crate) fn job_id(now_ms: Timestamp) -> String {
    format!("{}{:08x}", id_prefix(now_ms), rand::rng().random::<u32>())
}

/// What the IDs of the jobs that start in this second begin with.
pub(crate) fn id_prefix(time_ms: Timestamp) -> String {
    let time = format_time(time_ms).replace(['-', ':'], "");
    format!("{}Z-", time.split(['.', 'Z']).next().unwrap_or_default())
}

/// Whether `text` has the form of a [`job_id`].
pub(crate) fn is_job_id(text: &str) -> bool {
    let Some((date, (time, random))) = text.split_once('T').and_then(|(date, rest)| Some((date, rest.split_once("Z-")?))) else {
        return false;
    };
    is_hex(date, 8) && is_hex(time, 6) && is_hex(random, 8)
}

/// Whether `text` has the form of a cluster's ID.
pub(crate) fn is_cluster_id(text: &str) -> bool {
    is_hex(text, 32)
}

pub(crate) fn manifest(backup: &str) -> String {
    format!("{MANIFESTS}/{backup}")
}

/// A new name for an object that belongs to one backup.
pub(crate) fn of_backup(backup: &str, what: &str) -> String {
    format!("{BACKUPS}/{backup}/{what}-{}", unique())
}

/// The backup that an object belongs to, if [`of_backup`] made its name.
pub(crate) fn backup_of(name: &str) -> Option<&str> {
    let [BACKUPS, id, file] = name.split('/').collect::<Vec<_>>()[..] else { return None };
    (is_job_id(id) && is_hex(file.rsplit_once('-')?.1, 16)).then_some(id)
}

/// A new name for the listing of a shard.
pub(crate) fn listing(backup: &str, shard: u64) -> String {
    of_backup(backup, &format!("shard-{shard}"))
}

/// Whether an object of a backup is a listing.
pub(crate) fn is_listing(name: &str) -> bool {
    name.contains("/shard-")
}
