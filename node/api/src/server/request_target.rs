//! Accepts `"`, `<`, `>` and `#` in the query string of HTTP/1 requests, as Prometheus does.
//!
//! The HTTP library rejects these characters before a handler sees the request, so they are percent-encoded on their way from the
//! socket. Parameters and SigV4 signatures are the same for both forms.
//!
//! The scanner follows `Content-Length` from one request to the next. After anything else that affects framing (a chunked body, an
//! upgrade, an unusual length, the HTTP/2 preface) it passes the rest of the connection through unchanged, so it never alters a body.

use bytes::{Buf, Bytes};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes kept of each line: enough for the name and value of a `Content-Length` header.
const LINE_BYTES: usize = 40;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// In the request line, before any `?`.
    #[default]
    Path,
    /// In the request line, after the `?`.
    Query,
    Headers,
    Body {
        remaining: u64,
    },
    PassThrough,
}

/// Tracks where in a stream of requests the next byte belongs.
#[derive(Debug, Default)]
struct Scanner {
    position: Position,
    /// The start of the current line, in lower case.
    line: Vec<u8>,
    content_length: Option<u64>,
}

impl Scanner {
    /// Consumes the next bytes of the stream; returns their replacement if any had to be escaped.
    fn scan(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let (mut escaped, mut copied, mut at) = (Vec::new(), 0, 0);
        while let Some(&byte) = bytes.get(at) {
            match self.position {
                Position::PassThrough => break,
                Position::Body { remaining } => {
                    let skipped = remaining.min((bytes.len() - at) as u64);
                    self.position = after_head(remaining - skipped);
                    at += usize::try_from(skipped).unwrap_or(bytes.len());
                    continue;
                }
                _ if byte == b'\n' => self.end_line(),
                Position::Path if byte == b'?' => self.position = Position::Query,
                Position::Query if matches!(byte, b'"' | b'<' | b'>' | b'#') => {
                    escaped.extend_from_slice(&bytes[copied..at]);
                    escaped.extend_from_slice(format!("%{byte:02X}").as_bytes());
                    copied = at + 1;
                }
                _ if self.line.len() < LINE_BYTES => self.line.push(byte.to_ascii_lowercase()),
                _ => {}
            }
            at += 1;
        }
        (copied > 0).then(|| [&escaped, &bytes[copied..]].concat())
    }

    fn end_line(&mut self) {
        let line = self.line.strip_suffix(b"\r").unwrap_or(&self.line);
        self.position = match self.position {
            Position::Headers if line.is_empty() => after_head(self.content_length.take().unwrap_or(0)),
            Position::Headers if line.starts_with(b"transfer-encoding") || line.starts_with(b"upgrade:") => Position::PassThrough,
            Position::Headers => match line.strip_prefix(b"content-length") {
                None => Position::Headers,
                Some(rest) => {
                    let is_usable = self.line.len() < LINE_BYTES && self.content_length.is_none();
                    self.content_length = rest.strip_prefix(b":").filter(|_| is_usable).and_then(decimal);
                    if self.content_length.is_some() { Position::Headers } else { Position::PassThrough }
                }
            },
            // Empty lines may precede a request.
            Position::Path if line.is_empty() => Position::Path,
            _ if line.starts_with(b"pri ") || line.starts_with(b"connect ") => Position::PassThrough,
            _ => Position::Headers,
        };
        self.line.clear();
    }
}

fn after_head(remaining: u64) -> Position {
    if remaining == 0 { Position::Path } else { Position::Body { remaining } }
}

fn decimal(text: &[u8]) -> Option<u64> {
    let digits = Some(text.trim_ascii()).filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// A connection whose incoming query strings are escaped.
#[derive(Debug)]
pub(super) struct EscapedQueries<S> {
    inner: S,
    scanner: Scanner,
    /// Escaped bytes that the reader has not taken yet: at most three times one read.
    pending: Bytes,
}

impl<S> EscapedQueries<S> {
    pub(super) fn new(inner: S) -> Self {
        Self { inner, scanner: Scanner::default(), pending: Bytes::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EscapedQueries<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.pending.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
            let Some(escaped) = self.scanner.scan(&buffer.filled()[start..]) else { return Poll::Ready(Ok(())) };
            buffer.set_filled(start);
            self.pending = escaped.into();
        }
        let taken = self.pending.len().min(buffer.remaining());
        buffer.put_slice(&self.pending.copy_to_bytes(taken));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EscapedQueries<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, parts)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }
}

#[cfg(test)]
mod tests;
