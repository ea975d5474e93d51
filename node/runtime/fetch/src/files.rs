//! Caches the files with credentials and certificates, and reads them again when they change.

use http_config::Secret;
use model::lru::ByteLru;
use parking_lot::Mutex;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a file is assumed to be unchanged.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FILE_BYTES_MAX: u64 = 2 << 20;
const CACHE_BYTES_MAX: u64 = 32 << 20;
/// What an entry is assumed to cost in addition to its content.
const ENTRY_BYTES: u64 = 1 << 10;

/// Changes whenever a file is written or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    identity: (u64, u64),
    bytes: u64,
    changed: (i64, i64),
}

impl Stamp {
    /// Returns the stamp of a file.
    #[must_use]
    pub fn of(metadata: &Metadata) -> Self {
        Self { identity: (metadata.dev(), metadata.ino()), bytes: metadata.len(), changed: (metadata.ctime(), metadata.ctime_nsec()) }
    }
}

/// Reads a whole file.
///
/// # Errors
/// It cannot be read, or is [too large](ErrorKind::FileTooLarge).
pub fn read_bounded(file: File, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max { Err(ErrorKind::FileTooLarge.into()) } else { Ok(bytes) }
}

struct Content {
    text: Secret,
    stamp: Stamp,
    checked: Instant,
}

/// It stays locked while a thread reads the file, so a file system that hangs costs one thread.
type Entry = Arc<tokio::sync::Mutex<Option<Content>>>;

pub(super) struct Files(Mutex<ByteLru<PathBuf, Entry>>);

impl Default for Files {
    fn default() -> Self {
        Self(Mutex::new(ByteLru::new(CACHE_BYTES_MAX)))
    }
}

impl Files {
    /// Returns the text of a file without the white space around it.
    pub(super) async fn read(&self, path: &Path) -> Result<Secret, ErrorKind> {
        let key = path.to_owned();
        let entry = self.entry(&key);
        let mut content = Arc::clone(&entry).lock_owned().await;
        let now = Instant::now();
        if let Some(content) = content.as_ref().filter(|content| now < content.checked + CHECK_INTERVAL) {
            return Ok(content.text.clone());
        }
        let path = key.clone();
        let check = move || -> io::Result<Secret> {
            let stamp = Stamp::of(&fs::metadata(&path)?);
            let text = match content.take().filter(|old| old.stamp == stamp) {
                Some(old) => old.text,
                None => yaml::decode_lossy(&read_bounded(File::open(&path)?, FILE_BYTES_MAX)?).trim().into(),
            };
            *content = Some(Content { text: text.clone(), stamp, checked: now });
            Ok(text)
        };
        let text = base::task::blocking(check).await.map_err(|_| ErrorKind::Interrupted)?.map_err(|error| error.kind())?;
        self.0.lock().insert(key, entry, ENTRY_BYTES + text.expose().len() as u64);
        Ok(text)
    }

    fn entry(&self, path: &PathBuf) -> Entry {
        let mut entries = self.0.lock();
        entries.get(path).cloned().unwrap_or_else(|| {
            let entry = Entry::default();
            entries.insert(path.clone(), Arc::clone(&entry), ENTRY_BYTES);
            entry
        })
    }
}
