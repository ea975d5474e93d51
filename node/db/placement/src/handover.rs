//! Transfers the leadership of a group to a live voter.

use crate::{PlacementHandle, metrics};
use cluster::health::Candidacy;
use model::{ReplicaId, StoreId};
use raft::{GroupStatus, MembershipError};
use std::time::Duration;

/// Time in which a voter takes a leadership over that it was handed.
const TAKE_OVER_MAX: Duration = Duration::from_millis(500);
/// Time in which a replica must accept the request for a transfer.
const REQUEST_MAX: Duration = Duration::from_secs(2);
/// A target may lag so many entries.
const LAG_MAX: u64 = 128;

/// A voter that could lead in this replica's place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Heir {
    pub(crate) replica: ReplicaId,
    pub(crate) store: StoreId,
    /// Entries that it lacks, as far as is known.
    pub(crate) lag: u64,
    /// Whether it would rather not lead, as on probation.
    pub(crate) is_unfit: bool,
}

/// Who could lead a group that is led here: the voters that answer, are fit, and lack little.
///
/// A leader with a full disk takes no writes at all, so it also accepts an unfit voter that stays and has free space.
pub(crate) fn heirs<'a>(node: &'a PlacementHandle, status: &'a GroupStatus) -> impl Iterator<Item = Heir> + 'a {
    let health = node.cluster().health();
    let is_full = node.cluster().disk_state().is_full();
    let last = status.last_log_index.unwrap_or(0);
    let others = status.voters.iter().filter(|(replica, _)| status.is_leader && **replica != status.replica);
    others.filter_map(move |(replica, store)| {
        let candidacy = health.candidacy(*store);
        let lag = last.saturating_sub(status.matched.get(replica).copied().flatten().unwrap_or(0));
        let is_unfit = candidacy != Candidacy::Fit;
        let is_heir = lag <= LAG_MAX && (!is_unfit || (is_full && candidacy == Candidacy::LastResort));
        is_heir.then_some(Heir { replica: *replica, store: *store, lag, is_unfit })
    })
}

/// Asks a voter to lead in this replica's place. Until it does, nobody takes writes; if it does not, this replica stands for election again.
/// Returns whether the voter took over in time.
pub(crate) async fn hand_over(node: &PlacementHandle, group: &raft::Group, Heir { replica, store, .. }: Heir) -> bool {
    let term = group.status().term;
    // A replica whose disk hangs takes no commands.
    if let Err(e) = tokio::time::timeout(REQUEST_MAX, group.transfer_leader(replica)).await.unwrap_or(Err(MembershipError::Stopped)) {
        tracing::debug!(shard = %group.shard(), %store, error = %e, "cannot transfer leadership");
        metrics::count_leader_transfer("refused");
        return false;
    }
    let mut status = group.watch();
    // What is watched may lag behind, and tell of a time before this replica led.
    let taken = status.wait_for(|status| status.term > term);
    let is_taken = tokio::time::timeout(TAKE_OVER_MAX + group.sync_allowance(), taken).await.is_ok();
    metrics::count_leader_transfer(if is_taken { "taken" } else { "not_taken" });
    if is_taken {
        tracing::info!(shard = %group.shard(), %store, "leadership transferred");
    } else if group.status().is_leader && !node.cluster().health().is_impaired() {
        // An impaired node tries again in every round, and has logged the cause.
        tracing::warn!(shard = %group.shard(), %store, "leadership transfer timed out");
    }
    is_taken
}
