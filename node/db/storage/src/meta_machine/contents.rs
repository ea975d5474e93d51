//! The contents of definitions in a replica of the meta group. Only those that are newer than the checkpoint are in memory.
//!
//! | pages of a checkpoint | hold |
//! |---|---|
//! | 1 or more | the document with the state, which `envelope` may encrypt |
//! | 1 for each content | a zero byte, which JSON never has, and the content's ID in the encoding of commands |
//! | 0 or more after each of these | its text, in full pieces except for the last, each sealed with the cluster key |

use super::unknown;
use crate::keys::NO_WORKSPACE;
use crate::shard::machine::unreadable;
use cluster::contents::{ContentStore, Contents};
use meta::command::{decode, encode};
use meta::content::ContentId;
use model::seal::{SealClass, SealContext};
use model::{ShardId, WorkspaceId};
use parking_lot::{Mutex, MutexGuard};
use raft::StateMachineError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tsdb::error::StoreError;
use tsdb::store::{CheckpointWriter, ShardStore, StoreView};

/// The size of the pieces of a text, which leaves room in a page for the envelope of its encryption. It is part of the format.
const PAGE_BYTES: usize = 255 << 10;
const HEADER_MARK: u8 = 0;
/// The bytes of contents in memory at which a checkpoint is due.
const UNSAVED_BYTES_MAX: usize = 64 << 20;

/// The number of the first page of each text in a checkpoint.
pub(super) type Index = BTreeMap<ContentId, u32>;

/// The contents of one replica.
#[derive(Debug)]
pub(super) struct StoredContents {
    /// Held while the checkpoint is replaced: one at a time, in the order of what they hold.
    writing: Mutex<()>,
    state: Mutex<State>,
}

#[derive(Clone, Debug)]
struct State {
    store: ShardStore,
    index: Arc<Index>,
    /// Contents that were added since the checkpoint.
    unsaved: BTreeMap<ContentId, Arc<str>>,
    /// Contents that the applied state names.
    named: Arc<BTreeSet<ContentId>>,
    /// Whether a content was repaired since the checkpoint. The log does not have it.
    is_repaired: bool,
}

/// The contents at the log position of a checkpoint that is being written.
#[derive(Debug)]
pub(super) struct Capture(State);

impl StoredContents {
    pub(super) fn new(store: ShardStore) -> Self {
        Self { writing: Mutex::default(), state: Mutex::new(State::new(store, Index::new(), BTreeSet::new())) }
    }

    /// Excludes other changes of the checkpoint. [`Self::reset`] and [`Self::saved`] need it.
    pub(super) fn lock_checkpoint(&self) -> MutexGuard<'_, ()> {
        self.writing.lock()
    }

    /// Continues from the checkpoint in `store`, whose state names `named`.
    pub(super) fn reset(&self, store: ShardStore, index: Index, named: BTreeSet<&ContentId>) {
        *self.state.lock() = State::new(store, index, named.into_iter().cloned().collect());
    }

    /// Follows a new revision, which has `added` contents and names `named`.
    pub(super) fn update(&self, added: Vec<(ContentId, String)>, named: BTreeSet<&ContentId>) {
        let mut state = self.state.lock();
        state.unsaved.extend(added.into_iter().map(|(id, text)| (id, Arc::from(text))));
        if !state.named.iter().eq(named.iter().copied()) {
            state.named = Arc::new(named.into_iter().cloned().collect());
        }
    }

    /// Whether a checkpoint is due, however short the log is.
    pub(super) fn needs_checkpoint(&self) -> bool {
        let state = self.state.lock();
        state.is_repaired || state.unsaved.keys().map(|id| id.bytes).sum::<usize>() >= UNSAVED_BYTES_MAX
    }

    /// The bytes of contents in the checkpoint that the next one would copy.
    pub(super) fn copied_bytes(&self) -> usize {
        let state = self.state.lock();
        state.index.keys().filter(|id| state.named.contains(*id)).map(|id| id.bytes).sum()
    }

    pub(super) fn capture(&self) -> Capture {
        let mut state = self.state.lock();
        let capture = Capture(state.clone());
        state.is_repaired = false;
        capture
    }

    /// Continues from the checkpoint that `capture` has written.
    pub(super) fn saved(&self, Capture(captured): Capture, index: Index) {
        let mut state = self.state.lock();
        // A content that was dropped from this checkpoint may have been added again meanwhile.
        state.unsaved.retain(|id, text| !captured.unsaved.get(id).is_some_and(|written| Arc::ptr_eq(written, text)));
        state.index = Arc::new(index);
    }

    fn try_read(&self, id: &ContentId) -> Option<Arc<str>> {
        let state = self.state.lock();
        if let Some(text) = state.unsaved.get(id) {
            return Some(Arc::clone(text));
        }
        let (first_page, view, store) = (*state.index.get(id)?, state.store.view(), state.store.clone());
        drop(state);
        read_text(&store, &view, id, first_page)
    }
}

impl ContentStore for StoredContents {
    fn contains(&self, id: &ContentId) -> bool {
        self.state.lock().contains(id)
    }

    fn read(&self, id: &ContentId) -> Option<Arc<str>> {
        let text = self.try_read(id);
        if text.is_some() || !self.contains(id) {
            return text;
        }
        // The index is outdated between the commit of a checkpoint and `saved`.
        let _writing = self.writing.lock();
        let text = self.try_read(id);
        if text.is_none() && Arc::make_mut(&mut self.state.lock().index).remove(id).is_some() {
            log_damage(id);
        }
        text
    }

    fn missing(&self) -> Vec<ContentId> {
        let state = self.state.lock();
        state.named.iter().filter(|id| !state.contains(id)).cloned().collect()
    }

    fn repair(&self, id: ContentId, text: Arc<str>) {
        let mut state = self.state.lock();
        state.unsaved.insert(id, text);
        state.is_repaired = true;
    }
}

impl State {
    fn new(store: ShardStore, index: Index, named: BTreeSet<ContentId>) -> Self {
        Self { store, index: Arc::new(index), unsaved: BTreeMap::new(), named: Arc::new(named), is_repaired: false }
    }

    fn contains(&self, id: &ContentId) -> bool {
        self.unsaved.contains_key(id) || self.index.contains_key(id)
    }
}

impl Capture {
    /// Writes `document` and the contents that it names, one at a time. The others move to `cache`, for requests that began with an older
    /// state. A damaged content is left out, and is then [missing](ContentStore::missing).
    pub(super) fn write(&self, writer: &mut CheckpointWriter<'_>, document: &[u8], cache: &Contents) -> Result<Index, StoreError> {
        let Self(State { store, index: old_index, unsaved, named, is_repaired: _ }) = self;
        let (mut pages, mut index, view, owner) = (0u32, Index::new(), store.view(), WorkspaceId::new(NO_WORKSPACE));
        let mut append = |page: &[u8]| writer.page(page).map(|()| 1);
        for page in document.chunks(PAGE_BYTES) {
            pages += append(page)?;
        }
        for id in unsaved.keys().chain(old_index.keys()).collect::<BTreeSet<_>>() {
            match unsaved.get(id).cloned().or_else(|| read_text(store, &view, id, *old_index.get(id)?)) {
                None => log_damage(id),
                Some(text) if named.contains(id) => {
                    pages += append(&[&[HEADER_MARK][..], &encode(id)[..]].concat())?;
                    index.insert(id.clone(), pages);
                    for piece in text.as_bytes().chunks(PAGE_BYTES) {
                        let mut page = Vec::new();
                        store.seal().seal(context(id, &owner), piece, &mut page)?;
                        pages += append(&page)?;
                    }
                }
                Some(text) => cache.cache(id.clone(), text),
            }
        }
        Ok(index)
    }
}

/// Returns the document of a checkpoint and the index of its contents. Reads every page, so that damage shows when a replica opens.
pub(super) fn read_checkpoint(view: &StoreView) -> Result<(Vec<u8>, Index), StateMachineError> {
    let (mut document, mut headers, mut number, mut text_pages) = (Vec::new(), Vec::new(), 0u32, 0);
    let visit = |page: &[u8]| {
        number += 1;
        match page.split_first() {
            _ if text_pages > 0 => text_pages -= 1,
            Some((&HEADER_MARK, header)) if number > 1 => {
                let id = decode::<ContentId>(header);
                text_pages = id.as_ref().map_or(0, |id| id.bytes.div_ceil(PAGE_BYTES));
                headers.push(id.map(|id| (id, number)));
            }
            _ => document.extend_from_slice(page),
        }
        Ok::<(), StoreError>(())
    };
    view.pages(visit).map_err(unreadable)?;
    Ok((document, headers.into_iter().collect::<Result<_, _>>().map_err(unknown)?))
}

fn context<'a>(id: &'a ContentId, owner: &'a WorkspaceId) -> SealContext<'a> {
    SealContext { column_family: "content", shard: ShardId::META, key: id.sha256.as_bytes(), class: SealClass::Workspace(owner) }
}

/// Returns `None` unless the pages can be read and hold this content.
fn read_text(store: &ShardStore, view: &StoreView, id: &ContentId, first_page: u32) -> Option<Arc<str>> {
    let (mut bytes, owner) = (Vec::new(), WorkspaceId::new(NO_WORKSPACE));
    for page in (first_page..).take(id.bytes.div_ceil(PAGE_BYTES)) {
        bytes.extend_from_slice(&store.seal().open(context(id, &owner), &view.checkpoint_page(page).ok()?).ok()?);
    }
    let text = String::from_utf8(bytes).ok()?;
    (ContentId::of(&text) == *id).then(|| Arc::from(text))
}

fn log_damage(id: &ContentId) {
    tracing::error!(sha256 = id.sha256, "cannot read the content of a definition from the checkpoint; another node will provide it");
}
