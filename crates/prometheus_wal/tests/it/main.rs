//! Replays generated logs and compares them with a model. The tests of `tool import` read the files of a real Prometheus.

#![allow(clippy::unwrap_used, reason = "test helpers")]

mod writer;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;

use exchange::chunk::Samples;
use model::Sample;
use prometheus_wal::{Event, Head, Value};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed};
use writer::{CHUNKS_HEADER, Compression, OUT_OF_ORDER, PAGE_BYTES, Point, SAMPLE_TYPES};

/// Values by metric name and time.
type Content = BTreeMap<(String, i64), String>;

#[derive(Debug, Default)]
struct Replayed {
    content: Content,
    damage: Vec<String>,
    redundant: usize,
    unknown: usize,
}

fn replay(files: &[(&str, &[u8])], start_ms: i64) -> Replayed {
    let dir = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    let mut replayed = Replayed::default();
    let Ok(()) = Head::list(dir.path()).replay(start_ms, |event| {
        match event {
            Event::Sample(sample) => {
                let value = match sample.value {
                    Value::Float(value) => value.to_string(),
                    Value::Histogram(h) => format!("{} {} {} {:?} {:?}", h.schema, h.count, h.sum, h.positive_buckets, h.custom_values),
                };
                replayed.content.entry((sample.labels.metric_name().to_owned(), sample.timestamp_ms)).or_insert(value);
            }
            Event::Deleted(_) => {}
            Event::UnknownSeries(_) => replayed.unknown += 1,
            Event::Damaged(error) => replayed.damage.push(error.to_string()),
            Event::Redundant(_) => replayed.redundant += 1,
        }
        Ok::<(), Infallible>(())
    });
    replayed
}

#[derive(Clone, Debug)]
enum Step {
    Samples(u8, Vec<Point>),
    Delete(u64, i64),
    /// Metadata of this size, which moves the other records to the ends of pages.
    Filler(usize),
}

type Log = [(Step, Compression)];

const REFERENCES: u64 = 5;
const DELETED_MS: i64 = 10;

/// Some series have two references.
fn name(reference: u64) -> String {
    format!("m{}", reference % 3)
}

fn logs() -> impl Strategy<Value = Vec<(Step, Compression)>> {
    let point = (1..=REFERENCES, -20..40i64, any::<u8>()).prop_map(|(reference, time_ms, value)| Point { reference, time_ms, value });
    let step = prop_oneof![
        6 => (select(&SAMPLE_TYPES[..]), vec(point, 1..6)).prop_map(|(number, points)| Step::Samples(number, points)),
        1 => (1..=REFERENCES, 0..200i64).prop_map(|(reference, first_ms)| Step::Delete(reference, first_ms)),
        1 => (1..3 * PAGE_BYTES).prop_map(Step::Filler),
    ];
    vec((step, select(&[Compression::None, Compression::Snappy, Compression::Zstd][..])), 1..16).prop_map(|mut log| {
        // Time mostly advances.
        for (index, (step, _)) in log.iter_mut().enumerate() {
            if let Step::Samples(_, points) = step {
                points.iter_mut().for_each(|point| point.time_ms += index as i64 * 20);
            }
        }
        log
    })
}

fn all_series() -> Vec<u8> {
    let mut segment = Vec::new();
    (1..=REFERENCES).for_each(|reference| writer::append(&mut segment, &writer::series(reference, &name(reference)), Compression::None));
    segment
}

/// Appends the records, and returns where each ends.
fn write(segment: &mut Vec<u8>, log: &Log) -> Vec<usize> {
    let append = |(step, compression): &(Step, Compression)| {
        let record = match step {
            Step::Samples(number, points) => writer::samples(*number, points),
            Step::Delete(reference, first_ms) => writer::tombstone(*reference, *first_ms, first_ms + DELETED_MS),
            Step::Filler(bytes) => vec![6; *bytes],
        };
        writer::append(segment, &record, *compression);
        segment.len()
    };
    log.iter().map(append).collect()
}

fn closed(mut segment: Vec<u8>, log: &Log) -> Vec<u8> {
    write(&mut segment, log);
    writer::close(&mut segment);
    segment
}

fn points(log: &Log) -> Vec<((String, i64), String)> {
    let mut all = Vec::new();
    for (step, _) in log {
        let Step::Samples(number, points) = step else { continue };
        for Point { reference, time_ms, value } in points {
            let layout = if writer::has_custom_buckets(*number) { ("-53", "[1.0, 4.0]") } else { ("3", "[]") };
            let text = match number {
                2 | 11 => value.to_string(),
                _ => format!("{} {} 0.5 [{value}.0, {value}.0] {}", layout.0, 2 * u32::from(*value), layout.1),
            };
            all.push(((name(*reference), *time_ms), text));
        }
    }
    all
}

/// What Prometheus has after it has replayed both logs.
fn model(log: &Log, out_of_order_log: &Log, start_ms: i64) -> Content {
    let mut content = Content::new();
    for (key, value) in points(log) {
        if key.1 >= start_ms && content.keys().all(|known| known.0 != key.0 || known.1 < key.1) {
            content.insert(key, value);
        }
    }
    for (key, value) in points(out_of_order_log) {
        content.entry(key).or_insert(value);
    }
    for (step, _) in log {
        if let Step::Delete(reference, first_ms) = step {
            content.retain(|key, _| key.0 != name(*reference) || !(*first_ms..=first_ms + DELETED_MS).contains(&key.1));
        }
    }
    content
}

proptest! {
    #![proptest_config(Config { cases: 200, rng_seed: RngSeed::Fixed(30), failure_persistence: None, ..Config::default() })]

    #[test]
    fn the_newest_checkpoint_and_both_logs_give_what_prometheus_has(log in logs(), late in logs(), cut: Index, start_ms in -30..100i64) {
        let (early, rest) = log.split_at(cut.index(log.len() + 1));
        let files: [(&str, &[u8]); 7] = [
            ("wal/checkpoint.00000002/00000000", b"replaced"),
            ("wal/checkpoint.00000009/00000000", &closed(all_series(), early)),
            ("wal/checkpoint.00000010.tmp/00000000", b"unfinished"),
            ("wal/00000009", b"replaced"),
            ("wal/00000010", &closed(Vec::new(), rest)),
            ("wal/00000011", b""),
            ("wbl/00000004", &closed(Vec::new(), &late)),
        ];
        let replayed = replay(&files, start_ms);
        prop_assert!(replayed.damage.is_empty() && replayed.unknown == 0, "{replayed:?}");
        prop_assert_eq!(replayed.content, model(&log, &late, start_ms));
    }

    #[test]
    fn a_torn_record_is_normal_only_at_the_end_of_the_log(log in logs(), cut: Index) {
        let mut segment = Vec::new();
        let ends = write(&mut segment, &log);
        segment.truncate(cut.index(segment.len()));
        let whole = ends.partition_point(|end| *end <= segment.len());
        let is_torn = segment[whole.checked_sub(1).map_or(0, |last| ends[last])..].iter().any(|byte| *byte != 0);
        for next in [Vec::new(), all_series()] {
            let replayed = replay(&[("wal/0", &all_series()), ("wal/1", &segment), ("wal/2", &next)], i64::MIN);
            prop_assert_eq!(replayed.damage.len(), usize::from(is_torn && !next.is_empty()));
            prop_assert_eq!(replayed.content, model(&log[..whole], &[], i64::MIN));
        }
    }

    #[test]
    fn a_flipped_bit_is_reported_or_harmless_and_invents_no_sample(log in logs(), record: Index, distance in 0..40usize, bit in 0..8u8) {
        let mut segment = all_series();
        let starts = [vec![0, segment.len()], write(&mut segment, &log)].concat();
        writer::close(&mut segment);
        let position = (record.get(&starts) + distance).min(segment.len() - 1);
        segment[position] ^= 1u8 << bit;
        let replayed = replay(&[("wal/0", &segment)], i64::MIN);
        prop_assert!(!replayed.damage.is_empty() || replayed.content == model(&log, &[], i64::MIN), "{replayed:?}");
        let written = points(&log);
        prop_assert!(replayed.content.into_iter().all(|sample| written.contains(&sample)));
    }
}

fn floats(reference: u64, times: impl IntoIterator<Item = i64>) -> Vec<u8> {
    writer::samples(2, &times.into_iter().map(|time_ms| Point { reference, time_ms, value: 1 }).collect::<Vec<_>>())
}

fn segment(records: &[Vec<u8>]) -> Vec<u8> {
    let mut segment = Vec::new();
    records.iter().for_each(|record| writer::append(&mut segment, record, Compression::None));
    segment
}

fn times(replayed: &Replayed) -> Vec<i64> {
    replayed.content.keys().map(|key| key.1).collect()
}

#[test]
fn damage_costs_only_its_pages_wherever_a_record_ends() {
    let head = [writer::series(1, "m"), floats(1, [1])];
    for gap in 0..10 {
        let filler = vec![6; PAGE_BYTES - segment(&head).len() - 7 - gap];
        let intact = segment(&[&head[..], &[filler, floats(1, [2]), vec![6; 2 * PAGE_BYTES], floats(1, [3])]].concat());
        let replayed = replay(&[("wal/0", &intact)], 0);
        assert_eq!((times(&replayed), replayed.damage.len()), (vec![1, 2, 3], 0), "{gap}");
        for byte in [0, 0xff] {
            let mut damaged = intact.clone();
            damaged[PAGE_BYTES..2 * PAGE_BYTES].fill(byte);
            let replayed = replay(&[("wal/0", &damaged)], 0);
            assert_eq!((times(&replayed), replayed.damage.len()), (vec![1, 3], 1), "{gap} {byte}");
        }
    }
}

#[test]
fn what_cannot_be_read_is_named() {
    let mut invalid = writer::samples(7, &[Point { reference: 1, time_ms: 1, value: 1 }]);
    // The second bucket becomes negative.
    let position = invalid.len() - 2;
    invalid[position] = 9;
    let mut bomb = segment(&[vec![0xff, 0xff, 0xff, 0xff, 0x07]]);
    bomb[0] |= 8;
    for (name, bytes, message) in [
        ("wal/3", Vec::new(), "the segments from 1 to 2 are missing"),
        ("wal/1", segment(&[vec![14, 0]]), "wal/1: the record at byte 0 has the unknown type 14"),
        ("wal/1", segment(&[vec![1, 0]]), "is malformed"),
        ("wal/1", segment(&[invalid]), "has an invalid histogram"),
        ("wbl/7", bomb, "exceeds the limit"),
        ("wal/checkpoint.0/0", segment(&[floats(1, [1])])[..10].to_vec(), "is truncated"),
    ] {
        let damage = replay(&[("wal/0", &segment(&[writer::series(1, "m")])), (name, &bytes)], 0).damage;
        assert!(damage.len() == 1 && damage[0].contains(message), "{message}: {damage:?}");
    }
}

#[test]
fn a_sample_needs_a_series_that_is_declared_at_any_time_and_was_not_evicted() {
    let evicted = [writer::series(2, "m"), floats(2, [9]), writer::tombstone(2, i64::MIN, i64::MAX)];
    let others = [floats(3, [5]), writer::series(3, "m"), floats(4, [-1, 7])];
    let replayed = replay(&[("wal/0", &segment(&[evicted, others].concat()))], 0);
    assert_eq!((times(&replayed), replayed.unknown), (vec![5], 1));
}

#[test]
fn head_chunks_supply_what_the_logs_have_lost() {
    let chunk = |flag: u8, times: &[i64]| {
        let floats = times.iter().map(|time_ms| Sample { timestamp_ms: *time_ms, value: 1.0 }).collect();
        writer::head_chunk(1, flag, &Samples { floats, ..Samples::default() }.encode()[0])
    };
    let chunks = [CHUNKS_HEADER, &chunk(0, &[5, 10, 11]), &chunk(OUT_OF_ORDER, &[2]), &chunk(0, &[12, 13]), &[0; 100]].concat();
    let first = segment(&[writer::series(1, "m"), floats(1, [10])]);
    let with_log = |second: &[u8], chunks: &[u8]| replay(&[("wal/0", &first), ("wal/1", second), ("chunks_head/000001", chunks)], 10);
    assert_eq!(times(&with_log(b"", &chunks)), [2, 10, 11, 12, 13]);
    let damaged = segment(&[vec![2, 0], floats(1, [14])]);
    assert_eq!(times(&with_log(&damaged, &chunks)), [2, 10, 11, 12, 13, 14]);

    let torn = &chunks[..chunks.len() - 101];
    let [intact, both] = [&[][..], &damaged[..]].map(|second| with_log(second, torn));
    assert_eq!([intact.redundant, intact.damage.len(), both.redundant, both.damage.len()], [1, 0, 0, 2]);
    assert_eq!(replay(&[("chunks_head/000001", &chunks)], 10).unknown, 2);
}

#[test]
fn the_zeros_that_an_agent_puts_into_a_checkpoint_are_no_samples() {
    let segment = |records: &[Vec<u8>]| {
        let mut segment = Vec::new();
        records.iter().for_each(|record| writer::append(&mut segment, record, Compression::Snappy));
        segment
    };
    let sample = |reference, time_ms, value| writer::samples(2, &[Point { reference, time_ms, value }]);
    let values = |checkpoint: &[Vec<u8>], other_file: &str| {
        let later = segment(&[sample(1, 20, 7), sample(1, 30, 8)]);
        let files = [("wal/checkpoint.00000000/00000000", &segment(checkpoint)[..]), ("wal/00000001", &later), (other_file, &[])];
        replay(&files, i64::MIN).content.into_values().collect::<Vec<_>>().join(" ")
    };
    let from_memory = |time_ms| vec![writer::series(1, "a"), sample(1, time_ms, 0), writer::series(2, "b"), sample(2, 5, 0)];
    assert_eq!(values(&from_memory(30), "lock"), "7 8");
    assert_eq!(values(&[from_memory(30), vec![writer::series(3, "deleted")]].concat(), "lock"), "7 8");
    assert_eq!(values(&from_memory(10), "chunks_head/000001"), "0 7 8 0");
    assert_eq!(values(&[from_memory(10), vec![sample(2, 6, 0)]].concat(), "lock"), "0 7 8 0 0");
    assert_eq!(values(&[writer::series(1, "a"), sample(1, 10, 6)], "lock"), "6 7 8");
}
