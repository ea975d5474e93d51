//! Replaces a file so that a reader finds either its old or its new content.
//!
//! The content is written to `PATH.new` and renamed. A crash can leave that file behind, and the next replacement overwrites it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Replaces or creates a file. Durable when this returns: both the file and its directory are synced.
///
/// # Errors
/// The file cannot be written or synced.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_and_rename(path, bytes, File::sync_all)?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// Replaces or creates a file that a power loss may leave old, empty or missing.
///
/// # Errors
/// The file cannot be written.
pub fn replace_unsynced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_and_rename(path, bytes, |_| Ok(()))
}

fn write_and_rename(path: &Path, bytes: &[u8], before_rename: fn(&File) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    before_rename(&file)?;
    fs::rename(&temporary, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_whole_or_not_at_all() {
        for replace in [replace, replace_unsynced] {
            let directory = tempfile::tempdir().unwrap();
            let [path, temporary] = ["a.json", "a.json.new"].map(|name| directory.path().join(name));
            replace(&path, b"first").unwrap();
            fs::write(&temporary, "left by a crash").unwrap();
            replace(&path, b"second").unwrap();
            assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);

            fs::create_dir(&temporary).unwrap();
            replace(&path, b"third").unwrap_err();
            assert_eq!(fs::read(&path).unwrap(), b"second");
        }
    }
}
