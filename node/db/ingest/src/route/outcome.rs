//! The result of routing one part.

use model::ShardId;
use tsdb::store::Day;
use tsdb::verdict::{FirstError, PartVerdict, Refusal};

/// Why a part has no final result. The sender must repeat the request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// No attempt was made.
    #[error("not sent")]
    NotSent,
    /// No node is known to lead the shard.
    #[error("shard {0} has no known leader")]
    NoLeader(ShardId),
    /// The leader has too many waiting writes.
    #[error("the write queue of shard {0} is full")]
    QueueFull(ShardId),
    /// The part may or may not have been applied.
    #[error("shard {0} did not respond")]
    NoResponse(ShardId),
    /// The entry referred to a series ID that the shard does not have. Nothing was applied.
    #[error("shard {0} did not know a series")]
    UnknownSeries(ShardId),
    /// The part has samples of a cold day.
    #[error("shard {shard} is bringing {} back from the cold store", storage::cold::date(*.day))]
    ColdDay {
        /// The shard.
        shard: ShardId,
        /// The day.
        day: Day,
    },
    /// An earlier part of the same request has no final result.
    #[error("shard {0} has not applied earlier samples")]
    EarlierPart(ShardId),
    /// The shard was removed during the request.
    #[error("shard {0} no longer exists: its workspace was deleted, or all its samples have expired")]
    Deleted(ShardId),
    /// The leader cannot accept the part now, for the reason that it gives.
    #[error("{0}")]
    Unavailable(String),
}

impl RouteError {
    /// Returns the label value that counts this error.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::NotSent | Self::EarlierPart(_) => "not_sent",
            Self::NoLeader(_) => "no_leader",
            Self::QueueFull(_) => "overloaded",
            Self::NoResponse(_) => "no_answer",
            Self::UnknownSeries(_) => "unresolved",
            Self::ColdDay { .. } | Self::Deleted(_) | Self::Unavailable(_) => "unavailable",
        }
    }
}

/// The result of a part after all attempts.
#[derive(Clone, Debug, PartialEq)]
pub enum PartOutcome {
    /// The shard's verdict.
    Final(PartVerdict),
    /// Nothing was appended: the shard does not know a series whose labels the rows lack.
    NeedsLabels,
    /// The shard skipped rows that belong to other shards. The request must be split again with a newer map.
    StaleMap(PartVerdict),
    /// The error of the last attempt.
    Unfinished(RouteError),
}

impl PartOutcome {
    /// Samples that are stored because of the part, as far as it is known.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        match self {
            Self::Final(verdict) | Self::StaleMap(verdict) => u64::from(verdict.accepted),
            Self::NeedsLabels | Self::Unfinished(_) => 0,
        }
    }

    /// Removes the names of the metric and label that grew, which may be outside the label scope of the sender.
    pub(crate) fn hide_growth(&mut self) {
        if let Self::Final(PartVerdict { excess: Some(excess), .. }) = self {
            excess.growth.clear();
        }
    }

    /// Counts the samples that met another value at their timestamp as stored before, for a writer whose first sample of a slot stands.
    pub(crate) fn accept_duplicates(&mut self) {
        let Self::Final(verdict) = self else { return };
        verdict.unchanged += std::mem::take(&mut verdict.rejected[Refusal::Duplicate as usize]);
        let Some(duplicate) = verdict.first_error.take_if(|error| error.kind == Refusal::Duplicate) else { return };
        // The shard has named only the first series that it refused.
        let other = Refusal::ALL.into_iter().find(|kind| verdict.rejected[*kind as usize] > 0);
        verdict.first_error = other.map(|kind| FirstError { kind, labels: "of this scrape".to_owned(), ..duplicate });
    }

    /// Samples that were ignored because another HA replica is elected.
    #[must_use]
    pub fn deduplicated(&self) -> u64 {
        match self {
            Self::Final(verdict) | Self::StaleMap(verdict) => u64::from(verdict.deduplicated),
            Self::NeedsLabels | Self::Unfinished(_) => 0,
        }
    }
}
