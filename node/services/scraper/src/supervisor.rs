//! Starts and stops the tasks of this crate, and runs a leader for each workspace that this node leads and that has something to scrape.

use crate::leader::{self, Findings};
use crate::status::{Filter, Report};
use crate::{ScraperHandle, dashboards, file, monitors, queue, routes, scheduler, scrapers, sync};
use base::memory::Class;
use base::task::isolated;
use db_client::CallError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How often new leaderships are looked for.
const ROUND: Duration = Duration::from_millis(250);
/// How long a leader goes on after the last pool is gone, so that the origins can remove their rules too.
const LINGER: Duration = Duration::from_secs(10);
/// The pause before a leader that has panicked is started again.
const RESTART_PAUSE: Duration = Duration::from_secs(5);
/// How long a stopping node waits for the others to learn of it.
const HANDOVER_MAX: Duration = Duration::from_secs(1);
/// How long it waits for running scrapes. With the default timeout and 15 s slots, another node catches up any that run longer.
const SCRAPES_MAX: Duration = Duration::from_secs(7);
/// How long it waits for the last writes. The rest then has a second to reach the disk.
const DRAIN_MAX: Duration = Duration::from_secs(4);

/// The latest findings of the leaders that run on this node, by workspace. There are none until a leader has looked at its definitions.
#[derive(Debug, Default)]
pub(crate) struct Leaders(Mutex<BTreeMap<String, Arc<Findings>>>);

impl Leaders {
    pub(crate) fn get(&self, workspace: &str) -> Option<Arc<Findings>> {
        self.0.lock().get(workspace).cloned()
    }

    pub(crate) fn set(&self, workspace: &str, findings: Findings) {
        self.0.lock().insert(workspace.to_owned(), Arc::new(findings));
    }

    pub(crate) fn remove(&self, workspace: &str) {
        self.0.lock().remove(workspace);
    }
}

/// Starts the background tasks. They sleep while nothing is configured.
pub fn start(node: &Arc<ScraperHandle>) {
    let tasks = node.local.tasks();
    tasks.spawn("scrape leaders", run(Arc::clone(node)));
    tasks.spawn("AlertmanagerConfig objects", monitors::routing::run(Arc::clone(node)));
    tasks.spawn("addresses of Kubernetes nodes", crate::discovery::kubernetes::node_addresses::run(Arc::clone(node)));
    tasks.spawn("provisioned dashboards", dashboards::run(Arc::clone(node)));
    tasks.spawn("scrape announcements", sync::run_announcer(Arc::clone(node)));
    tasks.spawn("scrape lists", sync::run_fetcher(Arc::clone(node)));
    tasks.spawn("known targets", crate::known_targets::run(Arc::clone(node)));
    tasks.spawn("routes to targets", routes::run(Arc::clone(node)));
    tasks.spawn("scrape scheduler", scheduler::run(Arc::clone(node)));
}

/// Hands this node's targets to the others, finishes the running scrapes and writes the queue. Returns within 13 s.
pub async fn stop(node: &ScraperHandle) {
    if !node.lists.with_pools().is_empty() {
        node.lists.leave();
        // Without the announcement, the others take over when pings tell them that this node is stopping.
        let _ = timeout(HANDOVER_MAX, sync::announce_to_all(node)).await;
    }
    let _ = timeout(SCRAPES_MAX, node.scheduler.stop()).await;
    queue::drain(node, DRAIN_MAX).await;
}

/// Returns a line for each workspace in which jobs of the operator's file have problems, or pools cannot be listed.
/// The mistakes of tenants are no warnings.
#[must_use]
pub fn warnings(node: &ScraperHandle) -> Vec<String> {
    let mut faulty = node.lists.announcement(node).faulty_pools;
    faulty.extend(node.lists.reachable(node).iter().flat_map(|other| other.faulty_pools.clone()));
    let line = |(workspace, count)| {
        format!("{count} scrape job(s) or source(s) of monitors do not work as written; see `flotilla ctl targets --workspace {workspace}`")
    };
    faulty.into_iter().map(line).chain(queue::recent::warnings(node)).collect()
}

/// The workspaces for which this node knows definitions or holds pools.
pub(crate) fn scraped_workspaces(node: &ScraperHandle) -> BTreeSet<String> {
    let defined = [file::workspaces(node), monitors::workspaces(node), scrapers::workspaces(node)].into_iter().flatten();
    defined.chain(node.lists.with_pools().into_keys()).filter(|id| node.metadata.view().workspace(id).is_some()).collect()
}

/// Returns what the leader of a workspace knows beyond its list, if the leader is on this node.
pub(crate) fn report(node: &ScraperHandle, workspace: &str, filter: &Filter) -> Result<Report, CallError> {
    node.leaderships.leadership(workspace).ok_or_else(|| CallError::unavailable("it has no leader"))?;
    let (store, version) = (node.local.store_id().0, node.lists.get(workspace).map(|list| list.version));
    let findings = node.leaders.0.lock().get(workspace).cloned();
    match findings {
        Some(findings) => Ok(Report { store, version, is_configured: true, ..findings.report(filter) }),
        None if scraped_workspaces(node).contains(workspace) => Err(CallError::unavailable("its leader has not read the scrape jobs yet")),
        None => Ok(Report { store, version, ..Report::default() }),
    }
}

/// A leader that runs until this is dropped or its leadership ends.
struct Running {
    ended: CancellationToken,
    wanted_at: Instant,
    _guard: DropGuard,
}

async fn run(node: Arc<ScraperHandle>) {
    let (mut meta, mut lists) = (node.metadata.view().watch(), node.lists.watch());
    let config = &node.local.config().scrape;
    let has_files = config.has_files();
    let mut running: BTreeMap<String, Running> = BTreeMap::new();
    let mut assigning = None::<CancellationToken>;
    let mut rounds = base::ticks::interval(ROUND);
    let charge = node.local.memory().charge(Class::Discovery);
    loop {
        let state = meta.newest();
        node.lists.remove_deleted(&node);
        charge.set(node.watches.bytes() + node.lists.with_pools().values().map(|list| list.bytes()).sum::<u64>());
        let wanted = scraped_workspaces(&node);
        running.iter_mut().filter(|(workspace, _)| wanted.contains(*workspace)).for_each(|(_, leader)| leader.wanted_at = Instant::now());
        running.retain(|_, leader| !leader.ended.is_cancelled() && leader.wanted_at.elapsed() < LINGER);
        for workspace in &wanted {
            if !running.contains_key(workspace) {
                running.extend(start_leader(&node, workspace).map(|leader| (workspace.clone(), leader)));
            }
        }
        let unassigned: Vec<String> =
            wanted.iter().filter(|id| state.workspaces.get(*id).is_some_and(|record| record.control_group.is_none())).cloned().collect();
        if !unassigned.is_empty() && assigning.as_ref().is_none_or(CancellationToken::is_cancelled) {
            let done = assigning.insert(CancellationToken::new()).clone().drop_guard();
            node.local.tasks().spawn("control groups for scraping", assign(Arc::clone(&node), unassigned, done));
        }
        if has_files || !wanted.is_empty() || !running.is_empty() {
            rounds.tick().await;
        } else {
            tokio::select! {
                _ = meta.changed() => {}
                () = lists.changed() => {}
            }
        }
    }
}

async fn assign(node: Arc<ScraperHandle>, workspaces: Vec<String>, _done: DropGuard) {
    for workspace in workspaces {
        if let Err(error) = node.messenger.ensure_control_group(&workspace).await {
            tracing::debug!(workspace, %error, "cannot assign a control group for scraping");
            sleep(ROUND).await;
        }
    }
}

fn start_leader(node: &Arc<ScraperHandle>, workspace: &str) -> Option<Running> {
    let leadership = node.leaderships.leadership(workspace).filter(|leader| !leader.ended().is_cancelled())?;
    let ended = leadership.ended().child_token();
    let id = workspace.to_owned();
    let (own, done) = (Arc::clone(node), ended.clone().drop_guard());
    let work = ended.clone().run_until_cancelled_owned(async move {
        // A panic restarts only the scrapes' leader, and leaves the rules of the workspace alone.
        let _done = done;
        isolated("scrape leader", Box::pin(leader::run(own, id, leadership))).await;
        sleep(RESTART_PAUSE).await;
    });
    node.local.tasks().spawn("scrape leader", async move {
        work.await;
    });
    Some(Running { _guard: ended.clone().drop_guard(), ended, wanted_at: Instant::now() })
}
