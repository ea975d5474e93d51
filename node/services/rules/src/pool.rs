//! The memory that the alerts, silences and histories of all workspaces share on a node.
//!
//! The replicated state is charged on every replica, but only leaders refuse anything: they reserve growth before they propose it, in the
//! pool of each node that has a replica. Apply never looks at the pool.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `usage` | What a state takes, and how large one holder may become |
//! | `ledger` | The usage of this node, the reservations of its leaders, and the reports of other nodes |
//! | `upkeep` | Asks for those reports, and shortens histories |
//! | `work` | Queues for the temporary memory of large evaluations, notifications and posts |

mod ledger;
mod upkeep;
mod usage;
mod work;

pub use upkeep::run;
pub(crate) use usage::Share;
pub use work::{WorkQueue, WorkTurn};

use crate::RulesHandle;
use crate::group::{Leader, WorkspaceState};
use alerting::rules::AlertLoad;
use base::memory::{Charge, Class, NodeMemory};
pub(crate) use ledger::NodeReport;
use ledger::{Growth, Ledger};
use model::ShardId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use usage::{Fill, Usage};

/// Calls its argument with the state of each workspace in each control group that has a replica on this node.
pub type VisitReplicas = Box<dyn Fn(&mut dyn FnMut(ShardId, &WorkspaceState)) + Send + Sync>;

/// The pool of one node.
pub struct AlertPool {
    bytes_max: usize,
    charge: Charge,
    ledger: Arc<Mutex<Ledger>>,
    replicas: OnceLock<VisitReplicas>,
    pub(crate) evaluations: WorkQueue,
    pub(crate) notifications: WorkQueue,
    /// For parsing and storing posted alerts. A request enters once its body has arrived, so a slow client delays nobody.
    pub posts: WorkQueue,
}

impl fmt::Debug for AlertPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlertPool").field("bytes_max", &self.bytes_max).finish_non_exhaustive()
    }
}

impl AlertPool {
    pub(crate) fn new(memory: &NodeMemory) -> Self {
        let bytes = usize::try_from(memory.ceiling(Class::Alerts)).unwrap_or(usize::MAX);
        let queue = |capacity_bytes| WorkQueue::new(capacity_bytes, small_work_bytes(bytes), memory.clone());
        Self {
            bytes_max: bytes,
            charge: memory.charge(Class::Alerts),
            ledger: Arc::default(),
            replicas: OnceLock::new(),
            evaluations: queue(bytes / 2),
            notifications: queue(bytes / 2),
            posts: queue(bytes / 4),
        }
    }

    /// Gives the pool the states that it counts. Only the first call has an effect.
    pub fn count_replicas(&self, visit: VisitReplicas) {
        self.replicas.get_or_init(|| visit);
    }

    /// Its size, which depends on the series of the node.
    #[must_use]
    pub fn bytes(&self) -> usize {
        usize::try_from(self.charge.memory().limit(Class::Alerts)).unwrap_or(usize::MAX)
    }

    /// Up to this size, work does not queue, and the alerts of a rule group are sent to another node for their evaluation.
    pub(crate) fn small_work_bytes(&self) -> usize {
        small_work_bytes(self.bytes_max)
    }

    /// Returns what is reserved for the rules of a workspace. Call it before reading the state, so that a commit in between counts.
    pub(crate) fn reserved_for_rules(&self, workspace: &str) -> AlertLoad {
        self.ledger.lock().reserved_for_rules(workspace)
    }

    fn visit(&self, visitor: &mut dyn FnMut(ShardId, &WorkspaceState)) {
        if let Some(visit) = self.replicas.get() {
            visit(visitor);
        }
    }
}

fn small_work_bytes(pool_bytes: usize) -> usize {
    pool_bytes / 256
}

/// Memory for a change that is not applied yet. Drop it when the proposal has ended.
#[derive(Debug)]
pub(crate) struct Reservation {
    ledger: Arc<Mutex<Ledger>>,
    id: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.ledger.lock().release(self.id);
    }
}

/// What a holder asks for. A holder is a rule, or all posted alerts or all unexpired silences of a workspace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    /// What it has.
    pub(crate) held_bytes: usize,
    /// What it adds. Only rules set the units other than memory.
    pub(crate) growth: AlertLoad,
    pub(crate) share: Share,
}

/// Locks the ledger, and counts the replicas again if that is due. Reads the replicated state, so the caller must not be reading it.
fn current_ledger(node: &RulesHandle) -> MutexGuard<'_, Ledger> {
    let pool = node.alert_pool();
    let mut ledger = pool.ledger.lock();
    if ledger.is_census_due() {
        let mut groups = BTreeMap::<u64, Usage>::new();
        pool.visit(&mut |group, state| *groups.entry(group.0).or_default() += Usage::of_workspace(state));
        let copies = node.copies.list();
        copies.iter().for_each(|copy| *groups.entry(copy.group().0).or_default() += copy.read(Usage::of_workspace));
        let compiled_bytes = node.leaders().list().iter().chain(&copies).map(|leader| leader.alertmanager().compiled_bytes()).sum();
        ledger.set_census(groups, compiled_bytes);
        pool.charge.set(ledger.own_usage().total_bytes() as u64);
    }
    ledger
}

/// Returns how full the pool is on each node that has a replica of `group`.
fn fills(node: &RulesHandle, group: ShardId) -> Vec<Fill> {
    let meta = node.metadata.view().get();
    current_ledger(node).fills(node.alert_pool().bytes(), group, |store| meta.replica_on(group, store).is_some())
}

/// Returns the size up to which a holder of `held_bytes` may grow on every replica.
pub(crate) fn holder_bytes_max(node: &RulesHandle, leader: &Leader, held_bytes: usize, share: Share) -> usize {
    fills(node, leader.group()).into_iter().map(|fill| fill.holder_bytes_max(held_bytes, share)).min().unwrap_or(0)
}

/// Reserves memory on every replica, unless the holder would exceed its share by more than the growth of others can explain.
///
/// The reservation precedes the request for reports, so of two leaders that grow at the same time, at least one sees the other.
pub(crate) async fn reserve(node: &RulesHandle, leader: &Leader, demand: Demand) -> Option<Reservation> {
    let pool = node.alert_pool();
    let total_bytes = demand.held_bytes + demand.growth.memory_bytes;
    let usage = Usage::of_holder(total_bytes) - Usage::of_holder(demand.held_bytes);
    let growth = Growth { group: leader.group(), workspace: leader.workspace().to_owned(), usage, load: demand.growth };
    let reservation = Reservation { ledger: Arc::clone(&pool.ledger), id: pool.ledger.lock().reserve(growth) };
    if pool.ledger.lock().needs_reports() {
        Box::pin(upkeep::collect_reports(node)).await;
    }
    let fits = demand.growth.memory_bytes == 0 || total_bytes <= holder_bytes_max(node, leader, total_bytes, demand.share.with_slack());
    fits.then_some(reservation)
}

/// Answers the request of another node.
pub(crate) fn report(node: &RulesHandle) -> NodeReport {
    current_ledger(node).report(node.alert_pool().bytes())
}
