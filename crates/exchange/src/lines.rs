//! Splits a stream of bytes into lines, as editors and shells save them.

/// Drops a leading UTF-8 byte order mark, for parsers that take bytes and deal with invalid ones themselves.
#[must_use]
pub fn without_byte_order_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

/// Splits a whole document into lines without their line feeds. The last line need not have one.
pub fn lines_of(mut document: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let end = memchr::memchr(b'\n', document).or((!document.is_empty()).then_some(document.len()))?;
        let line = &document[..end];
        document = document.get(end + 1..).unwrap_or_default();
        Some(line)
    })
}

/// A line exceeds the limit of its [`LineSplitter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is longer than {limit} bytes")]
pub struct LineTooLong {
    /// The number of the line, from 1.
    pub line: u64,
    /// The limit in bytes.
    pub limit: usize,
}

/// Splits a stream that arrives in pieces. It holds at most one incomplete line and the last piece.
///
/// A line ends with LF or CRLF, or with the stream. A UTF-8 byte order mark at the start of a line is removed, so that files can be
/// concatenated.
#[derive(Debug)]
pub struct LineSplitter {
    buffer: Vec<u8>,
    /// Bytes of `buffer` that were returned as lines.
    consumed: usize,
    /// Bytes after `consumed` that are known to hold no line feed.
    searched: usize,
    lines: u64,
    line_bytes_max: usize,
    is_closed: bool,
}

impl LineSplitter {
    /// Creates a splitter that refuses a line as soon as it exceeds `line_bytes_max`.
    #[must_use]
    pub fn new(line_bytes_max: usize) -> Self {
        Self { buffer: Vec::new(), consumed: 0, searched: 0, lines: 0, line_bytes_max, is_closed: false }
    }

    /// Adds the next piece. Call [`LineSplitter::next_line`] until it returns `None` before adding another.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.consumed));
        self.buffer.extend_from_slice(bytes);
    }

    /// Marks the end of the stream, after which [`LineSplitter::next_line`] also returns a last line that has no line feed.
    pub fn close(&mut self) {
        self.is_closed = true;
    }

    /// Returns the number of lines that [`LineSplitter::next_line`] has returned.
    #[must_use]
    pub fn lines(&self) -> u64 {
        self.lines
    }

    /// Returns the number, from 1, and the content of the next line, or `None` if it is not complete yet. Lines may be empty.
    ///
    /// # Errors
    /// The line is too long.
    pub fn next_line(&mut self) -> Result<Option<(u64, &[u8])>, LineTooLong> {
        let rest = &self.buffer[self.consumed..];
        let line_feed = memchr::memchr(b'\n', &rest[self.searched..]).map(|found| self.searched + found);
        let length = line_feed.unwrap_or(rest.len());
        if length > self.line_bytes_max {
            return Err(LineTooLong { line: self.lines + 1, limit: self.line_bytes_max });
        }
        if line_feed.is_none() && (!self.is_closed || rest.is_empty()) {
            self.searched = length;
            return Ok(None);
        }
        self.consumed += rest.len().min(length + 1);
        self.searched = 0;
        self.lines += 1;
        let line = &rest[..length];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        Ok(Some((self.lines, without_byte_order_mark(line))))
    }
}
