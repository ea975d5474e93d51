//! The directory of a cold object in the form in which reads search it, and in which the cache stores it.
//!
//! ```text
//! blocks n | (segment, offset, bytes, position of its first series) for each block | series IDs | their positions, ordered by ID
//! ```
//!
//! All fields are `u32`. The IDs are in the order of the object.

use objects::format::day::DayDirectory;
use roaring::RoaringBitmap;
use std::ops::Range;

/// Blocks that begin in the same or in adjacent stripes of a segment share a request, which costs more than the bytes between them.
const STRIPE_BYTES: u64 = 256 << 10;
/// Bytes from which a chunk ends with its segment.
const CHUNK_BYTES: u64 = 2 << 20;

/// Finds the blocks of series. Blocks are numbered through all segments.
#[derive(Debug)]
pub(super) struct Directory(Vec<u32>);

/// Where a block is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) number: u32,
    pub(super) segment: usize,
    pub(super) range: Range<u64>,
}

impl Block {
    pub(super) fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// Whether one request reads this block and the later block `next`.
    pub(super) fn precedes(&self, next: &Self) -> bool {
        let is_near = next.range.start / STRIPE_BYTES <= self.range.start / STRIPE_BYTES + 1;
        self.segment == next.segment && (is_near || self.range.end == next.range.start)
    }
}

/// Divides ordered blocks into those that are fetched together. If the cache has no room, they are in memory together.
pub(super) fn chunks(blocks: &[Block]) -> impl Iterator<Item = &[Block]> {
    let mut bytes = 0;
    blocks.chunk_by(move |block, next| {
        let goes_on = block.segment == next.segment || bytes + block.bytes() < CHUNK_BYTES;
        bytes = if goes_on { bytes + block.bytes() } else { 0 };
        goes_on
    })
}

impl Directory {
    /// Returns what [`Directory::from_bytes`] reads, or `None` if a block lists no series or a number is too large.
    pub(super) fn encode(stored: &DayDirectory) -> Option<Vec<u8>> {
        let (mut table, mut ids) = (Vec::new(), Vec::new());
        for (segment, blocks) in stored.segments.iter().enumerate() {
            for block in blocks {
                block.series.first()?;
                for field in [segment as u64, block.offset, block.bytes, ids.len() as u64] {
                    table.push(u32::try_from(field).ok()?);
                }
                ids.extend_from_slice(&block.series);
            }
        }
        let mut by_id: Vec<(u32, u32)> = ids.iter().copied().zip(0..).collect();
        by_id.sort_unstable();
        let words = [(table.len() / 4) as u32].into_iter().chain(table).chain(ids).chain(by_id.into_iter().map(|(_, position)| position));
        Some(words.flat_map(u32::to_le_bytes).collect())
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.as_chunks().0.iter().map(|word| u32::from_le_bytes(*word)).collect())
    }

    pub(super) fn heap_bytes(&self) -> u64 {
        (size_of_val(&self.0[..]) + 256) as u64
    }

    /// The table of blocks, the series IDs, and their positions by ID.
    fn parts(&self) -> (&[[u32; 4]], &[u32], &[u32]) {
        let (table, series) = self.0[1..].split_at(4 * self.0[0] as usize);
        let (ids, by_id) = series.split_at(series.len() / 2);
        (table.as_chunks().0, ids, by_id)
    }

    /// The blocks that hold any of these series, in order.
    pub(super) fn blocks_of(&self, sids: &RoaringBitmap) -> Vec<Block> {
        let ((table, ids, mut by_id), mut numbers) = (self.parts(), RoaringBitmap::new());
        for sid in sids {
            by_id = &by_id[by_id.partition_point(|position| ids[*position as usize] < sid)..];
            for position in by_id.iter().take_while(|position| ids[**position as usize] == sid) {
                numbers.insert(table.partition_point(|[.., first]| first <= position) as u32 - 1);
            }
        }
        let block = |number: u32| {
            let [segment, offset, bytes, _] = table[number as usize].map(u64::from);
            Block { number, segment: segment as usize, range: offset..offset + bytes }
        };
        numbers.iter().map(block).collect()
    }

    /// The IDs of the series in a block, in its order.
    pub(super) fn series_of(&self, block: &Block) -> &[u32] {
        let ((table, ids, _), number) = (self.parts(), block.number as usize);
        &ids[table[number][3] as usize..table.get(number + 1).map_or(ids.len(), |next| next[3] as usize)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use objects::format::day::BlockEntry;

    #[test]
    fn nearby_blocks_share_a_request_that_is_charged_with_the_bytes_between_them() {
        let cost_kib = |stride: usize| {
            let block = |n: u64| Block { number: n as u32, segment: n as usize / 256, range: (n % 256) << 15..(n % 256 + 1) << 15 };
            let blocks: Vec<Block> = (0..512).step_by(stride).map(block).collect();
            chunks(&blocks).map(crate::cold::fetch::cost_of).map(|cost| (cost.requests, cost.bytes >> 10)).collect::<Vec<_>>()
        };
        assert_eq!(cost_kib(1), [(1, 8192), (1, 8192)]);
        assert_eq!(cost_kib(8), [(2, 2 * (8192 - 7 * 32))]);
        assert_eq!(cost_kib(16), [(32, 32 * 32)]);
    }

    #[test]
    fn a_series_is_found_in_each_of_its_blocks() {
        let entry = |offset, series: &[u32]| BlockEntry { offset, bytes: 10, series: series.to_vec(), ..BlockEntry::default() };
        let segments = vec![vec![entry(0, &[5, 9]), entry(10, &[9, 1, 7])], vec![entry(0, &[2])]];
        let directory = Directory::from_bytes(&Directory::encode(&DayDirectory { segments }).unwrap());
        let numbers = |sids: &[u32]| directory.blocks_of(&sids.iter().collect()).iter().map(|block| block.number).collect::<Vec<_>>();
        assert_eq!([numbers(&[9]), numbers(&[1, 2]), numbers(&[0, 3, 5, 10]), numbers(&[4])], [vec![0, 1], vec![1, 2], vec![0], vec![]]);
        let blocks = directory.blocks_of(&(0..10).collect());
        assert_eq!(blocks.iter().map(|block| directory.series_of(block)).collect::<Vec<_>>(), [&[5, 9][..], &[9, 1, 7], &[2]]);
        assert!(blocks[0].precedes(&blocks[1]) && !blocks[1].precedes(&blocks[2]));

        assert_eq!(Directory::encode(&DayDirectory { segments: vec![vec![entry(0, &[])]] }), None, "a backup's directory");
        assert!(Directory::from_bytes(&Directory::encode(&DayDirectory::default()).unwrap()).blocks_of(&(0..10).collect()).is_empty());
    }
}
