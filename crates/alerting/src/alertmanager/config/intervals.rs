//! Reads `time_intervals` and the deprecated `mute_time_intervals`.

use super::fields::Fields;
use super::{Cause, ConfigError, at};
use crate::alertmanager::interval::{self, IntervalError, TimeInterval};
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use yaml::Node;

pub(super) fn parse(top: &Fields<'_>) -> Result<BTreeMap<String, Vec<TimeInterval>>, ConfigError> {
    let mut named = BTreeMap::new();
    for (key, section) in [("mute_time_intervals", "mute time interval"), ("time_intervals", "time interval")] {
        for node in top.list(key)? {
            let fields = Fields::new(node, "a named time interval", &["name", "time_intervals"])?;
            let name = fields.text("name")?;
            if name.is_empty() {
                return Err(at(node.line, Cause::MissingName { section }));
            }
            let intervals = fields.list("time_intervals")?.iter().map(time_interval).collect::<Result<Vec<_>, _>>()?;
            if named.insert(name.to_owned(), intervals).is_some() {
                return Err(at(node.line, Cause::DuplicateInterval { name: name.to_owned(), section }));
            }
        }
    }
    Ok(named)
}

fn time_interval(node: &Node) -> Result<TimeInterval, ConfigError> {
    let fields = Fields::new(node, "a time interval", &["times", "weekdays", "days_of_month", "months", "years", "location"])?;
    let ranges = |key: &str, parse: fn(&str) -> Result<RangeInclusive<i64>, IntervalError>| -> Result<_, ConfigError> {
        let ranges = fields.texts(key)?.into_iter().map(|(line, text)| parse(text).map_err(|error| at(line, error)));
        fields.get(key).map(|_| ranges.collect::<Result<Vec<_>, _>>()).transpose()
    };
    let times = fields.list("times")?.iter().map(times).collect::<Result<Vec<_>, _>>()?;
    Ok(TimeInterval {
        times: fields.get("times").map(|_| times),
        weekdays: ranges("weekdays", interval::weekdays)?,
        days_of_month: ranges("days_of_month", interval::days_of_month)?,
        months: ranges("months", interval::months)?,
        years: ranges("years", interval::years)?,
        zone: interval::zone(fields.text("location")?).map_err(|error| at(fields.line_of("location"), error))?,
    })
}

fn times(node: &Node) -> Result<Range<i64>, ConfigError> {
    let fields = Fields::new(node, "a time range", &["start_time", "end_time"])?;
    interval::times(fields.text("start_time")?, fields.text("end_time")?).map_err(|error| at(node.line, error))
}
