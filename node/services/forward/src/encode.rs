//! Encodes requests of remote write 1.0 and 2.0, before compression.

use crate::batch::Batch;
use model::{Labels, Timestamp, varint};
use prost::Message;
use proto::histogram::to_wire;
use std::collections::HashMap;
use tsdb::metadata::Known;
use tsdb::record::{Record, Value};

/// Encodes a `prometheus.WriteRequest`.
pub(crate) fn version_1(batch: &Batch) -> Vec<u8> {
    let mut out = Vec::with_capacity(batch.bytes);
    for (series, run, is_last) in runs(batch) {
        put_message(&mut out, 1, |out| {
            put_labels(out, &series.labels);
            run.iter().for_each(|record| put_sample(out, record, 4, 0));
            for (labels, exemplar) in batch.exemplars.get(&series.sid).filter(|_| is_last).into_iter().flatten() {
                put_message(out, 3, |out| {
                    put_labels(out, labels);
                    put_point(out, 2, exemplar.value, exemplar.timestamp_ms);
                });
            }
        });
    }
    out
}

/// Encodes a `prometheus.WriteRequest` that has only metadata.
pub(crate) fn metadata(families: &[(String, Known)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, known) in families {
        put_message(&mut out, 3, |out| {
            put_number(out, 1, known.kind as u64);
            [(2, name.as_str()), (4, &known.help), (5, &known.unit)].into_iter().for_each(|(field, text)| put_text(out, field, text));
        });
    }
    out
}

/// Encodes an `io.prometheus.write.v2.Request`. `family_of` finds the metadata for a metric name.
pub(crate) fn version_2(batch: &Batch, family_of: impl Fn(&str) -> Option<Known>) -> Vec<u8> {
    let mut families = HashMap::new();
    for name in batch.series.iter().map(|series| series.labels.metric_name()) {
        families.entry(name).or_insert_with(|| family_of(name));
    }
    let (mut symbols, mut out) = (Symbols::default(), Vec::new());
    symbols.number("");
    for (series, run, is_last) in runs(batch) {
        put_message(&mut out, 5, |out| {
            symbols.put_labels(out, &series.labels);
            run.iter().for_each(|record| put_sample(out, record, 3, model::sample::sent_start(record.start_ms, record.timestamp_ms)));
            for (labels, exemplar) in batch.exemplars.get(&series.sid).filter(|_| is_last).into_iter().flatten() {
                put_message(out, 4, |out| {
                    symbols.put_labels(out, labels);
                    put_point(out, 2, exemplar.value, exemplar.timestamp_ms);
                });
            }
            if let Some(Some(known)) = families.get(series.labels.metric_name()) {
                let fields = [(1, known.kind as u64), (3, symbols.number(&known.help)), (4, symbols.number(&known.unit))];
                put_message(out, 5, |out| fields.into_iter().for_each(|(field, number)| put_number(out, field, number)));
            }
        });
    }
    [symbols.encoded, out].concat()
}

/// Splits series where floats and histograms alternate, because one message cannot order the two. Marks the last run of each series.
fn runs(batch: &Batch) -> impl Iterator<Item = (&tsdb::view::Unsent, &[Record], bool)> {
    batch.series.iter().flat_map(|series| {
        let last_ms = |records: &[Record]| records.last().map(|record| record.timestamp_ms);
        let runs = series.samples.chunk_by(|a, b| std::mem::discriminant(&a.value) == std::mem::discriminant(&b.value));
        runs.map(move |run| (series, run, last_ms(run) == last_ms(&series.samples)))
    })
}

#[derive(Default)]
struct Symbols<'a> {
    numbers: HashMap<&'a str, u64>,
    encoded: Vec<u8>,
}

impl<'a> Symbols<'a> {
    fn number(&mut self, text: &'a str) -> u64 {
        let next = self.numbers.len() as u64;
        *self.numbers.entry(text).or_insert_with(|| {
            put_text(&mut self.encoded, 4, text);
            next
        })
    }

    fn put_labels(&mut self, out: &mut Vec<u8>, labels: &'a Labels) {
        put_message(out, 1, |out| labels.iter().flat_map(<[&str; 2]>::from).for_each(|text| varint::put(out, self.number(text))));
    }
}

fn put_labels(out: &mut Vec<u8>, labels: &Labels) {
    for (name, value) in labels {
        put_message(out, 1, |out| {
            put_text(out, 1, name);
            put_text(out, 2, value);
        });
    }
}

fn put_sample(out: &mut Vec<u8>, record: &Record, histogram_field: u8, start_ms: Timestamp) {
    match &record.value {
        Value::Float(value) => put_message(out, 2, |out| {
            put_point(out, 1, *value, record.timestamp_ms);
            put_number(out, 3, start_ms.cast_unsigned());
        }),
        Value::Histogram(histogram) => put_message(out, histogram_field, |out| {
            out.extend(to_wire(record.timestamp_ms, histogram).encode_to_vec());
            put_number(out, 17, start_ms.cast_unsigned());
        }),
    }
}

/// Writes a value, and its timestamp in the next field. The value is always written, which keeps the sign of zero.
fn put_point(out: &mut Vec<u8>, field: u8, value: f64, timestamp_ms: Timestamp) {
    out.push(field << 3 | 1);
    out.extend_from_slice(&value.to_le_bytes());
    put_number(out, field + 1, timestamp_ms.cast_unsigned());
}

fn put_number(out: &mut Vec<u8>, field: u8, number: u64) {
    if number != 0 {
        varint::put(out, u64::from(field) << 3);
        varint::put(out, number);
    }
}

fn put_text(out: &mut Vec<u8>, field: u8, text: &str) {
    out.push(field << 3 | 2);
    varint::put_bytes(out, text.as_bytes());
}

/// Writes a nested message in place. It is moved only if its length needs more than one byte.
fn put_message(out: &mut Vec<u8>, field: u8, content: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[field << 3 | 2, 0]);
    let start = out.len();
    content(out);
    let length = out.len() - start;
    out[start - 1] = length as u8;
    if length >= 0x80 {
        out[start - 1] |= 0x80;
        varint::put(out, length as u64 >> 7);
        let added = out.len() - start - length;
        out[start..].rotate_right(added);
    }
}
