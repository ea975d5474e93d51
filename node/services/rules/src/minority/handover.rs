//! Gives the leader of a control group what a copy has fired, resolved and sent.
//!
//! The first round has everything. The copy then goes on evaluating while the group waits for backlogs, and later rounds have the alerts
//! that it fires meanwhile. Each round may be repeated.

use super::{StateCopy, reachable_holders};
use crate::RulesHandle;
use crate::evaluator::adoption::{self, Adoption, CopiedRule};
use crate::group::{Leader, hand_over, has_copy_on};
use alerting::alertmanager::state::{Notified, Told};
use alerting::rules::{Alert, AlertState};
use db_client::CallError;
use futures::future::join_all;
use model::{StoreId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

/// A group that is this far behind may have been stalled for long enough that a copy was made. None is made within this time.
const STALL: Duration = Duration::from_secs(30);
/// How long a leader waits for a copy that it knows of.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// How long a leader waits to hear whether there is one. A node that is silent for longer counts as unreachable.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a silent copy is kept. No rule waits longer for a backlog.
const SILENT_MAX: Duration = Duration::from_secs(660);

/// One round.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Handover {
    /// When the copy was made.
    copied_ms: Timestamp,
    rules: Vec<CopiedRule>,
    notified: Notified,
    /// Empty after the first round.
    told: Told,
}

/// What a copy has handed over.
#[derive(Debug, Default)]
pub(super) struct Progress {
    silent_since: Option<Instant>,
    /// When the last round was read that the leader has taken.
    taken_ms: Option<Timestamp>,
    /// The keys of the rule and of each alert that has fired in those rounds, and when it did.
    fired: HashSet<(u64, u64, Option<Timestamp>)>,
}

impl Progress {
    /// Sends a round, and returns whether the copy is no longer needed.
    pub(super) async fn advance(&mut self, node: &Arc<RulesHandle>, leader: &Leader, copy: &StateCopy) -> bool {
        let (now_ms, is_first) = (node.metadata.time().latest(), self.taken_ms.is_none());
        let identity = |rule: u64, alert: &Alert| (rule, alert.key(), alert.lifecycle.fired_at_ms);
        let is_new = |rule: u64, alert: &Alert| alert.state() == AlertState::Firing && !self.fired.contains(&identity(rule, alert));
        let rules = leader.read(|state| adoption::export(&state.evaluator, |rule, alert| is_first || is_new(rule, alert)));
        let fired: Vec<_> = rules.iter().flat_map(|rule| rule.alerts.iter().map(|alert| identity(rule.key, alert))).collect();
        let notified = copy.notified_since(self.taken_ms.unwrap_or(copy.made_ms));
        let told = if is_first { copy.told() } else { Told::default() };
        match hand_over(node, leader.workspace(), Handover { copied_ms: copy.made_ms, rules, notified, told }).await {
            Ok(true) => return true,
            Ok(false) => {
                self.taken_ms = Some(now_ms);
                copy.is_handed_over.store(true, Ordering::Relaxed);
                self.fired.extend(fired);
            }
            Err(error) => tracing::debug!(workspace = leader.workspace(), %error, "cannot hand over the alerts of this node"),
        }
        if !copy.is_silent() {
            self.silent_since = None;
        }
        copy.is_silent() && self.silent_since.get_or_insert_with(Instant::now).elapsed() > SILENT_MAX
    }
}

/// When the leader of a workspace last knew that no copy has anything for it.
#[derive(Debug, Default)]
pub(crate) struct Settlement {
    at: watch::Sender<Option<Instant>>,
    asking: Mutex<()>,
    /// What the copies of the last outage have told receivers. The lock also keeps their rounds apart.
    told: Mutex<ToldByCopies>,
}

#[derive(Debug, Default)]
struct ToldByCopies {
    all: Told,
    /// When the last round came.
    at: Option<Instant>,
}

fn is_settled(at: &Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < STALL)
}

/// Takes a round on the leader, and returns whether its rules have caught up.
pub(crate) async fn serve(node: &RulesHandle, leader: &Leader, handover: Handover) -> Result<bool, CallError> {
    let Handover { copied_ms, rules, notified, told } = handover;
    let mut copies = leader.settlement.told.lock().await;
    leader.confirm().await?;
    if copies.at.replace(Instant::now()).is_some_and(|at| at.elapsed() > STALL) {
        copies.all = Told::default();
    }
    let overruled = leader.read(|state| state.alertmanager.clone()).overruled_alerts(&told, &mut copies.all);
    // The log goes first, so that the alerts find themselves notified.
    for command in leader.read(|state| state.alertmanager.clone()).adopt_notifications(&notified, copied_ms) {
        leader.propose_alertmanager(command).await?;
    }
    let has_caught_up = adoption::adopt(node, leader, Adoption { copied_ms, told: &copies.all }, rules).await?;
    let forgetting = leader.read(|state| state.alertmanager.clone()).forget_notifications(&overruled);
    for command in forgetting.into_iter().chain(notified.into_resolutions(&overruled, leader.now()?)) {
        leader.propose_alertmanager(command).await?;
    }
    leader.settlement.at.send_replace(Some(Instant::now()));
    Ok(has_caught_up)
}

/// Whether one of `stores` has a copy of a workspace.
pub(super) async fn has_copy(node: &Arc<RulesHandle>, stores: &[StoreId], workspace: &str, timeout: Duration) -> bool {
    let answers = join_all(stores.iter().map(|store| has_copy_on(node, *store, workspace, timeout))).await;
    answers.contains(&Ok(true))
}

/// Waits for the first round of a copy, if there is one. Without it, a leader would page again for the slots from `pending_ms` on.
///
/// # Errors
/// This node no longer leads.
pub(crate) async fn await_copy(node: &Arc<RulesHandle>, leader: &Leader, pending_ms: Option<Timestamp>) -> Result<(), CallError> {
    let Settlement { at, asking, .. } = &leader.settlement;
    let is_behind = pending_ms.is_some_and(|pending_ms| node.metadata.time().latest() - pending_ms > model::time::millis(STALL));
    if !is_behind || leader.copy().is_some() || is_settled(&at.borrow()) {
        return Ok(());
    }
    let _asking = asking.lock().await;
    if !is_settled(&at.borrow()) {
        leader.confirm().await?;
        if has_copy(node, &reachable_holders(node, leader.group()), leader.workspace(), ASK_TIMEOUT).await {
            let _ = timeout(WAIT_MAX, at.subscribe().wait_for(is_settled)).await;
        }
        at.send_replace(Some(Instant::now()));
    }
    Ok(())
}
