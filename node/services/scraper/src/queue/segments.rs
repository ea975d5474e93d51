//! The order and the limits of the segments in the spool. Does no I/O.

use super::segment_file::{SegmentHeader, SpooledScrape};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Where a segment is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Medium {
    Disk,
    /// The disk was full or has failed, or the key was unavailable.
    Memory,
}

/// Some scrapes of one workspace. Those of one target are in order.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) header: SegmentHeader,
    pub(super) bytes: u64,
    /// The scrapes, unless they are in a file.
    pub(super) in_memory: Option<Vec<SpooledScrape>>,
}

impl Segment {
    pub(super) fn medium(&self) -> Medium {
        if self.in_memory.is_some() { Medium::Memory } else { Medium::Disk }
    }
}

#[derive(Debug, Default)]
struct WorkspaceSegments {
    /// The oldest first.
    segments: VecDeque<Arc<Segment>>,
    /// By [`Medium`].
    bytes: [u64; 2],
}

/// The segments of all workspaces. A workspace is listed for as long as its backfill runs.
#[derive(Debug, Default)]
pub(super) struct Segments {
    workspaces: BTreeMap<String, WorkspaceSegments>,
    last_number: u64,
}

impl Segments {
    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number = self.last_number.saturating_add(1);
        self.last_number
    }

    /// Returns whether the workspace needs a backfill task.
    pub(super) fn push(&mut self, segment: Segment) -> bool {
        let is_new = !self.workspaces.contains_key(&segment.header.workspace);
        self.last_number = self.last_number.max(segment.number);
        let own = self.workspaces.entry(segment.header.workspace.clone()).or_default();
        own.bytes[segment.medium() as usize] += segment.bytes;
        own.segments.push_back(Arc::new(segment));
        is_new
    }

    /// The segments of a workspace, the oldest first.
    pub(super) fn of(&self, workspace: &str) -> impl Iterator<Item = &Arc<Segment>> + use<'_> {
        self.workspaces.get(workspace).into_iter().flat_map(|own| &own.segments)
    }

    /// The oldest segment of each workspace.
    pub(super) fn oldest(&self) -> impl Iterator<Item = &Arc<Segment>> {
        self.workspaces.values().filter_map(|own| own.segments.front())
    }

    /// Returns whether the segment was still there.
    pub(super) fn remove(&mut self, segment: &Segment) -> bool {
        let Some(own) = self.workspaces.get_mut(&segment.header.workspace) else { return false };
        let Some(position) = own.segments.iter().position(|other| other.number == segment.number) else { return false };
        own.segments.remove(position);
        own.bytes[segment.medium() as usize] -= segment.bytes;
        true
    }

    /// Notes that the backfill of a workspace without segments has ended.
    pub(super) fn close(&mut self, workspace: &str) {
        self.workspaces.remove(workspace);
    }

    /// If a medium holds more than `bytes_max`, returns the oldest segment of the workspace that holds the most of it.
    pub(super) fn excess(&self, medium: Medium, bytes_max: u64) -> Option<Arc<Segment>> {
        let largest =
            self.workspaces.values().max_by_key(|own| own.bytes[medium as usize]).filter(|_| self.bytes_in(medium) > bytes_max)?;
        largest.segments.iter().find(|segment| segment.medium() == medium).cloned()
    }

    pub(super) fn bytes_in(&self, medium: Medium) -> u64 {
        self.workspaces.values().map(|own| own.bytes[medium as usize]).sum()
    }

    pub(super) fn disk_bytes_of(&self, workspace: &str) -> u64 {
        self.workspaces.get(workspace).map_or(0, |own| own.bytes[Medium::Disk as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn c16_a_full_spool_drops_the_oldest_segments_of_the_workspace_that_fills_it() {
        let mut segments = Segments::default();
        for slot_ms in 0..30 {
            let workspace = if slot_ms % 10 == 0 { "modest" } else { "large" };
            let header = SegmentHeader { workspace: workspace.to_owned(), oldest_ms: slot_ms, ..SegmentHeader::default() };
            let number = segments.next_number();
            segments.push(Segment { number, header, bytes: 10, in_memory: None });
            while let Some(excess) = segments.excess(Medium::Disk, 100) {
                assert!(segments.remove(&excess) && !segments.remove(&excess));
            }
        }
        assert!(segments.excess(Medium::Memory, 0).is_none());
        assert_eq!(["modest", "large"].map(|workspace| segments.disk_bytes_of(workspace)), [30, 70]);
        assert_eq!(
            ["modest", "large", "m"].map(|workspace| segments.of(workspace).next().map(|first| first.header.oldest_ms)),
            [Some(0), Some(23), None]
        );
    }
}
