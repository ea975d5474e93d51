//! Keeps other local users out of the files and directories that Flotilla creates.
//!
//! A directory that the operator has made, such as the root of a volume, keeps its mode. Its default ACL takes the place of the umask,
//! which is how an operator shares what Flotilla writes there with named users and groups.

use crate::config::{BackupLocation, Config};
use rustix::fs::{Mode, XattrFlags, getxattr, setxattr};
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

const GROUP: u32 = 0o070;
const GROUP_WRITE: u32 = 0o020;
const OTHERS: u32 = 0o007;

const ACCESS_ACL: &str = "system.posix_acl_access";
const DEFAULT_ACL: &str = "system.posix_acl_default";
/// The largest value of an extended attribute.
const ACL_BYTES_MAX: usize = 64 << 10;

/// What the releases up to 0.5.0 left readable in a data directory, apart from markers. The directory can also hold files of the operator.
const DATA_OF_OLD_RELEASES: &str =
    "raftdb chunkdb audit-journal cold-cache profiler-tmp query-logs scrape-spool identity.json keys.json place.json USAGE_UNSENT";

/// Makes everything that this process and its children create accessible to its owner only, including the files of libraries.
pub fn create_for_owner_only() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Closes the data directory and the folders of the backup store and the cold store: what an earlier release has created there, and what
/// will be created.
#[expect(clippy::disallowed_methods, reason = "a simulation does not call this")]
pub fn close_existing(config: &Config) {
    close_default_acl(&config.node.data);
    DATA_OF_OLD_RELEASES.split(' ').for_each(|name| close(&config.node.data.join(name)));
    let stores = [Some(&config.backup.store), Some(&config.cold.store).filter(|_| !config.cold.read_only)];
    for store in stores.into_iter().flatten() {
        if let Some(BackupLocation::Folder(root)) = store.location.clone() {
            // A shared folder that hangs must keep the node neither from starting nor from stopping.
            let name = store.name;
            let closing = std::thread::Builder::new().spawn(move || close_store(name, &root));
            if let Err(error) = closing {
                tracing::warn!(%error, "cannot check the modes in the {} store", store.name);
            }
        }
    }
}

fn close_store(name: &str, root: &Path) {
    if !root.is_dir() {
        tracing::warn!(path = %root.display(), "the folder of the {name} store does not exist");
    }
    close_default_acl(root);
    folders_of_clusters(root).for_each(|folder| close(&folder));
}

/// Keeps a default ACL from opening new files to all users. `setfacl` fills in that entry from the mode of the directory, unasked.
fn close_default_acl(directory: &Path) {
    let mut acl = vec![0; ACL_BYTES_MAX];
    let Ok(length) = getxattr(directory, DEFAULT_ACL, &mut acl[..]) else { return };
    acl.truncate(length);
    // The last entry is that of all other users: its tag, its permissions and an unused ID.
    let Some([0x20, 0, permissions @ 1..=7, ..]) = acl.last_chunk_mut::<8>() else { return };
    *permissions = 0;
    if let Err(error) = setxattr(directory, DEFAULT_ACL, &acl, XattrFlags::REPLACE) {
        tracing::warn!(path = %directory.display(), %error, "its default ACL lets other users read new files, and cannot be changed");
    }
}

/// The folder of a cluster has a random ID as its name.
fn folders_of_clusters(root: &Path) -> impl Iterator<Item = PathBuf> {
    let is_id = |name: &str| name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    entries.filter(move |entry| entry.file_name().to_str().is_some_and(is_id)).map(|entry| entry.path())
}

/// Closes a path that is open to all users. What an ACL allows stays, and so does a group that may write, as with `fsGroup` in Kubernetes.
fn close(path: &Path) {
    let Some(mode) = fs::metadata(path).ok().map(|found| found.mode()).filter(|mode| mode & OTHERS != 0) else { return };
    let has_acl = getxattr(path, ACCESS_ACL, &mut [0_u8; 0]).is_ok();
    let removed = if has_acl || mode & GROUP_WRITE != 0 { OTHERS } else { GROUP | OTHERS };
    if let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode & !removed)) {
        tracing::warn!(path = %path.display(), %error, "other users can read this, and its mode cannot be changed");
    }
}

/// Makes a new tree as readable as the directory that holds it, for a Prometheus that runs as another user. The tree also gets the owner
/// and the group of that directory, as far as this process may give them.
///
/// # Errors
/// The tree cannot be listed.
pub fn share_as_parent(path: &Path) -> io::Result<()> {
    share(path, &fs::metadata(path.join(".."))?)
}

fn share(path: &Path, parent: &Metadata) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    // The content comes first, while nobody else can change it.
    if found.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| share(&entry?.path(), parent))?;
    }
    let added = parent.mode() & if found.is_dir() { GROUP | 0o005 } else { 0o044 };
    // Some file systems have neither modes nor owners.
    let _ = fs::set_permissions(path, Permissions::from_mode(found.mode() | added));
    let _ = lchown(path, Some(parent.uid()), Some(parent.gid())).or_else(|_| lchown(path, None, Some(parent.gid())));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    fn mode_of(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o7777
    }

    #[test]
    fn closing_keeps_what_an_operator_or_kubernetes_has_given_to_a_group() {
        let dir = tempfile::tempdir().unwrap();
        for (before, after) in [(0o755, 0o700), (0o2775, 0o2770), (0o750, 0o750), (0o700, 0o700)] {
            set_mode(dir.path(), before);
            close(dir.path());
            assert_eq!(mode_of(dir.path()), after, "{before:o}");
        }
    }

    #[test]
    fn an_acl_shares_files_with_its_readers_and_with_nobody_else() {
        let dir = tempfile::tempdir().unwrap();
        // What `setfacl -m g:4242:rX,d:g:4242:rX` makes of the mode 755.
        let entries: [(u16, u16, u32); 5] = [(1, 7, !0), (4, 5, !0), (8, 5, 4242), (0x10, 5, !0), (0x20, 5, !0)];
        let entry =
            |(tag, permissions, id): (u16, u16, u32)| [&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat();
        let acl = [2_u32.to_le_bytes().to_vec(), entries.map(entry).concat()].concat();
        setxattr(dir.path(), DEFAULT_ACL, &acl, XattrFlags::empty()).unwrap();
        let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
        fs::create_dir(&old).unwrap();
        assert_eq!(mode_of(&old), 0o755);
        close_default_acl(dir.path());
        close(&old);
        fs::create_dir(&new).unwrap();
        assert_eq!([mode_of(&old), mode_of(&new)], [0o750; 2]);
    }

    #[test]
    fn a_shared_tree_is_as_readable_as_its_parent() {
        for (of_parent, expected) in [(0o700, [0o700, 0o600]), (0o750, [0o750, 0o640]), (0o1777, [0o775, 0o644])] {
            let dir = tempfile::tempdir().unwrap();
            let (block, index) = (dir.path().join("block"), dir.path().join("block/index"));
            fs::create_dir(&block).and_then(|()| fs::write(&index, "")).unwrap();
            for (path, mode) in [(dir.path(), of_parent), (&block, 0o700), (&index, 0o600)] {
                set_mode(path, mode);
            }
            share_as_parent(&block).unwrap();
            assert_eq!([mode_of(&block), mode_of(&index)], expected, "{of_parent:o}");
        }
    }
}
