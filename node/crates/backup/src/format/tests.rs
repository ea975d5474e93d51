use super::block::{self, BlockWriter};
use super::documents::{self, DayDirectory, Extras, Listing, Manifest, Settings};
use super::envelope::Keys;
use super::names;
use crate::error::{BackupError, Fault};
use meta::backup::LeftOut;
use model::seal::DataKey;
use model::{FloatHistogram, Labels};
use std::sync::Arc;
use tsdb::SelectedSeries;
use tsdb::record::{Record, Value};
use tsdb::shard::DayVersion;
use tsdb::store::Day;

// Objects as version 1 wrote them. They must stay readable: add to them, and never replace them.
const PLAIN: &str = "464c424b01007061796c6f6164a34f44624f67799213976f1f0c52316925a6a31c874708aee37551c8431595b3";
const ENCRYPTED: &str = "464c424b01010100000007070707070707070707070707070707070707070707070707070707070707076cd4104da1f803580b9745a8d57f\
    a76ccef5fbc860decb4cb182ac8f2118b358433f781512b551080717e239dabeaca565cb61544c3792";
const BLOCK: &str = "1f1cf00d0f085f5f6e616d655f5f0162017801790b085f5f6e616d655f5f016102030301141401020050011904000000000000f83f000000\
    0000000080020000000000f07f00010e800744021800010002600201020202168002000a08010200000000000002100402100402123200";
const MANIFEST: &str = "464c424b0100d201f31f7b226964223a2262222c22636c7573746572223a2263222c22737461727465645f6d73223a312c2266696e697368\
    1000f017322c2269735f7363686564756c6564223a747275652c226279746573223a332c2273616d706c0c00f00f342c2277726170706564\
    5f6b6579223a6e756c6c2c226964656e746974692200d02269222c22776f726b737061631100135b9300f40064656661756c74222c22616c\
    6961733c00f30373657474696e6773223a2273222c226c69730f00805b226c225d7d5d7d8fc5a70587e4d931c5d7f0f09f66aaf39bb0eb20\
    25d7ff5baff3a8098149300e";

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
            assert_eq!(keys.open("a", &changed), Err(BackupError::damaged("a", Fault::Checksum)));
            assert!(keys.open("a", &sealed[..at]).is_err());
        }
        assert_eq!(keys.open("b", &sealed), Err(BackupError::damaged("b", Fault::Checksum)));
        assert_eq!(Keys::new(vec![DataKey::new([9; 32])]).open("a", &sealed), Err(BackupError::damaged("a", Fault::Authentication)));
    }
}

#[test]
fn a_newer_version_is_not_damage() {
    let body = b"FLBK\x02new";
    let checksum = ring::digest::digest(&ring::digest::SHA256, &[b"a\0", &body[..]].concat());
    let opened = keys(0).open("a", &[&body[..], checksum.as_ref()].concat());
    assert_eq!(opened, Err(BackupError::UnknownFormat { object: "a".into(), found: 2 }));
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
fn the_documents_of_version_1_are_read() {
    let json = r#"{"id":"b","cluster":"c","started_ms":1,"finished_ms":2,"is_scheduled":true,"bytes":3,"samples":4,"wrapped_key":null,
        "identities":"i","workspaces":[{"id":"default","alias":null,"settings":"s","listings":["l"]}]}"#;
    let manifest: Manifest = serde_json::from_str(json).unwrap();
    let written = documents::encode(&keys(0), "manifests/b", &manifest);
    let golden = hex::decode(MANIFEST).unwrap();
    for sealed in [written, golden] {
        assert_eq!(documents::decode::<Manifest>(&keys(0), "manifests/b", &sealed).unwrap(), manifest);
    }
    let listing = r#"{"days":[{"day":9,"stem":"d","bytes":13,"samples":2,"range":[5,6]}],"extras":[["e",4]]}"#;
    let directory = r#"{"segments":[[{"offset":0,"bytes":10,"samples":2,"range":[5,6],"metrics":["a","b"]}]]}"#;
    let (listing, directory): (Listing, DayDirectory) = (serde_json::from_str(listing).unwrap(), serde_json::from_str(directory).unwrap());
    assert_eq!((listing.bytes(), &listing.days[0]), (17, &directory.entry(9, "d".into(), 3)));
    let extras = r#"{"exemplars":[{"series":{"__name__":"a"},"labels":{"id":"1"},"timestamp_ms":5,"value_bits":7}],
        "metadata":[{"family":"a","kind":1,"help":"h","unit":"","since_ms":4}]}"#;
    assert_eq!(serde_json::from_str::<Extras>(extras).unwrap().exemplars[0].value_bits, 7);
    let settings = r#"{"record":{"id":"w","alias":null,"created_ms":1,"placement_key":2,"wrapped_key":null,"pending":null,"decided_rev":1,
        "generations":[{"generation":1,"rev":1,"from_ms":0,"shards":[3]}],"tags":{},
        "limits":{"version":1,"out_of_order_window_ms":1,"late_window_ms":1,"retention_ms":8,"exemplars_max":0}},"silences":{}}"#;
    assert_eq!(serde_json::from_str::<Settings>(settings).unwrap().record.limits.retention_ms, 8);
}

#[test]
fn a_manifest_names_left_out_workspaces_only_if_there_are_any() {
    let mut manifest: Manifest = documents::decode(&keys(0), "manifests/b", &hex::decode(MANIFEST).unwrap()).unwrap();
    assert_eq!(hex::encode(documents::encode(&keys(0), "manifests/b", &manifest)), MANIFEST);
    manifest.left_out.push(LeftOut { workspace: "w".into(), reason: "r".into() });
    let json = serde_json::to_string(&manifest).unwrap();
    assert!(json.ends_with(r#","left_out":[{"workspace":"w","reason":"r"}]}"#), "{json}");
    assert_eq!(serde_json::from_str::<Manifest>(&json).unwrap(), manifest);
}

#[test]
fn names_show_the_date_and_the_version() {
    let version = names::day_version(&names::days_of("default", 3), Day(1), DayVersion { index: 12, time_ms: 99 });
    assert_eq!(version, "days/default/3/1970-01-02_12_99_");
    let stem = names::new_stem(&version);
    assert_eq!(names::stem_of(&names::segment(&stem, 10)), stem);
    assert!(names::job_id(61_500).starts_with("19700101T000101Z-"));
}

#[test]
fn names_of_the_format_are_told_from_foreign_ones() {
    let id = names::job_id(61_500);
    let stem = names::new_stem(&names::day_version(&names::days_of("a", 3), Day(1), DayVersion { index: 12, time_ms: 99 }));
    for name in [names::directory(&stem), names::segment(&stem, 0), names::damage_marker(&stem)] {
        assert_eq!(names::day_of(&name), Some(("a", 99)));
    }
    assert_eq!(names::backup_of(&names::listing(&id, 3)), Some(id.as_str()));
    assert!(names::is_cluster_id(&cluster::identity::random_hex()));
    for foreign in
        ["", ".DS_Store", "../x", &format!("{id}.bak"), &format!("backups/{id}/notes"), &format!("{stem}.0.bak"), "days/a/3/.nfs01"]
    {
        assert!(!names::is_job_id(foreign) && names::backup_of(foreign).is_none() && names::day_of(foreign).is_none(), "{foreign}");
    }
}
