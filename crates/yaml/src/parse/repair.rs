//! Rewrites the two forms that Prometheus accepts although YAML 1.2, and therefore our parser, does not. No line number changes.

use granit_parser::{ErrorKind, ScanError};

/// Returns the text with the cause of `error` rewritten, or `None` if Prometheus rejects it too.
pub(super) fn repair(text: &str, error: &ScanError) -> Option<String> {
    let (at, _) = text.char_indices().nth(error.marker().index())?;
    let (before, rest) = text.split_at(at);
    let repaired = match error.kind() {
        ErrorKind::UnknownQuotedScalarEscape => unescape_apostrophes(rest)?,
        ErrorKind::CommentNotSeparated | ErrorKind::InvalidTrailingSingleQuotedScalar | ErrorKind::InvalidTrailingDoubleQuotedScalar => {
            rest.starts_with('#').then(|| format!(" {rest}"))?
        }
        _ => return None,
    };
    Some(format!("{before}{repaired}"))
}

/// Replaces `\'` by `'` in the double-quoted scalar with which `text` starts. Returns `None` if it has none.
fn unescape_apostrophes(text: &str) -> Option<String> {
    let mut characters = text.strip_prefix('"')?.chars();
    let mut repaired = String::from('"');
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next()? {
                '\'' => repaired.push('\''),
                escaped => repaired.extend(['\\', escaped]),
            },
            other => repaired.push(other),
        }
        if character == '"' {
            break;
        }
    }
    repaired.push_str(characters.as_str());
    (repaired.len() < text.len()).then_some(repaired)
}
