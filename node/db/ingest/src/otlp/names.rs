//! Metric names, units and label names, as Prometheus derives them from those of OpenTelemetry.

use meta::otlp::{OtlpSettings, TranslationStrategy};

/// The type of a metric, as far as its name depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NameType {
    Gauge,
    MonotonicSum,
    Other,
}

fn unit_word(unit: &str) -> &str {
    match unit {
        "d" => "days",
        "h" => "hours",
        "min" => "minutes",
        "s" => "seconds",
        "ms" => "milliseconds",
        "us" => "microseconds",
        "ns" => "nanoseconds",
        "By" => "bytes",
        "KiBy" => "kibibytes",
        "MiBy" => "mebibytes",
        "GiBy" => "gibibytes",
        "TiBy" => "tibibytes",
        "KBy" => "kilobytes",
        "MBy" => "megabytes",
        "GBy" => "gigabytes",
        "TBy" => "terabytes",
        "m" => "meters",
        "V" => "volts",
        "A" => "amperes",
        "J" => "joules",
        "W" => "watts",
        "g" => "grams",
        "Cel" => "celsius",
        "Hz" => "hertz",
        "%" => "percent",
        "1" => "",
        other => other,
    }
}

fn divisor_word(unit: &str) -> &str {
    match unit {
        "s" => "second",
        "m" => "minute",
        "h" => "hour",
        "d" => "day",
        "w" => "week",
        "mo" => "month",
        "y" => "year",
        other => other,
    }
}

/// Splits a unit such as `By/s` into `bytes` and `per_second`. A part that is missing or has an annotation in braces is empty.
fn unit_words(unit: &str) -> (&str, String) {
    let (main, divisor) = unit.split_once('/').unwrap_or((unit, ""));
    let [main, divisor] = [main, divisor].map(|part| if part.contains(['{', '}']) { "" } else { part.trim() });
    (unit_word(main), if divisor.is_empty() { String::new() } else { ["per_", divisor_word(divisor)].concat() })
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == ':'
}

/// Replaces each run of special characters with one underscore, and drops a leading run.
fn escape_unit(word: &str) -> String {
    let mut out = String::with_capacity(word.len());
    for c in word.chars() {
        if is_name_char(c) {
            out.push(c);
        } else if !out.is_empty() && !out.ends_with('_') {
            out.push('_');
        }
    }
    out
}

/// The unit in the metadata of a metric.
pub(super) fn metadata_unit(unit: &str) -> String {
    let (main, per) = unit_words(unit);
    let (mut out, per) = (escape_unit(main), escape_unit(&per));
    if !out.is_empty() && !per.is_empty() {
        out.push('_');
    }
    out.push_str(&per);
    if out.ends_with('_') {
        out.pop();
    }
    out
}

/// The name of a metric; `None` if escaping leaves nothing of it.
pub(super) fn metric_name(name: &str, unit: &str, kind: NameType, strategy: TranslationStrategy) -> Option<String> {
    let type_suffix = match kind {
        NameType::MonotonicSum => "total",
        NameType::Gauge if unit == "1" => "ratio",
        NameType::Gauge | NameType::Other => "",
    };
    let mut escaped = match strategy {
        TranslationStrategy::NoTranslation => return Some(name.to_owned()),
        TranslationStrategy::NoUtf8EscapingWithSuffixes => return Some(with_suffixes(name, unit, type_suffix)),
        TranslationStrategy::UnderscoreEscapingWithSuffixes => escaped_with_suffixes(name, unit, type_suffix),
        TranslationStrategy::UnderscoreEscapingWithoutSuffixes => words(name, |c| is_name_char(c) || c == '_').join("_"),
    };
    if escaped.starts_with(|c: char| c.is_ascii_digit()) {
        escaped.insert(0, '_');
    }
    (escaped.bytes().any(|byte| byte != b'_') || (escaped == name && !name.is_empty())).then_some(escaped)
}

fn words(name: &str, is_kept: impl Fn(char) -> bool) -> Vec<&str> {
    name.split(|c| !is_kept(c)).filter(|word| !word.is_empty()).collect()
}

fn escaped_with_suffixes(name: &str, unit: &str, type_suffix: &str) -> String {
    let (main, per) = unit_words(unit);
    let (main, per) = (escape_unit(main), escape_unit(&per));
    let per = if per == "per_" { "" } else { per.trim_end_matches('_') };
    let mut words = words(name, is_name_char);
    if !words.contains(&main.as_str()) {
        words.push(if per.is_empty() { &main } else { main.trim_end_matches('_') });
    }
    words.push(per);
    words.retain(|word| *word != type_suffix);
    words.push(type_suffix);
    words.retain(|word| !word.is_empty());
    words.join("_")
}

fn with_suffixes(name: &str, unit: &str, type_suffix: &str) -> String {
    let (main, per) = unit_words(unit);
    let stem = without_suffix(without_suffix(name, type_suffix), &per);
    let mut out = stem.to_owned();
    for suffix in [if stem.ends_with(main) { "" } else { main }, &per, type_suffix] {
        if !suffix.is_empty() {
            out.extend(["_", suffix]);
        }
    }
    out
}

/// Removes `suffix` and the character before it. Prometheus takes any character for the delimiter, so `subtotal` becomes `su`.
fn without_suffix<'n>(name: &'n str, suffix: &str) -> &'n str {
    let Some(rest) = name.strip_suffix(suffix).filter(|rest| !suffix.is_empty() && rest.len() > 1) else { return name };
    &rest[..rest.floor_char_boundary(rest.len() - 1)]
}

/// Appends the label name of the attribute `key`. Returns false if it has none; `out` then has a partial name.
pub(super) fn push_label_name(out: &mut String, key: &str, settings: &OtlpSettings) -> bool {
    let start = out.len();
    if settings.translation_strategy.escapes() {
        push_escaped_label_name(out, key, settings.label_name_preserve_multiple_underscores);
        match out.as_bytes()[start..] {
            [b'0'..=b'9', ..] => out.insert_str(start, "key_"),
            [b'_', b'_', ..] => {}
            [b'_', ..] if settings.label_name_underscore_sanitization => out.insert_str(start, "key"),
            _ => {}
        }
    } else {
        out.push_str(key);
    }
    out[start..].bytes().any(|byte| byte != b'_')
}

fn push_escaped_label_name(out: &mut String, key: &str, keeps_runs: bool) {
    // Reserved names such as `__replica__` keep their outer underscores.
    let (edge, inner) = key.strip_prefix("__").and_then(|rest| rest.strip_suffix("__")).map_or(("", key), |inner| ("__", inner));
    out.push_str(edge);
    let mut follows_underscore = false;
    for c in inner.chars() {
        let is_kept = c.is_ascii_alphanumeric();
        if is_kept || keeps_runs || !follows_underscore {
            out.push(if is_kept { c } else { '_' });
        }
        follows_underscore = !is_kept;
    }
    out.push_str(edge);
}
