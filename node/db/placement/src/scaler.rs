//! Brings generations of shard maps to the shards and their answers to the meta group (`invariants.md` C8).
//!
//! ```text
//! begin (any node) -> barrier of all current shards -> BeginScale -> pending
//! leader of each shard:  Fence -> taken? -> AcceptFence, or AbortScale        -> decided, once for each revision
//! leader of meta group:  AbortScale when `decide_by` has passed
//! leader of each shard:  Open, where a decided generation is missing; Unfence, where one was aborted
//! ```
//!
//! Every step follows from what the meta group and the shard hold, so that whoever leads next goes on from where the last one stopped.

use crate::PlacementHandle;
use cluster::meta_client::{MetaError, propose};
use cluster::view::Workspace;
use futures::future::BoxFuture;
use limits::usage::{self, UsageError};
use meta::state::{MetaState, ScaleReason, WorkspaceRecord};
use meta::{MetaCommand, MetaResponse};
use model::{Generation, ShardId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::admin::{self, AdminError};
use storage::shard::LocalShard;
use tsdb::shard::{FenceState, MapState};

/// How often a node looks whether a shard that it leads lacks something.
const ROUND: Duration = Duration::from_millis(250);
/// How long one entry may take before it is tried again.
const STEP_TIME_MAX: Duration = Duration::from_secs(5);
/// Part of the lead that is left between the decision and the first millisecond of a generation.
const DECIDE_SHARE: u32 = 5;
/// Leads from the beginning of one generation to that of the next, at least.
pub(super) const LEADS_BETWEEN: u32 = 8;
/// How long after retention generations are kept, in milliseconds.
const RETIRE_MARGIN_MS: i64 = 24 * 3_600_000;

/// Why a workspace does not get another number of shards.
#[derive(Debug, thiserror::Error)]
pub enum ScaleError {
    /// A shard does not answer: before all do, nothing begins.
    #[error(transparent)]
    Shard(#[from] AdminError),
    /// The meta group does not answer.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// This node does not know the time.
    #[error("{0}")]
    Time(String),
    /// A generation that began at a wrong time could not be taken back.
    #[error("the clocks have jumped, and resharding waits until the new time is confirmed; see `flotilla ctl status`")]
    Provisional,
}

/// What the leader of a shard does next about its map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Propose the decided map.
    Open(Vec<Generation>),
    /// Propose the pending generation.
    Fence(Generation),
    /// Propose the end of an aborted generation.
    Unfence {
        /// Its number.
        generation: u64,
        /// Its revision.
        rev: u64,
    },
    /// Tell the meta group that the fence is taken.
    Accept {
        /// Of which revision.
        rev: u64,
    },
    /// Tell the meta group that it never will be.
    Refuse {
        /// Of which revision.
        rev: u64,
    },
}

impl Step {
    const fn name(&self) -> &'static str {
        match self {
            Self::Open(_) => "open",
            Self::Fence(_) => "fence",
            Self::Unfence { .. } => "unfence",
            Self::Accept { .. } => "accept",
            Self::Refuse { .. } => "refuse",
        }
    }
}

/// The next step for `shard`, whose log has led to `known`; none if it knows all that the meta group decided.
#[must_use]
pub fn next_step(workspace: &WorkspaceRecord, shard: u64, known: &MapState) -> Option<Step> {
    // A shard without a map gets its first one from its runner.
    known.generations.first()?;
    let decided = |g: &Generation| workspace.generations.iter().any(|d| d.generation == g.generation && d.rev == g.rev);
    // Generation 1 is never pending. Like the history before it, it is only ever replaced by a higher revision.
    let oldest = workspace.generations.first()?.generation.max(1);
    // What retention took off the front of the list is no matter of shards.
    let is_aborted = |g: &&Generation| g.rev <= workspace.decided_rev && g.generation > oldest && !decided(g);
    if let Some(aborted) = known.generations.iter().find(is_aborted) {
        return Some(Step::Unfence { generation: aborted.generation, rev: aborted.rev });
    }
    let is_known = |d: &Generation| known.generations.iter().any(|g| g.generation == d.generation && g.rev >= d.rev);
    let map: Vec<Generation> = workspace.generations.iter().map(Generation::from).collect();
    if !map.iter().all(is_known) {
        return Some(Step::Open(map));
    }
    let pending = workspace.pending.as_ref()?;
    let rev = pending.generation.rev;
    let must_accept = workspace.fenced_shards().contains(&shard);
    match known.fence(pending.generation.generation, rev) {
        FenceState::Unknown => Some(Step::Fence(Generation::from(&pending.generation))),
        FenceState::Accepted => (must_accept && !pending.accepted.contains(&shard)).then_some(Step::Accept { rev }),
        FenceState::Refused => must_accept.then_some(Step::Refuse { rev }),
    }
}

/// Carries out what concerns the shards that this node leads, until dropped.
pub fn run(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(ROUND);
        loop {
            rounds.tick().await;
            let steps = node.storage().shards().all().into_iter().filter_map(|local| {
                let workspace = local.group.is_leader().then(|| node.cluster().meta().workspace(local.workspace.as_str()))??;
                let step = next_step(&workspace.record, local.id.0, &local.shard.map_state())?;
                Some(carry_on(&node, local, workspace, step))
            });
            futures::future::join_all(steps).await;
        }
    })
}

async fn carry_on(node: &Arc<PlacementHandle>, local: Arc<LocalShard>, workspace: Arc<Workspace>, step: Step) {
    let status = local.group.status();
    if !status.is_leader {
        return;
    }
    let (shard, record) = (local.id, &workspace.record);
    let id = record.id.clone();
    let entry = match &step {
        Step::Open(map) => tsdb::entry::open(record.placement_key, map),
        // Only the shard's runner moves its time, within the bounds of `invariants.md` C5.
        Step::Fence(generation) => tsdb::entry::fence(local.shard.time_ms(), generation),
        Step::Unfence { generation, rev } => tsdb::entry::unfence(*generation, *rev),
        Step::Accept { rev } => return tell(node, shard, &step, MetaCommand::AcceptFence { id, rev: *rev, shard: shard.0 }).await,
        Step::Refuse { rev } => return tell(node, shard, &step, MetaCommand::AbortScale { id, rev: *rev }).await,
    };
    match tokio::time::timeout(STEP_TIME_MAX, local.group.propose(entry, Some(status.term))).await {
        Ok(Ok(_)) => tracing::info!(%shard, step = step.name(), "shard map"),
        Ok(Err(error)) => tracing::debug!(%shard, step = step.name(), %error, "shard map update postponed"),
        Err(_) => tracing::warn!(%shard, step = step.name(), "shard map update timed out"),
    }
}

async fn tell(node: &Arc<PlacementHandle>, shard: ShardId, step: &Step, command: MetaCommand) {
    match propose(node.cluster(), command).await {
        Ok(MetaResponse::Workspace { .. }) => tracing::info!(%shard, step = step.name(), "shard map"),
        Ok(answer) => tracing::warn!(%shard, step = step.name(), %answer, "the meta group rejected it"),
        Err(error) => tracing::debug!(%shard, step = step.name(), %error, "shard map update postponed"),
    }
}

/// Gives up what should have been decided by now; asked of the meta group's leader.
///
/// # Errors
/// See [`MetaError`].
pub async fn keep_up(node: &PlacementHandle, meta: &MetaState) -> Result<(), MetaError> {
    let Ok(now_ms) = node.cluster().time().now() else { return Ok(()) };
    for workspace in meta.workspaces.values() {
        if let Some(command @ MetaCommand::AbortScale { .. }) = overdue(workspace, now_ms) {
            tracing::info!(workspace = workspace.id, step = "abort", "shard map");
            propose(node.cluster(), command).await?;
        }
    }
    Ok(())
}

/// What time alone asks for.
fn overdue(workspace: &WorkspaceRecord, now_ms: i64) -> Option<MetaCommand> {
    let id = workspace.id.clone();
    if let Some(pending) = workspace.pending.as_ref().filter(|pending| now_ms >= pending.decide_by_ms) {
        return Some(MetaCommand::AbortScale { id, rev: pending.generation.rev });
    }
    let retention_ms = workspace.kept_retention_ms().max(workspace.service.removals.refillable_retention_ms(now_ms));
    let before_ms = now_ms.saturating_sub(retention_ms).saturating_sub(RETIRE_MARGIN_MS);
    let taken = Vec::new();
    workspace.generations.get(1).filter(|next| next.from_ms <= before_ms).map(|_| MetaCommand::RetireGenerations { id, before_ms, taken })
}

/// Forgets generations older than retention, once the shards that go with them have told what they took; asked of the meta group's leader.
/// Where they have not, the generations stay until the next time.
pub async fn retire(node: &Arc<PlacementHandle>, meta: &MetaState) {
    let Ok(now_ms) = node.cluster().time().now() else { return };
    for workspace in meta.workspaces.values() {
        let Some(MetaCommand::RetireGenerations { id, before_ms, .. }) = overdue(workspace, node.cluster().meta().safe_ms(now_ms)) else {
            continue;
        };
        let (over, shards) = workspace.retiring(before_ms);
        // Expired cold days can return only as long as their generation exists.
        let end_ms = workspace.generations.get(over).map_or(before_ms, |next| next.from_ms);
        if storage::cold::may_have_days_before(node.limits().storage(), &id, end_ms).await {
            continue;
        }
        match forget(node, workspace, before_ms, &shards).await {
            Ok(()) => tracing::info!(workspace = id, ?shards, "expired generations removed"),
            Err(error) => tracing::debug!(workspace = id, %error, "old generations are kept"),
        }
    }
}

async fn forget(
    node: &Arc<PlacementHandle>,
    workspace: &WorkspaceRecord,
    before_ms: i64,
    shards: &BTreeSet<u64>,
) -> Result<(), UsageError> {
    let taken = usage::of_retiring(node.limits(), workspace, shards).await?;
    propose(node.cluster(), MetaCommand::RetireGenerations { id: workspace.id.clone(), before_ms, taken }).await?;
    Ok(())
}

/// Begins a generation of `shards` shards, once every current shard has answered a read barrier.
///
/// # Errors
/// See [`ScaleError`]; the meta group's own refusals are in its answer.
pub async fn begin(node: &limits::LimitsHandle, workspace: &str, shards: u32, reason: ScaleReason) -> Result<MetaResponse, ScaleError> {
    begin_replacing(node, workspace, shards, Vec::new(), reason).await
}

/// Returns whether the last resharding is long enough ago for the next.
pub(crate) fn may_begin(workspace: &WorkspaceRecord, now_ms: i64, lead: Duration) -> bool {
    let interval_ms = i64::try_from((lead * LEADS_BETWEEN).as_millis()).unwrap_or(i64::MAX);
    workspace.pending.is_none() && workspace.generations.last().is_some_and(|newest| newest.from_ms <= now_ms.saturating_sub(interval_ms))
}

/// Like [`begin`], with a new shard in the place of each one in `replace`.
pub(crate) async fn begin_replacing(
    node: &limits::LimitsHandle,
    workspace: &str,
    shards: u32,
    replace: Vec<u64>,
    reason: ScaleReason,
) -> Result<MetaResponse, ScaleError> {
    let newest_ms = admin::newest_sample(node.storage(), workspace).await?;
    let now_ms = node.cluster().time().now().map_err(|e| ScaleError::Time(e.to_string()))?;
    if !node.cluster().meta().trusts(now_ms) {
        return Err(ScaleError::Provisional);
    }
    let lead = node.cluster().config().cluster.scale_lead;
    let ms = |d: Duration| i64::try_from(d.as_millis()).unwrap_or(i64::MAX);
    let from_ms = now_ms.max(newest_ms).saturating_add(ms(lead));
    let command = MetaCommand::BeginScale {
        id: workspace.to_owned(),
        shards,
        replace,
        from_ms,
        decide_by_ms: from_ms.saturating_sub(ms(lead / DECIDE_SHARE)),
        interval_ms: ms(lead * LEADS_BETWEEN),
        reason,
        now_ms,
    };
    Ok(propose(node.cluster(), command).await?)
}

#[cfg(test)]
mod tests;
