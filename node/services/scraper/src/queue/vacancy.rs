//! Decides which spooled scrapes are written, from the stored samples of their report series. Does no I/O.

use super::segment_file::SpooledScrape;
use db_client::scrape::SampleSelection;
use model::sample::is_stale;
use scrape_config::LabelSet;
use std::collections::BTreeMap;

/// The stored values of report series, by their timestamps.
pub(super) type StoredReports = BTreeMap<LabelSet, BTreeMap<i64, f64>>;

/// What the last decision about a target has found.
#[derive(Clone, Copy, Debug)]
struct LastDecision {
    slot_ms: i64,
    /// Another node has written the stale markers of a removed target.
    is_removed: bool,
    is_filled: bool,
}

/// The last decision about each target of a spool.
#[derive(Debug, Default)]
pub(super) struct Vacancies(BTreeMap<u64, LastDecision>);

impl Vacancies {
    /// The time from which [`Self::decide`] needs the stored samples, in an outage that began at `since_ms`.
    pub(super) fn needed_from_ms(&self, scrape: &SpooledScrape, since_ms: i64) -> i64 {
        self.0.get(&scrape.target).map_or(since_ms, |last| last.slot_ms).min(scrape.slot_ms)
    }

    /// Returns what to write of a scrape. The scrapes of a target must come in order.
    pub(super) fn decide(&mut self, scrape: &SpooledScrape, since_ms: i64, stored: &StoredReports) -> Option<SampleSelection> {
        let Some(report) = &scrape.report else {
            // This node has ended the target itself, and may find it again.
            self.0.insert(scrape.target, LastDecision { slot_ms: scrape.slot_ms + 1, is_removed: false, is_filled: true });
            return Some(SampleSelection::All);
        };
        let range = self.needed_from_ms(scrape, since_ms)..=scrape.slot_ms;
        let newest = stored.get(&report.labels).and_then(|values| values.range(range).next_back());
        let last = self.0.get(&scrape.target).copied();
        let is_removed = newest.map_or(last.is_some_and(|last| last.is_removed), |(_, value)| is_stale(*value));
        // With the same duration, an earlier attempt has written this very scrape, perhaps to some shards only.
        let is_taken = newest.is_some_and(|(time_ms, value)| *time_ms == scrape.slot_ms && report.duration_bits != Some(value.to_bits()));
        let is_filled = !is_removed && !is_taken;
        self.0.insert(scrape.target, LastDecision { slot_ms: scrape.slot_ms, is_removed, is_filled });
        if is_filled {
            return Some(SampleSelection::All);
        }
        // The other node does not know the series of the previous slot, so it cannot end them. A marker never replaces a sample.
        last.is_none_or(|last| last.is_filled).then_some(SampleSelection::StaleMarkers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use db_client::scrape::ReportSeries;
    use model::sample::stale_nan;

    /// Each character is a slot. It holds nothing (`.`), this node's scrape (`o`), another node's (`x`) or a stale marker (`s`).
    /// Returns what is written: all (`A`), the markers (`m`) or nothing (`-`). The stored samples are read for `chunk` slots at a time.
    fn written(slots: &str, chunk: usize) -> String {
        let report = ReportSeries { labels: LabelSet::new(), duration_bits: Some(1f64.to_bits()) };
        let scrape = |slot_ms| SpooledScrape { slot_ms, report: Some(report.clone()), ..SpooledScrape::default() };
        let scrapes: Vec<_> = (0..).take(slots.len()).map(scrape).collect();
        let values = BTreeMap::from([('o', 1.0), ('x', 2.0), ('s', stale_nan())]);
        let mut vacancies = Vacancies::default();
        let mut result = String::new();
        for scrapes in scrapes.chunks(chunk) {
            let from_ms = vacancies.needed_from_ms(&scrapes[0], 0);
            let read = (0..).zip(slots.chars()).filter(|(slot_ms, _)| *slot_ms >= from_ms);
            let stored: StoredReports =
                [(LabelSet::new(), read.filter_map(|(slot_ms, kind)| Some((slot_ms, *values.get(&kind)?))).collect())].into();
            result.extend(scrapes.iter().map(|scrape| match vacancies.decide(scrape, 0, &stored) {
                Some(SampleSelection::All) => 'A',
                Some(SampleSelection::StaleMarkers) => 'm',
                None => '-',
            }));
        }
        result
    }

    #[test]
    fn only_vacant_slots_of_a_target_that_was_not_removed_are_filled() {
        for chunk in 1..=14 {
            assert_eq!(written("o.xx.xs...x..x", chunk), "AAm-Am-----AAm");
        }
    }
}
