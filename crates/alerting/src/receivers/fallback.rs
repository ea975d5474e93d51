//! What a notification says when a template of its receiver fails. A page with the default text is better than none.

use super::DEFAULT_TEMPLATES;
use super::section::template_call;
use crate::template::{Functions, ParseCause, Template, TemplateSet};
use std::sync::LazyLock;
use yaml::{Kind, Node};

/// The settings that are never expanded, and whose secrets may look like templates.
const LITERAL_KEYS: [&str; 7] = ["http_config", "sigv4", "tls_config", "auth_password", "auth_secret", "bot_token", "app_token"];

/// The default templates, without the redefinitions of a workspace.
pub(crate) static DEFAULTS: LazyLock<TemplateSet> = LazyLock::new(|| {
    let mut templates = TemplateSet::new();
    templates.add("default.tmpl", DEFAULT_TEMPLATES).expect("the default templates are valid");
    templates
});

/// Returns the template that takes the place of a failed one. It is empty for a field without a default.
pub(super) fn source(kind: &str, field: &str) -> String {
    let plain = |name: &str| name.replace('_', "").to_lowercase();
    let wanted = plain(&format!("{kind}.default.{field}"));
    let name = DEFAULTS.names().find(|name| plain(name) == wanted);
    name.or((kind == "email" && field == "text").then_some("__alerts_by_status")).map(template_call).unwrap_or_default()
}

/// Returns the first function that a template calls and that does not exist.
pub(crate) fn unknown_function(source: &str) -> Option<String> {
    match Template::parse("", source, Functions::Alertmanager).err()?.cause {
        ParseCause::UnknownFunction { name } => Some(name),
        _ => None,
    }
}

/// Adds a warning for each template of an integration that calls a function that does not exist.
pub(super) fn find_unknown_calls(node: &Node, warnings: &mut Vec<String>) {
    match &node.kind {
        Kind::Null => {}
        Kind::Scalar { text, .. } => warnings.extend(unknown_function(text).map(|name| {
            format!("line {}: function {name:?} not defined; a text is replaced by its default, and an address or key fails", node.line)
        })),
        Kind::List(items) => items.iter().for_each(|item| find_unknown_calls(item, warnings)),
        Kind::Mapping(entries) => {
            let expanded = entries.iter().filter(|entry| !LITERAL_KEYS.contains(&&*entry.key));
            expanded.for_each(|entry| find_unknown_calls(&entry.value, warnings));
        }
    }
}
