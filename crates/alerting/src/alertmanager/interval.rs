//! Time intervals, which mute or activate a route by the calendar.

use jiff::tz::TimeZone;
use model::Timestamp;
use std::ops::{Range, RangeInclusive};

const WEEKDAYS: [&str; 7] = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];
const MONTHS: [&str; 12] =
    ["january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november", "december"];

/// Why a time interval is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IntervalError {
    /// A member of a range is not of the expected kind.
    #[error("{text} is not a valid {expected}")]
    Member {
        /// The member.
        text: String,
        /// What the range consists of.
        expected: &'static str,
    },
    /// A range ends before it starts.
    #[error("the range {text} ends before it starts")]
    Reversed {
        /// The range.
        text: String,
    },
    /// A range of days starts at the end of the month and ends at a day that is counted from its start.
    #[error("end day must be negative if start day is negative")]
    MixedDays,
    /// A time of day is not `HH:MM`.
    #[error("couldn't parse timestamp {text}, invalid format")]
    Time {
        /// The time.
        text: String,
    },
    /// A range of times lacks its start or its end.
    #[error("both start and end times must be provided")]
    MissingTime,
    /// A range of times is empty.
    #[error("start time cannot be equal or greater than end time")]
    EmptyTimes,
    /// The location is not in the time zone database.
    #[error("unknown time zone {name}")]
    Zone {
        /// The location.
        name: String,
    },
}

/// The times that satisfy all of its fields. A field that is `None` allows every time.
#[derive(Clone, Debug)]
pub struct TimeInterval {
    /// Minutes of the day.
    pub times: Option<Vec<Range<i64>>>,
    /// Days of the week. Sunday is 0.
    pub weekdays: Option<Vec<RangeInclusive<i64>>>,
    /// Days of the month. The last one is also -1.
    pub days_of_month: Option<Vec<RangeInclusive<i64>>>,
    /// Months. January is 1.
    pub months: Option<Vec<RangeInclusive<i64>>>,
    /// Years.
    pub years: Option<Vec<RangeInclusive<i64>>>,
    /// The time zone of the other fields.
    pub zone: TimeZone,
}

impl TimeInterval {
    /// Whether the interval contains a time.
    #[must_use]
    pub fn contains(&self, time_ms: Timestamp) -> bool {
        fn allows<R>(ranges: Option<&[R]>, contains: impl Fn(&R) -> bool) -> bool {
            ranges.is_none_or(|ranges| ranges.iter().any(contains))
        }
        let Ok(time) = jiff::Timestamp::from_millisecond(time_ms) else { return false };
        let local = self.zone.to_datetime(time);
        let minute = i64::from(local.hour()) * 60 + i64::from(local.minute());
        let day = |written: &i64| if *written < 0 { i64::from(local.days_in_month()) + written + 1 } else { *written };
        allows(self.times.as_deref(), |range| range.contains(&minute))
            && allows(self.weekdays.as_deref(), |range| range.contains(&i64::from(local.weekday().to_sunday_zero_offset())))
            && allows(self.days_of_month.as_deref(), |range| (day(range.start())..=day(range.end())).contains(&i64::from(local.day())))
            && allows(self.months.as_deref(), |range| range.contains(&i64::from(local.month())))
            && allows(self.years.as_deref(), |range| range.contains(&i64::from(local.year())))
    }
}

/// Looks up a time zone. `Local` is UTC, so that all nodes agree.
pub(super) fn zone(name: &str) -> Result<TimeZone, IntervalError> {
    if matches!(name, "" | "Local") {
        return Ok(TimeZone::UTC);
    }
    TimeZone::get(name).ok().filter(|zone| zone.iana_name() == Some(name)).ok_or_else(|| IntervalError::Zone { name: name.to_owned() })
}

pub(super) fn times(start: &str, end: &str) -> Result<Range<i64>, IntervalError> {
    if start.is_empty() || end.is_empty() {
        return Err(IntervalError::MissingTime);
    }
    let minute = |text: &str| {
        let two_digits = |part: &str| part.parse::<i64>().ok().filter(|_| part.len() == 2 && part.bytes().all(|b| b.is_ascii_digit()));
        let parts = text.split_once(':').and_then(|(hours, minutes)| two_digits(hours).zip(two_digits(minutes)));
        let minute = parts.filter(|(_, minutes)| *minutes < 60).map(|(hours, minutes)| hours * 60 + minutes);
        minute.filter(|minute| *minute <= 24 * 60).ok_or_else(|| IntervalError::Time { text: text.to_owned() })
    };
    Some(minute(start)?..minute(end)?).filter(|range| !range.is_empty()).ok_or(IntervalError::EmptyTimes)
}

pub(super) fn weekdays(text: &str) -> Result<RangeInclusive<i64>, IntervalError> {
    ascending(text, range(text, "weekday", |member| position(&WEEKDAYS, member))?)
}

pub(super) fn months(text: &str) -> Result<RangeInclusive<i64>, IntervalError> {
    ascending(text, range(text, "month", |member| position(&MONTHS, member).map(|index| index + 1).or_else(|| member.parse().ok()))?)
}

pub(super) fn years(text: &str) -> Result<RangeInclusive<i64>, IntervalError> {
    ascending(text, range(text, "year", |member| member.parse().ok())?)
}

pub(super) fn days_of_month(text: &str) -> Result<RangeInclusive<i64>, IntervalError> {
    let days = range(text, "day of the month", |member| member.parse().ok().filter(|day| *day != 0 && (-31..=31).contains(day)))?;
    if *days.start() < 0 && *days.end() > 0 {
        return Err(IntervalError::MixedDays);
    }
    let in_shortest_month = |day: i64| if day < 0 { 28 + day } else { day };
    ascending(text, in_shortest_month(*days.start())..=in_shortest_month(*days.end())).map(|_| days)
}

fn position(names: &[&str], name: &str) -> Option<i64> {
    (0..).zip(names).find_map(|(index, known)| (*known == name).then_some(index))
}

fn range(text: &str, expected: &'static str, member: impl Fn(&str) -> Option<i64>) -> Result<RangeInclusive<i64>, IntervalError> {
    let (start, end) = text.split_once(':').unwrap_or((text, text));
    let read = |text: &str| member(&text.to_lowercase()).ok_or_else(|| IntervalError::Member { text: text.to_owned(), expected });
    Ok(read(start)?..=read(end)?)
}

fn ascending(text: &str, range: RangeInclusive<i64>) -> Result<RangeInclusive<i64>, IntervalError> {
    if range.is_empty() { Err(IntervalError::Reversed { text: text.to_owned() }) } else { Ok(range) }
}
