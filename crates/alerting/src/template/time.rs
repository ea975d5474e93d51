//! Go's `time.Time` and `time.Duration`. The local time zone is UTC.

use super::budget::Result;
use super::call::Call;
use super::value::Kind;
use super::{ExecuteCause, Value, layout};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use std::fmt;
use std::sync::Arc;

const SECOND_NS: i64 = 1_000_000_000;
/// The first instant of the year 1, in Unix nanoseconds.
const ZERO_NS: i128 = -62_135_596_800 * SECOND_NS as i128;

/// An instant in a time zone.
#[derive(Clone, Debug)]
pub(super) struct Time(pub(super) Arc<ZonedDateTime>);

impl Time {
    /// Times outside the years -9999 to 9999 become the nearest time within them.
    pub(super) fn new(nanoseconds: i128, zone: TimeZone) -> Self {
        let nanoseconds = nanoseconds.clamp(Timestamp::MIN.as_nanosecond(), Timestamp::MAX.as_nanosecond());
        Self(Arc::new(Timestamp::from_nanosecond(nanoseconds).unwrap_or_default().to_zoned_datetime(zone)))
    }

    pub(super) fn zero() -> Self {
        Self::new(ZERO_NS, TimeZone::UTC)
    }

    pub(super) fn from_ms(time_ms: i64) -> Self {
        Self::new(i128::from(time_ms) * 1_000_000, TimeZone::UTC)
    }

    /// Keeps whole milliseconds, as Prometheus does.
    pub(super) fn from_seconds(seconds: f64) -> Result<Self> {
        let nanoseconds = seconds * 1e9;
        if !(i64::MIN as f64..=i64::MAX as f64).contains(&nanoseconds) {
            return Err(ExecuteCause::argument(format_args!("{seconds:e} cannot be represented as a nanoseconds timestamp")));
        }
        Ok(Self::from_ms(nanoseconds as i64 / 1_000_000))
    }

    pub(super) fn nanoseconds(&self) -> i128 {
        self.0.timestamp().as_nanosecond()
    }

    pub(super) fn in_zone(&self, name: &str) -> Result<Self> {
        let zone = if matches!(name, "" | "Local") { Ok(TimeZone::UTC) } else { TimeZone::get(name) };
        Ok(Self::new(self.nanoseconds(), zone.map_err(|_| ExecuteCause::argument(format_args!("unknown time zone {name}")))?))
    }

    pub(super) fn since(&self, earlier: &Self) -> Value {
        duration(self.nanoseconds() - earlier.nanoseconds())
    }

    pub(super) fn rfc3339(&self) -> String {
        layout::format(self, "2006-01-02T15:04:05.999999999Z07:00")
    }

    fn at(&self, nanoseconds: i128) -> Value {
        Self::new(nanoseconds, self.0.time_zone().clone()).into()
    }

    /// Lets days overflow into the next month, as Go does.
    fn add_date(&self, years: i64, months: i64, days: i64) -> Option<Value> {
        let first = self.0.datetime().first_of_month();
        let months = jiff::Span::new().try_months(years.checked_mul(12)?.checked_add(months)?).ok()?;
        let days = jiff::Span::new().try_days(days.checked_add(i64::from(self.0.day()) - 1)?).ok()?;
        let moved = first.checked_add(months).ok()?.checked_add(days).ok()?;
        Some(Self(Arc::new(moved.to_zoned_datetime(self.0.time_zone().clone()).ok()?)).into())
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&layout::format(self, "2006-01-02 15:04:05.999999999 -0700 MST"))
    }
}

fn duration(nanoseconds: i128) -> Value {
    Value(Kind::Duration(nanoseconds.clamp(i64::MIN.into(), i64::MAX.into()) as i64))
}

/// Rounds to a multiple of the argument: towards zero for `Truncate`, to the nearest for `Round`.
fn rounded(nanoseconds: i128, method: &str, call: &Call<'_>) -> Result<i128> {
    let unit = i128::from(call.integer(0)?.max(1));
    let half = if method == "Round" { unit / 2 * nanoseconds.signum() } else { 0 };
    Ok((nanoseconds + half) / unit * unit)
}

pub(super) fn of_time(time: &Time, name: &str, call: &Call<'_>) -> Result<Option<Value>> {
    let (zoned, nanoseconds) = (&time.0, time.nanoseconds());
    let unix = |unit: i128| Value::from(nanoseconds.div_euclid(unit) as i64);
    let order = || call.time(0).map(|other| nanoseconds.cmp(&other.nanoseconds()));
    Ok(Some(match name {
        "Format" => call.write(|out| layout::write(out, time, call.text(0)?))?,
        "UTC" | "Local" => time.in_zone("")?.into(),
        "Unix" => unix(1_000_000_000),
        "UnixMilli" => unix(1_000_000),
        "UnixMicro" => unix(1000),
        "UnixNano" => unix(1),
        "IsZero" => (nanoseconds == ZERO_NS).into(),
        "Add" => time.at(nanoseconds + i128::from(call.integer(0)?)),
        "AddDate" => time
            .add_date(call.integer(0)?, call.integer(1)?, call.integer(2)?)
            .ok_or_else(|| ExecuteCause::argument("date out of range"))?,
        "Sub" => time.since(call.time(0)?),
        "Round" | "Truncate" => time.at(rounded(nanoseconds - ZERO_NS, name, call)? + ZERO_NS),
        "Before" => order()?.is_lt().into(),
        "After" => order()?.is_gt().into(),
        "Equal" => order()?.is_eq().into(),
        "Compare" => (order()? as i64).into(),
        "Year" => i64::from(zoned.year()).into(),
        "Month" => Value(Kind::Named(zoned.month(), layout::month(time))),
        "Weekday" => Value(Kind::Named(zoned.weekday().to_sunday_zero_offset(), layout::weekday(time))),
        "YearDay" => i64::from(zoned.day_of_year()).into(),
        "Day" => i64::from(zoned.day()).into(),
        "Hour" => i64::from(zoned.hour()).into(),
        "Minute" => i64::from(zoned.minute()).into(),
        "Second" => i64::from(zoned.second()).into(),
        "Nanosecond" => i64::from(zoned.subsec_nanosecond()).into(),
        "Location" => zoned.time_zone().iana_name().unwrap_or_default().into(),
        _ => return Ok(None),
    }))
}

pub(super) fn of_duration(nanoseconds: i64, name: &str, call: &Call<'_>) -> Result<Option<Value>> {
    let in_units = |unit: i64| Value::from((nanoseconds / unit) as f64 + (nanoseconds % unit) as f64 / unit as f64);
    Ok(Some(match name {
        "Hours" => in_units(3600 * SECOND_NS),
        "Minutes" => in_units(60 * SECOND_NS),
        "Seconds" => in_units(SECOND_NS),
        "Milliseconds" => (nanoseconds / 1_000_000).into(),
        "Microseconds" => (nanoseconds / 1000).into(),
        "Nanoseconds" => nanoseconds.into(),
        "Abs" => duration(i128::from(nanoseconds).abs()),
        "Round" | "Truncate" => duration(rounded(nanoseconds.into(), name, call)?),
        _ => return Ok(None),
    }))
}

/// Returns a duration as Go prints it, such as `1h2m0.5s`.
pub(super) fn duration_text(nanoseconds: i64) -> String {
    let (sign, size) = (if nanoseconds < 0 { "-" } else { "" }, nanoseconds.unsigned_abs());
    let decimal = |size: u64, digits: usize| {
        let unit = 10_u64.pow(digits as u32);
        format!("{}.{:0digits$}", size / unit, size % unit).trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let (minutes, seconds) = (size / 60_000_000_000, decimal(size % 60_000_000_000, 9));
    match size {
        1..1000 => format!("{sign}{size}ns"),
        1000..1_000_000 => format!("{sign}{}µs", decimal(size, 3)),
        1_000_000..1_000_000_000 => format!("{sign}{}ms", decimal(size, 6)),
        _ if minutes == 0 => format!("{sign}{seconds}s"),
        _ if minutes < 60 => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}
