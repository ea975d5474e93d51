//! Go's predefined functions.

use super::budget::Result;
use super::call::{ANY, Call, Function};
use super::value::Kind;
use super::{ExecuteCause, Value, format};
use std::cmp::Ordering;

pub(super) const FUNCTIONS: &[Function] = &[
    ("eq", 2, ANY, |call| is_any_equal(call).map(Value::from)),
    ("ne", 2, 2, |call| Ok((!is_any_equal(call)?).into())),
    ("lt", 2, 2, |call| Ok((order(call)? == Some(Ordering::Less)).into())),
    ("le", 2, 2, |call| Ok(order(call)?.is_some_and(Ordering::is_le).into())),
    // Go defines these as negations, so they are true for NaN.
    ("gt", 2, 2, |call| Ok(order(call)?.is_none_or(Ordering::is_gt).into())),
    ("ge", 2, 2, |call| Ok(order(call)?.is_none_or(Ordering::is_ge).into())),
    ("not", 1, 1, |call| Ok((!call.arguments[0].is_true()).into())),
    ("len", 1, 1, |call| Ok((call.typed(0, "a list, a map or a string", length)? as i64).into())),
    ("index", 1, ANY, |call| call.arguments[1..].iter().try_fold(call.arguments[0].clone(), |value, key| index(call, &value, key))),
    ("slice", 1, 4, slice),
    ("print", 0, ANY, |call| call.write(|out| format::print(out, call.arguments))),
    ("println", 0, ANY, |call| call.write(|out| out.join(call.arguments, " ", format::write).and_then(|()| out.push("\n")))),
    ("printf", 1, ANY, |call| call.write(|out| format::printf(out, call.text(0)?, &call.arguments[1..]))),
    ("html", 0, ANY, |call| escape(call, gotmpl::html_escape)),
    ("js", 0, ANY, |call| escape(call, gotmpl::js_escape)),
    ("urlquery", 0, ANY, |call| escape(call, super::functions::query_escape)),
    // The interpreter evaluates `and` and `or` if they have arguments. No value is a function that `call` could call.
    ("and", 1, ANY, |_| Err(ExecuteCause::NotFunction)),
    ("or", 1, ANY, |_| Err(ExecuteCause::NotFunction)),
    ("call", 1, ANY, |_| Err(ExecuteCause::NotFunction)),
];

fn escape(call: &Call<'_>, escape: fn(&str) -> String) -> Result<Value> {
    let mut text = call.budget.buffer();
    let printable = |value: &Value| if matches!(value.0, Kind::Nil) { "<no value>".into() } else { value.clone() };
    format::print(&mut text, &call.arguments.iter().map(printable).collect::<Vec<_>>())?;
    call.string(escape(&text.text))
}

fn length(value: &Value) -> Option<usize> {
    match &value.0 {
        Kind::List(list) => Some(list.items.len()),
        Kind::Map(map) if !map.is_struct() => Some(map.entries.len()),
        _ => value.as_text().map(str::len),
    }
}

fn compare(call: &Call<'_>, left: &Value, right: &Value) -> Result<Option<Ordering>> {
    if let (Some(left), Some(right)) = (left.as_text(), right.as_text()) {
        call.budget.bytes(left.len().min(right.len()))?;
        return Ok(Some(left.cmp(right)));
    }
    match (&left.0, &right.0, left.as_integer().zip(right.as_integer())) {
        (Kind::Float(left), Kind::Float(right), _) => Ok(left.partial_cmp(right)),
        (_, _, Some((left, right))) => Ok(Some(left.cmp(&right))),
        _ => Err(ExecuteCause::argument(format_args!("incompatible types for comparison: {} and {}", left.type_name(), right.type_name()))),
    }
}

fn order(call: &Call<'_>) -> Result<Option<Ordering>> {
    compare(call, &call.arguments[0], &call.arguments[1])
}

fn is_any_equal(call: &Call<'_>) -> Result<bool> {
    let left = &call.arguments[0];
    for right in &call.arguments[1..] {
        let is_equal = match (&left.0, &right.0) {
            (Kind::Nil, Kind::Nil) => true,
            (Kind::Nil, _) | (_, Kind::Nil) => false,
            (Kind::Bool(left), Kind::Bool(right)) => left == right,
            (Kind::Time(left), Kind::Time(right)) => left.nanoseconds() == right.nanoseconds(),
            _ => compare(call, left, right)? == Some(Ordering::Equal),
        };
        if is_equal {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns an index below `end`.
fn position(key: &Value, end: usize) -> Result<usize> {
    let index = key.as_integer().ok_or(ExecuteCause::ArgumentType { expected: "int", got: key.type_name() })?;
    usize::try_from(index)
        .ok()
        .filter(|index| *index < end)
        .ok_or_else(|| ExecuteCause::argument(format_args!("index out of range: {index}")))
}

fn index(call: &Call<'_>, value: &Value, key: &Value) -> Result<Value> {
    match &value.0 {
        Kind::List(list) => Ok(list.items[position(key, list.items.len())?].clone()),
        Kind::Text(text) | Kind::Safe(_, text) => Ok(i64::from(text.as_bytes()[position(key, text.len())?]).into()),
        Kind::Map(map) if !map.is_struct() => {
            let key = key.as_text().ok_or(ExecuteCause::ArgumentType { expected: "string", got: key.type_name() })?;
            call.budget.bytes(key.len())?;
            Ok(value.get(key))
        }
        _ => Err(ExecuteCause::argument(format_args!("can't index item of type {}", value.type_name()))),
    }
}

fn slice(call: &Call<'_>) -> Result<Value> {
    let value = &call.arguments[0];
    let length = call.typed(0, "a list or a string", |value| length(value).filter(|_| !matches!(value.0, Kind::Map(_))))?;
    let bound = |index: usize, default| call.arguments.get(index).map_or(Ok(default), |key| position(key, length + 1));
    let (start, end, capacity) = (bound(1, 0)?, bound(2, length)?, bound(3, length)?);
    if start > end || end > capacity {
        return Err(ExecuteCause::argument(format_args!("invalid slice index: {start} > {}", end.min(capacity))));
    }
    match &value.0 {
        Kind::List(list) => call.collect(list.kind, list.items[start..end].iter().cloned()),
        _ => call.string(String::from_utf8_lossy(&value.as_text().unwrap_or_default().as_bytes()[start..end])),
    }
}
