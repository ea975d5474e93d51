use super::*;
use crate::admit::AdmitLimits;
use crate::decode::WriteRequestReader;
use prost::Message;
use proto::prometheus::{Label, Sample, TimeSeries, WriteRequest};

const HASH_KEY: u64 = 7;

fn series(name: &str, timestamp: i64) -> TimeSeries {
    let label = |name: &str, value: &str| Label { name: name.to_owned(), value: value.to_owned() };
    let labels = vec![label("__name__", name), label("job", "a")];
    TimeSeries { labels, samples: vec![Sample { value: 1.5, timestamp }], exemplars: vec![] }
}

fn body(timeseries: Vec<TimeSeries>) -> Vec<u8> {
    WriteRequest { timeseries, metadata: vec![] }.encode_to_vec()
}

fn limits() -> AdmitLimits {
    AdmitLimits::new(0)
}

/// What was found of each series; those not found are learned with their place as their hash.
fn pass(known: &KnownSeries, key: &Key, body: &[u8]) -> Vec<Option<u128>> {
    let mut reader = WriteRequestReader::new(body);
    let mut lookup = known.lookup(key);
    let (mut found, mut learned) = (Vec::new(), Vec::new());
    while let Some(raw) = reader.next_raw().unwrap() {
        let hit = lookup.find(&raw);
        if hit.is_none() {
            let missed = lookup.entry_of_missed(found.len() as u128, 9, 0);
            learned.extend(missed.map(|entry| Learned { ordinal: found.len() as u32, entry }));
        }
        found.push(hit.map(|(entry, samples)| {
            assert_eq!((entry.placement, samples.len()), (9, 1));
            entry.fp128
        }));
    }
    drop(lookup);
    known.learn(&learned, &Twins::default());
    found
}

#[test]
fn series_are_found_by_the_bytes_of_their_labels_in_any_order() {
    let (known, key) = (KnownSeries::new(1 << 20), Key::new(HASH_KEY, &limits(), 0));
    let names: Vec<String> = (0..50).map(|i| format!("m{i}")).collect();
    let first = body(names.iter().map(|n| series(n, 1)).collect());
    assert_eq!(pass(&known, &key, &first), vec![None; 50]);
    assert_eq!(pass(&known, &key, &body(names.iter().map(|n| series(n, 2)).collect())), (0..50).map(Some).collect::<Vec<_>>());
    let backwards = body(names.iter().rev().map(|n| series(n, 3)).chain([series("other", 3)]).collect());
    assert_eq!(pass(&known, &key, &backwards), (0..50).rev().map(Some).chain([None]).collect::<Vec<_>>());
    assert_eq!(pass(&known, &Key::new(HASH_KEY + 1, &limits(), 0), &first)[0], None, "another workspace's");
    let narrower = AdmitLimits { labels: 1, ..limits() };
    assert_eq!(pass(&known, &Key::new(HASH_KEY, &narrower, 0), &first)[0], None, "under another limit");
    assert_eq!(pass(&known, &Key::new(HASH_KEY, &limits(), 1), &first)[0], None, "under other rules");
}

#[test]
fn a_new_order_is_predicted_from_its_second_request_on() {
    let (known, key) = (KnownSeries::new(1 << 20), Key::new(HASH_KEY, &limits(), 0));
    pass(&known, &key, &body((0..50).map(|i| series(&format!("m{i}"), 1)).collect()));
    let every_other = body((0..25).map(|i| series(&format!("m{}", 2 * i), 2)).collect());
    let predicted = || {
        let (mut reader, mut lookup) = (WriteRequestReader::new(&every_other), known.lookup(&key));
        for i in 0..25 {
            assert_eq!(lookup.find(&reader.next_raw().unwrap().unwrap()).unwrap().0.fp128, 2 * i);
        }
        lookup.predicted
    };
    assert_eq!([predicted(), predicted()], [1, 25]);
}

#[test]
fn c16_lent_memory_is_not_used_twice() {
    let (known, key) = (KnownSeries::new(10 * BYTES_PER_SERIES), Key::new(HASH_KEY, &limits(), 0));
    assert!(!known.lend(6 * BYTES_PER_SERIES) && known.lend(3 * BYTES_PER_SERIES));
    pass(&known, &key, &body((0..10).map(|i| series(&format!("m{i}"), 1)).collect()));
    assert_eq!(known.list.read().entries.len(), 7);
    assert!(!known.lend(4 * BYTES_PER_SERIES));
}

#[test]
fn a_series_is_looked_at_as_a_whole_when_anything_but_samples_follows_its_labels() {
    let (known, key) = (KnownSeries::new(1 << 20), Key::new(HASH_KEY, &limits(), 0));
    pass(&known, &key, &body(vec![series("m", 1)]));
    let mut longer = series("m", 1);
    longer.labels.push(Label { name: "z".to_owned(), value: "1".to_owned() });
    let no_samples = TimeSeries { samples: vec![], ..series("m", 1) };
    // A label behind the samples belongs to the series as well.
    let mut late = series("m", 1).encode_to_vec();
    late.extend_from_slice(
        &TimeSeries { labels: vec![Label { name: "y".to_owned(), value: "2".to_owned() }], ..TimeSeries::default() }.encode_to_vec(),
    );
    let mut cut = series("m", 1).encode_to_vec();
    cut.pop();
    let mut wire = body(vec![longer, no_samples]);
    for message in [late, cut] {
        wire.push(0x0a);
        wire.push(u8::try_from(message.len()).unwrap());
        wire.extend_from_slice(&message);
    }
    assert_eq!(pass(&known, &key, &wire), [None, None, None, None]);
    assert_eq!(pass(&known, &key, &body(vec![series("m", 5)])), [Some(0)]);
}

#[test]
fn a_full_cache_keeps_the_series_in_use_and_replaces_those_that_ended() {
    let key = Key::new(HASH_KEY, &limits(), 0);
    let of = |range: std::ops::Range<usize>| body(range.map(|i| series(&format!("m{i}"), 1)).collect());
    for sent in (2 * RUN..14 * RUN).step_by(97) {
        let known = KnownSeries::new(2 * RUN * BYTES_PER_SERIES);
        let hits = |request: &[u8]| pass(&known, &key, request).iter().flatten().count();
        let first = of(0..sent);
        assert_eq!(hits(&first), 0);
        assert!((0..20).all(|_| hits(&first) == 2 * RUN), "{sent} series");
        let second = of(sent..2 * sent);
        assert!((0..20).any(|_| hits(&second) == 2 * RUN), "{sent} series");
    }
}

#[test]
fn a_cache_full_of_ended_series_admits_a_few_live_ones_within_two_sweeps() {
    let key = Key::new(HASH_KEY, &limits(), 0);
    let of = |name: &str, count: usize| body((0..count).map(|i| series(&format!("{name}{i}"), 1)).collect());
    for interval_s in [5, 15, 60, 150] {
        let known = KnownSeries::new(4 * RUN * BYTES_PER_SERIES);
        pass(&known, &key, &of("ended", 4 * RUN));
        let live = of("live", 2);
        for _ in 0..2 * SWEEP_AGE_S / interval_s {
            (0..interval_s).for_each(|_| known.count_second());
            pass(&known, &key, &live);
        }
        assert_eq!(pass(&known, &key, &live), [Some(0), Some(1)], "every {interval_s} s");
    }
}

#[test]
fn c16_borrowed_memory_is_used_and_given_back() {
    let known = KnownSeries::new(10 * BYTES_PER_SERIES);
    let key = Key::new(HASH_KEY, &limits(), 0);
    let request = body((0..200).map(|i| series(&format!("m{i}"), 1)).collect());
    for loan in [0, 100, 20, 150, 0] {
        if known.set_loan(loan * BYTES_PER_SERIES) {
            known.shrink();
        }
        assert!(known.list.read().entries.len() <= 10 + loan);
        pass(&known, &key, &request);
        assert!(pass(&known, &key, &request).into_iter().flatten().eq(0..10 + loan as u128));
    }
}

#[test]
fn series_that_nobody_writes_any_more_are_forgotten_while_others_go_on() {
    let (known, key) = (KnownSeries::new(1 << 20), Key::new(HASH_KEY, &limits(), 0));
    let of = |range: std::ops::Range<u32>| body(range.map(|i| series(&format!("m{i}"), 1)).collect());
    pass(&known, &key, &of(0..10 * RUN as u32));
    // Every other run ends.
    let goes_on: Vec<u32> = (0..10 * RUN as u32).filter(|i| i / RUN as u32 % 2 == 1).collect();
    let rest = body(goes_on.iter().map(|i| series(&format!("m{i}"), 1)).collect());
    let found: Vec<Option<u128>> = goes_on.iter().map(|i| Some(u128::from(*i))).collect();
    for newcomer in 10_000..10_002 {
        assert_eq!(known.list.read().entries.len(), 10 * RUN + (newcomer as usize - 10_000), "what was learned of late is kept");
        for _ in 0..3 * ROUNDS {
            assert_eq!(pass(&known, &key, &rest), found);
        }
        // Whoever brings something new has the list looked through.
        pass(&known, &key, &of(newcomer..newcomer + 1));
    }
    assert_eq!(known.list.read().entries.len(), 5 * RUN + 2);
    assert_eq!(pass(&known, &key, &rest), found);
    assert_eq!(pass(&known, &key, &of(0..RUN as u32)), vec![None; RUN]);
    assert_eq!(pass(&known, &key, &of(0..RUN as u32)).iter().flatten().count(), RUN, "who comes back is learned anew");
}
