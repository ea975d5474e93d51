//! Writes logs and head chunks as the format documents of Prometheus describe them.

use exchange::chunk::Chunk;
use model::varint::{put, put_bytes, put_signed};

pub(crate) const PAGE_BYTES: usize = 32 << 10;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Compression {
    None,
    Snappy,
    Zstd,
}

/// Appends a record to a segment.
pub(crate) fn append(segment: &mut Vec<u8>, record: &[u8], compression: Compression) {
    let (flag, stored) = match compression {
        Compression::None => (0, record.to_vec()),
        Compression::Snappy => (8, snap::raw::Encoder::new().compress_vec(record).unwrap()),
        Compression::Zstd => {
            let mut stored = vec![0; zstd_safe::compress_bound(record.len())];
            let length = zstd_safe::compress(&mut stored[..], record, 1).unwrap();
            (16, stored[..length].to_vec())
        }
    };
    let mut rest = &stored[..];
    let mut is_first = true;
    while is_first || !rest.is_empty() {
        if PAGE_BYTES - segment.len() % PAGE_BYTES < 7 {
            close(segment);
        }
        let room = PAGE_BYTES - segment.len() % PAGE_BYTES - 7;
        let data = rest.split_off(..room.min(rest.len())).unwrap();
        let position = match (is_first, rest.is_empty()) {
            (true, true) => 1,
            (true, false) => 2,
            (false, false) => 3,
            (false, true) => 4,
        };
        segment.push(flag | position);
        segment.extend((data.len() as u16).to_be_bytes());
        segment.extend(crc32c::crc32c(data).to_be_bytes());
        segment.extend(data);
        is_first = false;
    }
}

pub(crate) fn close(segment: &mut Vec<u8>) {
    segment.resize(segment.len().next_multiple_of(PAGE_BYTES), 0);
}

pub(crate) fn series(reference: u64, name: &str) -> Vec<u8> {
    let mut record = [&[1][..], &reference.to_be_bytes(), &[1]].concat();
    ["__name__", name].iter().for_each(|text| put_bytes(&mut record, text.as_bytes()));
    record
}

pub(crate) fn tombstone(reference: u64, first_ms: i64, last_ms: i64) -> Vec<u8> {
    let mut record = [&[3][..], &reference.to_be_bytes()].concat();
    [first_ms, last_ms].into_iter().for_each(|time_ms| put_signed(&mut record, time_ms));
    record
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    pub(crate) reference: u64,
    pub(crate) time_ms: i64,
    /// The value of a float, or the count in each of the two buckets of a histogram.
    pub(crate) value: u8,
}

/// The types of the records with samples.
pub(crate) const SAMPLE_TYPES: [u8; 8] = [2, 7, 8, 9, 10, 11, 12, 13];

pub(crate) fn has_custom_buckets(number: u8) -> bool {
    matches!(number, 9 | 10 | 12)
}

pub(crate) fn samples(number: u8, points: &[Point]) -> Vec<u8> {
    let mut record = vec![number];
    let first = points[0];
    if number < 11 {
        record.extend(first.reference.to_be_bytes());
        record.extend(first.time_ms.to_be_bytes());
    }
    for (index, point) in points.iter().enumerate() {
        if number >= 11 && index == 0 {
            [point.reference as i64, point.time_ms, -5].into_iter().for_each(|field| put_signed(&mut record, field));
        } else {
            let base = if number >= 11 { points[index - 1] } else { first };
            put_signed(&mut record, point.reference as i64 - base.reference as i64);
            put_signed(&mut record, point.time_ms - first.time_ms);
            if number >= 11 {
                record.extend([&[0][..], &[1], &[2, 0x85, 0x01]][index % 3]);
            }
        }
        match number {
            2 | 11 => record.extend(f64::from(point.value).to_be_bytes()),
            _ => histogram(&mut record, number, point.value),
        }
    }
    record
}

fn histogram(record: &mut Vec<u8>, number: u8, value: u8) {
    let has_floats = matches!(number, 8 | 10 | 13);
    record.push(0);
    put_signed(record, if has_custom_buckets(number) { -53 } else { 3 });
    record.extend(0f64.to_be_bytes());
    for count in [0, 2 * u32::from(value)] {
        if has_floats { record.extend(f64::from(count).to_be_bytes()) } else { put(record, count.into()) }
    }
    record.extend(0.5f64.to_be_bytes());
    // One positive span with the offset 1 and two buckets, and no negative one.
    record.extend([1, 2, 2, 0, 2]);
    if has_floats {
        record.extend([f64::from(value).to_be_bytes(); 2].as_flattened());
    } else {
        [value.into(), 0].into_iter().for_each(|delta| put_signed(record, delta));
    }
    record.push(0);
    if has_custom_buckets(number) {
        record.push(2);
        record.extend([1f64, 4.0].map(f64::to_be_bytes).as_flattened());
    }
}

pub(crate) const CHUNKS_HEADER: &[u8] = b"\x01\x30\xbc\x91\x01\0\0\0";
pub(crate) const OUT_OF_ORDER: u8 = 0x80;

pub(crate) fn head_chunk(reference: u64, flag: u8, chunk: &Chunk) -> Vec<u8> {
    let mut bytes = [reference.to_be_bytes(), chunk.min_time_ms.to_be_bytes(), chunk.max_time_ms.to_be_bytes()].concat();
    bytes.push(chunk.encoding as u8 | flag);
    put_bytes(&mut bytes, &chunk.data);
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    bytes
}
