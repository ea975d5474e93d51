//! Decides what a leader publishes while it knows only part of the pools or targets. What it does not know stays as it was.

use super::{Entry, ListedPool, Origin, Shared};
use std::collections::{BTreeMap, BTreeSet};

/// How far one discovery mechanism has got since the leader started it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Progress<'a> {
    /// It has not answered yet.
    Waiting,
    /// It has only failed.
    Failed,
    /// Its latest complete list.
    Found(&'a [Shared<Entry>]),
    /// Its latest list, which lacks the targets of some files or names. Each of those is given as a discovered label and its value.
    Partial(&'a [Shared<Entry>], &'a [(String, String)]),
}

/// Returns the targets of a pool, from the progress of each of its mechanisms and from its previous version.
pub(crate) fn targets(mechanisms: &[(u64, Progress<'_>)], previous: Option<&ListedPool>) -> Vec<Shared<Entry>> {
    let is_any_waiting = mechanisms.iter().any(|(_, progress)| matches!(progress, Progress::Waiting));
    let stays = |entry: &&Shared<Entry>| match mechanisms.iter().find(|(key, _)| *key == entry.mechanism) {
        Some((_, Progress::Partial(_, unread))) => {
            let discovered = entry.complete_target().discovered;
            unread.iter().any(|(label, value)| discovered.get(label) == Some(value))
        }
        Some((_, progress)) => !matches!(progress, Progress::Found(_)),
        // The mechanism was edited or removed. Its successor may find the target again.
        None => is_any_waiting,
    };
    let found = mechanisms.iter().flat_map(|(_, progress)| match progress {
        Progress::Found(entries) | Progress::Partial(entries, _) => *entries,
        Progress::Waiting | Progress::Failed => &[],
    });
    found.chain(previous.into_iter().flat_map(ListedPool::entries).filter(stays)).cloned().collect()
}

/// Returns the pools of a list. `defined` has the pools of the `known` origins, with `None` for those whose discovery is still awaited.
pub(crate) fn pools(
    defined: BTreeMap<String, Option<ListedPool>>,
    known: &BTreeSet<Origin>,
    previous: &BTreeMap<String, ListedPool>,
) -> BTreeMap<String, ListedPool> {
    let stays = |(name, pool): &(&String, &ListedPool)| match defined.get(*name) {
        Some(None) => true,
        Some(Some(new)) => !known.contains(&pool.origin) && pool.origin < new.origin,
        None => !known.contains(&pool.origin),
    };
    let kept: Vec<_> = previous.iter().filter(stays).map(|(name, pool)| (name.clone(), pool.clone())).collect();
    let mut pools: BTreeMap<_, _> = defined.into_iter().filter_map(|(name, pool)| Some((name, pool?))).collect();
    pools.extend(kept);
    pools
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::list::testing::{entries, pool};

    fn instances(pool: &ListedPool) -> Vec<u32> {
        let sorted: BTreeSet<u32> = pool.entries().map(|entry| entry.target.labels["instance"].parse().unwrap()).collect();
        assert_eq!(sorted.len(), pool.entries().count());
        sorted.into_iter().collect()
    }

    #[test]
    fn a_failing_mechanism_keeps_its_targets_and_does_not_hold_back_the_others() {
        let previous = pool(Origin::File, [entries(1, [10, 11]), entries(2, [20])].concat());
        let merged = |mechanisms: &[(u64, Progress<'_>)], previous| instances(&pool(Origin::File, targets(mechanisms, previous)));
        let found = entries(1, [11, 12, 20]);
        assert_eq!(merged(&[(1, Progress::Waiting), (2, Progress::Failed)], Some(&previous)), [10, 11, 20]);
        assert_eq!(merged(&[(1, Progress::Found(&found)), (2, Progress::Failed)], Some(&previous)), [11, 12, 20]);
        assert_eq!(merged(&[(1, Progress::Found(&[])), (2, Progress::Failed)], Some(&previous)), [20]);
        assert_eq!(merged(&[(1, Progress::Found(&found)), (2, Progress::Failed)], None), [11, 12, 20]);
        // Mechanism 3 has replaced mechanism 2.
        assert_eq!(merged(&[(1, Progress::Failed), (3, Progress::Waiting)], Some(&previous)), [10, 11, 20]);
        assert_eq!(merged(&[(1, Progress::Failed), (3, Progress::Found(&[]))], Some(&previous)), [10, 11]);
    }

    #[test]
    fn a_new_leader_keeps_the_targets_of_a_file_that_it_cannot_read() {
        let (previous, found) = (pool(Origin::File, entries(1, [10, 11, 12])), entries(1, [12, 13]));
        let unread = [("__address__".to_owned(), "10".to_owned())];
        assert_eq!(instances(&pool(Origin::File, targets(&[(1, Progress::Partial(&found, &unread))], Some(&previous)))), [10, 12, 13]);
    }

    #[test]
    fn only_a_known_origin_removes_its_pools() {
        let of = |origin, target| pool(origin, entries(0, [target]));
        let previous = [("file", of(Origin::File, 1)), ("monitor", of(Origin::Monitors, 2)), ("awaited", of(Origin::Scrapers, 3))];
        let previous = previous.map(|(name, pool)| (name.to_owned(), pool)).into();
        let merged = |known: &[Origin]| {
            let defined = [("awaited", None), ("new", None), ("file", Some(of(Origin::Scrapers, 4)))];
            let merged = pools(defined.map(|(name, pool)| (name.to_owned(), pool)).into(), &known.iter().copied().collect(), &previous);
            merged.values().flat_map(instances).collect::<Vec<_>>()
        };
        assert_eq!(merged(&[Origin::Scrapers]), [3, 1, 2]);
        assert_eq!(merged(&Origin::ALL), [3, 4]);
    }
}
