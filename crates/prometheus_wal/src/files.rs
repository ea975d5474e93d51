//! Lists the files of a head.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::chunks::FILE_HEADER_BYTES;
use crate::segment::PAGE_BYTES;
use crate::{Damage, HeadError, io_error};

/// A segment, or a file of head chunks.
#[derive(Debug)]
pub(crate) struct HeadFile {
    pub(crate) path: PathBuf,
    number: u64,
    /// The size when it was listed. No more is read, so that all passes over a log that is being written see the same records.
    pub(crate) size: u64,
    /// Whether it was written last, so that a crash may have cut its last record.
    pub(crate) may_be_torn: bool,
}

impl HeadFile {
    pub(crate) fn damaged(&self, offset: u64, damage: Damage) -> HeadError {
        HeadError::Damaged { path: self.path.clone(), offset, damage }
    }
}

/// The files of a data directory that hold samples outside its blocks.
#[derive(Debug, Default)]
pub struct Head {
    /// The segments of the newest checkpoint, and then those that follow it.
    pub(crate) log: Vec<HeadFile>,
    /// How many of those belong to the checkpoint of an agent.
    pub(crate) agent_checkpoint_segments: usize,
    pub(crate) out_of_order_log: Vec<HeadFile>,
    pub(crate) chunk_files: Vec<HeadFile>,
    /// What could not be listed, or is missing.
    pub(crate) errors: Vec<HeadError>,
}

impl Head {
    /// Lists the head of the data directory `directory`. [`Head::replay`] reports the errors.
    #[must_use]
    pub fn list(directory: &Path) -> Self {
        let mut head = Self::default();
        head.chunk_files = head.files(&directory.join("chunks_head"));
        head.chunk_files.retain(|file| file.size > FILE_HEADER_BYTES as u64);

        let wal = directory.join("wal");
        let mut first = 0;
        // An unfinished checkpoint has the suffix `.tmp`. Older checkpoints and their segments remain if Prometheus crashes.
        if let Some(checkpoint) = numbered(&wal, "checkpoint.").unwrap_or_default().pop() {
            head.log = head.segments(&checkpoint.path, Some(0));
            head.log.iter_mut().for_each(|segment| segment.may_be_torn = false);
            // A server always creates this directory, and an agent never does.
            head.agent_checkpoint_segments = if directory.join("chunks_head").exists() { 0 } else { head.log.len() };
            first = checkpoint.number.saturating_add(1);
        }
        let segments = head.segments(&wal, Some(first));
        head.log.extend(segments);
        head.out_of_order_log = head.segments(&directory.join("wbl"), None);
        head
    }

    /// Whether there is nothing to replay.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.log.is_empty() && self.out_of_order_log.is_empty() && self.chunk_files.is_empty() && self.errors.is_empty()
    }

    /// Whether it can have samples from before the end of the blocks.
    #[must_use]
    pub fn has_out_of_order_log(&self) -> bool {
        !self.out_of_order_log.is_empty()
    }

    /// Returns a number that changes when Prometheus writes to the logs, and stays when the directory is moved or copied.
    #[must_use]
    pub fn fingerprint(&self) -> u32 {
        let mut bytes = Vec::new();
        for segment in self.log.iter().chain(&self.out_of_order_log) {
            bytes.extend(segment.number.to_be_bytes());
            bytes.extend(segment.size.to_be_bytes());
        }
        if let Some(last) = self.log.last() {
            let mut end = vec![0; last.size.min(PAGE_BYTES as u64) as usize];
            let offset = last.size - end.len() as u64;
            if File::open(&last.path).and_then(|file| file.read_exact_at(&mut end, offset)).is_ok() {
                bytes.append(&mut end);
            }
        }
        crc32c::crc32c(&bytes)
    }

    fn files(&mut self, directory: &Path) -> Vec<HeadFile> {
        numbered(directory, "").unwrap_or_else(|error| {
            self.errors.push(error);
            Vec::new()
        })
    }

    /// Returns the segments of a log that have content. The log begins with the segment `first`, if that is known.
    fn segments(&mut self, directory: &Path, first: Option<u64>) -> Vec<HeadFile> {
        let mut segments = self.files(directory);
        segments.retain(|segment| first.is_none_or(|first| segment.number >= first));
        let mut expected = first;
        for segment in &segments {
            if let Some(first) = expected.filter(|expected| *expected < segment.number) {
                self.errors.push(HeadError::MissingSegments { path: directory.to_owned(), first, last: segment.number - 1 });
            }
            expected = segment.number.checked_add(1);
        }
        // Prometheus creates a new segment before it repairs the one in which it crashed.
        segments.retain(|segment| segment.size > 0);
        if let Some(last) = segments.last_mut() {
            last.may_be_torn = true;
        }
        segments
    }
}

/// Returns the entries whose name is `prefix` and a number, in the order of the numbers. A directory that does not exist has none.
fn numbered(directory: &Path, prefix: &str) -> Result<Vec<HeadFile>, HeadError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(Vec::new()),
        entries => entries.map_err(io_error(directory))?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry.map_err(io_error(directory))?.path();
        let number = path.file_name().and_then(|name| name.to_str()?.strip_prefix(prefix)?.parse().ok());
        if let Some(number) = number {
            let size = fs::metadata(&path).map_err(io_error(&path))?.len();
            files.push(HeadFile { path, number, size, may_be_torn: false });
        }
    }
    files.sort_by_key(|file| file.number);
    Ok(files)
}
