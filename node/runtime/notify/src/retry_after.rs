//! Reads how long a server asks its client to wait.

use axum::http::HeaderMap;
use axum::http::header::{DATE, RETRY_AFTER};
use serde_json::Value;
use std::time::{Duration, UNIX_EPOCH};

/// A longer wait that a server asks for is cut to this.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);

/// Returns the wait in `Retry-After`, or else in the `retry_after` of Telegram or Discord.
///
/// The header has precedence because older versions of Discord's API count the field in milliseconds.
#[must_use]
pub fn parse(headers: &HeaderMap, body: &[u8], now_ms: i64) -> Option<Duration> {
    let header = |name| headers.get(name)?.to_str().ok().map(str::trim);
    let date = |name| httpdate::parse_http_date(header(name)?).ok();
    let until_date = || {
        // The server's own time is right even if the clocks differ.
        let now = date(DATE).unwrap_or(UNIX_EPOCH + Duration::from_millis(now_ms.unsigned_abs()));
        Some(date(RETRY_AFTER)?.duration_since(now).unwrap_or_default().as_secs_f64())
    };
    let in_body = || {
        let reply: Value = serde_json::from_slice(body).ok()?;
        reply["retry_after"].as_f64().or_else(|| reply["parameters"]["retry_after"].as_f64())
    };
    let seconds = header(RETRY_AFTER).and_then(|text| text.parse::<f64>().ok()).or_else(until_date).or_else(in_body);
    seconds.filter(|seconds| *seconds >= 0.0).map(|seconds| Duration::from_secs_f64(seconds.min(RETRY_AFTER_MAX.as_secs_f64())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_read_in_every_form_and_bounded() {
        let table = [
            ("7", "", "", Some(7000)),
            ("0.25", "", "", Some(250)),
            ("99999999999999999999999", "", "", Some(600_000)),
            ("Thu, 01 Jan 1970 00:01:30 GMT", "", "", Some(30_000)),
            ("Thu Jan  1 00:00:01 1970", "", "", Some(0)),
            ("Sun, 06 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:49:32 GMT", "", Some(5000)),
            ("", "", r#"{"ok":false,"parameters":{"retry_after":14}}"#, Some(14_000)),
            ("soon", "", r#"{"retry_after":1.5}"#, Some(1500)),
            ("2", "", r#"{"retry_after":1500}"#, Some(2000)),
            ("-1", "", "", None),
            ("NaN", "", "", None),
            ("", "", "[1]", None),
        ];
        for (retry_after, date, body, want_ms) in table {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, retry_after.parse().unwrap()), (DATE, date.parse().unwrap())]);
            assert_eq!(parse(&headers, body.as_bytes(), 60_000), want_ms.map(Duration::from_millis), "{retry_after} {body}");
        }
    }
}
