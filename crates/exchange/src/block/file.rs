//! Buffered access to the binary files of a block.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use super::{BlockError, Damage, io_error};
use model::varint;

/// Bytes that are read at once. Small, because a reader of one day skips most of a block of several days.
const WINDOW_BYTES: usize = 16 << 10;

/// A part of a file, for error messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) name: &'static str,
    pub(super) offset: u64,
}

/// A file that is read at arbitrary, mostly ascending, positions.
#[derive(Debug)]
pub(super) struct Input {
    path: PathBuf,
    file: File,
    size: u64,
    window: Vec<u8>,
    window_offset: u64,
}

impl Input {
    /// Opens a file that starts with `magic` and a version byte.
    pub(super) fn open(path: PathBuf, magic: u32, version: u8) -> Result<Self, BlockError> {
        let file = File::open(&path).map_err(io_error(&path))?;
        let size = file.metadata().map_err(io_error(&path))?.len();
        let mut input = Self { path, file, size, window: Vec::new(), window_offset: 0 };
        let part = Part { name: "the header", offset: 0 };
        if input.array(part, 0)? != magic.to_be_bytes() {
            return Err(input.damaged(part, Damage::Malformed));
        }
        match input.array(part, 4)? {
            [found] if found == version => Ok(input),
            [found] => Err(BlockError::Version { path: input.path, version: found.into() }),
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn damaged(&self, part: Part, damage: Damage) -> BlockError {
        BlockError::Damaged { path: self.path.clone(), offset: part.offset, part: part.name, damage }
    }

    fn bytes(&mut self, part: Part, offset: u64, length: usize) -> Result<&[u8], BlockError> {
        let end = offset.checked_add(length as u64).filter(|end| *end <= self.size).ok_or_else(|| self.damaged(part, Damage::Truncated))?;
        if offset < self.window_offset || end > self.window_offset + self.window.len() as u64 {
            self.window.resize(length.max(WINDOW_BYTES.min((self.size - offset) as usize)), 0);
            self.window_offset = offset;
            if let Err(error) = self.file.read_exact_at(&mut self.window, offset) {
                self.window.clear();
                return Err(io_error(&self.path)(error));
            }
        }
        Ok(&self.window[(offset - self.window_offset) as usize..][..length])
    }

    pub(super) fn array<const N: usize>(&mut self, part: Part, offset: u64) -> Result<[u8; N], BlockError> {
        let mut array = [0; N];
        array.copy_from_slice(self.bytes(part, offset, N)?);
        Ok(array)
    }

    /// Reads the variable-length integer at the start of `part`. Returns it and the position after it.
    pub(super) fn length(&mut self, part: Part) -> Result<(u64, u64), BlockError> {
        let available = self.size.saturating_sub(part.offset).clamp(1, varint::BYTES_MAX as u64);
        let mut bytes = self.bytes(part, part.offset, available as usize)?;
        match varint::take(&mut bytes) {
            Some(length) => Ok((length, part.offset + available - bytes.len() as u64)),
            None => Err(self.damaged(part, Damage::Malformed)),
        }
    }

    /// Reads `length` bytes that are followed by their checksum.
    pub(super) fn checked(&mut self, part: Part, offset: u64, length: u64, limit: usize) -> Result<&[u8], BlockError> {
        if length > limit as u64 {
            return Err(self.damaged(part, Damage::TooLarge { limit }));
        }
        let (content, checksum) = self.bytes(part, offset, length as usize + 4)?.split_at(length as usize);
        if crc32c::crc32c(content).to_be_bytes() != checksum {
            return Err(self.damaged(part, Damage::Checksum));
        }
        self.bytes(part, offset, length as usize)
    }

    /// Frees the buffer after a large read.
    pub(super) fn release(&mut self) {
        self.window = Vec::new();
    }
}

/// A new file that is written from start to end.
#[derive(Debug)]
pub(super) struct Output {
    path: PathBuf,
    file: BufWriter<File>,
    position: u64,
}

impl Output {
    pub(super) fn create(path: PathBuf) -> Result<Self, BlockError> {
        let file = File::create_new(&path).map_err(io_error(&path))?;
        Ok(Self { path, file: BufWriter::with_capacity(256 << 10, file), position: 0 })
    }

    /// Creates a file that starts with `magic` and a version byte.
    pub(super) fn with_header(path: PathBuf, magic: u32, version: u8) -> Result<Self, BlockError> {
        let mut output = Self::create(path)?;
        output.write(&magic.to_be_bytes())?;
        output.write(&[version])?;
        Ok(output)
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), BlockError> {
        self.position += bytes.len() as u64;
        self.file.write_all(bytes).map_err(io_error(&self.path))
    }

    pub(super) fn write_length(&mut self, length: usize) -> Result<(), BlockError> {
        let mut bytes = Vec::with_capacity(varint::BYTES_MAX);
        varint::put(&mut bytes, length as u64);
        self.write(&bytes)
    }

    /// Writes `bytes` and their checksum.
    pub(super) fn write_checked(&mut self, bytes: &[u8]) -> Result<(), BlockError> {
        self.write(bytes)?;
        self.write(&crc32c::crc32c(bytes).to_be_bytes())
    }

    /// Writes zeros up to a multiple of `alignment`, which is at most 16.
    pub(super) fn align(&mut self, alignment: u64) -> Result<(), BlockError> {
        self.write(&[0; 16][..(self.position.next_multiple_of(alignment) - self.position) as usize])
    }

    pub(super) fn flush(&mut self) -> Result<(), BlockError> {
        self.file.flush().map_err(io_error(&self.path))
    }

    /// The content is durable when this returns.
    pub(super) fn sync(&mut self) -> Result<(), BlockError> {
        self.flush()?;
        self.file.get_ref().sync_all().map_err(io_error(&self.path))
    }
}
