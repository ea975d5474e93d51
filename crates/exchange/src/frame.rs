//! The frames of streamed remote read, which are also the body of an import request.
//!
//! ```text
//! frame:                length uvarint | CRC-32C of the message, big-endian u32 | ChunkedReadResponse
//! ChunkedReadResponse:  1 ChunkedSeries*  2 query_index
//! ChunkedSeries:        1 Label*  2 Chunk*
//! Label:                1 name  2 value
//! Chunk:                1 min_time_ms  2 max_time_ms  3 encoding  4 data
//! ```
//!
//! A series may continue in the next frame, which then repeats its labels.

use model::varint;
use model::{MatchOp, Matcher, Timestamp};

use crate::chunk::{Chunk, ChunkError, Encoding};

/// The content type of a stream of frames.
pub const CONTENT_TYPE: &str = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";

/// Bytes of chunks after which [`write_series`] starts a new frame.
pub const FRAME_BYTES_TARGET: usize = 1 << 20;

/// Labels of one series that are parsed. This is far above what a server stores, so that the server can name the limit.
pub const LABELS_MAX: usize = 4096;

/// Why a stream of frames cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("frame at byte {offset}: {kind}")]
pub struct FrameError {
    /// The position of the frame in the stream.
    pub offset: u64,
    /// What is wrong with it.
    pub kind: FrameErrorKind,
}

/// What is wrong with a frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameErrorKind {
    /// The stream ends within the frame.
    #[error("the stream ends within the frame")]
    Truncated,
    /// The frame announces more bytes than the reader accepts.
    #[error("its length of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// The announced length.
        bytes: u64,
        /// The limit.
        limit: usize,
    },
    /// The message does not match its checksum.
    #[error("checksum mismatch")]
    Checksum,
    /// The message is not a `ChunkedReadResponse`.
    #[error("not a valid ChunkedReadResponse message")]
    Malformed,
    /// A label name or value is not UTF-8.
    #[error("a label is not valid UTF-8")]
    NotUtf8,
    /// A series has more than [`LABELS_MAX`] labels.
    #[error("a series has more than {LABELS_MAX} labels")]
    TooManyLabels,
    /// A chunk has an unknown encoding or no header.
    #[error(transparent)]
    Chunk(#[from] ChunkError),
}

/// A series in a frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Series<'a> {
    /// Names and values as they were sent. Order, duplicates and empty values are not checked.
    pub labels: Vec<(&'a str, &'a str)>,
    /// The chunks as they were sent. They may overlap.
    pub chunks: Vec<Chunk<&'a [u8]>>,
}

/// A frame whose checksum is correct.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    offset: u64,
    message: &'a [u8],
}

impl<'a> Frame<'a> {
    /// The position of the frame in the stream.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Parses the series one at a time. The iterator ends after an error.
    pub fn series(&self) -> impl Iterator<Item = Result<Series<'a>, FrameError>> + use<'a> {
        let (offset, mut rest) = (self.offset, self.message);
        std::iter::from_fn(move || {
            while !rest.is_empty() {
                let parsed = match take_field(&mut rest) {
                    Ok((1, Field::Bytes(message))) => parse_series(message),
                    Ok(_) => continue,
                    Err(kind) => Err(kind),
                };
                if parsed.is_err() {
                    rest = &[];
                }
                return Some(parsed.map_err(|kind| FrameError { offset, kind }));
            }
            None
        })
    }

    /// The position, in the read request, of the query that this frame answers.
    ///
    /// # Errors
    /// The message is malformed.
    pub fn query_index(&self) -> Result<u64, FrameError> {
        let (mut rest, mut index) = (self.message, 0);
        while !rest.is_empty() {
            if let (2, Field::Integer(value)) = take_field(&mut rest).map_err(|kind| FrameError { offset: self.offset, kind })? {
                index = value;
            }
        }
        Ok(index)
    }
}

/// Iterates over the frames of a complete body without copying. The iterator ends after an error.
pub fn frames(body: &[u8]) -> impl Iterator<Item = Result<Frame<'_>, FrameError>> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let (offset, rest) = (position as u64, body.get(position..).filter(|rest| !rest.is_empty())?);
        let found = split_frame(rest, usize::MAX).and_then(|found| found.ok_or(FrameErrorKind::Truncated));
        position += found.as_ref().map_or(rest.len(), |(_, bytes)| *bytes);
        Some(found.map(|(message, _)| Frame { offset, message }).map_err(|kind| FrameError { offset, kind }))
    })
}

/// Reads frames from a stream that arrives in pieces. It holds at most one incomplete frame and the last piece.
#[derive(Debug)]
pub struct FrameReader {
    buffer: Vec<u8>,
    /// Bytes of `buffer` that were returned as frames.
    consumed: usize,
    /// The position in the stream of the first byte that was not returned.
    offset: u64,
    frame_bytes_max: usize,
}

impl FrameReader {
    /// Creates a reader that refuses a frame of more than `frame_bytes_max` bytes as soon as its length has arrived.
    #[must_use]
    pub fn new(frame_bytes_max: usize) -> Self {
        Self { buffer: Vec::new(), consumed: 0, offset: 0, frame_bytes_max }
    }

    /// Adds the next piece. Call [`FrameReader::next_frame`] until it returns `None` before adding another.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.consumed));
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next frame, or `None` if it is not complete yet.
    ///
    /// # Errors
    /// The frame is too large or damaged.
    pub fn next_frame(&mut self) -> Result<Option<Frame<'_>>, FrameError> {
        let offset = self.offset;
        let found = split_frame(&self.buffer[self.consumed..], self.frame_bytes_max).map_err(|kind| FrameError { offset, kind })?;
        let Some((message, bytes)) = found else { return Ok(None) };
        self.consumed += bytes;
        self.offset += bytes as u64;
        Ok(Some(Frame { offset, message }))
    }

    /// Checks, at the end of the stream, that no bytes are left.
    ///
    /// # Errors
    /// [`FrameErrorKind::Truncated`].
    pub fn finish(&self) -> Result<(), FrameError> {
        if self.consumed == self.buffer.len() { Ok(()) } else { Err(FrameError { offset: self.offset, kind: FrameErrorKind::Truncated }) }
    }
}

/// Returns the message of the first frame of `input` and the size of that frame, or `None` if it is incomplete.
fn split_frame(input: &[u8], limit: usize) -> Result<Option<(&[u8], usize)>, FrameErrorKind> {
    let mut rest = input;
    let Some(bytes) = varint::take(&mut rest) else {
        return if input.len() < varint::BYTES_MAX { Ok(None) } else { Err(FrameErrorKind::Malformed) };
    };
    if bytes > limit as u64 {
        return Err(FrameErrorKind::TooLarge { bytes, limit });
    }
    let Some((checksum, rest)) = rest.split_first_chunk() else { return Ok(None) };
    let Some((message, rest)) = rest.split_at_checked(bytes as usize) else { return Ok(None) };
    if crc32c::crc32c(message) != u32::from_be_bytes(*checksum) {
        return Err(FrameErrorKind::Checksum);
    }
    Ok(Some((message, input.len() - rest.len())))
}

enum Field<'a> {
    Integer(u64),
    Bytes(&'a [u8]),
    Fixed,
}

#[inline]
fn take_field<'a>(input: &mut &'a [u8]) -> Result<(u64, Field<'a>), FrameErrorKind> {
    let key = varint::take(input).ok_or(FrameErrorKind::Malformed)?;
    let field = match key & 7 {
        0 => varint::take(input).map(Field::Integer),
        1 => input.split_off(..8).map(|_| Field::Fixed),
        2 => varint::take_bytes(input).map(Field::Bytes),
        5 => input.split_off(..4).map(|_| Field::Fixed),
        _ => None,
    };
    Ok((key >> 3, field.ok_or(FrameErrorKind::Malformed)?))
}

fn parse_series(mut message: &[u8]) -> Result<Series<'_>, FrameErrorKind> {
    let mut series = Series { labels: Vec::with_capacity(16), chunks: Vec::new() };
    while !message.is_empty() {
        match take_field(&mut message)? {
            (1, _) if series.labels.len() == LABELS_MAX => return Err(FrameErrorKind::TooManyLabels),
            (1, Field::Bytes(label)) => series.labels.push(parse_label(label)?),
            (2, Field::Bytes(chunk)) => series.chunks.push(parse_chunk(chunk)?),
            (1 | 2, _) => return Err(FrameErrorKind::Malformed),
            _ => {}
        }
    }
    Ok(series)
}

fn parse_label(mut message: &[u8]) -> Result<(&str, &str), FrameErrorKind> {
    let mut pair = ["", ""];
    while !message.is_empty() {
        if let (number @ (1 | 2), Field::Bytes(text)) = take_field(&mut message)? {
            pair[number as usize - 1] = std::str::from_utf8(text).map_err(|_| FrameErrorKind::NotUtf8)?;
        }
    }
    Ok(pair.into())
}

fn parse_chunk(mut message: &[u8]) -> Result<Chunk<&[u8]>, FrameErrorKind> {
    let (mut integers, mut data) = ([0; 3], &[][..]);
    while !message.is_empty() {
        match take_field(&mut message)? {
            (number @ 1..=3, Field::Integer(value)) => integers[number as usize - 1] = value,
            (4, Field::Bytes(bytes)) => data = bytes,
            _ => {}
        }
    }
    let [min_time_ms, max_time_ms, encoding] = integers;
    let encoding = Encoding::from_number(encoding)?;
    if data.len() < 2 {
        return Err(ChunkError::Damaged { index: 0 }.into());
    }
    Ok(Chunk { min_time_ms: min_time_ms as i64, max_time_ms: max_time_ms as i64, encoding, data })
}

/// Appends the frames of one series: none if it has no chunks, several if they exceed [`FRAME_BYTES_TARGET`].
///
/// A frame holds a single series, because Prometheus's client reads only the first series of each frame.
pub fn write_series<'a, D: AsRef<[u8]>>(
    out: &mut Vec<u8>,
    query_index: u64,
    labels: impl IntoIterator<Item = (&'a str, &'a str)>,
    mut chunks: &[Chunk<D>],
) {
    let mut encoded_labels = Vec::with_capacity(256);
    for (name, value) in labels {
        put_header(&mut encoded_labels, 1, field_size(name.len()) + field_size(value.len()));
        put_bytes(&mut encoded_labels, 1, name.as_bytes());
        put_bytes(&mut encoded_labels, 2, value.as_bytes());
    }
    while !chunks.is_empty() {
        let (mut count, mut series_bytes) = (0, encoded_labels.len());
        while count < chunks.len() && (count == 0 || series_bytes < FRAME_BYTES_TARGET) {
            series_bytes += field_size(chunk_size(&chunks[count]));
            count += 1;
        }
        let index_bytes = if query_index == 0 { 0 } else { 1 + varint::size(query_index) };
        varint::put(out, (field_size(series_bytes) + index_bytes) as u64);
        out.extend_from_slice(&[0; 4]);
        let start = out.len();
        put_header(out, 1, series_bytes);
        out.extend_from_slice(&encoded_labels);
        for chunk in &chunks[..count] {
            put_header(out, 2, chunk_size(chunk));
            put_integer(out, 1, chunk.min_time_ms as u64);
            put_integer(out, 2, chunk.max_time_ms as u64);
            put_integer(out, 3, chunk.encoding as u64);
            put_bytes(out, 4, chunk.data.as_ref());
        }
        if query_index != 0 {
            put_integer(out, 2, query_index);
        }
        let checksum = crc32c::crc32c(&out[start..]);
        out[start - 4..start].copy_from_slice(&checksum.to_be_bytes());
        chunks = &chunks[count..];
    }
}

/// Returns an uncompressed `ReadRequest` with one query that asks for a stream of frames. Both times are inclusive.
#[must_use]
pub fn read_request(start_ms: Timestamp, end_ms: Timestamp, matchers: &[Matcher]) -> Vec<u8> {
    const STREAMED_XOR_CHUNKS: u8 = 1;
    let mut query = Vec::new();
    put_integer(&mut query, 1, start_ms as u64);
    put_integer(&mut query, 2, end_ms as u64);
    for matcher in matchers {
        let mut message = Vec::new();
        let operator = match matcher.op {
            MatchOp::Equal => 0,
            MatchOp::NotEqual => 1,
            MatchOp::Regex => 2,
            MatchOp::NotRegex => 3,
        };
        put_integer(&mut message, 1, operator);
        put_bytes(&mut message, 2, matcher.name.as_bytes());
        put_bytes(&mut message, 3, matcher.value.as_bytes());
        put_bytes(&mut query, 3, &message);
    }
    let mut request = Vec::new();
    put_bytes(&mut request, 1, &query);
    put_bytes(&mut request, 2, &[STREAMED_XOR_CHUNKS]);
    request
}

fn chunk_size<D: AsRef<[u8]>>(chunk: &Chunk<D>) -> usize {
    let integers = [chunk.min_time_ms as u64, chunk.max_time_ms as u64, chunk.encoding as u64];
    integers.iter().map(|value| 1 + varint::size(*value)).sum::<usize>() + field_size(chunk.data.as_ref().len())
}

/// The size of a length-delimited field with `bytes` of content.
fn field_size(bytes: usize) -> usize {
    1 + varint::size(bytes as u64) + bytes
}

fn put_header(out: &mut Vec<u8>, number: u8, bytes: usize) {
    out.push(number << 3 | 2);
    varint::put(out, bytes as u64);
}

fn put_bytes(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    out.push(number << 3 | 2);
    varint::put_bytes(out, bytes);
}

fn put_integer(out: &mut Vec<u8>, number: u8, value: u64) {
    out.push(number << 3);
    varint::put(out, value);
}
