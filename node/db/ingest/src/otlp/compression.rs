//! Decompresses request bodies within a limit, in every format that the OpenTelemetry Collector can send.

use super::OtlpError;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use std::fmt::{self, Display};
use std::io::{self, Read};
use zstd_safe::zstd_sys::ZSTD_ErrorCode;

/// Deflate yields at most this many bytes from one.
const DEFLATE_RATIO_MAX: usize = 1032;
/// Snappy yields at most 64 bytes from three.
const SNAPPY_RATIO_MAX: usize = 22;
/// The ratio that is assumed for a body that does not state its size.
const RATIO_ASSUMED: usize = 16;
/// The first chunk of snappy's framing format. No valid block starts with these bytes.
const SNAPPY_STREAM: &[u8] = b"\xff\x06\x00\x00sNaPpY";
/// The error that zstd returns when the output buffer is full.
const ZSTD_OUTPUT_FULL: usize = (ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall as usize).wrapping_neg();

/// The compression of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// One or more gzip members.
    Gzip,
    /// Deflate, with or without the zlib header.
    Deflate,
    /// One or more Zstandard frames.
    Zstd,
    /// A snappy block or stream. The Collector has sent both under the name `snappy`.
    Snappy,
    /// An LZ4 frame.
    Lz4,
}

impl Compression {
    /// Looks up a lowercase value of `Content-Encoding` or `grpc-encoding`.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<Self> {
        match name {
            b"gzip" | b"x-gzip" => Some(Self::Gzip),
            b"deflate" | b"zlib" => Some(Self::Deflate),
            b"zstd" => Some(Self::Zstd),
            b"snappy" | b"x-snappy-framed" => Some(Self::Snappy),
            b"lz4" => Some(Self::Lz4),
            _ => None,
        }
    }

    /// The size that `body` states for its content, or else an estimate. Either can be wrong.
    pub(crate) fn expected_bytes(self, body: &[u8]) -> usize {
        let stated = match self {
            Self::Gzip => body.last_chunk().map(|size| u32::from_le_bytes(*size) as usize),
            Self::Zstd => zstd_safe::get_frame_content_size(body).ok().flatten().and_then(|size| usize::try_from(size).ok()),
            Self::Snappy if !body.starts_with(SNAPPY_STREAM) => snap::raw::decompress_len(body).ok(),
            Self::Snappy | Self::Deflate | Self::Lz4 => None,
        };
        stated.unwrap_or(body.len().saturating_mul(RATIO_ASSUMED)).min(body.len().saturating_mul(DEFLATE_RATIO_MAX))
    }

    /// Decompresses `body` into at most `limit` bytes. Beside those, only LZ4 needs much memory: up to 16 MiB during the call.
    pub(crate) fn decompress(self, mut body: &[u8], limit: usize) -> Result<Vec<u8>, OtlpError> {
        let out = match self {
            Self::Gzip => self.read(MultiGzDecoder::new(&mut body), limit),
            Self::Deflate if has_zlib_header(body) => self.read(ZlibDecoder::new(&mut body), limit),
            Self::Deflate => self.read(DeflateDecoder::new(&mut body), limit),
            Self::Zstd => return zstd(body, limit),
            Self::Snappy if body.starts_with(SNAPPY_STREAM) => self.read(snap::read::FrameDecoder::new(&mut body), limit),
            Self::Snappy => return snappy_block(body, limit),
            Self::Lz4 => self.read(lz4_flex::frame::FrameDecoder::new(Read::chain(&mut body, Truncated)), limit),
        }?;
        if body.is_empty() { Ok(out) } else { Err(self.invalid("data follows the end of the stream")) }
    }

    fn read(self, decoder: impl Read, limit: usize) -> Result<Vec<u8>, OtlpError> {
        let mut out = Vec::with_capacity(limit + 1);
        decoder.take(limit as u64 + 1).read_to_end(&mut out).map_err(|error| self.invalid(error))?;
        if out.len() > limit { Err(OtlpError::TooLarge { limit }) } else { Ok(out) }
    }

    fn invalid(self, cause: impl Display) -> OtlpError {
        OtlpError::Compressed { compression: self, cause: cause.to_string() }
    }
}

impl Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gzip => "gzip",
            Self::Deflate => "deflate",
            Self::Zstd => "zstd",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
        })
    }
}

/// A zlib header names the method 8, and is a multiple of 31.
fn has_zlib_header(body: &[u8]) -> bool {
    body.first_chunk::<2>().is_some_and(|header| header[0] & 0x0f == 8 && u16::from_be_bytes(*header).is_multiple_of(31))
}

/// Decodes straight into the output, so the window size that a frame asks for costs no memory.
fn zstd(mut body: &[u8], limit: usize) -> Result<Vec<u8>, OtlpError> {
    let error = |code| match code {
        ZSTD_OUTPUT_FULL => OtlpError::TooLarge { limit },
        code => Compression::Zstd.invalid(zstd_safe::get_error_name(code)),
    };
    let (mut context, mut out, mut length) = (zstd_safe::DCtx::create(), vec![0u8; limit], 0);
    while !body.is_empty() {
        // The library also has decoders for the formats before zstd 1.0, which requests must not reach.
        if !body.starts_with(&zstd_safe::MAGICNUMBER.to_le_bytes()) {
            return Err(Compression::Zstd.invalid("wrong magic number"));
        }
        let frame_bytes = zstd_safe::find_frame_compressed_size(body).map_err(error)?;
        let (frame, rest) = body.split_at(frame_bytes.min(body.len()));
        length += context.decompress(&mut out[length..], frame).map_err(error)?;
        body = rest;
    }
    out.truncate(length);
    Ok(out)
}

fn snappy_block(body: &[u8], limit: usize) -> Result<Vec<u8>, OtlpError> {
    let invalid = |error: snap::Error| Compression::Snappy.invalid(error);
    match snap::raw::decompress_len(body).map_err(invalid)? {
        stated if stated > body.len().saturating_mul(SNAPPY_RATIO_MAX) => {
            Err(Compression::Snappy.invalid(format_args!("a block of {} bytes cannot hold {stated} bytes", body.len())))
        }
        stated if stated > limit => Err(OtlpError::TooLarge { limit }),
        _ => snap::raw::Decoder::new().decompress_vec(body).map_err(invalid),
    }
}

/// Fails every read. The LZ4 decoder would take the end of its input for the end of a frame.
struct Truncated;

impl Read for Truncated {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::other("the frame is incomplete"))
    }
}
