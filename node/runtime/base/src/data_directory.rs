//! The size of a data directory, and why a node is denied access to it.

use rustix::fs::{Access, access};
use rustix::io::Errno;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The files of the databases are this many levels below the data directory.
const DEPTH: usize = 2;

/// A path that the node needs and may not use.
#[derive(Debug, thiserror::Error)]
#[error(
    "permission denied for {}, which belongs to the user {owner}; the node runs as {user}. Run `mkdir -p {data} && chown -R {user} {data} && \
     chmod -R u+rwX {data}` as root, or choose another directory with --data",
    path.display()
)]
pub struct AccessDenied {
    /// The data directory, a path in it, or its nearest parent that exists.
    pub path: PathBuf,
    /// The owner of `path`.
    pub owner: String,
    /// The user of this process.
    pub user: String,
    /// The data directory.
    pub data: String,
}

/// Finds a path that keeps this process from using `data`. Call it only after a failure, because it ignores capabilities.
#[must_use]
pub fn find_denial(data: &Path) -> Option<AccessDenied> {
    let data = std::path::absolute(data).ok()?;
    let existing = data.ancestors().find(|path| path.exists())?;
    let path = first_denied(existing, if existing == data { DEPTH } else { 0 })?;
    let owner = user_name(fs::metadata(&path).ok()?.uid());
    Some(AccessDenied { path, owner, user: user_name(rustix::process::getuid().as_raw()), data: data.display().to_string() })
}

/// Returns the size of the files below `path`, without following links. What cannot be read counts as empty.
#[must_use]
pub fn size_bytes(path: &Path) -> u64 {
    let of_entry =
        |entry: fs::DirEntry| entry.metadata().map_or(0, |file| if file.is_dir() { size_bytes(&entry.path()) } else { file.len() });
    fs::read_dir(path).into_iter().flatten().flatten().map(of_entry).sum()
}

fn first_denied(path: &Path, depth: usize) -> Option<PathBuf> {
    let search = if path.is_dir() { Access::EXEC_OK } else { Access::empty() };
    if access(path, Access::READ_OK | Access::WRITE_OK | search) == Err(Errno::ACCESS) {
        return Some(path.to_owned());
    }
    let below = depth.checked_sub(1)?;
    let mut entries = fs::read_dir(path).ok()?.flatten().filter(|entry| entry.file_name() != "lost+found");
    entries.find_map(|entry| first_denied(&entry.path(), below))
}

/// Returns the name of a local user, or else the number.
fn user_name(uid: u32) -> String {
    let uid = uid.to_string();
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let line = users.lines().find(|line| line.split(':').nth(2) == Some(uid.as_str()));
    line.and_then(|line| line.split(':').next()).map_or(uid, str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Uid, getuid};
    use std::os::unix::fs::PermissionsExt;

    /// Root is denied nothing, so the search runs on a thread of another user.
    fn denial(data: &Path) -> Option<AccessDenied> {
        let find = || {
            if getuid().is_root() {
                rustix::thread::set_thread_uid(Uid::from_raw(65_534)).unwrap();
            }
            find_denial(data)
        };
        std::thread::scope(|scope| scope.spawn(find).join().unwrap())
    }

    #[test]
    fn a_denial_names_the_path_its_owner_and_the_remedy() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let database = data.join("raftdb");
        fs::create_dir_all(&database).unwrap();
        let set_mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        [dir.path(), &data, &database].into_iter().for_each(|path| set_mode(path, 0o777));
        assert!(denial(&data).is_none());
        for denied in [&database, &data] {
            set_mode(denied, 0o555);
            assert_eq!(denial(&data).unwrap().path, *denied);
        }
        let missing = data.join("a/b");
        let found = denial(&missing).unwrap();
        assert_eq!((&found.path, &found.owner), (&data, &user_name(getuid().as_raw())));
        assert!(found.to_string().contains(&format!("chown -R {} {}", found.user, missing.display())), "{found}");
        set_mode(&data, 0o777);
    }
}
