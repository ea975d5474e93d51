//! What idle groups cost on the wire.

use model::{ReplicaId, ShardId, StoreId, WorkspaceId};
use raft::testing::{Disk, KvMachine, TestCluster, steady_config};
use raft::{Group, GroupSpec, RaftConfig};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const GROUPS: u64 = 64;
const GATHERED: Duration = Duration::from_millis(10);

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

/// Opens replicas of `shard` on every store and founds the group at store 1, which then leads it.
async fn found(cluster: &TestCluster, shard: u64) -> Group {
    let replica = |store: StoreId| ReplicaId(shard * 10 + store.0);
    for (store, node) in &cluster.nodes {
        let spec = GroupSpec { shard: ShardId(shard), replica: replica(*store), workspace: WorkspaceId::new("w"), is_new: true };
        node.groups.as_ref().unwrap().create(spec, KvMachine::open(&Disk::new())).await.unwrap();
    }
    let members: BTreeMap<_, _> = cluster.nodes.keys().map(|store| (replica(*store), *store)).collect();
    let group = cluster.nodes[&StoreId(1)].groups.as_ref().unwrap().group(ShardId(shard)).unwrap();
    group.initialize(members).await.unwrap();
    group
}

/// Whether every group was told and answered for itself within two seconds, and they shared their messages; the figures if not.
async fn gathered(cluster: &TestCluster, leader: StoreId, peer: StoreId) -> Result<(), String> {
    let carried = || (cluster.network.carried(leader, peer), cluster.network.carried(peer, leader));
    let (began, (sent, answered)) = (Instant::now(), carried());
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (sent_now, answered_now) = carried();
    let windows = began.elapsed().div_duration_f64(GATHERED);
    let (messages, frames) = (sent_now.messages - sent.messages, sent_now.frames - sent.frames);
    let (answer_messages, answers) = (answered_now.messages - answered.messages, answered_now.frames - answered.frames);
    let is_told = frames >= 2 * GROUPS && answers >= GROUPS;
    let is_shared = messages as f64 <= windows + 10.0 && messages * 3 <= frames && answer_messages * 2 <= answers;
    let figures = format!("{messages} messages of {frames} frames, {answer_messages} of {answers} answers, {windows:.0} windows");
    if is_told && is_shared { Ok(()) } else { Err(figures) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_of_many_idle_groups_go_to_a_peer_in_a_hundred_messages_a_second_at_most() {
    let config = RaftConfig { heartbeat: RaftConfig::default().heartbeat, ..steady_config() };
    let cluster = TestCluster::founded(3, config).await.unwrap();
    for shard in 2..=GROUPS {
        let group = found(&cluster, shard).await;
        let led = group.wait_leader(soon()).await.unwrap();
        assert_eq!(led.1, StoreId(1), "who founds a group leads it");
    }
    let leader = cluster.leader().await;
    // Only heartbeats are sent once the foundings are done. What they left to do spoils a round, as does a machine that stands still.
    let deadline = soon();
    while let Err(figures) = gathered(&cluster, leader, cluster.other_than(leader)).await {
        assert!(Instant::now() < deadline, "{figures}");
    }
    assert_eq!(cluster.group(leader).status().leader.map(|(_, store)| store), Some(leader));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeat_that_a_read_waits_for_waits_for_no_other() {
    let cluster = TestCluster::founded(3, RaftConfig { heartbeat: Duration::from_millis(160), ..steady_config() }).await.unwrap();
    // With fewer groups, no heartbeat waits.
    for shard in 2..=9 {
        found(&cluster, shard).await;
    }
    let group = cluster.group(cluster.leader().await);
    let mut fastest = Duration::MAX;
    for _ in 0..50 {
        // Beside the interval of heartbeats, so that most rounds are the read's own.
        tokio::time::sleep(Duration::from_millis(7)).await;
        let began = Instant::now();
        group.read_barrier().await.unwrap();
        fastest = fastest.min(began.elapsed());
    }
    assert!(fastest < GATHERED, "the fastest of fifty reads took {fastest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_carry_the_commit_index_and_a_read_does_not_wait_for_it() {
    const ENTRIES: u64 = 40;
    // No heartbeat is due during the test.
    let heartbeat = Duration::from_secs(600);
    let config = RaftConfig { heartbeat, election_min: heartbeat * 2, election_max: heartbeat * 4, ..steady_config() };
    let cluster = TestCluster::founded(3, config).await.unwrap();
    let leader = cluster.leader().await;
    let (group, follower) = (cluster.group(leader), cluster.other_than(leader));
    let before = cluster.network.carried(leader, follower).frames;
    for value in 1..=ENTRIES {
        group.propose(format!("a={value}").into(), None).await.unwrap();
        // An announcement would be sent in this time.
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let frames = cluster.network.carried(leader, follower).frames - before;
    assert!(frames < ENTRIES * 3 / 2, "{frames} frames for {ENTRIES} entries");
    let index = group.read_barrier().await.unwrap();
    cluster.group(follower).wait_applied(index, soon()).await.unwrap();
    assert_eq!(cluster.machine(follower).get("a"), Some(ENTRIES.to_string()));
}
