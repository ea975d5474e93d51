//! Write requests of every format, as large as their limits allow.

use crate::support::{compress, now_ms, series, write_request};
use crate::wire::{Request2, Sample, Series2};
use bytes::Bytes;
use exchange::chunk::Encoder;
use model::limits::{REMOTE_WRITE_COMPRESSED_BYTES_MAX, REMOTE_WRITE_DECODED_BYTES_MAX};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::json;
use std::io::Write;

/// Leaves room for what encloses the repeated part of a body.
const DECODED_BYTES: usize = REMOTE_WRITE_DECODED_BYTES_MAX - (64 << 10);
const OTLP_PATH: &str = "/api/v1/otlp/v1/metrics";

/// A request without its node and workspace.
#[derive(Clone)]
pub(super) struct Upload {
    pub(super) path: &'static str,
    pub(super) content_type: &'static str,
    pub(super) encoding: &'static str,
    pub(super) body: Bytes,
}

impl Upload {
    pub(super) fn gzip(self) -> Self {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&self.body).unwrap();
        Self { encoding: "gzip", body: encoder.finish().unwrap().into(), ..self }
    }

    fn plain(path: &'static str, content_type: &'static str, body: Vec<u8>) -> Self {
        Self { path, content_type, encoding: "identity", body: body.into() }
    }

    fn remote_write(content_type: &'static str, message: &[u8]) -> Self {
        let body = compress(message);
        assert!(body.len() <= REMOTE_WRITE_COMPRESSED_BYTES_MAX, "{} bytes", body.len());
        Self { path: "/api/v1/remote_write", content_type, encoding: "snappy", body: body.into() }
    }
}

/// Concatenates as many pieces as fit into `bytes`.
fn fill(bytes: usize, piece: impl Fn(usize) -> Vec<u8>) -> Vec<u8> {
    let mut body = Vec::with_capacity(bytes);
    for piece in (0..).map(piece) {
        if body.len() + piece.len() > bytes {
            break;
        }
        body.extend(piece);
    }
    body
}

fn series_1(number: usize, padding: &str, time_ms: i64) -> Vec<u8> {
    let labels = [("__name__", "http_requests_total"), ("number", &number.to_string()), ("padding", padding)];
    write_request(vec![series(&labels, &[(time_ms, 1.0)])]).encode_to_vec()
}

/// Remote write 1.0 of `bytes` before compression, with series of 150 bytes and one sample each.
pub(super) fn version_1(bytes: usize) -> Upload {
    let padding = "p".repeat(70);
    let time_ms = now_ms();
    Upload::remote_write("application/x-protobuf", &fill(bytes, |number| series_1(number, &padding, time_ms)))
}

/// Remote write 1.0 that is almost as large after compression.
pub(super) fn incompressible() -> Upload {
    let noise =
        |number: usize| (0..64).map(|at| format!("{:016x}", (number * 64 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect::<String>();
    let time_ms = now_ms();
    Upload::remote_write("application/x-protobuf", &fill(REMOTE_WRITE_COMPRESSED_BYTES_MAX, |n| series_1(n, &noise(n), time_ms)))
}

/// Remote write 2.0 with `count` series. Each has a value of 2,000 bytes of its own, and `shared` more labels that refer to one such value.
pub(super) fn version_2(count: u32, shared: u32) -> Upload {
    let names = ["", "__name__", "m", "own"].map(str::to_owned).into_iter().chain((0..shared).map(|label| format!("shared{label:02}")));
    let symbols = names.chain((0..count).map(|number| format!("{number:02000}"))).collect();
    let first_value = 4 + shared;
    let samples = vec![Sample { value: 1.0, timestamp: now_ms(), start_timestamp: 0 }];
    let series = |number: u32| {
        let labels_refs =
            [1, 2, 3, first_value + number].into_iter().chain((0..shared).flat_map(|label| [4 + label, first_value])).collect();
        Series2 { labels_refs, samples: samples.clone(), ..Series2::default() }
    };
    let message = Request2 { symbols, timeseries: (0..count).map(series).collect() };
    Upload::remote_write("application/x-protobuf;proto=io.prometheus.write.v2.Request", &message.encode_to_vec())
}

fn field(tag: u32, bytes: &[u8]) -> Vec<u8> {
    let mut field = Vec::with_capacity(bytes.len() + 8);
    encode_key(tag, WireType::LengthDelimited, &mut field);
    encode_varint(bytes.len() as u64, &mut field);
    field.extend_from_slice(bytes);
    field
}

/// One gauge whose points are all of different series, and take nearly the most that a request may have after translation.
pub(super) fn otlp_protobuf() -> Upload {
    otlp_of(DECODED_BYTES)
}

pub(super) fn otlp_of(bytes: usize) -> Upload {
    let time_ns = now_ms().unsigned_abs() * 1_000_000;
    let point = |number: usize| {
        let mut point = field(7, &[field(1, b"number"), field(2, &field(1, format!("{number:0160}").as_bytes()))].concat());
        prost::encoding::fixed64::encode(3, &time_ns, &mut point);
        prost::encoding::double::encode(4, &1.0, &mut point);
        field(1, &point)
    };
    let metric = [field(1, b"gauge"), field(5, &fill(bytes, point))].concat();
    Upload::plain(OTLP_PATH, "application/x-protobuf", field(1, &field(2, &field(2, &metric))))
}

pub(super) fn otlp_json() -> Upload {
    let time_ms = now_ms();
    let point = |number: usize| {
        let attribute = format!(r#"{{"key":"number","value":{{"stringValue":"{number:080}"}}}}"#);
        format!(r#",{{"attributes":[{attribute}],"timeUnixNano":"{time_ms}000000","asDouble":1}}"#).into_bytes()
    };
    let head = br#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"name":"gauge","gauge":{"dataPoints":["#;
    Upload::plain(OTLP_PATH, "application/json", [&head[..], &fill(DECODED_BYTES, point)[1..], &b"]}}]}]}]}"[..]].concat())
}

pub(super) fn import_chunks() -> Upload {
    let mut encoder = Encoder::default();
    let time_ms = now_ms();
    (-1000..0).for_each(|age: i64| encoder.push_float(time_ms + age * 1000, (age as f64).sin()));
    let chunks = encoder.finish();
    let frame = |number: usize| {
        let mut frame = Vec::new();
        exchange::frame::write_series(&mut frame, 0, [("__name__", "imported"), ("number", &number.to_string())], &chunks);
        frame
    };
    Upload::plain("/api/v1/import/chunks", "application/octet-stream", fill(16 << 20, frame))
}

/// Two lines of almost 10 MiB.
pub(super) fn import_lines() -> Upload {
    const SAMPLES: i64 = 650_000;
    let time_ms = now_ms();
    let timestamps: Vec<i64> = (time_ms - SAMPLES..time_ms).collect();
    let line = |name: &str| json!({"metric": {"__name__": name}, "values": vec![1; timestamps.len()], "timestamps": timestamps});
    Upload::plain("/api/v1/import", "application/json", format!("{}\n{}\n", line("first"), line("second")).into_bytes())
}
