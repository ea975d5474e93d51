//! PrometheusRule objects.

use super::as_yaml;
use serde_json::{Value, json};

/// The longest name of a rule namespace that every feature level accepts.
const NAME_BYTES_MAX: usize = 128;

/// The rule file of a PrometheusRule. It is validated when it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleFile {
    /// The file.
    pub data: Vec<u8>,
    /// The paths of the fields that were left out although they ask for other behavior.
    pub ignored: Vec<String>,
}

/// Returns the rule file for the `spec` of a PrometheusRule.
#[must_use]
pub fn rule_file(spec: &Value) -> RuleFile {
    let mut spec = if spec.is_null() { json!({"groups": []}) } else { spec.clone() };
    let mut ignored = Vec::new();
    for (index, group) in spec.get_mut("groups").and_then(Value::as_array_mut).into_iter().flatten().enumerate() {
        // A field of Thanos, which the Operator removes for Prometheus. A rule never gets a partial result here, as with `abort`.
        let strategy = group.as_object_mut().and_then(|group| group.remove("partial_response_strategy"));
        if strategy.as_ref().and_then(Value::as_str).is_some_and(|name| !name.is_empty() && !name.eq_ignore_ascii_case("abort")) {
            ignored.push(format!("spec.groups[{index}].partial_response_strategy"));
        }
        remove_empty(group, &["interval", "query_offset"]);
        for rule in group.get_mut("rules").and_then(Value::as_array_mut).into_iter().flatten() {
            remove_empty(rule, &["for", "keep_firing_for", "alert", "record"]);
        }
    }
    RuleFile { data: as_yaml(&format!("{spec:#}\n")).into_bytes(), ignored }
}

/// Removes the fields whose value is the empty string, as the Operator does. Charts write that for a value that is not set.
fn remove_empty(object: &mut Value, names: &[&str]) {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, value| *value != "" || !names.contains(&name.as_str()));
    }
}

/// Returns the name of the rule namespace of a PrometheusRule: `SOURCE_NAMESPACE_NAME`.
///
/// Kubernetes names have no `_` or `~`, so two objects never get the same name. One that is too long, or has other characters than ASCII
/// letters, digits and `-._`, is shortened and ends in `~` and its hash.
#[must_use]
pub fn rule_namespace(source: &str, namespace: &str, name: &str) -> String {
    let full = format!("{source}_{namespace}_{name}");
    if full.len() <= NAME_BYTES_MAX && full.chars().all(|character| is_allowed(&character)) {
        return full;
    }
    let hash = format!("~{:032x}", xxhash_rust::xxh3::xxh3_128(full.as_bytes()));
    shortened(&full) + &hash
}

/// Returns the start of the names of the rule namespaces of a source, or of one of its Kubernetes namespaces.
#[must_use]
pub fn rule_namespace_prefix(source: &str, namespace: Option<&str>) -> String {
    shortened(&namespace.map_or_else(|| format!("{source}_"), |namespace| format!("{source}_{namespace}_")))
}

fn is_allowed(character: &char) -> bool {
    character.is_ascii_alphanumeric() || "-._".contains(*character)
}

/// Leaves room for `~` and a hash.
fn shortened(name: &str) -> String {
    name.chars().filter(is_allowed).take(NAME_BYTES_MAX - 33).collect()
}
