//! Keeps rules from being evaluated on samples that an outage has delayed or lost.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `monitor` | When each workspace could not be written, as this node saw it |
//! | `record` | The outages on which the reachable nodes agree, on the leader |
//! | `inputs`, `catalog` | Which samples a rule needs, and which rules write them |
//! | `survey`, `surveys` | Which samples of a selector are missing, and whether they are still expected |
//! | `gate` | Whether a slot waits, and which of its rules are skipped |

mod catalog;
mod gate;
mod inputs;
pub(crate) mod monitor;
mod record;
mod survey;
mod surveys;

pub(super) use gate::{Gate, SlotPlan, SlotWait};

use super::state::GroupId;
use model::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Rules wait for samples at most this long after an outage.
const WAIT_MS_MAX: i64 = 600_000;
/// An outage and its gaps are forgotten this long after its end.
const MEMORY_MS: i64 = 3_600_000;
/// The length of a list of outages or gaps.
const LISTED_MAX: usize = 16;
/// Notifications are held until no slot has been replayed for this long, but not for longer than [`HOLD_MAX`] in a row.
const HOLD: Duration = Duration::from_secs(2);
const HOLD_MAX: Duration = Duration::from_secs(20);

/// A time in which writes to a workspace may have failed.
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

    /// How long after its end a sender may still be in its backoff. The longest default, that of vmagent, doubles up to 66 s.
    fn backoff_ms(self) -> i64 {
        (self.end_ms - self.start_ms).clamp(15_000, 45_000) * 2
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

/// Consecutive samples that are missing from one series, or the union of such gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SampleGap {
    /// The stored sample before the gap.
    previous_ms: Timestamp,
    /// The first and the last missing sample.
    first_ms: Timestamp,
    last_ms: Timestamp,
    /// The stored sample after the gap.
    next_ms: Timestamp,
}

impl SampleGap {
    fn between(previous_ms: Timestamp, next_ms: Timestamp, step_ms: i64) -> Self {
        let first_ms = previous_ms + step_ms;
        Self { previous_ms, first_ms, last_ms: first_ms.max(next_ms - step_ms), next_ms }
    }

    /// Adds this gap to a list. It extends a gap that it touches, or the last one if the list is full.
    fn add_to(self, gaps: &mut Vec<Self>) {
        let touched = gaps.iter().position(|gap| gap.first_ms <= self.next_ms && self.first_ms <= gap.next_ms);
        let Some(gap) = gaps.get_mut(touched.unwrap_or(LISTED_MAX - 1)) else { return gaps.push(self) };
        gap.previous_ms = gap.previous_ms.min(self.previous_ms);
        gap.first_ms = gap.first_ms.min(self.first_ms);
        gap.last_ms = gap.last_ms.max(self.last_ms);
        gap.next_ms = gap.next_ms.max(self.next_ms);
    }
}

/// The slots that the rules of one group have skipped, by rule key.
pub(super) type RuleGaps = BTreeMap<u64, Vec<SampleGap>>;

/// What the leader of a workspace knows about its outages.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    record: tokio::sync::Mutex<record::OutageRecord>,
    catalog: tokio::sync::Mutex<Option<Arc<catalog::RuleCatalog>>>,
    surveys: surveys::Surveys,
    /// When this leader last proposed that the stored outages are complete.
    settled_at: Mutex<Option<Instant>>,
    /// The gaps of the groups that this leader has evaluated. The replicated state lacks them during a rolling upgrade.
    gaps: Mutex<BTreeMap<GroupId, RuleGaps>>,
    /// From the first replayed slot until [`HOLD`] after the last.
    replay: Mutex<Option<Range<Instant>>>,
}

impl Recovery {
    /// Notes that the result of a past slot is about to be committed.
    pub(super) fn note_replay(&self) {
        let now = Instant::now();
        let mut replay = self.replay.lock();
        let start = replay.take().filter(|replay| replay.contains(&now)).map_or(now, |replay| replay.start);
        *replay = Some(start..now + HOLD);
    }

    /// Returns how long notifications must wait. In a replay, alerts pass through past states, to which `group_wait`, inhibitions and
    /// silences would not apply as they did at the time.
    pub(crate) fn notification_hold(&self) -> Option<Duration> {
        let end = self.replay.lock().as_ref().map(|replay| replay.end.min(replay.start + HOLD_MAX))?;
        end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())
    }
}
