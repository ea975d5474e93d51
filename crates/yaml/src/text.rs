//! Turns the bytes of a file into text.

use crate::{Cause, Error};
use encoding_rs::UTF_8;
use std::borrow::Cow;

/// Decodes UTF-8, or UTF-16 that starts with a byte order mark, and drops the mark. JSON files are decoded the same way.
///
/// # Errors
/// The bytes are not valid in their encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        return Err(Cause::Encoding { expected: if encoding == UTF_8 { "UTF-8" } else { "UTF-16" } }.at(line_after(valid.as_bytes())));
    }
    Ok(text)
}

/// Like [`decode`], but replaces invalid bytes with U+FFFD.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Rejects the characters that YAML does not allow outside of escape sequences.
pub(crate) fn check_printable(text: &str) -> Result<(), Error> {
    let is_refused = |c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r' | '\u{85}') || matches!(c, '\u{FFFE}' | '\u{FFFF}');
    match text.char_indices().find(|&(_, c)| is_refused(c)) {
        Some((at, character)) => Err(Cause::ControlCharacter { character }.at(line_after(&text.as_bytes()[..at]))),
        None => Ok(()),
    }
}

/// Returns the line, from 1, of the byte that follows `before`.
fn line_after(before: &[u8]) -> u64 {
    before.split(|&byte| byte == b'\n').count() as u64
}
