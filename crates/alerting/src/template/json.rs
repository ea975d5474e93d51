//! Writes values as Go's `json.Marshal` does.

use super::budget::{Buffer, Result};
use super::value::{Kind, MapKind};
use super::{ExecuteCause, Value};

pub(super) fn write(out: &mut Buffer<'_>, value: &Value) -> Result<()> {
    match &value.0 {
        Kind::Nil => out.push("null"),
        Kind::Bool(value) => out.push(&value.to_string()),
        Kind::Int(_) | Kind::Duration(_) | Kind::Named(..) => out.push(&value.as_integer().unwrap_or_default().to_string()),
        Kind::Float(number) if number.is_finite() => out.push(&model::number::format_float(*number).replace("e-0", "e-")),
        Kind::Float(_) | Kind::Histogram(_) => Err(ExecuteCause::argument("json: unsupported value")),
        Kind::Text(text) | Kind::Safe(_, text) => write_text(out, text),
        Kind::Time(time) => out.budget.steps(16).and_then(|()| write_text(out, &time.rfc3339())),
        Kind::List(list) => {
            out.push("[")?;
            out.join(&list.items, ",", write)?;
            out.push("]")
        }
        Kind::Map(map) => {
            out.push("{")?;
            let is_empty = |value: &Value| matches!(&value.0, Kind::Map(labels) if labels.entries.is_empty());
            let is_omitted = |key: &str, value| matches!((map.kind, key), (MapKind::Data, "RouteLabels")) && is_empty(value);
            out.join(map.entries.iter().filter(|(key, value)| !is_omitted(key, value)), ",", |out, (key, value)| {
                match (map.kind, &**key) {
                    (MapKind::Data, "NotificationReason") => write_text(out, "notification_reason"),
                    (MapKind::Data | MapKind::Alert, _) => write_text(out, &(key[..1].to_ascii_lowercase() + &key[1..])),
                    _ => write_text(out, key),
                }?;
                out.push(":")?;
                write(out, value)
            })?;
            out.push("}")
        }
    }
}

fn write_text(out: &mut Buffer<'_>, text: &str) -> Result<()> {
    out.push("\"")?;
    let mut start = 0;
    for (offset, found) in text.match_indices(|c| c < ' ' || matches!(c, '"' | '\\' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}')) {
        out.push(&text[start..offset])?;
        start = offset + found.len();
        match found {
            "\"" => out.push("\\\""),
            "\\" => out.push("\\\\"),
            "\n" => out.push("\\n"),
            "\r" => out.push("\\r"),
            "\t" => out.push("\\t"),
            "\u{8}" => out.push("\\b"),
            "\u{c}" => out.push("\\f"),
            _ => found.chars().try_for_each(|c| out.push(&format!("\\u{:04x}", u32::from(c)))),
        }?;
    }
    out.push(&text[start..])?;
    out.push("\"")
}
