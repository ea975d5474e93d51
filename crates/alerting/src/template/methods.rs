//! The methods of Alertmanager's types, times, durations and histograms.

use super::budget::Result;
use super::call::Call;
use super::value::{Kind, List, ListKind, Map, MapKind};
use super::{Value, format, functions, time};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Returns `None` if the receiver has no method of this name.
pub(super) fn call(receiver: &Value, name: &str, call: &Call<'_>) -> Result<Option<Value>> {
    let is_printable = match &receiver.0 {
        Kind::Map(map) => map.kind == MapKind::KeyValues,
        Kind::List(list) => list.kind == ListKind::Pairs,
        kind => matches!(kind, Kind::Time(_) | Kind::Duration(_) | Kind::Named(..) | Kind::Histogram(_)),
    };
    let value = match (&receiver.0, name) {
        (_, "String") if is_printable => Some(call.write(|out| format::write(out, receiver))?),
        (Kind::Map(map), _) if map.kind == MapKind::KeyValues => of_key_values(map, name, call)?,
        (Kind::List(list), _) => of_list(list, name, call)?,
        (Kind::Time(time), _) => time::of_time(time, name, call)?,
        (Kind::Duration(nanoseconds), _) => time::of_duration(*nanoseconds, name, call)?,
        (Kind::Histogram(histogram), "Count") => Some(histogram.count.into()),
        (Kind::Histogram(histogram), "Sum") => Some(histogram.sum.into()),
        (Kind::Histogram(histogram), "ZeroCount") => Some(histogram.zero_count.into()),
        (Kind::Histogram(histogram), "ZeroThreshold") => Some(histogram.zero_threshold.into()),
        (Kind::Histogram(histogram), "Schema") => Some(i64::from(histogram.schema).into()),
        _ => None,
    };
    let count = match name {
        "AddDate" => 3,
        "Remove" | "Join" | "Format" | "Add" | "Sub" | "Before" | "After" | "Equal" | "Compare" | "Round" | "Truncate" => 1,
        _ => 0,
    };
    value.map(|value| call.check_count(count, count).map(|()| value)).transpose()
}

/// Returns the entries with `alertname` first.
pub(super) fn sorted_pairs(map: &Map) -> impl Iterator<Item = &(Arc<str>, Value)> {
    let is_first = |entry: &&(Arc<str>, Value)| &*entry.0 == crate::rules::ALERT_NAME;
    map.entries.iter().filter(is_first).chain(map.entries.iter().filter(move |entry| !is_first(entry)))
}

fn of_key_values(map: &Map, name: &str, call: &Call<'_>) -> Result<Option<Value>> {
    let pairs = sorted_pairs(map).cloned();
    match name {
        "SortedPairs" => {
            call.budget.steps(4 * map.entries.len())?;
            call.collect(
                ListKind::Pairs,
                pairs.map(|(name, value)| Value::record(MapKind::Pair, [("Name", name.into()), ("Value", value)])),
            )
        }
        "Names" => call.collect(ListKind::Strings, pairs.map(|(name, _)| name.into())),
        "Values" => call.collect(ListKind::Strings, pairs.map(|(_, value)| value)),
        "Remove" => {
            let names = call.list(0, ListKind::Strings)?.iter().filter_map(Value::as_text);
            call.budget.steps(2 * map.entries.len())?;
            names.clone().try_for_each(|name| call.budget.bytes(size_of::<Value>() + name.len()))?;
            let removed: BTreeSet<_> = names.collect();
            Ok(Value::map(map.kind, map.entries.iter().filter(|(name, _)| !removed.contains(&**name)).cloned().collect()))
        }
        _ => return Ok(None),
    }
    .map(Some)
}

fn of_list(list: &List, name: &str, call: &Call<'_>) -> Result<Option<Value>> {
    let with_status = |status| {
        call.budget.steps(list.items.len())?;
        call.collect(ListKind::Alerts, list.items.iter().filter(|alert| alert.get("Status").as_text() == Some(status)).cloned())
    };
    match (list.kind, name) {
        (ListKind::Alerts, "Firing") => with_status("firing"),
        (ListKind::Alerts, "Resolved") => with_status("resolved"),
        (ListKind::Pairs, "Names") => call.collect(ListKind::Strings, list.items.iter().map(|pair| pair.get("Name"))),
        (ListKind::Pairs, "Values") => call.collect(ListKind::Strings, list.items.iter().map(|pair| pair.get("Value"))),
        (ListKind::Strings, "Join") => functions::join(call, &list.items, call.text(0)?),
        _ => return Ok(None),
    }
    .map(Some)
}
