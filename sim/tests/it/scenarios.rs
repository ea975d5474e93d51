//! The scenario API itself.

use crate::support::{write, write_and_count};
use sim::scenario::{self, Cluster, Series};
use std::time::Duration;

#[test]
fn a_scenario_always_gives_the_same_trace() {
    let story = async |cluster: &Cluster| {
        let [one, two, three] = cluster.start(&[]).await;
        write_and_count(one, two, 1).await;
        one.stop().await;
        write_and_count(two, three, 2).await;
        one.restart().await;
        three.disk().set_slow(Some(100));
        three.cut_to(two);
        write_and_count(one, one, 3).await;
    };
    assert_eq!(scenario::run(story), scenario::run(story));
}

#[test]
fn each_node_has_its_own_metrics() {
    scenario::run(async |cluster| {
        let [one] = cluster.start(&[]).await;
        let two = cluster.add(one, &[]).await;
        write(one, "default", &[Series::new("up", &[], &[(cluster.now_ms(), 1.0)])]).await.assert_status(204);
        let proposals = "flotilla_raft_propose_seconds_count";
        assert!(one.metric(proposals).await > Some(0.0));
        assert_eq!(two.metric(proposals).await, None);
    });
}

#[test]
#[should_panic(expected = "the scenario failed")]
fn a_missed_deadline_fails_the_test() {
    scenario::run(async |cluster| {
        let end_ms = cluster.now_ms() + 2000;
        cluster.eventually("2 s have passed", Duration::from_secs(1), async || (cluster.now_ms() > end_ms).then_some(())).await;
    });
}

#[test]
#[should_panic(expected = "the scenario failed")]
fn a_violated_invariant_fails_the_test() {
    scenario::run(async |cluster| {
        let [one] = cluster.start(&[]).await;
        let meta_replica = model::ReplicaId(one.id());
        raft::LogEngine::write(&*one.disk(), &[raft::LogOp::Truncate { replica: meta_replica, index: 1 }], true).unwrap();
    });
}
