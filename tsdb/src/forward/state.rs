//! The replicated state of forwarding. Only apply changes it.

use super::held::HeldSeries;
use super::{Cause, ForwardEntry, Hold, Loss, Position, Progress, RoundId, Start, Totals};
use crate::state::DayVersions;
use crate::view::TimeRange;
use model::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The out-of-order samples that can wait for one destination, apart from those of the open round.
const INSERTED_MAX: usize = if cfg!(test) { 1000 } else { 1_000_000 };
/// The memory of one item of [`Behind`].
const ITEM_BYTES: u64 = 24;

/// The unsent samples at or before a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Behind {
    /// Series that are unsent from this timestamp on.
    pub(crate) late: BTreeMap<u32, Timestamp>,
    /// Single out-of-order samples.
    pub(crate) inserted: BTreeSet<(u32, Timestamp)>,
    pub(super) oldest_ms: Option<Timestamp>,
}

impl Behind {
    pub(crate) fn covers(&self, sid: u32, t: Timestamp) -> bool {
        self.late.get(&sid).is_some_and(|from_ms| *from_ms <= t) || self.inserted.contains(&(sid, t))
    }

    pub(super) fn add(&mut self, sid: u32, t: Timestamp, is_in_order: bool) {
        if is_in_order {
            self.late.insert(sid, t);
        } else {
            self.inserted.insert((sid, t));
        }
        self.oldest_ms = earlier(self.oldest_ms, Some(t));
    }
}

/// The samples at or before the cursor that the open round leaves to later ones.
pub(crate) struct Deferred<'a> {
    arrived: &'a Behind,
    held: &'a HeldSeries,
}

impl Deferred<'_> {
    pub(crate) fn covers(&self, sid: u32, t: Timestamp) -> bool {
        self.arrived.covers(sid, t) || self.held.covers(sid, t)
    }
}

/// The samples that are being sent: those in `range`, and those that were behind the cursor when the round began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Round {
    pub(crate) range: TimeRange,
    pub(crate) behind: Arc<Behind>,
    pub(super) position: Position,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Destination {
    pub(super) seeks: u64,
    pub(super) from_ms: Timestamp,
    /// The number of the open round, or else of the next one.
    pub(super) number: u64,
    /// Later samples belong to no round yet.
    pub(super) cursor_ms: Timestamp,
    /// None of those is older. `None` if there are none.
    pub(super) next_ms: Option<Timestamp>,
    /// Copied on the first write after a checkpoint has frozen it.
    pub(super) behind: Arc<Behind>,
    pub(super) held: HeldSeries,
    pub(super) round: Option<Round>,
    pub(super) totals: Totals,
}

/// What the shard holds when an entry is applied.
#[derive(Clone, Copy)]
pub(crate) struct Stored<'a> {
    pub(crate) time_ms: Timestamp,
    pub(crate) bounds: Option<(Timestamp, Timestamp)>,
    pub(crate) kept_from_ms: Timestamp,
    pub(crate) days: &'a DayVersions,
}

impl Stored<'_> {
    /// Returns the first time from `from_ms` on at which there may be a sample.
    fn next_ms(&self, from_ms: Timestamp) -> Option<Timestamp> {
        let (first_ms, last_ms) = self.bounds?;
        let from_ms = from_ms.max(first_ms).max(self.kept_from_ms);
        let day = self.days.iter().map(|(day, _)| day).find(|day| day.last_ms() >= from_ms);
        (from_ms <= last_ms).then(|| day.map_or(from_ms, |day| from_ms.max(day.first_ms())))
    }
}

impl Destination {
    fn progress(&self, id: u64, kept_from_ms: Timestamp, newest_ms: Option<Timestamp>) -> Progress {
        let round = self.round.as_ref();
        let in_round = round.map(|round| round.range).filter(|range| range.after_ms < range.to_ms).map(TimeRange::first_ms);
        Progress {
            seeks: self.seeks,
            round: RoundId { destination: id, number: self.number },
            position: round.map(|round| round.position),
            cursor_ms: self.cursor_ms,
            next_ms: earlier(in_round, self.next_ms).map(|t| t.max(kept_from_ms)),
            late_ms: earlier(round.and_then(|round| round.behind.oldest_ms), self.behind.oldest_ms).map(|t| t.max(kept_from_ms)),
            held: self.held.summary(round.map(|round| &round.behind.late), kept_from_ms),
            newest_ms,
            totals: self.totals.clone(),
        }
    }

    /// Reports the unsent samples before `before_ms` as lost.
    fn report_skipped(&mut self, cause: Cause, before_ms: Timestamp, stored: Stored<'_>) {
        let first_ms = self.progress(0, stored.kept_from_ms, None).oldest_unsent_ms();
        let last_ms = stored.bounds.map(|(_, newest_ms)| newest_ms.min(before_ms.saturating_sub(1)));
        if let Some((first_ms, last_ms)) = first_ms.zip(last_ms).filter(|(first_ms, last_ms)| first_ms <= last_ms) {
            self.totals.add_loss(Loss { cause, first_ms, last_ms, samples: 0, at_ms: stored.time_ms, message: String::new() });
        }
    }

    fn seek(&mut self, start: Start, stored: Stored<'_>) {
        self.report_skipped(Cause::Seek, start.from_ms, stored);
        (self.seeks, self.from_ms, self.number) = (start.seeks, start.from_ms, self.number + 1);
        (self.cursor_ms, self.next_ms) = (start.from_ms.saturating_sub(1), stored.next_ms(start.from_ms));
        (self.behind, self.round) = (Arc::default(), None);
        self.held = HeldSeries::default();
    }

    fn begin(&mut self, to_ms: Timestamp, stored: Stored<'_>) {
        let to_ms = to_ms.max(self.cursor_ms);
        let range = TimeRange { after_ms: self.next_ms.map_or(to_ms, |t| to_ms.min(t - 1)), to_ms };
        let behind = std::mem::take(&mut self.behind);
        let position = if behind.inserted.is_empty() { Position::IN_ORDER } else { Position::default() };
        self.round = Some(Round { range, behind, position });
        (self.cursor_ms, self.next_ms) = (to_ms, self.next_ms.and_then(|t| stored.next_ms(t.max(to_ms.saturating_add(1)))));
    }

    fn retry(&mut self) {
        let Some(slice) = self.held.take_slice(self.cursor_ms) else { return };
        let oldest_ms = slice.from_ms.values().copied().min();
        let behind = Arc::new(Behind { late: slice.from_ms, inserted: BTreeSet::new(), oldest_ms });
        let range = TimeRange { after_ms: slice.to_ms, to_ms: slice.to_ms };
        self.round = Some(Round { range, behind, position: Position::IN_ORDER });
    }

    /// Holds series back, together with their samples that have arrived since the round began.
    fn hold(&mut self, hold: Hold) {
        let is_held = |sid: &u32, t: Timestamp| hold.series.get(sid).is_some_and(|from_ms| *from_ms <= t);
        let Behind { late, inserted, oldest_ms: _ } = &*self.behind;
        let mut rest = Behind::default();
        late.iter().filter(|(sid, t)| !is_held(sid, **t)).for_each(|(sid, t)| rest.add(*sid, *t, true));
        inserted.iter().filter(|(sid, t)| !is_held(sid, *t)).for_each(|(sid, t)| rest.add(*sid, *t, false));
        self.behind = Arc::new(rest);
        self.held.hold(hold);
    }

    fn note(&mut self, sid: u32, t: Timestamp, is_in_order: bool, time_ms: Timestamp) {
        if t > self.cursor_ms {
            self.next_ms = earlier(self.next_ms, Some(t));
        } else if self.behind.covers(sid, t) || self.held.covers(sid, t) {
            // A later round reads it anyway.
        } else if is_in_order && self.held.has(sid) {
            // A retry has passed the end of the series.
            self.held.add(sid, t);
        } else if is_in_order || self.behind.inserted.len() < INSERTED_MAX {
            Arc::make_mut(&mut self.behind).add(sid, t, is_in_order);
        } else {
            let loss = Loss { cause: Cause::Overflow, first_ms: t, last_ms: t, samples: 1, at_ms: time_ms, message: String::new() };
            self.totals.add_loss(loss);
        }
    }
}

/// The destinations of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Forwarding {
    pub(crate) version: u64,
    pub(super) destinations: BTreeMap<u64, Destination>,
    /// Samples from this time on change nothing here. Stored timestamps are never negative, so 0 stands for no destination.
    watched_before_ms: Timestamp,
}

impl Forwarding {
    /// Returns whether an accepted sample must be passed to [`Self::note`].
    #[inline]
    pub(crate) fn watches(&self, t: Timestamp) -> bool {
        t < self.watched_before_ms
    }

    pub(crate) fn note(&mut self, sid: u32, t: Timestamp, is_in_order: bool, time_ms: Timestamp) {
        self.destinations.values_mut().for_each(|destination| destination.note(sid, t, is_in_order, time_ms));
        self.update_watch();
    }

    /// Imported samples are sent if they are ahead of a cursor. Those between the start of a destination and its cursor are reported.
    pub(crate) fn note_import(&mut self, first_ms: Timestamp, last_ms: Timestamp, at_ms: Timestamp) {
        for Destination { from_ms, cursor_ms, next_ms, totals, .. } in self.destinations.values_mut() {
            if last_ms > *cursor_ms {
                *next_ms = earlier(*next_ms, Some(first_ms.max(*cursor_ms + 1)));
            }
            let (first_ms, last_ms) = (first_ms.max(*from_ms), last_ms.min(*cursor_ms));
            if first_ms <= last_ms {
                totals.add_loss(Loss { cause: Cause::Import, first_ms, last_ms, samples: 0, at_ms, message: String::new() });
            }
        }
        self.update_watch();
    }

    /// Notes that a forwarded backlog has added samples to a series, all after its newest one.
    pub(crate) fn note_appended(&mut self, sid: u32, first_ms: Timestamp, last_ms: Timestamp, time_ms: Timestamp) {
        for destination in self.destinations.values_mut() {
            destination.note(sid, first_ms, true, time_ms);
            if last_ms > destination.cursor_ms {
                destination.note(sid, first_ms.max(destination.cursor_ms + 1), true, time_ms);
            }
        }
        self.update_watch();
    }

    pub(super) fn update_watch(&mut self) {
        self.watched_before_ms = self.destinations.values().map(|one| one.next_ms.unwrap_or(Timestamp::MAX)).max().unwrap_or(0);
    }

    pub(crate) fn apply(&mut self, entry: ForwardEntry, stored: Stored<'_>) {
        match entry {
            ForwardEntry::Destinations { version, .. } if version <= self.version => {}
            ForwardEntry::Destinations { version, starts } => {
                self.version = version;
                self.destinations.retain(|id, _| starts.iter().any(|start| start.id == *id));
                for start in starts {
                    if self.destinations.get(&start.id).is_none_or(|known| known.seeks != start.seeks) {
                        self.destinations.entry(start.id).or_default().seek(start, stored);
                    }
                }
            }
            ForwardEntry::Begin { round, to_ms } => {
                if let Some(destination) = self.at(round).filter(|destination| destination.round.is_none()) {
                    destination.begin(to_ms, stored);
                }
            }
            ForwardEntry::Retry { round } => {
                if let Some(destination) = self.at(round).filter(|destination| destination.round.is_none()) {
                    destination.retry();
                }
            }
            ForwardEntry::Progress { round, from, to, totals, hold } => {
                if let Some(destination) = self.at(round)
                    && let Some(open) = destination.round.as_mut().filter(|open| open.position == from)
                {
                    open.position = to;
                    destination.totals.add(totals);
                    if !hold.series.is_empty() {
                        destination.hold(hold);
                    }
                    if to == Position::END {
                        destination.held.close_round();
                        (destination.round, destination.number) = (None, round.number + 1);
                    }
                }
            }
        }
        self.update_watch();
    }

    fn at(&mut self, round: RoundId) -> Option<&mut Destination> {
        self.destinations.get_mut(&round.destination).filter(|destination| destination.number == round.number)
    }

    /// Skips what retention has just removed. Until then, it kept the samples from `previous_ms` on.
    pub(crate) fn expire(&mut self, previous_ms: Timestamp, stored: Stored<'_>) {
        for destination in self.destinations.values_mut() {
            destination.report_skipped(Cause::Retention, stored.kept_from_ms, Stored { kept_from_ms: previous_ms, ..stored });
            destination.next_ms = destination.next_ms.and_then(|t| stored.next_ms(t));
            destination.held.expire(stored.kept_from_ms);
        }
        self.update_watch();
    }

    /// Moves the cursors back to entry time, so that new samples are not late.
    pub(crate) fn step_back(&mut self, stored: Stored<'_>) {
        for destination in self.destinations.values_mut().filter(|destination| destination.cursor_ms > stored.time_ms) {
            (destination.cursor_ms, destination.next_ms) = (stored.time_ms, stored.next_ms(stored.time_ms + 1));
        }
        self.update_watch();
    }

    pub(super) fn progress(&self, kept_from_ms: Timestamp, newest_ms: Option<Timestamp>) -> Vec<Progress> {
        self.destinations.iter().map(|(id, destination)| destination.progress(*id, kept_from_ms, newest_ms)).collect()
    }

    /// Returns a round if it is open, and the samples that are held back or have arrived behind the cursor since it began.
    pub(crate) fn open_round(&self, round: RoundId) -> Option<(&Round, Deferred<'_>)> {
        let destination = self.destinations.get(&round.destination).filter(|destination| destination.number == round.number)?;
        Some((destination.round.as_ref()?, Deferred { arrived: &destination.behind, held: &destination.held }))
    }

    pub(crate) fn bytes(&self) -> u64 {
        let all = self.destinations.values().flat_map(|one| one.round.iter().map(|round| &round.behind).chain([&one.behind]));
        let held = self.destinations.values().map(|one| one.held.from_ms.len());
        all.map(|behind| behind.late.len() + behind.inserted.len()).chain(held).sum::<usize>() as u64 * ITEM_BYTES
    }
}

fn earlier(a: Option<Timestamp>, b: Option<Timestamp>) -> Option<Timestamp> {
    a.into_iter().chain(b).min()
}
