use super::*;
use crate::RaftConfig;
use crate::testing::{TestCluster, fast_config, steady_config};

const PATIENCE: Duration = Duration::from_secs(60);

fn is_ticking(group: &Group) -> bool {
    group.inner.sleep.state.lock().is_ticking
}

async fn until(what: &str, mut is_met: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !is_met() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_voter_has_no_timer_until_it_gets_a_learner() {
    let cluster = TestCluster::founded(1, fast_config()).await.unwrap();
    let group = cluster.group(cluster.leader().await);
    until("the ticks stop", || !is_ticking(&group)).await;
    cluster.put("a", "1").await;
    assert!(!is_ticking(&group));
    assert_eq!(group.heartbeat(&group.status(), None).await, None);
    group.add_learner(ReplicaId(9), StoreId(9)).await.unwrap();
    until("the learner is listed", || !group.status().learners.is_empty()).await;
    assert!(group.heartbeat(&group.status(), None).await.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_sends_heartbeats_without_ticks_and_resumes_them_after_hibernation() {
    let cluster = TestCluster::founded(3, fast_config()).await.unwrap();
    let store = cluster.leader().await;
    let (leader, follower) = (cluster.group(store), cluster.other_than(store));
    let messages = || cluster.network.carried(store, follower).messages;
    for _ in 0..2 {
        let before = messages();
        until("heartbeats arrive", || messages() > before + 10 && !is_ticking(&leader)).await;
        for store in cluster.nodes.keys() {
            cluster.group(*store).rest(|_| true, |_| true);
        }
        tokio::time::sleep(fast_config().heartbeat * 3).await;
        assert!(leader.wake(false));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_have_ticks_only_while_they_miss_their_leader() {
    let mut cluster = TestCluster::founded(3, fast_config()).await.unwrap();
    let mut groups: Vec<Group> = cluster.nodes.keys().map(|store| cluster.group(*store)).collect();
    let is_led = |groups: &[Group]| groups.iter().any(Group::is_leader) && !groups.iter().any(is_ticking);
    until("nobody ticks", || is_led(&groups)).await;
    let leader = cluster.leader().await;
    groups.retain(|group| group.replica().0 != leader.0);
    cluster.crash(leader, 0).await;
    until("nobody ticks under the next leader", || is_led(&groups)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_of_a_deposed_leader_do_not_stop_the_ticks() {
    let cluster = TestCluster::start(1, steady_config()).await.unwrap();
    let group = cluster.group(StoreId(1));
    group.note_leader(3);
    let follower = |term| GroupStatus { role: Role::Follower, term, ..GroupStatus::default() };
    let until = group.adjust_ticks(&follower(3)).unwrap();
    group.note_leader(2);
    assert_eq!((group.adjust_ticks(&follower(3)), group.adjust_ticks(&follower(4))), (Some(until), None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_was_woken_before_a_write_renews_its_lease_first() {
    let heartbeat = Duration::from_secs(1);
    let config = RaftConfig { heartbeat, election_min: heartbeat * 3 / 2, election_max: heartbeat * 2, ..fast_config() };
    let cluster = TestCluster::founded(3, config.clone()).await.unwrap();
    let leader = cluster.group(cluster.leader().await);
    cluster.put("a", "1").await;
    for store in cluster.nodes.keys() {
        assert!(cluster.group(*store).rest(|_| true, |_| true).is_some());
    }
    tokio::time::sleep(config.election_max).await;
    leader.stir();
    assert_eq!(leader.propose("a=2".into(), None).await, Ok("1".into()));
}
