//! Removes what killed uploads leave in a folder store.
//!
//! `object_store` writes an object to `NAME#N` and then renames it. It neither lists nor deletes such files. An upload to a bucket is a
//! single request, which leaves nothing behind.

use super::Store;
use base::task;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Files that one call removes. The next call removes the rest.
const FILES_MAX: usize = 100_000;

impl Store {
    /// Removes the temporary files below this folder. One that cannot be found or removed is logged and left for the next call.
    ///
    /// `confirm` runs between the search and the removal. It must fail if an upload can have started since the call began.
    ///
    /// # Errors
    /// Only the error of `confirm`.
    pub async fn remove_temporary_files<E>(&self, confirm: impl Future<Output = Result<(), E>>) -> Result<(), E> {
        let Some(root) = &self.directory else { return Ok(()) };
        let (mut directories, mut files) = (vec![root.path.join(&self.folder)], Vec::new());
        while files.len() < FILES_MAX
            && let Some(directory) = directories.pop()
        {
            let (below, found) = self.best_effort(directory, scan).await.unwrap_or_default();
            directories.extend(below);
            files.extend(found);
        }
        if !files.is_empty() {
            confirm.await?;
        }
        for file in files {
            let root = root.path.clone();
            self.best_effort(file, move |file| remove(file, &root)).await;
        }
        Ok(())
    }

    async fn best_effort<T: Send + 'static>(&self, path: PathBuf, work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static) -> Option<T> {
        let shown = path.display().to_string();
        let limited = async { tokio::time::timeout(self.timeout, task::blocking(move || work(&path))).await?? };
        let result: io::Result<T> = limited.await;
        if let Some(error) = result.as_ref().err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(path = shown, %error, "cannot remove temporary files from the {} store", self.name);
        }
        result.ok()
    }
}

/// Returns the directories and the temporary files in `directory`. Symbolic links are not followed.
fn scan(directory: &Path) -> io::Result<(Vec<PathBuf>, Vec<PathBuf>)> {
    let (mut directories, mut files) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            directories.push(entry.path());
        } else if kind.is_file() && entry.file_name().to_str().is_some_and(is_temporary) {
            files.push(entry.path());
        }
    }
    Ok((directories, files))
}

fn is_temporary(name: &str) -> bool {
    name.split_once('#').is_some_and(|(_, number)| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Also removes the directories below `root` that become empty.
fn remove(file: &Path, root: &Path) -> io::Result<()> {
    fs::remove_file(file)?;
    let _not_empty = file.ancestors().skip(1).take_while(|directory| *directory != root).try_for_each(fs::remove_dir);
    Ok(())
}
