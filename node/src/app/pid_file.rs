//! The file that has the process ID of a node.

use std::io;
use std::path::Path;

/// Writes this process's id to `data/pid` by rename, so that a reader finds a whole number or nothing. Makes `data` if it is
/// missing. Not durable: after a power loss the number means nothing anyway.
///
/// # Errors
/// The directory or the file cannot be written.
pub(super) fn write(data: &Path) -> io::Result<()> {
    std::fs::create_dir_all(data)?;
    atomic_file::replace_unsynced(&data.join("pid"), format!("{}\n", std::process::id()).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pid_file_holds_this_process_and_leaves_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("a/node-1");
        write(&data).unwrap();
        write(&data).unwrap();
        assert_eq!(std::fs::read_to_string(data.join("pid")).unwrap(), format!("{}\n", std::process::id()));
        assert_eq!(std::fs::read_dir(&data).unwrap().count(), 1);
    }
}
