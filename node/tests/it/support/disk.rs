//! The files of nodes and stores.

use super::run;
use model::seal::Seal;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;
use tsdb::db::{Db, DbOptions, ShardIdentity};
use tsdb::error::StoreError;
use tsdb::store::FaultPlan;

/// A metric name and a label value that no text of the product contains.
pub(crate) const NEEDLES: [&str; 2] = ["quixotic_metric", "narwhal"];

/// Returns all files below a folder, sorted. A folder that does not exist has none.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<PathBuf> = entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    found.sort();
    found
}

/// Searches bytes. Unlike a loop over `windows`, it is fast in an unoptimized build.
pub(crate) fn contains(bytes: &[u8], needle: impl AsRef<[u8]>) -> bool {
    memchr::memmem::find(bytes, needle.as_ref()).is_some()
}

/// Returns whether a file below a folder contains one of [`NEEDLES`].
pub(crate) fn has_labels(folder: &Path) -> bool {
    files(folder).iter().filter_map(|path| fs::read(path).ok()).any(|bytes| NEEDLES.iter().any(|needle| contains(&bytes, needle)))
}

/// Copies a folder with its contents and their attributes.
pub(crate) fn copy(from: &Path, to: &Path) {
    run(Command::new("cp").arg("-a").args([from, to])).unwrap();
}

/// Writes the encryption key file `key`, and returns the flag that names it.
pub(crate) fn key_flag(dir: &TempDir) -> String {
    fs::write(dir.path().join("key"), "5a".repeat(32)).unwrap();
    format!("--storage.encryption-key-file={}", dir.path().join("key").display())
}

/// Gives the first page of checkpoints another first byte, under right checksums; gives the one that was there.
pub(crate) fn set_format(data: &Path, is_meant: fn(&ShardIdentity) -> bool, format: u8) -> u8 {
    let options = DbOptions { path: data.join("chunkdb"), memory_bytes: 8 << 20, seal: Seal::identity(), faults: FaultPlan::default() };
    let db = Db::open(options).unwrap();
    let mut former = None;
    for identity in db.shards().into_iter().filter(is_meant) {
        let store = db.open_shard(identity.shard, identity.replica).unwrap();
        let mut pages: Vec<Vec<u8>> = Vec::new();
        let view = store.view();
        view.pages(|page| {
            pages.push(page.to_vec());
            Ok::<(), StoreError>(())
        })
        .unwrap();
        former = Some(std::mem::replace(&mut pages[0][0], format));
        let mut writer = store.begin_checkpoint().unwrap();
        pages.iter().for_each(|page| writer.page(page).unwrap());
        writer.commit(view.point().unwrap(), view.extra()).unwrap();
    }
    former.expect("a checkpoint that is meant")
}
