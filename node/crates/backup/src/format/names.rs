//! The names of objects, relative to the folder of their cluster.

use model::Timestamp;
use model::time::format_time;
use rand::RngExt;
use tsdb::shard::DayVersion;
use tsdb::store::Day;

pub(crate) const MANIFESTS: &str = "manifests";
pub(crate) const BACKUPS: &str = "backups";
pub(crate) const DAYS: &str = "days";

/// Makes the objects of one attempt distinct, so that two nodes never write different bytes under one name.
fn unique() -> String {
    format!("{:016x}", rand::rng().random::<u64>())
}

/// The ID of a job, and of the backup that it creates. IDs sort by time.
pub(crate) fn job_id(now_ms: Timestamp) -> String {
    let time = format_time(now_ms).replace(['-', ':'], "");
    format!("{}Z-{:08x}", time.split(['.', 'Z']).next().unwrap_or_default(), rand::rng().random::<u32>())
}

pub(crate) fn manifest(backup: &str) -> String {
    format!("{MANIFESTS}/{backup}")
}

/// A new name for an object that belongs to one backup.
pub(crate) fn of_backup(backup: &str, what: &str) -> String {
    format!("{BACKUPS}/{backup}/{what}-{}", unique())
}

pub(crate) fn days_of(workspace: &str, shard: u64) -> String {
    format!("{DAYS}/{workspace}/{shard}")
}

/// What the stems of all day objects with the same samples begin with.
pub(crate) fn day_version(folder: &str, day: Day, DayVersion { index, time_ms }: DayVersion) -> String {
    let time = format_time(day.first_ms());
    let (index, time_ms) = if model::planted::is(model::planted::Bug::BackupKeepsStaleDay) { (0, 0) } else { (index, time_ms) };
    format!("{folder}/{}_{index}_{time_ms}_", time.split('T').next().unwrap_or_default())
}

pub(crate) fn new_stem(day_version: &str) -> String {
    format!("{day_version}{}", unique())
}

/// The day object that a file belongs to.
pub(crate) fn stem_of(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

pub(crate) fn directory(stem: &str) -> String {
    format!("{stem}.directory")
}

pub(crate) fn segment(stem: &str, number: usize) -> String {
    format!("{stem}.{number}")
}

/// An empty object that keeps new backups from referring to a day object.
pub(crate) fn damage_marker(stem: &str) -> String {
    format!("{stem}.damaged")
}

/// The name to which the envelope of a block is bound.
pub(crate) fn block(segment: &str, offset: u64) -> String {
    format!("{segment}@{offset}")
}
