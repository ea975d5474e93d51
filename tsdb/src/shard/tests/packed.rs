//! Packed rows: a replica restores exactly the sender's rows, or none.

use super::*;
use crate::metadata::{FamilyMetadata, MetricKind};
use crate::record::{Record, Value};
use crate::rows::packed::{UnpackError, Unpacked, is_packed, pack, unpack};
use std::collections::HashMap;

const SERIES: u32 = 1000;

fn begin_known(builder: &mut RowsBuilder, n: u32) {
    builder.series(n, hash::fp128(&series(n), KEY), hash::placement_hash(&series(n), KEY), &[]);
}

/// One sample for each series, without labels.
fn scrape(count: u32) -> Bytes {
    let mut builder = RowsBuilder::default();
    for n in 0..count {
        begin_known(&mut builder, n);
        builder.sample(Sample { timestamp_ms: T0 + i64::from(n / 300), value: f64::from(n * 7919 % 10_000) / 100.0 });
    }
    builder.finish()
}

fn restore(replica: &Replica, packed: &[u8]) -> Result<Unpacked, UnpackError> {
    unpack(&replica.shard, packed, &mut (1 << 20))
}

/// A replica with the series, and the IDs that a router learns from it.
fn learned() -> (Replica, HashMap<u128, u32>) {
    let mut replica = Replica::new();
    replica.write(T0, 1, &(0..SERIES).map(|n| (series(n), T0 - 1, 0.0)).collect::<Vec<_>>());
    let first = pack(&scrape(SERIES + 1), |_| None).unwrap();
    let Unpacked { rows, ids } = restore(&replica, &first.bytes).unwrap();
    assert_eq!((rows, ids.len(), ids.last()), (scrape(SERIES + 1), first.unnamed.len(), Some(&None)));
    (replica, first.unnamed.into_iter().zip(ids).filter_map(|(fp128, id)| Some((fp128, id?))).collect())
}

#[test]
fn known_series_take_little_more_than_their_values() {
    let ((replica, ids), rows) = (learned(), scrape(SERIES));
    let packed = pack(&rows, |fp128| ids.get(&fp128).copied()).unwrap();
    assert!(packed.bytes.len() < 3 * SERIES as usize && packed.unnamed.is_empty(), "{} bytes", packed.bytes.len());
    assert!(is_packed(&packed.bytes) && !is_packed(&rows));
    assert!(crate::rows::Rows::new(&packed.bytes).next().unwrap().is_err(), "a reader of plain rows rejects them");
    let mut bytes_left = 2 * rows.len() - 1;
    assert_eq!(unpack(&replica.shard, &packed.bytes, &mut bytes_left), Ok(Unpacked { rows, ids: Vec::new() }));
    assert!(matches!(unpack(&replica.shard, &packed.bytes, &mut bytes_left), Err(UnpackError::Malformed(_))));
}

#[test]
fn every_kind_of_row_is_restored_and_damage_never_changes_one() {
    let (replica, ids) = learned();
    let mut builder = RowsBuilder::default();
    let metadata = FamilyMetadata { family: "up", kind: MetricKind::Gauge, help: "help", unit: "" };
    builder.metadata(&metadata);
    begin_known(&mut builder, 900);
    for (timestamp_ms, value) in [(i64::MAX, -0.0), (i64::MIN, f64::from_bits(model::sample::STALE_NAN_BITS)), (T0, 0.1 + 0.2)] {
        builder.sample(Sample { timestamp_ms, value });
    }
    builder.record(&Record { timestamp_ms: 7, start_ms: 3, value: Value::Float(2.0) });
    begin_row(&mut builder, 5, &series(5));
    builder.sample(Sample { timestamp_ms: T0, value: 1.0 });
    for n in [SERIES, 3, 2] {
        begin_known(&mut builder, n);
    }
    builder.metadata(&metadata);
    let rows = builder.finish();
    let packed = pack(&rows, |fp128| ids.get(&fp128).copied()).unwrap();
    assert_eq!(packed.unnamed, [hash::fp128(&series(SERIES), KEY)]);
    assert_eq!(restore(&replica, &packed.bytes), Ok(Unpacked { rows: rows.clone(), ids: vec![None] }));
    for at in 0..packed.bytes.len() {
        assert!(restore(&replica, &packed.bytes[..at]).is_err(), "cut at {at}");
        for flip in [1, 0x10, 0x80, 0xff] {
            let mut damaged = packed.bytes.to_vec();
            damaged[at] ^= flip;
            assert!(restore(&replica, &damaged).ok().is_none_or(|unpacked| unpacked.rows == rows), "{flip} at {at}");
        }
    }
    assert!(pack(&rows[..rows.len() - 1], |_| None).is_none());
}

#[test]
fn c4_a_wrong_or_unknown_id_restores_nothing() {
    let ((replica, ids), rows) = (learned(), scrape(2));
    let with = |change: fn(u32) -> u32| restore(&replica, &pack(&rows, |fp128| Some(change(ids[&fp128]))).unwrap().bytes);
    assert_eq!(with(|id| id + 1), Err(UnpackError::Mismatch));
    assert_eq!(with(|_| u32::MAX), Err(UnpackError::UnknownSeries { id: u32::MAX }));
}
