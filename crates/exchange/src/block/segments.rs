//! The segment files in `chunks/`.
//!
//! ```text
//! magic u32 | version u8 | padding [3] | (length of data uvarint | encoding u8 | data | checksum of encoding and data)*
//! ```
//!
//! A reference to a chunk holds the ordinal of its file, from 0, in the upper 32 bits and its position in the lower ones.

use std::path::{Path, PathBuf};

use super::file::{Input, Output, Part};
use super::{BlockError, ChunkMeta, Damage, io_error};
use crate::chunk::{Chunk, Encoding};

const MAGIC: u32 = 0x85bd_40dd;
const VERSION: u8 = 1;

/// Size after which the next chunk starts a new file.
const SEGMENT_BYTES_TARGET: u64 = 500 << 20;

/// Bytes of a chunk that are read. Prometheus aims at 1 KiB.
const CHUNK_BYTES_MAX: usize = 8 << 20;

fn segment_path(directory: &Path, ordinal: u64) -> PathBuf {
    directory.join(format!("{:06}", ordinal + 1))
}

/// Reads the chunks of a block. It keeps one file open.
#[derive(Debug)]
pub struct ChunkReader {
    directory: PathBuf,
    segment: Option<(u64, Input)>,
}

impl ChunkReader {
    /// Creates a reader for the block in `directory`.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.join("chunks"), segment: None }
    }

    /// Reads a chunk and verifies its checksum. The samples are not decoded.
    ///
    /// # Errors
    /// The file cannot be read, or the chunk is damaged. Other chunks can still be read.
    pub fn read(&mut self, meta: ChunkMeta) -> Result<Chunk, BlockError> {
        let ordinal = meta.reference >> 32;
        let (_, input) = match &mut self.segment {
            Some(segment) if segment.0 == ordinal => segment,
            other => other.insert((ordinal, Input::open(segment_path(&self.directory, ordinal), MAGIC, VERSION)?)),
        };
        let part = Part { name: "the chunk", offset: meta.reference & u64::from(u32::MAX) };
        let (length, start) = input.length(part)?;
        let content = input.checked(part, start, length.saturating_add(1), CHUNK_BYTES_MAX)?;
        let (number, data) = (content[0], content[1..].to_vec());
        let encoding = Encoding::from_number(number.into()).map_err(|_| input.damaged(part, Damage::Encoding { number }))?;
        Ok(Chunk { min_time_ms: meta.min_time_ms, max_time_ms: meta.max_time_ms, encoding, data })
    }
}

#[derive(Debug)]
pub(super) struct ChunkWriter {
    directory: PathBuf,
    ordinal: u64,
    output: Output,
}

impl ChunkWriter {
    pub(super) fn create(block: &Path) -> Result<Self, BlockError> {
        let directory = block.join("chunks");
        std::fs::create_dir(&directory).map_err(io_error(&directory))?;
        Ok(Self { output: Self::create_segment(&directory, 0)?, directory, ordinal: 0 })
    }

    fn create_segment(directory: &Path, ordinal: u64) -> Result<Output, BlockError> {
        let mut output = Output::with_header(segment_path(directory, ordinal), MAGIC, VERSION)?;
        output.align(8)?;
        Ok(output)
    }

    /// Appends a chunk and returns its reference.
    pub(super) fn write(&mut self, chunk: &Chunk) -> Result<u64, BlockError> {
        if self.output.position() >= SEGMENT_BYTES_TARGET {
            self.output.sync()?;
            self.ordinal += 1;
            self.output = Self::create_segment(&self.directory, self.ordinal)?;
        }
        let reference = self.ordinal << 32 | self.output.position();
        self.output.write_length(chunk.data.len())?;
        self.output.write_checked(&[&[chunk.encoding as u8], &chunk.data[..]].concat())?;
        Ok(reference)
    }

    pub(super) fn sync(&mut self) -> Result<(), BlockError> {
        self.output.sync()
    }
}
