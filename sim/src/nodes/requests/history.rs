//! What clients do to old days in a run with a cold store. Changes are far enough apart for days to cool in between.

use super::{Requests, Waiting};
use crate::nodes::client::Ask;
use crate::nodes::samples::{COLD_SERIES, SERIES, SampleId};
use std::ops::RangeInclusive;
use std::time::Duration;

const OLD_SERIES: RangeInclusive<u64> = SERIES + 1..=SERIES + COLD_SERIES;
/// Samples of each series in the first import. The first 40 are before midnight, so every series is in two days.
const FIRST_SAMPLES: u64 = 48;
/// The mean time between two changes.
const INTERVAL: Duration = Duration::from_millis(700);

impl Requests {
    /// Imports the first samples of all old series.
    pub(in crate::nodes) fn import_history(&mut self) {
        self.import(OLD_SERIES, FIRST_SAMPLES);
    }

    /// Turns the tier on or off for the workspace. Whether that is done does not matter.
    pub(in crate::nodes) fn set_cooling(&mut self, is_on: bool) {
        let store = self.some_store();
        self.send(store, Ask::ColdAfter(u32::from(is_on)), Waiting::Operation);
    }

    /// Causes a thaw or the replacement of an object, if a change is due.
    pub(super) fn change_history(&mut self, now: Duration) {
        if self.next_history_at.is_none_or(|at| now < at) {
            return;
        }
        self.next_history_at = Some(now + self.random.around(INTERVAL));
        let series = self.random.within(OLD_SERIES);
        match self.random.within(0..=99) {
            0..=11 => self.import(series..=series, 3),
            12..=49 => self.delete_of(series, FIRST_SAMPLES),
            50..=74 => self.operate("POST", "/api/v1/admin/tsdb/clean_tombstones".to_owned()),
            75..=79 => self.operate("POST", "/cluster/cold/verify".to_owned()),
            80..=84 => self.set_cooling(false),
            _ => self.set_cooling(true),
        }
    }

    fn import(&mut self, series: RangeInclusive<u64>, count: u64) {
        let mut samples = Vec::new();
        for series in series {
            let next = self.next_sample.entry(series).or_default();
            samples.extend((*next..*next + count).map(|number| SampleId { series, number }));
            *next += count;
        }
        self.oracle.issue(&samples);
        let store = self.some_store();
        self.send_samples(store, samples.into(), 1);
    }
}
