//! Finds the blocks and the write-ahead log in a data directory, a snapshot or a copy of a bucket.

use std::fs;
use std::path::{Path, PathBuf};

use exchange::block::is_ulid;
use prometheus_wal::Head;

use crate::transfer::{TransferError, io_error};

/// Levels of directories above the blocks that are searched, as in `data/snapshots/NAME/BLOCK`.
const DEPTH_MAX: usize = 3;

/// What a directory holds.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The blocks to import, which are all in one directory.
    pub(super) blocks: Vec<PathBuf>,
    /// Blocks in directories below that one.
    pub(super) deeper: Vec<PathBuf>,
    /// Directories below that one that cannot be listed.
    pub(super) unreadable: Vec<PathBuf>,
    /// The directories with a write-ahead log or head chunks.
    pub(super) heads: Vec<PathBuf>,
}

/// Finds `directory` if it is a block, or else the blocks in it or in exactly one directory below it.
pub(super) fn find(directory: &Path) -> Result<Found, TransferError> {
    let mut found = Found::default();
    if directory.join("meta.json").exists() {
        found.blocks.push(directory.to_owned());
    } else {
        found.search(directory, DEPTH_MAX, false)?;
    }
    if found.blocks.is_empty() && found.heads.is_empty() {
        let is_victoria_metrics = ["indexdb", "data/indexdb", "data/small"].iter().any(|name| directory.join(name).exists());
        let advice = if is_victoria_metrics {
            "it looks like the storage of VictoriaMetrics, so export JSON lines from the running server"
        } else if directory.join("../meta.json").exists() {
            "it is part of a block, so name the directory above it"
        } else {
            "name a directory whose blocks are at most three levels below it, or name the text files in it"
        };
        return Err(TransferError::NoBlocks { path: directory.to_owned(), advice });
    }
    Ok(found)
}

impl Found {
    /// Returns the directory whose head continues the blocks. Without blocks, that is the one above all others.
    pub(super) fn own_head(&self) -> Option<&PathBuf> {
        match self.blocks.first() {
            Some(block) => self.heads.iter().find(|directory| block.parent() == Some(directory.as_path())),
            None => self.heads.first().filter(|first| self.heads.iter().all(|other| other.starts_with(first))),
        }
    }

    fn search(&mut self, directory: &Path, depth: usize, is_below_blocks: bool) -> Result<(), TransferError> {
        let entries = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>());
        if is_below_blocks && entries.is_err() {
            self.unreadable.push(directory.to_owned());
            return Ok(());
        }
        let mut children = entries.map_err(io_error(directory))?;
        // Prometheus gives `.tmp` suffixes to blocks that it is writing or deleting. A broken link to a block is damage.
        children.retain(|child| (child.is_dir() || is_ulid(name(child))) && !name(child).contains(".tmp") && name(child) != "lost+found");
        children.sort();
        let (blocks, mut others): (Vec<_>, Vec<_>) =
            children.into_iter().partition(|child| is_ulid(name(child)) || child.join("meta.json").exists());
        self.heads.extend((!Head::list(directory).is_empty()).then(|| directory.to_owned()));
        let has_blocks = !blocks.is_empty();
        if is_below_blocks {
            self.deeper.extend(blocks);
        } else if has_blocks {
            if let Some(first) = self.blocks.first().and_then(|block| block.parent()) {
                return Err(TransferError::SeveralDirectories { first: first.to_owned(), second: directory.to_owned() });
            }
            self.blocks = blocks;
        }
        // The snapshots of a data directory are copies of it.
        others.retain(|child| depth > 1 && !(has_blocks && name(child) == "snapshots"));
        others.iter().try_for_each(|child| self.search(child, depth - 1, is_below_blocks || has_blocks))
    }
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// Whether Thanos or Mimir has marked the block for deletion. Mimir also keeps its marks in one directory per tenant.
pub(super) fn is_marked_for_deletion(block: &Path) -> bool {
    let tenant_mark = block.with_file_name("markers").join(format!("{}-deletion-mark.json", name(block)));
    block.join("deletion-mark.json").exists() || tenant_mark.exists()
}

#[cfg(test)]
mod tests;
