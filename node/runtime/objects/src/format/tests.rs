use super::block::{self, BlockWriter};
use super::day::DayDirectory;
use super::envelope::Keys;
use super::{extract, names};
use crate::DayWriter;
use crate::error::{Fault, ObjectError};
use model::seal::DataKey;
use model::{FloatHistogram, Labels};
use std::sync::Arc;
use tsdb::SelectedSeries;
use tsdb::chunk::{PageCoder, Samples};
use tsdb::record::{Record, Value};
use tsdb::shard::DayVersion;
use tsdb::store::Day;

// Objects as version 1 wrote them. They must stay readable: add to them, and never replace them.
const PLAIN: &str = "464c424b01007061796c6f6164a34f44624f67799213976f1f0c52316925a6a31c874708aee37551c8431595b3";
const ENCRYPTED: &str = "464c424b01010100000007070707070707070707070707070707070707070707070707070707070707076cd4104da1f803580b9745a8d57f\
    a76ccef5fbc860decb4cb182ac8f2118b358433f781512b551080717e239dabeaca565cb61544c3792";
const BLOCK: &str = "1f1cf00d0f085f5f6e616d655f5f0162017801790b085f5f6e616d655f5f016102030301141401020050011904000000000000f83f000000\
    0000000080020000000000f07f00010e800744021800010002600201020202168002000a08010200000000000002100402100402123200";

fn keys(count: u8) -> Keys {
    Keys::new((0..count).map(|number| DataKey::new([number; 32])).collect())
}

fn floats<'a>(labels: &'a Labels, timestamps: &'a [i64], values: &'a [f64]) -> SelectedSeries<'a> {
    SelectedSeries { sid: 0, labels, timestamps, values, start_timestamps: &[], histograms: &[], places: &[] }
}

#[test]
fn envelopes_have_their_golden_bytes_and_open_after_a_rotation() {
    for (count, golden) in [(0, PLAIN), (2, ENCRYPTED)] {
        let sealed = keys(count).seal_with("a/b", b"payload".to_vec(), [7; 32]);
        assert_eq!(hex::encode(&sealed), golden);
        assert_eq!(keys(2 * count).open("a/b", &sealed).unwrap(), b"payload");
    }
}

#[test]
fn every_changed_byte_a_wrong_name_and_a_wrong_key_are_found() {
    for keys in [keys(0), keys(1)] {
        let sealed = keys.seal("a", b"payload".to_vec());
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(keys.open("a", &changed), Err(ObjectError::damaged("a", Fault::Checksum)));
            assert!(keys.open("a", &sealed[..at]).is_err());
        }
        assert_eq!(keys.open("b", &sealed), Err(ObjectError::damaged("b", Fault::Checksum)));
        assert_eq!(Keys::new(vec![DataKey::new([9; 32])]).open("a", &sealed), Err(ObjectError::damaged("a", Fault::Authentication)));
    }
}

#[test]
fn a_newer_version_is_not_damage() {
    let body = b"FLBK\x02new";
    let checksum = ring::digest::digest(&ring::digest::SHA256, &[b"a\0", &body[..]].concat());
    let opened = keys(0).open("a", &[&body[..], checksum.as_ref()].concat());
    assert_eq!(opened, Err(ObjectError::UnknownFormat { object: "a".into(), found: 2 }));
}

#[test]
fn the_golden_block_holds_floats_starts_and_histograms() {
    let (a, b) = (Labels::from_sorted([("__name__", "b"), ("x", "y")]), Labels::from_sorted([("__name__", "a")]));
    let values = [1.5, -0.0, f64::from_bits(0x7ff0_0000_0000_0002)];
    let histogram = Arc::new(FloatHistogram { count: 2.0, zero_count: 2.0, sum: 0.25, ..FloatHistogram::default() });
    let histograms = [Record { timestamp_ms: 40, start_ms: 5, value: Value::Histogram(Arc::clone(&histogram)) }];
    let mut writer = BlockWriter::default();
    writer.add(&floats(&a, &[10, 20, 30], &values));
    writer.add(&SelectedSeries { start_timestamps: &[1, 1, 25], histograms: &histograms, ..floats(&b, &[10, 20, 30], &[1.0, 2.0, 3.0]) });
    writer.end_block();
    let (written, entry) = writer.finished.remove(0);
    assert_eq!((entry.samples, entry.range, entry.metrics), (7, (10, 40), ("a".into(), "b".into())));
    let golden = hex::decode(BLOCK).unwrap();
    for payload in [written, golden] {
        let series = block::read(&payload).unwrap();
        assert_eq!((&series[0].0, &series[1].0, &series[0].1.ts), (&a, &b, &vec![10, 20, 30]));
        assert_eq!(series[0].1.values.iter().map(|value| value.to_bits()).collect::<Vec<_>>(), values.map(f64::to_bits));
        let records = &series[1].1.records;
        assert_eq!(records.iter().map(|r| (r.timestamp_ms, r.start_ms)).collect::<Vec<_>>(), [(10, 1), (20, 1), (30, 25), (40, 5)]);
        assert!(matches!(&records[3].value, Value::Histogram(read) if read.equals(&histogram)));
        assert!((0..payload.len()).all(|cut| block::read(&payload[..cut]).is_err()));
    }
}

#[test]
fn a_long_series_continues_in_the_next_block() {
    let times: Vec<i64> = (0..1_100_000).collect();
    let (labels, values) = (Labels::from_sorted([("__name__", "a")]), vec![1.0; times.len()]);
    let mut writer = BlockWriter::default();
    writer.add(&floats(&labels, &times, &values));
    writer.end_block();
    assert_eq!(writer.finished.len(), 2);
    let read = writer.finished.iter().flat_map(|(payload, _)| block::read(payload).unwrap());
    assert!(read.flat_map(|(_, samples)| samples.ts).eq(times));
}

#[test]
fn a_cold_directory_has_its_golden_series_and_that_of_a_backup_has_none() {
    let json_of = |mut writer: DayWriter| {
        let samples = Samples { ts: vec![1], values: vec![1.0], records: Vec::new() };
        [7, 300, 2].into_iter().for_each(|sid| writer.add(sid, &Labels::from_sorted([("__name__", "a")]), &samples));
        serde_json::to_string(&writer.finish().1).unwrap()
    };
    let cold = json_of(DayWriter::for_cold(keys(0), "stem".into()));
    assert!(cold.contains(r#""series":"B6UC1v3//w8""#), "{cold}");
    assert_eq!(serde_json::from_str::<DayDirectory>(&cold).unwrap().segments[0][0].series, [7, 300, 2]);
    assert!(!json_of(DayWriter::new(keys(0), "stem".into())).contains("series"));
}

#[test]
fn the_extracts_of_a_block_have_each_page_once_with_its_time_span() {
    let samples = |sid: u32| {
        let ts: Vec<i64> = (0..1000).map(|n| n * n + i64::from(sid % 3)).collect();
        Samples { values: ts.iter().map(|t| (*t as f64 + f64::from(sid)).sin()).collect(), ts, records: Vec::new() }
    };
    let mut writer = DayWriter::for_cold(keys(1), "stem".into());
    (0..40).rev().for_each(|sid| writer.add(sid, &Labels::from_sorted([("__name__", "a")]), &samples(sid)));
    let (segments, directory) = writer.finish();
    let ((name, segment), mut found, mut coder) = (&segments[0], vec![Samples::default(); 40], PageCoder::default());
    assert_eq!(directory.segments[0].len(), 8);
    for block in &directory.segments[0] {
        let sealed = &segment[block.offset as usize..][..block.bytes as usize];
        assert!(extract::of_block(&keys(1), name, block.offset, sealed, &block.series[1..]).unwrap_err().is_damage());
        for one in extract::of_block(&keys(1), name, block.offset, sealed, &block.series).unwrap() {
            assert!(one.ids.clone().count() <= 4);
            let visited = extract::visit(&one.bytes, &|sid| sid != 5, &mut |page| {
                let mut times = Vec::new();
                coder.decode_times(page.times, page.count, &mut times).unwrap();
                assert!(one.ids.contains(&page.sid.0) && (page.first_ms, page.last_ms) == (times[0], times[page.count - 1]));
                coder.decode_samples(&times, page.values, &mut found[page.sid.0 as usize]).unwrap();
            });
            visited.unwrap();
        }
    }
    for (sid, found) in (0..).zip(found) {
        let expected = if sid == 5 { Samples::default() } else { samples(sid) };
        assert_eq!((found.ts, found.values), (expected.ts, expected.values));
    }
}

#[test]
fn cold_blocks_are_small_unless_that_repeats_their_time_columns() {
    let noise = |seed: i64| (0..2).fold(seed.cast_unsigned(), |bits, _| (bits ^ (bits >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15)) >> 56;
    let largest_kib = |targets: u32| {
        let mut writer = DayWriter::for_cold(keys(0), "stem".into());
        for sid in 0..400 {
            let ts: Vec<i64> = (0..960).map(|n| n * 30_000 + noise(n + 960 * i64::from(sid % targets)).cast_signed()).collect();
            let samples = Samples { values: ts.iter().map(|t| noise(t + i64::from(sid)) as f64).collect(), ts, records: Vec::new() };
            writer.add(sid, &Labels::from_sorted([("__name__", "a")]), &samples);
        }
        writer.finish().1.segments[0].iter().map(|block| block.bytes >> 10).max().unwrap()
    };
    let sizes = [1, 400, 40].map(largest_kib);
    assert!(matches!(sizes, [32..40, 32..40, 240..260]), "{sizes:?}");
}

#[test]
fn names_show_the_date_and_the_version() {
    let version = names::day_version(&names::days_of("default", 3), Day(1), DayVersion { index: 12, time_ms: 99 });
    assert_eq!(version, "days/default/3/1970-01-02_12_99_");
    let stem = names::new_stem(&version);
    assert_eq!(names::stem_of(&names::segment(&stem, 10)), stem);
}
