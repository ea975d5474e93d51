#![allow(clippy::indexing_slicing)]

use super::*;
use crate::chunk::{OpenChunk, PageValues};
use proptest::collection::vec;
use proptest::prelude::*;

const T0: i64 = 1_700_000_000_000;

fn bits_of(values: &[f64]) -> Vec<u64> {
    values.iter().map(|value| value.to_bits()).collect()
}

fn assert_holds(stream: &FloatStream, times: &[i64], values: &[f64]) {
    let (mut decoded_times, mut decoded_values) = (vec![7], vec![7.0]);
    stream.decode(&mut decoded_times, &mut decoded_values).unwrap();
    assert_eq!((&decoded_times[1..], bits_of(&decoded_values[1..])), (times, bits_of(values)));
    assert_eq!((stream.len(), stream.first_ms(), stream.last_ms()), (times.len(), times[0], times[times.len() - 1]));
}

fn restored(times: &[i64], values: &[f64]) -> Result<FloatStream, Corruption> {
    let (mut coder, mut encoded_times, mut encoded_values) = (PageCoder::default(), Vec::new(), Vec::new());
    coder.encode_times(times, &mut encoded_times);
    coder.encode_values(PageValues::Floats(values), &[], &mut encoded_values);
    FloatStream::from_columns(Columns {
        encoded_times: &encoded_times,
        encoded_values: &encoded_values,
        times,
        last_value: *values.last().unwrap(),
    })
}

/// Runs of constants, counters and gauges of any magnitude and number of decimals, special values and arbitrary bits.
fn values() -> impl Strategy<Value = Vec<f64>> {
    let divisor = prop_oneof![Just(1.0 / 4096.0), (0..15).prop_map(|exponent| 10f64.powi(exponent))];
    let walk = (any::<i64>(), 10u32..64, 14u32..64, vec(any::<i64>(), 1..60), divisor, any::<bool>());
    let walk = walk.prop_map(|(start, start_shift, step_shift, steps, divisor, is_counter)| {
        let mut integer = start >> start_shift;
        let next = |step: i64| {
            integer += if is_counter { (step >> step_shift).abs() } else { step >> step_shift };
            integer as f64 / divisor
        };
        steps.into_iter().map(next).collect()
    });
    let special = [f64::from_bits(STALE_NAN_BITS), f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0, 0.0, f64::MAX, f64::MIN, 5e-324];
    let run = prop_oneof![
        4 => walk,
        2 => (prop::sample::select(special.to_vec()), prop_oneof![1usize..3, 1usize..150]).prop_map(|(value, count)| vec![value; count]),
        1 => vec(any::<u64>().prop_map(f64::from_bits), 1..12),
    ];
    vec(run, 1..10).prop_map(|runs| runs.into_iter().flatten().take(255).collect())
}

fn times() -> impl Strategy<Value = Vec<i64>> {
    let step = prop_oneof![Just(15_000i64), 14_990i64..15_010, 1i64..20_000, 1i64..16_000_000];
    vec((step, prop_oneof![1usize..3, 1usize..100]), 255).prop_map(|runs| {
        let steps = runs.into_iter().flat_map(|(step, count)| vec![step; count]).take(255);
        steps.scan(T0, |t, step| Some(std::mem::replace(t, *t + step))).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn samples_come_back_bit_for_bit_with_and_without_a_restart(times in times(), values in values(), at: prop::sample::Index) {
        let (times, split) = (&times[..values.len()], at.index(values.len()) + 1);
        let mut stream = FloatStream::from_samples(times, &values).unwrap();
        assert_holds(&stream, times, &values);
        stream.finish();
        prop_assert_eq!(stream.heap_bytes(), stream.bytes());
        assert_holds(&stream, times, &values);

        let mut adopting = FloatStream::from_samples(&times[..split], &values[..split]).unwrap();
        adopting.adopt(restored(&times[..split], &values[..split]).unwrap());
        times.iter().zip(&values).skip(split).for_each(|(t, value)| adopting.append(*t, *value));
        assert_holds(&adopting, times, &values);

        let mut stream = restored(&times[..split], &values[..split]).unwrap();
        assert_holds(&stream, &times[..split], &values[..split]);
        times.iter().zip(&values).skip(split).for_each(|(t, value)| stream.append(*t, *value));
        stream.finish();
        assert_holds(&stream, times, &values);
    }

    #[test]
    fn damaged_memory_does_not_panic(times in times(), values in values(), at: prop::sample::Index, flip in 1u8..) {
        let mut stream = FloatStream::from_samples(&times[..values.len()], &values).unwrap();
        let at = at.index(stream.bytes());
        stream.bytes[at] ^= flip;
        let (mut times, mut decoded) = (Vec::new(), Vec::new());
        let expected = if stream.decode(&mut times, &mut decoded).is_ok() { values.len() } else { 0 };
        prop_assert_eq!((times.len(), decoded.len()), (expected, expected));
    }
}

#[test]
fn columns_are_not_adopted_after_a_further_append() {
    let (times, values) = ([1, 2, 3], [5.0; 3]);
    let mut stream = FloatStream::from_samples(&times, &values).unwrap();
    stream.adopt(restored(&times[..2], &values[..2]).unwrap());
    assert_holds(&stream, &times, &values);
    stream.adopt(restored(&times, &values).unwrap());
    assert_eq!(stream.columns_len(), 3);
    assert_holds(&stream, &times, &values);
}

#[test]
fn the_longest_time_span_fits_and_other_stored_chunks_are_refused() {
    let longest = i64::from(u32::MAX);
    for times in [[0, 1, longest], [0, longest - 1, longest]] {
        assert_holds(&FloatStream::from_samples(&times, &[1.0; 3]).unwrap(), &times, &[1.0; 3]);
    }
    for times in [&[0, longest + 1][..], &[i64::MIN, i64::MAX], &[5, 5], &[5], &[]] {
        assert!(FloatStream::from_samples(times, &[1.0; 2]).is_err(), "{times:?}");
    }
    assert!(restored(&[0, longest + 1], &[1.0; 2]).is_err());
}

#[test]
fn counters_and_decimals_take_fewer_bytes_than_with_xor() {
    let times: Vec<i64> = (0..120).map(|n| T0 + n * 15_000).collect();
    let noise = |n: i64, range: u64| (xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes()) % range) as i64;
    for (step, range, divisor, percent_max) in
        [(50, 50, 1.0, 60), (1400, 100, 100.0, 25), (-20, 40, 100.0, 25), (-500, 1000, 1.0 / 4096.0, 90)]
    {
        let integers = (0..120).scan(1_000_000, |sum, n| Some(std::mem::replace(sum, *sum + step + noise(n, range))));
        let values: Vec<f64> = integers.map(|integer| integer as f64 / divisor).collect();
        let mut xor = OpenChunk::new(times[0], values[0]);
        times.iter().zip(&values).skip(1).for_each(|(t, value)| xor.append(*t, *value));
        let bytes = FloatStream::from_samples(&times, &values).unwrap().bytes();
        assert!(bytes * 100 <= xor.bytes() * percent_max, "step {step}: {bytes} bytes, {} with XOR", xor.bytes());
    }
}
