//! Opens a file as UTF-8 text. Compression and encoding are recognized by the first bytes.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;
use std::rc::Rc;

use exchange::sniff::{Content, sniff};
use flate2::read::MultiGzDecoder;

use crate::transfer::{Mistake, TransferError, io_error};

pub(super) const PIECE_BYTES: u64 = 256 << 10;

/// Bytes that decide whether a file is text.
const PEEK_BYTES: u64 = 512;

/// The text of a file.
pub(super) struct Input {
    pub(super) text: Box<dyn Read>,
    /// Set when the text has ended because its gzip stream breaks off.
    pub(super) is_cut: Rc<Cell<bool>>,
}

pub(super) fn open(path: &Path) -> Result<Input, TransferError> {
    let peek = |mut input: Box<dyn Read>| -> Result<(Vec<u8>, Box<dyn Read>), TransferError> {
        let mut head = Vec::new();
        input.by_ref().take(PEEK_BYTES).read_to_end(&mut head).map_err(io_error(path))?;
        Ok((head.clone(), Box::new(Cursor::new(head).chain(input))))
    };
    let is_cut = Rc::new(Cell::new(false));
    let (mut head, mut input) = peek(Box::new(File::open(path).map_err(io_error(path))?))?;
    if head.starts_with(b"\x1f\x8b") {
        (head, input) = peek(Box::new(Gzip { decoder: MultiGzDecoder::new(input), is_cut: Rc::clone(&is_cut) }))?;
    }
    let unit = match (&head[..], sniff(&head)) {
        ([0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..], _) => u16::from_le_bytes,
        ([0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..], _) => u16::from_be_bytes,
        (_, content) if head.contains(&0) || matches!(content, Some(Content::Gzip | Content::Packed(_))) => {
            return Err(TransferError::NotText { path: path.to_owned(), mistake: content.map(Mistake::Format) });
        }
        _ => return Ok(Input { text: input, is_cut }),
    };
    Ok(Input { text: Box::new(Utf16 { input, unit, decoded: Cursor::default() }), is_cut })
}

/// Decompresses gzip. What precedes a cut is correct, so a cut only ends the stream. Other damage may have garbled any part of it.
struct Gzip {
    decoder: MultiGzDecoder<Box<dyn Read>>,
    is_cut: Rc<Cell<bool>>,
}

impl Read for Gzip {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.is_cut.get() {
            return Ok(0);
        }
        self.decoder.read(out).or_else(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                self.is_cut.set(true);
                Ok(0)
            }
            kind @ io::ErrorKind::InvalidInput => Err(io::Error::new(kind, format!("the gzip stream is damaged: {error}"))),
            _ => Err(error),
        })
    }
}

/// Converts UTF-16, in which Windows PowerShell saves redirected output, to UTF-8.
struct Utf16 {
    input: Box<dyn Read>,
    unit: fn([u8; 2]) -> u16,
    decoded: Cursor<String>,
}

impl Read for Utf16 {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.decoded.position() == self.decoded.get_ref().len() as u64 {
            let mut bytes = Vec::new();
            self.input.by_ref().take(PIECE_BYTES).read_to_end(&mut bytes)?;
            if bytes.last_chunk().is_some_and(|last| (0xd800..0xdc00).contains(&(self.unit)(*last))) {
                // The second half of a surrogate pair.
                self.input.by_ref().take(2).read_to_end(&mut bytes)?;
            }
            let (pairs, rest) = bytes.as_chunks();
            let text = char::decode_utf16(pairs.iter().map(|pair| (self.unit)(*pair))).collect::<Result<String, _>>();
            let text =
                text.ok().filter(|_| rest.is_empty()).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "invalid or cut UTF-16"))?;
            self.decoded = Cursor::new(text);
        }
        self.decoded.read(out)
    }
}
