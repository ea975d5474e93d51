//! What routers, shards and the import tool agree on when they merge the samples of HA replicas.

use crate::{Labels, Timestamp};

/// The furthest that a sample of one replica covers those of another: half of the default lookback of queries. Longer scrape intervals are
/// more likely outages.
pub const COVERED_MS_MAX: u64 = 150_000;
/// The distances that are sorted without an allocation.
const INLINE_DISTANCES: usize = 8;

/// Estimates the scrape interval as the median distance of increasing timestamps, or the lower of two medians. It needs two timestamps.
#[must_use]
pub fn scrape_interval_ms(times: &[Timestamp]) -> Option<u64> {
    let median = times.len().checked_sub(2)? / 2;
    let (mut inline, mut allocated) = ([0; INLINE_DISTANCES], Vec::new());
    let distances = inline.get_mut(..times.len() - 1).unwrap_or_else(|| {
        allocated.resize(times.len() - 1, 0);
        &mut allocated
    });
    distances.iter_mut().zip(times.windows(2)).for_each(|(distance, pair)| *distance = pair[1].abs_diff(pair[0]));
    Some(*distances.select_nth_unstable(median).1)
}

/// Returns the shard of the Prometheus Operator that a replica belongs to, as `2` for `prometheus-k8s-shard-2-0`. The pods of the first
/// shard name none. Different shards scrape different targets, although they share their external labels.
#[must_use]
pub fn operator_shard(replica: &str) -> Option<u32> {
    let (shard, ordinal) = replica.rsplit_once("-shard-")?.1.split_once('-')?;
    ordinal.parse::<u32>().and(shard.parse()).ok()
}

/// Returns the HA cluster in which a replica stands for election, if it belongs to an [`operator_shard`].
#[must_use]
pub fn cluster_of_operator_shard(cluster: &str, replica: &str) -> Option<String> {
    operator_shard(replica).map(|shard| format!("{cluster}/shard-{shard}"))
}

/// Returns the shard in a result of [`cluster_of_operator_shard`].
#[must_use]
pub fn operator_shard_of_cluster(cluster: &str) -> Option<u32> {
    cluster.rsplit_once("/shard-")?.1.parse().ok()
}

/// Whether any label of a series has the name of its replica. The other replica may then send the same target as another series.
#[must_use]
pub fn repeats_name(labels: &Labels, replica: &str) -> bool {
    labels.iter().any(|(_, value)| value == replica)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pods_of_further_shards_name_an_operator_shard() {
        let names = ["prometheus-k8s-shard-12-0", "prom-agent-a-shard-1-shard-2-1", "prometheus-k8s-0", "eu-shard-a-0", "x-shard-1"];
        assert_eq!(names.map(operator_shard), [Some(12), Some(2), None, None, None]);
        let of_cluster = |name| operator_shard_of_cluster(&cluster_of_operator_shard("eu", name)?);
        assert_eq!(names.map(of_cluster), names.map(operator_shard));
    }

    #[test]
    fn the_scrape_interval_ignores_an_outage() {
        let long: Vec<Timestamp> = (0..10).chain(50..60).map(|step| step * 15).collect();
        let cases: [&[Timestamp]; 5] = [&[], &[7], &[0, 15], &[0, 600, 615], &long];
        assert_eq!(cases.map(scrape_interval_ms), [None, None, Some(15), Some(15), Some(15)]);
    }
}
