use super::*;
use crate::shard::machine::ShardMachine;
use meta::{MetaCommand, testing};
use model::clock::SystemClock;
use model::{Clock, Generation, ReplicaId, ShardId, StoreId, WorkspaceId};
use raft::{FatalHandler, GroupSpec, Groups, Identity, MemoryEngine, RaftConfig, TonicTransport};
use std::collections::BTreeMap;
use std::path::Path;
use tokio::sync::oneshot;
use tsdb::store::faults::FaultPlan;
use tsdb::verdict::{Excess, PartVerdict, SeriesLimit};
use tsdb::{Db, DbOptions, Shard, ShardConfig, ShardIdentity};

#[tokio::test]
async fn c9_series_beyond_a_limit_take_no_room_from_others() {
    let room = HeadRoom::default();
    room.look(98 << 10, 100 << 10);
    room.take(2);
    assert!(!room.is_left());
    let (samples, kind) = ([3, 0, 0], SeriesLimit::Workspace);
    // One of the two series came twice.
    let excess = Excess { samples, ordinals: vec![1, 2, 3], kind, limit: 30, share: 10, labels: String::new(), growth: String::new() };
    let verdict = PartVerdict { excess: Some(Box::new(excess)), ..PartVerdict::default() };
    let (reply, outcome) = oneshot::channel();
    let response = ApplyResponse { parts: vec![verdict.clone()] };
    answer(
        Proposed { replies: vec![PartReply::new(reply)], new_series: NewSeries { count: 2, bytes: 800, continuing: 0 } },
        Ok(response.encode()),
        &room,
        &Allowance::default(),
    );
    assert_eq!(outcome.await.unwrap().outcome, Outcome::Applied(verdict));
    room.take(1);
    assert!(room.is_left());
    room.take(1);
    assert!(!room.is_left(), "no more came back than was taken");
}

/// A shard with its map and one replica, which leads.
async fn shard(dir: &Path, engine: &Arc<MemoryEngine>, clock: &Arc<dyn Clock>) -> (Arc<Groups>, Arc<LocalShard>) {
    let (id, replica, store, workspace) = (ShardId(1), ReplicaId(1), StoreId(1), WorkspaceId::new("w"));
    let options = DbOptions { path: dir.to_path_buf(), memory_bytes: 8 << 20, seal: Seal::identity(), faults: FaultPlan::default() };
    let identity = ShardIdentity { shard: id, replica, workspace: workspace.clone() };
    let shard = Shard::open(Db::open(options).unwrap().create_shard(identity).unwrap(), ShardConfig::default()).unwrap();
    let config = RaftConfig { fatal: FatalHandler::new(|_| {}), ..RaftConfig::default() };
    let identity = Identity::new(store, 1, "test", 1);
    let transport = TonicTransport::new(identity.clone());
    let groups = Groups::open(config, identity, Arc::<MemoryEngine>::clone(engine), transport, Arc::clone(clock)).unwrap();
    let spec = GroupSpec { shard: id, replica, workspace: workspace.clone(), is_new: true };
    let group = groups.create(spec, Arc::new(ShardMachine::new(Arc::clone(&shard)))).await.unwrap();
    group.initialize(BTreeMap::from([(replica, store)])).await.unwrap();
    group.wait_leader(tokio::time::Instant::now() + Duration::from_secs(10)).await.unwrap();
    let map = [Generation { generation: 1, rev: 1, from_ms: i64::MIN, shards: vec![id] }];
    group.propose(tsdb::entry::open(1, &map), None).await.unwrap();
    (groups, Arc::new(LocalShard::new(id, replica, workspace, shard, group, WriteQueue::default())))
}

/// Lets a cluster of one store confirm the present.
fn confirm(meta: &MetaView, clock: &dyn Clock) {
    let mut state = testing::founded(&[""]);
    state.apply(MetaCommand::ReportTime { store_id: 1, now_ms: clock.now_ms(), synced: None });
    meta.publish(Arc::new(state));
}

fn part(batch_id: u128) -> QueuedWrite {
    QueuedWrite {
        batch_id,
        generation: 1,
        rows: Bytes::new(),
        twin: None,
        is_restore: false,
        is_scrape: false,
        is_backlog: false,
        is_rule_output: false,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c5_a_shard_whose_time_is_far_behind_judges_nothing_and_lets_senders_come_again() {
    let (dir, meta) = (tempfile::tempdir().unwrap(), MetaView::default());
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::default());
    let (groups, local) = shard(dir.path(), &MemoryEngine::new(), &clock).await;
    let time = Arc::new(ClusterTime::new(Arc::clone(&clock)));
    let runner = tokio::spawn(Runner::new(Arc::clone(&local), time, meta.clone(), Arc::default()).run());
    let outcome = local.queue.write(part(1)).await;
    assert!(matches!(&outcome, Outcome::Unavailable(why) if why.contains("ms behind")), "{outcome:?}");
    confirm(&meta, &*clock);
    let outcome = local.queue.write(part(1)).await;
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
    runner.abort();
    groups.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c12_on_a_full_disk_nobody_waits_for_entries_that_do_not_commit() {
    let (dir, engine) = (tempfile::tempdir().unwrap(), MemoryEngine::new());
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::default());
    let (groups, local) = shard(dir.path(), &engine, &clock).await;
    let (disk, meta) = (Arc::<DiskState>::default(), MetaView::default());
    confirm(&meta, &*clock);
    let time = Arc::new(ClusterTime::new(clock));
    let runner = tokio::spawn(Runner::new(Arc::clone(&local), time, meta, Arc::clone(&disk)).run());
    engine.set_sync_delay(Duration::from_secs(3));
    let write = |batch_id| {
        let queue = local.queue.clone();
        tokio::spawn(async move { queue.write(part(batch_id)).await })
    };
    let mut proposed = Vec::new();
    for batch_id in 0..IN_FLIGHT_EAGER {
        let before = local.group.status().last_log_index;
        proposed.push(write(batch_id as u128));
        while local.group.status().last_log_index == before {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    let waiting = write(9);
    while local.queue.is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    disk.record(0, 1);
    assert!(matches!(waiting.await.unwrap(), Outcome::Unavailable(_)));
    for outcome in proposed {
        assert_eq!(outcome.await.unwrap(), Outcome::Unknown, "it may yet be applied");
    }
    runner.abort();
    engine.set_sync_delay(Duration::ZERO);
    groups.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imports_are_proposed_after_live_writes_that_came_later() {
    let (dir, meta) = (tempfile::tempdir().unwrap(), MetaView::default());
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::default());
    let (groups, local) = shard(dir.path(), &MemoryEngine::new(), &clock).await;
    confirm(&meta, &*clock);
    let (now_ms, labels) = (clock.now_ms(), model::Labels::from_pairs([("__name__", "m")]));
    let (identity, mut encoded) = (model::hash::Identifier::new(1).identify(&labels), Vec::new());
    tsdb::rows::push_label(&mut encoded, b"__name__", b"m");
    let import = |batch_id: u128| {
        let mut writer = tsdb::import::BatchWriter::new(Day::of(now_ms).unwrap());
        writer.add(&mut tsdb::chunk::PageCoder::default(), identity, &encoded, tsdb::import::Run::Floats(&[now_ms], &[2.0]));
        local.imports.write(QueuedWrite { rows: writer.finish().remove(0), ..part(batch_id) })
    };
    let mut rows = tsdb::rows::RowsBuilder::default();
    rows.series(0, identity.fp128, identity.placement, &encoded);
    rows.sample(model::Sample { timestamp_ms: now_ms, value: 1.0 });
    let live = local.queue.write(QueuedWrite { rows: rows.finish(), ..part(3) });
    let runner = Runner::new(Arc::clone(&local), Arc::new(ClusterTime::new(clock)), meta, Arc::default());
    // Polled in this order, so all three wait when the runner starts.
    let (first, second, live) = tokio::select! {
        biased;
        outcomes = futures::future::join3(import(1), import(2), live) => outcomes,
        () = runner.run() => unreachable!(),
    };
    let counts =
        |outcome: Outcome| if let Outcome::Applied(verdict) = outcome { (verdict.accepted, verdict.rejected_total()) } else { (9, 9) };
    assert_eq!([first, second, live].map(counts), [(0, 1), (0, 1), (1, 0)]);
    groups.shutdown().await.unwrap();
}
