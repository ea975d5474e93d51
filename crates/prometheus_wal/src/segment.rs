//! Reads the records of one segment.
//!
//! A segment consists of pages of 32 KiB. A record is divided into fragments, none of which crosses the end of a page:
//!
//! ```text
//! flags u8 | length u16 | CRC-32C of the data u32 | data
//! ```
//!
//! Zeros fill a page where no further header fits, and the last page of a segment that was closed.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use crate::files::HeadFile;
use crate::{Damage, HeadError, io_error};

pub(crate) const PAGE_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;

/// Size of a record, both compressed and not. The largest hold the series of a target's first scrape.
const RECORD_BYTES_MAX: usize = 256 << 20;
/// Room for the content of a zstd frame that does not state its size. Prometheus omits only sizes below 256 bytes.
const UNSIZED_FRAME_BYTES: u64 = 4096;

/// The bits of the flags that give the position of a fragment in its record, and their values.
const POSITION: u8 = 0b111;
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
const SNAPPY: u8 = 1 << 3;
const ZSTD: u8 = 1 << 4;

/// A decompressed record.
pub(crate) struct Record {
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
}

struct Fragment {
    offset: u64,
    flags: u8,
    /// Its data within the current page.
    data: Range<usize>,
}

/// Iterates over the records of a segment. After damage, it continues with the first record that begins on a later page.
pub(crate) struct Records<'a> {
    segment: &'a HeadFile,
    file: File,
    page: Vec<u8>,
    page_offset: u64,
    position: usize,
    /// Where zeros began that only the end of a segment may have.
    zeros_offset: Option<u64>,
    /// Whether the beginning of the current record was lost to damage that has been reported.
    is_skipping: bool,
    zstd: zstd_safe::DCtx<'static>,
}

impl<'a> Records<'a> {
    pub(crate) fn open(segment: &'a HeadFile) -> Result<Self, HeadError> {
        let file = File::open(&segment.path).map_err(io_error(&segment.path))?;
        let zstd = zstd_safe::DCtx::create();
        Ok(Self { segment, file, page: Vec::new(), page_offset: 0, position: 0, zeros_offset: None, is_skipping: false, zstd })
    }

    fn record(&mut self) -> Result<Option<Record>, HeadError> {
        let mut begun: Option<Record> = None;
        while let Some(fragment) = self.fragment()? {
            let position = fragment.flags & POSITION;
            let mut record = match (position, begun.take()) {
                (WHOLE | FIRST, None) => Record { offset: fragment.offset, bytes: Vec::new() },
                (MIDDLE | LAST, Some(record)) => record,
                (MIDDLE | LAST, None) if self.is_skipping => continue,
                (_, record) => return Err(self.segment.damaged(record.map_or(fragment.offset, |one| one.offset), Damage::Malformed)),
            };
            self.is_skipping = false;
            record.bytes.extend_from_slice(&self.page[fragment.data]);
            let offset = record.offset;
            if record.bytes.len() > RECORD_BYTES_MAX {
                return Err(self.segment.damaged(offset, Damage::TooLarge { limit: RECORD_BYTES_MAX }));
            }
            if matches!(position, WHOLE | LAST) {
                let bytes = self.decompress(fragment.flags, record.bytes).map_err(|damage| self.segment.damaged(offset, damage))?;
                return Ok(Some(Record { offset, bytes }));
            }
            begun = Some(record);
        }
        begun.map_or(Ok(None), |record| Err(self.segment.damaged(record.offset, Damage::Truncated)))
    }

    fn fragment(&mut self) -> Result<Option<Fragment>, HeadError> {
        loop {
            if self.position == self.page.len() && !self.next_page()? {
                return Ok(None);
            }
            let start = self.position;
            let offset = self.page_offset + start as u64;
            let rest = &self.page[start..];
            if rest.iter().all(|byte| *byte == 0) {
                self.zeros_offset = self.zeros_offset.or((rest.len() >= HEADER_BYTES).then_some(offset));
                self.position = self.page.len();
                continue;
            }
            if let Some(offset) = self.zeros_offset.take() {
                return Err(self.segment.damaged(offset, Damage::Malformed));
            }
            // Nothing after a damaged fragment can be located before the next page.
            self.position = self.page.len();
            let length = checked_length(rest, PAGE_BYTES - start).map_err(|damage| self.segment.damaged(offset, damage))?;
            self.position = start + HEADER_BYTES + length;
            return Ok(Some(Fragment { offset, flags: rest[0], data: start + HEADER_BYTES..self.position }));
        }
    }

    /// Returns false at the end of the segment.
    fn next_page(&mut self) -> Result<bool, HeadError> {
        self.page_offset += self.page.len() as u64;
        self.page.resize((self.segment.size - self.page_offset).min(PAGE_BYTES as u64) as usize, 0);
        self.position = 0;
        if let Err(error) = self.file.read_exact_at(&mut self.page, self.page_offset) {
            self.page_offset = self.segment.size;
            self.page.clear();
            return Err(io_error(&self.segment.path)(error));
        }
        Ok(!self.page.is_empty())
    }

    fn decompress(&mut self, flags: u8, stored: Vec<u8>) -> Result<Vec<u8>, Damage> {
        let buffer = |size: u64| match usize::try_from(size) {
            Ok(size @ ..=RECORD_BYTES_MAX) => Ok(vec![0; size]),
            _ => Err(Damage::TooLarge { limit: RECORD_BYTES_MAX }),
        };
        if flags & SNAPPY != 0 {
            let size = snap::raw::decompress_len(&stored).map_err(|_| Damage::Malformed)?;
            let mut bytes = buffer(size as u64)?;
            snap::raw::Decoder::new().decompress(&stored, &mut bytes).map_err(|_| Damage::Malformed)?;
            return Ok(bytes);
        }
        if flags & ZSTD == 0 {
            return Ok(stored);
        }
        // The library also has decoders for the formats before zstd 1.0, which untrusted input must not reach.
        let is_one_frame =
            stored.starts_with(&zstd_safe::MAGICNUMBER.to_le_bytes()) && zstd_safe::find_frame_compressed_size(&stored) == Ok(stored.len());
        if !is_one_frame {
            return Err(Damage::Malformed);
        }
        let size = zstd_safe::get_frame_content_size(&stored).map_err(|_| Damage::Malformed)?;
        let mut bytes = buffer(size.unwrap_or(UNSIZED_FRAME_BYTES))?;
        let length = self.zstd.decompress(&mut bytes[..], &stored).map_err(|_| Damage::Malformed)?;
        bytes.truncate(length);
        Ok(bytes)
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record, HeadError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.record() {
            Err(HeadError::Damaged { damage: Damage::Truncated, .. }) if self.segment.may_be_torn => None,
            result => {
                self.is_skipping = result.is_err();
                result.transpose()
            }
        }
    }
}

/// Verifies the fragment at the start of `bytes`, and returns the length of its data. `room` is what a whole page has left.
fn checked_length(bytes: &[u8], room: usize) -> Result<usize, Damage> {
    if room < HEADER_BYTES || !bytes.first().is_some_and(|flags| (WHOLE..=LAST).contains(&(flags & POSITION))) {
        return Err(Damage::Malformed);
    }
    let ([_, high, low, checksum @ ..], rest) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(Damage::Truncated)?;
    let length = usize::from(u16::from_be_bytes([*high, *low]));
    if HEADER_BYTES + length > room {
        return Err(Damage::Malformed);
    }
    let data = rest.get(..length).ok_or(Damage::Truncated)?;
    if crc32c::crc32c(data).to_be_bytes() == *checksum { Ok(length) } else { Err(Damage::Checksum) }
}
