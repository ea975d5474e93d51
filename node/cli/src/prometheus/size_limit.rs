//! The three ways in which Prometheus limits the size of its data.

use super::FlagError;
use super::files::tsdb_value;
use super::reserve::volume_bytes;
use base::config::SizeLimit;
use std::path::Path;

pub(super) const FLAG: &str = "storage.tsdb.retention.size";

/// Returns the limit in bytes. An invalid one is only a warning for a data directory of version 0.3.0, which started with it.
pub(super) fn read(flag: Option<&str>, config_file: &Path, data: &Path, warnings: &mut Vec<String>) -> Result<Option<u64>, FlagError> {
    match configured_bytes(flag, config_file, data) {
        Err(error) if cluster::identity::exists(data) && !data.join(SizeLimit::MARK).exists() => {
            warnings.push(format!("the size is not limited: {error}"));
            Ok(None)
        }
        result => result.map(|bytes| Some(bytes).filter(|bytes| *bytes > 0)),
    }
}

/// As in Prometheus, a percentage precedes a size, the file precedes the flag, and 0 stands for no limit.
fn configured_bytes(flag: Option<&str>, config_file: &Path, data: &Path) -> Result<u64, FlagError> {
    let invalid = |flag: &str, expected| FlagError::Value { flag: flag.to_owned(), expected };
    let percentage = tsdb_value(config_file, &["retention", "percentage"])
        .map_or(Some(0.0), |text| text.parse::<f64>().ok().filter(|percentage| (0.0..=100.0).contains(percentage)))
        .ok_or_else(|| invalid("config.file", "a number from 0 to 100 in storage.tsdb.retention.percentage"))?;
    if percentage > 0.0 {
        let volume = volume_bytes(data).ok_or_else(|| invalid("config.file", "storage.tsdb.retention.size, as the volume has no size"))?;
        return Ok((volume as f64 * percentage / 100.0) as u64);
    }
    let size = |text: Option<&str>| text.map_or(Some(0), scrape_config::config::parse_size);
    match size(tsdb_value(config_file, &["retention", "size"]).as_deref()) {
        None => Err(invalid("config.file", "a size with a unit in storage.tsdb.retention.size, such as 512MB")),
        Some(0) => size(flag).ok_or_else(|| invalid(FLAG, "a size with a unit, such as 512MB")),
        Some(bytes) => Ok(bytes),
    }
}
