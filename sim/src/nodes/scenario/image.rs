//! Images of a node's disks. A node that runs on one has left the history of its cluster, so no invariant is checked on it.

use crate::disk::LogDisk;
use crate::nodes::store::Store;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The log and the data directory of a node at one moment.
#[derive(Debug)]
pub struct Image {
    log: LogDisk,
    /// By path within the data directory.
    files: Vec<(PathBuf, Vec<u8>)>,
}

impl Image {
    /// Copies the disks of a store that has no power.
    pub(super) fn of(store: &Store) -> io::Result<Self> {
        let mut image = Self { log: store.log().image(), files: Vec::new() };
        image.add_folder(store.data(), Path::new(""))?;
        Ok(image)
    }

    fn add_folder(&mut self, data: &Path, folder: &Path) -> io::Result<()> {
        for entry in fs::read_dir(data.join(folder))? {
            let entry = entry?;
            let path = folder.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                self.add_folder(data, &path)?;
            } else {
                self.files.push((path, fs::read(entry.path())?));
            }
        }
        Ok(())
    }

    /// Overwrites the disks of a store that has no power.
    pub(super) fn write_to(&self, store: &Store) -> io::Result<()> {
        store.replace_log(self.log.image());
        if store.data().exists() {
            fs::remove_dir_all(store.data())?;
        }
        self.files.iter().try_for_each(|(path, contents)| {
            let path = store.data().join(path);
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::write(path, contents)
        })
    }
}
