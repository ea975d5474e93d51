//! Answers 503 to a write that is refused for a cause that ends without the sender's owner (`invariants.md` C7).

use super::Refusal;
use crate::http::error::{ApiError, ErrorType};
use crate::routes::Endpoint;
use crate::{ApiHandle, metrics};
use auth::Credentials;
use auth::retry::{ClusterFacts, GRACE_MS, Retry};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use meta::MetaState;
use meta::backup::{Job, JobState, Task};
use model::{Timestamp, WorkspaceId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// How long an empty cluster waits for a restore to start, and a failed restore to be resumed.
const RESTORE_WAIT_MS: i64 = 3_600_000;
/// Keys whose refusals are remembered. When there are more, all are forgotten, which only lengthens their retries.
const KEYS_MAX: usize = 4096;
/// A key that was not refused for this long starts over.
const QUIET: Duration = Duration::from_millis(GRACE_MS.unsigned_abs());

/// The monotonic times of the first and the last refusal of each access key, by its hash.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    hasher: RandomState,
    times: Mutex<HashMap<u64, (Duration, Duration)>>,
}

impl Refusals {
    /// Notes a refusal, and returns the time since the first one.
    fn note(&self, key: &str, now: Duration) -> Duration {
        let (key, mut times) = (self.hasher.hash_one(key), self.times.lock());
        if times.len() >= KEYS_MAX && !times.contains_key(&key) {
            times.clear();
        }
        let first = times.get(&key).filter(|(_, last)| now.saturating_sub(*last) < QUIET).map_or(now, |(first, _)| *first);
        times.insert(key, (first, now));
        now.saturating_sub(first)
    }

    /// Returns `refusal`, or its retryable form if the request is a write whose sender should repeat it.
    pub(super) fn for_sender(&self, node: &ApiHandle, endpoint: Endpoint, credentials: &Credentials, refusal: Refusal) -> Refusal {
        let error = match refusal {
            Refusal::Credentials(error) if is_sent_once(endpoint) => error,
            other => return other,
        };
        let (meta, now_ms) = (node.cluster().meta().get(), node.cluster().clock().now_ms());
        let cluster = ClusterFacts {
            began_ms: meta.backup.restored_sessions.as_ref().map_or_else(|| bootstrapped_ms(&meta, now_ms), |restored| restored.at_ms),
            awaits_restore: awaits_restore(node, &meta, now_ms),
            is_clock_in_doubt: node.cluster().time().now().is_err(),
        };
        let is_retried = match node.gate().with_view(node, &meta, |view| view.retry(credentials, &error, cluster)) {
            Retry::Never => false,
            Retry::Meanwhile => true,
            Retry::Until(end_ms) => now_ms < end_ms,
            Retry::For(ms) => {
                self.note(credentials.access_key_id().unwrap_or(""), node.cluster().clock().monotonic())
                    < Duration::from_millis(ms.unsigned_abs())
            }
        };
        if is_retried {
            metrics::count_refused_write("credentials");
            Refusal::CredentialsForNow(error)
        } else {
            Refusal::Credentials(error)
        }
    }
}

/// Replaces the 404 of a write with 503 while a restore may still bring its workspace.
pub(crate) fn unless_restoring(node: &ApiHandle, endpoint: Endpoint, response: Response) -> Response {
    if response.status() == StatusCode::NOT_FOUND
        && is_sent_once(endpoint)
        && awaits_restore(node, &node.cluster().meta().get(), node.cluster().clock().now_ms())
    {
        return ApiError::new(ErrorType::Unavailable, "the workspace does not exist, but a restore may still bring it back")
            .into_response();
    }
    response
}

/// Whether the client drops the samples of a refused request. An import can be run again.
const fn is_sent_once(endpoint: Endpoint) -> bool {
    matches!(endpoint, Endpoint::RemoteWrite | Endpoint::Otlp(_))
}

fn bootstrapped_ms(meta: &MetaState, now_ms: Timestamp) -> Timestamp {
    meta.workspaces.get(WorkspaceId::DEFAULT).map_or(now_ms, |workspace| workspace.created_ms)
}

/// Whether a restore has yet to bring its workspaces and identities, or the cluster is new and empty and has a backup store.
pub(super) fn awaits_restore(node: &ApiHandle, meta: &MetaState, now_ms: Timestamp) -> bool {
    let is_recent = |time_ms: Timestamp| now_ms.saturating_sub(time_ms) < RESTORE_WAIT_MS;
    let is_preparing = |job: &Job| {
        let is_alive = job.state == JobState::Running || (job.state == JobState::Failed && is_recent(job.updated_ms));
        matches!(job.task, Task::Restore(_)) && is_alive && job.progress.cursor.is_none()
    };
    let is_empty =
        || meta.directory.users.is_empty() && meta.directory.roles.is_empty() && meta.workspaces.values().all(|one| one.is_built_in());
    meta.backup.jobs.iter().any(is_preparing)
        || (node.cluster().config().backup.store.location.is_some() && is_recent(bootstrapped_ms(meta, now_ms)) && is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_timed_from_the_first_until_a_key_is_quiet() {
        let (refusals, minutes) = (Refusals::default(), |count: u64| Duration::from_secs(60 * count));
        for (key, at, since) in [("a", 1, 0), ("a", 11, 10), ("b", 12, 0), ("a", 21, 20), ("a", 40, 0)] {
            assert_eq!(refusals.note(key, minutes(at)), minutes(since), "{key} at {at}");
        }
        for key in 0..2 * KEYS_MAX {
            refusals.note(&key.to_string(), minutes(41));
        }
        assert!(refusals.times.lock().len() <= KEYS_MAX);
    }
}
