//! Counts the samples of a batch that were refused, and tells repeats from losses.
//!
//! A strict receiver refuses a sample that it has stored before, unless it is the newest of its series. So if a batch may have been sent
//! before, samples that are refused as out of order count as a repeat if the receiver accepts the last one of their series.

use super::{Circumstances, Delivery, with_example};
use crate::batch::{Batch, newest_of};
use crate::client::Client;
use model::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use tsdb::forward::{Cause, Loss, Totals};
use tsdb::view::Unsent;

/// A request that was refused, or part of it.
struct Refusal {
    /// How many of its samples. The response does not say which.
    samples: usize,
    batch: Batch,
    message: String,
}

#[derive(Default)]
pub(super) struct Refusals {
    requests: Vec<Refusal>,
    /// The newest sample of each series that was accepted after the first rejection.
    accepted_to_ms: BTreeMap<u32, Timestamp>,
}

impl Refusals {
    pub(super) fn add(&mut self, samples: usize, batch: Batch, message: String) {
        self.requests.push(Refusal { samples, batch, message });
    }

    pub(super) fn note_accepted(&mut self, batch: &Batch) {
        for series in &batch.series {
            let newest_ms = self.accepted_to_ms.entry(series.sid).or_default();
            *newest_ms = last_ms(series).max(*newest_ms);
        }
    }

    pub(super) async fn count(self, client: &Client, circumstances: Circumstances<'_>) -> Totals {
        let lacking = if circumstances.may_repeat { Some(self.lacking_series(client, circumstances).await) } else { None };
        let is_lacking = |series: &Unsent| lacking.as_ref().is_none_or(|lacking| lacking.contains(&series.sid));
        let note = if circumstances.may_repeat { " (the request was repeated, so its samples may be stored)" } else { "" };
        let mut totals = Totals::default();
        for Refusal { samples, batch, message } in self.requests {
            let [lost, repeated] = if !blames_only_order(&message) || (samples < batch.samples && batch.series.iter().any(is_lacking)) {
                [batch, Batch::default()]
            } else {
                batch.partition(is_lacking)
            };
            if let count @ 1.. = lost.samples.min(samples) as u64 {
                client.warn("the destination has refused samples", &message);
                client.metrics.count_refused(count);
                totals.refused += count;
                let message = with_example(&message, &lost) + note;
                totals.add_loss(Loss { samples: count, message, ..client.loss(Cause::Refused, &lost) });
            }
            if let count @ 1.. = repeated.samples.min(samples) as u64 {
                totals.sent += count;
                totals.add_loss(Loss { samples: count, message, ..client.loss(Cause::Repeat, &repeated) });
            }
        }
        totals
    }

    /// Sends the last sample of each series that ends with refused ones, and returns the series for which that fails too.
    async fn lacking_series(&self, client: &Client, circumstances: Circumstances<'_>) -> BTreeSet<u32> {
        let mut ends = BTreeMap::<u32, &Unsent>::new();
        for series in self.requests.iter().flat_map(|request| &request.batch.series) {
            let known_ms = ends.get(&series.sid).map(|known| last_ms(known)).max(self.accepted_to_ms.get(&series.sid).copied());
            if Some(last_ms(series)) > known_ms {
                ends.insert(series.sid, series);
            }
        }
        let batch = newest_of(ends.into_values());
        client.metrics.count_retried(batch.samples);
        let mut check = Delivery::new(client, Circumstances { may_repeat: false, ..circumstances });
        check.deliver(batch).await;
        let refused = check.refusals.into_iter().flat_map(|refusals| refusals.requests).flat_map(|request| request.batch.series);
        refused.map(|series| series.sid).chain(check.delivered.hold.series.into_keys()).collect()
    }
}

/// Any other reason, such as the age of a sample, may have applied to the first attempt too.
fn blames_only_order(message: &str) -> bool {
    let text = message.to_ascii_lowercase().replace('-', " ");
    text.contains("out of order") && !text.contains("too old") && !text.contains("out of bounds")
}

fn last_ms(series: &Unsent) -> Timestamp {
    series.samples.last().map_or(0, |record| record.timestamp_ms)
}
