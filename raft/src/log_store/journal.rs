//! Whether a sync that succeeded can be believed.
//!
//! ext4 may answer with success a sync during which its journal was aborted, by an error or a shutdown, though the bytes are gone at the next mount:
//! `docs/internals/log.md`. An abort lasts until then, so a journal that works after a sync has worked during it.

use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::path::Path;

/// An extended attribute that nothing has: to remove it needs the journal, and changes nothing.
const ABSENT: &str = "user.flotilla.absent";

/// The journal of the file system that holds a directory.
#[derive(Debug)]
pub(super) struct Journal {
    directory: File,
}

impl Journal {
    pub(super) fn of(directory: &Path) -> io::Result<Self> {
        Ok(Self { directory: File::open(directory)? })
    }

    /// Confirms the syncs that returned before this call. One system call, of a few microseconds.
    ///
    /// # Errors
    /// The file system has stopped writing. One that has no extended attributes, or refuses them, is believed.
    pub(super) fn confirm(&self) -> io::Result<()> {
        match rustix::fs::fremovexattr(&self.directory, ABSENT) {
            Err(errno @ (Errno::IO | Errno::ROFS)) => {
                Err(io::Error::new(errno.kind(), format!("the file system failed during a sync: {errno}")))
            }
            _ => Ok(()),
        }
    }
}
