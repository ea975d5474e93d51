//! The backup store: a folder or a bucket, with a time limit on every operation.

mod azure;
mod crypto;
mod gcs;
mod s3;
mod temporary;
#[cfg(test)]
mod tests;
mod transport;
mod walk;

use crate::error::{BackupError, Fault, Result};
use crate::format::documents;
use crate::format::envelope::Keys;
use crate::metrics;
use base::config::{BackupConfig, BackupLocation, BucketService, Config};
use base::task;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use transport::Retries;

/// Bytes of an object that are read. Segments and documents are far smaller.
const OBJECT_BYTES_MAX: usize = 128 << 20;
/// Characters of a store's error that are kept.
const CAUSE_CHARS_MAX: usize = 1000;
/// How long an operation is retried while a client waits for it. `flotilla ctl` waits 30 seconds, and should see the store's error.
const REQUEST_RETRY_PERIOD: Duration = Duration::from_secs(20);

/// A folder of the store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
    /// Empty, or ends with a slash.
    folder: String,
    timeout: Duration,
    retries: Retries,
    /// The root of a folder store.
    directory: Option<Arc<PathBuf>>,
}

impl Store {
    /// Opens the configured store for an API request. It sends nothing.
    ///
    /// # Errors
    /// No store is configured, the folder does not exist, or a CA or key file cannot be used.
    pub async fn open(config: &Config) -> Result<Self> {
        Self::open_with(config, Retries::new(config.backup.timeout.min(REQUEST_RETRY_PERIOD))).await
    }

    /// As [`Self::open`], but each operation is retried for the whole timeout.
    pub(crate) async fn open_for_job(config: &Config) -> Result<Self> {
        Self::open_with(config, Retries::new(config.backup.timeout)).await
    }

    async fn open_with(config: &Config, retries: Retries) -> Result<Self> {
        let location = config.backup.location.clone().ok_or_else(|| BackupError::NotConfigured { node: config.node.name.clone() })?;
        let (config, timeout) = (config.backup.clone(), config.backup.timeout);
        let opened = tokio::time::timeout(timeout, task::blocking(move || Self::open_at(&location, &config, &retries))).await;
        opened.map_err(|_| failed("open", "the store", no_answer(timeout)))?.map_err(BackupError::unavailable)?
    }

    fn open_at(location: &BackupLocation, config: &BackupConfig, retries: &Retries) -> Result<Self> {
        let root = |objects: Arc<dyn ObjectStore>| Self {
            objects,
            folder: String::new(),
            timeout: config.timeout,
            retries: retries.clone(),
            directory: None,
        };
        match location {
            // The folder is not created: one that is absent is most likely a volume that is not mounted.
            BackupLocation::Folder(path) => match LocalFileSystem::new_with_prefix(path) {
                Ok(folder) => {
                    let store = root(Arc::new(folder.with_fsync(true).with_automatic_cleanup(true)));
                    Ok(Self { directory: Some(Arc::new(path.clone())), ..store })
                }
                Err(error) => Err(failed("open", &path.display().to_string(), error)),
            },
            BackupLocation::Bucket { service, name, prefix } => {
                let store = match service {
                    BucketService::S3 => s3::open(name, config, retries).map(|bucket| root(Arc::new(bucket))),
                    BucketService::Gcs => gcs::open(name, config, retries).map(|bucket| root(Arc::new(bucket))),
                    BucketService::Azure => azure::open(name, config, retries).map(|container| root(Arc::new(container))),
                };
                let store = store.map_err(|error| failed("open", name, error))?;
                Ok(if prefix.is_empty() { store } else { store.within(prefix) })
            }
        }
    }

    pub(crate) fn within(&self, folder: &str) -> Self {
        Self { folder: format!("{}{folder}/", self.folder), ..self.clone() }
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}{name}", self.folder))
    }

    async fn limited<T>(&self, operation: &'static str, name: &str, work: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        match tokio::time::timeout(self.timeout, work).await {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(object_store::Error::NotFound { .. })) if matches!(operation, "read" | "delete") => {
                Err(BackupError::damaged(name, Fault::Missing))
            }
            Ok(Err(error)) => Err(failed(operation, name, error)),
            Err(_) => {
                let last = self.retries.last_failure().map(|failure| format!("; last failure: {failure}")).unwrap_or_default();
                Err(failed(operation, name, no_answer(self.timeout) + &last))
            }
        }
    }

    /// Writes an object, which is durable and complete or absent. Returns its size.
    pub(crate) async fn put(&self, name: &str, bytes: Vec<u8>) -> Result<u64> {
        let size = bytes.len() as u64;
        self.limited("write", name, Box::pin(self.objects.put(&self.path(name), bytes.into()))).await?;
        metrics::count_uploaded(size);
        Ok(size)
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Bytes> {
        let read = Box::pin(async {
            let object = self.objects.get(&self.path(name)).await?;
            if object.meta.size > OBJECT_BYTES_MAX as u64 { Ok(None) } else { object.bytes().await.map(Some) }
        });
        self.limited("read", name, read).await?.ok_or_else(|| BackupError::malformed(name, "too large"))
    }

    /// Deletes an object if it exists.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        match self.limited("delete", name, Box::pin(self.objects.delete(&self.path(name)))).await {
            Err(BackupError::Damaged { .. }) => Ok(()),
            deleted => deleted,
        }
    }

    /// Starts to list all objects below `folder`, in any order.
    pub(crate) fn list<'a>(&'a self, folder: &'a str) -> Objects<'a> {
        let stream = match &self.directory {
            Some(root) => walk::files(Arc::clone(root), self.path(folder)),
            None => self.objects.list(Some(&self.path(folder))),
        };
        Objects { store: self, folder, stream }
    }

    /// The names of the folders directly in this one.
    pub(crate) async fn folders(&self) -> Result<Vec<String>> {
        let listing = Box::pin(async {
            match &self.directory {
                Some(root) => Ok(walk::entries(Arc::clone(root), self.path("")).await?.folders),
                None => Ok(self.objects.list_with_delimiter(Some(&self.path(""))).await?.common_prefixes),
            }
        });
        let folders = self.limited("list", "the folders", listing).await?;
        Ok(folders.iter().filter_map(Path::filename).map(str::to_owned).collect())
    }

    /// Writes a document and returns its size.
    pub(crate) async fn put_document<T: Serialize + Send + 'static>(&self, keys: &Keys, name: &str, document: T) -> Result<u64> {
        let (keys, bound) = (keys.clone(), name.to_owned());
        self.put(name, compute(move || Ok(documents::encode(&keys, &bound, &document))).await?).await
    }

    pub(crate) async fn document<T: DeserializeOwned + Send + 'static>(&self, keys: &Keys, name: &str) -> Result<T> {
        let (sealed, keys, name) = (self.get(name).await?, keys.clone(), name.to_owned());
        compute(move || documents::decode(&keys, &name, &sealed)).await
    }
}

/// A listing in progress.
pub(crate) struct Objects<'a> {
    store: &'a Store,
    folder: &'a str,
    stream: BoxStream<'static, object_store::Result<ObjectMeta>>,
}

impl Objects<'_> {
    /// The name and the size of the next object.
    pub(crate) async fn next(&mut self) -> Result<Option<(String, u64)>> {
        let stream = &mut self.stream;
        let object = self.store.limited("list", self.folder, async { stream.next().await.transpose() }).await?;
        Ok(object.map(|object| {
            let name: &str = object.location.as_ref();
            (name.strip_prefix(&self.store.folder).unwrap_or(name).to_owned(), object.size)
        }))
    }
}

/// Runs `work` on a thread that gives way to writes.
pub(crate) async fn compute<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    task::evaluating(work).await.map_err(BackupError::unavailable)?
}

/// Waits for as long as `bytes` take at the configured rate.
pub(crate) async fn pace(config: &Config, bytes: u64) {
    if config.backup.rate > 0 {
        tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / config.backup.rate as f64)).await;
    }
}

fn failed(operation: &'static str, object: &str, cause: impl Display) -> BackupError {
    BackupError::Store { operation, object: object.to_owned(), cause: cause.to_string().chars().take(CAUSE_CHARS_MAX).collect() }
}

fn no_answer(timeout: Duration) -> String {
    format!("no answer within {timeout:?} (--backup.timeout)")
}
