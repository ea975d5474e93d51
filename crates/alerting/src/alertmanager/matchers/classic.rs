//! The classic parser: ASCII label names, and values with optional quotes.

use super::{MatcherError, MatcherSpec, split_operator};

pub(super) fn list(text: &str) -> Result<Vec<MatcherSpec>, MatcherError> {
    let text = text.strip_prefix('{').unwrap_or(text);
    let text = text.strip_suffix('}').unwrap_or(text);
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_separator = |c: char| {
        if c == ',' && !is_quoted {
            return true;
        }
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        false
    };
    let mut parts: Vec<&str> = text.split(is_separator).collect();
    parts.pop_if(|last| last.trim().is_empty());
    parts.into_iter().map(one).collect()
}

pub(super) fn one(text: &str) -> Result<MatcherSpec, MatcherError> {
    let trimmed = text.trim_ascii();
    let name_bytes = trimmed.find(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':').unwrap_or(trimmed.len());
    let (name, rest) = trimmed.split_at(name_bytes);
    let parts = split_operator(rest.trim_ascii_start()).filter(|_| name.starts_with(|c: char| !c.is_ascii_digit()));
    let (op, written) = parts.ok_or_else(|| MatcherError::Format { text: text.to_owned() })?;
    let written = written.trim_ascii_start();
    let value = unescape(written).ok_or_else(|| MatcherError::Quote { value: written.to_owned() })?;
    Ok(MatcherSpec::new(name, op, value))
}

/// A backslash stays unless `n`, a quote or a backslash follows it.
fn unescape(written: &str) -> Option<String> {
    let quoted = written.strip_prefix('"');
    let (mut chars, mut value) = (quoted.unwrap_or(written).chars(), String::new());
    while let Some(c) = chars.next() {
        match c {
            '"' => return (quoted.is_some() && chars.next().is_none()).then_some(value),
            '\\' => match chars.next() {
                Some('n') => value.push('\n'),
                Some(escaped @ ('"' | '\\')) => value.push(escaped),
                other => value.extend(['\\'].into_iter().chain(other)),
            },
            _ => value.push(c),
        }
    }
    quoted.is_none().then_some(value)
}
