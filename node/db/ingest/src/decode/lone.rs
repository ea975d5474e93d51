//! The sample of a series that has one, read at once: nearly all series have one.

use model::Sample;

/// Key of a sample in its series.
const SAMPLE: u8 = 0x12;
/// Key of the value in a sample.
const VALUE: u8 = 0x09;
/// The last eight bytes of a sample: anything, the key of its time, and the time in six bytes, all but the last of which say that another
/// follows.
const TIME_MASK: u64 = 0x8080_8080_8080_ff00;
const TIME: u64 = 0x0080_8080_8080_1000;

/// Reads what stands behind the labels of a series of version 1, if it is one sample and nothing else, in the bytes that encoders use for
/// it: its value, unless that is 0, and a time from 1971 to 2109. `None` says nothing about it.
#[inline]
pub(crate) fn lone_sample(behind_labels: &[u8]) -> Option<Sample> {
    let value = match behind_labels {
        [SAMPLE, 16, VALUE, rest @ ..] if rest.len() == 15 => f64::from_le_bytes(*rest.first_chunk()?),
        [SAMPLE, 7, rest @ ..] if rest.len() == 7 => 0.0,
        _ => return None,
    };
    let end = u64::from_le_bytes(*behind_labels.last_chunk()?);
    let time: u64 = (0u32..6).map(|i| (end >> (16 + 8 * i) & 0x7f) << (7 * i)).sum();
    (end & TIME_MASK == TIME).then_some(Sample { timestamp_ms: time.cast_signed(), value })
}

#[cfg(test)]
#[allow(clippy::indexing_slicing)]
mod tests {
    use super::super::series::RawSeries;
    use super::super::wire::Wire;
    use super::*;
    use proptest::prelude::*;
    use prost::Message;
    use proto::prometheus::{Sample as WireSample, TimeSeries};

    const USUAL_MS: std::ops::Range<i64> = 1 << 35..1 << 42;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn what_is_read_at_once_is_what_a_walk_finds(
            value in prop_oneof![Just(0.0), any::<u64>().prop_map(f64::from_bits)],
            timestamp in prop_oneof![3 => USUAL_MS, 1 => any::<i64>()],
            count in 1usize..3,
            at: prop::sample::Index,
            flip in any::<u8>(),
        ) {
            let samples = vec![WireSample { value, timestamp }; count];
            let mut bytes = TimeSeries { samples, ..TimeSeries::default() }.encode_to_vec();
            prop_assert_eq!(lone_sample(&bytes).is_some(), count == 1 && USUAL_MS.contains(&timestamp));
            for flip in [0, flip] {
                let i = at.index(bytes.len());
                bytes[i] ^= flip;
                let Some(lone) = lone_sample(&bytes) else { continue };
                let found = RawSeries(Wire::new(&bytes)).samples_behind(0).unwrap();
                let found: Vec<(i64, u64)> = found.map(|sample| (sample.timestamp_ms, sample.value.to_bits())).collect();
                prop_assert_eq!(found, [(lone.timestamp_ms, lone.value.to_bits())]);
            }
        }
    }
}
