//! The selectors of a monitor, as relabeling rules or as the settings of discovery.

use super::relabel::{filter, label_name};
use super::{MonitorError, invalid, is_dns_name};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct LabelSelector {
    match_labels: BTreeMap<String, String>,
    match_expressions: Vec<Requirement>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Requirement {
    key: String,
    operator: Operator,
    #[serde(default)]
    values: Vec<String>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
enum Operator {
    In,
    NotIn,
    Exists,
    DoesNotExist,
}

impl LabelSelector {
    /// Refuses what Kubernetes refuses. A valid key or value cannot change the syntax of a regex or a selector.
    pub(super) fn check(&self, field: &str) -> Result<(), MonitorError> {
        let is_value = |text: &str| text.len() <= 63 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let is_key = |key: &str| {
            let (prefix, name) = key.split_once('/').map_or((None, key), |(prefix, name)| (Some(prefix), name));
            prefix.is_none_or(is_dns_name) && !name.is_empty() && is_value(name)
        };
        if !self.match_labels.iter().all(|(key, value)| is_key(key) && is_value(value)) {
            return Err(invalid(format!("{field}.matchLabels"), "valid Kubernetes labels"));
        }
        for (index, Requirement { key, operator, values }) in self.match_expressions.iter().enumerate() {
            let field = format!("{field}.matchExpressions[{index}]");
            if !is_key(key) || !values.iter().all(|value| is_value(value)) {
                return Err(invalid(field, "the key and values of valid Kubernetes labels"));
            }
            if matches!(operator, Operator::In | Operator::NotIn) == values.is_empty() {
                return Err(invalid(format!("{field}.values"), "set for In and NotIn, and empty for Exists and DoesNotExist"));
            }
        }
        Ok(())
    }

    /// Returns the rules that keep the selected objects of `role`.
    pub(super) fn rules(&self, role: &str) -> Vec<Value> {
        let present = |key: &str| format!("__meta_kubernetes_{role}_labelpresent_{}", label_name(key));
        let one_of = |action: &str, key: &str, values: &str| {
            filter(action, &[&format!("__meta_kubernetes_{role}_label_{}", label_name(key)), &present(key)], &format!("({values});true"))
        };
        let labels = self.match_labels.iter().map(|(key, value)| one_of("keep", key, value));
        let expressions = self.match_expressions.iter().map(|Requirement { key, operator, values }| match operator {
            Operator::In => one_of("keep", key, &values.join("|")),
            Operator::NotIn => one_of("drop", key, &values.join("|")),
            Operator::Exists => filter("keep", &[&present(key)], "true"),
            Operator::DoesNotExist => filter("drop", &[&present(key)], "true"),
        });
        labels.chain(expressions).collect()
    }

    /// Returns whether the selector requires this label.
    pub(super) fn requires(&self, key: &str, value: &str) -> bool {
        self.match_labels.get(key).is_some_and(|required| required == value)
    }

    /// Returns the selector in the syntax of the API server.
    pub(super) fn text(&self) -> String {
        let labels = self.match_labels.iter().map(|(key, value)| format!("{key}={value}"));
        let expressions = self.match_expressions.iter().map(|Requirement { key, operator, values }| match operator {
            Operator::In => format!("{key} in ({})", values.join(",")),
            Operator::NotIn => format!("{key} notin ({})", values.join(",")),
            Operator::Exists => key.clone(),
            Operator::DoesNotExist => format!("!{key}"),
        });
        labels.chain(expressions).collect::<Vec<_>>().join(",")
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct NamespaceSelector {
    any: bool,
    match_names: Vec<String>,
}

impl NamespaceSelector {
    pub(super) fn first_name(&self) -> Option<&str> {
        self.match_names.first().map(String::as_str)
    }

    /// Returns an entry of `kubernetes_sd_configs` for the selected namespaces. The default is `own`.
    pub(super) fn discovery(&self, field: &str, role: &str, own: &str) -> Result<Value, MonitorError> {
        if self.any {
            Ok(json!({"role": role}))
        } else if self.match_names.is_empty() {
            Ok(json!({"role": role, "namespaces": {"names": [own]}}))
        } else if self.match_names.iter().all(|name| is_dns_name(name)) {
            Ok(json!({"role": role, "namespaces": {"names": self.match_names}}))
        } else {
            Err(invalid(format!("{field}.matchNames"), "names of namespaces"))
        }
    }
}
