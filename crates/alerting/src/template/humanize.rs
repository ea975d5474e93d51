//! Numbers in forms that are easy to read.

use super::format::float;

/// Returns four significant digits.
pub(super) fn digits(value: f64) -> String {
    float(value, 'g', Some(4))
}

/// Takes one prefix after the other for as long as `scale` returns a new value.
fn scaled(mut value: f64, prefixes: [&str; 8], scale: impl Fn(f64) -> Option<f64>) -> String {
    let mut chosen = "";
    for prefix in prefixes {
        let Some(next) = scale(value).filter(|_| value.is_finite() && value != 0.0) else { break };
        (value, chosen) = (next, prefix);
    }
    digits(value) + chosen
}

pub(super) fn decimal(value: f64) -> String {
    if value.abs() >= 1.0 {
        scaled(value, ["k", "M", "G", "T", "P", "E", "Z", "Y"], |value| (value.abs() >= 1000.0).then_some(value / 1000.0))
    } else {
        scaled(value, ["m", "u", "n", "p", "f", "a", "z", "y"], |value| (value.abs() < 1.0).then_some(value * 1000.0))
    }
}

pub(super) fn binary(value: f64) -> String {
    scaled(value, ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"], |value| (value.abs() >= 1024.0).then_some(value / 1024.0))
}

pub(super) fn duration(seconds: f64) -> String {
    if !seconds.is_finite() {
        return digits(seconds);
    }
    if seconds.abs() < 1.0 {
        return decimal(seconds) + "s";
    }
    let (sign, whole) = (if seconds < 0.0 { "-" } else { "" }, seconds.abs() as i64);
    match (whole / 86_400, whole / 3600 % 24, whole / 60 % 60, whole % 60) {
        (0, 0, 0, _) => digits(seconds) + "s",
        (0, 0, minutes, seconds) => format!("{sign}{minutes}m {seconds}s"),
        (0, hours, minutes, seconds) => format!("{sign}{hours}h {minutes}m {seconds}s"),
        (days, hours, minutes, seconds) => format!("{sign}{days}d {hours}h {minutes}m {seconds}s"),
    }
}
