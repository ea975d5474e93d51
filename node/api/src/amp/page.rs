//! Pagination tokens: the name of the last item of a page, then a checksum that ties the token to its list.

use super::ControlError;
use super::input::Input;
use xxhash_rust::xxh3::xxh3_64;

const SEPARATOR: char = '!';

/// Returns the token of the page that follows the item `last` of `list`.
pub(super) fn token(list: &str, last: &str) -> String {
    format!("{last}{SEPARATOR}{:016x}", xxh3_64(format!("{list}/{last}").as_bytes()))
}

/// Returns the name after which the requested page starts; empty for the first page.
pub(super) fn start<'a>(input: &'a Input, list: &str) -> Result<&'a str, ControlError> {
    let Some(given) = input.param("nextToken") else { return Ok("") };
    match given.rsplit_once(SEPARATOR) {
        Some((last, _)) if token(list, last) == given => Ok(last),
        _ => Err(ControlError::field("nextToken", "not a token that this operation returned")),
    }
}
