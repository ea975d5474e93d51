//! Reads a file of `chunks_head`, into which Prometheus moves full chunks from its memory.
//!
//! ```text
//! magic u32 | version u8 | padding [3] | chunk* | zeros
//! chunk: series u64 | first time i64 | last time i64 | encoding u8 | length uvarint | data | CRC-32C of all these
//! ```

use std::fs::File;
use std::io::{BufReader, ErrorKind, Read};

use exchange::chunk::{Chunk, Encoding};
use model::varint;

use crate::files::HeadFile;
use crate::{Damage, HeadError, io_error};

pub(crate) const FILE_HEADER_BYTES: usize = 8;
const MAGIC_AND_VERSION: [u8; 5] = [0x01, 0x30, 0xbc, 0x91, 1];
/// The fields before the length.
const FIXED_BYTES: usize = 25;
/// The bit of the encoding that marks a chunk of out-of-order samples.
const OUT_OF_ORDER: u8 = 0x80;
/// Prometheus aims at 1 KiB.
const CHUNK_BYTES_MAX: usize = 8 << 20;

pub(crate) struct HeadChunk {
    pub(crate) offset: u64,
    pub(crate) reference: u64,
    pub(crate) is_out_of_order: bool,
    pub(crate) chunk: Chunk,
}

pub(crate) struct ChunkFile<'a> {
    file: &'a HeadFile,
    input: BufReader<File>,
    /// The position of the current chunk, and its bytes so far.
    offset: u64,
    bytes: Vec<u8>,
}

impl<'a> ChunkFile<'a> {
    pub(crate) fn open(file: &'a HeadFile) -> Result<Self, HeadError> {
        let input = BufReader::new(File::open(&file.path).map_err(io_error(&file.path))?);
        let mut reader = Self { file, input, offset: 0, bytes: Vec::new() };
        if reader.read(FILE_HEADER_BYTES)?.starts_with(&MAGIC_AND_VERSION) { Ok(reader) } else { Err(reader.damaged(Damage::Malformed)) }
    }

    /// Returns `None` at the end. After an error, no further chunk can be located.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<HeadChunk>, HeadError> {
        self.offset += self.bytes.len() as u64;
        self.bytes.clear();
        let available = self.file.size.saturating_sub(self.offset).min(FIXED_BYTES as u64) as usize;
        if self.read(available)?.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        self.read(FIXED_BYTES - available)?;
        while self.read(1)?[0] >= 0x80 && self.bytes.len() < FIXED_BYTES + varint::BYTES_MAX {}
        let length = varint::take(&mut &self.bytes[FIXED_BYTES..]).ok_or_else(|| self.damaged(Damage::Malformed))?;
        if length > CHUNK_BYTES_MAX as u64 {
            return Err(self.damaged(Damage::TooLarge { limit: CHUNK_BYTES_MAX }));
        }
        let data = self.read(length as usize)?.to_vec();
        let checksum = crc32c::crc32c(&self.bytes).to_be_bytes();
        if self.read(checksum.len())? != checksum {
            return Err(self.damaged(Damage::Checksum));
        }
        let words = self.bytes.as_chunks::<8>().0;
        let flags = self.bytes[FIXED_BYTES - 1];
        let number = flags & !OUT_OF_ORDER;
        let encoding = Encoding::from_number(number.into()).map_err(|_| self.damaged(Damage::UnknownType { number }))?;
        let chunk = Chunk { min_time_ms: i64::from_be_bytes(words[1]), max_time_ms: i64::from_be_bytes(words[2]), encoding, data };
        let reference = u64::from_be_bytes(words[0]);
        Ok(Some(HeadChunk { offset: self.offset, reference, is_out_of_order: flags & OUT_OF_ORDER != 0, chunk }))
    }

    /// Appends the next bytes to those of the current chunk, and returns them.
    fn read(&mut self, length: usize) -> Result<&[u8], HeadError> {
        let start = self.bytes.len();
        self.bytes.resize(start + length, 0);
        match self.input.read_exact(&mut self.bytes[start..]) {
            Ok(()) => Ok(&self.bytes[start..]),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(self.damaged(Damage::Truncated)),
            Err(error) => Err(io_error(&self.file.path)(error)),
        }
    }

    fn damaged(&self, damage: Damage) -> HeadError {
        self.file.damaged(self.offset, damage)
    }
}
