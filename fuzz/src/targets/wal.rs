//! The head of a Prometheus data directory. The input is a list of sections, to which the target adds headers and checksums. The first byte
//! of a section says what it is: a fragment of a log with its flags, a head chunk, or bytes of the log without a frame.

use crate::{Target, accepted, samples};
use exchange::chunk::Encoder;
use prometheus_wal::{Event, Head, Value};
use std::convert::Infallible;
use std::fs;
use tsdb::wire::put_bytes;

/// A compressed record can announce 256 MiB.
pub(super) const TARGET: Target = Target { name: "wal", check, seeds, words, heap_bytes_max: 384 << 20 };

const SEPARATOR: u8 = 0xfe;
const CHUNK: u8 = 0x20;
const UNFRAMED: u8 = 0x40;
const OUT_OF_ORDER_LOG: u8 = 0x80;
/// The series, the time range and the encoding of a head chunk.
const CHUNK_FIELDS_BYTES: usize = 25;

fn check(input: &[u8]) -> Option<()> {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in ["wal", "wbl", "chunks_head"].into_iter().zip(files(input)) {
        fs::create_dir(directory.path().join(name)).unwrap();
        fs::write(directory.path().join(name).join("00000000"), content).unwrap();
    }
    let mut is_intact = true;
    let Ok(()) = Head::list(directory.path()).replay(0, |event| {
        match event {
            Event::Sample(sample) | Event::Deleted(sample) => {
                assert!(sample.labels.iter().is_sorted_by(|a, b| a.0 < b.0) && sample.labels.iter().all(|(_, value)| !value.is_empty()));
                if let Value::Histogram(histogram) = &sample.value {
                    let mut encoder = Encoder::default();
                    encoder.push_histogram(sample.timestamp_ms, histogram);
                    assert_eq!(encoder.finish()[0].sample_count(), 1);
                }
            }
            Event::UnknownSeries(_) => is_intact = false,
            Event::Damaged(error) | Event::Redundant(error) => is_intact &= accepted::<()>(Err(error)).is_some(),
        }
        Ok::<(), Infallible>(())
    });
    is_intact.then_some(())
}

/// Returns the log, the out-of-order log and the head chunks. Two separators in a row end a section.
fn files(mut input: &[u8]) -> [Vec<u8>; 3] {
    let mut files = [Vec::new(), Vec::new(), b"\x01\x30\xbc\x91\x01\0\0\0".to_vec()];
    while let Some((&flags, rest)) = input.split_first() {
        let end = rest.windows(2).position(|window| window == [SEPARATOR; 2]).unwrap_or(rest.len());
        let data = &rest[..end];
        input = rest.get(end + 2..).unwrap_or_default();
        let log = &mut files[usize::from(flags & OUT_OF_ORDER_LOG != 0)];
        if flags & UNFRAMED != 0 {
            log.extend(data);
        } else if flags & CHUNK == 0 {
            log.extend([&[flags][..], &(data.len() as u16).to_be_bytes(), &crc32c::crc32c(data).to_be_bytes(), data].concat());
        } else if let Some((fields, data)) = data.split_at_checked(CHUNK_FIELDS_BYTES) {
            let mut chunk = fields.to_vec();
            put_bytes(&mut chunk, data);
            chunk.extend(crc32c::crc32c(&chunk).to_be_bytes());
            files[2].extend(chunk);
        }
    }
    files
}

fn seeds() -> Vec<Vec<u8>> {
    let one = 1_u64.to_be_bytes();
    let half = 0.5_f64.to_be_bytes();
    let series = [&[1, 1][..], &one, b"\x02\x08__name__\x02up\x03job\x01x"].concat();
    let tombstone = [&[1, 3][..], &one, &[0, 20]].concat();
    let float = [&[2][..], &one, &one, &[0, 2], &half].concat();
    // After the position: the hint and the schema, the zero threshold, the counts, the sum, the spans, the buckets and the bounds.
    let integers = [&[0, 105][..], &[0; 8], &[0, 3], &half, &[1, 0, 2, 0, 2, 2, 2, 0, 1], &half].concat();
    let floats = [&[3, 2][..], &half, &half, &half, &half, &[0, 1, 1, 1, 0, 1], &half].concat();
    let records = [
        [&[1][..], &float].concat(),
        [&[1 | OUT_OF_ORDER_LOG][..], &float].concat(),
        [&[1 | 8][..], &snap::raw::Encoder::new().compress_vec(&float).unwrap()].concat(),
        [&[2][..], &float[..5], &[SEPARATOR, SEPARATOR, 4], &float[5..]].concat(),
        [&[1, 11, 2, 2, 0][..], &half, &[0, 2, 2, 4], &half].concat(),
        [&[1, 9][..], &one, &one, &[0, 0], &integers].concat(),
        [&[1, 13, 2, 2, 0][..], &floats].concat(),
    ];
    let chunks = samples::series().map(|(_, samples)| {
        let chunk = samples.encode().remove(0);
        [&[CHUNK][..], &one, &chunk.min_time_ms.to_be_bytes(), &chunk.max_time_ms.to_be_bytes(), &[chunk.encoding as u8], &chunk.data]
            .concat()
    });
    let has_no_separator = |section: &Vec<u8>| !section.windows(2).any(|window| window == [SEPARATOR; 2]);
    let seed = |section: Vec<u8>| [&series[..], &tombstone, &section].join(&[SEPARATOR; 2][..]);
    records.into_iter().chain(chunks.filter(has_no_separator)).map(seed).collect()
}

fn words() -> String {
    "__name__ job".to_owned()
}
