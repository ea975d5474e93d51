//! Why a read lacks cold days, and what its client is told.

use super::fetch::FetchError;
use super::{ColdError, date};
use crate::read::downloads::OverLimit;
use crate::read::fragment_service::ReadError;
use crate::shard::LocalShard;
use objects::ObjectError;
use tsdb::cold::ColdObject;
use tsdb::store::Day;

/// Runs of days that an error names.
const RUNS_MAX: usize = 8;

/// Why a read lacks cold days.
#[derive(Debug)]
pub(super) enum Failure {
    /// The cache lacks something, and the request may not download.
    NotCached,
    /// The read needs something that its plan did not have, because a day has cooled since.
    Unplanned,
    Timeout,
    Cancelled,
    Limit(OverLimit),
    /// This object is missing or damaged.
    Damaged(Box<ColdObject>, ColdError),
    /// The store did not return the object with this stem. The cause may be the object or the store.
    Unread(String, ColdError),
    Other(ColdError),
}

impl From<ColdError> for Failure {
    fn from(error: ColdError) -> Self {
        Self::Other(error)
    }
}

impl From<OverLimit> for Failure {
    fn from(error: OverLimit) -> Self {
        Self::Limit(error)
    }
}

impl Failure {
    pub(super) fn of_object(object: &ColdObject, error: FetchError) -> Self {
        match error {
            FetchError::Cold(error) if error.is_damage() => Self::Damaged(Box::new(object.clone()), error),
            FetchError::Cold(error) if error.is_read_of(&object.stem) => Self::Unread(object.stem.clone(), error),
            FetchError::Cold(error) => Self::Other(error),
            FetchError::Limit(error) => Self::Limit(error),
        }
    }

    /// Logs the cause, and returns the error of a read that lacks `days`, which must be in order. The error omits what the store said,
    /// because that names buckets and endpoints.
    pub(super) fn into_read_error(self, local: &LocalShard, days: &[Day]) -> ReadError {
        let shard = local.id;
        let cold = |days: &[Day], cause: &str| {
            let reason = format!("cannot read {} of shard {shard} from the cold store: {cause}", describe(days));
            ReadError::Cold { reason }
        };
        match self {
            Self::NotCached => ReadError::NeedsDownload,
            Self::Unplanned => ReadError::Unavailable { shard, reason: format!("the cache lacks {}", describe(days)) },
            Self::Cancelled => ReadError::Cancelled,
            Self::Limit(error) => error.into(),
            Self::Timeout => cold(days, "it did not answer in time"),
            Self::Damaged(object, error) => {
                tracing::error!(%shard, %error, "a read found a cold object missing or damaged");
                local.cold.suspect(&object.stem);
                local.cold.plan_now();
                let is_archived = matches!(error, ColdError::Object(error) if error.is_archived());
                cold(&[object.day], if is_archived { "the object is archived" } else { "the object is missing or damaged" })
            }
            Self::Unread(stem, error) => {
                local.cold.suspect(&stem);
                local.cold.plan_now();
                Self::Other(error).into_read_error(local, days)
            }
            // These are faults of this node, so another replica may answer.
            Self::Other(error @ (ColdError::Key { .. } | ColdError::Unavailable { .. } | ColdError::NotAdopted)) => {
                ReadError::Unavailable { shard, reason: cold(days, &error.to_string()).to_string() }
            }
            Self::Other(error) => {
                tracing::warn!(%shard, days = describe(days), %error, "a read failed on the cold store");
                match error {
                    ColdError::Object(ObjectError::Store { .. }) => cold(days, "a request failed; the node's log has the cause"),
                    error => cold(days, &error.to_string()),
                }
            }
        }
    }
}

/// Names days by their dates in UTC, as in "2026-01-01 to 2026-01-03, 2026-01-07".
fn describe(days: &[Day]) -> String {
    let text = |run: &[Day]| match run {
        [first, .., last] => format!("{} to {}", date(*first), date(*last)),
        _ => run.iter().copied().map(date).collect(),
    };
    let mut runs: Vec<String> = days.chunk_by(|a, b| a.0.checked_add(1) == Some(b.0)).take(RUNS_MAX + 1).map(text).collect();
    if let Some(rest) = runs.get_mut(RUNS_MAX) {
        "and later days".clone_into(rest);
    }
    runs.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_days_are_named_as_a_range_and_the_list_is_bounded() {
        assert_eq!(describe(&[0, 1, 2, 6].map(Day)), "1970-01-01 to 1970-01-03, 1970-01-07");
        let many: Vec<Day> = (0..100).map(|number| Day(2 * number)).collect();
        assert!(describe(&many).ends_with("1970-01-15, and later days"));
    }
}
