//! Lists a folder store.
//!
//! The listing of `object_store` omits a file whose `stat` fails, and ends with an error at a name that is not a valid object name. This
//! one keeps the file and skips the name.

use base::task;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::{Path, PathPart};
use object_store::{Error, ObjectMeta, Result};
use std::fmt::Display;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

/// Folders below the listed one that are entered. The format needs two, and symbolic links can form a cycle.
const DEPTH_MAX: usize = 2;

/// The directory of a store.
#[derive(Clone, Debug)]
pub(super) struct Root {
    pub(super) path: PathBuf,
    /// Whether the store is known to have objects. Without a folder, it is then a mount point whose volume is away.
    pub(super) is_in_use: bool,
}

/// The entries of one folder.
#[derive(Default)]
pub(super) struct Entries {
    pub(super) folders: Vec<Path>,
    files: Vec<ObjectMeta>,
}

/// Lists all files below `folder`.
pub(super) fn files(root: Arc<Root>, folder: Path) -> BoxStream<'static, Result<ObjectMeta>> {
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
pub(super) async fn entries(root: Arc<Root>, folder: Path) -> Result<Entries> {
    on_disk(move || read(&root, &folder)).await
}

/// Whether a file exists. Fails if the store is away.
pub(super) async fn exists(root: Arc<Root>, file: Path) -> Result<bool> {
    on_disk(move || Ok(root.path.join(file.as_ref()).is_file() || check_root(&root).map(|()| false)?)).await
}

async fn on_disk<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T> {
    let failed = |source| Error::Generic { store: "folder", source };
    task::blocking(work).await.map_err(|error| failed(error.into()))?.map_err(|error| failed(error.into()))
}

fn check_root(root: &Root) -> io::Result<()> {
    let failure = |cause: &dyn Display| io::Error::other(format!("{}: {cause}", root.path.display()));
    let entries = fs::read_dir(&root.path).map_err(|error| failure(&error))?;
    let is_folder = |entry: fs::DirEntry| name_of(&entry).is_some_and(|name| name != "lost+found") && entry.path().is_dir();
    if root.is_in_use && !entries.flatten().any(is_folder) {
        return Err(failure(&"the store is empty although it was in use: mount its volume, or create any folder in it to start anew"));
    }
    Ok(())
}

/// File servers keep their own data in `.snapshot`, `@eaDir` and the like. Unfinished uploads have a `#`.
fn name_of(entry: &fs::DirEntry) -> Option<String> {
    entry.file_name().into_string().ok().filter(|name| !name.starts_with(['.', '@']) && !name.contains('#'))
}

fn read(root: &Root, folder: &Path) -> io::Result<Entries> {
    let mut entries = Entries::default();
    let directory = match fs::read_dir(root.path.join(folder.as_ref())) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return check_root(root).map(|()| entries),
        directory => directory?,
    };
    for entry in directory {
        let entry = entry?;
        let Some(location) = name_of(&entry).and_then(|name| Some(folder.clone().join(PathPart::parse(&name).ok()?))) else { continue };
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
    if folder.as_ref().is_empty() {
        check_root(root)?;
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
        let listed = files(Arc::new(Root { path: dir.path().to_owned(), is_in_use: true }), "a".into())
            .map_ok(|one| (one.location.to_string(), one.size));
        let mut listed: Vec<_> = listed.try_collect().await.unwrap();
        listed.sort();
        assert_eq!(listed, [("a/b/c/no-stat".to_owned(), 0), ("a/b/c/object".to_owned(), 2)]);
    }
}
