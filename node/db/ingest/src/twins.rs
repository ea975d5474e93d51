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
