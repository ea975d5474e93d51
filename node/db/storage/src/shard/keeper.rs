//! Writes checkpoints when they are due, one per eight cores at a time, and lets the log go behind them.

use super::heads::HeadKeeper;
use super::{LocalShard, damage, import};
use crate::StorageHandle;
use crate::meta_machine::MetaMachine;
use crate::metrics;
use base::{compute, task};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use model::seal::Seal;
use model::{ShardId, WorkspaceId};
use raft::FatalError;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::shard::Shard;

const ROUND: Duration = Duration::from_millis(500);
const CORES_PER_WRITER: usize = 8;
/// CPU share below which the node counts as idle.
const IDLE_SHARE: f64 = 0.2;
/// Meta entries after which its state is written.
pub(crate) const META_ENTRIES: u64 = 64;
/// Log that all groups of a node keep together at most, beside that for copies of large replicas.
pub const LOG_BYTES_MAX: u64 = 8 << 30;
/// Time that each core may have to apply logs again at a start.
const REPLAY_MAX: Duration = Duration::from_secs(5);
/// Time without a write after which a shard on an idle node counts as left alone.
const QUIET_AFTER: Duration = Duration::from_secs(8);
/// Log that is then worth a checkpoint.
const QUIET_LOG_BYTES: u64 = 256 << 10;
/// Time between two checkpoints of a shard for that reason. Between scrapes of every 15 or 60 s a shard seems left alone each time, and a checkpoint
/// writes all of its series anew, up to 80 bytes each, where a scrape brings some 10 bytes of log. So such a shard has at most one more in an hour,
/// beside the two that its age brings. One that is really left alone has no more than otherwise: that of its age comes sooner.
const QUIET_PAUSE: Duration = Duration::from_secs(3600);
/// Time for which a node that stops also checkpoints replicas with a short log. Each checkpoint costs several syncs, however small it is.
const STOP_BUDGET: Duration = Duration::from_secs(5);

/// Watches all replicas until dropped.
pub fn run(node: Arc<StorageHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = base::ticks::interval(ROUND);
        let (mut cpu, mut background_errors, mut shown) = (CpuShare::default(), 0, BTreeMap::new());
        let mut silences = BTreeMap::<ShardId, Silence>::new();
        let mut heads = HeadKeeper::default();
        loop {
            rounds.tick().await;
            if let Some(error) = node.db().failed_commit() {
                node.cluster().fatal().call(&FatalError::Commit(error.to_owned()));
                return;
            }
            let idle = cpu.sample(&node) < IDLE_SHARE;
            node.set_idle(idle);
            let mut due = Vec::new();
            for local in node.shards().all() {
                let shard = &local.shard;
                let mut is_left_alone = || {
                    let silence = silences.entry(local.id).or_default();
                    silence.is_due(shard.changes_since_checkpoint(), shard.log_bytes_since_checkpoint(), Instant::now())
                };
                if is_free(shard, &local.workspace, &node.keys().seal)
                    && (shard.wants_checkpoint(idle).is_some() || (idle && is_left_alone()))
                {
                    due.push(local);
                }
            }
            checkpoint_all(&node, due).await;
            silences.retain(|shard, _| node.shards().get(*shard).is_some());
            if let Some(local) = import::due_checkpoint(&node, |local| is_free(&local.shard, &local.workspace, &node.keys().seal)) {
                checkpoint(&local).await;
            }
            heads.keep_within(&node).await;
            keep_log_short(&node).await;
            keep_start_short(&node).await;
            node.cluster().groups().give_up_interrupted().await;
            base::metrics::set_memory_used("chunk_db", node.db().memory_used());
            let failed_before = std::mem::replace(&mut background_errors, node.db().background_errors());
            metrics::set_background_errors(background_errors);
            if background_errors > failed_before {
                tracing::error!(
                    errors = background_errors,
                    "flushes or compactions of the chunk database fail: it may reject writes until the node is restarted"
                );
                node.cluster().tasks().spawn("search for damage", damage::search(Arc::clone(&node)));
            }
            let meta = node.meta_machine();
            if let Some(machine) = meta.filter(|m| m.wants_checkpoint(META_ENTRIES)) {
                checkpoint_meta(&node, &machine).await;
            }
            if idle && let Err(e) = node.cluster().groups().reclaim_log().await {
                tracing::error!(error = %e, "cannot reclaim the space of purged log entries");
            }
            show_active_series(&node, &mut shown);
        }
    })
}

/// Returns how many checkpoints a node writes at once, and how many compactions it runs.
pub(super) fn concurrency() -> usize {
    if model::threads::are_inline() { 1 } else { compute::cores().div_ceil(CORES_PER_WRITER) }
}

async fn checkpoint_all(node: &StorageHandle, shards: Vec<Arc<LocalShard>>) {
    let write = |local: Arc<LocalShard>| async move {
        // A rewrite may have begun while the earlier ones were written.
        if is_free(&local.shard, &local.workspace, &node.keys().seal) {
            checkpoint(&local).await;
        }
    };
    stream::iter(shards).for_each_concurrent(concurrency(), write).await;
}

/// Whether a checkpoint of a shard can be written now. One that is being rewritten has its turn afterwards, and one whose workspace's key is
/// missing when that is here: the others do not wait for them.
fn is_free(shard: &Shard, workspace: &WorkspaceId, seal: &Seal) -> bool {
    !shard.is_writing_parts() && seal.serves_workspace(workspace)
}

/// When all logs together are too long, checkpoints the replica with most log since its last one, and keeps no more for replicas elsewhere that
/// lag furthest: they take a copy of the shard instead. On a full disk nobody is waited for.
async fn keep_log_short(node: &StorageHandle) {
    // The log for copies goes before the disk counts as short of space.
    let reserves_bytes = node.cluster().config().storage.min_free_bytes.saturating_mul(meta::disk::ENOUGH_FROM);
    let has_room = node.cluster().disk_state().free_bytes() >= reserves_bytes;
    let limit_bytes = LOG_BYTES_MAX + if has_room { node.cluster().groups().copy_log_bytes() } else { 0 };
    if node.cluster().groups().log_bytes() > limit_bytes {
        let shards = node.shards().all();
        let ready = shards.iter().filter(|local| is_free(&local.shard, &local.workspace, &node.keys().seal));
        if let Some(longest) = ready.max_by_key(|local| local.shard.log_bytes_since_checkpoint()) {
            checkpoint(longest).await;
        }
    }
    let bytes_max = if node.cluster().disk_state().is_full() { 0 } else { limit_bytes };
    match node.cluster().groups().keep_log_within(bytes_max).await {
        Ok(0) => {}
        Ok(replicas) => {
            tracing::warn!(replicas, bytes_max, "the log is too long: lagging replicas will need a snapshot")
        }
        Err(e) => tracing::warn!(error = %e, "cannot purge the log"),
    }
}

/// Checkpoints the replicas with the longest replays, when a start would take too long for all of them.
async fn keep_start_short(node: &StorageHandle) {
    let shards = node.shards().all();
    let is_ready =
        |local: &LocalShard| local.shard.has_enough_samples_per_series() && is_free(&local.shard, &local.workspace, &node.keys().seal);
    let replays: Vec<(Duration, bool)> = shards.iter().map(|local| (local.shard.replay_time(), is_ready(local))).collect();
    let longest = overlong(&replays, compute::cores()).into_iter().take(concurrency()).map(|at| Arc::clone(&shards[at])).collect();
    checkpoint_all(node, longest).await;
}

/// The replays that a checkpoint can shorten now, longest first, if they together take longer than a start may (`invariants.md` C2).
/// The others do not count, because no checkpoint of a small shard makes up for them.
fn overlong(replays: &[(Duration, bool)], cores: usize) -> Vec<usize> {
    let mut ready: Vec<usize> = (0..replays.len()).filter(|at| replays[*at].1).collect();
    if ready.iter().map(|at| replays[*at].0).sum::<Duration>() <= REPLAY_MAX * u32::try_from(cores).unwrap_or(u32::MAX) {
        return Vec::new();
    }
    ready.sort_by_key(|at| Reverse(replays[*at].0));
    ready
}

/// Checkpoints one replica and purges its log behind that; errors are logged, the log then stays.
pub fn checkpoint(local: &Arc<LocalShard>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let began = Instant::now();
        let shard = Arc::clone(&local.shard);
        match task::background(move || shard.checkpoint()).await {
            Ok(Ok(Some(point))) => {
                metrics::observe_checkpoint(began.elapsed());
                tracing::debug!(shard = %local.id, %point, took = ?began.elapsed(), "checkpoint written");
                if let Err(e) = local.group.checkpointed(point).await {
                    tracing::warn!(shard = %local.id, error = %e, "cannot purge the log");
                }
            }
            Ok(Ok(None)) => {}
            Ok(Err(e)) => {
                tracing::error!(shard = %local.id, error = %e, "cannot write checkpoint");
                metrics::count_failed_checkpoint();
            }
            Err(e) => tracing::error!(shard = %local.id, error = %e, "checkpoint aborted"),
        }
    })
}

/// Checkpoints the replicas of a node that stops, one on each core and the longest log first. Once that has taken five seconds, short
/// logs are left for the next start to replay.
pub fn checkpoint_at_stop(node: &StorageHandle) -> BoxFuture<'_, ()> {
    let replicas = node.shards().all().into_iter().map(|local| (local.shard.log_bytes_since_checkpoint(), local)).collect();
    let writers = if model::threads::are_inline() { 1 } else { compute::cores() };
    Box::pin(write_at_stop(replicas, writers, |local| async move { checkpoint(&local).await }))
}

/// Each replica comes with the bytes of its log.
async fn write_at_stop<T, F: Future<Output = ()>>(mut replicas: Vec<(u64, T)>, writers: usize, write: impl Fn(T) -> F) {
    let began = Instant::now();
    replicas.sort_by_key(|(log_bytes, _)| Reverse(*log_bytes));
    let due = replicas.into_iter().take_while(|(log_bytes, _)| began.elapsed() < STOP_BUDGET || *log_bytes >= QUIET_LOG_BYTES);
    stream::iter(due).for_each_concurrent(writers, |(_, replica)| write(replica)).await;
}

/// Checkpoints the meta group's replica and purges its log behind that.
pub fn checkpoint_meta<'a>(node: &'a StorageHandle, machine: &'a Arc<MetaMachine>) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let writer = Arc::clone(machine);
        match task::blocking(move || writer.checkpoint()).await {
            Ok(Ok(Some(point))) => {
                if let Some(group) = node.cluster().groups().group(ShardId::META)
                    && let Err(e) = group.checkpointed(point).await
                {
                    tracing::warn!(error = %e, "cannot purge the log of the meta group");
                }
            }
            Ok(Ok(None)) => {}
            Ok(Err(e)) => tracing::error!(error = %e, "cannot write the checkpoint of the meta group"),
            Err(e) => tracing::error!(error = %e, "meta checkpoint aborted"),
        }
    })
}

/// Shows the active series that this node answers for; `shown` are the workspaces of the last time, which it may do no more.
fn show_active_series(node: &StorageHandle, shown: &mut BTreeMap<String, u64>) {
    let mut by_workspace = BTreeMap::<String, u64>::new();
    for local in node.shards().all().iter().filter(|l| l.group.is_leader()) {
        *by_workspace.entry(local.workspace.as_str().to_owned()).or_default() += local.shard.active_series();
    }
    for (workspace, series) in by_workspace.iter().filter(|(workspace, series)| shown.get(*workspace) != Some(series)) {
        metrics::set_active_series(workspace, *series);
    }
    shown.keys().filter(|workspace| !by_workspace.contains_key(*workspace)).for_each(|workspace| metrics::set_active_series(workspace, 0));
    *shown = by_workspace;
}

/// Since when nobody writes to a shard.
#[derive(Debug, Default)]
struct Silence {
    /// Changes since the shard's last checkpoint, and since when there are so many.
    seen: Option<(u64, Instant)>,
    /// When it was due last.
    due: Option<Instant>,
}

impl Silence {
    /// Takes a look; tells whether the shard is to have a checkpoint so that its log can go. The next one is due a long time later.
    fn is_due(&mut self, changes: u64, log_bytes: u64, now: Instant) -> bool {
        let since = self.seen.filter(|(seen, _)| *seen == changes).map_or(now, |(_, since)| since);
        self.seen = Some((changes, since));
        let is_due = changes > 0
            && log_bytes >= QUIET_LOG_BYTES
            && now.duration_since(since) >= QUIET_AFTER
            && self.due.is_none_or(|due| now.duration_since(due) >= QUIET_PAUSE);
        if is_due {
            self.due = Some(now);
        }
        is_due
    }
}

/// This process's share of one core since the last look.
#[derive(Debug, Default)]
struct CpuShare {
    /// CPU time used and the monotonic clock, both at the last look.
    last: Option<(Duration, Duration)>,
}

impl CpuShare {
    fn sample(&mut self, node: &StorageHandle) -> f64 {
        let (used, now) = (cpu_time(), node.cluster().clock().monotonic());
        let share = self.last.map_or(1.0, |(used_before, at)| {
            used.saturating_sub(used_before).as_secs_f64() / now.saturating_sub(at).as_secs_f64().max(0.001)
        });
        self.last = Some((used, now));
        share
    }
}

/// User and system time of this process so far; a system call, no file.
fn cpu_time() -> Duration {
    if model::threads::are_inline() {
        // A simulated node is idle: what this machine's processor does is not its own.
        return Duration::ZERO;
    }
    Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::ReplicaId;
    use std::cell::RefCell;
    use std::collections::BTreeSet;
    use tsdb::config::ShardConfig;
    use tsdb::db::{Db, DbOptions, ShardIdentity};
    use tsdb::store::faults::FaultPlan;

    #[test]
    fn c11_a_workspace_without_its_key_has_no_turn_that_others_need() {
        let dir = tempfile::tempdir().unwrap();
        let (seal, workspace) = (Seal::identity(), WorkspaceId::new("w"));
        let options = DbOptions { path: dir.path().to_path_buf(), memory_bytes: 8 << 20, seal: seal.clone(), faults: FaultPlan::default() };
        let identity = ShardIdentity { shard: ShardId(1), replica: ReplicaId(1), workspace: workspace.clone() };
        let shard = Shard::open(Db::open(options).unwrap().create_shard(identity).unwrap(), ShardConfig::default()).unwrap();
        assert!(is_free(&shard, &workspace, &seal));
        seal.lock_workspace(workspace.clone());
        assert!(!is_free(&shard, &workspace, &seal));
    }

    /// Stops with replicas that are given as the bytes of their logs and the milliseconds of their checkpoints. Returns the time that
    /// takes, and the indexes of the written ones.
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    async fn stop(replicas: &[(u64, u64)], writers: usize) -> (Duration, BTreeSet<usize>) {
        let (began, written) = (Instant::now(), &RefCell::new(BTreeSet::new()));
        let write = |at: usize| async move {
            tokio::time::sleep(Duration::from_millis(replicas[at].1)).await;
            written.borrow_mut().insert(at);
        };
        write_at_stop(replicas.iter().enumerate().map(|(at, (log_bytes, _))| (*log_bytes, at)).collect(), writers, write).await;
        (began.elapsed(), written.take())
    }

    proptest::proptest! {
        #[test]
        fn c2_a_stop_uses_all_cores_and_skips_no_more_than_with_one(
            replicas in proptest::collection::vec((0..2 * QUIET_LOG_BYTES, 1..4000u64), 0..60),
            writers in 2..16usize,
        ) {
            let ((_, by_one), (time, written)) = (stop(&replicas, 1), stop(&replicas, writers));
            assert!(written.is_superset(&by_one));
            assert!((0..replicas.len()).all(|at| replicas[at].0 < QUIET_LOG_BYTES || written.contains(&at)), "a long log is left");
            let work = Duration::from_millis(written.iter().map(|at| replicas[*at].1).sum());
            assert!(time <= work / writers as u32 + Duration::from_secs(4), "{time:?} for {work:?}");
        }
    }

    #[test]
    fn c2_checkpoints_of_45_s_take_half_of_that_on_two_cores_and_short_logs_add_nothing() {
        let (time, written) = stop(&[vec![(1, 50); 1000], vec![(1 << 30, 3750); 12]].concat(), 2);
        assert_eq!((time, written), (Duration::from_millis(22_500), (1000..1012).collect()));
    }

    #[test]
    fn c2_replica_with_the_longest_replay_is_next_when_all_together_take_too_long() {
        let replays = [(4, false), (3, true), (4, true)].map(|(seconds, is_free)| (Duration::from_secs(seconds), is_free));
        assert_eq!((overlong(&replays, 2), overlong(&replays, 1)), (vec![], vec![2, 1]));
        assert!(overlong(&replays[..1], 0).is_empty(), "its turn comes when it is free");
    }

    #[test]
    fn c2_shard_that_is_written_every_minute_has_one_checkpoint_more_in_an_hour() {
        let (began, mut silence, mut due) = (Instant::now(), Silence::default(), Vec::new());
        let (mut changes, mut log_bytes) = (0, 0);
        for second in 0..2 * 3600 {
            if second % 60 == 0 {
                (changes, log_bytes) = (changes + 50_000, log_bytes + QUIET_LOG_BYTES);
            }
            if silence.is_due(changes, log_bytes, began + Duration::from_secs(second)) {
                due.push(second);
                (changes, log_bytes) = (0, 0);
            }
        }
        assert_eq!(due, [8, 3608]);
    }

    #[test]
    fn c2_log_goes_only_where_there_is_some_of_changes_and_nobody_writes() {
        let began = Instant::now();
        let is_due = |step: u64, log_bytes: u64| {
            let mut silence = Silence::default();
            (0..60).any(|second| silence.is_due(1 + second * step, log_bytes, began + Duration::from_secs(second)))
        };
        assert_eq!([is_due(0, QUIET_LOG_BYTES), is_due(0, QUIET_LOG_BYTES - 1), is_due(1, QUIET_LOG_BYTES)], [true, false, false]);
        let mut silence = Silence::default();
        assert!((0..60).all(|second| !silence.is_due(0, QUIET_LOG_BYTES, began + Duration::from_secs(second))), "only time passed");
    }

    #[test]
    fn time_of_this_process_grows_with_its_work() {
        let before = cpu_time();
        let mut word = 1u64;
        while cpu_time() < before + Duration::from_millis(5) {
            word = std::hint::black_box(word.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        }
        assert!(cpu_time() > before);
    }
}
