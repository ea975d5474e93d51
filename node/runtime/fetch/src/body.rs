//! Reads and decompresses a body into one buffer, within its limit and the memory pool.

use super::memory::{Claim, Progress};
use super::{FetchError, Shared};
use axum::body::{Body, HttpBody};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_ENCODING;
use bytes::{Buf, Bytes};
use flate2::{Decompress, FlushDecompress, Status};
use http_body_util::BodyExt;
use std::sync::Arc;

const CAPACITY_MIN: usize = 16 << 10;
/// Up to this size, or the usual size of its target, a body gets the memory that it announces and is decompressed on the reactor.
const SMALL_BYTES: usize = 512 << 10;
/// The input of one step of decompression. A step takes about 50 µs, and about 1 ms at the highest ratio that gzip can have.
const STEP_BYTES: usize = 4 << 10;
/// The reactor runs other tasks after this much input and output.
const YIELD_BYTES: usize = 256 << 10;
/// A body without a limit may have this many times the size of the pool, which is half of `--storage.memory`.
const POOLS_MAX: usize = 8;
const WINDOW_BITS: u8 = 15;

/// Returns the decompressed body, which holds its memory of the pool until it is dropped.
///
/// As in Prometheus, a body that reaches `bytes_max` is too large. `usual_bytes` is the size of the previous body, if that succeeded.
pub(super) async fn read(
    shared: &Shared,
    headers: &HeaderMap,
    frames: Body,
    bytes_max: u64,
    usual_bytes: Option<usize>,
    progress: &Arc<Progress>,
) -> Result<Bytes, FetchError> {
    let node_bytes = shared.memory.bytes_max().saturating_mul(POOLS_MAX);
    let (limit, too_large) = match usize::try_from(bytes_max) {
        Ok(limit) if (1..=node_bytes).contains(&limit) => (limit, FetchError::TooLarge { bytes_max }),
        _ => (node_bytes, FetchError::LargerThanMemory { bytes_max: node_bytes as u64 }),
    };
    let usual_bytes = usual_bytes.map_or(0, |bytes| bytes + bytes / 8 + 256);
    let buffer = Buffer { bytes: Vec::new(), claim: shared.memory.claim(usual_bytes, progress), limit, too_large, usual_bytes };
    let is_gzip = headers.get(CONTENT_ENCODING).is_some_and(|encoding| encoding.as_bytes().eq_ignore_ascii_case(b"gzip"));
    let filling = async { if is_gzip { inflate(shared, frames, buffer, progress).await } else { copy(frames, buffer, progress).await } };
    let buffer = progress.run(filling).await?;
    buffer.check(buffer.bytes.len())?;
    buffer.claim.finish();
    Ok(Bytes::from_owner(buffer))
}

struct Buffer {
    // Declared first, so that the memory is freed before its claim.
    bytes: Vec<u8>,
    claim: Claim,
    limit: usize,
    too_large: FetchError,
    /// With a margin for growth.
    usual_bytes: usize,
}

impl Buffer {
    fn check(&self, length: usize) -> Result<(), FetchError> {
        if length < self.limit { Ok(()) } else { Err(self.too_large.clone()) }
    }

    fn is_full(&self) -> bool {
        self.bytes.len() == self.bytes.capacity()
    }

    /// Makes the capacity at least `length`, or the limit.
    async fn reserve(&mut self, length: usize) {
        match self.bytes.capacity() {
            capacity if length <= capacity => {}
            0 if length <= self.usual_bytes => self.resize(self.usual_bytes).await,
            capacity => self.resize(length.max(capacity + capacity / 2).max(CAPACITY_MIN)).await,
        }
    }

    async fn resize(&mut self, capacity: usize) {
        let capacity = capacity.min(self.limit);
        self.claim.grow_to(capacity).await;
        self.bytes.reserve_exact(capacity - self.bytes.len());
    }

    fn small_bytes(&self) -> usize {
        self.usual_bytes.max(SMALL_BYTES)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn next_chunk(frames: &mut Body, progress: &Progress) -> Result<Option<Bytes>, FetchError> {
    let frame = progress.receive(frames.frame()).await.transpose().map_err(|_| FetchError::Truncated)?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

async fn copy(mut frames: Body, mut buffer: Buffer, progress: &Progress) -> Result<Buffer, FetchError> {
    if let Some(announced) = frames.size_hint().exact() {
        let announced = usize::try_from(announced).unwrap_or(usize::MAX);
        buffer.check(announced)?;
        buffer.resize(announced.min(buffer.small_bytes())).await;
    }
    while let Some(chunk) = next_chunk(&mut frames, progress).await? {
        let length = buffer.bytes.len() + chunk.len();
        buffer.check(length)?;
        buffer.reserve(length).await;
        buffer.bytes.extend_from_slice(&chunk);
    }
    Ok(buffer)
}

async fn inflate(shared: &Shared, mut frames: Body, buffer: Buffer, progress: &Progress) -> Result<Buffer, FetchError> {
    let mut inflater = Inflater { decoder: Decompress::new_gzip(WINDOW_BITS), is_at_end: false, input: Bytes::new(), buffer };
    let (mut received_bytes, mut yielded_at) = (0, 0);
    while let Some(chunk) = next_chunk(&mut frames, progress).await? {
        // Empty blocks can go on forever without any output.
        received_bytes += chunk.len();
        inflater.buffer.check(received_bytes.saturating_sub(CAPACITY_MIN))?;
        inflater.input = chunk;
        while inflater.has_work() {
            let length = inflater.buffer.bytes.len();
            inflater.buffer.check(length)?;
            inflater.buffer.reserve(length + 1).await;
            if length.max(received_bytes) > inflater.buffer.small_bytes() {
                inflater = shared.workers.run(move || inflater.fill()).await.map_err(|_| FetchError::Busy)??;
                continue;
            }
            inflater.step()?;
            if length + received_bytes >= yielded_at + YIELD_BYTES {
                yielded_at = length + received_bytes;
                tokio::task::yield_now().await;
            }
        }
    }
    if inflater.is_at_end { Ok(inflater.buffer) } else { Err(FetchError::Gzip) }
}

/// Decompresses one or more gzip members straight into the buffer.
struct Inflater {
    decoder: Decompress,
    /// Whether the latest member is complete.
    is_at_end: bool,
    input: Bytes,
    buffer: Buffer,
}

impl Inflater {
    /// The decoder may hold back output when the buffer is full.
    fn has_work(&self) -> bool {
        !self.input.is_empty() || !self.is_at_end && self.buffer.is_full()
    }

    /// The buffer must not be full.
    fn step(&mut self) -> Result<(), FetchError> {
        if self.is_at_end {
            self.decoder = Decompress::new_gzip(WINDOW_BITS);
        }
        let (read_before, length_before) = (self.decoder.total_in(), self.buffer.bytes.len());
        let input = &self.input[..self.input.len().min(STEP_BYTES)];
        let status = self.decoder.decompress_vec(input, &mut self.buffer.bytes, FlushDecompress::None).map_err(|_| FetchError::Gzip)?;
        let read = usize::try_from(self.decoder.total_in() - read_before).map_err(|_| FetchError::Gzip)?;
        self.input.advance(read);
        self.is_at_end = status == Status::StreamEnd;
        let is_stuck = read == 0 && self.buffer.bytes.len() == length_before && !self.input.is_empty() && !self.is_at_end;
        if is_stuck { Err(FetchError::Gzip) } else { Ok(()) }
    }

    /// Continues until the input is used up or the buffer is full.
    fn fill(mut self) -> Result<Self, FetchError> {
        loop {
            self.step()?;
            if self.input.is_empty() || self.buffer.is_full() {
                return Ok(self);
            }
        }
    }
}
