//! Settings that are trees of templates: a webhook's `payload` and PagerDuty's `details`.
//!
//! The output of each template is read as YAML, so that it can be a number, a list or an object. Alertmanager also expands and reads
//! the strings inside that result, which lets a label value run as a template. Here the output is read once.

use super::error::RenderError;
use super::render::Expander;
use serde::Deserialize;
use serde_json::{Map, Value};
use yaml::{Dialect, Entry, Kind, Node};

/// Fields of the template data whose members are label or annotation values.
const VALUE_MAPS: [&str; 3] = [".GroupLabels.", ".CommonLabels.", ".CommonAnnotations."];
/// What a value costs in addition to its text.
const VALUE_BYTES: usize = 32;

/// Expands all keys and strings of `node`.
pub(super) fn expand(field: &'static str, node: &Node, expander: &Expander<'_>) -> Result<Value, RenderError> {
    expander.charge(VALUE_BYTES)?;
    match &node.kind {
        Kind::Null => Ok(Value::Null),
        Kind::Scalar { text, .. } => expand_text(field, text, expander),
        Kind::List(items) => items.iter().map(|item| expand(field, item, expander)).collect(),
        Kind::Mapping(entries) => {
            let member = |entry: &Entry| Ok((expander.text(field, &entry.key)?, expand(field, &entry.value, expander)?));
            entries.iter().map(member).collect::<Result<Map<_, _>, _>>().map(Value::Object)
        }
    }
}

pub(super) fn expand_text(field: &'static str, template: &str, expander: &Expander<'_>) -> Result<Value, RenderError> {
    let text = expander.complete_text(field, template)?;
    if prints_one_label(template) && !text.is_empty() {
        return Ok(Value::String(text));
    }
    // A value takes much more memory than the few bytes that may spell it.
    expander.charge(text.matches([',', '[', '{']).count() * VALUE_BYTES)?;
    let value = match serde_json::from_str(&text) {
        Ok(value) => value,
        Err(_) => match yaml::parse(text.as_bytes(), Dialect::Configuration) {
            Ok(document) => convert(&document.root, expander)?,
            Err(_) => return Ok(Value::String(text)),
        },
    };
    // Text that starts with `#` is a comment to YAML.
    let is_text = value.is_string() || value.is_null() && text.trim_start().starts_with('#');
    Ok(if is_text { Value::String(text) } else { value })
}

/// Returns whether a template is a single reference such as `{{ .CommonLabels.job }}`.
fn prints_one_label(template: &str) -> bool {
    let action = template.trim().strip_prefix("{{").and_then(|rest| rest.strip_suffix("}}")).unwrap_or_default().trim_matches([' ', '-']);
    let name = VALUE_MAPS.iter().find_map(|map| action.strip_prefix(map));
    name.is_some_and(|name| name.chars().all(|c| c.is_alphanumeric() || c == '_'))
}

/// Aliases can make the result much larger than its text, so every value is charged.
fn convert(node: &Node, expander: &Expander<'_>) -> Result<Value, RenderError> {
    expander.charge(VALUE_BYTES + node.as_text().map_or(0, str::len))?;
    match &node.kind {
        Kind::Null => Ok(Value::Null),
        Kind::Scalar { text, is_string: true } => Ok(Value::from(&**text)),
        Kind::Scalar { text, .. } => {
            let number = || Value::deserialize(node).ok().filter(Value::is_number);
            Ok(yaml::boolean(text).map(Value::Bool).or_else(number).unwrap_or_else(|| Value::from(&**text)))
        }
        Kind::List(items) => items.iter().map(|item| convert(item, expander)).collect(),
        Kind::Mapping(entries) => {
            let member = |entry: &Entry| {
                expander.charge(entry.key.len())?;
                Ok((entry.key.to_string(), convert(&entry.value, expander)?))
            };
            entries.iter().map(member).collect::<Result<Map<_, _>, _>>().map(Value::Object)
        }
    }
}
