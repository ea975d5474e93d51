//! Runs the probes, stores the ledger, and publishes what is overdue.

use super::ledger::{Ledger, Overdue, Timer};
use super::uptime::Starts;
use super::{MINUTE, Work};
use crate::identity::{read_json, replace_json};
use crate::{ClusterHandle, metrics};
use base::task::blocking;
use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use model::WorkspaceId;
use parking_lot::Mutex;
use proto::node::OverdueWork;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep_until;

const FILE: &str = "duties.json";
/// The workspaces of one duty in a ping reply.
const WORKSPACES_MAX: usize = 256;
/// Longer names and descriptions are cut in a ping reply.
const TEXT_BYTES_MAX: usize = 512;

/// Finds the oldest unfinished work of some duties, again and again.
pub struct Probe {
    period: Duration,
    find: Box<dyn FnMut() -> BoxFuture<'static, Vec<Work>> + Send>,
}

impl Probe {
    /// The period for work that is overdue within minutes.
    pub const OFTEN: Duration = Duration::from_secs(5);
    /// The period for work that is expensive to find.
    pub const SELDOM: Duration = MINUTE;

    pub(super) fn from_fn(period: Duration, find: impl FnMut() -> BoxFuture<'static, Vec<Work>> + Send + 'static) -> Self {
        Self { period, find: Box::new(find) }
    }

    /// Calls `find` once in each period.
    pub fn new<N: Send + Sync + 'static, F>(period: Duration, node: &Arc<N>, find: fn(Arc<N>) -> F) -> Self
    where
        F: Future<Output = Vec<Work>> + Send + 'static,
    {
        let node = Arc::clone(node);
        Self::from_fn(period, move || find(Arc::clone(&node)).boxed())
    }

    /// As [`Self::new`], for a function that does not wait.
    pub fn quick<N: Send + Sync + 'static>(node: &Arc<N>, find: fn(&N) -> Vec<Work>) -> Self {
        let node = Arc::clone(node);
        Self::from_fn(Self::OFTEN, move || std::future::ready(find(&node)).boxed())
    }

    /// As [`Self::new`], for a function that blocks.
    pub fn blocking<N: Send + Sync + 'static>(node: &Arc<N>, find: fn(&N) -> Vec<Work>) -> Self {
        let node = Arc::clone(node);
        Self::from_fn(Self::SELDOM, move || {
            let node = Arc::clone(&node);
            blocking(move || find(&node)).map(Result::unwrap_or_default).boxed()
        })
    }
}

impl fmt::Debug for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Probe").field("period", &self.period).finish_non_exhaustive()
    }
}

/// The content of [`FILE`].
#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    starts: Starts,
    timers: BTreeMap<String, Timer>,
}

/// What a node knows of its duties.
#[derive(Debug, Default)]
pub struct Duties {
    ledger: Mutex<Ledger>,
    starts: Mutex<Starts>,
    overdue: Mutex<Vec<Overdue>>,
    /// Held while the file is written.
    file: tokio::sync::Mutex<()>,
}

impl Duties {
    /// Returns the overdue work of this node by duty, the oldest first.
    #[must_use]
    pub fn overdue(&self) -> Vec<Overdue> {
        self.overdue.lock().clone()
    }

    /// Returns one entry for each duty that is overdue.
    pub(crate) fn report(&self) -> Vec<OverdueWork> {
        let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        let summarize = |all: &[Overdue]| {
            let Overdue { work, due_ms } = &all[0];
            let workspaces: BTreeSet<&String> = all.iter().filter_map(|one| one.work.workspace.as_ref()).take(WORKSPACES_MAX).collect();
            OverdueWork {
                duty: work.duty.name().to_owned(),
                what: cut(&work.what),
                name: work.name.as_deref().map(cut),
                workspace: work.workspace.clone(),
                due_ms: *due_ms,
                workspaces: workspaces.into_iter().cloned().collect(),
            }
        };
        self.overdue.lock().chunk_by(|a, b| a.work.duty == b.work.duty).map(summarize).collect()
    }
}

/// Runs until dropped. Each probe has its own loop, so one that hangs hides nothing else.
pub fn run(node: Arc<ClusterHandle>, mut probes: Vec<Probe>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        resume(&node).await;
        probes.push(Probe::quick(&node, |node| Vec::from_iter(node.duties().starts.lock().unfinished(node.clock().now_ms()))));
        join(join_all(probes.into_iter().enumerate().map(|(number, probe)| follow(&node, number, probe))), keep_stored(&node)).await;
    })
}

async fn resume(node: &ClusterHandle) {
    let data = node.config().node.data.clone();
    let read = move || read_json::<Stored>(&data, FILE).inspect_err(|error| tracing::warn!(%error, "the timers of duties begin again"));
    let Stored { mut starts, timers } = blocking(read).await.ok().and_then(|read| read.ok()?).unwrap_or_default();
    starts.add(node.clock().now_ms());
    *node.duties().starts.lock() = starts;
    *node.duties().ledger.lock() = Ledger::new(timers, node.clock().monotonic());
    store(node).await;
}

/// Notes that this process ends because it was told to.
pub async fn note_stop(node: &ClusterHandle) {
    *node.duties().starts.lock() = Starts::default();
    store(node).await;
}

async fn store(node: &ClusterHandle) {
    let (duties, data) = (node.duties(), node.config().node.data.clone());
    let _alone = duties.file.lock().await;
    let stored = Stored { starts: duties.starts.lock().clone(), timers: duties.ledger.lock().timers() };
    if let Ok(Err(error)) = blocking(move || replace_json(&data, FILE, &stored)).await {
        tracing::warn!(%error, "cannot store the timers of duties");
    }
}

async fn keep_stored(node: &ClusterHandle) {
    let mut stored = node.duties().ledger.lock().steps();
    loop {
        sleep_until(base::ticks::next(MINUTE)).await;
        let steps = node.duties().ledger.lock().steps();
        if std::mem::replace(&mut stored, steps) != stored {
            store(node).await;
        }
    }
}

async fn follow(node: &ClusterHandle, number: usize, mut probe: Probe) {
    loop {
        let found = (probe.find)().await;
        publish(node, number, found);
        sleep_until(base::ticks::next(probe.period)).await;
    }
}

fn publish(node: &ClusterHandle, number: usize, found: Vec<Work>) {
    let now_ms = node.time().latest();
    let mut ledger = node.duties().ledger.lock();
    ledger.update(number, found, node.clock().monotonic(), now_ms);
    let overdue = ledger.overdue(now_ms);
    let labels = |Overdue { work, .. }: &Overdue| {
        let workspace = work.workspace.as_deref().unwrap_or(WorkspaceId::SYSTEM);
        metrics::overdue_labels(work.duty.name(), work.state.name(), workspace, work.destination())
    };
    // The oldest work of a series comes last, and sets its value.
    let series: BTreeMap<_, _> = overdue.iter().rev().map(|one| (labels(one), one.due_ms)).collect();
    let before = std::mem::replace(&mut *node.duties().overdue.lock(), overdue);
    for ended in before.iter().map(labels).filter(|labels| !series.contains_key(labels)) {
        metrics::remove_overdue(node, ended);
    }
    series.into_iter().for_each(|(labels, due_ms)| metrics::set_overdue(labels, now_ms.saturating_sub(due_ms).max(0)));
}
