//! Entries of `relabel_configs`: those that a monitor has, and those that its other fields stand for.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A rule of a monitor. An empty `separator` or `replacement` is a value, while any other empty field has its default.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all(deserialize = "camelCase"))]
pub(super) struct Relabeling {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    source_labels: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    separator: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    target_label: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    regex: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    modulus: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replacement: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty", serialize_with = "lowercase")]
    action: String,
}

fn lowercase<S: serde::Serializer>(action: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&action.to_ascii_lowercase())
}

/// Returns the name that discovery gives to a Kubernetes label.
pub(super) fn label_name(key: &str) -> String {
    key.replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}

/// Keeps or drops the targets that match.
pub(super) fn filter(action: &str, sources: &[&str], regex: &str) -> Value {
    json!({"action": action, "source_labels": sources, "regex": regex})
}

pub(super) fn copy(source: &str, target: &str) -> Value {
    json!({"source_labels": [source], "target_label": target})
}

pub(super) fn set(target: &str, value: &str) -> Value {
    json!({"target_label": target, "replacement": value})
}

/// Sets `target` to the first group of `regex`, if that matches.
pub(super) fn extract(sources: &[&str], regex: &str, target: &str) -> Value {
    json!({"source_labels": sources, "regex": regex, "target_label": target, "replacement": "${1}"})
}

/// Copies a label of the service or pod, if it has a value.
pub(super) fn copy_label(role: &str, key: &str, target: &str) -> Value {
    extract(&[&format!("__meta_kubernetes_{role}_label_{}", label_name(key))], "(.+)", target)
}

/// The first rule of every job. The rules of a monitor can read the name of the pool from its target label.
pub(super) fn save_pool_name() -> Value {
    copy("job", "__tmp_prometheus_job_name")
}
