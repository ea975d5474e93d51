//! What Prometheus accepts because it splits a body into tokens, and not into lines of UTF-8. Only a line that has failed is examined.

use crate::scrape::LINE_BYTES_MAX;
use exchange::text::Format;

/// Why a line that is invalid by itself need not fail the scrape.
pub(super) enum IrregularLine {
    /// It starts with a NUL, which ends the body.
    End,
    /// It is a comment, which may have any bytes.
    Comment,
    /// A quoted string continues in the next line. The whole entry has this many bytes.
    Continued { bytes: usize },
}

impl IrregularLine {
    /// Examines `line`, which is the first one of `rest`.
    pub(super) fn classify(rest: &[u8], line: &[u8], format: Format) -> Option<Self> {
        let mut words = line.split(|byte| matches!(byte, b' ' | b'\t')).filter(|word| !word.is_empty());
        let first = words.next()?;
        let is_metadata = first == b"#" && matches!(words.next(), Some(b"HELP" | b"TYPE"));
        match first[0] {
            0 if format == Format::Prometheus => Some(Self::End),
            b'#' if format == Format::Prometheus && !is_metadata => (line.len() <= LINE_BYTES_MAX).then_some(Self::Comment),
            b'#' if !is_metadata || !words.next()?.starts_with(b"\"") => None,
            _ => entry_bytes(rest, format).filter(|bytes| *bytes > line.len()).map(|bytes| Self::Continued { bytes }),
        }
    }
}

/// Returns the length up to the first line feed outside of quotes, or `None` if a string does not end or must not have one.
fn entry_bytes(rest: &[u8], format: Format) -> Option<usize> {
    let mut bytes = rest.iter().enumerate().take(LINE_BYTES_MAX + 1);
    let mut is_quoted = false;
    let mut is_value = false;
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\n' if !is_quoted => return Some(at),
            _ if !is_quoted => is_value = *byte == b'=',
            b'\n' if is_value && format == Format::OpenMetrics => return None,
            b'\\' => {
                bytes.next().filter(|(_, escaped)| **escaped != b'\n')?;
            }
            _ => {}
        }
    }
    (!is_quoted).then_some(rest.len())
}
