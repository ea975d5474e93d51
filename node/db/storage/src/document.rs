//! Checkpoints that consist of one document, as those of control groups do. Only one page of it is in memory at a time.

use crate::shard::machine::unreadable;
use bytes::Bytes;
use model::LogPoint;
use raft::{Durable, StateMachineError};
use std::io;
use tsdb::error::StoreError;
use tsdb::store::{ShardStore, StoreView};

const PAGE_BYTES: usize = 256 << 10;

/// The position of the newest checkpoint in `store`.
#[must_use]
pub fn durable(store: &ShardStore) -> Option<Durable> {
    let stored = store.view();
    stored.point().map(|point| Durable { point, membership: Bytes::copy_from_slice(stored.extra()) })
}

/// The newest checkpoint, as its reader has decoded it.
#[derive(Debug)]
pub struct Document<T> {
    /// Its position.
    pub durable: Durable,
    /// Its content.
    pub content: T,
    /// Its encoded size.
    pub bytes: usize,
}

/// Reads the newest checkpoint with `decode`, if there is one.
///
/// # Errors
/// The checkpoint cannot be read, or else `decode` has failed.
pub fn read<T>(
    store: &ShardStore,
    decode: impl FnOnce(&mut dyn io::Read) -> Result<T, StateMachineError>,
) -> Result<Option<Document<T>>, StateMachineError> {
    let stored = store.view();
    let Some(point) = stored.point() else { return Ok(None) };
    let durable = Durable { point, membership: Bytes::copy_from_slice(stored.extra()) };
    let mut reader = PageReader { stored, next_page: 0, page: io::Cursor::default(), bytes: 0, error: None };
    let decoded = decode(&mut reader);
    match reader.error {
        Some(error) => Err(unreadable(error)),
        None => Ok(Some(Document { durable, content: decoded?, bytes: reader.bytes })),
    }
}

struct PageReader {
    stored: StoreView,
    next_page: u32,
    page: io::Cursor<Vec<u8>>,
    bytes: usize,
    error: Option<StoreError>,
}

impl io::Read for PageReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.page.position() == self.page.get_ref().len() as u64 && self.next_page < self.stored.page_count() {
            let page = self.stored.checkpoint_page(self.next_page).map_err(|error| keep(&mut self.error, error))?;
            self.next_page += 1;
            self.bytes += page.len();
            self.page = io::Cursor::new(page);
        }
        self.page.read(buffer)
    }
}

/// Writes the next checkpoint, and returns its position and its size. Blocks, and the checkpoint is durable on return.
///
/// `capture` returns a state and its position, and `encode` writes that state. `capture` runs only after the store has admitted the
/// checkpoint. A state that was captured earlier could be older than a checkpoint or a snapshot that was stored in between, and the log
/// behind that one may be purged.
///
/// # Errors
/// The store refused the checkpoint, or else `encode` has failed.
pub fn write<T>(
    store: &ShardStore,
    capture: impl FnOnce() -> Option<(Durable, T)>,
    encode: impl FnOnce(T, &mut dyn io::Write) -> io::Result<()>,
) -> Result<Option<(LogPoint, usize)>, StateMachineError> {
    let mut checkpoint = store.begin_checkpoint().map_err(StateMachineError::new)?;
    let Some((Durable { point, membership }, state)) = capture() else { return Ok(None) };
    let mut pages = PageWriter { store_page: &mut |page| checkpoint.page(page), bytes: 0, error: None };
    let mut buffered = io::BufWriter::with_capacity(PAGE_BYTES, &mut pages);
    let encoded = encode(state, &mut buffered).and_then(|()| io::Write::flush(&mut buffered));
    drop(buffered.into_parts());
    let PageWriter { bytes, error, .. } = pages;
    error.map_or(Ok(()), Err).map_err(StateMachineError::new)?;
    encoded.map_err(StateMachineError::new)?;
    checkpoint.commit(point, &membership).map_err(StateMachineError::new)?;
    Ok(Some((point, bytes)))
}

struct PageWriter<'a> {
    store_page: &'a mut dyn FnMut(&[u8]) -> Result<(), StoreError>,
    bytes: usize,
    error: Option<StoreError>,
}

impl io::Write for PageWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let page = &bytes[..bytes.len().min(PAGE_BYTES)];
        (self.store_page)(page).map_err(|error| keep(&mut self.error, error))?;
        self.bytes += page.len();
        Ok(page.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Keeps the error of the store, whose kind would be lost in the error of a codec.
fn keep(kept: &mut Option<StoreError>, error: StoreError) -> io::Error {
    *kept = Some(error);
    io::ErrorKind::Other.into()
}
