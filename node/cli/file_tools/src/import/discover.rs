//! Finds the blocks and the write-ahead log in a data directory, a snapshot or a copy of a bucket.

use std::fs;
use std::path::{Path, PathBuf};

use exchange::block::is_ulid;

use super::data_directory::{DataDirectory, has_head};
use crate::transfer::{TransferError, io_error};

/// Levels of directories above the blocks that are searched, as in `data/snapshots/NAME/BLOCK`.
const DEPTH_MAX: usize = 3;

/// What a directory holds.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The blocks to import, which are all in one directory.
    pub(super) blocks: Vec<PathBuf>,
    /// Blocks in directories below that one, and renamed blocks in a data directory.
    pub(super) deeper: Vec<PathBuf>,
    /// Directories below that one that cannot be listed.
    pub(super) unreadable: Vec<PathBuf>,
    /// The directories with a write-ahead log or head chunks.
    pub(super) heads: Vec<PathBuf>,
    /// Parts of a head that are links to nothing.
    pub(super) broken_links: Vec<PathBuf>,
    /// Whether `blocks` are those of a [`DataDirectory`].
    pub(super) is_data_directory: bool,
}

/// Takes `directory` as a data directory, with or without a log, and looks at nothing else in it.
pub(super) fn data_directory(directory: &Path) -> Result<Found, TransferError> {
    let listed = DataDirectory::list(directory).map_err(io_error(directory))?;
    Ok(Found {
        blocks: listed.blocks.iter().map(|name| directory.join(name)).collect(),
        heads: listed.head_fingerprint.map(|_| directory.to_owned()).into_iter().collect(),
        broken_links: listed.broken_links,
        is_data_directory: true,
        ..Found::default()
    })
}

fn is_block(directory: &Path) -> bool {
    directory.join("meta.json").exists() && !has_head(directory)
}

/// Finds `directory` if it is a block, or else the blocks in it or in exactly one directory below it.
pub(super) fn find(directory: &Path) -> Result<Found, TransferError> {
    let mut found = Found::default();
    if is_block(directory) {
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

    fn search(&mut self, directory: &Path, depth: usize, is_below_source: bool) -> Result<(), TransferError> {
        let entries = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>());
        if is_below_source && entries.is_err() {
            self.unreadable.push(directory.to_owned());
            return Ok(());
        }
        let mut children = entries.map_err(io_error(directory))?;
        // Prometheus gives `.tmp` suffixes to blocks that it is writing or deleting. A broken link to a block is damage.
        children.retain(|child| (child.is_dir() || is_ulid(name(child))) && !name(child).contains(".tmp") && name(child) != "lost+found");
        children.sort();
        let (mut blocks, mut others): (Vec<_>, Vec<_>) = children.into_iter().partition(|child| is_ulid(name(child)) || is_block(child));
        let is_data_directory = has_head(directory);
        if is_data_directory {
            let own = data_directory(directory)?;
            self.deeper.extend(blocks.into_iter().filter(|block| !is_ulid(name(block))));
            self.heads.extend(own.heads);
            self.broken_links.extend(own.broken_links);
            blocks = own.blocks;
        }
        let has_blocks = !blocks.is_empty();
        let is_source = has_blocks || is_data_directory;
        if is_below_source {
            self.deeper.extend(blocks);
        } else if has_blocks {
            if let Some(first) = self.blocks.first().and_then(|block| block.parent()) {
                return Err(TransferError::SeveralDirectories { first: first.to_owned(), second: directory.to_owned() });
            }
            self.blocks = blocks;
            self.is_data_directory = is_data_directory;
        }
        // The snapshots of a data directory are copies of it.
        others.retain(|child| depth > 1 && !(is_source && name(child) == "snapshots"));
        others.iter().try_for_each(|child| self.search(child, depth - 1, is_below_source || is_source))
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
