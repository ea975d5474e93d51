//! Removes secret values from a tree.

use crate::{Entry, Kind, Node};

/// The text that stands for a secret in a configuration that is shown.
pub const PLACEHOLDER: &str = "<secret>";

/// Replaces every scalar that is not empty with `<secret>`.
#[must_use]
pub fn hide(node: &Node) -> Node {
    let kind = match &node.kind {
        Kind::Scalar { text, .. } if !text.is_empty() => Kind::Scalar { text: PLACEHOLDER.into(), is_string: true },
        Kind::List(items) => Kind::List(items.iter().map(hide).collect()),
        Kind::Mapping(entries) => Kind::Mapping(entries.iter().map(|entry| Entry { value: hide(&entry.value), ..entry.clone() }).collect()),
        Kind::Null | Kind::Scalar { .. } => node.kind.clone(),
    };
    Node { line: node.line, kind }
}
