//! Series that vanish while their target changes hands.

use super::{Link, TARGETS, Targets, slots};
use crate::support::{value, write};
use sim::scenario::{self, Series};
use std::time::Duration;

const SETTLING: Duration = Duration::from_secs(10);

#[test]
fn i31_generated_handovers_end_the_series_that_the_new_owner_lacks_and_no_others() {
    scenario::run(async |cluster| {
        let (targets, nodes) = Targets::start::<3>(cluster, 1_000, &[]).await;
        let mut random = cluster.random("handovers");
        targets.set_network(|_, _| Link::Churning);
        cluster.sleep(SETTLING).await;
        // A sender pushes to every third slot of each target, and then pauses.
        for (target, values) in slots(nodes[0], "up", cluster.now_ms()).await {
            let samples: Vec<_> = values.keys().rev().step_by(3).take(2).map(|slot_ms| (*slot_ms, 1.0)).collect();
            let series = Series::new("pushed", &[("job", "a"), ("instance", &target.to_string())], &[samples[1], samples[0]]);
            write(nodes[0], "default", &[series]).await.assert_status(204);
        }
        for _ in 0..3 {
            let [leaving, reader, _] = random.shuffled(nodes.to_vec())[..] else { unreachable!() };
            let count =
                async |query: &str| value(reader, "default", &format!("count({query}) or vector(0)"), cluster.now_ms()).await as usize;
            // A series with a single sample shows no interval.
            let lingering = "epoch and count_over_time(epoch[5m]) > 1 unless count_over_time(epoch[4s])";
            // The targets can go down with the node.
            let is_down = random.chance(30);
            if random.chance(50) {
                leaving.kill();
            } else {
                leaving.stop().await;
            }
            targets.set_network(move |_, _| if is_down { Link::Closed } else { Link::Churning });
            cluster.sleep(SETTLING).await;
            assert_eq!(count(lingering).await, 0);
            targets.set_network(|_, _| Link::Churning);
            cluster.sleep(Duration::from_secs(3)).await;
            leaving.restart().await;
            cluster.sleep(SETTLING).await;
            assert_eq!(
                [count(lingering).await, count("epoch and count_over_time(epoch[4s])").await, count("pushed").await],
                [0, TARGETS, TARGETS]
            );
        }
    });
}
