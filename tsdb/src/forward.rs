//! Which samples of a shard each remote write destination has yet to get (`invariants.md` C18). The samples stay in storage.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `state` | The cursors, and how writes and entries change them |
//! | `held` | The series that are held back, and their retries |
//! | `codec` | Their entries and checkpoint records |
//!
//! [`crate::ReadView::read_unsent`] reads a round.

mod codec;
mod held;
mod state;

pub(crate) use state::{Behind, Forwarding, Stored};

use crate::Shard;
use model::Timestamp;
use std::collections::BTreeMap;

/// A destination as the workspace defines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    /// Identifies the destination.
    pub id: u64,
    /// Counts its seeks. A change moves the cursor to `from_ms`.
    pub seeks: u64,
    /// The first timestamp to send.
    pub from_ms: Timestamp,
}

/// A place between two series of a round. A round has the out-of-order samples of all series, and then their other samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Whether the out-of-order samples are done.
    pub is_in_order: bool,
    /// The next series.
    pub sid: u32,
}

impl Position {
    /// The start of the samples that were written in order.
    pub const IN_ORDER: Self = Self { is_in_order: true, sid: 0 };
    /// The end of a round.
    pub const END: Self = Self { is_in_order: true, sid: u32::MAX };
}

/// Identifies a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoundId {
    /// The ID of the destination.
    pub destination: u64,
    /// Increases with each round and each seek.
    pub number: u64,
}

/// Why samples did not reach a destination. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Cause {
    /// The destination refused them.
    Refused = 0,
    /// They expired before they were sent.
    Retention = 1,
    /// They were older than `sample_age_limit`.
    AgeLimit = 2,
    /// A seek skipped them.
    Seek = 3,
    /// Too many out-of-order samples were waiting.
    Overflow = 4,
    /// They were imported into a time that had been sent already.
    Import = 5,
    /// The destination refused a repeat of them, and has their series up to a later time, so it probably lacks nothing. Written from
    /// feature level 11 on.
    Repeat = 6,
}

impl Cause {
    /// All causes, by number.
    pub const ALL: [Self; 7] = [Self::Refused, Self::Retention, Self::AgeLimit, Self::Seek, Self::Overflow, Self::Import, Self::Repeat];

    /// Returns its name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["refused", "retention", "sample_age_limit", "seek", "out_of_order_limit", "import", "repeat"][self as usize]
    }
}

/// A time range in which a destination lacks samples.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The reason.
    pub cause: Cause,
    /// The first timestamp.
    pub first_ms: Timestamp,
    /// The last timestamp.
    pub last_ms: Timestamp,
    /// The number of samples, or 0 if it is not known.
    pub samples: u64,
    /// When it last happened.
    pub at_ms: Timestamp,
    /// The latest response of the destination, for a refusal.
    pub message: String,
}

/// What became of samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Samples that the destination accepted.
    pub sent: u64,
    /// Samples that it refused.
    pub refused: u64,
    /// Samples that its settings exclude.
    pub dropped: u64,
    /// The latest losses, oldest first.
    pub losses: Vec<Loss>,
}

impl Totals {
    const LOSSES_MAX: usize = 16;
    /// Losses of one cause that happen within this time are reported as one.
    const MERGE_MS: i64 = 3_600_000;

    /// Adds the counts and the losses of `other`.
    pub fn add(&mut self, other: Self) {
        self.sent += other.sent;
        self.refused += other.refused;
        self.dropped += other.dropped;
        other.losses.into_iter().for_each(|loss| self.add_loss(loss));
    }

    /// Records a loss.
    pub fn add_loss(&mut self, mut new: Loss) {
        let continues =
            |old: &Loss| new.at_ms.abs_diff(old.at_ms) <= Self::MERGE_MS.unsigned_abs() || old.last_ms.saturating_add(1) == new.first_ms;
        if let Some(at) = self.losses.iter().rposition(|old| old.cause == new.cause && continues(old)) {
            let old = self.losses.remove(at);
            (new.first_ms, new.last_ms) = (new.first_ms.min(old.first_ms), new.last_ms.max(old.last_ms));
            (new.samples, new.at_ms) = (new.samples + old.samples, new.at_ms.max(old.at_ms));
        } else if self.losses.len() == Self::LOSSES_MAX {
            self.losses.remove(0);
        }
        self.losses.push(new);
    }
}

/// Series that the destination fails on while it accepts others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hold {
    /// The first unsent timestamp of each, by series ID.
    pub series: BTreeMap<u32, Timestamp>,
    /// The latest response, with one of the series.
    pub message: String,
}

impl Hold {
    /// Adds other series.
    pub fn add(&mut self, other: Self) {
        if !other.series.is_empty() {
            self.series.extend(other.series);
            self.message = other.message;
        }
    }
}

/// What a shard holds back from a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldSummary {
    /// The number of series.
    pub series: u64,
    /// None of their unsent samples is older.
    pub first_ms: Timestamp,
    /// Whether the open round is a [retry](ForwardEntry::Retry).
    pub is_retrying: bool,
    /// Whether the next retry would begin again with the oldest series.
    pub is_pass_complete: bool,
    /// See [`Hold::message`].
    pub message: String,
}

/// An entry of the log. Written from feature level 10 on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForwardEntry {
    /// Replaces the destinations, unless the shard has this version or a later one.
    Destinations {
        /// The version of the list.
        version: u64,
        /// The list.
        starts: Vec<Start>,
    },
    /// Begins the next round, unless one is open.
    Begin {
        /// The round.
        round: RoundId,
        /// Its last timestamp. The cursor moves there, but never back.
        to_ms: Timestamp,
    },
    /// Records that the destination has answered the open round up to `to`, unless the round has left `from`.
    Progress {
        /// The round.
        round: RoundId,
        /// The previous position.
        from: Position,
        /// The new position. [`Position::END`] closes the round.
        to: Position,
        /// What became of the samples between them.
        totals: Totals,
        /// The series between them that are held back. Must be empty before feature level 11.
        hold: Hold,
    },
    /// Begins a round with up to ten minutes of held series, unless a round is open or nothing is held. Written from feature level 11 on.
    Retry {
        /// The round.
        round: RoundId,
    },
}

/// How far one shard is with one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// See [`Start::seeks`].
    pub seeks: u64,
    /// The open round, or else the next one.
    pub round: RoundId,
    /// The position in the open round.
    pub position: Option<Position>,
    /// The last timestamp of the latest round.
    pub cursor_ms: Timestamp,
    /// No unsent sample that arrived ahead of the cursor is older. `None` if there is none.
    pub next_ms: Option<Timestamp>,
    /// The oldest unsent sample that arrived behind the cursor.
    pub late_ms: Option<Timestamp>,
    /// The series that are held back. `next_ms` and `late_ms` cover only those in the open round.
    pub held: Option<HeldSummary>,
    /// The newest sample of the shard.
    pub newest_ms: Option<Timestamp>,
    /// What became of the samples so far.
    pub totals: Totals,
}

impl Progress {
    /// Returns a time that no unsent sample precedes, or `None` if all are sent.
    #[must_use]
    pub fn oldest_unsent_ms(&self) -> Option<Timestamp> {
        self.oldest_due_ms().into_iter().chain(self.held.as_ref().map(|held| held.first_ms)).min()
    }

    /// As [`Self::oldest_unsent_ms`], without the series that wait for a retry.
    #[must_use]
    pub fn oldest_due_ms(&self) -> Option<Timestamp> {
        self.next_ms.into_iter().chain(self.late_ms).min()
    }
}

impl Shard {
    /// Returns the progress of all destinations. Waits for an entry that is being applied.
    #[must_use]
    pub fn forwarding(&self) -> Vec<Progress> {
        let state = self.replicated.lock();
        state.forwarding.progress(state.kept_from_ms(), state.newest_for_fence_ms())
    }
}
