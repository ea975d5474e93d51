//! Finds the zones whose failure would leave a replicated Raft group without a majority.

use super::problem::counted;
use meta::MetaState;
use std::collections::BTreeMap;

/// Returns a sentence for each such zone. Names that differ only in case count as one zone, and nodes without a zone as none. O(replicas).
pub(super) fn notes(meta: &MetaState) -> Vec<String> {
    let zones: BTreeMap<u64, String> = meta.stores.values().map(|store| (store.store_id, store.report.zone.to_lowercase())).collect();
    let mut exposed: BTreeMap<&str, usize> = BTreeMap::new();
    for record in meta.records() {
        let voters: Vec<&str> = record.voting_stores().map(|store| zones.get(&store.0).map_or("", String::as_str)).collect();
        let is_needed =
            |zone: &&str| !zone.is_empty() && !model::is_majority(voters.iter().filter(|other| *other != zone).count(), voters.len());
        // With fewer voters, the status reports the lack of redundancy.
        if let Some(zone) = voters.iter().copied().find(is_needed).filter(|_| voters.len() >= 3) {
            *exposed.entry(zone).or_default() += 1;
        }
    }
    let note = |(zone, count): (&str, usize)| {
        format!(
            "The failure of zone {zone} would leave {} without a majority. Spread the nodes over at least three zones.",
            counted(count, "Raft group")
        )
    };
    exposed.into_iter().map(note).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::testing;

    #[test]
    fn a_zone_is_named_exactly_if_two_of_three_nodes_are_in_it() {
        const ZONES: [&str; 5] = ["", "a", "A", "b", "c"];
        for case in 0..125 {
            let zones = [1, 5, 25].map(|place| ZONES[case / place % 5]);
            let mut meta = testing::founded(&zones);
            testing::workspace(&mut meta, "w", 1);
            let has_two = |zone: &&str| zones.iter().filter(|own| own.eq_ignore_ascii_case(zone)).count() >= 2;
            let expected =
                ["a", "b", "c"].into_iter().filter(has_two).map(|zone| format!("The failure of zone {zone} would leave 2 Raft groups"));
            let found = notes(&meta);
            assert!(found.iter().filter_map(|note| note.split(" without").next()).eq(expected), "{zones:?}: {found:?}");
        }
        assert!(notes(&testing::founded(&["a"])).is_empty());
    }
}
