//! Snapshots that break off: nothing that arrived is sent again as long as it fits, and what is installed is whole.

use model::{LogPoint, ReplicaId, StoreId};
use raft::testing::{TestCluster, fast_config};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// Rows of the first checkpoint: each is a block.
const ROWS: u64 = 20;
const SENDER: StoreId = StoreId(1);
const RECEIVER: StoreId = StoreId(2);

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

async fn until(is_so: impl Fn() -> bool) {
    let deadline = soon();
    while !is_so() {
        assert!(Instant::now() < deadline, "it never is so");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A checkpoint of the leader, behind which its log is purged.
async fn checkpoint(cluster: &TestCluster) -> LogPoint {
    let point = cluster.machine(SENDER).checkpoint().unwrap();
    cluster.group(SENDER).checkpointed(point).await.unwrap();
    point
}

/// A group of one with a checkpoint, and a new replica that has taken three blocks of it when the transfer broke.
async fn broken_off() -> TestCluster {
    let cluster = TestCluster::start(2, fast_config()).await.unwrap();
    start_transfer(&cluster).await;
    cluster
}

/// A group of one whose log is behind a checkpoint.
async fn found(cluster: &TestCluster) {
    cluster.group(SENDER).initialize([(ReplicaId(1), SENDER)].into()).await.unwrap();
    for number in 0..ROWS {
        cluster.put(&format!("k{number}"), "v").await;
    }
    checkpoint(cluster).await;
}

async fn start_transfer(cluster: &TestCluster) {
    found(cluster).await;
    cluster.network.allow_snapshot_blocks(Some(3));
    cluster.group(SENDER).add_learner(ReplicaId(2), RECEIVER).await.unwrap();
    arrived(cluster, 3).await;
}

/// Waits until so many blocks have arrived and a transfer after them has broken.
async fn arrived(cluster: &TestCluster, blocks: u64) {
    until(|| cluster.network.snapshot_block_count() >= blocks).await;
    let transfers = cluster.network.snapshot_count();
    until(|| cluster.network.snapshot_count() > transfers).await;
}

/// Lets everything pass and waits until the new replica has all that the leader has; gives the blocks that arrived in all.
async fn caught_up(cluster: &TestCluster) -> u64 {
    cluster.network.allow_snapshot_blocks(None);
    cluster.leader().await;
    let index = cluster.group(SENDER).read_barrier().await.unwrap();
    cluster.group(RECEIVER).wait_applied(index, soon()).await.unwrap();
    assert_eq!(cluster.machine(RECEIVER).rows(), cluster.machine(SENDER).rows());
    cluster.network.snapshot_block_count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_that_breaks_again_and_again_sends_no_block_twice() {
    let cluster = broken_off().await;
    for round in 1..5 {
        // The shard moves on, and so do its checkpoints: what is being sent stays the same, and the log behind it stays.
        cluster.put(&format!("later{round}"), "v").await;
        checkpoint(&cluster).await;
        cluster.network.allow_snapshot_blocks(Some(3));
        arrived(&cluster, 3 * (round + 1)).await;
        assert!(cluster.machine(RECEIVER).rows().is_empty(), "nothing is installed half");
    }
    assert_eq!(caught_up(&cluster).await, ROWS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_block_is_noticed_and_only_that_one_sent_again() {
    let cluster = broken_off().await;
    cluster.network.damage_snapshot_block(5);
    assert_eq!(caught_up(&cluster).await, ROWS + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_that_arrived_whole_is_put_in_force_though_its_sender_never_hears_of_it() {
    let cluster = TestCluster::start(2, fast_config()).await.unwrap();
    found(&cluster).await;
    cluster.network.lose_snapshot_answer();
    cluster.group(SENDER).add_learner(ReplicaId(2), RECEIVER).await.unwrap();
    assert_eq!(caught_up(&cluster).await, ROWS, "none of it is sent again");
    assert!(cluster.network.snapshot_count() > 1, "the sender has asked again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_that_break_off_go_on_before_others_begin() {
    const RECEIVERS: [StoreId; 3] = [RECEIVER, StoreId(3), StoreId(4)];
    let cluster = TestCluster::start(4, fast_config()).await.unwrap();
    found(&cluster).await;
    let network = &cluster.network;
    network.allow_snapshot_blocks(Some(0));
    network.set_snapshot_block_delay(Duration::from_millis(100));
    for store in RECEIVERS {
        cluster.group(SENDER).add_learner(ReplicaId(store.0), store).await.unwrap();
    }
    network.allow_snapshot_blocks(None);
    let taken = || RECEIVERS.map(|store| network.snapshot_blocks_to(store));
    until(|| taken().iter().filter(|blocks| **blocks > 0).count() >= 2).await;
    for _ in 0..3 {
        let before = taken();
        until(|| taken().iter().zip(&before).filter(|(now, before)| now > before).count() >= 2).await;
        network.break_snapshots();
    }
    let taken_last = taken();
    assert_eq!(taken_last.iter().filter(|blocks| **blocks == 0).count(), 1, "one waits for the two others: {taken_last:?}");

    network.set_snapshot_block_delay(Duration::ZERO);
    let index = cluster.group(SENDER).read_barrier().await.unwrap();
    for store in RECEIVERS {
        cluster.group(store).wait_applied(index, soon()).await.unwrap();
    }
    assert_eq!(taken(), [ROWS; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c12_full_disk_takes_no_copy_until_there_is_room() {
    let cluster = broken_off().await;
    let (network, disk_full) = (&cluster.network, &cluster.nodes[&RECEIVER].disk_full);
    network.set_snapshot_block_delay(Duration::from_millis(100));
    network.allow_snapshot_blocks(None);
    until(|| network.snapshot_block_count() >= 5).await;
    disk_full.store(true, Ordering::SeqCst);
    let transfers = network.snapshot_count();
    until(|| network.snapshot_count() >= transfers + 2).await;
    let blocks = network.snapshot_block_count();
    until(|| network.snapshot_count() >= transfers + 4).await;
    assert_eq!(network.snapshot_block_count(), blocks, "it goes on asking, and is sent nothing");
    assert!(cluster.machine(RECEIVER).rows().is_empty());

    disk_full.store(false, Ordering::SeqCst);
    network.set_snapshot_block_delay(Duration::ZERO);
    assert!(caught_up(&cluster).await <= ROWS + 1, "what had arrived is still there");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_begins_anew_after_a_start_of_either_side() {
    for restarted in [SENDER, RECEIVER] {
        let mut cluster = broken_off().await;
        cluster.crash(restarted, usize::MAX).await;
        cluster.run(restarted).await.unwrap();
        let blocks = caught_up(&cluster).await;
        // One block more may have been on its way to a receiver that knows nothing of the earlier ones any more.
        assert!((3 + ROWS..=4 + ROWS).contains(&blocks), "store {restarted} started again: {blocks} blocks");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_begins_anew_with_the_next_checkpoint_once_the_log_behind_the_old_one_is_gone() {
    let cluster = broken_off().await;
    cluster.put("later", "v").await;
    let point = checkpoint(&cluster).await;
    assert!(cluster.group(SENDER).status().purged_index < Some(point.index), "the new replica would need it");
    cluster.group(SENDER).purge(point, Duration::from_millis(100)).await.unwrap();
    let blocks = caught_up(&cluster).await;
    // Up to two blocks more of the old one may have been on their way.
    assert!((4 + ROWS..=6 + ROWS).contains(&blocks), "{blocks} blocks");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c16_snapshot_being_sent_holds_the_log_only_while_there_is_room() {
    const MIB: u64 = 1 << 20;
    let cluster = broken_off().await;
    for number in 0..24 {
        cluster.put(&format!("large{number}"), &"x".repeat(MIB as usize)).await;
    }
    let point = checkpoint(&cluster).await;
    let groups = cluster.nodes[&SENDER].groups.as_ref().unwrap();
    assert_eq!(groups.keep_log_within(32 * MIB).await, Ok(0));
    assert!(cluster.group(SENDER).status().purged_index < Some(point.index));
    assert_eq!(groups.keep_log_within(4 * MIB).await, Ok(1));
    let mut status = cluster.group(SENDER).watch();
    let purged = status.wait_for(|status| status.purged_index == Some(point.index));
    tokio::time::timeout_at(soon(), purged).await.unwrap().unwrap();
    assert!(caught_up(&cluster).await > ROWS + 3, "the next checkpoint, whole");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c16_a_large_copy_ends_although_the_log_passes_its_limit_several_times() {
    const MIB: u64 = 1 << 20;
    const LIMIT: u64 = 4 * MIB;
    // A tenth of the first size is more than the 24 MiB of log, and a tenth of the second is not.
    for (size, survives) in [(300 * MIB, true), (40 * MIB, false)] {
        let cluster = TestCluster::start(2, raft::RaftConfig { lag_bytes: LIMIT, ..fast_config() }).await.unwrap();
        found(&cluster).await;
        cluster.put("bytes", &size.to_string()).await;
        let first = checkpoint(&cluster).await;
        assert!(!cluster.group(SENDER).is_copying());
        cluster.network.allow_snapshot_blocks(Some(3));
        cluster.group(SENDER).add_learner(ReplicaId(2), RECEIVER).await.unwrap();
        arrived(&cluster, 3).await;
        assert!(cluster.group(SENDER).is_copying());
        let (groups, mut left_behind) = (cluster.nodes[&SENDER].groups.as_ref().unwrap(), 0);
        for _ in 0..6 {
            for _ in 0..LIMIT / MIB {
                cluster.put("large", &"x".repeat(MIB as usize)).await;
            }
            checkpoint(&cluster).await;
            left_behind += groups.keep_log_within(LIMIT + groups.copy_log_bytes()).await.unwrap();
        }
        assert_eq!(left_behind == 0, survives, "{size}");
        assert!(!survives || cluster.group(SENDER).status().purged_index <= Some(first.index));
        assert_eq!(caught_up(&cluster).await == ROWS + 1, survives, "each block once");
        until(|| !cluster.group(SENDER).is_copying()).await;
        assert_eq!(groups.copy_log_bytes(), 0);
    }
}
