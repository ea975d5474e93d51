//! Lists what Prometheus opens in its data directory. The import and the record of what was imported both use this list.

use std::path::{Path, PathBuf};
use std::{fs, io};

use exchange::block::is_ulid;
use prometheus_wal::Head;

/// The blocks and the head of one Prometheus. Snapshots and other directories are no part of it.
#[derive(Debug, Default)]
pub struct DataDirectory {
    /// The sorted names of the blocks, readable or not. Links count too, although Prometheus does not follow them.
    pub blocks: Vec<String>,
    /// A number that changes with the content of the head, unless there is none.
    pub head_fingerprint: Option<u32>,
    /// Directories of the head that are links to nothing, as when a volume is not mounted.
    pub(super) broken_links: Vec<PathBuf>,
}

impl DataDirectory {
    /// Lists `directory`.
    ///
    /// # Errors
    /// The directory itself cannot be listed.
    pub fn list(directory: &Path) -> io::Result<Self> {
        let mut blocks = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            blocks.extend(entry.file_name().into_string().ok().filter(|name| is_ulid(name) && !entry.path().is_file()));
        }
        blocks.sort();
        let head_fingerprint = has_head(directory).then(|| Head::list(directory).fingerprint());
        Ok(Self { blocks, head_fingerprint, broken_links: broken_links(directory) })
    }
}

/// Whether `directory` has a log or head chunks, readable or not. That makes it a data directory, whatever else it holds.
pub(super) fn has_head(directory: &Path) -> bool {
    !Head::list(directory).is_empty() || !broken_links(directory).is_empty()
}

fn broken_links(directory: &Path) -> Vec<PathBuf> {
    let parts = ["wal", "wbl", "chunks_head"].map(|name| directory.join(name));
    parts.into_iter().filter(|path| path.is_symlink() && !path.exists()).collect()
}
