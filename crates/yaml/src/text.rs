//! Turns the bytes of a file into text.

use crate::{Cause, Error};
use std::borrow::Cow;

/// Decodes UTF-8, or UTF-16 that starts with a byte order mark, and drops the mark. JSON files are decoded the same way.
///
/// # Errors
/// The bytes are not valid in their encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    match bytes {
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes).map(Cow::Owned),
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes).map(Cow::Owned),
        [0xEF, 0xBB, 0xBF, rest @ ..] | rest => std::str::from_utf8(rest)
            .map(Cow::Borrowed)
            .map_err(|error| Cause::Encoding { expected: "UTF-8" }.at(line_after(&rest[..error.valid_up_to()]))),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let invalid = |text: &str| Cause::Encoding { expected: "UTF-16" }.at(line_after(text.as_bytes()));
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let character = character.map_err(|_| invalid(&text))?;
        text.push(character);
    }
    if rest.is_empty() { Ok(text) } else { Err(invalid(&text)) }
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
