//! An object store: a folder or a bucket, with a time limit on every operation.

mod azure;
mod crypto;
mod gcs;
mod listing;
mod s3;
mod temporary;
#[cfg(test)]
mod tests;
mod transport;
mod walk;

use crate::error::{Fault, ObjectError, Result};
use crate::format::document;
use crate::format::envelope::Keys;
use base::config::{BackupLocation, BucketService, StoreConfig};
use base::task;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::{self, Display};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use transport::Retries;
use walk::Root;

/// Bytes of an object that are read. Segments and documents are far smaller.
const OBJECT_BYTES_MAX: usize = 128 << 20;
/// Characters of a store's error that are kept.
const CAUSE_CHARS_MAX: usize = 1000;
/// The errors of S3 and Azure for an object that must be restored before it can be read.
const ARCHIVED_CODES: [&str; 3] = ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"];
/// Their errors for an object that an existing bucket lacks. Any other 404 can be that of a gateway, or of the bucket.
const MISSING_CODES: [&str; 2] = ["NoSuchKey", "BlobNotFound"];

/// A folder of the store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store {
    name: &'static str,
    objects: Arc<dyn ObjectStore>,
    /// Empty, or ends with a slash.
    folder: String,
    timeout: Duration,
    retries: Retries,
    count_written: fn(u64),
    /// The root of a folder store.
    directory: Option<Arc<Root>>,
}

impl Store {
    /// Opens the root of a store, or returns `None` if `config` has no location. It sends nothing.
    ///
    /// Each later operation is retried for `retry_period`. `count_written` receives the size of each object that has been written.
    ///
    /// # Errors
    /// The folder does not exist, or a CA or key file cannot be used.
    pub async fn open(config: StoreConfig, retry_period: Duration, count_written: fn(u64)) -> Result<Option<Self>> {
        let Some(location) = config.location.clone() else { return Ok(None) };
        let (name, timeout, retries) = (config.name, config.timeout, Retries::new(retry_period));
        let opened = tokio::time::timeout(timeout, task::blocking(move || Self::open_at(&location, &config, &retries))).await;
        let store = opened.map_err(|_| failed(name, "open", "the store", no_answer(name, timeout)))?.map_err(ObjectError::aborted)??;
        Ok(Some(Self { count_written, ..store }))
    }

    /// Wraps a store that a simulation provides. Its operations are not retried.
    #[must_use]
    pub fn simulated(name: &'static str, objects: Arc<dyn ObjectStore>, timeout: Duration) -> Self {
        Self { name, objects, folder: String::new(), timeout, retries: Retries::new(Duration::ZERO), count_written: drop, directory: None }
    }

    fn open_at(location: &BackupLocation, config: &StoreConfig, retries: &Retries) -> Result<Self> {
        let root = |objects: Arc<dyn ObjectStore>| Self {
            name: config.name,
            objects,
            folder: String::new(),
            timeout: config.timeout,
            retries: retries.clone(),
            count_written: drop,
            directory: None,
        };
        match location {
            // The folder is not created: one that is absent is most likely a volume that is not mounted.
            BackupLocation::Folder(path) => match LocalFileSystem::new_with_prefix(path) {
                Ok(folder) => {
                    let store = root(Arc::new(folder.with_fsync(true).with_automatic_cleanup(true)));
                    Ok(Self { directory: Some(Arc::new(Root { path: path.clone(), is_in_use: false })), ..store })
                }
                Err(error) => Err(failed(config.name, "open", &path.display().to_string(), error)),
            },
            BackupLocation::Bucket { service, name, prefix } => {
                let store = match service {
                    BucketService::S3 => s3::open(name, config, retries).map(|bucket| root(Arc::new(bucket))),
                    BucketService::Gcs => gcs::open(name, config, retries).map(|bucket| root(Arc::new(bucket))),
                    BucketService::Azure => azure::open(name, config, retries).map(|container| root(Arc::new(container))),
                };
                let store = store.map_err(|error| failed(config.name, "open", name, error))?;
                Ok(if prefix.is_empty() { store } else { store.within(prefix) })
            }
        }
    }

    /// The folder of this name in this one.
    #[must_use]
    pub fn within(&self, folder: &str) -> Self {
        Self { folder: format!("{}{folder}/", self.folder), ..self.clone() }
    }

    /// Says whether the store is known to have objects. A directory without folders is then unreachable, like an empty mount point.
    #[must_use]
    pub fn in_use(&self, is_in_use: bool) -> Self {
        let directory = self.directory.as_ref().map(|root| Arc::new(Root { path: root.path.clone(), is_in_use }));
        Self { directory, ..self.clone() }
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}{name}", self.folder))
    }

    async fn limited<T>(&self, operation: &'static str, name: &str, work: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        match tokio::time::timeout(self.timeout, work).await {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(error @ object_store::Error::NotFound { .. })) if matches!(operation, "read" | "delete") => {
                let is_clear = self.directory.is_none() && MISSING_CODES.iter().any(|code| error.to_string().contains(code));
                let is_listed = async { if is_clear { Ok(false) } else { Box::pin(self.is_listed(name)).await } };
                Err(match tokio::time::timeout(self.timeout, is_listed).await {
                    Ok(Ok(false)) => ObjectError::damaged(name, Fault::Missing),
                    // A failed read would cast suspicion on the object.
                    Ok(Err(unlisted)) => failed(self.name, "reach", name, unlisted),
                    Ok(Ok(true)) | Err(_) => failed(self.name, "reach", name, error),
                })
            }
            Ok(Err(error)) if operation == "read" && ARCHIVED_CODES.iter().any(|code| error.to_string().contains(code)) => {
                Err(ObjectError::damaged(name, Fault::Archived))
            }
            Ok(Err(error)) => Err(failed(self.name, operation, name, error)),
            Err(_) => {
                let last = self.retries.last_failure().map(|failure| format!("; last failure: {failure}")).unwrap_or_default();
                Err(failed(self.name, operation, name, no_answer(self.name, self.timeout) + &last))
            }
        }
    }

    /// Whether the listing of its folder has an object. Fails if the store is away.
    async fn is_listed(&self, name: &str) -> object_store::Result<bool> {
        let path = self.path(name);
        if let Some(root) = &self.directory {
            return walk::exists(Arc::clone(root), path).await;
        }
        let folder = Path::from(path.as_ref().rsplit_once('/').map_or("", |(folder, _)| folder));
        Ok(self.objects.list_with_delimiter(Some(&folder)).await?.objects.iter().any(|object| object.location == path))
    }

    /// Writes an object, which is durable and complete or absent. Returns its size.
    ///
    /// # Errors
    /// The store refused, or did not answer in time.
    pub async fn put(&self, name: &str, bytes: Vec<u8>) -> Result<u64> {
        let size = bytes.len() as u64;
        let write = Box::pin(async {
            // A write would create a directory that is away, and all earlier objects would then count as missing.
            if self.directory.is_some() {
                self.is_listed(name).await?;
            }
            self.objects.put(&self.path(name), bytes.into()).await
        });
        self.limited("write", name, write).await?;
        (self.count_written)(size);
        Ok(size)
    }

    /// Reads a whole object.
    ///
    /// # Errors
    /// The store failed, or the object is missing or too large.
    pub async fn get(&self, name: &str) -> Result<Bytes> {
        let read = Box::pin(async {
            let object = self.objects.get(&self.path(name)).await?;
            if object.meta.size > OBJECT_BYTES_MAX as u64 { Ok(None) } else { object.bytes().await.map(Some) }
        });
        self.limited("read", name, read).await?.ok_or_else(|| ObjectError::malformed(name, "too large"))
    }

    /// Reads a part of an object, which must not be empty.
    ///
    /// # Errors
    /// The store failed, or the object is missing or ends before the range does.
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        let length = range.end.saturating_sub(range.start);
        if length > OBJECT_BYTES_MAX as u64 {
            return Err(ObjectError::malformed(name, "too large"));
        }
        let bytes = self.limited("read", name, Box::pin(self.objects.get_range(&self.path(name), range))).await?;
        if bytes.len() as u64 == length { Ok(bytes) } else { Err(ObjectError::malformed(name, "truncated")) }
    }

    /// Deletes an object if it exists.
    ///
    /// # Errors
    /// The store refused, or did not answer in time.
    pub async fn delete(&self, name: &str) -> Result<()> {
        match self.limited("delete", name, Box::pin(self.objects.delete(&self.path(name)))).await {
            Err(ObjectError::Damaged { .. }) => Ok(()),
            deleted => deleted,
        }
    }

    /// Starts to list all objects below `folder`, in any order.
    pub fn list<'a>(&'a self, folder: &'a str) -> Objects<'a> {
        let stream = match &self.directory {
            Some(root) => walk::files(Arc::clone(root), self.path(folder)),
            None => self.objects.list(Some(&self.path(folder))),
        };
        Objects { store: self, folder, stream }
    }

    /// The names of the folders directly in this one.
    ///
    /// # Errors
    /// The store refused, or did not answer in time.
    pub async fn folders(&self) -> Result<Vec<String>> {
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
    ///
    /// # Errors
    /// The store refused, or did not answer in time.
    pub async fn put_document<T: Serialize + Send + 'static>(&self, keys: &Keys, name: &str, document: T) -> Result<u64> {
        let (keys, bound) = (keys.clone(), name.to_owned());
        self.put(name, compute(move || Ok(document::encode(&keys, &bound, &document))).await?).await
    }

    /// Reads a document.
    ///
    /// # Errors
    /// The store failed, or the object is missing, damaged or of a newer format.
    pub async fn document<T: DeserializeOwned + Send + 'static>(&self, keys: &Keys, name: &str) -> Result<T> {
        let (sealed, keys, name) = (self.get(name).await?, keys.clone(), name.to_owned());
        compute(move || document::decode(&keys, &name, &sealed)).await
    }
}

/// A listing in progress.
pub struct Objects<'a> {
    store: &'a Store,
    folder: &'a str,
    stream: BoxStream<'static, object_store::Result<ObjectMeta>>,
}

impl fmt::Debug for Objects<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Objects").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl Objects<'_> {
    /// The name and the size of the next object.
    ///
    /// # Errors
    /// The store refused, or did not answer in time.
    pub async fn next(&mut self) -> Result<Option<(String, u64)>> {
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
    task::evaluating(work).await.map_err(ObjectError::aborted)?
}

fn failed(store: &'static str, operation: &'static str, object: &str, cause: impl Display) -> ObjectError {
    ObjectError::Store { store, operation, object: object.to_owned(), cause: cause.to_string().chars().take(CAUSE_CHARS_MAX).collect() }
}

fn no_answer(store: &str, timeout: Duration) -> String {
    format!("no answer within {timeout:?} (--{store}.timeout)")
}
