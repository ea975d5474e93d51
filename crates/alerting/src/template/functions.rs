//! The functions of Prometheus and Alertmanager.

use super::budget::Result;
use super::call::{ANY, Call, Function};
use super::time::Time;
use super::value::{Kind, ListKind, MapKind};
use super::{ExecuteCause, Value, humanize, json, layout, pattern};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use gotmpl::SafeKind;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// What looking up the result of a query costs. The number of distinct queries has a limit of its own.
const QUERY_STEPS: usize = 20;
/// What looking up a time zone costs.
const ZONE_STEPS: usize = 20;
/// The characters that Go's `url.QueryEscape` replaces by `%` and their code.
const QUERY_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');

pub(super) const COMMON: &[Function] = &[
    ("toUpper", 1, 1, |call| call.string(call.text(0)?.chars().map(|c| single(c, c.to_uppercase())).collect::<String>())),
    ("toLower", 1, 1, |call| call.string(call.text(0)?.chars().map(|c| single(c, c.to_lowercase())).collect::<String>())),
    ("match", 2, 2, pattern::is_match),
    ("reReplaceAll", 3, 3, pattern::replace_all),
    ("safeHtml", 1, 1, |call| Ok(Value(Kind::Safe(SafeKind::Html, call.text(0)?.into())))),
    ("humanizeDuration", 1, 1, |call| call.string(humanize::duration(call.float(0)?))),
];

pub(super) const PROMETHEUS: &[Function] = &[
    ("humanize", 1, 1, |call| call.string(humanize::decimal(call.float(0)?))),
    ("humanize1024", 1, 1, |call| call.string(humanize::binary(call.float(0)?))),
    ("humanizePercentage", 1, 1, |call| call.string(humanize::digits(call.float(0)? * 100.0) + "%")),
    ("humanizeTimestamp", 1, 1, |call| match call.float(0)? {
        seconds if seconds.is_finite() => call.string(Time::from_seconds(seconds)?.to_string()),
        other => call.string(humanize::digits(other)),
    }),
    ("query", 1, 1, query),
    ("first", 1, 1, |call| {
        call.list(0, ListKind::Samples)?.first().cloned().ok_or_else(|| ExecuteCause::argument("first() called on vector with no elements"))
    }),
    ("label", 2, 2, |call| Ok(sample(call, 1)?.get("Labels").get(call.text(0)?))),
    ("value", 1, 1, |call| Ok(sample(call, 0)?.get("Value"))),
    ("strvalue", 1, 1, |call| Ok(sample(call, 0)?.get("Labels").get("__value__"))),
    ("sortByLabel", 2, 2, sort_by_label),
    ("args", 0, ANY, |call| {
        dictionary(call, call.arguments.iter().enumerate().map(|(index, value)| Ok((format!("arg{index}").into(), value))))
    }),
    ("title", 1, 1, |call| call.string(title(call.text(0)?, false))),
    ("graphLink", 1, 1, |call| call.string(format!("/graph?g0.expr={}&g0.tab=0", query_escape(call.text(0)?)))),
    ("tableLink", 1, 1, |call| call.string(table_link(call.text(0)?))),
    ("stripPort", 1, 1, |call| call.text(0).and_then(|address| call.string(split_port(address).map_or(address, |(host, _)| host)))),
    ("stripDomain", 1, 1, |call| call.string(strip_domain(call.text(0)?))),
    ("toTime", 1, 1, |call| Time::from_seconds(call.float(0)?).map(Value::from)),
    ("toDuration", 1, 1, |call| Ok(Value(Kind::Duration((call.float(0)? * 1e9) as i64)))),
    ("now", 0, 0, |call| Ok((call.environment.now_ms as f64 / 1000.0).into())),
    ("pathPrefix", 0, 0, |call| call.string(path(call.environment.external_url))),
    ("externalURL", 0, 0, |call| call.string(call.environment.external_url)),
    ("parseDuration", 1, 1, |call| {
        let text = call.text(0)?;
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
        Ok(((sign * model::time::parse_duration(text).map_err(ExecuteCause::argument)?) as f64 / 1000.0).into())
    }),
    ("urlQueryEscape", 1, 1, |call| call.string(query_escape(call.text(0)?))),
];

pub(super) const ALERTMANAGER: &[Function] = &[
    ("title", 1, 1, |call| call.string(title(call.text(0)?, true))),
    ("routeLabels", 1, 1, |call| Ok(call.root.get("RouteLabels").get(call.text(0)?))),
    ("trimSpace", 1, 1, |call| call.string(call.text(0)?.trim())),
    ("join", 2, 2, |call| join(call, call.list(1, ListKind::Strings)?, call.text(0)?)),
    ("safeUrl", 1, 1, |call| Ok(Value(Kind::Safe(SafeKind::Url, call.text(0)?.into())))),
    ("urlUnescape", 1, 1, |call| call.string(query_unescape(call.text(0)?)?)),
    ("stringSlice", 0, ANY, |call| {
        (0..call.arguments.len()).try_for_each(|index| call.text(index).map(drop))?;
        call.collect(ListKind::Strings, call.arguments.iter().cloned())
    }),
    ("date", 2, 2, |call| call.write(|out| layout::write(out, call.time(1)?, call.text(0)?))),
    ("tz", 2, 2, |call| call.budget.steps(ZONE_STEPS).and_then(|()| call.time(1)?.in_zone(call.text(0)?)).map(Value::from)),
    ("now", 0, 0, |call| Ok(Time::from_ms(call.environment.now_ms).into())),
    ("since", 1, 1, |call| Ok(Time::from_ms(call.environment.now_ms).since(call.time(0)?))),
    ("toDate", 2, 2, |call| Ok(layout::parse(call.text(0)?, call.text(1)?).unwrap_or_else(Time::zero).into())),
    ("mustToDate", 2, 2, |call| {
        let (layout, text) = (call.text(0)?, call.text(1)?);
        layout::parse(layout, text)
            .map(Value::from)
            .ok_or_else(|| ExecuteCause::argument(format_args!("cannot parse {text:?} as {layout:?}")))
    }),
    ("toJson", 1, 1, |call| call.write(|out| json::write(out, &call.arguments[0]))),
    ("base64encode", 1, 1, |call| call.string(URL_SAFE.encode(call.text(0)?))),
    ("base64decode", 1, 1, |call| call.string(String::from_utf8_lossy(&URL_SAFE.decode(call.text(0)?).map_err(ExecuteCause::argument)?))),
    ("list", 0, ANY, |call| call.collect(ListKind::Any, call.arguments.iter().cloned())),
    ("append", 1, ANY, |call| call.collect(ListKind::Any, call.list(0, ListKind::Any)?.iter().chain(&call.arguments[1..]).cloned())),
    ("dict", 0, ANY, |call| {
        if !call.arguments.len().is_multiple_of(2) {
            return Err(ExecuteCause::argument("dict requires an even number of arguments"));
        }
        dictionary(call, (0..call.arguments.len()).step_by(2).map(|index| Ok((call.text(index)?.into(), &call.arguments[index + 1]))))
    }),
];

/// Returns the path and query of the page that shows the result of `expr` as a table. It ends an alert's `generatorURL`.
#[must_use]
pub fn table_link(expr: &str) -> String {
    format!("/graph?g0.expr={}&g0.tab=1", query_escape(expr))
}

pub(super) fn query_escape(text: &str) -> String {
    utf8_percent_encode(text, QUERY_ESCAPED).to_string().replace(' ', "+")
}

fn query_unescape(text: &str) -> Result<String> {
    let is_code = |rest: &str| rest.as_bytes().get(..2).is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(is_code) {
        return Err(ExecuteCause::argument(format_args!("invalid URL escape in {text:?}")));
    }
    Ok(percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned())
}

pub(super) fn join(call: &Call<'_>, items: &[Value], separator: &str) -> Result<Value> {
    call.write(|out| out.join(items, separator, |out, item| out.push(item.as_text().unwrap_or_default())))
}

fn dictionary<'a>(call: &Call<'_>, entries: impl Iterator<Item = Result<(Arc<str>, &'a Value)>>) -> Result<Value> {
    call.budget.steps(2 + 2 * call.arguments.len())?;
    let sorted: BTreeMap<_, _> = entries.collect::<Result<_>>()?;
    Ok(Value::map(MapKind::Any, sorted.into_iter().map(|(key, value)| (key, value.clone())).collect()))
}

fn query(call: &Call<'_>) -> Result<Value> {
    call.budget.steps(QUERY_STEPS)?;
    call.environment.query.ok_or_else(|| ExecuteCause::argument("queries are not available"))?.get(call.text(0)?)
}

fn sample<'a>(call: &Call<'a>, index: usize) -> Result<&'a Value> {
    call.typed(index, "*template.sample", |value| matches!(&value.0, Kind::Map(map) if map.kind == MapKind::Sample).then_some(value))
}

fn sort_by_label(call: &Call<'_>) -> Result<Value> {
    let label = call.text(0)?;
    let mut keyed = Vec::new();
    for sample in call.list(1, ListKind::Samples)? {
        let key = sample.get("Labels").get(label);
        call.budget.bytes(size_of::<Value>() + label.len() + key.as_text().map_or(0, str::len))?;
        keyed.push((key, sample));
    }
    keyed.sort_by(|(left, _), (right, _)| left.as_text().cmp(&right.as_text()));
    call.collect(ListKind::Samples, keyed.into_iter().map(|(_, sample)| sample.clone()))
}

/// Returns the mapped character if it is a single one, since Go maps characters one to one.
fn single(original: char, mut mapped: impl ExactSizeIterator<Item = char>) -> char {
    if mapped.len() == 1 { mapped.next().unwrap_or(original) } else { original }
}

/// Capitalizes the first letter of each word. Digits, underscores and a single period, colon or apostrophe do not end a word.
fn title(text: &str, lowers_rest: bool) -> String {
    let (mut out, mut is_in_word, mut follows_joiner) = (String::new(), false, false);
    for c in text.chars() {
        let is_joiner = matches!(c, '.' | ':' | '\'' | '\u{2019}' | '\u{b7}');
        let is_cased = c.is_lowercase() || c.is_uppercase();
        match (is_cased, is_in_word) {
            (true, false) => out.extend(c.to_uppercase()),
            (true, true) if lowers_rest => out.extend(c.to_lowercase()),
            _ => out.push(c),
        }
        is_in_word = is_cased || (is_in_word && (c.is_alphanumeric() || c == '_' || (is_joiner && !follows_joiner)));
        follows_joiner = is_joiner;
    }
    out
}

/// Splits `host:port` or `[host]:port`.
fn split_port(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').map_or_else(|| (!host.contains(':')).then_some(host), |host| host.strip_suffix(']'))?;
    (!host.contains(['[', ']']) && !port.contains(['[', ']'])).then_some((host, port))
}

fn strip_domain(address: &str) -> String {
    let (host, port) = split_port(address).unwrap_or((address, ""));
    let name = host.split('.').next().unwrap_or_default();
    match port {
        _ if host.parse::<IpAddr>().is_ok() => address.to_owned(),
        "" => name.to_owned(),
        _ if name.contains(':') => format!("[{name}]:{port}"),
        _ => format!("{name}:{port}"),
    }
}

fn path(url: &str) -> &str {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    url.split_once("://").map_or(url, |(_, rest)| rest.find('/').map_or("", |slash| &rest[slash..]))
}
