//! Senders that write the same series, as the two Prometheus servers of an HA pair do: told apart by the label `__replica__` beside one that
//! they share, `cluster` (`invariants.md` C10).
//!
//! It is decided for each series, so that a request may hold those of several pairs and of none. `__replica__` is no part of what is stored.

use super::decode::LabelBytes;
use model::replicas::operator_shard;
use std::sync::Arc;
use storage::shard::twin::Twin;

const CLUSTER: &[u8] = b"cluster";
pub(crate) const REPLICA: &str = "__replica__";

/// The external labels with which the Prometheus Operator and Thanos name a replica. A label such as `replica` may belong to the target.
const SECOND_LABELS: [&[u8]; 4] = [b"prometheus_replica", b"rule_replica", b"ruler_replica", b"thanos_ruler_replica"];

/// How the Prometheus Operator begins the names of the pods of servers and agents.
const OPERATOR_PREFIXES: [&[u8]; 2] = [b"prometheus-", b"prom-agent-"];

/// Twins that have numbers at a time.
const TWINS_MAX: usize = 1000;

/// Takes the label that tells the sender of a series from its twins out of admitted labels; gives cluster and replica if it has any.
pub fn take_from<'l>(labels: &mut Vec<LabelBytes<'l>>) -> Option<(&'l str, &'l str)> {
    let find = |name: &[u8]| labels.binary_search_by(|(known, _)| (*known).cmp(name)).ok();
    let replica_at = find(REPLICA.as_bytes())?;
    let (_, cluster) = labels[find(CLUSTER)?];
    let (_, replica) = labels[replica_at];
    let found = (std::str::from_utf8(cluster).ok()?, std::str::from_utf8(replica).ok()?);
    labels.remove(replica_at);
    Some(found)
}

/// Removes a well-known label that repeats the name of the replica, so that both replicas write one series, which is in one shard.
///
/// A further shard of the Prometheus Operator keeps it without the ordinal, because each shard evaluates its rules over other targets.
pub(crate) fn merge_replicas<'l>(labels: &mut Vec<LabelBytes<'l>>, replica: &'l str) {
    labels.retain_mut(|(name, value)| {
        if *value != replica.as_bytes() || !SECOND_LABELS.contains(name) {
            return true;
        }
        let pair = operator_shard(replica).and(replica.rsplit_once('-'));
        pair.map(|(pair, _)| *value = pair.as_bytes()).is_some()
    });
}

/// Returns the HA cluster of a series that only the replicas of one shard of the Prometheus Operator can stand in for, because a label
/// names one of them. Each such shard needs an election of its own. A series that both send has the same cluster from each.
pub(crate) fn cluster_of_operator_shard(labels: &[LabelBytes<'_>], cluster: &str, replica: &str) -> Option<String> {
    let Some(shard) = operator_shard(replica) else {
        // The sender may belong to a plain pair, whose names need not be alike. So its name must not decide.
        return labels.iter().any(|(_, value)| is_pod_of_first_shard(value)).then(|| format!("{cluster}/shard-0"));
    };
    let pair = replica.trim_end_matches(|c: char| c.is_ascii_digit());
    let names_pair = |value: &[u8]| value.strip_prefix(pair.as_bytes()).is_some_and(|ordinal| ordinal.iter().all(u8::is_ascii_digit));
    labels.iter().any(|(_, value)| names_pair(value)).then(|| format!("{cluster}/shard-{shard}"))
}

/// Whether a label value is a name such as `prometheus-k8s-0`. The random suffix of other pods can be a number too, but has five digits.
fn is_pod_of_first_shard(value: &[u8]) -> bool {
    let name = OPERATOR_PREFIXES.iter().find_map(|prefix| std::str::from_utf8(value.strip_prefix(*prefix)?).ok());
    let ordinal = name.filter(|name| operator_shard(name).is_none()).and_then(|name| name.rsplit_once('-'));
    ordinal.is_some_and(|(_, ordinal)| ordinal.parse::<u8>().is_ok())
}

/// Numbers of twins, from 1; 0 stands for a sender that has none.
#[derive(Clone, Debug, Default)]
pub struct Twins {
    by_number: Vec<Arc<Twin>>,
    /// The numbers, sorted by the twins that have them.
    sorted: Vec<u32>,
}

impl Twins {
    /// The twin with a number.
    #[must_use]
    pub fn get(&self, number: u32) -> Option<&Arc<Twin>> {
        self.by_number.get(number.checked_sub(1)? as usize)
    }

    /// The number of a twin, which gets the next one if it has none yet; `None` if there are too many.
    pub fn number(&mut self, cluster: &str, replica: &str) -> Option<u32> {
        self.number_or(cluster, replica, || Arc::new(Twin { cluster: cluster.into(), replica: replica.into() }))
    }

    /// The same of a twin that has a number elsewhere.
    pub fn adopt(&mut self, twin: &Arc<Twin>) -> Option<u32> {
        self.number_or(&twin.cluster, &twin.replica, || Arc::clone(twin))
    }

    fn number_or(&mut self, cluster: &str, replica: &str, twin: impl FnOnce() -> Arc<Twin>) -> Option<u32> {
        let known = |number: &u32| self.get(*number).map(|twin| (&*twin.cluster, &*twin.replica));
        match self.sorted.binary_search_by(|number| known(number).cmp(&Some((cluster, replica)))) {
            Ok(at) => self.sorted.get(at).copied(),
            Err(_) if self.by_number.len() >= TWINS_MAX => None,
            Err(at) => {
                self.by_number.push(twin());
                let number = self.by_number.len() as u32;
                self.sorted.insert(at, number);
                Some(number)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twins_keep_their_numbers_and_are_bounded() {
        let mut twins = Twins::default();
        assert_eq!([("b", "1"), ("a", "2"), ("a", "1"), ("b", "1")].map(|(c, r)| twins.number(c, r)), [1, 2, 3, 1].map(Some));
        let third = Arc::clone(twins.get(3).unwrap());
        assert_eq!((&*third.cluster, &*third.replica, twins.get(0), twins.get(4)), ("a", "1", None, None));
        let mut others = Twins::default();
        assert_eq!((others.number("x", "y"), others.adopt(&third), others.adopt(&third)), (Some(1), Some(2), Some(2)));
        assert!((0..TWINS_MAX).filter_map(|n| twins.number("many", &n.to_string())).count() == TWINS_MAX - 3);
        assert_eq!((twins.number("many", "new"), twins.number("a", "2")), (None, Some(2)));
    }

    #[test]
    fn c10_only_a_known_label_with_the_name_of_the_replica_is_merged() {
        for (label, replica, expected) in [
            (("prometheus_replica", "k8s-0"), "k8s-0", None),
            (("prometheus_replica", "k8s-shard-2-1"), "k8s-shard-2-1", Some("k8s-shard-2")),
            (("prometheus_replica", "federated-0"), "k8s-0", Some("federated-0")),
            (("replica", "0"), "0", Some("0")),
            (("pod", "k8s-0"), "k8s-0", Some("k8s-0")),
        ] {
            let mut labels = vec![(label.0.as_bytes(), label.1.as_bytes())];
            merge_replicas(&mut labels, replica);
            assert_eq!(labels.first().map(|(_, value)| *value), expected.map(str::as_bytes), "{label:?}");
        }
    }

    #[test]
    fn c10_a_series_that_names_a_pod_of_the_first_shard_has_one_cluster_from_all_senders_but_further_shards() {
        let cluster = |pod: &str, replica| cluster_of_operator_shard(&[(b"pod", pod.as_bytes())], "eu", replica);
        for replica in ["prometheus-k8s-0", "prometheus-other-1", "a"] {
            for pod in ["prometheus-k8s-0", "prometheus-k8s-1", "prom-agent-a-b-12"] {
                assert_eq!(cluster(pod, replica).as_deref(), Some("eu/shard-0"), "{pod} from {replica}");
                assert_eq!(cluster(pod, "prometheus-k8s-shard-1-0"), None, "{pod}");
            }
            for pod in ["a", "db-main-0", "prometheus-0", "prometheus-k8s", "prometheus-server-7d9f8-24567", "prometheus-k8s-shard-1-0"] {
                assert_eq!(cluster(pod, replica), None, "{pod} from {replica}");
            }
        }
    }

    #[test]
    fn c10_only_series_with_both_labels_have_twins_and_lose_the_one_that_tells_them_apart() {
        let take = |pairs: &[(&'static str, &'static str)]| {
            let mut labels: Vec<LabelBytes<'_>> = pairs.iter().map(|(n, v)| (n.as_bytes(), v.as_bytes())).collect();
            let twin = take_from(&mut labels);
            (twin, labels.len())
        };
        assert_eq!(take(&[("__name__", "up"), ("__replica__", "a"), ("cluster", "eu"), ("job", "x")]), (Some(("eu", "a")), 3));
        assert_eq!(take(&[("__name__", "up"), ("__replica__", "a"), ("job", "x")]), (None, 3));
        assert_eq!(take(&[("__name__", "up"), ("cluster", "eu"), ("job", "x")]), (None, 3));
    }
}
