//! The names of day objects, relative to the folder of their cluster.

use model::Timestamp;
use model::time::{format_time, parse_time};
use rand::RngExt;
use tsdb::shard::DayVersion;
use tsdb::store::Day;

/// The folder of all day objects.
pub const DAYS: &str = "days";
/// The object of a cold folder that has the workspace of each shard, as JSON. Version 0.2.0 did not write it.
pub const SHARDS: &str = "shards";

/// Makes the objects of one attempt distinct, so that two nodes never write different bytes under one name.
#[must_use]
pub fn unique() -> String {
    format!("{:016x}", rand::rng().random::<u64>())
}

/// Whether `text` is exactly so many hexadecimal digits.
#[must_use]
pub fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The folder of a shard's day objects.
#[must_use]
pub fn days_of(workspace: &str, shard: u64) -> String {
    format!("{DAYS}/{workspace}/{shard}")
}

/// What the stems of all day objects with the same samples begin with.
#[must_use]
pub fn day_version(folder: &str, day: Day, DayVersion { index, time_ms }: DayVersion) -> String {
    let time = format_time(day.first_ms());
    let (index, time_ms) = if model::planted::is(model::planted::Bug::BackupKeepsStaleDay) { (0, 0) } else { (index, time_ms) };
    format!("{folder}/{}_{index}_{time_ms}_", time.split('T').next().unwrap_or_default())
}

/// A new stem for a [`day_version`].
#[must_use]
pub fn new_stem(day_version: &str) -> String {
    format!("{day_version}{}", unique())
}

/// Reads the day and the version in a stem. `None` if [`new_stem`] did not make it.
#[must_use]
pub fn version_of(stem: &str) -> Option<(Day, DayVersion)> {
    let [date, index, time_ms, random] = stem.rsplit('/').next()?.split('_').collect::<Vec<_>>()[..] else { return None };
    let day = Day::of(parse_time(&format!("{date}T00:00:00Z")).ok().filter(|_| is_hex(random, 16))?)?;
    Some((day, DayVersion { index: index.parse().ok()?, time_ms: time_ms.parse().ok()? }))
}

/// The day object that a file belongs to.
#[must_use]
pub fn stem_of(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

/// As [`stem_of`], but `None` for a file that another tool has put next to a day object, such as `STEM.bak`.
#[must_use]
pub fn own_stem_of(name: &str) -> Option<&str> {
    let (stem, suffix) = name.rsplit_once('.')?;
    (matches!(suffix, "directory" | "damaged") || suffix.parse::<usize>().is_ok()).then_some(stem)
}

/// The workspace and the time of the version of the day object that a file belongs to. `None` for any other name.
#[must_use]
pub fn day_of(name: &str) -> Option<(&str, Timestamp)> {
    let [DAYS, workspace, _, file] = own_stem_of(name)?.split('/').collect::<Vec<_>>()[..] else { return None };
    let [_, _, time_ms, random] = file.split('_').collect::<Vec<_>>()[..] else { return None };
    Some((workspace, time_ms.parse().ok().filter(|_| is_hex(random, 16))?))
}

/// The object that locates the blocks of a day.
#[must_use]
pub fn directory(stem: &str) -> String {
    format!("{stem}.directory")
}

/// An object with blocks of a day.
#[must_use]
pub fn segment(stem: &str, number: usize) -> String {
    format!("{stem}.{number}")
}

/// An empty object that keeps new backups from referring to a day object.
#[must_use]
pub fn damage_marker(stem: &str) -> String {
    format!("{stem}.damaged")
}

/// The name to which the envelope of a block is bound.
pub(crate) fn block(segment: &str, offset: u64) -> String {
    format!("{segment}@{offset}")
}
