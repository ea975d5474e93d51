//! Finds the samples for which a destination rejects a whole request, and delivers the others.
//!
//! A strict receiver refuses a sample once it has a later one of the same series. So a request is divided by series first, and the
//! samples of one series are tried in time order.

use crate::batch::{Batch, has_histograms};
use crate::budget::SearchBudget;
use crate::delivery::{Delivery, Rejected};
use std::collections::VecDeque;
use std::mem::{replace, take};
use tsdb::view::Unsent;

/// Series whose first samples are further apart than this are divided by age.
const AGE_SPREAD_MS: i64 = 120_000;
/// After so many refused samples in a row, the cause is probably their age.
const REFUSED_RUN: usize = 4;

/// One search.
pub(crate) struct Search<'d, 'a> {
    pub(crate) delivery: &'d mut Delivery<'a>,
    pub(crate) budget: SearchBudget<'a>,
}

impl Search<'_, '_> {
    /// Gives up the samples that are refused, and returns those that meet a server error. If the budget ends, these include the other
    /// samples of the smallest rejected parts.
    pub(crate) async fn run(mut self, rejected: Rejected) -> Option<Rejected> {
        let mut open = VecDeque::from([rejected]);
        let mut single_series = Vec::new();
        let mut failed = Vec::new();
        while let Some(part) = open.pop_front() {
            if part.batch.series.len() == 1 {
                single_series.push(part);
            } else if self.budget.spend(2) {
                for half in divide(part.batch) {
                    open.extend(self.probe(half).await);
                }
            } else if part.is_server_error() {
                failed.push(part);
            } else {
                self.delivery.refuse(part);
            }
        }
        for part in single_series {
            failed.extend(self.within_series(part).await);
        }
        failed.into_iter().reduce(|mut all, part| {
            all.batch.append(part.batch);
            all
        })
    }

    async fn probe(&mut self, part: Batch) -> Option<Rejected> {
        let rejected = self.delivery.send_again(part).await;
        if rejected.is_none() {
            self.budget.earn();
        }
        rejected
    }

    /// Searches one series from its oldest sample on. Returns its samples from the first server error on.
    async fn within_series(&mut self, mut part: Rejected) -> Option<Rejected> {
        // The last of these is the next in time.
        let mut later: Vec<Batch> = Vec::new();
        let mut refused_in_a_row = 0;
        loop {
            let samples_left = part.batch.samples + later.iter().map(|batch| batch.samples).sum::<usize>();
            let is_run_too_long = refused_in_a_row >= REFUSED_RUN && 2 * samples_left > self.budget.available();
            if part.batch.samples > 1 && !is_run_too_long && self.budget.spend(2) {
                later.extend(part.batch.halves().into_iter().rev());
            } else if part.batch.samples == 1 && !part.batch.exemplars.is_empty() && self.budget.spend(1) {
                part.batch.exemplars.clear();
                later.push(part.batch);
            } else if part.is_server_error() || is_run_too_long || later.is_empty() {
                later.into_iter().rev().for_each(|batch| part.batch.append(batch));
                return if part.is_server_error() { Some(part) } else { self.newest_samples(part).await };
            } else {
                refused_in_a_row += part.batch.samples;
                self.delivery.refuse(part);
            }
            part = loop {
                match self.probe(later.pop()?).await {
                    Some(rejected) => break rejected,
                    None => refused_in_a_row = 0,
                }
            };
        }
    }

    /// Assumes that the oldest samples of a series are the refused ones, and finds their end by a binary search.
    async fn newest_samples(&mut self, mut refused: Rejected) -> Option<Rejected> {
        while refused.batch.samples > 1 && self.budget.spend_on_suffix() {
            let [older, newer] = take(&mut refused.batch).halves();
            refused.batch = older;
            match self.probe(newer).await {
                None => {}
                Some(failed) if failed.is_server_error() => {
                    refused.batch.append(failed.batch);
                    return Some(Rejected { batch: refused.batch, ..failed });
                }
                Some(newer) => self.delivery.refuse(replace(&mut refused, newer)),
            }
        }
        self.delivery.refuse(refused);
        None
    }
}

/// Divides several series into two parts: by the usual causes of a rejection, type and age, or else into halves.
fn divide(batch: Batch) -> [Batch; 2] {
    let with_histograms = batch.series.iter().filter(|series| has_histograms(series)).count();
    if (1..batch.series.len()).contains(&with_histograms) {
        return batch.partition(|series| !has_histograms(series));
    }
    let first_ms = |series: &Unsent| series.samples.first().map_or(0, |record| record.timestamp_ms);
    let oldest_ms = batch.series.iter().map(first_ms).min().unwrap_or(0);
    let spread_ms = batch.series.iter().map(first_ms).max().unwrap_or(0) - oldest_ms;
    if spread_ms > AGE_SPREAD_MS {
        // The older part goes first, because newer samples move the receiver's window.
        return batch.partition(|series| first_ms(series) <= oldest_ms + spread_ms / 2);
    }
    let middle = batch.series[batch.series.len() / 2].sid;
    batch.partition(|series| series.sid < middle)
}
