//! Opens a file as UTF-8 text. Compression and encoding are recognized by the first bytes.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;
use std::rc::Rc;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use flate2::read::MultiGzDecoder;

use crate::transfer::{TransferError, io_error};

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
    let text: Box<dyn Read> = match Encoding::for_bom(&head) {
        Some((encoding, _)) if encoding != UTF_8 => {
            Box::new(Utf16 { input, decoder: encoding.new_decoder_without_bom_handling(), decoded: Cursor::default(), is_at_end: false })
        }
        _ if head.contains(&0) => return Err(TransferError::NotText { path: path.to_owned() }),
        _ => input,
    };
    Ok(Input { text, is_cut })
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

/// Converts UTF-16, in which Windows PowerShell saves redirected output, to UTF-8. It works in pieces, since a file may exceed memory.
struct Utf16 {
    input: Box<dyn Read>,
    decoder: Decoder,
    decoded: Cursor<String>,
    is_at_end: bool,
}

impl Read for Utf16 {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if !self.is_at_end && self.decoded.position() == self.decoded.get_ref().len() as u64 {
            let (mut bytes, mut text) = (Vec::new(), String::with_capacity(2 * PIECE_BYTES as usize));
            self.is_at_end = self.input.by_ref().take(PIECE_BYTES).read_to_end(&mut bytes)? < PIECE_BYTES as usize;
            if self.decoder.decode_to_string_without_replacement(&bytes, &mut text, self.is_at_end).0 != DecoderResult::InputEmpty {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid or cut UTF-16"));
            }
            self.decoded = Cursor::new(text);
        }
        self.decoded.read(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf_16_is_decoded_across_pieces_and_a_cut_character_is_an_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            io::read_to_string(open(file.path()).unwrap().text)
        };
        // The mark shifts the surrogate pairs, so that the end of the first piece splits one.
        let text = format!("\u{feff}{}{}", "😀".repeat(PIECE_BYTES as usize / 4), "€".repeat(PIECE_BYTES as usize - 1));
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = text.encode_utf16().flat_map(unit).collect();
            assert!(read(&bytes).unwrap() == text);
            for length in [3, 4, PIECE_BYTES as usize] {
                assert_eq!(read(&bytes[..length]).unwrap_err().kind(), io::ErrorKind::InvalidData);
            }
        }
    }
}
