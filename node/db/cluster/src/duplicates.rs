//! A running member wins over a second process with its store ID, such as one that was started from an image of its disk
//! (`invariants.md` C12).
//!
//! A node [does not start](check_start) while it finds its own disk running elsewhere. A running node also talks to only
//! [one process](Processes) of each store, which covers the copies that could not reach their originals at the start.

mod start;

pub(crate) use start::MARK;
pub use start::{StartError, check_start};

use crate::bootstrap::known_nodes;
use crate::floor::{self, BinaryScreen, OldBinary};
use crate::health::thresholds::UNREACHABLE_AFTER;
use crate::identity::Identity;
use crate::view::MetaView;
use base::config::Config;
use model::{Clock, StoreId};
use parking_lot::Mutex;
use proto::raft::Hello;
use raft::transport::Side;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The refused processes that are remembered for each store.
const RIVALS_MAX: usize = 8;
const PREFIX: &str = "flotilla-process/";

/// How a process describes itself to other nodes. The text is a valid `user-agent`, and further words are ignored.
#[derive(Clone, Copy, Debug)]
struct Process<'a> {
    /// Random for each start.
    id: u64,
    cluster_name: &'a str,
    /// The RPC address that it advertises.
    address: &'a str,
}

impl<'a> Process<'a> {
    /// Returns `None` for a node that does not serve yet.
    fn parse(text: &'a str) -> Option<Self> {
        let mut words = text.strip_prefix(PREFIX)?.split(' ');
        Some(Self { id: words.next()?.parse().ok()?, cluster_name: words.next()?, address: words.next()? })
    }
}

impl fmt::Display for Process<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{} {} {} {}", self.id, self.cluster_name, self.address, floor::announcement())
    }
}

/// Why a process is not taken for the store that it claims to be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The store has a running process.
    #[error("another process with its store ID runs at {address}, or did while this one was running")]
    Running {
        /// Where that process answers.
        address: String,
    },
    /// A move or a rename alone is accepted, but a clone typically has both.
    #[error("it has both a new address and another --cluster.name ({theirs} instead of {ours}), so it may be a copy")]
    Foreign {
        /// The name of this node's cluster.
        ours: String,
        /// The name that the process has.
        theirs: String,
    },
    /// Its binary is below the [floor].
    #[error(transparent)]
    Old(#[from] OldBinary),
}

/// The process of a store that answers this node's pings.
#[derive(Debug, Default)]
struct Member {
    process: u64,
    /// The address at which it has answered last, and when.
    address: String,
    seen_at: Duration,
    /// Other processes of the store, with the time of their first contact.
    contenders: BTreeMap<u64, Duration>,
    /// Those that have run at the same time as the member. They stay refused while the member restarts.
    rivals: BTreeSet<u64>,
}

/// The one process of each store that this node talks to.
#[derive(Debug)]
pub struct Processes {
    id: u64,
    store: Option<StoreId>,
    cluster_name: String,
    address: String,
    /// The addresses that this node knew at its start. They stand in for the meta state until that lists a store.
    remembered: BTreeSet<String>,
    meta: MetaView,
    binaries: BinaryScreen,
    clock: Arc<dyn Clock>,
    members: Mutex<BTreeMap<StoreId, Member>>,
}

impl Processes {
    pub(crate) fn new(config: &Config, identity: &Identity, id: u64, meta: MetaView, clock: Arc<dyn Clock>) -> Self {
        Self {
            id,
            store: identity.membership.as_ref().map(|membership| StoreId(membership.store_id)),
            cluster_name: config.cluster.name.clone(),
            address: config.rpc.advertise_address.to_string(),
            remembered: known_nodes(config, identity),
            binaries: BinaryScreen { meta: meta.clone(), was_reached: floor::was_reached(&config.node.data) },
            meta,
            clock,
            members: Mutex::default(),
        }
    }

    /// Returns the description of this process.
    #[must_use]
    pub fn own(&self) -> String {
        Process { id: self.id, cluster_name: &self.cluster_name, address: &self.address }.to_string()
    }

    /// Checks a caller that claims to be `store` and describes itself as `process`.
    ///
    /// # Errors
    /// See [`Refusal`]. A node that has restarted is refused until it has answered a ping.
    pub fn check(&self, store: StoreId, process: &str) -> Result<(), Refusal> {
        self.binaries.check(store, process)?;
        Process::parse(process).map_or(Ok(()), |process| self.admit(store, process, None))
    }

    /// Checks the other side of a Raft connection.
    pub(crate) fn check_hello(&self, hello: &Hello, side: Side) -> Result<(), Refusal> {
        self.binaries.check_hello(hello)?;
        match side {
            Side::Caller => self.check(StoreId(hello.store_id), &hello.process),
            Side::Callee => Ok(()),
        }
    }

    /// Checks the process that has answered at `address` to a ping that was `sent` at this monotonic time, and makes it the member.
    pub(crate) fn note_reply(&self, store: StoreId, process: &str, address: &str, sent: Duration) -> Result<(), Refusal> {
        self.binaries.check(store, process)?;
        let Some(process) = Process::parse(process) else { return Ok(()) };
        self.admit(store, process, Some(address))?;
        let mut members = self.members.lock();
        let member = members.entry(store).or_default();
        if member.process != process.id {
            member.contenders.clear();
        }
        (member.process, member.address, member.seen_at) = (process.id, address.to_owned(), self.clock.monotonic());
        for (rival, _) in member.contenders.extract_if(.., |_, since| *since < sent) {
            if member.rivals.len() < RIVALS_MAX && member.rivals.insert(rival) {
                tracing::error!(%store, address, "a second process with the ID of this running store is refused: it may be a copy");
            }
        }
        Ok(())
    }

    /// A process that answers at the member's address has replaced it.
    fn admit(&self, store: StoreId, process: Process<'_>, answered_at: Option<&str>) -> Result<(), Refusal> {
        if Some(store) == self.store {
            return if process.id == self.id { Ok(()) } else { Err(Refusal::Running { address: self.address.clone() }) };
        }
        let now = self.clock.monotonic();
        if let Some(member) = self.members.lock().get_mut(&store).filter(|member| member.process != process.id) {
            let is_running = answered_at != Some(member.address.as_str()) && now.saturating_sub(member.seen_at) <= UNREACHABLE_AFTER;
            if is_running && member.contenders.len() < RIVALS_MAX {
                member.contenders.entry(process.id).or_insert(now);
            }
            if is_running || member.rivals.contains(&process.id) {
                return Err(Refusal::Running { address: member.address.clone() });
            }
        }
        let is_known = || match self.meta.get().stores.get(&store.0) {
            Some(record) => record.report.rpc_address == process.address,
            None => self.remembered.contains(process.address),
        };
        if process.cluster_name != self.cluster_name && !is_known() {
            return Err(Refusal::Foreign { ours: self.cluster_name.clone(), theirs: process.cluster_name.to_owned() });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::clock::ManualClock;

    const TWO: StoreId = StoreId(2);

    fn processes(clock: &Arc<ManualClock>) -> Processes {
        Processes {
            id: 1,
            store: Some(StoreId(1)),
            cluster_name: "prod".into(),
            address: "a:1".into(),
            remembered: BTreeSet::from(["b:1".to_owned()]),
            meta: MetaView::default(),
            binaries: BinaryScreen { meta: MetaView::default(), was_reached: true },
            clock: Arc::<ManualClock>::clone(clock),
            members: Mutex::default(),
        }
    }

    fn process(id: u64, cluster_name: &str, address: &str) -> String {
        format!("{} tonic/0.14", Process { id, cluster_name, address })
    }

    #[test]
    fn c12_a_running_member_wins_over_a_second_process_even_while_it_restarts() {
        let clock = Arc::new(ManualClock::new(0));
        let node = processes(&clock);
        let [member, copy, restarted, moved] = [(20, "b:1"), (21, "b:1"), (22, "b:1"), (23, "c:1")].map(|(id, at)| process(id, "prod", at));
        let answer = |process: &str, address: &str| {
            clock.advance(Duration::from_millis(500));
            node.note_reply(TWO, process, address, clock.monotonic()).is_ok()
        };
        assert!(answer(&member, "b:1") && node.check(TWO, &copy).is_err() && !answer(&copy, "x:1") && answer(&member, "b:1"));
        clock.advance(2 * UNREACHABLE_AFTER);
        assert_eq!(node.check(TWO, &copy), Err(Refusal::Running { address: "b:1".into() }));
        assert!(node.check(TWO, &restarted).is_ok() && answer(&restarted, "b:1") && !answer(&moved, "c:1"));
        clock.advance(2 * UNREACHABLE_AFTER);
        assert!(answer(&moved, "c:1") && node.check(TWO, &copy).is_err());
        assert!(node.check(TWO, "tonic/0.14").is_ok(), "a node that does not serve yet has no description");
        assert!(node.check(StoreId(1), &node.own()).is_ok() && node.check(StoreId(1), &process(9, "prod", "a:1")).is_err());
    }

    #[test]
    fn c12_a_store_can_change_its_address_or_its_cluster_name_but_not_both() {
        let node = processes(&Arc::new(ManualClock::new(0)));
        let is_admitted = |name, address| node.check(TWO, &process(20, name, address)).is_ok();
        assert_eq!([is_admitted("prod", "x:1"), is_admitted("test", "b:1"), is_admitted("test", "x:1")], [true, true, false]);
    }
}
