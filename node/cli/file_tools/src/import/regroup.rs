//! Brings together the series of a day that get equal labels, so that none are mixed unnoticed.
//!
//! Adding or removing a label changes the order of series. They are therefore sorted again, in a temporary file.

use std::path::PathBuf;

use exchange::chunk::{Chunk, Samples};
use model::Labels;

use super::merge::Merged;
use super::replica::Replica;
use super::spill::{BUFFER_BYTES_TARGET, Runs};
use crate::transfer::{Series, TransferError};

/// Labels that are appended to the final labels for sorting. Their names sort after all others.
const ORIGIN: &str = "\u{10ffff}1";
const REPLICA_NAME: &str = "\u{10ffff}2";
/// The prefix of the replica's labels.
const REPLICA_LABEL: &str = "\u{10ffff}3";

/// The series of one day.
#[derive(Debug)]
pub(super) struct Regrouper {
    runs: Runs,
    buffer: Vec<Series>,
    bytes: usize,
}

/// The samples of one series of the source, with its replicas merged.
#[derive(Debug)]
pub(super) struct Part {
    /// Describes the series as the source has it, without replica labels.
    pub(super) origin: String,
    /// It has the final labels.
    pub(super) merged: Merged,
}

impl Regrouper {
    pub(super) fn create(directory: PathBuf) -> Result<Self, TransferError> {
        Ok(Self { runs: Runs::create(directory)?, buffer: Vec::new(), bytes: 0 })
    }

    /// Adds a series that has its final labels.
    pub(super) fn add(&mut self, Series { labels, chunks }: Series, origin: &str, replica: &Replica) -> Result<(), TransferError> {
        let of_replica = replica.labels.iter().enumerate().map(|(index, (name, value))| (format!("{REPLICA_LABEL}{index}={name}"), value));
        let of_replica: Vec<_> = of_replica.collect();
        // A label must not be empty.
        let name = format!("={}", replica.name);
        let appended = of_replica.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = Labels::from_pairs(labels.iter().chain([(ORIGIN, origin), (REPLICA_NAME, name.as_str())]).chain(appended));
        self.bytes +=
            size_of::<Series>() + labels.heap_bytes() + chunks.iter().map(|chunk| size_of_val(chunk) + chunk.data.len()).sum::<usize>();
        self.buffer.push(Series { labels, chunks });
        if self.bytes >= BUFFER_BYTES_TARGET { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), TransferError> {
        self.bytes = 0;
        self.buffer.sort_by(|a, b| a.labels.cmp(&b.labels));
        self.runs.append(0, self.buffer.drain(..))
    }

    /// Calls `each` for every part. Parts with equal labels follow each other.
    pub(super) fn finish(mut self, mut each: impl FnMut(Part) -> Result<(), TransferError>) -> Result<(), TransferError> {
        self.flush()?;
        let mut merge = |((labels, origin), replicas): Gathered| each(Part { origin, merged: Merged::of(labels, replicas, Err)? });
        let (mut current, mut all) = (None::<Gathered>, self.runs.series(0).peekable());
        while let Some(sorted) = all.next() {
            let Series { labels: key, mut chunks } = sorted?;
            // One replica can be divided between sources.
            while let Some(same) = all.next_if(|next| next.as_ref().is_ok_and(|next| next.labels == key)) {
                chunks.append(&mut same?.chunks);
            }
            let labels = key.filtered(|name| name != ORIGIN && name != REPLICA_NAME && !name.starts_with(REPLICA_LABEL));
            let part = (labels, key.get(ORIGIN).unwrap_or_default().to_owned());
            current.take_if(|(before, _)| *before != part).map_or(Ok(()), &mut merge)?;
            current.get_or_insert_with(|| (part, Vec::new())).1.push((replica_of(&key), chunks));
        }
        current.map_or(Ok(()), merge)
    }
}

/// The labels and the origin of a part, and its replicas.
type Gathered = ((Labels, String), Vec<(Replica, Vec<Chunk>)>);

/// Reads the replica from the labels that [`Regrouper::add`] has appended.
fn replica_of(key: &Labels) -> Replica {
    let labels =
        key.iter().filter_map(|(name, value)| Some((name.strip_prefix(REPLICA_LABEL)?.split_once('=')?.1.to_owned(), value.to_owned())));
    Replica { name: key.get(REPLICA_NAME).and_then(|name| name.strip_prefix('=')).unwrap_or_default().to_owned(), labels: labels.collect() }
}

/// Whether two series can be one: in the time that both cover, they have the same samples.
pub(super) fn can_join(a: &Series, b: &Series) -> Result<bool, TransferError> {
    let start = |series: &Series| series.chunks.iter().map(|chunk| chunk.min_time_ms).min().unwrap_or(i64::MAX);
    let end = |series: &Series| series.chunks.iter().map(|chunk| chunk.max_time_ms).max().unwrap_or(i64::MIN);
    let overlap = start(a).max(start(b))..=end(a).min(end(b));
    if overlap.is_empty() {
        return Ok(true);
    }
    let within = |samples: Samples| {
        let floats = samples.floats.iter().map(|sample| (sample.timestamp_ms, sample.value.to_bits()));
        let histograms = samples.histograms.iter().map(|(time_ms, histogram)| (*time_ms, histogram.sum.to_bits()));
        floats.chain(histograms).filter(|(time_ms, _)| overlap.contains(time_ms)).collect::<Vec<_>>()
    };
    Ok(within(a.samples()?) == within(b.samples()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Sample;

    fn series(pairs: &[(&str, &str)], times: &[i64], value: f64) -> Series {
        let floats = times.iter().map(|time| Sample { timestamp_ms: time * 1000, value }).collect();
        Series { labels: Labels::from_pairs(pairs.iter().copied()), chunks: Samples { floats, ..Samples::default() }.encode() }
    }

    #[test]
    fn replicas_meet_across_runs_and_other_origins_stay_apart() {
        let (short, long) = (&[("a", "1")], &[("a", "1"), ("b", "2")]);
        let mut regrouper = Regrouper::create(std::env::temp_dir()).unwrap();
        for (replica, times) in [("p1", &[1, 11, 21, 31, 41][..]), ("p0", &[0, 10, 40])] {
            let replica = &Replica { name: replica.to_owned(), labels: vec![("p".to_owned(), replica.to_owned())] };
            regrouper.add(series(long, times, 1.0), "long", replica).unwrap();
            regrouper.add(series(short, times, 1.0), "short", replica).unwrap();
            regrouper.flush().unwrap();
        }
        regrouper.add(series(short, &[5], 1.0), "other", &Replica::default()).unwrap();
        let mut parts = Vec::new();
        let each = |Part { origin, merged: Merged { series, owners, deduplicated, .. } }| {
            let names: Vec<&str> = owners.iter().map(|(name, _)| name.as_str()).collect();
            assert_eq!(names, if origin == "other" { vec![""] } else { vec!["p0", "p1"] });
            parts.push((origin, series.labels.len(), series.sample_count(), deduplicated));
            Ok(())
        };
        regrouper.finish(each).unwrap();
        assert_eq!(parts, [("long".to_owned(), 2, 5, 3), ("other".to_owned(), 1, 1, 0), ("short".to_owned(), 1, 5, 3)]);
    }

    #[test]
    fn series_join_only_if_they_agree_where_they_overlap() {
        let joins = |times: &[i64], value| can_join(&series(&[], &[10, 20, 30], 1.0), &series(&[], times, value)).unwrap();
        assert!(joins(&[31, 40], 2.0) && joins(&[20, 30, 40], 1.0));
        assert!(!joins(&[20, 30], 2.0) && !joins(&[15], 1.0) && !joins(&[5, 35], 1.0));
    }
}
