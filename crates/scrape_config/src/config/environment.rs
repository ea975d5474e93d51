//! Replaces references to environment variables, with the syntax of Go's `os.Expand`.

/// Replaces `$NAME` and `${NAME}` with the result of `variable`, and `$$` with `$`.
pub(super) fn expand(text: &str, mut variable: impl FnMut(&str) -> String) -> String {
    let (mut expanded, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        let (name, tail) = reference(after);
        match name {
            "$" => expanded.push('$'),
            // A dollar sign without a name stays, and malformed braces are dropped.
            "" if tail.len() == after.len() => expanded.push('$'),
            "" => {}
            name => expanded.push_str(&variable(name)),
        }
        rest = tail;
    }
    expanded + rest
}

/// Splits the text after a `$` into the name and what follows the reference.
fn reference(text: &str) -> (&str, &str) {
    if let Some(braced) = text.strip_prefix('{') {
        return braced.split_once('}').unwrap_or(("", braced));
    }
    if text.starts_with(|c: char| c.is_ascii_digit() || "*#$@!?-".contains(c)) {
        return text.split_at(1);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}
