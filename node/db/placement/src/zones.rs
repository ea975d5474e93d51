//! Finds zone names that are probably mistakes. Placement takes them for separate zones, so one real zone could hold a majority.

use meta::MetaState;
use std::collections::BTreeSet;

/// Returns two zones that differ only in case, or an empty zone and another one.
pub(crate) fn likely_mistake(meta: &MetaState) -> Option<(String, String)> {
    let zones: BTreeSet<&str> = meta.stores.values().map(|store| store.report.zone.as_str()).collect();
    let mut pairs = zones.iter().flat_map(|a| zones.iter().filter(move |b| a < *b).map(move |b| (*a, *b)));
    pairs.find(|(a, b)| a.is_empty() || a.eq_ignore_ascii_case(b)).map(|(a, b)| (a.to_owned(), b.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::testing::founded;

    #[test]
    fn a_missing_zone_and_another_case_are_likely_mistakes() {
        let found = [["a", "b", "a"], ["", "", ""], ["a", "b", "A"], ["b", "", "b"]].map(|zones| likely_mistake(&founded(&zones)));
        let pair = |a: &str, b: &str| Some((a.to_owned(), b.to_owned()));
        assert_eq!(found, [None, None, pair("A", "a"), pair("", "b")]);
    }
}
