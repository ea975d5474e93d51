//! Delivers committed notifications, with retries.
//!
//! Each delivery is a task. It stops waiting when the leadership ends or the definition changes, and its intent then stays in the log for
//! the successor. A request that has started is completed and recorded.

use super::recorder::{RESULT_BYTES_MAX, Recorder};
use super::relay::{self, Outcome};
use super::throttle::{Destination, Throttles, Turn};
use super::{Command, Loaded, metrics};
use crate::RulesHandle;
use crate::detours::{Detours, watch_attempt};
use crate::group::{Leader, notify_through};
use crate::pool::WorkTurn;
use alerting::alertmanager::alert::labels_bytes;
use alerting::alertmanager::dispatch::Delivery;
use alerting::alertmanager::history::{Kind, Subject};
use alerting::alertmanager::route::GroupId;
use alerting::alertmanager::state::{Attempt, AttemptResult, Note};
use alerting::receivers::{self, Message, Notification, Warning};
use base::task;
use model::backoff::Backoff;
use model::planted::{self, Bug};
use notify::{RETRY_AFTER_MAX, ServerAddress};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

/// Concurrent requests to one integration.
pub(super) const REQUESTS_MAX: usize = 32;
/// Attempts continue for `group_interval`, but at least for this long.
const RETRY_PERIOD_MIN: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::growing(Duration::from_millis(500), Duration::from_secs(60), 1.5);
/// How long an inherited intent waits, so that the previous leader can record a request that was in progress.
const RESUME_DELAY: Duration = Duration::from_secs(5);
/// How long a confirmation of the leadership allows new requests. Much shorter than [`RESUME_DELAY`].
const CONFIRMATION_LIFETIME: Duration = Duration::from_millis(500);

/// The group and the name of the integration whose delivery has ended.
pub(super) type Finished = (GroupId, String);

/// Why an attempt failed.
#[derive(Debug)]
struct Failure {
    message: String,
    /// The label in metrics.
    reason: &'static str,
    is_retriable: bool,
}

impl Failure {
    fn new(error: impl Display, reason: &'static str, is_retriable: bool) -> Self {
        let mut message = error.to_string();
        message.truncate(message.floor_char_boundary(RESULT_BYTES_MAX));
        Self { message, reason, is_retriable }
    }
}

/// When the attempts of a delivery end.
#[derive(Debug)]
struct Deadline {
    regular: Instant,
    /// A delivery that a server has delayed gets more time, so that even the longest wait is followed by an attempt.
    is_throttled: bool,
}

impl Deadline {
    fn at(&self) -> Instant {
        if self.is_throttled { self.regular + RETRY_AFTER_MAX } else { self.regular }
    }
}

/// A message that may be sent now.
struct Prepared {
    message: Message,
    destination: Destination,
    _permit: Option<OwnedSemaphorePermit>,
    _turn: Option<Turn>,
    _memory: WorkTurn,
}

/// Sends the notifications of one definition during one term.
#[derive(Debug)]
pub(super) struct Sender {
    node: Arc<RulesHandle>,
    leader: Arc<Leader>,
    loaded: Arc<Loaded>,
    recorder: Recorder,
    finished: mpsc::Sender<Finished>,
    stop: CancellationToken,
    /// By the indexes of receiver and integration.
    requests: Mutex<BTreeMap<(usize, usize), Arc<Semaphore>>>,
    throttles: Throttles,
    /// By the indexes of receiver and integration.
    detours: Detours<(usize, usize)>,
    /// When the last successful confirmation of the leadership started.
    confirmed: tokio::sync::Mutex<Option<Instant>>,
}

impl Sender {
    pub(super) fn new(
        node: Arc<RulesHandle>,
        leader: Arc<Leader>,
        loaded: Arc<Loaded>,
        recorder: Recorder,
        finished: mpsc::Sender<Finished>,
    ) -> Self {
        let (stop, requests) = (leader.ended().child_token(), Mutex::default());
        Self {
            node,
            leader,
            loaded,
            recorder,
            finished,
            stop,
            requests,
            throttles: Throttles::default(),
            detours: Detours::default(),
            confirmed: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn loaded(&self) -> &Arc<Loaded> {
        &self.loaded
    }

    /// Stops this sender and returns one for another definition.
    pub(super) fn replace(&self, loaded: Arc<Loaded>) -> Self {
        self.stop.cancel();
        Self::new(Arc::clone(&self.node), Arc::clone(&self.leader), loaded, self.recorder.clone(), self.finished.clone())
    }

    /// Starts the delivery of an intent that this leader has just committed.
    pub(super) fn send(self: &Arc<Self>, delivery: Delivery) {
        self.spawn(delivery, false);
    }

    /// Starts the delivery of an intent that may have been sent before.
    pub(super) fn resume(self: &Arc<Self>, delivery: Delivery) {
        metrics::count_resumed(self.leader.workspace());
        self.spawn(delivery, true);
    }

    fn spawn(self: &Arc<Self>, mut delivery: Delivery, is_resumed: bool) {
        if let Some(copy) = self.leader.copy() {
            for alert in delivery.alerts.iter_mut().map(|(_, stored)| &mut stored.make_mut().alert) {
                alert.annotations = copy.annotate(&alert.annotations);
            }
        }
        let (this, delivery) = (Arc::clone(self), Arc::new(delivery));
        self.leader.spawn(self.node.local.tasks(), "notification", async move {
            if is_resumed {
                this.stop.run_until_cancelled(sleep(RESUME_DELAY)).await;
            }
            this.deliver(&delivery).await;
            let _ = this.finished.send((delivery.group.id, delivery.integration_name.clone())).await;
        });
    }

    async fn deliver(&self, delivery: &Arc<Delivery>) {
        let (config, workspace) = (&self.loaded.definition.config, self.leader.workspace());
        let kind = delivery.integration(config).kind();
        let interval = Duration::from_millis(config.routes[delivery.route].settings.group_interval_ms.unsigned_abs());
        let mut deadline = Deadline { regular: Instant::now() + interval.max(RETRY_PERIOD_MIN), is_throttled: false };
        let (mut backoff, mut reached) = (BACKOFF.first(), BTreeSet::new());
        for number in delivery.attempts + 1.. {
            let Some(attempted) = self.attempt(delivery, number, &mut deadline, &mut reached).await else { return };
            let result = match attempted {
                Ok(_) if planted::is(Bug::NotificationNotRecorded) => AttemptResult::Failed(String::new()),
                Ok(receiver_data) => {
                    metrics::count_notification(workspace, kind, None);
                    AttemptResult::Delivered(receiver_data)
                }
                Err(failure) if failure.is_retriable && Instant::now() + backoff < deadline.at() => {
                    AttemptResult::Retrying(failure.message)
                }
                Err(Failure { message, reason, .. }) => {
                    metrics::count_notification(workspace, kind, Some(reason));
                    let (receiver, integration) = (&delivery.group.receiver, &delivery.integration_name);
                    tracing::debug!(workspace, receiver, integration, reason, "a notification failed");
                    if reached.is_empty() { AttemptResult::Failed(message) } else { AttemptResult::Partial(message) }
                }
            };
            let is_last = !matches!(result, AttemptResult::Retrying(_));
            self.recorder.record(delivery.attempt(number, result)).await;
            if is_last {
                return;
            }
            self.stop.run_until_cancelled(sleep(backoff)).await;
            backoff = BACKOFF.after(backoff);
        }
    }

    /// Makes one attempt and returns the receiver's data. Returns `None` if the notification is no longer this sender's to deliver.
    ///
    /// `reached` collects the addresses that already have the mail, which later attempts leave out.
    async fn attempt(
        &self,
        delivery: &Arc<Delivery>,
        number: u32,
        deadline: &mut Deadline,
        reached: &mut BTreeSet<String>,
    ) -> Option<Result<BTreeMap<String, String>, Failure>> {
        let prepared = self.stop.run_until_cancelled(self.prepare(delivery, deadline)).await?;
        if self.stop.is_cancelled() || !self.leader.read(|state| delivery.is_pending(&state.alertmanager)) {
            return None;
        }
        let mut prepared = match prepared {
            Ok(prepared) => prepared,
            Err(failure) => return Some(Err(failure)),
        };
        let (config, workspace, began) = (&self.loaded.definition.config, self.leader.workspace(), Instant::now());
        let outcome = Box::pin(self.send_by_best_route(delivery, &mut prepared.message, reached)).await;
        reached.extend(outcome.accepted.iter().cloned());
        self.throttles.report(prepared.destination, outcome.retry_after);
        deadline.is_throttled |= outcome.retry_after.is_some();
        metrics::observe_request(workspace, delivery.integration(config).kind(), began.elapsed(), outcome.error.is_none());
        if outcome.error.is_none() {
            self.note_warnings(delivery, number, &prepared.message.warnings);
        }
        Some(match &outcome.error {
            None if labels_bytes(&outcome.receiver_data) <= RESULT_BYTES_MAX => Ok(outcome.receiver_data),
            None => Ok(BTreeMap::new()),
            Some(error) => Err(Failure::new(error, outcome.reason(), outcome.is_retriable)),
        })
    }

    /// Records what a delivered message has lacked. The result of the attempt does not wait for that.
    fn note_warnings(&self, delivery: &Delivery, number: u32, warnings: &[Warning]) {
        if warnings.iter().any(|warning| matches!(warning, Warning::Template { .. } | Warning::RouteLabel { .. })) {
            self.loaded.note_failed_template();
        }
        if warnings.is_empty() || self.node.metadata.view().get().level < meta::LEVEL_SAFE_DEFAULTS {
            return;
        }
        let mut detail = warnings.iter().map(Warning::to_string).collect::<Vec<_>>().join("; ");
        detail.truncate(detail.floor_char_boundary(RESULT_BYTES_MAX));
        let Attempt { group, integration, id, .. } = delivery.attempt(number, AttemptResult::Failed(String::new()));
        let note = Note { kind: Kind::Modified, subject: Subject::Attempt { group, integration, id, number }, detail };
        let leader = Arc::clone(&self.leader);
        self.leader.spawn(self.node.local.tasks(), "notification", async move {
            let _ = leader.propose_alertmanager(Command::Note(vec![note])).await;
        });
    }

    /// Sends the message from this node or through another one, and chooses the node for the next attempt.
    async fn send_by_best_route(&self, delivery: &Delivery, message: &mut Message, reached: &BTreeSet<String>) -> Outcome {
        let workspace = self.leader.workspace();
        let key = (self.loaded.definition.config.routes[delivery.route].settings.receiver, delivery.integration);
        let store = self.detours.choose(&self.node, &key);
        let reach = self.loaded.reach_of(key.0);
        let server = ServerAddress::of_content(&message.content, &reach);
        let attempt = async {
            if store == self.node.local.store_id() {
                return Box::pin(relay::send(&self.node, &self.loaded.owner.workspace, &reach, message, reached)).await;
            }
            let result = notify_through(&self.node, store, workspace, self.request(delivery, reached)).await;
            result.unwrap_or_else(|error| Outcome::unreported(store, &error))
        };
        match watch_attempt(&self.node, store, server, attempt, Outcome::needs_detour).await {
            Ok(outcome) => {
                if outcome.needs_detour() {
                    self.detours.pass_on(&self.node, key, store);
                }
                outcome
            }
            Err(other) => {
                self.detours.pass_to(key, other);
                Outcome::unreported(store, &format_args!("it cannot connect to the server, which node {other} reaches"))
            }
        }
    }

    fn request(&self, delivery: &Delivery, reached: &BTreeSet<String>) -> relay::Request {
        let route = &self.loaded.definition.config.routes[delivery.route];
        relay::Request {
            version: self.loaded.version,
            receiver: route.settings.receiver,
            delivery: delivery.clone(),
            group_key: route.group_key(&delivery.group.labels),
            external_url: external_url(&self.node, self.leader.workspace()),
            now_ms: self.leader.now().unwrap_or(delivery.notification.mark.time_ms),
            reached: reached.clone(),
        }
    }

    /// Waits for a permit, renders the message, and confirms the leadership. Only the messages that have a permit take memory.
    ///
    /// The message tells where it goes. If that destination is throttled, the delivery waits for its turn without permit or message.
    async fn prepare(&self, delivery: &Arc<Delivery>, deadline: &mut Deadline) -> Result<Prepared, Failure> {
        let key = (self.loaded.definition.config.routes[delivery.route].settings.receiver, delivery.integration);
        let requests = Arc::clone(self.requests.lock().entry(key).or_insert_with(|| Arc::new(Semaphore::new(REQUESTS_MAX))));
        let mut turn = None;
        loop {
            let waited = |_| Failure::new("timed out behind other notifications to this integration", "contextDeadlineExceeded", false);
            let permit = timeout_at(deadline.at(), Arc::clone(&requests).acquire_owned()).await.map_err(waited)?.ok();
            // Rendering has its own limits. After a timeout, each flush would repeat the slow message, and the others would fail behind it.
            let began = Instant::now();
            let mut memory = self.node.alert_pool().notifications.enter(delivery.rendering_bytes()).await;
            let message = self.render(delivery).await?;
            memory.shrink_to(message.memory_bytes());
            deadline.regular += began.elapsed();
            timeout_at(deadline.at(), self.confirm()).await.map_err(waited)?;
            let destination = Destination::of(key, &message);
            let Some(throttle) = self.throttles.find(destination).filter(|_| turn.is_none()) else {
                return Ok(Prepared { message, destination, _permit: permit, _turn: turn, _memory: memory });
            };
            drop((message, permit, memory));
            deadline.is_throttled = true;
            let limited = |_| Failure::new("timed out while the server limits the rate of notifications", "rateLimited", false);
            turn = Some(timeout_at(deadline.at(), throttle.wait()).await.map_err(limited)?);
        }
    }

    async fn render(&self, delivery: &Arc<Delivery>) -> Result<Message, Failure> {
        let slot = self.node.notification_slot(self.leader.workspace()).await;
        let external_url = external_url(&self.node, self.leader.workspace());
        let (loaded, delivery) = (Arc::clone(&self.loaded), Arc::clone(delivery));
        let now_ms = self.leader.now().unwrap_or(delivery.notification.mark.time_ms);
        let rendered = task::blocking(move || {
            let (_slot, config) = (slot, &loaded.definition.config);
            let notification = Notification {
                id: &delivery.notification.id,
                group_key: &config.routes[delivery.route].group_key(&delivery.group.labels),
                data: &delivery.data(config, &external_url),
                now_ms,
                receiver_data: &delivery.receiver_data,
            };
            receivers::render(delivery.integration(config), &loaded.definition.templates, &notification)
        });
        rendered.await.map_err(|error| Failure::new(error, "other", false))?.map_err(|error| Failure::new(error, "other", false))
    }

    /// Waits until a quorum has recently confirmed the leadership. A leader that is cut off must not send what its successor also sends.
    async fn confirm(&self) {
        let mut confirmed = self.confirmed.lock().await;
        if confirmed.is_some_and(|at| at.elapsed() < CONFIRMATION_LIFETIME) {
            return;
        }
        loop {
            let began = Instant::now();
            if self.leader.may_notify() && self.leader.confirm().await.is_ok() {
                *confirmed = Some(began);
                return;
            }
            sleep(CONFIRMATION_LIFETIME).await;
        }
    }
}

/// Returns the address of a workspace's Alertmanager, for links in notifications.
pub(super) fn external_url(node: &RulesHandle, workspace: &str) -> String {
    format!("{}/workspaces/{workspace}/alertmanager", node.local.config().external_url().trim_end_matches('/'))
}
