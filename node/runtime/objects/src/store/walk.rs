//! Lists a folder store.
//!
//! The listing of `object_store` omits a file whose `stat` fails, and ends with an error at a name that is not a valid object name. This
//! one keeps the file and skips the name.

use base::task;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::{Path, PathPart};
use object_store::{Error, ObjectMeta, Result};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

/// Folders below the listed one that are entered. The format needs two, and symbolic links can form a cycle.
const DEPTH_MAX: usize = 2;

/// The entries of one folder.
#[derive(Default)]
pub(super) struct Entries {
    pub(super) folders: Vec<Path>,
    files: Vec<ObjectMeta>,
}

/// Lists all files below `folder`.
pub(super) fn files(root: Arc<PathBuf>, folder: Path) -> BoxStream<'static, Result<ObjectMeta>> {
    let next = move |mut pending: Vec<(Path, usize)>| {
        let root = Arc::clone(&root);
        async move {
            let Some((folder, depth)) = pending.pop() else { return Ok::<_, Error>(None) };
            let Entries { folders, files } = entries(root, folder).await?;
            pending.extend(folders.into_iter().filter(|_| depth < DEPTH_MAX).map(|folder| (folder, depth + 1)));
            Ok(Some((stream::iter(files).map(Ok), pending)))
        }
    };
    stream::try_unfold(vec![(folder, 0)], next).try_flatten().boxed()
}

/// Reads one folder. One that does not exist is empty, unless the store is away.
pub(super) async fn entries(root: Arc<PathBuf>, folder: Path) -> Result<Entries> {
    on_disk(move || read(&root, &folder)).await
}

/// Whether a file exists. Fails if the store is away.
pub(super) async fn exists(root: Arc<PathBuf>, file: Path) -> Result<bool> {
    on_disk(move || Ok(root.join(file.as_ref()).is_file() || check_root(&root).map(|()| false)?)).await
}

async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T> {
    let failed = |source| Error::Generic { store: "folder", source };
    task::blocking(work).await.map_err(|error| failed(error.into()))?.map_err(|error| failed(error.into()))
}

fn check_root(root: &std::path::Path) -> io::Result<()> {
    fs::read_dir(root).map(drop).map_err(|error| io::Error::other(format!("{}: {error}", root.display())))
}

fn read(root: &std::path::Path, folder: &Path) -> io::Result<Entries> {
    let mut entries = Entries::default();
    let directory = match fs::read_dir(root.join(folder.as_ref())) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return check_root(root).map(|()| entries),
        directory => directory?,
    };
    for entry in directory {
        let entry = entry?;
        let name = entry.file_name();
        // File servers keep their own data in `.snapshot`, `@eaDir` and the like. Unfinished uploads have a `#`.
        let name = name.to_str().filter(|name| !name.starts_with(['.', '@']) && !name.contains('#'));
        let Some(location) = name.and_then(|name| Some(folder.clone().join(PathPart::parse(name).ok()?))) else { continue };
        let (is_folder, size) = match fs::metadata(entry.path()) {
            Ok(metadata) => (metadata.is_dir(), metadata.len()),
            Err(_) => (entry.file_type()?.is_dir(), 0),
        };
        if is_folder {
            entries.folders.push(location);
        } else {
            entries.files.push(ObjectMeta { location, size, last_modified: std::time::UNIX_EPOCH.into(), e_tag: None, version: None });
        }
    }
    entries.folders.sort();
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::fs::symlink;

    #[tokio::test]
    async fn a_file_whose_stat_fails_is_listed_and_invalid_names_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("a/b/c");
        fs::create_dir_all(&folder).unwrap();
        for name in [&b"object"[..], b"object#1", b"Icon\r", b"\xff", b".nfs01"] {
            fs::write(folder.join(OsStr::from_bytes(name)), "12").unwrap();
        }
        symlink("no-stat", folder.join("no-stat")).unwrap();
        symlink(".", folder.join("cycle")).unwrap();
        let listed = files(Arc::new(dir.path().to_owned()), "a".into()).map_ok(|one| (one.location.to_string(), one.size));
        let mut listed: Vec<_> = listed.try_collect().await.unwrap();
        listed.sort();
        assert_eq!(listed, [("a/b/c/no-stat".to_owned(), 0), ("a/b/c/object".to_owned(), 2)]);
    }
}
