//! Ways to lose acknowledged data, each with the test that would show it.

use bytes::Bytes;
use model::{ReplicaId, ShardId, StoreId, WorkspaceId};
use proptest::prelude::*;
use raft::testing::{Disk, KvMachine, TestCluster, fast_config, steady_config};
use raft::{GroupError, GroupSpec, LogEngine, LossCause, MemoryEngine, ProposeError, RaftConfig};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn block_on<F: Future>(work: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(work)
}

/// Every running replica has applied what the leader confirms, and holds the same rows.
pub(crate) async fn settle(cluster: &TestCluster) {
    let (leader, index) = cluster.confirmed().await;
    let running = || cluster.nodes.iter().filter(|(_, node)| node.groups.is_some()).map(|(store, _)| *store);
    for store in running() {
        let group = cluster.group(store);
        assert_eq!(group.wait_applied(index, soon()).await, Ok(()), "{index} is not applied: {:?}", group.status());
    }
    for store in running() {
        assert_eq!(cluster.machine(store).rows(), cluster.machine(leader).rows());
    }
}

/// Starts all but `old` again, so that none of them waits for the end of its rule before they elect another.
async fn elect_without(cluster: &mut TestCluster, old: StoreId) {
    cluster.config = fast_config();
    let others: Vec<StoreId> = cluster.nodes.keys().copied().filter(|store| *store != old).collect();
    for store in &others {
        cluster.crash(*store, usize::MAX).await;
    }
    for store in others {
        cluster.run(store).await.unwrap();
    }
}

/// Writes under a slow disk, cuts the power of all three at once, and returns with them running again.
async fn power_cycle(writes: usize, wait: Duration, kept: [usize; 3], checkpoint_at: Option<usize>) {
    let mut cluster = TestCluster::founded(3, fast_config()).await.unwrap();
    for node in cluster.nodes.values() {
        node.engine.set_sync_delay(Duration::from_millis(2));
    }
    let group = cluster.group(cluster.leader().await);
    let mut proposals = Vec::new();
    for number in 0..writes {
        if let Ok(proposal) = group.submit(Bytes::from(format!("k{number}={number}")), None).await {
            proposals.push((number, proposal));
        }
        if checkpoint_at == Some(number) {
            for store in cluster.nodes.keys() {
                if let Some(point) = cluster.machine(*store).checkpoint() {
                    let _ = cluster.group(*store).checkpointed(point).await;
                }
            }
        }
    }
    let answers = proposals.into_iter().map(|(number, proposal)| async move { proposal.outcome().await.ok().map(|_| number) });
    let answers = tokio::spawn(futures::future::join_all(answers));
    tokio::time::sleep(wait).await;
    for (store, kept) in (1..=3).map(StoreId).zip(kept) {
        cluster.crash(store, kept).await;
    }
    let acknowledged: Vec<usize> = answers.await.unwrap().into_iter().flatten().collect();
    for store in (1..=3).map(StoreId) {
        cluster.run(store).await.unwrap();
    }
    settle(&cluster).await;
    for number in acknowledged {
        let value = cluster.machine(StoreId(1)).get(&format!("k{number}"));
        assert_eq!(value, Some(number.to_string()), "acknowledged and lost");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, ..ProptestConfig::default() })]

    #[test]
    fn pitfall_01_ack_before_fsync_loses_nothing_when_all_lose_power(writes in 1_usize..60, wait_ms in 0_u64..40, kept: [u8; 3]) {
        block_on(power_cycle(writes, Duration::from_millis(wait_ms), kept.map(|kept| usize::from(kept % 4)), None));
    }

    #[test]
    fn pitfall_05_checkpoint_and_replay_equal_full_replay_at_every_crash_point(
        writes in 2_usize..60, at in 0_usize..60, wait_ms in 0_u64..40, kept: [u8; 3]
    ) {
        block_on(power_cycle(writes, Duration::from_millis(wait_ms), kept.map(|kept| usize::from(kept % 4)), Some(at % writes)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_03_two_leaders_in_one_term_never_happen() {
    let mut cluster = TestCluster::founded(3, fast_config()).await.unwrap();
    let mut leaders = std::collections::BTreeMap::new();
    for round in 0..6 {
        let leader = cluster.leader().await;
        let status = cluster.group(leader).status();
        // Another may have taken over since, and then the term is that one's.
        if status.is_leader {
            assert_eq!(*leaders.entry(status.term).or_insert(leader), leader, "term {} has two leaders", status.term);
        }
        cluster.put("round", &round.to_string()).await;
        cluster.crash(leader, round % 3).await;
        cluster.run(leader).await.unwrap();
    }
    settle(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_04_log_after_the_checkpoint_is_there_whenever_the_power_goes() {
    for kept in [0, 1, usize::MAX] {
        let mut cluster = TestCluster::founded(1, fast_config()).await.unwrap();
        let store = StoreId(1);
        for number in 0..20 {
            cluster.put(&format!("k{number}"), "v").await;
        }
        let point = cluster.machine(store).checkpoint().unwrap();
        cluster.put("later", "v").await;
        cluster.group(store).checkpointed(point).await.unwrap();
        let mut status = cluster.group(store).watch();
        let purged = status.wait_for(|status| status.purged_index.is_some());
        let purged = tokio::time::timeout_at(soon(), purged).await.unwrap().unwrap().purged_index;
        assert_eq!(purged, Some(point.index));
        cluster.crash(store, kept).await;
        cluster.run(store).await.unwrap();
        settle(&cluster).await;
        assert_eq!(cluster.machine(store).rows().len(), 21);
        assert!(cluster.machine(store).applied_count() <= 5, "only what follows the checkpoint is applied again");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c12_checkpoint_older_than_the_purged_log_marks_the_replica_lost() {
    let mut cluster = TestCluster::founded(1, fast_config()).await.unwrap();
    let store = StoreId(1);
    cluster.put("a", "1").await;
    let point = cluster.machine(store).checkpoint().unwrap();
    cluster.group(store).checkpointed(point).await.unwrap();
    let mut status = cluster.group(store).watch();
    tokio::time::timeout_at(soon(), status.wait_for(|status| status.purged_index.is_some())).await.unwrap().unwrap();
    // The purge itself is not synced: it survives with the next write.
    cluster.put("b", "2").await;
    cluster.crash(store, 0).await;
    for disk in cluster.nodes.get_mut(&store).unwrap().disks.values_mut() {
        *disk = Disk::new();
    }
    let Err(GroupError::Lost(lost)) = cluster.run(store).await else { panic!("a lost replica was opened") };
    assert!(matches!(lost.cause, LossCause::CheckpointBehindLog { durable: None, .. }), "{lost}");
    assert_eq!(lost.replica, ReplicaId(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_07_leader_restarted_at_once_serves_nothing_stale() {
    let mut cluster = TestCluster::founded(3, fast_config()).await.unwrap();
    cluster.put("a", "1").await;
    settle(&cluster).await;
    for store in cluster.nodes.keys() {
        assert!(cluster.machine(*store).checkpoint().is_some());
    }
    cluster.put("a", "2").await;
    let (leader, term) = loop {
        let leader = cluster.leader().await;
        let status = cluster.group(leader).status();
        if status.is_leader {
            break (leader, status.term);
        }
    };
    cluster.crash(leader, 0).await;
    cluster.run(leader).await.unwrap();
    let status = cluster.group(leader).status();
    assert!(!status.is_leader || status.term > term, "leadership is not restored, it is won again");
    let (now, index) = cluster.confirmed().await;
    assert!(cluster.group(now).status().term > term);
    cluster.group(leader).wait_applied(index, soon()).await.unwrap();
    assert_eq!(cluster.machine(leader).get("a").as_deref(), Some("2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_11_replica_that_loses_power_while_it_takes_a_snapshot_has_the_old_or_the_new_state() {
    for wait in [5, 40, 80, 160, 400] {
        let mut cluster = TestCluster::start(2, fast_config()).await.unwrap();
        let first = cluster.group(StoreId(1));
        first.initialize([(ReplicaId(1), StoreId(1))].into()).await.unwrap();
        for number in 0..20 {
            cluster.put(&format!("k{number}"), "v").await;
        }
        let point = cluster.machine(StoreId(1)).checkpoint().unwrap();
        first.checkpointed(point).await.unwrap();
        cluster.network.set_snapshot_block_delay(Duration::from_millis(5));
        first.add_learner(ReplicaId(2), StoreId(2)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(wait)).await;
        cluster.crash(StoreId(2), 1).await;
        let rows = cluster.nodes[&StoreId(2)].disks.values().next().unwrap().rows().len();
        assert!(rows == 0 || rows == 20, "half installed: {rows} rows");
        cluster.run(StoreId(2)).await.unwrap();
        settle(&cluster).await;
        assert_eq!(cluster.machine(StoreId(2)).rows().len(), 20);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_12_log_behind_a_snapshot_in_transfer_is_not_purged() {
    let cluster = TestCluster::start(2, fast_config()).await.unwrap();
    let first = cluster.group(StoreId(1));
    first.initialize([(ReplicaId(1), StoreId(1))].into()).await.unwrap();
    for number in 0..50 {
        cluster.put(&format!("k{number}"), "v").await;
    }
    first.checkpointed(cluster.machine(StoreId(1)).checkpoint().unwrap()).await.unwrap();
    cluster.network.set_snapshot_block_delay(Duration::from_millis(10));
    first.add_learner(ReplicaId(2), StoreId(2)).await.unwrap();
    for number in 0..20 {
        cluster.put(&format!("later{number}"), "v").await;
        first.checkpointed(cluster.machine(StoreId(1)).checkpoint().unwrap()).await.unwrap();
    }
    let index = first.read_barrier().await.unwrap();
    cluster.group(StoreId(2)).wait_applied(index, soon()).await.unwrap();
    assert_eq!(cluster.machine(StoreId(2)).rows().len(), 70);
    assert_eq!(cluster.network.snapshot_count(), 1, "caught up by the log");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c11_a_log_that_must_go_goes_although_a_follower_lags_which_takes_a_snapshot() {
    let cluster = TestCluster::founded(3, steady_config()).await.unwrap();
    let leader = cluster.leader().await;
    let cut = cluster.other_than(leader);
    cluster.isolate(cut);
    for number in 0..20 {
        cluster.put(&format!("k{number}"), "v").await;
    }
    let leader = cluster.leader().await;
    let point = cluster.machine(leader).checkpoint().unwrap();
    cluster.group(leader).checkpointed(point).await.unwrap();
    assert!(cluster.group(leader).status().purged_index < Some(point.index), "the follower would need it");
    cluster.group(leader).purge(point, Duration::from_millis(100)).await.unwrap();
    assert!(cluster.group(leader).status().purged_index >= Some(point.index));
    cluster.network.heal();
    settle(&cluster).await;
    assert_eq!(cluster.machine(cut).rows().len(), 20);
    assert!(cluster.network.snapshot_count() >= 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c16_replica_that_lags_too_far_for_the_node_loses_its_log_and_takes_a_snapshot() {
    const MIB: u64 = 1 << 20;
    let cluster = TestCluster::founded(3, steady_config()).await.unwrap();
    cluster.put("a", "1").await;
    settle(&cluster).await;
    let leader = cluster.leader().await;
    let behind = cluster.other_than(leader);
    cluster.isolate(behind);
    for number in 0..20 {
        cluster.put(&format!("k{number}"), &"x".repeat(MIB as usize)).await;
    }
    assert_eq!(cluster.leader().await, leader);
    let point = cluster.machine(leader).checkpoint().unwrap();
    let group = cluster.group(leader);
    group.checkpointed(point).await.unwrap();
    // The limit goes by the status, which shows the checkpoint a moment later.
    let mut status = group.watch();
    tokio::time::timeout_at(soon(), status.wait_for(|status| status.checkpoint == Some(point))).await.unwrap().unwrap();
    let groups = cluster.nodes[&leader].groups.as_ref().unwrap();
    assert_eq!(groups.keep_log_within(32 * MIB).await, Ok(0));
    assert!(group.status().purged_index < Some(point.index), "while there is room the log is kept for it");
    assert_eq!(groups.keep_log_within(4 * MIB).await, Ok(1));
    let purged = status.wait_for(|status| status.purged_index == Some(point.index));
    tokio::time::timeout_at(soon(), purged).await.unwrap().unwrap();
    assert!(groups.log_bytes() < MIB);
    cluster.network.heal();
    settle(&cluster).await;
    assert!(cluster.network.snapshot_count() > 0);
    assert_eq!(cluster.machine(behind).rows().len(), 21);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c16_log_that_was_kept_for_a_replica_goes_once_that_has_caught_up() {
    let cluster = TestCluster::founded(3, steady_config()).await.unwrap();
    cluster.put("a", "1").await;
    settle(&cluster).await;
    let leader = cluster.leader().await;
    cluster.isolate(cluster.other_than(leader));
    for number in 0..4 {
        cluster.put(&format!("k{number}"), &"x".repeat(1 << 20)).await;
    }
    assert_eq!(cluster.leader().await, leader);
    let point = cluster.machine(leader).checkpoint().unwrap();
    let group = cluster.group(leader);
    group.checkpointed(point).await.unwrap();
    let groups = cluster.nodes[&leader].groups.as_ref().unwrap();
    groups.reclaim_log().await.unwrap();
    assert!(group.status().purged_index < Some(point.index), "it is needed yet");
    cluster.network.heal();
    settle(&cluster).await;
    let mut status = group.watch();
    let purged = async {
        while status.borrow_and_update().purged_index < Some(point.index) {
            groups.reclaim_log().await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout_at(soon(), purged).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_15_and_16_leader_that_is_cut_off_acknowledges_nothing() {
    let cluster = TestCluster::founded(3, fast_config()).await.unwrap();
    let old = cluster.leader().await;
    let group = cluster.group(old);
    cluster.isolate(old);
    let proposal = group.submit("a=old".into(), None).await.unwrap();
    let outcome = tokio::spawn(proposal.outcome());
    cluster.put("a", "new").await;
    assert!(cluster.leader().await != old);
    assert!(!outcome.is_finished() || outcome.await.unwrap().is_err(), "acknowledged without a quorum");
    cluster.network.heal();
    settle(&cluster).await;
    assert_eq!(cluster.machine(old).get("a").as_deref(), Some("new"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_15_discarded_proposal_ends_as_unknown() {
    let mut cluster = TestCluster::founded(3, steady_config()).await.unwrap();
    let old = cluster.leader().await;
    cluster.isolate(old);
    let proposal = cluster.group(old).submit("a=old".into(), None).await.unwrap();
    elect_without(&mut cluster, old).await;
    cluster.put("a", "new").await;
    cluster.network.heal();
    let outcome = tokio::time::timeout_at(soon(), proposal.outcome()).await.unwrap();
    assert_eq!(outcome, Err(ProposeError::Unknown));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_17_failed_write_acknowledges_nothing_and_stops_the_process() {
    let cluster = TestCluster::founded(1, fast_config()).await.unwrap();
    let node = &cluster.nodes[&StoreId(1)];
    cluster.put("a", "1").await;
    node.engine.fail_next_write();
    let outcome = cluster.group(StoreId(1)).propose("a=2".into(), None).await;
    assert!(matches!(outcome, Err(ProposeError::Unknown | ProposeError::Stopped)), "{outcome:?}");
    let deadline = soon();
    while node.fatal_count.load(Ordering::SeqCst) == 0 {
        assert!(Instant::now() < deadline, "the process would have gone on");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_20_isolated_replica_keeps_its_term_and_disturbs_nobody_on_return() {
    let mut cluster = TestCluster::founded(3, steady_config()).await.unwrap();
    let leader = cluster.leader().await;
    let term = cluster.group(leader).status().term;
    let alone = cluster.other_than(leader);
    // The others are slow to stand for election, however long this machine stands still.
    cluster.config = RaftConfig { election_min: Duration::from_millis(200), election_max: Duration::from_millis(300), ..fast_config() };
    cluster.crash(alone, usize::MAX).await;
    cluster.run(alone).await.unwrap();
    settle(&cluster).await;
    cluster.isolate(alone);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(cluster.group(alone).status().term, term, "ten election timeouts alone");
    cluster.network.heal();
    cluster.put("a", "1").await;
    settle(&cluster).await;
    assert_eq!(cluster.leader().await, leader);
    assert_eq!(cluster.group(leader).status().term, term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c12_replica_whose_log_lost_its_end_is_refused_alone_and_its_node_serves_new_ones() {
    let mut cluster = TestCluster::founded(3, steady_config()).await.unwrap();
    cluster.put("a", "1").await;
    settle(&cluster).await;
    let victim = cluster.other_than(cluster.leader().await);
    let lost_id = ReplicaId(victim.0);
    cluster.crash_with_loss(victim).await;
    let stored = cluster.nodes[&victim].engine.last_index(lost_id).unwrap();
    let Err(GroupError::Lost(lost)) = cluster.run(victim).await else { panic!("a lost replica was opened") };
    assert_eq!((lost.replica, lost.shard), (lost_id, ShardId(1)));
    assert!(matches!(lost.cause, LossCause::LogBehindLedger { latest, ledger } if latest < ledger), "{lost}");

    // The others go on without it, and the node itself opens a replica under a new id, which catches up.
    cluster.put("b", "2").await;
    let groups = Arc::clone(cluster.nodes[&victim].groups.as_ref().unwrap());
    assert_eq!(groups.lost(), [lost]);
    assert!(groups.list().is_empty());
    let again = GroupSpec { shard: ShardId(1), replica: lost_id, workspace: WorkspaceId::new("w"), is_new: false };
    assert!(matches!(groups.create(again, KvMachine::open(&Disk::new())).await, Err(GroupError::Lost(again)) if again == lost));
    let unseen = GroupSpec { shard: ShardId(1), replica: ReplicaId(77), workspace: WorkspaceId::new("w"), is_new: false };
    assert!(matches!(groups.create(unseen, KvMachine::open(&Disk::new())).await, Err(GroupError::Lost(_))), "all of it may be lost");
    assert_eq!(cluster.nodes[&victim].engine.last_index(lost_id).unwrap(), stored, "what it has stored is left in place");

    let heir = ReplicaId(1024);
    let machine = KvMachine::open(&Disk::new());
    let spec = GroupSpec { shard: ShardId(1), replica: heir, workspace: WorkspaceId::new("w"), is_new: true };
    let group = groups.create(spec, Arc::<KvMachine>::clone(&machine)).await.unwrap();
    let leader = cluster.leader().await;
    let led = cluster.group(leader);
    led.add_learner(heir, victim).await.unwrap();
    let voters = led.status().voters.into_keys().filter(|replica| *replica != lost_id).chain([heir]).collect();
    led.change_membership(voters).await.unwrap();
    let index = led.read_barrier().await.unwrap();
    group.wait_applied(index, soon()).await.unwrap();
    assert_eq!(machine.rows(), cluster.machine(leader).rows());
    groups.destroy(lost_id).await.unwrap();
    assert_eq!(groups.lost().iter().map(|lost| lost.replica).collect::<Vec<_>>(), [ReplicaId(77)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_09_checkpoint_without_a_log_is_refused() {
    let mut cluster = TestCluster::founded(1, fast_config()).await.unwrap();
    let store = StoreId(1);
    cluster.put("a", "1").await;
    let point = cluster.machine(store).checkpoint().unwrap();
    cluster.crash(store, 0).await;
    cluster.nodes.get_mut(&store).unwrap().engine = MemoryEngine::new();
    let Err(GroupError::Lost(lost)) = cluster.run(store).await else { panic!("a replica without its log was opened") };
    assert_eq!(lost.cause, LossCause::LogMissing { durable: point });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_09_destroyed_replica_is_never_opened_again() {
    let mut cluster = TestCluster::founded(3, fast_config()).await.unwrap();
    cluster.put("a", "1").await;
    settle(&cluster).await;
    let victim = cluster.other_than(cluster.leader().await);
    let destroyed = ReplicaId(victim.0);
    cluster.nodes[&victim].groups.as_ref().unwrap().destroy(destroyed).await.unwrap();
    cluster.crash(victim, 0).await;
    assert!(cluster.nodes[&victim].engine.replicas().unwrap().is_empty(), "nothing of its log is left");
    let Err(GroupError::Lost(lost)) = cluster.run(victim).await else { panic!("a replica without memory of its votes was opened") };
    assert_eq!((lost.replica, lost.cause), (destroyed, LossCause::Destroyed));

    // Nor does it matter that whoever places it here never heard of it, or that it is destroyed once more.
    let groups = Arc::clone(cluster.nodes[&victim].groups.as_ref().unwrap());
    groups.destroy(destroyed).await.unwrap();
    let spec = |replica| GroupSpec { shard: ShardId(1), replica, workspace: WorkspaceId::new("w"), is_new: true };
    let again = groups.create(spec(destroyed), KvMachine::open(&Disk::new())).await;
    assert!(matches!(again, Err(GroupError::Lost(lost)) if lost.cause == LossCause::Destroyed));
    groups.create(spec(ReplicaId(1024)), KvMachine::open(&Disk::new())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pitfall_11_power_cut_between_a_snapshot_and_its_truncation_leaves_a_replica_that_opens() {
    let mut cluster = TestCluster::founded(3, steady_config()).await.unwrap();
    cluster.put("a", "1").await;
    settle(&cluster).await;
    let alone = cluster.leader().await;
    cluster.isolate(alone);
    let old = cluster.group(alone);
    for number in 0..50 {
        drop(old.submit(Bytes::from(format!("a={number}")), None).await.unwrap());
    }
    let deadline = soon();
    let last = old.status().commit_index.unwrap() + 50;
    while cluster.nodes[&alone].engine.last_index(ReplicaId(alone.0)).unwrap() < Some(last) {
        assert!(Instant::now() < deadline, "the old leader does not write what it takes in");
        tokio::task::yield_now().await;
    }
    cluster.crash(alone, usize::MAX).await;
    elect_without(&mut cluster, alone).await;
    cluster.put("b", "2").await;
    let leader = cluster.leader().await;
    let point = cluster.machine(leader).checkpoint().unwrap();
    assert!(point.index < last, "the old leader has other entries where the checkpoint ends: {point}");

    // What an install leaves that was synced before the truncation that went ahead of it.
    let installed = cluster.nodes[&leader].disks.clone();
    cluster.nodes.get_mut(&alone).unwrap().disks = installed;
    cluster.network.heal();
    cluster.run(alone).await.unwrap();
    cluster.put("c", "3").await;
    settle(&cluster).await;
    let expected = [("a", "1"), ("b", "2"), ("c", "3")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(cluster.machine(alone).rows(), expected.into());
}
