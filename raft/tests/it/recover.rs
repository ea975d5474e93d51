//! A group continues from one running replica after the loss of its majority.

use bytes::Bytes;
use model::{StoreId, limits};
use raft::MembershipError;
use raft::testing::{TestCluster, fast_config};
use std::time::Duration;
use tokio::time::Instant;

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c12_a_running_leader_or_follower_stands_alone_once_and_keeps_its_log() {
    for was_leader in [true, false] {
        let mut cluster = TestCluster::founded(3, fast_config()).await.unwrap();
        cluster.put("a", "1").await;
        let (leader, index) = cluster.confirmed().await;
        let survivor = if was_leader { leader } else { cluster.other_than(leader) };
        let group = cluster.group(survivor);
        group.wait_applied(index, soon()).await.unwrap();
        for store in (1..=3).map(StoreId).filter(|store| *store != survivor) {
            cluster.crash(store, 0).await;
        }
        let before = group.log_state().await.unwrap();
        assert_eq!(before.voters[0].len(), 3);
        let term = before.term + 1;
        let too_large = Bytes::from(vec![0; limits::ENTRY_BYTES_MAX + 1]);
        assert!(matches!(group.stand_alone(survivor, term, Some(too_large)).await, Err(MembershipError::Refused(_))));

        group.stand_alone(survivor, term, Some("b=2".into())).await.unwrap();
        cluster.put("b", "3").await;
        group.stand_alone(survivor, term, Some("b=repeated".into())).await.unwrap();
        cluster.put("c", "4").await;

        cluster.crash(survivor, 0).await;
        cluster.run(survivor).await.unwrap();
        cluster.put("d", "5").await;
        let values = ["a", "b", "c"].map(|key| cluster.machine(survivor).get(key).unwrap());
        assert_eq!(values, ["1", "3", "4"]);
        assert_eq!(cluster.group(survivor).status().voters.len(), 1);
    }
}
