//! The stored labels of a target's series, compressed. They are read only when a shard asks for them.

use std::sync::Arc;

/// Bytes of labels after which another block begins.
const BLOCK_BYTES: usize = 64 << 10;

/// The blocks that a reader keeps decompressed. Series are usually read in the order in which they were added.
const READER_BLOCKS: usize = 64;
/// About the memory of a reader at most.
pub(super) const READER_BYTES: usize = READER_BLOCKS * BLOCK_BYTES;

/// A range of the bytes of a [`LabelStore`], which holds the labels of one series in the encoding of rows.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LabelRange {
    start: u32,
    pub(crate) bytes: u32,
}

#[derive(Clone, Debug)]
struct Block {
    start: u32,
    compressed: Arc<[u8]>,
}

/// An append-only sequence of bytes. Clones share the blocks.
#[derive(Clone, Debug, Default)]
pub(crate) struct LabelStore {
    blocks: Arc<[Block]>,
    bytes: usize,
}

impl LabelStore {
    /// The size before compression.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn compressed_bytes(&self) -> usize {
        self.blocks.iter().map(|block| block.compressed.len()).sum()
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.blocks, &other.blocks)
    }

    /// Whether it should be written again: most of it is unused, or it has many small blocks.
    pub(super) fn is_wasteful(&self, used_bytes: usize) -> bool {
        self.bytes > 2 * used_bytes || self.blocks.len() > 16 + 2 * self.bytes / BLOCK_BYTES
    }
}

/// Appends to a store.
#[derive(Debug, Default)]
pub(super) struct LabelWriter {
    store: LabelStore,
    added: Vec<Block>,
    /// Of `added`.
    compressed_bytes: usize,
    open: Vec<u8>,
}

impl LabelWriter {
    pub(super) fn new(store: LabelStore) -> Self {
        Self { store, ..Self::default() }
    }

    pub(super) fn push(&mut self, labels: &[u8]) -> LabelRange {
        // The limit on a body's expanded size keeps a store far below 4 GiB.
        let range = LabelRange { start: (self.store.bytes + self.open.len()) as u32, bytes: labels.len() as u32 };
        self.open.extend_from_slice(labels);
        if self.open.len() >= BLOCK_BYTES {
            self.close_block();
        }
        range
    }

    /// The memory of what it has appended.
    pub(super) fn added_bytes(&self) -> usize {
        self.compressed_bytes + self.open.len()
    }

    fn close_block(&mut self) {
        let compressed: Arc<[u8]> = lz4_flex::compress_prepend_size(&self.open).into();
        self.compressed_bytes += compressed.len();
        self.added.push(Block { start: self.store.bytes as u32, compressed });
        self.store.bytes += self.open.len();
        self.open.clear();
    }

    pub(super) fn finish(mut self) -> LabelStore {
        if !self.open.is_empty() {
            self.close_block();
        }
        if !self.added.is_empty() {
            self.store.blocks = self.store.blocks.iter().cloned().chain(self.added).collect();
        }
        self.store
    }
}

/// Reads from a store.
#[derive(Debug)]
pub(crate) struct LabelReader<'s> {
    blocks: &'s [Block],
    /// By the index of the block, modulo [`READER_BLOCKS`].
    loaded: Vec<LoadedBlock>,
}

#[derive(Clone, Debug, Default)]
struct LoadedBlock {
    index: Option<usize>,
    bytes: Vec<u8>,
}

impl<'s> LabelReader<'s> {
    pub(crate) fn new(store: &'s LabelStore) -> Self {
        Self { blocks: &store.blocks, loaded: Vec::new() }
    }

    /// `range` must be from this store, or from one that it continues.
    pub(crate) fn get(&mut self, range: LabelRange) -> &[u8] {
        if range.bytes == 0 {
            return &[];
        }
        self.loaded.resize(self.blocks.len().min(READER_BLOCKS), LoadedBlock::default());
        let index = self.blocks.partition_point(|block| block.start <= range.start) - 1;
        let block = &self.blocks[index];
        let loaded = &mut self.loaded[index % READER_BLOCKS];
        if loaded.index != Some(index) {
            loaded.bytes = lz4_flex::decompress_size_prepended(&block.compressed).expect("this process compressed the block");
            loaded.index = Some(index);
        }
        &loaded.bytes[(range.start - block.start) as usize..][..range.bytes as usize]
    }
}
