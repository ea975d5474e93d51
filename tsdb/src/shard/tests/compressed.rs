//! Compressed writes: when a leader uses them, and that they change nothing but the size of the log.

use super::*;
use crate::entry::RulesVersion;
use model::sample::STALE_NAN_BITS;

const SERIES: u32 = 1000;

/// Constants, counters, decimals, and a few values without a short form.
fn scrape(number: i64) -> Vec<(Labels, i64, f64)> {
    let row = |n: u32| {
        let counter = (u64::from(n) * 2_654_435_761 % 10_000_000) as f64 + number as f64;
        let value = match n % 50 {
            0 => counter.sqrt(),
            1 => f64::from_bits(STALE_NAN_BITS),
            2..20 => f64::from(n % 2),
            20..40 => counter,
            _ => counter / 100.0,
        };
        (series(n), T0 + number * 15_000 + i64::from(n / 300), value)
    };
    (0..SERIES).map(row).collect()
}

/// A replica that took three scrapes, each as an entry of two parts, and its responses.
fn written(version: RulesVersion) -> (Replica, Vec<Bytes>) {
    let mut replica = Replica::new();
    replica.apply(entry::enable_version(version));
    let write = |number: i64| {
        let mut builder = EntryBuilder::new(T0 + number * 15_000, 1);
        for rows in scrape(number).chunks(600) {
            let input = PartInput { batch_id: number as u128, generation: 1, origin: Origin::RemoteWrite, rows: &encode_rows(rows) };
            builder.add_part(&replica.shard, input).unwrap();
        }
        replica.apply(builder.finish())
    };
    let responses = (0..3).map(write).collect();
    (replica, responses)
}

#[test]
fn c1_writes_are_compressed_from_version_3_on_with_the_same_results() {
    let ((plain, plain_responses), (compressed, responses)) = (written(RulesVersion::V2), written(RulesVersion::V3));
    assert_eq!(responses, plain_responses);
    for (plain, compressed) in plain.log.iter().zip(&compressed.log).skip(3) {
        assert_eq!((plain[1], compressed[1]), (1, 19), "the kinds of the entries");
        assert_eq!(entry::expand(compressed).unwrap(), &plain[..]);
    }
    let bytes = compressed.log.last().unwrap().len();
    assert!(bytes <= 3 * SERIES as usize, "{bytes} bytes for {SERIES} samples");
    let expected = plain.contents(&[]);
    assert_eq!(expected.values().map(Vec::len).sum::<usize>(), 3 * SERIES as usize);
    assert_eq!(compressed.contents(&[]), expected);
    assert_eq!(compressed.restart().contents(&[]), expected);
}

#[test]
fn c2_compression_does_not_delay_a_checkpoint() {
    let [plain, compressed] = [RulesVersion::V2, RulesVersion::V3].map(|version| written(version).0.shard.log_bytes_since_checkpoint());
    assert_eq!(compressed, plain);
}

#[test]
fn a_compressed_write_that_cannot_be_read_stops_the_shard() {
    let (replica, _) = written(RulesVersion::V3);
    let (entry, next) = (replica.entry(T0 + 45_000, 9, &scrape(3)), point(replica.log.len() as u64));
    let error = replica.shard.apply(next, &entry[..entry.len() - 1]).unwrap_err();
    assert!(error.to_string().contains("compressed entry"), "{error}");
    assert!(matches!(replica.shard.apply(next, &entry), Err(ApplyError::Halted)));
}
