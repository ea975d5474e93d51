//! The tokens of a line of text exposition.

use std::borrow::Cow;

use model::number::parse_float;
use model::sample::NORMAL_NAN_BITS;

use super::TextError;

/// A position in a line.
pub(super) struct Cursor<'a> {
    line: &'a str,
    position: usize,
    /// Bytes of the line that precede `line`.
    skipped: usize,
    /// Whether any number of spaces and tabs may stand between tokens. OpenMetrics has single spaces in fixed places.
    pub(super) allows_blanks: bool,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(line: &'a str, allows_blanks: bool) -> Self {
        Self { line, position: 0, skipped: 0, allows_blanks }
    }

    /// Makes errors count `skipped` bytes before the start.
    pub(super) fn after(self, skipped: usize) -> Self {
        Self { skipped, ..self }
    }

    pub(super) fn position(&self) -> usize {
        self.position
    }

    pub(super) fn rest(&self) -> &'a str {
        &self.line[self.position..]
    }

    pub(super) fn advance(&mut self, bytes: usize) {
        self.position += bytes;
    }

    pub(super) fn error(&self, expected: &'static str) -> TextError {
        TextError::Syntax { column: self.skipped + self.position + 1, expected, found: self.rest().chars().take(20).collect() }
    }

    /// Skips optional blanks.
    pub(super) fn skip_blanks(&mut self) {
        if self.allows_blanks {
            self.position += self.rest().bytes().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
        }
    }

    /// Skips the separator between two fields and returns whether there was one.
    pub(super) fn separator(&mut self) -> bool {
        let start = self.position;
        self.skip_blanks();
        self.position > start || self.accept(b' ')
    }

    pub(super) fn accept(&mut self, byte: u8) -> bool {
        let is_next = self.line.as_bytes().get(self.position) == Some(&byte);
        self.position += usize::from(is_next);
        is_next
    }

    pub(super) fn is_at_end(&mut self) -> bool {
        self.skip_blanks();
        self.position == self.line.len()
    }

    /// Reads a plain or quoted name. Only metric names may contain colons without quotes.
    pub(super) fn name(&mut self, is_metric: bool) -> Result<Cow<'a, str>, TextError> {
        let rest = self.rest();
        if rest.starts_with('"') {
            return self.quoted();
        }
        let length = rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_' || (is_metric && *byte == b':')).count();
        if length == 0 || rest.as_bytes()[0].is_ascii_digit() {
            return Err(self.error(if is_metric { "a metric name" } else { "a label name" }));
        }
        self.position += length;
        Ok(Cow::Borrowed(&rest[..length]))
    }

    pub(super) fn quoted(&mut self) -> Result<Cow<'a, str>, TextError> {
        let rest = self.rest().strip_prefix('"').ok_or_else(|| self.error("a value in double quotes"))?;
        let mut end = 0;
        loop {
            let found = rest.as_bytes().get(end..).and_then(|tail| memchr::memchr2(b'"', b'\\', tail));
            end += found.ok_or_else(|| self.error("a string with a closing quote"))?;
            if rest.as_bytes()[end] == b'"' {
                self.position += end + 2;
                return Ok(unescape(&rest[..end], true));
            }
            end += 2;
        }
    }

    /// Reads the text up to the next blank and converts it.
    pub(super) fn word<T>(&mut self, expected: &'static str, convert: impl FnOnce(&str) -> Option<T>) -> Result<T, TextError> {
        let rest = self.rest();
        let length = rest.bytes().position(|byte| byte == b' ' || (self.allows_blanks && byte == b'\t')).unwrap_or(rest.len());
        let value = convert(&rest[..length]).ok_or_else(|| self.error(expected))?;
        self.position += length;
        Ok(value)
    }
}

/// Parses a decimal float, an infinity or `NaN`.
pub(super) fn float(word: &str) -> Option<f64> {
    match word.parse::<f64>().ok()? {
        value if value.is_finite() => Some(value),
        // Rust also reads a signed `NaN`, and reads a number that is out of range as an infinity.
        _ => parse_float(word).ok().map(|value| if value.is_nan() { f64::from_bits(NORMAL_NAN_BITS) } else { value }),
    }
}

/// Replaces `\\`, `\n` and, if `has_quotes`, `\"`. Other backslashes stay.
pub(super) fn unescape(text: &str, has_quotes: bool) -> Cow<'_, str> {
    if !text.contains('\\') {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let escaped = characters.next_if(|next| character == '\\' && (matches!(next, '\\' | 'n') || (has_quotes && *next == '"')));
        out.push(if escaped == Some('n') { '\n' } else { escaped.unwrap_or(character) });
    }
    Cow::Owned(out)
}
