//! Relabels the series of a round and cuts them into batches.
//!
//! Cuts depend only on the samples, because a strict receiver refuses a request that mixes repeated samples with new ones, and a
//! [search](crate::search) is expensive.

use crate::client::Client;
use db_client::shards::{Exemplars, LedShard};
use model::{Labels, Timestamp};
use relabel::Relabelled;
use std::collections::BTreeMap;
use std::sync::Arc;
use tsdb::TimeRange;
use tsdb::forward::{Position, Progress};
use tsdb::record::Value;
use tsdb::view::{Unsent, UnsentPage};

/// The memory of the series of one request. Their encoding is smaller.
const BYTES_MAX: usize = 4 << 20;
/// An exemplar is observed up to a scrape interval before its sample.
const EXEMPLAR_LOOKBACK_MS: i64 = 300_000;

/// Whole series that are sent together. Only a batch with a single series can be too large for one request.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    /// In the order of their IDs.
    pub(crate) series: Vec<Unsent>,
    pub(crate) exemplars: Exemplars,
    pub(crate) samples: usize,
    pub(crate) bytes: usize,
    /// The samples that the settings exclude.
    pub(crate) dropped: usize,
    /// The position after it.
    pub(crate) end: Position,
}

impl Batch {
    pub(crate) fn fits(&self, samples_max: usize) -> bool {
        self.samples <= samples_max && self.bytes <= BYTES_MAX
    }

    /// Returns the first and the last timestamp.
    pub(crate) fn range(&self) -> Option<(Timestamp, Timestamp)> {
        let ranges = self.series.iter().filter_map(|one| Some((one.samples.first()?.timestamp_ms, one.samples.last()?.timestamp_ms)));
        ranges.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }

    fn push(&mut self, series: Unsent, exemplars: &mut Exemplars) {
        if !series.samples.is_empty() {
            self.samples += series.samples.len();
            self.bytes += series.bytes();
            self.exemplars.extend(exemplars.remove_entry(&series.sid));
            self.series.push(series);
        }
    }

    /// Divides the batch. `count` returns how many samples of a series go to the first part.
    pub(crate) fn split(mut self, mut count: impl FnMut(&Unsent) -> usize) -> [Self; 2] {
        let [mut first, mut second] = [Self::default(), Self::default()];
        for mut series in self.series {
            let samples = series.samples.split_off(count(&series));
            second.push(Unsent { sid: series.sid, labels: series.labels.clone(), samples }, &mut self.exemplars);
            first.push(series, &mut self.exemplars);
        }
        [first, second]
    }

    /// Returns the series that satisfy `is_first`, and the others.
    pub(crate) fn partition(self, is_first: impl Fn(&Unsent) -> bool) -> [Self; 2] {
        let Self { series: all, mut exemplars, .. } = self;
        let mut parts = [Self::default(), Self::default()];
        for series in all {
            parts[usize::from(!is_first(&series))].push(series, &mut exemplars);
        }
        parts
    }

    /// Adds other series, or later samples of the same ones.
    pub(crate) fn append(&mut self, other: Self) {
        self.samples += other.samples;
        self.exemplars.extend(other.exemplars);
        for mut series in other.series {
            match self.series.binary_search_by_key(&series.sid, |known| known.sid) {
                Ok(at) => self.series[at].samples.append(&mut series.samples),
                Err(at) => self.series.insert(at, series),
            }
        }
        self.bytes += other.bytes;
    }

    pub(crate) fn halves(self) -> [Self; 2] {
        let mut left = self.samples / 2;
        self.split(|series| {
            let count = left.min(series.samples.len());
            left -= count;
            count
        })
    }
}

/// Returns a batch with the last sample of each series.
pub(crate) fn newest_of<'a>(all: impl IntoIterator<Item = &'a Unsent>) -> Batch {
    let mut batch = Batch::default();
    for Unsent { sid, labels, samples } in all {
        batch.push(
            Unsent { sid: *sid, labels: labels.clone(), samples: samples.last().cloned().into_iter().collect() },
            &mut Exemplars::new(),
        );
    }
    batch
}

pub(crate) fn has_histograms(series: &Unsent) -> bool {
    series.samples.iter().any(|record| matches!(record.value, Value::Histogram(_)))
}

/// Cuts the out-of-order samples of a round, or its other samples.
pub(crate) struct Batcher {
    client: Arc<Client>,
    next: Position,
    end: Position,
    exemplars: Exemplars,
    open: Batch,
}

impl Batcher {
    pub(crate) fn new(client: Arc<Client>, from: Position) -> Self {
        let end = if from.is_in_order { Position::END } else { Position::IN_ORDER };
        Self { client, next: from, end, exemplars: Exemplars::new(), open: Batch::default() }
    }

    pub(crate) fn with_exemplars(self, exemplars: Exemplars) -> Self {
        Self { exemplars, ..self }
    }

    pub(crate) fn next_page(&self) -> Option<Position> {
        Some(self.next).filter(|next| *next != self.end)
    }

    /// Returns the batches that are complete.
    pub(crate) fn add(&mut self, page: UnsentPage) -> Vec<Batch> {
        let (settings, mut complete, mut added_bytes) = (&self.client.settings, Vec::new(), 0);
        for mut series in page.series {
            let (position, count) = (Position { sid: series.sid, ..self.next }, series.samples.len());
            // Relabeling can multiply the size of a page.
            if added_bytes > BYTES_MAX {
                self.next = position;
                return complete;
            }
            series.samples.retain(|record| settings.sends_histograms || matches!(record.value, Value::Float(_)));
            let Some(labels) = self.relabel(series.labels).filter(|_| !series.samples.is_empty()) else {
                self.open.dropped += count;
                continue;
            };
            series.labels = labels;
            let (samples, bytes) = (series.samples.len(), series.bytes());
            if self.open.samples > 0 && (self.open.samples + samples > settings.queue.samples_max || self.open.bytes + bytes > BYTES_MAX) {
                complete.push(Batch { end: position, ..std::mem::take(&mut self.open) });
            }
            added_bytes += bytes;
            self.open.dropped += count - samples;
            self.open.push(series, &mut self.exemplars);
        }
        self.next = page.next;
        if self.next == self.end {
            complete.push(Batch { end: self.end, ..std::mem::take(&mut self.open) });
        }
        complete
    }

    /// Adds the external labels that a series lacks, and applies the rules. Returns `None` if they drop it.
    fn relabel(&self, labels: Labels) -> Option<Labels> {
        let (external, rules) = (&self.client.settings.external_labels, &self.client.relabel);
        if external.is_empty() && rules.is_empty() {
            return Some(labels);
        }
        let mut pairs = Vec::with_capacity(labels.len() + external.len());
        pairs.extend(labels.iter());
        for (name, value) in external {
            if let Err(at) = pairs.binary_search_by_key(&name.as_str(), |(name, _)| *name) {
                pairs.insert(at, (name, value));
            }
        }
        match rules.apply(&pairs)? {
            Relabelled::Dropped => None,
            Relabelled::Unchanged if pairs.len() == labels.len() => Some(labels.clone()),
            Relabelled::Unchanged => Some(Labels::from_sorted(pairs.iter().copied())),
            Relabelled::Changed(edited) => Some(Labels::from_sorted(edited.labels())).filter(|labels| !labels.is_empty()),
        }
    }
}

/// The newest exemplar of each series that has been put into a batch. It is not replicated, so a new leader may repeat some.
#[derive(Default)]
pub(crate) struct ExemplarMarks(BTreeMap<u32, Timestamp>);

impl ExemplarMarks {
    /// Returns the exemplars that go with the open round.
    pub(crate) async fn unsent(&mut self, local: &dyn LedShard, progress: &Progress) -> Exemplars {
        let after_ms = progress.next_ms.map_or(progress.cursor_ms, |next_ms| next_ms.min(progress.cursor_ms)) - EXEMPLAR_LOOKBACK_MS;
        let mut all = local.exemplars(TimeRange { after_ms, to_ms: progress.cursor_ms }).await;
        self.0.retain(|sid, _| all.contains_key(sid));
        all.iter_mut().for_each(|(sid, list)| list.retain(|(_, exemplar)| Some(&exemplar.timestamp_ms) > self.0.get(sid)));
        all
    }

    pub(crate) fn mark(&mut self, batch: &Batch) {
        self.0.extend(batch.exemplars.iter().filter_map(|(sid, list)| Some((*sid, list.last()?.1.timestamp_ms))));
    }
}
