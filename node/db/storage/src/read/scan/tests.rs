//! Lists and pages of a shard that holds several days, in parts and in the head.

use super::page::{self, Limits};
use super::{Scanned, rpc, with_label};
use crate::read::storage::tests::Replica;
use model::{Labels, Matcher, Sample};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::AtomicBool;
use tsdb::{ReadView, TimeRange};

const MINUTE: i64 = 60_000;

type Samples = Vec<(i64, u64)>;

/// Thirty series over four days. Some end early, and the last day is only in the head.
fn replica() -> Replica {
    let mut replica = Replica::new();
    for round in 0..24 {
        let from_ms = replica.now_ms;
        replica.now_ms += 240 * MINUTE;
        let samples =
            |n: usize| (1..=24).map(|i| Sample { timestamp_ms: from_ms + i * 10 * MINUTE, value: (n as i64 * i) as f64 }).collect();
        replica.write(&(0..30).filter(|n| n % 5 != 0 || round < *n).map(|n| (n, samples(n))).collect::<Vec<_>>());
        if round % 6 == 5 && round < 18 {
            replica.shard.checkpoint().unwrap();
        }
    }
    replica
}

fn pairs(timestamps: &[i64], values: &[f64]) -> Samples {
    timestamps.iter().copied().zip(values.iter().map(|value| value.to_bits())).collect()
}

fn selected(view: &ReadView, range: TimeRange) -> Vec<(Labels, Samples)> {
    let mut all = BTreeMap::new();
    view.select(&[], range, |one| {
        all.insert(one.labels.clone(), pairs(one.timestamps, one.values));
        ControlFlow::Continue(())
    })
    .unwrap();
    all.into_iter().collect()
}

/// Reads all pages as a remote reader does. Also returns the size of the largest.
fn paged(view: &ReadView, range: TimeRange, limits: Limits) -> (Vec<(Labels, Samples)>, usize) {
    let ids = view.sorted_ids(&[Vec::new()], range, 500, Some).unwrap().unwrap();
    let (mut all, mut largest): (Vec<(Labels, Samples)>, usize) = (Vec::new(), 0);
    let (mut position, mut read_to_ms) = (0, None);
    while position < ids.len() {
        let (ids, range) = match read_to_ms {
            Some(after_ms) => (&ids[position..=position], TimeRange { after_ms, ..range }),
            None => (&ids[position..], range),
        };
        let page = page::read(view, ids, range, limits, &AtomicBool::new(false)).unwrap().unwrap();
        let page = rpc::decode(rpc::encode(Scanned { page, ..Scanned::default() })).unwrap().page;
        largest = largest.max(page.series.iter().map(|series| series.heap_bytes()).sum());
        (position, read_to_ms) = (position + page.complete, page.read_to_ms);
        for series in page.series {
            match all.last_mut().filter(|(labels, _)| *labels == series.labels) {
                Some((_, samples)) => samples.extend(pairs(&series.timestamps, &series.values)),
                None => all.push((series.labels, pairs(&series.timestamps, &series.values))),
            }
        }
    }
    (all, largest)
}

#[test]
fn pages_of_any_size_add_up_to_the_sorted_selection_and_stay_within_their_limit() {
    let replica = replica();
    let view = replica.shard.read_view();
    assert!(view.day_slices(TimeRange::ALL).len() >= 4);
    let middle = TimeRange { after_ms: replica.now_ms - 4000 * MINUTE, to_ms: replica.now_ms - 700 * MINUTE };
    for range in [TimeRange::ALL, middle] {
        let expected = selected(&view, range);
        assert!(expected.len() > 25);
        for (bytes, bytes_max, largest_max) in [(1, 600, 800), (1, 1 << 20, 5000), (25_000, 1 << 20, 25_000), (1 << 20, 1 << 20, 1 << 20)] {
            let (all, largest) = paged(&view, range, Limits { bytes, bytes_max, newest_only: false });
            assert!(all == expected, "pages of {bytes} bytes in {range:?}");
            assert!(largest <= largest_max, "a page of {largest} bytes for a limit of {bytes}");
        }
        let newest: Vec<_> = expected.into_iter().map(|(labels, samples)| (labels, samples[samples.len() - 1..].to_vec())).collect();
        assert_eq!(paged(&view, range, Limits::new(1000, true)).0, newest);
    }
}

#[test]
fn a_series_that_matches_several_sets_is_listed_once_and_cancellation_stops_the_work() {
    let replica = replica();
    let view = replica.shard.read_view();
    let sets = [vec![Matcher::equal("i", "7")], vec![Matcher::equal("i", "12")], vec![Matcher::equal("i", "7")]];
    let added = ("a".to_owned(), "b".to_owned());
    let ids = view.sorted_ids(&sets, TimeRange::ALL, 1, |labels| Some(with_label(labels, Some(&added)))).unwrap().unwrap();
    let read = |cancelled| page::read(&view, &ids, TimeRange::ALL, Limits::new(1 << 20, false), &AtomicBool::new(cancelled)).unwrap();
    assert_eq!(read(false).unwrap().series.iter().map(|series| series.labels.get("i").unwrap()).collect::<Vec<_>>(), ["12", "7"]);
    assert!(read(true).is_none());
    assert_eq!(view.sorted_ids(&sets, TimeRange::ALL, 1, |_| None).unwrap(), None);
}
