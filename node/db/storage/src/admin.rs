//! Deletes and what is left of them on disk: brought to every shard of a workspace, done when all have done it (`invariants.md` C8, C14).

use crate::read::fragment_service::{KnownMap, ready};
use crate::read::scatter::{sets_from_wire, sets_to_wire, shards_in_range};
use crate::shard::LocalShard;
use crate::shard::twin::Twin;
use crate::{StorageHandle, removals};
use base::task;
use bytes::Bytes;
use cluster::meta_client::{MetaError, newest};
use cluster::peers::{header, request};
use futures::future::{BoxFuture, join_all, try_join_all};
use meta::state::WorkspaceRecord;
use model::planted::{self, Bug};
use model::time::format_time;
use model::{Matcher, ShardId, StoreId, Timestamp};
use proto::node::{AdminReply, AdminRequest, SeriesNewest, admin_request};
use raft::ProposeError;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinError;
use tokio::time::Instant;
use tonic::{Response, Status};
use tsdb::entry::{Delete, DeleteError};
use tsdb::error::StoreError;
use tsdb::shard::TOMBSTONES_MAX;
use tsdb::store::Day;
use tsdb::verdict::ApplyResponse;

/// How long a delete looks for the leaders of its shards.
const DELETE_BUDGET: Duration = Duration::from_secs(30);
/// How long one of several attempts may take.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
/// How long a change of shards waits for all of them.
const BARRIER_BUDGET: Duration = Duration::from_secs(15);
/// How long a request waits for all shards to follow an undo or a purge.
const FOLLOW_BUDGET: Duration = Duration::from_secs(10);
/// How long a write waits for the HA election of another shard.
const ELECTION_BUDGET: Duration = Duration::from_secs(3);
/// How long replicas may take to rewrite what deletes touch.
const CLEAN_BUDGET: Duration = Duration::from_secs(3600);
/// How long that request waits for new cold objects. Their replacement continues after it has failed.
const REPLACEMENT_WAIT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);

/// Why an administrative request was not done.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AdminError {
    /// The workspace is not known any more.
    #[error("the workspace no longer exists")]
    NoWorkspace,
    /// The delete cannot be an entry.
    #[error(transparent)]
    Delete(#[from] DeleteError),
    /// The meta group has not answered.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// The change would exceed a limit, or a ceiling of the workspace.
    #[error("{reason}")]
    Refused {
        /// Which one.
        reason: String,
    },
    /// A shard, or a replica of it, did not do it in time; others may have.
    #[error("shard {shard} is unavailable: {reason}")]
    Unavailable {
        /// Which shard.
        shard: ShardId,
        /// What the last attempt met.
        reason: String,
    },
}

/// What is asked of one shard.
#[derive(Clone, Debug)]
struct Asked<'a> {
    workspace: &'a str,
    known_revision: u64,
    kind: admin_request::Kind,
    matcher_sets: &'a [Vec<Matcher>],
    start_ms: Timestamp,
    end_ms: Timestamp,
    series: &'a [u32],
    ha_cluster: &'a str,
    ha_filler: Option<&'a str>,
    removal: Option<u64>,
    meta_revision: u64,
}

impl<'a> Asked<'a> {
    /// A request about all times, without matchers.
    fn new(workspace: &'a str, known_revision: u64, kind: admin_request::Kind) -> Self {
        Self {
            workspace,
            known_revision,
            kind,
            matcher_sets: &[],
            start_ms: i64::MIN,
            end_ms: i64::MAX,
            series: &[],
            ha_cluster: "",
            ha_filler: None,
            removal: None,
            meta_revision: 0,
        }
    }

    fn message(&self, node: &StorageHandle, shard: ShardId, left: Duration) -> AdminRequest {
        AdminRequest {
            header: Some(header(&node.cluster().cluster_id(), node.cluster().store_id().0, left)),
            workspace: self.workspace.to_owned(),
            shard: shard.0,
            known_revision: self.known_revision,
            kind: self.kind.into(),
            matcher_sets: sets_to_wire(self.matcher_sets),
            start_ms: self.start_ms,
            end_ms: self.end_ms,
            series: self.series.to_vec(),
            ha_cluster: self.ha_cluster.to_owned(),
            ha_filler: self.ha_filler.map(str::to_owned),
            removal: self.removal,
            meta_revision: self.meta_revision,
        }
    }

    async fn ask(&self, node: &Arc<StorageHandle>, shard: ShardId, store: StoreId, deadline: Instant) -> Result<AdminReply, String> {
        let left = deadline.saturating_duration_since(Instant::now());
        let message = self.message(node, shard, left);
        if store == node.cluster().store_id() {
            return serve(node, &message, left).await.map_err(|status| status.message().to_owned());
        }
        let address = node.cluster().others().remove(&store).ok_or_else(|| format!("store {store} is not known"))?;
        let mut client = node.cluster().peers().client(&address).map_err(|e| e.to_string())?;
        client.admin(request(message, left)).await.map(Response::into_inner).map_err(|status| status.message().to_owned())
    }
}

/// The samples that a delete selects.
#[derive(Clone, Copy, Debug)]
pub struct Selection<'a> {
    /// A series has to satisfy one of the sets.
    pub matcher_sets: &'a [Vec<Matcher>],
    /// The first timestamp.
    pub start_ms: Timestamp,
    /// The last timestamp.
    pub end_ms: Timestamp,
}

impl Selection<'_> {
    /// Checks that it fits into an entry and into a shard.
    pub(crate) fn check(&self) -> Result<(), AdminError> {
        if self.matcher_sets.len() > TOMBSTONES_MAX {
            let reason = format!("the delete has {} selectors, which exceeds the limit of {TOMBSTONES_MAX}", self.matcher_sets.len());
            return Err(AdminError::Refused { reason });
        }
        let matcher_sets = self.matcher_sets.to_vec();
        tsdb::entry::delete(&Delete { known_revision: 0, first_ms: self.start_ms, last_ms: self.end_ms, matcher_sets })?;
        Ok(())
    }
}

/// Deletes the selected samples that were written before the call. Every read that begins after it returns sees the delete. With the ID
/// of a `removal`, they stay stored until that is final.
///
/// # Errors
/// See [`AdminError`]; some shards may have deleted their share.
pub fn delete_series<'a>(
    node: &'a Arc<StorageHandle>,
    workspace: &'a str,
    selection: Selection<'a>,
    removal: Option<u64>,
) -> BoxFuture<'a, Result<(), AdminError>> {
    Box::pin(async move {
        selection.check()?;
        let Selection { matcher_sets, start_ms, end_ms } = selection;
        let deadline = Instant::now() + DELETE_BUDGET;
        let mut done: BTreeSet<ShardId> = BTreeSet::new();
        for attempt in 0.. {
            // Looked up anew each time: a shard that knows a newer map refuses until this node knows it too.
            let known = node.cluster().meta().workspace(workspace).ok_or(AdminError::NoWorkspace)?;
            let known_revision = known.record.decided_rev;
            let kind = admin_request::Kind::Delete;
            let asked = Asked { matcher_sets, start_ms, end_ms, removal, ..Asked::new(workspace, known_revision, kind) };
            let mut meant = shards_in_range(&known.record, start_ms, end_ms);
            if planted::is(Bug::DeleteByNewestMap) {
                meant.retain(|shard| known.record.current_shards().contains(&shard.0));
            }
            let open: Vec<ShardId> = meant.difference(&done).copied().collect();
            let outcomes = join_all(open.iter().map(|shard| ask_leader(node, &asked, *shard, attempt, deadline))).await;
            let mut failed = None;
            for (shard, outcome) in open.into_iter().zip(outcomes) {
                match outcome {
                    Ok(_) => drop(done.insert(shard)),
                    Err(reason) => failed = Some(AdminError::Unavailable { shard, reason }),
                }
            }
            let Some(error) = failed else { return Ok(()) };
            let is_out_of_room = matches!(&error, AdminError::Unavailable { shard, .. } if node.cluster().is_out_of_room(*shard));
            if is_out_of_room || Instant::now() + PAUSE >= deadline {
                return Err(error);
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(AdminError::NoWorkspace)
    })
}

/// Asks the shard's leader, as far as it is known, once.
async fn ask_leader(
    node: &Arc<StorageHandle>,
    asked: &Asked<'_>,
    shard: ShardId,
    attempt: usize,
    deadline: Instant,
) -> Result<AdminReply, String> {
    let meta = node.cluster().meta().get();
    let store = node.leaders().leader(node, &meta, shard, attempt).ok_or_else(|| "its replicas are not known".to_owned())?;
    // One that hangs is left for another.
    let until = deadline.min(Instant::now() + ATTEMPT_MAX);
    let outcome = match tokio::time::timeout_at(until, asked.ask(node, shard, store, until)).await {
        Ok(outcome) => outcome,
        Err(_) => Err(format!("store {store} did not respond in time")),
    };
    if outcome.is_err() {
        node.leaders().note(shard, None);
    }
    outcome
}

/// The newest sample that any current shard of a workspace ever took, behind a read barrier of each.
///
/// # Errors
/// See [`AdminError`]: one that does not answer fails the call.
pub async fn newest_sample(node: &Arc<StorageHandle>, workspace: &str) -> Result<Timestamp, AdminError> {
    let replies = sample_bounds(node, workspace, WorkspaceRecord::current_shards).await?;
    Ok(replies.into_iter().filter_map(|reply| reply.newest_ms).max().unwrap_or(Timestamp::MIN))
}

/// The lowest [`tsdb::Shard::oldest_held_ms`] in the oldest generation of a workspace, behind read barriers.
///
/// # Errors
/// As [`newest_sample`].
pub async fn oldest_sample(node: &Arc<StorageHandle>, workspace: &str) -> Result<Option<Timestamp>, AdminError> {
    let replies = sample_bounds(node, workspace, WorkspaceRecord::oldest_shards).await?;
    Ok(replies.into_iter().filter_map(|reply| reply.oldest_ms).min())
}

async fn sample_bounds(
    node: &Arc<StorageHandle>,
    workspace: &str,
    shards_of: fn(&WorkspaceRecord) -> &[u64],
) -> Result<Vec<AdminReply>, AdminError> {
    let known = node.cluster().meta().workspace(workspace).ok_or(AdminError::NoWorkspace)?;
    let asked = Asked::new(workspace, known.record.decided_rev, admin_request::Kind::NewestSample);
    let deadline = Instant::now() + BARRIER_BUDGET;
    try_join_all(shards_of(&known.record).iter().map(|shard| ask_until(node, &asked, ShardId(*shard), deadline))).await
}

/// Returns [`tsdb::Shard::election`] of a shard, behind a read barrier.
pub(crate) async fn ha_election(
    node: &Arc<StorageHandle>,
    workspace: &str,
    shard: ShardId,
    ha_cluster: &str,
) -> Result<Option<Bytes>, AdminError> {
    let asked = Asked { ha_cluster, ..Asked::new(workspace, 0, admin_request::Kind::HaElection) };
    Ok(ask_until(node, &asked, shard, Instant::now() + ELECTION_BUDGET).await?.ha_election)
}

/// Asks the leader of the `first` shard for the turn to fill the gaps of an HA election, and returns whether `twin` has it.
pub(crate) async fn take_ha_turn(node: &Arc<StorageHandle>, workspace: &str, first: ShardId, twin: &Twin) -> Result<bool, AdminError> {
    let kind = admin_request::Kind::HaElection;
    let asked = Asked { ha_cluster: &twin.cluster, ha_filler: Some(&twin.replica), ..Asked::new(workspace, 0, kind) };
    Ok(ask_until(node, &asked, first, Instant::now() + ELECTION_BUDGET).await?.has_ha_turn)
}

/// Waits until all shards of a workspace have followed the removals that were decided before the call.
///
/// # Errors
/// The first shard that has not followed in time. It follows as soon as it has a leader.
pub fn await_removals<'a>(node: &'a Arc<StorageHandle>, workspace: &'a str) -> BoxFuture<'a, Result<(), AdminError>> {
    Box::pin(async move {
        let meta = newest(node.cluster()).await?;
        let record = meta.workspaces.get(workspace).ok_or(AdminError::NoWorkspace)?;
        let asked = Asked { meta_revision: meta.revision, ..Asked::new(workspace, 0, admin_request::Kind::FollowRemovals) };
        let deadline = Instant::now() + FOLLOW_BUDGET;
        let shards = shards_in_range(record, i64::MIN, i64::MAX);
        try_join_all(shards.into_iter().map(|shard| ask_until(node, &asked, shard, deadline))).await.map(drop)
    })
}

/// Asks the shard's leader until it answers, or until the deadline.
async fn ask_until(node: &Arc<StorageHandle>, asked: &Asked<'_>, shard: ShardId, deadline: Instant) -> Result<AdminReply, AdminError> {
    let mut attempt = 0;
    loop {
        match ask_leader(node, asked, shard, attempt, deadline).await {
            Ok(reply) => return Ok(reply),
            Err(reason) if Instant::now() + PAUSE >= deadline => return Err(AdminError::Unavailable { shard, reason }),
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
        attempt += 1;
    }
}

/// Asks the replica of one store what [`tsdb::Shard::newest_on`] tells, for a repair of the day here. Nothing comes from a node that does not
/// know the question.
///
/// # Errors
/// Why there is no answer.
pub async fn newest_on(
    node: &Arc<StorageHandle>,
    local: &LocalShard,
    store: StoreId,
    day: Day,
    series: &[u32],
    deadline: Instant,
) -> Result<Vec<(u32, Timestamp)>, String> {
    let (workspace, kind) = (local.workspace.as_str(), admin_request::Kind::NewestSample);
    let (start_ms, end_ms) = (day.first_ms(), day.last_ms());
    let asked = Asked { start_ms, end_ms, series, ..Asked::new(workspace, 0, kind) };
    match tokio::time::timeout_at(deadline, asked.ask(node, local.id, store, deadline)).await {
        Ok(reply) => Ok(reply?.series.into_iter().map(|one| (one.series, one.newest_ms)).collect()),
        Err(_) => Err(format!("store {store} did not respond in time")),
    }
}

/// Has every replica of every shard rewrite what deletes touch, so that nothing of it is left on any disk.
///
/// # Errors
/// See [`AdminError`]; all other replicas have done it, or tried.
pub fn clean_tombstones<'a>(node: &'a Arc<StorageHandle>, workspace: &'a str) -> BoxFuture<'a, Result<(), AdminError>> {
    Box::pin(async move {
        let known = node.cluster().meta().workspace(workspace).ok_or(AdminError::NoWorkspace)?;
        let known_revision = known.record.decided_rev;
        let kind = admin_request::Kind::CleanTombstones;
        let asked = Asked::new(workspace, known_revision, kind);
        let meta = node.cluster().meta().get();
        let deadline = Instant::now() + CLEAN_BUDGET;
        let replicas = shards_in_range(&known.record, i64::MIN, i64::MAX).into_iter().flat_map(|shard| {
            let replicas = meta.shards.get(&shard.0).map(|record| record.replicas.clone()).unwrap_or_default();
            replicas.into_iter().map(move |replica| (shard, StoreId(replica.store)))
        });
        let asked = &asked;
        let cleaned = join_all(replicas.map(|(shard, store)| async move {
            let unavailable = |reason| AdminError::Unavailable { shard, reason: format!("store {store}: {reason}") };
            asked.ask(node, shard, store, deadline).await.map_err(unavailable)
        }));
        cleaned.await.into_iter().try_for_each(|outcome| outcome.map(drop))
    })
}

async fn clean(node: &StorageHandle, local: &LocalShard) -> Result<Result<(), StoreError>, JoinError> {
    let (_alone, shard) = (node.acquire_rewrite_permit().await, Arc::clone(&local.shard));
    node.cluster().blocking_until_shutdown(move |stop| shard.clean_tombstones(stop)).await
}

/// Waits briefly for the leader to replace the cold objects that hold deleted samples. Returns whether it has.
async fn await_replacements(local: &LocalShard) -> bool {
    local.cold.plan_now();
    let deadline = Instant::now() + REPLACEMENT_WAIT;
    while Instant::now() < deadline {
        tokio::time::sleep(PAUSE).await;
        let shard = Arc::clone(&local.shard);
        if task::blocking(move || shard.has_due_cold_deletes()).await.is_ok_and(|is_due| !is_due) {
            return true;
        }
    }
    false
}

/// Why something of what was deleted is still on this disk.
fn not_cleaned(error: &StoreError) -> Status {
    let StoreError::Quarantined { day, .. } = error else { return Status::unavailable(error.to_string()) };
    let day = format_time(Day(*day).first_ms());
    let (date, _) = day.split_once('T').unwrap_or((&day, ""));
    Status::unavailable(format!("deleted samples of {date} are still on disk: the day is damaged and awaits repair"))
}

/// Does what a node asks of this one's replica.
///
/// # Errors
/// `UNAVAILABLE` if the replica is not here, does not lead or cannot do it now; see `AdminRequest` for the others.
#[allow(clippy::result_large_err)]
pub fn serve<'a>(node: &'a Arc<StorageHandle>, request: &'a AdminRequest, left: Duration) -> BoxFuture<'a, Result<AdminReply, Status>> {
    Box::pin(async move {
        let shard = ShardId(request.shard);
        let local = node.shards().get(shard).ok_or_else(|| Status::unavailable(format!("shard {shard} has no replica on this node")))?;
        if local.workspace.as_str() != request.workspace {
            return Err(Status::permission_denied(format!("shard {shard} does not belong to workspace {}", request.workspace)));
        }
        match request.kind() {
            admin_request::Kind::Delete => {
                let matcher_sets = sets_from_wire(&request.matcher_sets)?;
                if !local.shard.takes_deletes(matcher_sets.len()) {
                    return Err(Status::resource_exhausted("too many deletes are pending: call clean_tombstones to apply them"));
                }
                let known_revision = request.known_revision;
                let delete = Delete { known_revision, first_ms: request.start_ms, last_ms: request.end_ms, matcher_sets };
                let payload = request.removal.map_or_else(|| tsdb::entry::delete(&delete), |id| tsdb::entry::undoable_delete(id, &delete));
                let payload = payload.map_err(|e| Status::invalid_argument(e.to_string()))?;
                let status = local.group.status();
                if !status.is_leader {
                    return Err(Status::unavailable("the replica is not the leader"));
                }
                // A delete makes room, so it is taken as long as followers with as little would take it.
                if node.cluster().disk_state().is_reserve_spent() {
                    return Err(Status::unavailable("too little free disk space"));
                }
                let response =
                    local.group.propose(payload, Some(status.term)).await.map_err(|e: ProposeError| Status::unavailable(e.to_string()))?;
                let response = ApplyResponse::decode(&response).map_err(|e| Status::internal(e.to_string()))?;
                if response.parts.iter().all(tsdb::PartVerdict::is_final) {
                    return Ok(AdminReply::default());
                }
                Err(Status::failed_precondition("the shard has a newer map"))
            }
            admin_request::Kind::CleanTombstones => {
                let unavailable = |e: &dyn std::fmt::Display| Status::unavailable(e.to_string());
                let deadline = Instant::now() + left;
                ready(node, &local, KnownMap::ANY, deadline).await.map_err(|e| unavailable(&e))?;
                let mut cleaned = clean(node, &local).await;
                if matches!(cleaned, Ok(Err(StoreError::ColdDeletes { .. }))) && await_replacements(&local).await {
                    cleaned = clean(node, &local).await;
                }
                cleaned.map_err(|e| unavailable(&e))?.map_err(|e| not_cleaned(&e))?;
                Ok(AdminReply::default())
            }
            admin_request::Kind::NewestSample => {
                let deadline = Instant::now() + left;
                ready(node, &local, KnownMap::ANY, deadline).await.map_err(|e| Status::unavailable(e.to_string()))?;
                let newest_ms = local.shard.newest_sample_ms();
                let Some(day) = Day::of(request.start_ms).filter(|_| !request.series.is_empty()) else {
                    return Ok(AdminReply { newest_ms, oldest_ms: local.shard.oldest_held_ms(), ..AdminReply::default() });
                };
                let series = request.series.clone();
                let told = task::blocking(move || local.shard.newest_on(day, &series)).await;
                let told = told.map_err(|e| Status::unavailable(e.to_string()))?.map_err(|e| Status::unavailable(e.to_string()))?;
                let series = told.into_iter().map(|(series, newest_ms)| SeriesNewest { series, newest_ms }).collect();
                Ok(AdminReply { newest_ms, series, ..AdminReply::default() })
            }
            admin_request::Kind::FollowRemovals => {
                let deadline = Instant::now() + left;
                ready(node, &local, KnownMap::ANY, deadline).await.map_err(|e| Status::unavailable(e.to_string()))?;
                while !removals::has_followed(node, &local, request.meta_revision) {
                    if Instant::now() + PAUSE >= deadline {
                        return Err(Status::unavailable("it has not applied the decision yet"));
                    }
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(AdminReply::default())
            }
            admin_request::Kind::HaElection => {
                ready(node, &local, KnownMap::ANY, Instant::now() + left).await.map_err(|e| Status::unavailable(e.to_string()))?;
                let has_ha_turn = match &request.ha_filler {
                    Some(_) if !local.group.is_leader() => return Err(Status::unavailable("the replica is not the leader")),
                    Some(replica) => local.ha_turns.take(Instant::now(), &request.ha_cluster, replica),
                    None => false,
                };
                Ok(AdminReply { ha_election: local.shard.election(&request.ha_cluster), has_ha_turn, ..AdminReply::default() })
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn c14_a_day_of_which_deletes_are_not_carried_out_is_named() {
        let status = not_cleaned(&StoreError::Quarantined { part: 7, day: 20_000 });
        assert_eq!(status.code(), tonic::Code::Unavailable);
        assert!(status.message().contains("of 2024-10-04 are still on disk"), "{status}");
    }
}
