use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use exchange::block::{BlockError, BlockWriter, ChunkReader, IndexReader, Meta, Tombstones, is_ulid, ulid};
use exchange::chunk::{Chunk, Samples};
use model::{Labels, Sample};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;

const RECORDED: &str = "01MAS3ZXNMQ07GHDD50P3QXF7C";

/// Every series with its chunks and the samples that no tombstone covers.
fn read(block: &Path) -> Result<Vec<(Labels, Vec<Chunk>, Samples)>, BlockError> {
    let (tombstones, mut reader) = (Tombstones::read(block)?, ChunkReader::new(block));
    let series = IndexReader::open(block)?.map(|entry| {
        let entry = entry?;
        let chunks = entry.chunks.iter().map(|meta| reader.read(*meta)).collect::<Result<Vec<_>, _>>()?;
        let mut samples = crate::chunk::decode(&chunks);
        samples.retain(|time| !tombstones.of(entry.id).iter().any(|range| range.contains(&time)));
        Ok((entry.labels, chunks, samples))
    });
    series.collect()
}

fn floats(times: impl IntoIterator<Item = i64>) -> Vec<Chunk> {
    let floats = times.into_iter().map(|timestamp_ms| Sample { timestamp_ms, value: timestamp_ms as f64 / 7.0 }).collect();
    Samples { floats, ..Samples::default() }.encode()
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn recorded_block_reads_as_promtool_dumps_it() {
    let block = crate::conformance("tsdb/block").join(RECORDED);
    let meta = Meta::read(&block).unwrap();
    assert_eq!((meta.ulid.as_str(), meta.max_time, meta.stats.num_samples), (RECORDED, 1_759_999_035_001, 310));
    let mut dump = String::new();
    for (labels, _, samples) in read(&block).unwrap() {
        for sample in samples.floats {
            dump += &format!("{labels} {} {}\n", model::number::DisplayGeneral(sample.value), sample.timestamp_ms);
        }
    }
    assert_eq!(dump, fs::read_to_string(block.with_file_name("dump.txt")).unwrap());
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn damage_at_any_byte_is_named_or_changes_nothing() {
    let (original, copy) = (crate::conformance("tsdb/block").join(RECORDED), tempfile::tempdir().unwrap());
    let summary = |block: &Path| read(block).map(|all| all.into_iter().map(|(labels, _, left)| (labels, left.floats)).collect::<Vec<_>>());
    let want = summary(&original).unwrap();
    let names = ["index", "chunks/000001", "tombstones"];
    fs::create_dir(copy.path().join("chunks")).unwrap();
    names.iter().for_each(|name| fs::write(copy.path().join(name), fs::read(original.join(name)).unwrap()).unwrap());
    for name in names {
        let (path, bytes) = (copy.path().join(name), fs::read(original.join(name)).unwrap());
        for place in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[place] ^= 1 << (place % 8);
            for damaged in [&flipped[..], &bytes[..place]] {
                fs::write(&path, damaged).unwrap();
                match summary(copy.path()) {
                    Ok(found) => assert!(found == want, "{name} at {place}"),
                    // A file that ends within its header of up to 8 bytes may name the part after it.
                    Err(BlockError::Damaged { path: named, offset, .. }) => assert!(named == path && offset <= place.max(8) as u64),
                    Err(error) => assert!(matches!(error, BlockError::Version { .. }) && place == 4, "{error}"),
                }
            }
        }
        fs::write(&path, bytes).unwrap();
    }
}

#[test]
fn announced_length_is_refused_before_it_is_read() {
    let parent = tempfile::tempdir().unwrap();
    let mut writer = BlockWriter::create(parent.path(), RECORDED).unwrap();
    writer.add(&Labels::from_pairs([("a", "b")]), &floats(0..10)).unwrap();
    writer.finish().unwrap();
    let path = parent.path().join(RECORDED).join("chunks/000001");
    let mut bytes = fs::read(&path).unwrap();
    bytes[8..13].copy_from_slice(&[0xff, 0xff, 0xff, 0xff, 0x7f]);
    fs::write(&path, bytes).unwrap();
    let error = read(&parent.path().join(RECORDED)).unwrap_err().to_string();
    assert_eq!(error, format!("{}: the chunk at byte 8 exceeds the limit of 8388608 bytes", path.display()));
}

#[test]
fn writer_refuses_disorder_and_leaves_nothing_unfinished() {
    let parent = tempfile::tempdir().unwrap();
    let mut writer = BlockWriter::create(parent.path(), RECORDED).unwrap();
    let labels = |value| Labels::from_pairs([("a", value)]);
    writer.add(&labels("2"), &floats([1])).unwrap();
    assert!(matches!(writer.add(&labels("1"), &floats([1])), Err(BlockError::OutOfOrder { .. })));
    assert!(matches!(writer.add(&labels("3"), &floats([1, 5, 5])), Err(BlockError::OutOfOrder { .. })));
    drop(writer);
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
}

#[test]
fn block_names_start_with_their_time() {
    let name = ulid(1_469_918_176_385, u128::MAX);
    assert_eq!(name, "01ARYZ6S41ZZZZZZZZZZZZZZZZ");
    assert!(is_ulid(&name) && !is_ulid("chunks_head"));
}

proptest! {
    #![proptest_config(crate::seeded(12))]

    #[test]
    fn series_survive_a_block(series in vec((btree_map("[a-cü]{1,2}", ".{1,3}", 1..4), btree_set(-9_000_000i64..9_000_000, 1..400)), 1..40)) {
        let labels = |pairs: &BTreeMap<String, String>| Labels::from_pairs(pairs.iter().map(|(name, value)| (&**name, &**value)));
        let series: BTreeMap<_, _> = series.into_iter().map(|(pairs, times)| (labels(&pairs), floats(times))).collect();
        let parent = tempfile::tempdir().unwrap();
        let mut writer = BlockWriter::create(parent.path(), RECORDED).unwrap();
        series.iter().for_each(|(labels, chunks)| writer.add(labels, chunks).unwrap());
        let meta = writer.finish().unwrap().unwrap();
        let block = parent.path().join(RECORDED);
        prop_assert_eq!(&Meta::read(&block).unwrap(), &meta);
        prop_assert_eq!(Some(meta.max_time - 1), series.values().flatten().map(|chunk| chunk.max_time_ms).max());
        let found: Vec<_> = read(&block).unwrap().into_iter().map(|(labels, chunks, _)| (labels, chunks)).collect();
        prop_assert_eq!(found, series.into_iter().collect::<Vec<_>>());
    }
}
