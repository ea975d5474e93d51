//! Reads the contents of definitions, which the meta state only names.
//!
//! A replica of the meta group has all of them on disk. A node with a replica of a control group pins those of the group's workspaces in
//! memory, so that it can take over their rules while no replica of the meta group is reachable. Everything else is fetched from other
//! nodes when it is needed, and cached.

use crate::ClusterHandle;
use crate::peers::{header, request};
use base::task;
use futures::future::BoxFuture;
use meta::MetaState;
use meta::content::{Content, ContentId};
use meta::service::Definition;
use meta::state::WorkspaceRecord;
use model::lru::ByteLru;
use model::{ShardId, StoreId};
use parking_lot::Mutex;
use proto::node::{FetchContentReply, FetchContentRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// The cache takes entries of up to an eighth of this, which fits the largest definition.
const CACHE_BYTES: u64 = 16 << 20;
/// The memory of a cache entry besides its text.
const ENTRY_BYTES: usize = 256;
/// A replaced content stays cached for one to two of these intervals, for requests that began with an older state.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);

/// No reachable node has the content of a definition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no reachable node has the content of the definition (SHA-256 {sha256})")]
pub struct ContentUnavailable {
    /// The hash in its ID.
    pub sha256: String,
}

/// The contents that a local replica of the meta group stores.
pub trait ContentStore: Debug + Send + Sync {
    /// Returns whether it has the content.
    fn contains(&self, id: &ContentId) -> bool;
    /// Returns the content if it has an intact copy. Blocks.
    fn read(&self, id: &ContentId) -> Option<Arc<str>>;
    /// Returns the contents that the replica's state names and that it lacks, as after damage or a recovery.
    fn missing(&self) -> Vec<ContentId>;
    /// Adds a missing content. It is durable with the next checkpoint.
    fn repair(&self, id: ContentId, text: Arc<str>);
}

/// The contents that this node has.
#[derive(Debug)]
pub struct Contents {
    store: Mutex<Option<Weak<dyn ContentStore>>>,
    pinned: Mutex<BTreeMap<ContentId, Arc<str>>>,
    cached: Mutex<ByteLru<ContentId, Arc<str>>>,
}

impl Default for Contents {
    fn default() -> Self {
        Self { store: Mutex::default(), pinned: Mutex::default(), cached: Mutex::new(ByteLru::new(CACHE_BYTES)) }
    }
}

impl Contents {
    /// Reads from `store` for as long as it exists.
    pub fn attach(&self, store: &Arc<dyn ContentStore>) {
        *self.store.lock() = Some(Arc::downgrade(store));
    }

    /// Adds a content to the cache.
    pub fn cache(&self, id: ContentId, text: Arc<str>) {
        let bytes = (text.len() + ENTRY_BYTES) as u64;
        self.cached.lock().insert(id, text, bytes);
    }

    /// Returns a content if this node has it.
    pub async fn local(&self, id: &ContentId) -> Option<Arc<str>> {
        if let Some(text) = self.in_memory(id) {
            return Some(text);
        }
        let (store, wanted) = (self.store()?, id.clone());
        // A checkpoint may have moved it from the store to the cache meanwhile.
        task::blocking(move || store.read(&wanted)).await.ok().flatten().or_else(|| self.in_memory(id))
    }

    fn in_memory(&self, id: &ContentId) -> Option<Arc<str>> {
        let pinned = self.pinned.lock().get(id).cloned();
        pinned.or_else(|| self.cached.lock().get(id).cloned())
    }

    fn store(&self) -> Option<Arc<dyn ContentStore>> {
        self.store.lock().as_ref()?.upgrade()
    }
}

/// A definition with its content.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// Its bytes in base64.
    pub data: String,
    /// Counts its changes, from 1.
    pub version: u64,
    /// Cluster time of its creation.
    pub created_ms: i64,
    /// Cluster time of its last change.
    pub modified_ms: i64,
}

/// Returns a definition with its content, which is fetched from another node if necessary.
///
/// # Errors
/// No reachable node has the content.
pub fn fetch<'a>(node: &'a ClusterHandle, definition: &'a Definition) -> BoxFuture<'a, Result<Fetched, ContentUnavailable>> {
    Box::pin(async move {
        let data = text_of(node, &definition.data).await?;
        Ok(Fetched { data, version: definition.version, created_ms: definition.created_ms, modified_ms: definition.modified_ms })
    })
}

/// Returns the text of a content, which is fetched from another node if necessary.
///
/// # Errors
/// No reachable node has it.
pub fn text_of<'a>(node: &'a ClusterHandle, content: &'a Content) -> BoxFuture<'a, Result<String, ContentUnavailable>> {
    Box::pin(async move {
        Ok(match content {
            Content::Inline(text) => text.clone(),
            Content::Detached(id) => String::from(&*find(node, id).await.ok_or_else(|| ContentUnavailable { sha256: id.sha256.clone() })?),
        })
    })
}

/// As [`fetch`], for a definition that may not exist.
///
/// # Errors
/// No reachable node has the content.
pub fn fetch_optional<'a>(
    node: &'a ClusterHandle,
    definition: Option<&'a Definition>,
) -> BoxFuture<'a, Result<Option<Fetched>, ContentUnavailable>> {
    Box::pin(async move {
        let Some(definition) = definition else { return Ok(None) };
        fetch(node, definition).await.map(Some)
    })
}

/// Returns a copy of `record` in which all contents are inline, as backups store it.
///
/// # Errors
/// No reachable node has one of the contents.
pub fn inline<'a>(node: &'a ClusterHandle, record: &'a WorkspaceRecord) -> BoxFuture<'a, Result<WorkspaceRecord, ContentUnavailable>> {
    Box::pin(async move {
        let mut record = record.clone();
        record.service.take_history();
        let definitions: Vec<&mut Definition> = record.service.definitions_mut().map(|(_, definition)| definition).collect();
        for definition in definitions {
            definition.data = Content::Inline(fetch(node, definition).await?.data);
        }
        Ok(record)
    })
}

/// Returns the contents that `state` names and that no reachable node has. Reads all others.
pub async fn unavailable(node: &ClusterHandle, state: &MetaState) -> BTreeSet<ContentId> {
    let mut unavailable = BTreeSet::new();
    for id in state.content_ids() {
        if find(node, id).await.is_none() {
            unavailable.insert(id.clone());
        }
    }
    unavailable
}

/// Answers `FetchContent`.
///
/// # Errors
/// This node has no copy.
pub async fn answer(node: &ClusterHandle, request: FetchContentRequest) -> Result<FetchContentReply, Status> {
    let id = ContentId { sha256: request.sha256, bytes: usize::try_from(request.bytes).unwrap_or(usize::MAX) };
    let text = node.meta().contents().local(&id).await.ok_or_else(|| Status::not_found("this node does not have the content"))?;
    Ok(FetchContentReply { text: String::from(&*text) })
}

async fn find(node: &ClusterHandle, id: &ContentId) -> Option<Arc<str>> {
    if let Some(text) = node.meta().contents().local(id).await {
        return Some(text);
    }
    let (meta, mut peers) = (node.meta().get(), Vec::from_iter(node.others()));
    peers.sort_by_cached_key(|(store, _)| (!node.health().is_reachable(*store), meta.replica_on(ShardId::META, *store).is_none()));
    for (store, address) in peers {
        if let Some(text) = Box::pin(ask(node, store, &address, id)).await {
            node.meta().contents().cache(id.clone(), Arc::clone(&text));
            return Some(text);
        }
    }
    None
}

async fn ask(node: &ClusterHandle, store: StoreId, address: &str, id: &ContentId) -> Option<Arc<str>> {
    let mut client = node.peers().client(address).ok()?;
    let header = Some(header(&node.cluster_id(), node.store_id().0, FETCH_TIMEOUT));
    let message = FetchContentRequest { header, sha256: id.sha256.clone(), bytes: id.bytes as u64 };
    let text = node.while_heard(store, client.fetch_content(request(message, FETCH_TIMEOUT))).await?.ok()?.into_inner().text;
    let expected = id.clone();
    task::blocking(move || (ContentId::of(&text) == expected).then(|| Arc::from(text))).await.ok()?
}

/// Keeps the pinned contents current, repairs the local store, and removes replaced contents from the cache. Runs until dropped.
pub fn run(node: Arc<ClusterHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = node.meta().watch();
        let (mut swept, mut named_since_sweep) = (Instant::now(), BTreeSet::new());
        loop {
            let meta = changes.newest();
            let is_complete = pin(&node, &meta).await & repair(&node).await;
            if swept.elapsed() >= SWEEP_INTERVAL {
                let named = meta.content_ids();
                node.meta().contents().cached.lock().retain(|id| named.contains(id) || named_since_sweep.contains(id));
                (swept, named_since_sweep) = (Instant::now(), BTreeSet::new());
            }
            let new: Vec<ContentId> = meta.content_ids().into_iter().filter(|id| !named_since_sweep.contains(*id)).cloned().collect();
            named_since_sweep.extend(new);
            if tokio::time::timeout(if is_complete { CHECK_INTERVAL } else { RETRY }, changes.changed()).await == Ok(false) {
                return;
            }
        }
    })
}

/// Returns the contents of the workspaces whose control group has a replica on `store`.
fn needed(meta: &MetaState, store: StoreId) -> BTreeSet<&ContentId> {
    let is_local = |group: u64| meta.replica_on(ShardId(group), store).is_some();
    meta.workspaces.values().filter(|one| one.control_group.is_some_and(is_local)).flat_map(WorkspaceRecord::content_ids).collect()
}

/// Returns whether every needed content is pinned or stored.
async fn pin(node: &ClusterHandle, meta: &MetaState) -> bool {
    let (contents, mut needed) = (node.meta().contents(), needed(meta, node.store_id()));
    if let Some(store) = contents.store() {
        needed.retain(|id| !store.contains(id));
    }
    let released: Vec<_> = contents.pinned.lock().extract_if(.., |id, _| !needed.contains(id)).collect();
    released.into_iter().for_each(|(id, text)| contents.cache(id, text));
    needed.retain(|id| !contents.pinned.lock().contains_key(*id));
    let mut is_complete = true;
    for id in needed {
        let Some(text) = find(node, id).await else {
            is_complete = false;
            continue;
        };
        contents.pinned.lock().insert(id.clone(), text);
        contents.cached.lock().remove(id);
    }
    is_complete
}

/// Returns whether the local store, if there is one, lacks nothing.
async fn repair(node: &ClusterHandle) -> bool {
    let contents = node.meta().contents();
    let missing = contents.store().map(|store| store.missing()).unwrap_or_default();
    let mut is_complete = true;
    for id in missing {
        let text = find(node, &id).await;
        match text.zip(contents.store()) {
            Some((text, store)) => store.repair(id, text),
            None => is_complete = false,
        }
    }
    is_complete
}
