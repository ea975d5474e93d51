//! Reads files, and remembers enough about them to notice any change without reading them again.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The size of a file together with all files that it names.
const TOTAL_BYTES_MAX: u64 = 64 << 20;
const MATCHES_MAX: usize = 10_000;

/// Why one of the operator's files cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub struct FileError {
    /// The file.
    pub path: PathBuf,
    /// The cause, with its line if it has one.
    pub cause: String,
}

impl FileError {
    pub(super) fn new(path: &Path, cause: impl Display) -> Self {
        Self { path: path.to_owned(), cause: cause.to_string() }
    }
}

/// Identifies a version of the file that a path leads to. Swapping a symbolic link, as Kubernetes does, changes the inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    inode: (u64, u64),
    bytes: u64,
    changed: (i64, i64),
}

impl Stamp {
    fn of(path: &Path) -> Option<Self> {
        let file = fs::metadata(path).ok()?;
        Some(Self { inode: (file.dev(), file.ino()), bytes: file.len(), changed: (file.ctime(), file.ctime_nsec()) })
    }
}

/// The files and patterns that one read has used.
#[derive(Clone, Debug, Default)]
pub(super) struct Inputs {
    files: BTreeMap<PathBuf, Option<Stamp>>,
    patterns: BTreeMap<PathBuf, Result<Vec<PathBuf>, FileError>>,
    bytes: u64,
    digest: u64,
}

impl Inputs {
    /// Notices later changes of a path without reading it. Returns its size if it exists.
    pub(super) fn watch(&mut self, path: &Path) -> Option<u64> {
        self.files.entry(path.to_owned()).or_insert_with(|| Stamp::of(path)).map(|stamp| stamp.bytes)
    }

    pub(super) fn read(&mut self, path: &Path) -> Result<Vec<u8>, FileError> {
        // The stamp is taken first, so that a write during the read counts as a change.
        self.watch(path);
        let bytes = read_at_most(path, TOTAL_BYTES_MAX - self.bytes).map_err(|error| FileError::new(path, error))?;
        self.bytes += bytes.len() as u64;
        self.digest = xxh3_64_with_seed(&bytes, self.digest);
        Ok(bytes)
    }

    /// Returns the files that match a pattern, in the order of their names.
    pub(super) fn expand(&mut self, pattern: &Path) -> Result<Vec<PathBuf>, FileError> {
        self.patterns.entry(pattern.to_owned()).or_insert_with(|| expand(pattern)).clone()
    }

    /// A hash of all content that was read. It does not depend on the paths.
    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn have_changed(&self) -> bool {
        self.files.iter().any(|(path, stamp)| Stamp::of(path) != *stamp)
            || self.patterns.iter().any(|(pattern, files)| expand(pattern) != *files)
    }

    /// Whether a file of `earlier` is shorter now, or is no longer read.
    pub(super) fn are_shorter_than(&self, earlier: &Self) -> bool {
        earlier.files.keys().any(|path| self.bytes_of(path) < earlier.bytes_of(path))
    }

    /// Returns a file that is empty, and was not in `earlier`.
    pub(super) fn emptied_since(&self, earlier: &Self) -> Option<&Path> {
        self.files.keys().map(PathBuf::as_path).find(|path| self.bytes_of(path) == Some(0) && earlier.bytes_of(path) > Some(0))
    }

    fn bytes_of(&self, path: &Path) -> Option<u64> {
        self.files.get(path)?.map(|stamp| stamp.bytes)
    }
}

fn read_at_most(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    // Opening a pipe would block, and its content could not be read again. `/dev/null` is the usual empty configuration.
    if !fs::metadata(path)?.is_file() && path != Path::new("/dev/null") {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::other(format!("the configuration and the files that it names exceed {TOTAL_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

fn expand(pattern: &Path) -> Result<Vec<PathBuf>, FileError> {
    let mut files = Vec::new();
    for found in glob::glob(&pattern.to_string_lossy()).map_err(|error| FileError::new(pattern, error))? {
        // A directory that cannot be listed must not count as one without files.
        let path = found.map_err(|error| FileError::new(error.path(), error.error()))?;
        // The directory of a ConfigMap also has the directories of its versions.
        if !path.is_dir() {
            files.push(path);
        }
        if files.len() > MATCHES_MAX {
            return Err(FileError::new(pattern, format_args!("more than {MATCHES_MAX} files match")));
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_null_device_is_an_empty_file_and_another_device_is_refused() {
        assert_eq!(read_at_most(Path::new("/dev/null"), 1).unwrap(), b"");
        assert_eq!(read_at_most(Path::new("/dev/zero"), 1).unwrap_err().to_string(), "not a regular file");
    }
}
