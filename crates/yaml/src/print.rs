//! Writes a YAML tree as text that reads back as the same tree.

use crate::{Kind, Node, PLACEHOLDER};
use std::fmt::Write;

/// Prints a mapping in block style. Aliases are expanded. Stops after about `bytes_max` bytes and returns `None`.
#[must_use]
pub fn document(root: &Node, bytes_max: usize) -> Option<String> {
    let mut out = String::new();
    block(&mut out, root, 0, bytes_max)?;
    Some(out)
}

/// Writes the items of a collection. The first one continues the current line.
fn block(out: &mut String, node: &Node, indent: usize, bytes_max: usize) -> Option<()> {
    let items: Vec<(Option<&str>, &Node)> = match &node.kind {
        Kind::List(items) => items.iter().map(|item| (None, item)).collect(),
        Kind::Mapping(entries) => entries.iter().map(|entry| (Some(&*entry.key), &entry.value)).collect(),
        Kind::Null | Kind::Scalar { .. } => Vec::new(),
    };
    for (position, (key, value)) in items.into_iter().enumerate() {
        if position > 0 {
            out.push_str(&" ".repeat(indent));
        }
        out.push_str(&key.map_or_else(|| "-".to_owned(), |key| format!("{}:", text(key))));
        match (inline(value), key) {
            (Some(value), _) => out.push_str(&format!(" {value}\n")),
            (None, Some(_)) => {
                out.push_str(&format!("\n{}", " ".repeat(indent + 2)));
                block(out, value, indent + 2, bytes_max)?;
            }
            (None, None) => {
                out.push(' ');
                block(out, value, indent + 2, bytes_max)?;
            }
        }
        if out.len() > bytes_max {
            return None;
        }
    }
    Some(())
}

fn inline(node: &Node) -> Option<String> {
    match &node.kind {
        Kind::Null => Some("null".to_owned()),
        Kind::Scalar { text: written, is_string: false } if is_word(written) => Some(written.to_string()),
        Kind::Scalar { text: written, .. } => Some(text(written)),
        Kind::List(items) => items.is_empty().then(|| "[]".to_owned()),
        Kind::Mapping(entries) => entries.is_empty().then(|| "{}".to_owned()),
    }
}

/// Whether a scalar needs no quotes to be read back.
fn is_word(text: &str) -> bool {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    digits.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && digits.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c))
}

/// Writes a string, with quotes if it could be read as anything else.
#[must_use]
pub fn text(text: &str) -> String {
    let is_keyword = crate::boolean(text).is_some() || text.eq_ignore_ascii_case("null");
    if text == PLACEHOLDER || is_word(text) && text.starts_with(|c: char| c.is_ascii_alphabetic()) && !is_keyword {
        return text.to_owned();
    }
    if text.chars().all(is_printable) {
        return format!("'{}'", text.replace('\'', "''"));
    }
    quoted(text)
}

/// Writes a string in double quotes, on one line.
#[must_use]
pub fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        let _ = match c {
            '"' | '\\' => write!(out, "\\{c}"),
            '\n' => write!(out, "\\n"),
            c if is_printable(c) => write!(out, "{c}"),
            c => write!(out, "\\u{:04X}", u32::from(c)),
        };
    }
    out + "\""
}

/// Writes a string as the value of a key that is indented by `indent`, as a literal block where possible.
#[must_use]
pub fn literal(content: &str, indent: usize) -> String {
    if content.trim().is_empty() || !content.chars().all(|c| is_printable(c) || c == '\n' || c == '\t') {
        return text(content) + "\n";
    }
    let mut out = format!("|2{}\n", if content.ends_with('\n') { '+' } else { '-' });
    for line in content.lines() {
        let _ = writeln!(out, "{}{line}", " ".repeat(indent + 2));
    }
    out
}

/// Whether a character needs no escape within a line.
#[must_use]
pub fn is_printable(c: char) -> bool {
    !c.is_control() && !matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}
