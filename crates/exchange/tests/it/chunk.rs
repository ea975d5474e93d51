use exchange::chunk::{Chunk, ChunkError, Encoder, Encoding, SAMPLES_PER_CHUNK, Samples};
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, CounterResetHint, Span};
use model::{FloatHistogram, Sample};
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::Value;

fn chunk(encoding: u64, data: Vec<u8>) -> Chunk {
    Chunk { min_time_ms: 0, max_time_ms: 0, encoding: Encoding::from_number(encoding).unwrap(), data }
}

pub(crate) fn decode(chunks: &[Chunk]) -> Samples {
    let mut samples = Samples::default();
    chunks.iter().for_each(|chunk| chunk.decode(&mut samples).unwrap());
    samples
}

fn recorded() -> impl Iterator<Item = (Value, Chunk)> {
    let cases = crate::conformance_cases("tsdb/chunks.jsonl");
    assert_eq!(cases.len(), 45);
    cases.into_iter().map(|case| {
        let chunk = chunk(case["encoding"].as_u64().unwrap(), hex::decode(case["hex"].as_str().unwrap()).unwrap());
        (case, chunk)
    })
}

fn assert_histogram(h: &FloatHistogram, want: &Value) {
    if want["sum"] == "stale" {
        return assert!(h.is_stale());
    }
    let number = |value: &Value| value.as_str().unwrap().parse::<f64>().unwrap();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    assert_eq!(h.schema, want["schema"]);
    assert_eq!(
        [h.count, h.sum, h.zero_count, h.zero_threshold],
        ["count", "sum", "zero_count", "zero_threshold"].map(|f| number(&want[f]))
    );
    assert_eq!(h.custom_values.to_vec(), list(&want["custom_values"]).iter().map(number).collect::<Vec<_>>());
    for (side, spans, counts) in
        [("positive", &h.positive_spans, &h.positive_buckets), ("negative", &h.negative_spans, &h.negative_buckets)]
    {
        let mut next = 0;
        let indices = spans.iter().flat_map(|span| {
            let start = next + i64::from(span.offset);
            next = start + i64::from(span.length);
            start..next
        });
        let found: Vec<_> = indices.zip(counts.iter().copied()).filter(|(_, count)| *count != 0.0).collect();
        assert_eq!(found, list(&want[side]).iter().map(|pair| (pair[0].as_i64().unwrap(), number(&pair[1]))).collect::<Vec<_>>());
    }
    let hint = match want["hint"].as_str().unwrap() {
        "unknown" => CounterResetHint::Unknown,
        "gauge" => CounterResetHint::Gauge,
        other if other.starts_with("no") => CounterResetHint::NotReset,
        other => panic!("hint {other}"),
    };
    assert_eq!(h.counter_reset_hint, hint);
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn recorded_chunks_of_all_six_encodings_decode() {
    for (case, chunk) in recorded() {
        let want = case["samples"].as_array().unwrap();
        let samples = decode(std::slice::from_ref(&chunk));
        assert_eq!((samples.len(), chunk.sample_count()), (want.len(), want.len()), "{} {}", case["encoding"], case["name"]);
        for (sample, want) in samples.floats.iter().zip(want) {
            assert_eq!(sample.timestamp_ms, want["t"]);
            assert_eq!(format!("{:016x}", sample.value.to_bits()), want["bits"]);
        }
        for ((timestamp_ms, histogram), want) in samples.histograms.iter().zip(want) {
            assert_eq!(*timestamp_ms, want["t"]);
            assert_histogram(histogram, &want["h"]);
        }
    }
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn encoder_writes_the_bytes_that_prometheus_wrote() {
    for (case, mut chunk) in recorded().filter(|(_, chunk)| chunk.encoding as u8 <= 3) {
        let mut samples = decode(std::slice::from_ref(&chunk));
        if case["name"] == "after_reset" {
            samples.histograms[0].1.counter_reset_hint = CounterResetHint::Reset;
        }
        let [encoded] = samples.encode().try_into().unwrap();
        // Prometheus leaves a spare zero byte after a write that ends on a byte boundary.
        if chunk.data.len() == encoded.data.len() + 1 {
            assert_eq!(chunk.data.pop(), Some(0));
        }
        assert_eq!((encoded.encoding, hex::encode(encoded.data)), (chunk.encoding, hex::encode(chunk.data)), "{}", case["name"]);
    }
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn truncated_chunks_are_errors_and_flipped_bits_do_not_panic() {
    for (_, whole) in recorded() {
        for length in (0..whole.data.len() - 1).step_by(3) {
            let cut = Chunk { data: &whole.data[..length], ..whole.borrowed() };
            assert!(cut.decode(&mut Samples::default()).is_err());
            let mut flipped = whole.clone();
            flipped.data[length] ^= 1 << (length % 8);
            let _ = flipped.decode(&mut Samples::default());
        }
    }
}

pub(crate) fn counter(buckets: &[f64]) -> FloatHistogram {
    FloatHistogram {
        count: buckets.iter().sum(),
        sum: 1.5,
        positive_spans: vec![Span { offset: 1, length: buckets.len() as u32 }],
        positive_buckets: buckets.to_vec(),
        ..FloatHistogram::default()
    }
}

#[test]
fn histogram_chunks_end_at_resets_layout_changes_and_stale_markers() {
    let not_reset = FloatHistogram { counter_reset_hint: CounterResetHint::NotReset, ..counter(&[1.0, 9.0]) };
    let gauge = |buckets| FloatHistogram { counter_reset_hint: CounterResetHint::Gauge, ..counter(buckets) };
    let chunks = [
        vec![counter(&[1.0, 2.0]), counter(&[2.0, 2.0])],
        vec![not_reset],
        vec![counter(&[1.0, 9.0, 0.5]), FloatHistogram::stale(), FloatHistogram::stale()],
        vec![counter(&[1.0, 9.0, 1.0])],
        vec![gauge(&[5.0, 9.0, 1.0]), gauge(&[1.0, 1.0, 1.0])],
    ];
    let mut encoder = Encoder::default();
    chunks.iter().flatten().zip(0..).for_each(|(histogram, time)| encoder.push_histogram(time, histogram));
    let found: Vec<_> = encoder.finish().iter().map(|chunk| (chunk.sample_count(), chunk.encoding as u8, chunk.data[2] >> 6)).collect();
    assert_eq!(found, [(2, 2, 0b00), (1, 2, 0b10), (3, 3, 0b00), (1, 2, 0b00), (2, 2, 0b11)]);
}

#[test]
fn chunk_that_would_expand_beyond_the_limit_is_refused_before_its_first_sample() {
    let mut encoder = Encoder::default();
    encoder.push_histogram(0, &counter(&[0.0; 1000]));
    let mut chunk = encoder.finish().remove(0);
    chunk.data[..2].fill(0xff);
    let mut samples = Samples::default();
    assert_eq!(chunk.decode(&mut samples), Err(ChunkError::TooLarge));
    assert!(samples.is_empty());
}

fn any_histogram() -> impl Strategy<Value = FloatHistogram> {
    let count = prop_oneof![8 => (0u32..50).prop_map(f64::from), 1 => 0.0..1e18];
    (vec(count, 3), 0u8..12, any::<f64>()).prop_map(|(counts, kind, sum)| {
        let plain = FloatHistogram { sum, ..counter(&counts) };
        match kind {
            0 => FloatHistogram::stale(),
            1 => FloatHistogram { schema: CUSTOM_BUCKETS_SCHEMA, custom_values: [-1.0, 0.0005, 0.25, 1e9].into(), ..plain },
            2 => FloatHistogram { zero_threshold: 0.001, zero_count: counts[0], schema: -4, ..plain },
            3 => FloatHistogram { negative_spans: vec![Span { offset: -900, length: 3 }], negative_buckets: counts, ..plain },
            4 => plain,
            _ => FloatHistogram { counter_reset_hint: CounterResetHint::Gauge, zero_threshold: 0.5, ..plain },
        }
    })
}

proptest! {
    #![proptest_config(crate::seeded(128))]

    #[test]
    fn floats_survive_encoding(
        start in -(1i64 << 60)..1 << 60,
        steps in vec((prop_oneof![4 => Just(15_000i64), 4 => 1i64..1 << 21, 1 => 1i64..1 << 50], any::<u64>(), 0u32..64), 0..300),
    ) {
        let (mut timestamp_ms, mut bits) = (start, 0);
        let floats: Vec<_> = steps.iter().map(|(step, change, shift)| {
            (timestamp_ms, bits) = (timestamp_ms + step, bits ^ (change >> shift << (change % 32)));
            Sample { timestamp_ms, value: f64::from_bits(bits) }
        }).collect();
        let chunks = Samples { floats: floats.clone(), ..Samples::default() }.encode();
        for (chunk, samples) in chunks.iter().zip(floats.chunks(SAMPLES_PER_CHUNK)) {
            prop_assert_eq!((chunk.min_time_ms, chunk.max_time_ms), (samples[0].timestamp_ms, samples[samples.len() - 1].timestamp_ms));
        }
        prop_assert_eq!(decode(&chunks).floats, floats);
    }

    #[test]
    fn histograms_survive_encoding_between_floats(steps in vec((1i64..100_000, proptest::option::weighted(0.9, any_histogram())), 0..40)) {
        let (mut samples, mut timestamp_ms) = (Samples::default(), -50_000);
        for (step, histogram) in steps {
            timestamp_ms += step;
            match histogram {
                Some(histogram) => samples.histograms.push((timestamp_ms, histogram)),
                None => samples.floats.push(Sample { timestamp_ms, value: 1.0 }),
            }
        }
        let chunks = samples.encode();
        prop_assert!(chunks.windows(2).all(|pair| pair[0].max_time_ms < pair[1].min_time_ms));
        let decoded = decode(&chunks);
        prop_assert_eq!((&decoded.floats, decoded.len()), (&samples.floats, samples.len()));
        for (found, sent) in decoded.histograms.iter().zip(&samples.histograms) {
            prop_assert!(found.0 == sent.0 && found.1.equals(&sent.1), "{found:?} {sent:?}");
        }
    }

    #[test]
    fn arbitrary_bytes_decode_to_ascending_samples_or_an_error(encoding in 1u64..=6, count: u8, bytes in vec(any::<u8>(), 0..200)) {
        let mut samples = Samples::default();
        let result = chunk(encoding, [&[0, count], &bytes[..]].concat()).decode(&mut samples);
        prop_assert_eq!(result.is_ok(), samples.len() == usize::from(count) && (count > 0 || encoding == 1 || !bytes.is_empty()));
        prop_assert!(samples.floats.is_sorted_by(|a, b| a.timestamp_ms < b.timestamp_ms));
    }
}
