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
    format!("{}{:08x}", id_prefix(now_ms), rand::rng().random::<u32>())
}

/// What the IDs of the jobs that start in this second begin with.
pub(crate) fn id_prefix(time_ms: Timestamp) -> String {
    let time = format_time(time_ms).replace(['-', ':'], "");
    format!("{}Z-", time.split(['.', 'Z']).next().unwrap_or_default())
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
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

/// The workspace and the time of the version of the day object that a file belongs to. `None` for any other name.
pub(crate) fn day_of(name: &str) -> Option<(&str, Timestamp)> {
    let [DAYS, workspace, _, file] = stem_of(name).split('/').collect::<Vec<_>>()[..] else { return None };
    let [_, _, time_ms, random] = file.split('_').collect::<Vec<_>>()[..] else { return None };
    Some((workspace, time_ms.parse().ok().filter(|_| is_hex(random, 16))?))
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
