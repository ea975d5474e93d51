//! Rewrites the head of an HTTP/1 response to what the client of Go makes of it, because hyper is stricter.

use crate::client::{BUFFER_BYTES_MAX, Stream};
use bytes::Bytes;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

const PREFIX: &[u8] = b"HTTP/";
const READ_BYTES: usize = 4 << 10;

/// Reads a connection, and holds back the first head after each request until it is complete.
#[derive(Default)]
pub(crate) struct HeadReader {
    /// What has arrived while a head is expected.
    incomplete: Option<Vec<u8>>,
    /// What is passed on before the connection is read again.
    pending: Bytes,
}

impl HeadReader {
    pub(crate) fn expect_response(&mut self) {
        self.incomplete.get_or_insert_default();
    }

    pub(crate) fn poll_read(&mut self, stream: &mut Stream, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.pending.is_empty() {
            let Some(received) = &mut self.incomplete else { return Pin::new(stream).poll_read(cx, buffer) };
            let mut space = [0; READ_BYTES];
            let mut piece = ReadBuf::new(&mut space);
            ready!(Pin::new(&mut *stream).poll_read(cx, &mut piece))?;
            let searched = received.len();
            received.extend_from_slice(piece.filled());
            let is_end = |end: &usize| matches!(received[..*end], [.., b'\n', b'\n'] | [.., b'\n', b'\r', b'\n']);
            if let Some(end) = (searched..=received.len()).find(is_end) {
                if let Some(head) = rewrite(&received[..end]) {
                    *received = [&head[..], &received[end..]].concat();
                }
            } else if received.len() > searched && received.len() < BUFFER_BYTES_MAX && received.iter().zip(PREFIX).all(|(a, b)| a == b) {
                continue;
            }
            self.pending = self.incomplete.take().unwrap_or_default().into();
        }
        buffer.put_slice(&self.pending.split_to(self.pending.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }
}

/// Returns the head without what Go ignores, or `None` if Go refuses its status line.
fn rewrite(head: &[u8]) -> Option<Vec<u8>> {
    let mut lines = head.split_inclusive(|byte| *byte == b'\n');
    let [major @ b'0'..=b'9', b'.', minor @ b'0'..=b'9', b' ', rest @ ..] = lines.next()?.strip_prefix(PREFIX)? else { return None };
    let status = rest.strip_suffix(b"\r\n").or(rest.strip_suffix(b"\n"))?.split(|byte| *byte == b' ').find(|word| !word.is_empty())?;
    let has_chunks = [*major, *minor] >= *b"11";
    let version: &[u8] = if has_chunks { b"HTTP/1.1 " } else { b"HTTP/1.0 " };
    let mut rewritten = [version, status, b" \r\n"].concat();
    let mut is_ignored = false;
    for line in lines {
        // A line that starts with a blank continues the previous header.
        if !matches!(line, [b' ' | b'\t', ..]) {
            let name = line[..line.iter().position(|byte| *byte == b':').unwrap_or(0)].trim_ascii_end();
            is_ignored = name.contains(&b' ') || (!has_chunks && name.eq_ignore_ascii_case(b"transfer-encoding"));
        }
        if !is_ignored {
            rewritten.extend_from_slice(line);
        }
    }
    Some(rewritten)
}
