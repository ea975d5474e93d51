//! Parameters and times as API v2 writes them.

use super::error::Error;
use crate::http::params::Params;
use alerting::alertmanager::matchers::{MatcherSpec, parse_one};
use model::Timestamp;
use model::time::parse_time;

/// Go's zero time, which clients send for a time that is not set.
const ZERO_TIME_MS: Timestamp = -62_135_596_800_000;
/// Matchers in the parameters of one request.
const MATCHERS_MAX: usize = 100;

/// Reads a parameter that has one matcher for each occurrence.
pub(super) fn matchers(params: &Params, name: &str) -> Result<Vec<MatcherSpec>, Error> {
    if params.all(name).count() > MATCHERS_MAX {
        return Err(Error::bad_request(format_args!("{name} is given more than {MATCHERS_MAX} times")));
    }
    params.all(name).map(|text| parse_one(text).map_err(Error::bad_request)).collect()
}

/// Reads a boolean parameter whose default is true.
pub(super) fn flag(params: &Params, name: &str) -> Result<bool, Error> {
    match params.get(name).to_ascii_lowercase().as_str() {
        "" | "true" | "1" | "t" | "yes" | "y" | "on" => Ok(true),
        "false" | "0" | "f" | "no" | "n" | "off" => Ok(false),
        other => Err(Error::wrong_type(name, "boolean", other)),
    }
}

/// Reads an RFC 3339 time of a body.
pub(super) fn time(name: &str, text: Option<&str>) -> Result<Option<Timestamp>, Error> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    let time_ms = parse_time(text).ok().filter(|_| text.as_bytes().get(4) == Some(&b'-') && text.contains(':'));
    let time_ms =
        time_ms.ok_or_else(|| Error::malformed(format_args!("{name} is not an RFC 3339 time: {}", model::labels::quote(text))))?;
    Ok((time_ms != ZERO_TIME_MS).then_some(time_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_zero_time_of_go_is_no_time() {
        for text in [None, Some(""), Some("0001-01-01T00:00:00.000Z")] {
            assert_eq!(time("t", text).unwrap(), None);
        }
        assert_eq!(time("t", Some("1970-01-01T01:00:01.5+01:00")).unwrap(), Some(1500));
        assert!(time("t", Some("1e15")).is_err() && time("t", Some("tomorrow")).is_err());
    }
}
