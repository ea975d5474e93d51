//! Records cluster time in the meta group, and reports and confirms its jumps. The policy is in [`meta::clock`].

use crate::PlacementHandle;
use cluster::ClusterHandle;
use cluster::meta_client::{MetaError, newest, propose};
use cluster::time::NoTime;
use futures::future::BoxFuture;
use meta::clock::{ClockState, LEAD_MS_MAX};
use meta::{MetaCommand, MetaResponse};
use model::Timestamp;
use model::time::format_time;
use std::time::Duration;
use tokio::time::Instant;

/// How often the meta leader records cluster time. A restart or a change of the leader loses at most so much running time.
const RECORD_EVERY_MS: i64 = 60_000;
/// How long a node waits to see its own command.
const VISIBLE_WITHIN: Duration = Duration::from_secs(10);

/// Why a jump was not confirmed.
#[derive(Debug, thiserror::Error)]
pub enum ConfirmError {
    /// The meta group does not answer.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// This node does not know cluster time.
    #[error(transparent)]
    Time(#[from] NoTime),
    /// The meta group has no record of the clock.
    #[error("a jump of the clocks can be confirmed once the cluster has recorded its time; repeat the request")]
    NotRecorded,
    /// The clocks are certainly wrong.
    #[error("the clocks show {}, which is before this program was released; correct them", format_time(*.now_ms))]
    Impossible {
        /// Cluster time.
        now_ms: Timestamp,
    },
    /// The meta leader recorded the clock at the same time.
    #[error("cluster time was recorded again meanwhile; repeat the request")]
    Changed,
}

/// Measures the running time between this node's readings of cluster time.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    /// When this node last advanced its local clock state.
    observed: Option<Instant>,
    /// When this node last recorded the clock in the meta group, if it has led since.
    recorded: Option<Instant>,
}

impl Recorder {
    /// Takes a reading. It must precede this node's first report of its time, which replaces the only evidence of a jump that a meta
    /// group before feature level 9 has.
    pub(crate) async fn round(&mut self, node: &PlacementHandle, is_leader: bool) -> Result<(), MetaError> {
        self.recorded = self.recorded.filter(|_| is_leader);
        if node.cluster().meta().get().clock.is_none() {
            self.observe(node).await?;
        }
        let (meta, Some(clock), Ok(now_ms)) = (node.cluster().meta().get(), node.cluster().meta().clock(), node.cluster().time().now())
        else {
            return Ok(());
        };
        // Below the floor the proposal would fail, and end the round that raises the level.
        if !is_leader || !meta.is_at_floor() {
            return Ok(());
        }
        let elapsed_ms = elapsed_ms(self.recorded);
        let drift_ms = now_ms.saturating_sub(clock.now_ms).saturating_sub(elapsed_ms);
        if self.recorded.is_some() && meta.clock.is_some() && elapsed_ms < RECORD_EVERY_MS && drift_ms.saturating_abs() < LEAD_MS_MAX / 2 {
            return Ok(());
        }
        // Before the proposal, so that an unknown outcome does not count the same time twice.
        self.recorded = Some(Instant::now());
        let to = clock.advance(now_ms, elapsed_ms);
        if set(node.cluster(), meta.clock, to).await? {
            log_change(clock, to);
        }
        Ok(())
    }

    async fn observe(&mut self, node: &PlacementHandle) -> Result<(), MetaError> {
        let mut clock = node.cluster().meta().clock();
        if clock.is_none() {
            let meta = newest(node.cluster()).await?;
            let reported_ms = meta.stores.get(&node.cluster().store_id().0).map(|store| store.reported_ms).filter(|ms| *ms > 0);
            clock = reported_ms.or(meta.confirmed_ms()).map(ClockState::new);
        }
        let Ok(now_ms) = node.cluster().time().now() else {
            clock.into_iter().for_each(|clock| node.cluster().meta().set_local_clock(clock));
            return Ok(());
        };
        let from = clock.unwrap_or(ClockState::new(now_ms));
        let to = from.advance(now_ms, elapsed_ms(self.observed.replace(Instant::now())));
        node.cluster().meta().set_local_clock(to);
        log_change(from, to);
        Ok(())
    }
}

fn elapsed_ms(since: Option<Instant>) -> i64 {
    since.map_or(0, |at| i64::try_from(at.elapsed().as_millis()).unwrap_or(i64::MAX))
}

/// Changes the record unless it is no longer `from`, and waits until this node sees that. Returns whether it was changed.
async fn set(node: &ClusterHandle, from: Option<ClockState>, to: ClockState) -> Result<bool, MetaError> {
    let MetaResponse::Revision { revision } = propose(node, MetaCommand::SetClock { from, to }).await? else { return Ok(false) };
    node.meta().reached(revision, Instant::now() + VISIBLE_WITHIN).await;
    Ok(true)
}

fn log_change(from: ClockState, to: ClockState) {
    match (from.jump_ms(), to.jump_ms()) {
        (0, 0) => {}
        (0, jump_ms) => tracing::warn!(jump_ms, now = format_time(to.now_ms), "cluster time has jumped; the new time is provisional"),
        (_, 0) => tracing::info!(now = format_time(to.now_ms), "cluster time is no longer provisional"),
        _ => {}
    }
}

/// Accepts the current cluster time, and returns it with the size of the jump that was provisional, or 0. Durable when it returns.
///
/// # Errors
/// See [`ConfirmError`].
pub fn confirm(node: &ClusterHandle) -> BoxFuture<'_, Result<(Timestamp, i64), ConfirmError>> {
    Box::pin(async move {
        let from = newest(node).await?.clock.ok_or(ConfirmError::NotRecorded)?;
        let now_ms = node.time().now()?;
        let current = from.advance(now_ms, 0);
        if from.jump_ms() == 0 && current.jump_ms() == 0 {
            return Ok((now_ms, 0));
        }
        let to = current.confirmed().ok_or(ConfirmError::Impossible { now_ms })?;
        if !set(node, Some(from), to).await? {
            return Err(ConfirmError::Changed);
        }
        log_change(current, to);
        Ok((now_ms, current.jump_ms()))
    })
}

/// The line for the cluster status while a jump is provisional.
#[must_use]
pub fn warning(node: &ClusterHandle) -> Option<String> {
    let clock = node.meta().clock().filter(|clock| clock.jump_ms() != 0)?;
    let (direction, effect) = match clock.jump_ms() > 0 {
        true => ("forward", "nothing is deleted because of that"),
        false => ("back", "writes are refused and rules wait"),
    };
    let (from, to) = (format_time(clock.safe_ms / 1000 * 1000), format_time(clock.now_ms / 1000 * 1000));
    let end = match clock.confirmed() {
        Some(_) => {
            let minutes = clock.probation_left_ms().unsigned_abs().div_ceil(60_000);
            let left = if minutes < 60 { format!("{minutes}m") } else { format!("{}h", minutes.div_ceil(60)) };
            format!(", the cluster has run for another {left}, or `flotilla ctl confirm-time` is run")
        }
        None => String::new(),
    };
    Some(format!(
        "the clocks have jumped {direction} from {from} to {to}: {effect} until they are corrected{end}; \
         see docs/operate/runbooks.md#flotillaclockjump"
    ))
}
