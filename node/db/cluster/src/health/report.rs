//! The delays that a node measures and sends in its ping replies.

use super::thresholds::DELAY_MAX;
use model::StoreId;
use proto::node::Progress as Wire;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How long the work of one node waits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// For a sync of the Raft log, or for a write to the chunk database that hangs.
    pub sync: Duration,
    /// For a read of the chunk database that hangs.
    pub read: Duration,
    /// Whether the process cannot open files and connections.
    pub lacks_descriptors: bool,
    /// For a quorum, in a group that the node leads and whose other voters are available.
    pub commit: Duration,
    /// For a slice of apply.
    pub apply: Duration,
    /// For the CPU: the median lateness of a timer.
    pub schedule: Duration,
    /// For the answers of other stores. Fast links are left out.
    pub links: BTreeMap<StoreId, Duration>,
}

impl Report {
    /// A lack of descriptors counts as a standstill.
    pub(super) fn descriptor_delay(&self) -> Duration {
        if self.lacks_descriptors { DELAY_MAX } else { Duration::ZERO }
    }
}

impl From<&Report> for Wire {
    fn from(report: &Report) -> Self {
        let ms = |delay: Duration| u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
        Self {
            sync_ms: ms(report.sync),
            read_ms: ms(report.read),
            lacks_descriptors: report.lacks_descriptors,
            commit_ms: ms(report.commit),
            apply_ms: ms(report.apply),
            schedule_ms: ms(report.schedule),
            links_ms: report.links.iter().map(|(store, delay)| (store.0, ms(*delay))).collect(),
        }
    }
}

impl From<Wire> for Report {
    fn from(wire: Wire) -> Self {
        let delay = |ms: u32| Duration::from_millis(ms.into());
        Self {
            sync: delay(wire.sync_ms),
            read: delay(wire.read_ms),
            lacks_descriptors: wire.lacks_descriptors,
            commit: delay(wire.commit_ms),
            apply: delay(wire.apply_ms),
            schedule: delay(wire.schedule_ms),
            links: wire.links_ms.into_iter().map(|(store, ms)| (StoreId(store), delay(ms))).collect(),
        }
    }
}

/// The last `LEN` measurements of a delay.
#[derive(Clone, Debug, Default)]
pub(crate) struct Window<const LEN: usize>(VecDeque<Duration>);

impl<const LEN: usize> Window<LEN> {
    pub(crate) fn push(&mut self, delay: Duration) {
        if self.0.len() == LEN {
            self.0.pop_front();
        }
        self.0.push_back(delay);
    }

    /// Returns the longest delay that at least `count` measurements reach, or zero if there are fewer.
    pub(crate) fn reached_by(&self, count: usize) -> Duration {
        let mut delays = Vec::from(self.0.clone());
        delays.sort_unstable();
        delays.into_iter().nth_back(count - 1).unwrap_or_default()
    }
}
