//! Settings of all groups of a process. Plain values; who reads flags and files is `node`.

use crate::error::{FatalError, GroupError};
use crate::groups::GroupSpec;
use crate::state_machine::StateMachine;
use model::ShardId;
use model::limits;
use model::seal::Seal;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The highest ID of a group that uses the configured timers however short they are.
pub(crate) const FAST_GROUP_MAX: ShardId = ShardId(64);
/// The timers of all other groups are at least three, four and six times the configured heartbeat interval, or times this if that is less.
const SLOW_UNIT_MAX: Duration = Duration::from_millis(250);

/// Called once when what is durable is no longer known. It must not return to normal work; the default aborts the process.
#[derive(Clone)]
pub struct FatalHandler(Arc<dyn Fn(&FatalError) + Send + Sync>);

impl FatalHandler {
    /// Takes the action; anything but ending the process is for tests.
    pub fn new(action: impl Fn(&FatalError) + Send + Sync + 'static) -> Self {
        Self(Arc::new(action))
    }

    /// Tells that `error` has happened.
    pub fn call(&self, error: &FatalError) {
        (self.0)(error);
    }
}

impl Default for FatalHandler {
    fn default() -> Self {
        Self::new(|error| {
            match error {
                FatalError::DeclaredLost { .. } => tracing::error!(%error, "stopping the process"),
                _ => tracing::error!(%error, "stopping the process: the durability of written data is unknown"),
            }
            std::process::abort();
        })
    }
}

impl fmt::Debug for FatalHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FatalHandler")
    }
}

type Wrap = dyn Fn(&GroupSpec, Arc<dyn StateMachine>) -> Arc<dyn StateMachine> + Send + Sync;

/// What stands between each group and its state machine: by default nothing. A simulation sees through it what is applied.
#[derive(Clone, Default)]
pub struct MachineTap(Option<Arc<Wrap>>);

impl MachineTap {
    /// Has `wrap` called whenever a replica is opened, before its log is touched; the group drives what it returns.
    pub fn new(wrap: impl Fn(&GroupSpec, Arc<dyn StateMachine>) -> Arc<dyn StateMachine> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(wrap)))
    }

    pub(crate) fn around(&self, spec: &GroupSpec, machine: Arc<dyn StateMachine>) -> Arc<dyn StateMachine> {
        match &self.0 {
            Some(wrap) => wrap(spec, machine),
            None => machine,
        }
    }
}

impl fmt::Debug for MachineTap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MachineTap")
    }
}

/// Settings shared by all groups of a process.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// Interval of a leader's heartbeats.
    pub heartbeat: Duration,
    /// Shortest time after the end of its leader's lease after which a follower stands for election.
    pub election_min: Duration,
    /// Longest such time, and the lease itself: an election comes after a silence of `election_max + election_min` to twice `election_max`.
    pub election_max: Duration,
    /// A restarted voter that hears no leader stands after a random time between these two.
    pub restart_election_min: Duration,
    /// See [`RaftConfig::restart_election_min`].
    pub restart_election_max: Duration,
    /// After how long without use a group's timers stop; never if none.
    pub hibernate_after: Option<Duration>,
    /// Recent entries kept in memory, over all groups.
    pub tail_cache_bytes: usize,
    /// Bytes waiting for the log writer, over all groups; beside them every workspace may have a small share of its own.
    pub writer_queue_bytes: usize,
    /// Bytes of proposals in flight in one group.
    pub group_pending_bytes: usize,
    /// Bytes of proposals in flight on this node.
    pub node_pending_bytes: usize,
    /// Log kept for a follower that lags; one further behind takes a snapshot.
    pub lag_bytes: u64,
    /// Threads that run [`crate::StateMachine::apply`].
    pub apply_threads: usize,
    /// The rate at which each snapshot is sent.
    pub snapshot_bytes_per_second: u64,
    /// What to do when durability is no longer known.
    pub fatal: FatalHandler,
    /// What stands between each group and its state machine.
    pub tap: MachineTap,
    /// Seals and opens what the log stores.
    pub seal: Seal,
    /// Set by the owner while the disk has too little room: entries of leaders elsewhere are then refused before anything is written.
    pub disk_full: Arc<AtomicBool>,
    /// Tells whether applying a payload frees disk space. A full disk takes such entries.
    pub frees_space: fn(&[u8]) -> bool,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(250),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(1000),
            restart_election_min: Duration::from_millis(100),
            restart_election_max: Duration::from_millis(400),
            hibernate_after: None,
            tail_cache_bytes: 64 << 20,
            writer_queue_bytes: 64 << 20,
            group_pending_bytes: limits::SHARD_PENDING_BYTES_MAX,
            node_pending_bytes: limits::NODE_PENDING_BYTES_MAX,
            lag_bytes: 512 << 20,
            apply_threads: std::thread::available_parallelism().map_or(1, usize::from),
            snapshot_bytes_per_second: 32 << 20,
            fatal: FatalHandler::default(),
            tap: MachineTap::default(),
            disk_full: Arc::default(),
            frees_space: |_| false,
            seal: Seal::identity(),
        }
    }
}

impl RaftConfig {
    /// Returns the settings of one group. Timers are most of an awake group's cost, so only a bounded number of groups get short ones.
    /// The choice depends on the ID alone, so all replicas of a group make the same one.
    pub(crate) fn for_group(&self, shard: ShardId) -> Self {
        if shard <= FAST_GROUP_MAX {
            return self.clone();
        }
        let unit = self.heartbeat.min(SLOW_UNIT_MAX);
        Self {
            heartbeat: self.heartbeat.max(unit * 3),
            election_min: self.election_min.max(unit * 4),
            election_max: self.election_max.max(unit * 6),
            ..self.clone()
        }
    }

    /// Returns how long an acknowledged append makes a heartbeat unnecessary. It is below the interval, so an idle group skips none.
    /// openraft requires that the interval and this time stay below `election_min`. A quarter of the interval is left for delays.
    fn heartbeat_suppression(&self) -> Duration {
        let margin = self.heartbeat / 4 + Duration::from_millis(2);
        self.election_min.saturating_sub(self.heartbeat + margin).min(self.heartbeat * 3 / 4)
    }

    /// openraft's form of the settings.
    ///
    /// # Errors
    /// The times contradict each other.
    pub(crate) fn openraft(&self) -> Result<openraft::Config, GroupError> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let config = openraft::Config {
            cluster_name: "flotilla".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            heartbeat_min_interval: Some(millis(self.heartbeat_suppression())),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            // The application drives snapshots and purges: the log is purged only behind a synced checkpoint.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 1,
            replication_lag_threshold: 10_000,
            max_payload_entries: 64,
            api_channel_size: Some(1024),
            state_machine_channel_size: Some(256),
            install_snapshot_timeout: millis(Duration::from_secs(3600)),
            // A restarted leader would start an election without a pre-vote, and depose its successor.
            enable_leader_restore: Some(false),
            enable_pre_vote: Some(true),
            // Switched on by the group itself, after the random delay of a start.
            enable_elect: false,
            // The groups of a node share the times of their heartbeats: see `group::heartbeats`.
            enable_tick: false,
            // An entry goes to the followers while our own disk still writes it.
            broadcast_submitted_on_append: Some(true),
            ..Default::default()
        };
        config.validate().map_err(|error| GroupError::Config(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_replace_heartbeats_for_less_than_an_interval_with_any_timers() {
        for heartbeat_ms in 1..=2000 {
            let heartbeat = Duration::from_millis(heartbeat_ms);
            let node = RaftConfig { heartbeat, election_min: heartbeat * 2, election_max: heartbeat * 4, ..RaftConfig::default() };
            for shard in [ShardId(1), ShardId(65)] {
                let group = node.for_group(shard).openraft().unwrap();
                assert!(group.heartbeat_min_interval.unwrap() < group.heartbeat_interval);
            }
        }
        assert_eq!(RaftConfig::default().openraft().unwrap().heartbeat_min_interval, Some(185));
    }

    #[test]
    fn groups_beyond_the_first_get_slower_timers_unless_the_configured_ones_are_slower() {
        let timers = |heartbeat_ms: u64, shard: ShardId| {
            let heartbeat = Duration::from_millis(heartbeat_ms);
            let node = RaftConfig { heartbeat, election_min: heartbeat * 2, election_max: heartbeat * 4, ..RaftConfig::default() };
            let group = node.for_group(shard).openraft().unwrap();
            [group.heartbeat_interval, group.election_timeout_min, group.election_timeout_max]
        };
        assert_eq!([timers(250, ShardId::META), timers(250, ShardId(64))], [[250, 500, 1000]; 2]);
        assert_eq!(timers(250, ShardId(65)), [750, 1000, 1500]);
        assert_eq!(timers(500, ShardId(65)), [750, 1000, 2000]);
        assert_eq!(timers(1000, ShardId(65)), [1000, 2000, 4000]);
    }
}
