//! The leader's loop: plans flushes, commits their intents, and starts the deliveries.

use super::metrics::{self, Gauges};
use super::sender::{Finished, Sender};
use super::serve::snapshot;
use super::{Command, Loaded, Outcome, State, definition, recorder};
use crate::RulesHandle;
use crate::evaluator::StalledAlerts;
use crate::group::Leader;
use crate::minority::handover::await_copy;
use alerting::alertmanager::alert::Fingerprint;
use alerting::alertmanager::coalesce::{late_extensions, prolongation};
use alerting::alertmanager::dispatch::{Delivery, Dispatcher, Plan};
use alerting::alertmanager::limits::batches;
use alerting::alertmanager::state::{Begin, Note};
use base::task;
use db_client::CallError;
use meta::MetaState;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The interval at which coalesced posts are committed and gauges are updated. Also the longest sleep.
const TICK: Duration = Duration::from_secs(5);
/// A longer time between two steps means that the process was paused, or that its group was unavailable.
const STEP_GAP_MS_MAX: i64 = 10_000;
/// The pause after a plan is as long as the plan took, within these bounds. Changes are then handled in batches.
const PLAN_PAUSE_MIN: Duration = Duration::from_millis(50);
const PLAN_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The pause after a failed commit.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a new leader waits for the newest definition. It starts with the known one if the meta group is unavailable.
const META_TIMEOUT: Duration = Duration::from_secs(2);
/// Deliveries that have ended and wait for the loop.
const FINISHED_MAX: usize = 4096;
/// What an intent, an event or an extension counts for in a batch, apart from its texts and lists.
const ITEM_BYTES: usize = 128;

struct Loop {
    node: Arc<RulesHandle>,
    leader: Arc<Leader>,
    /// Locked only by this loop and by the plan that it waits for.
    dispatcher: Arc<Mutex<Dispatcher>>,
    sender: Arc<Sender>,
    finished: mpsc::Receiver<Finished>,
    gauges: Gauges,
    next_tick: Instant,
    /// The time at which the state was last read.
    stepped_ms: model::Timestamp,
    /// Whether a commit has failed, so that the dispatcher may be ahead of the state.
    is_stale: bool,
}

/// Runs for as long as this node leads the workspace, and is dropped afterwards.
pub(crate) async fn run(node: Arc<RulesHandle>, leader: Arc<Leader>) {
    node.local.unpaused().await;
    let (mut changes, mut meta_changes) = (leader.watch(), node.metadata.view().watch());
    let inherited = leader.read(|state| state.alertmanager.clone());
    while is_unused(&meta_changes.newest(), &leader) {
        tokio::select! {
            biased;
            Ok(()) = changes.changed() => {}
            true = meta_changes.changed() => {}
            else => return,
        }
    }
    if leader.copy().is_none() {
        let _ = timeout(META_TIMEOUT, node.metadata.newest()).await;
    }
    let mut this = loop {
        match Loop::start(&node, &leader, &inherited).await {
            Ok(this) => break this,
            Err(error) => tracing::debug!(workspace = leader.workspace(), %error, "cannot start Alertmanager"),
        }
        sleep(RETRY_PAUSE).await;
    };
    drop(inherited);
    loop {
        meta_changes.newest();
        let wait = this.step().await;
        let wait = wait.unwrap_or_else(|error| {
            tracing::debug!(workspace = leader.workspace(), %error, "cannot dispatch alerts");
            this.is_stale = true;
            RETRY_PAUSE
        });
        if this.is_stale {
            sleep(wait).await;
            continue;
        }
        tokio::select! {
            biased;
            Some((group, integration)) = this.finished.recv() => this.dispatcher.lock().finish(group, &integration),
            Ok(()) = changes.changed() => {}
            true = meta_changes.changed() => {}
            () = sleep(wait) => {}
        }
    }
}

/// Whether the workspace has its control group only for something else, such as the record of its queries. It then needs no timer.
fn is_unused(meta: &MetaState, leader: &Leader) -> bool {
    let is_empty = |state: &State| {
        state.alerts().is_empty() && state.silences().is_empty() && state.groups().is_empty() && state.history().events().is_empty()
    };
    meta.workspaces.get(leader.workspace()).is_some_and(|workspace| workspace.service.definitions().next().is_none())
        && leader.read(|state| is_empty(&state.alertmanager))
}

/// Keeps the alerts of `state` from ending because there was no leader to take or to notify them.
async fn prolong(leader: &Leader, state: &State, now_ms: model::Timestamp, loaded: &Loaded) -> Result<(), CallError> {
    let late = batches(late_extensions(state, now_ms), |_| ITEM_BYTES).into_iter().map(Command::ExtendAlerts);
    for command in prolongation(state, now_ms, loaded.definition.config.resolve_timeout_ms).into_iter().chain(late) {
        leader.propose_alertmanager(command).await?;
    }
    Ok(())
}

impl Loop {
    async fn start(node: &Arc<RulesHandle>, leader: &Arc<Leader>, inherited: &State) -> Result<Self, CallError> {
        await_copy(node, leader, leader.read(|state| state.evaluator.oldest_pending_ms())).await?;
        let (loaded, now_ms) = (definition::current(node, leader).await?, leader.now()?);
        prolong(leader, inherited, now_ms, &loaded).await?;
        let (finish, finished) = mpsc::channel(FINISHED_MAX);
        Ok(Self {
            node: Arc::clone(node),
            leader: Arc::clone(leader),
            dispatcher: Arc::new(Mutex::new(Dispatcher::new(Arc::clone(&loaded.definition.config), now_ms))),
            sender: Arc::new(Sender::new(Arc::clone(node), Arc::clone(leader), loaded, recorder::spawn(node, leader), finish)),
            finished,
            gauges: Gauges::new(leader.workspace()),
            next_tick: Instant::now(),
            stepped_ms: now_ms,
            is_stale: false,
        })
    }

    /// Does what is due, and returns the time until something else is.
    async fn step(&mut self) -> Result<Duration, CallError> {
        let loaded = definition::current(&self.node, &self.leader).await?;
        if !Arc::ptr_eq(&loaded, self.sender.loaded()) {
            self.sender = Arc::new(self.sender.replace(Arc::clone(&loaded)));
            self.is_stale = true;
        }
        if self.is_stale {
            self.leader.confirm().await?;
            let now_ms = self.leader.now()?;
            self.dispatcher.lock().reset(Arc::clone(&loaded.definition.config), now_ms);
            self.is_stale = false;
        }
        if self.next_tick <= Instant::now() {
            self.tick(Arc::clone(&loaded)).await?;
            self.next_tick = Instant::now() + TICK;
        }
        for (group, integration) in std::iter::from_fn(|| self.finished.try_recv().ok()).take(FINISHED_MAX) {
            self.dispatcher.lock().finish(group, &integration);
        }
        let (state, now_ms) = snapshot(&self.leader)?;
        if now_ms - self.stepped_ms > STEP_GAP_MS_MAX {
            // Clients could not repeat their alerts meanwhile, so they get the same time as from a new leader.
            prolong(&self.leader, &self.leader.read(|state| state.alertmanager.clone()), now_ms, &loaded).await?;
            await_copy(&self.node, &self.leader, self.leader.read(|state| state.evaluator.oldest_pending_ms())).await?;
            self.stepped_ms = self.leader.now()?;
            return Ok(Duration::ZERO);
        }
        self.stepped_ms = now_ms;
        let wait_ms = self.dispatcher.lock().due_ms(&state).saturating_sub(now_ms);
        if wait_ms > 0 {
            return Ok(Duration::from_millis(wait_ms.unsigned_abs()).min(self.next_tick.saturating_duration_since(Instant::now())));
        }
        let (dispatcher, began) = (Arc::clone(&self.dispatcher), Instant::now());
        let resend_ms = model::time::millis(self.node.local.config().rules.resend_delay);
        let stalled = StalledAlerts::find(&self.leader, now_ms, resend_ms);
        let plan = task::blocking(move || {
            let mut dispatcher = dispatcher.lock();
            dispatcher.set_unconfirmed(stalled.unconfirmed(&state));
            dispatcher.plan(&state, now_ms)
        });
        let plan = plan.await.map_err(CallError::unavailable)?;
        let resume_at = Instant::now() + began.elapsed().clamp(PLAN_PAUSE_MIN, PLAN_PAUSE_MAX);
        self.commit(plan).await?;
        sleep_until(resume_at).await;
        Ok(Duration::ZERO)
    }

    async fn tick(&mut self, loaded: Arc<Loaded>) -> Result<(), CallError> {
        let ((state, now_ms), leader) = (snapshot(&self.leader)?, Arc::clone(&self.leader));
        let groups = self.dispatcher.lock().groups();
        let is_idle = state.alerts().is_empty() && state.silences().is_empty();
        let work = move || {
            leader.alertmanager().is_failing.store(loaded.is_failing(&state), Ordering::Relaxed);
            leader.alertmanager().has_failing_template.store(loaded.has_failing_template(), Ordering::Relaxed);
            leader.alertmanager().compiled_bytes.store(loaded.muter(&state, now_ms).silencer.compiled_bytes(now_ms), Ordering::Relaxed);
            (leader.alertmanager().coalescer.lock().due(&state, now_ms), metrics::census(&loaded, &state, groups, now_ms))
        };
        let (extensions, census) = if is_idle { work() } else { task::blocking(work).await.map_err(CallError::unavailable)? };
        self.gauges.set(census);
        for batch in batches(extensions, |_| ITEM_BYTES) {
            self.leader.propose_alertmanager(Command::ExtendAlerts(batch)).await?;
        }
        Ok(())
    }

    async fn commit(&mut self, plan: Plan) -> Result<(), CallError> {
        let Plan { timed_out, begins, resumed, notes, collect, ungrouped, suppressed } = plan;
        metrics::count_plan(self.leader.workspace(), ungrouped, suppressed);
        resumed.into_iter().for_each(|delivery| self.sender.resume(delivery));
        let mut result = Ok(());
        if !timed_out.is_empty() {
            result = self.leader.propose_alertmanager(Command::CloseAlerts(timed_out)).await.map(drop);
        }
        for batch in batches(begins, |(begin, _)| begin_bytes(begin)) {
            let (begins, deliveries): (Vec<Begin>, Vec<Option<Delivery>>) = batch.into_iter().unzip();
            let mut accepted = Vec::new();
            if result.is_ok() {
                match self.leader.propose_alertmanager(Command::Begin(begins)).await {
                    Ok(Outcome::Begun(flags)) => accepted = flags,
                    other => result = other.map(drop),
                }
            }
            for (index, delivery) in deliveries.into_iter().enumerate() {
                match delivery {
                    Some(delivery) if accepted.get(index) == Some(&true) => self.sender.send(delivery),
                    Some(delivery) => self.dispatcher.lock().finish(delivery.group.id, &delivery.integration_name),
                    None => {}
                }
            }
        }
        result?;
        let note_bytes = |note: &Note| note.subject.bytes() + note.detail.len() + ITEM_BYTES;
        for command in batches(notes, note_bytes).into_iter().map(Command::Note).chain(collect) {
            self.leader.propose_alertmanager(command).await?;
        }
        Ok(())
    }
}

fn begin_bytes(Begin { group, notification, .. }: &Begin) -> usize {
    group.bytes() + (notification.firing.len() + notification.resolved.len()) * Fingerprint::BYTES + ITEM_BYTES
}
