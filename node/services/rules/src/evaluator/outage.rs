//! Lets rules wait for the samples that an outage has delayed, without delaying any other alert.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `monitor` | When each workspace could not be written, as this node saw it |
//! | `refusals` | When this node began to refuse the writes of a workspace because of overload |
//! | `record` | The outages on which the reachable nodes agree, on the leader |
//! | `inputs`, `catalog` | Which samples a rule reads, and which rules write them |
//! | `survey`, `backlog`, `surveys` | Which samples of a selector are missing, and whether they are still awaited |
//! | `needs` | Whether one slot of a scope waits, is skipped or is evaluated |
//! | `cursors`, `plan`, `gate` | How far each scope is, and which are evaluated next |
//! | `fallback`, `missing`, `memory` | What rules read while the outage lasts, and which alerts are frozen |

mod backlog;
mod catalog;
mod cursors;
mod fallback;
mod gate;
pub(super) mod inputs;
mod memory;
mod missing;
pub(crate) mod monitor;
mod needs;
mod plan;
mod record;
pub(crate) mod refusals;
mod survey;
mod surveys;

pub use backlog::BacklogTimes;
pub(super) use cursors::{Pass, RuleCursors, RuleTurn, ScopeTurn};
pub(super) use fallback::{FallbackReader, Shortage};
pub(super) use gate::{FallbackInputs, Gate, RuleRole, keeps_target_labels};
pub(super) use monitor::Stoppage;
pub(super) use plan::{GroupPosition, RuleWait, SlotWait};

use super::state::GroupId;
use model::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Rules wait this long after an outage for a series that sends nothing. The longest default backoff, that of vmagent, is 66 s.
const SILENCE_MS_MAX: i64 = 90_000;
/// They wait at most this long while a backlog arrives.
const WAIT_MS_MAX: i64 = 600_000;
/// After a fallback, alerts stay open for at most this long until their targets are scraped again. It is the default lookback.
const RESCRAPE_MS_MAX: i64 = 300_000;
/// The time that groups have to evaluate their slots in order, after the longest wait.
const REPLAY_MS_MAX: i64 = 60_000;
/// An outage is forgotten this long after its end.
const MEMORY_MS: i64 = 3_600_000;
/// The length of a list of outages.
const LISTED_MAX: usize = 16;

/// A time in which writes to a workspace may have failed. One without a length is a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Outage {
    pub(super) start_ms: Timestamp,
    /// [`Outage::ONGOING`] while it lasts.
    pub(super) end_ms: Timestamp,
}

impl Outage {
    /// Later than any clock, and small enough to add durations to.
    const ONGOING: Timestamp = Timestamp::MAX / 4;

    pub(crate) const fn has_ended_by(self, time_ms: Timestamp) -> bool {
        self.end_ms <= time_ms
    }

    const fn is_ongoing(&self) -> bool {
        self.end_ms == Self::ONGOING
    }

    /// Whether this is the moment at which a node began to answer writes with 503. Any series can fall behind in the following
    /// [`SILENCE_MS_MAX`], and is then awaited. Other writes succeed meanwhile, so no slot is skipped.
    fn is_refusal(&self) -> bool {
        self.start_ms == self.end_ms
    }

    /// Sorts outages, joins those that overlap, and keeps the newest.
    fn join(outages: &mut Vec<Self>) {
        outages.sort_unstable();
        outages.dedup_by(|later, earlier| {
            let overlaps = later.start_ms <= earlier.end_ms;
            if overlaps {
                earlier.end_ms = earlier.end_ms.max(later.end_ms);
            }
            overlaps
        });
        outages.drain(..outages.len().saturating_sub(LISTED_MAX));
    }
}

/// Slots that a rule has skipped. Only feature level 11 writes these, and a later leader removes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SampleGap {
    previous_ms: Timestamp,
    first_ms: Timestamp,
    last_ms: Timestamp,
    next_ms: Timestamp,
}

/// What the leader of a workspace knows about its outages.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    record: tokio::sync::Mutex<record::OutageRecord>,
    /// The start of the record's ongoing outage.
    pub(super) ongoing_since_ms: Mutex<Option<Timestamp>>,
    catalog: tokio::sync::Mutex<Option<Arc<catalog::RuleCatalog>>>,
    surveys: surveys::Surveys,
    /// By group and rule key, the earliest slot whose results are outstanding. A rule that keeps up with its group need not be listed.
    next_slots: Mutex<BTreeMap<GroupId, BTreeMap<u64, Timestamp>>>,
    fallback: Mutex<memory::FallbackMemory>,
    /// Signals that one of those slots has changed.
    pub(super) progressed: tokio::sync::Notify,
}

impl Recovery {
    /// Notes that a copy has evaluated the slots of an outage up to now. The samples that it has read may never be stored.
    pub(super) fn note_copy(&self, now_ms: Timestamp) {
        let mut memory = self.fallback.lock();
        if memory.copy_ms.is_none() {
            (memory.has_happened, memory.lost_ms, memory.copy_ms) = (true, Some(now_ms), Some(now_ms));
        }
    }

    /// Returns until when a copy has supplied the external Alertmanagers, if one has.
    pub(super) fn copy_ms(&self) -> Option<Timestamp> {
        self.fallback.lock().copy_ms
    }

    pub(super) fn publish(&self, group: &GroupId, next_ms: BTreeMap<u64, Timestamp>) {
        let mut groups = self.next_slots.lock();
        let has_changed = groups.get(group).map_or(!next_ms.is_empty(), |known| *known != next_ms);
        match next_ms.is_empty() {
            true => drop(groups.remove(group)),
            false => drop(groups.insert(group.clone(), next_ms)),
        }
        if has_changed {
            self.progressed.notify_waiters();
        }
    }
}
