//! Opening what is stored, and beginning anew beside it where it cannot be read and other nodes have the same.

use base::host::Host;
use raft::{LogEngine, RocksOptions};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tsdb::db::{Db, DbOptions};

/// In a database's folder: what it holds is why the next start sets the database aside.
const MARK: &str = "SET_ASIDE";

/// Why the databases did not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The Raft log.
    #[error(transparent)]
    Log(#[from] raft::OpenError),
    /// The chunk database.
    #[error(transparent)]
    Store(#[from] tsdb::error::StoreError),
    /// A damaged database could not be renamed.
    #[error("damaged database: {source}")]
    SetAside {
        /// The file system's error.
        source: io::Error,
    },
}

/// The folder of the chunk database.
pub fn chunks(data: &Path) -> PathBuf {
    data.join("chunkdb")
}

/// Has the next start set a database aside if other nodes answer then, or not any more.
pub(crate) fn set_aside_next(folder: &Path, why: Option<&str>) -> io::Result<()> {
    let mark = folder.join(MARK);
    match why {
        Some(why) => std::fs::write(mark, why),
        None if mark.exists() => std::fs::remove_file(mark),
        None => Ok(()),
    }
}

/// Opens log and chunks side by side: each reads files and a write-ahead log of its own.
///
/// A database that is damaged so that it does not open is set aside, if `others_answer`: what it held comes back from them. Without a log the
/// replicas count as lost, without chunks those whose log was purged do; both are replaced under other ids. Alone, the node does not start: its
/// disk is all there is.
///
/// # Errors
/// See [`OpenError`].
pub fn open<H: Host>(
    host: &H,
    log_folder: &Path,
    log: RocksOptions,
    chunks: &DbOptions,
    others_answer: bool,
) -> Result<(Arc<dyn LogEngine>, Db), OpenError> {
    let open_log = || match host.open_log(log_folder, log) {
        Err(error) if others_answer && error.is_damage() => {
            set_aside(log_folder, &error)?;
            // An empty log has lost something, whatever others remember.
            Ok(host.open_log(log_folder, RocksOptions { synced_elsewhere: log.synced_elsewhere.max(1), ..log })?)
        }
        opened => Ok(opened?),
    };
    let open_chunks = || {
        if others_answer && let Ok(why) = std::fs::read_to_string(chunks.path.join(MARK)) {
            set_aside(&chunks.path, &why)?;
        }
        match Db::open(chunks.clone()) {
            Err(error) if others_answer && error.is_damage() => {
                set_aside(&chunks.path, &error)?;
                Ok(Db::open(chunks.clone())?)
            }
            opened => Ok(opened?),
        }
    };
    if model::threads::are_inline() {
        return Ok((open_log()?, open_chunks()?));
    }
    std::thread::scope(|scope| {
        let db = scope.spawn(open_chunks);
        let engine: Result<_, OpenError> = open_log();
        let db: Result<_, OpenError> = db.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok((engine?, db?))
    })
}

/// Renames a folder to `NAME.damaged`; one of that name from before goes.
fn set_aside(folder: &Path, why: &dyn Display) -> Result<(), OpenError> {
    let aside = PathBuf::from(format!("{}.damaged", folder.display()));
    let moved = || -> io::Result<()> {
        if aside.exists() {
            std::fs::remove_dir_all(&aside)?;
        }
        std::fs::rename(folder, &aside)
    };
    moved().map_err(|source| OpenError::SetAside { source })?;
    tracing::error!(error = %why, aside = %aside.display(), "a damaged database was quarantined: its replicas are restored from other nodes");
    Ok(())
}
