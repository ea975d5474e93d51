//! Splits the samples of a scrape, whose series are relabeled and hashed already.

use super::parts::Identified;
use super::sink::{METADATA_BYTES_MAX, Observation};
use super::{Contents, SplitRequest, SplitRules, Splitting};
use crate::admit::admit_labels;
use crate::decode::{LabelBytes, Version};
use crate::scrape::{Batch, BatchSlice, Fate, LabelReader, Row};
use crate::write::{RejectedCause, WriteError};
use std::sync::Arc;
use tsdb::record::Record;
use tsdb::rows::walk_labels;
use xxhash_rust::xxh3::xxh3_64_with_seed;

impl Batch {
    /// Sorts the samples into one part per shard, or several if they do not fit a log entry. Only the rows of new series have labels,
    /// unless `has_all_labels`. Of `rules`, this uses the generations and the limits of admission.
    ///
    /// # Errors
    /// [`WriteError::Rejected`] if the batch was made for another workspace.
    pub fn split(&self, rules: &SplitRules<'_>, has_all_labels: bool) -> Result<SplitRequest, WriteError> {
        self.split_slice(&self.whole(), rules, has_all_labels)
    }

    pub(crate) fn split_slice(&self, slice: &BatchSlice, rules: &SplitRules<'_>, has_all_labels: bool) -> Result<SplitRequest, WriteError> {
        if self.hash_key != rules.hash_key && self.samples() > 0 {
            return Err(WriteError::Rejected { cause: RejectedCause::WorkspaceReplaced });
        }
        // Parts begin with room for half of this. An eighth more covers the differences between shards.
        let bytes = slice.part_bytes(has_all_labels) / 4 * 9;
        let mut splitting = Splitting::new(rules, bytes, None, Version::V2, Arc::default());
        splitting.parts.keeps_histograms_whole = true;
        let is_first = slice.rows.start == 0;
        if is_first {
            self.add_metadata_and_counts(&mut splitting);
        }
        let reports = if is_first { self.unwritten_reports() } else { &[] };
        let mut labels = LabelReader::new(&self.labels);
        for (row, ordinal) in reports.iter().chain(&self.rows[slice.rows.clone()]).zip(0..) {
            self.add(&mut splitting, &mut labels, ordinal, row, has_all_labels);
        }
        Ok(splitting.finish(rules.hash_key))
    }

    fn add_metadata_and_counts(&self, splitting: &mut Splitting<'_, '_>) {
        let mut metadata_bytes = 0;
        for family in self.metadata.stored() {
            metadata_bytes += family.family.len() + family.help.len() + family.unit.len() + 8;
            if metadata_bytes <= METADATA_BYTES_MAX {
                splitting.parts.metadata(&family, xxh3_64_with_seed(family.family.as_bytes(), splitting.rules.hash_key));
                splitting.request.metadata += 1;
            }
        }
        if self.discarded != Contents::default() {
            splitting.request.drop_series(self.discarded);
        }
        splitting.request.exemplars_dropped += self.exemplars_dropped;
    }

    #[inline]
    fn add(&self, splitting: &mut Splitting<'_, '_>, labels: &mut LabelReader<'_>, ordinal: u32, row: &Row, has_all_labels: bool) {
        let exemplars = &self.exemplars[row.exemplars.start as usize..row.exemplars.end as usize];
        let is_refused = row.fate == Fate::Refused;
        let region = if has_all_labels || row.is_new || is_refused { labels.get(row.series.labels) } else { &[] };
        if is_refused {
            let mut pairs = pairs_of(region);
            let count = pairs.len();
            if let Err(refusal) = admit_labels(&mut pairs, count, splitting.rules.admit) {
                splitting.request.exemplars_dropped += exemplars.len() as u32;
                return splitting.request.refuse(ordinal, refusal, 1, &pairs);
            }
        }
        let series = Identified { ordinal, fp128: row.series.fp128(), placement: row.series.placement, region, twin: 0 };
        let record = Record { timestamp_ms: row.timestamp_ms, start_ms: 0, value: row.value.clone() };
        if let Some(refusal) = splitting.observe(&series, &Observation { record, exemplars, exemplar_labels: &self.exemplar_labels }) {
            splitting.request.refuse_for(ordinal, refusal.reason(), 1, || refusal.text(&pairs_of(labels.get(row.series.labels))));
        }
    }
}

fn pairs_of(region: &[u8]) -> Vec<LabelBytes<'_>> {
    let mut pairs = Vec::new();
    walk_labels(region, |name, value| pairs.push((name, value))).expect("this process encoded the labels");
    pairs
}
