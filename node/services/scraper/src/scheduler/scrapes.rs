//! The scrapes of one target: the request, the decision whether its result counts, and the samples.

use super::contact::{CONFIRMATION_MAX, Contact};
use super::ownership::Location;
use super::slots::Slots;
use crate::list::{Entry, Shared, Spec};
use crate::queue::{self, FirstSlot, Write, WriteStatus};
use crate::routes::{self, ListedTarget};
use crate::status::{Filter, LastScrape, Outcome};
use crate::{ScraperHandle, metrics};
use base::task::{blocking, isolated};
use db_client::Workspace;
use db_client::reach::{CHECK_AFTER, unless_other_route};
use db_client::scrape::{CompiledJob, RecordedScrape, ScrapeBatch, ScrapeLimit, TargetWriter};
use fetch::FetchError;
use futures::future::join_all;
use model::planted::{self, Bug};
use parking_lot::Mutex;
use scrape_config::result::{Attempt, Body, FamilyMetadata};
use scrape_config::source::Access;
use scrape_config::target::Histograms;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::task::task_tracker::TaskTrackerToken;

/// A failed scrape waits for its confirmation while the next ones start. So the slots of a target that are in progress may span that time.
const IN_PROGRESS_MS_MAX: u32 = CONFIRMATION_MAX.as_millis() as u32;
/// This many slots may be in progress, however long they are.
const SLOTS_IN_PROGRESS_MIN: u32 = 4;
/// A request that ends this long after its timeout was interrupted by a pause of the process. Its data may be of a later slot.
const OVERRUN_MAX: Duration = Duration::from_millis(500);
/// How long the scrapes of a target may fail for lack of the node's resources before they write `up` 0.
const BUSY_MAX: Duration = Duration::from_secs(60);

/// One target of a pool.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) id: u64,
    pub(super) pool: Arc<str>,
    pub(super) spec: Shared<Spec>,
    pub(super) entry: Shared<Entry>,
    /// Set while the pool exceeds its `target_limit`.
    pub(super) limit_error: Option<Arc<str>>,
    pub(super) location: Location,
}

impl Member {
    /// Changes whenever the rules for its samples do.
    fn rules_key(&self) -> (u64, Option<Histograms>) {
        (self.spec.digest, self.entry.target.histograms)
    }
}

/// The targets that have one set of final labels. Nearly always that is one target.
///
/// Several can write the same series. They share their slots, and the samples of successful scrapes are written first, so that the stale
/// markers of the others meet existing samples and are ignored.
#[derive(Debug)]
pub(super) struct Scraped {
    workspace: Arc<str>,
    created_ms: i64,
    hash: u64,
    members: Mutex<Arc<[Member]>>,
    /// The lock is fair, so slots are recorded in order.
    series: tokio::sync::Mutex<Vec<Tracked>>,
    in_progress: Arc<Semaphore>,
    last: Mutex<BTreeMap<u64, Last>>,
    /// For each member whose latest results the node may have caused: when the first of them was withheld.
    withheld_at: Mutex<BTreeMap<u64, Duration>>,
    pub(super) write_status: Arc<WriteStatus>,
    /// When this node took it on.
    pub(super) planned_ms: i64,
    /// The samples of its latest batch.
    pub(super) samples: AtomicU64,
    /// The size of the bodies of its latest slot.
    body_bytes: AtomicUsize,
    /// Closed when the requests of its latest subsecond slot have ended.
    latest_turn: Mutex<Option<oneshot::Receiver<()>>>,
}

/// The next slot of a subsecond target waits until this is dropped. Two requests at once could be answered in reverse, and make its
/// counters fall.
type Turn = Option<Arc<oneshot::Sender<()>>>;

/// The latest scrape of one member, and its metadata.
type Last = (LastScrape, Arc<[FamilyMetadata]>);

/// The series of one member.
#[derive(Debug)]
struct Tracked {
    member: u64,
    spec: (u64, Option<Histograms>),
    series: Box<dyn TargetWriter>,
}

/// A request that has a result.
struct Fetched<'a> {
    member: &'a Member,
    rules: Arc<dyn CompiledJob>,
    time_ms: i64,
    duration: Duration,
    result: Result<Body, String>,
    /// The limit that its body has exceeded.
    exceeded_bytes: Option<usize>,
    /// False for a failure while this node is cut off. Only the alerts of a minority see it.
    is_confirmed: bool,
}

/// The result of a request, and the monotonic time at which it ended.
struct Exchange {
    result: Result<Body, FetchError>,
    end: Duration,
}

impl Scraped {
    pub(super) fn new(workspace: Arc<str>, created_ms: i64, hash: u64, planned_ms: i64) -> Self {
        let (members, series, last, write_status) = Default::default();
        Self {
            workspace,
            created_ms,
            hash,
            members,
            series,
            in_progress: Arc::new(Semaphore::new(IN_PROGRESS_MS_MAX as usize)),
            last,
            withheld_at: Mutex::default(),
            write_status,
            planned_ms,
            samples: AtomicU64::new(0),
            body_bytes: AtomicUsize::new(0),
            latest_turn: Mutex::default(),
        }
    }

    pub(super) fn body_bytes(&self) -> usize {
        self.body_bytes.load(Ordering::Relaxed)
    }

    /// Reads the first of its members that this node scrapes.
    pub(super) fn read_member<T>(&self, read: impl FnOnce(&Member) -> T) -> Option<T> {
        self.members.lock().iter().find(|member| member.location != Location::OtherHost).map(read)
    }

    pub(super) fn set_members(&self, members: Vec<Member>) {
        self.last.lock().retain(|id, _| members.iter().any(|member| member.id == *id));
        self.withheld_at.lock().retain(|id, _| members.iter().any(|member| member.id == *id));
        *self.members.lock() = members.into();
    }

    pub(super) fn outcomes(&self, filter: &Filter) -> Vec<(u64, Outcome)> {
        let (members, write_error) = (Arc::clone(&self.members.lock()), self.write_status.error());
        let last = self.last.lock();
        let outcome = |member: &Member| {
            let (scrape, families) = last.get(&member.id)?;
            let is_wanted =
                |family: &&FamilyMetadata| filter.metadata.as_ref().is_some_and(|name| name.is_empty() || *name == family.metric);
            let last = LastScrape { write_error: write_error.clone(), ..scrape.clone() };
            Some((member.id, Outcome { last, metadata: families.iter().filter(is_wanted).cloned().collect() }))
        };
        members.iter().filter(|member| filter.has_pool(&member.pool)).filter_map(outcome).collect()
    }

    /// Holds `awaited` until the samples are queued.
    pub(super) fn start_scrape(self: Arc<Self>, node: &Arc<ScraperHandle>, slots: Slots, slot_ms: i64, awaited: Option<TaskTrackerToken>) {
        let span_ms = u32::try_from(slots.interval_ms()).unwrap_or(u32::MAX).min(IN_PROGRESS_MS_MAX / SLOTS_IN_PROGRESS_MIN);
        let Ok(permit) = Arc::clone(&self.in_progress).try_acquire_many_owned(span_ms) else {
            return metrics::scrapes::count_missed(&self.workspace, 1);
        };
        let (own, running) = (Arc::clone(node), node.scheduler.running.token());
        // The order is fixed here, because tasks need not start in the order in which they are spawned.
        let (turn, ended) = slots.is_subsecond().then(oneshot::channel).unzip();
        let previous = std::mem::replace(&mut *self.latest_turn.lock(), ended);
        node.local.tasks().spawn("scrape", async move {
            if let Some(previous) = previous {
                let _ = previous.await;
            }
            if isolated("scrape", Box::pin(self.scrape(&own, slots, slot_ms, turn.map(Arc::new)))).await.is_none() {
                self.series.lock().await.clear();
                metrics::scrapes::count_missed(&self.workspace, 1);
            }
            drop((permit, running, awaited));
        });
    }

    pub(super) fn start_end(self: Arc<Self>, node: &Arc<ScraperHandle>, slot_ms: i64) {
        let (own, running) = (Arc::clone(node), node.scheduler.running.token());
        let end = async move {
            let tracked = std::mem::take(&mut *self.series.lock().await);
            tracked.into_iter().for_each(|tracked| self.push(&own, slot_ms, tracked.series.end(slot_ms)));
        };
        node.local.tasks().spawn("stale markers of a target", async move {
            isolated("stale markers of a target", end).await;
            drop(running);
        });
    }

    async fn scrape(&self, node: &Arc<ScraperHandle>, slots: Slots, slot_ms: i64, turn: Turn) {
        let members = Arc::clone(&self.members.lock());
        let due: Vec<&Member> = members
            .iter()
            .filter(|member| member.location != Location::OtherHost && slots.includes(slot_ms, member.entry.target.interval_ms))
            .collect();
        let requests = join_all(due.iter().map(|member| self.request(node, member, slots, slot_ms, turn.clone())));
        drop(turn);
        let (mut tracked, fetched) = tokio::join!(biased; self.series.lock(), requests);
        let (fetched, unconfirmed): (Vec<Fetched<'_>>, Vec<_>) = fetched.into_iter().flatten().partition(|fetched| fetched.is_confirmed);
        let missed = due.len() - fetched.len();
        if missed == 0 {
            let bytes =
                |fetched: &Fetched<'_>| fetched.result.as_ref().map_or(fetched.exceeded_bytes.unwrap_or(0), |body| body.bytes.len());
            self.body_bytes.store(fetched.iter().map(bytes).sum(), Ordering::Relaxed);
        }
        metrics::scrapes::count_missed(&self.workspace, missed as u64);
        let Some(workspace) = node.metadata.view().workspace(&self.workspace).filter(|known| known.record.created_ms == self.created_ms)
        else {
            return;
        };
        for Fetched { member, rules, duration, .. } in unconfirmed {
            // The series of the target must not learn of it, or their stale markers would never be written.
            let mut series = rules.start_target(&member.entry.target.labels);
            let attempt = Attempt { slot_ms, duration, timeout: timeout(member), body: None, is_too_large: false };
            let batch = series.record(&workspace, attempt, false).await.batch;
            queue::recent::keep_unconfirmed(node, Arc::clone(&workspace), self.hash, batch).await;
        }
        let is_gone = |tracked: &Tracked| members.iter().all(|member| member.id != tracked.member);
        let mut of_failures = Vec::new();
        for fetched in fetched {
            let Fetched { member, ref rules, .. } = fetched;
            self.write_status.first.get_or_init(|| FirstSlot { slot_ms, interval_ms: slots.interval_ms() });
            // A target whose URL or pool has changed continues the series of its predecessor.
            let known = tracked.iter().position(|tracked| tracked.member == member.id).or_else(|| tracked.iter().position(is_gone));
            let position = known.unwrap_or_else(|| {
                let series = rules.start_target(&member.entry.target.labels);
                tracked.push(Tracked { member: member.id, spec: member.rules_key(), series });
                tracked.len() - 1
            });
            match self.record(&workspace, &mut tracked[position], fetched, slot_ms).await {
                (batch, true) => self.push(node, slot_ms, batch),
                (batch, false) => of_failures.push(batch),
            }
        }
        // Without the samples of all members, a marker could end a series that one of them still has.
        let ended = tracked.extract_if(.., |tracked| missed == 0 && is_gone(tracked)).map(|tracked| tracked.series.end(slot_ms));
        of_failures.into_iter().chain(ended).for_each(|batch| self.push(node, slot_ms, batch));
    }

    /// Returns `None` if the slot is missed for a reason that says nothing about the target.
    async fn request<'a>(&self, node: &ScraperHandle, member: &'a Member, slots: Slots, slot_ms: i64, turn: Turn) -> Option<Fetched<'a>> {
        let rules = match rules(node, member).await {
            Ok(rules) => rules,
            Err(error) => {
                let last = LastScrape { time_ms: slot_ms, duration_seconds: 0.0, error: Some(error), write_error: None };
                self.last.lock().insert(member.id, (last, Arc::default()));
                return None;
            }
        };
        let time_ms = super::now_ms(node).filter(|now_ms| slots.is_in_time(slot_ms, *now_ms))?;
        let host_error = if let Location::LostHost(error) = &member.location { Some(error) } else { None };
        if let Some(error) = member.limit_error.as_ref().or(host_error) {
            return Some(Fetched {
                member,
                rules,
                time_ms,
                duration: Duration::ZERO,
                result: Err(error.to_string()),
                exceeded_bytes: None,
                is_confirmed: true,
            });
        }
        let start = node.local.clock().monotonic();
        let contact = *node.scheduler.contact.borrow();
        let Exchange { result, end } = self.exchange(node, member).await?;
        drop(turn);
        let duration = end.saturating_sub(start);
        let exceeded_bytes = match result {
            Err(FetchError::TooLarge { bytes_max } | FetchError::LargerThanMemory { bytes_max }) => Some(bytes_max as usize),
            _ => None,
        };
        let overrun = Some(duration.saturating_sub(timeout(member))).filter(|overrun| *overrun > OVERRUN_MAX);
        let is_busy = matches!(result, Err(FetchError::Busy));
        let mut is_confirmed = true;
        let is_doubtful = match &result {
            Err(_) if exceeded_bytes.is_none() => {
                let lost = lost_time(node, &contact, end).await;
                is_confirmed = lost.is_some();
                // A target that had most of the time to itself is to blame.
                let lost = lost.max(overrun).unwrap_or_default();
                is_busy || 2 * lost > duration.min(timeout(member))
            }
            _ => overrun.is_some(),
        };
        if !is_confirmed {
            if is_doubtful || !node.scheduler.contact.borrow().is_cut_off() {
                return None;
            }
        } else if is_doubtful {
            // One interruption costs a target its slot. If another one follows before any result, a real fault must not stay hidden.
            let withheld_at = *self.withheld_at.lock().entry(member.id).or_insert_with(|| node.local.clock().monotonic());
            if start <= withheld_at + if is_busy { BUSY_MAX } else { Duration::ZERO } {
                return None;
            }
        } else {
            self.withheld_at.lock().remove(&member.id);
        }
        Some(Fetched { member, rules, time_ms, duration, result: result.map_err(|error| error.to_string()), exceeded_bytes, is_confirmed })
    }

    /// Makes the request. Returns `None`, and gives the target away, if only another node connects to it.
    async fn exchange(&self, node: &ScraperHandle, member: &Member) -> Option<Exchange> {
        let request = async {
            let result = Box::pin(node.fetcher().scrape(&node.caller(&member.spec.access), member.spec.job(), &member.entry.target)).await;
            Exchange { result, end: node.local.clock().monotonic() }
        };
        if member.location == Location::OwnHost {
            return Some(request.await);
        }
        let is_unanswered = |exchange: &Exchange| exchange.result.as_ref().is_err_and(FetchError::is_unanswered);
        // A target that is always slow needs no probe in every slot.
        let usual_seconds =
            self.last.lock().get(&member.id).filter(|(last, _)| last.error.is_none()).map(|(last, _)| last.duration_seconds);
        let check_after = CHECK_AFTER + Duration::try_from_secs_f64(usual_seconds.unwrap_or(0.0)).unwrap_or_default();
        let target = ListedTarget { workspace: &self.workspace, pool: &member.pool, entry: &member.entry };
        let result = unless_other_route(request, is_unanswered, check_after, target.other_route(node)).await;
        result.inspect_err(|_| routes::note_missing(node, self.hash)).ok()
    }

    /// Returns the samples of a slot, and whether the target is up.
    async fn record(
        &self,
        workspace: &Arc<Workspace>,
        tracked: &mut Tracked,
        fetched: Fetched<'_>,
        slot_ms: i64,
    ) -> (Box<dyn ScrapeBatch>, bool) {
        let Fetched { member, rules, time_ms, duration, result, exceeded_bytes, .. } = fetched;
        let is_too_large = exceeded_bytes.is_some();
        tracked.member = member.id;
        if std::mem::replace(&mut tracked.spec, member.rules_key()) != member.rules_key() {
            tracked.series.set_job(rules);
        }
        let fetch_error = result.as_ref().err().cloned();
        let attempt = Attempt { slot_ms, duration, timeout: timeout(member), body: result.ok(), is_too_large };
        let may_quote = member.spec.access == Access::Operator;
        let RecordedScrape { batch, body_error, exceeded } = tracked.series.record(workspace, attempt, may_quote).await;
        let last = LastScrape { time_ms, duration_seconds: duration.as_secs_f64(), error: fetch_error.or(body_error), write_error: None };
        let is_up = last.error.is_none();
        metrics::scrapes::count_scrape(&self.workspace, is_up);
        let of_request = member.limit_error.as_ref().map(|_| ScrapeLimit::Targets).or(is_too_large.then_some(ScrapeLimit::BodySize));
        if let Some(limit) = of_request.or(exceeded) {
            metrics::scrapes::count_exceeded(&self.workspace, limit);
        }
        self.last.lock().insert(member.id, (last, tracked.series.metadata()));
        (batch, is_up)
    }

    fn push(&self, node: &Arc<ScraperHandle>, slot_ms: i64, batch: Box<dyn ScrapeBatch>) {
        let is_subsecond = self.members.lock().iter().any(|member| Slots::new(0, member.entry.target.interval_ms).is_subsecond());
        self.samples.store(batch.samples(), Ordering::Relaxed);
        let write = Write {
            batch: batch.into(),
            slot_ms,
            created_ms: self.created_ms,
            status: Arc::clone(&self.write_status),
            is_subsecond,
            is_buffered: Arc::default(),
        };
        queue::push(node, &self.workspace, self.hash, write);
    }
}

fn timeout(member: &Member) -> Duration {
    Duration::from_millis(member.entry.target.timeout_ms.unsigned_abs())
}

async fn rules(node: &ScraperHandle, member: &Member) -> Result<Arc<dyn CompiledJob>, String> {
    let (spec, target) = (&member.spec, &member.entry.target);
    let compile = || async {
        let job = spec.job().for_target(target).into_owned();
        let writer = Arc::clone(&node.writer);
        let compiled = blocking(move || writer.compile(&job)).await.map_err(|error| error.to_string())?;
        compiled.map_err(|error| format!("metric_relabel_configs: {error}"))
    };
    spec.rules_of(target).get_or_init(compile).await.clone()
}

/// Returns how long this node was paused or out of contact during a request, or `None` if it is cut off.
async fn lost_time(node: &ScraperHandle, at_start: &Contact, end: Duration) -> Option<Duration> {
    if planted::is(Bug::ScrapeFailureUnconfirmed) {
        return Some(Duration::ZERO);
    }
    let mut contact = node.scheduler.contact.subscribe();
    let is_known = |contact: &Contact| contact.lost_since(at_start, end).is_some() || (at_start.is_cut_off() && contact.is_cut_off());
    let known = tokio::time::timeout(CONFIRMATION_MAX, contact.wait_for(is_known)).await;
    known.ok()?.ok()?.lost_since(at_start, end)
}
