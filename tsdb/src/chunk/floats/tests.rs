#![allow(clippy::indexing_slicing)]

use super::summary::GROWS;
use super::*;
use model::Gist;
use proptest::collection::vec;
use proptest::prelude::*;

fn special() -> impl Strategy<Value = f64> {
    let bits = [
        STALE_NAN_BITS,
        NORMAL_NAN_BITS,
        f64::NAN.to_bits(),
        u64::MAX,
        f64::INFINITY.to_bits(),
        f64::NEG_INFINITY.to_bits(),
        (-0.0f64).to_bits(),
        0,
        1,
        f64::MAX.to_bits(),
        f64::MIN_POSITIVE.to_bits(),
        (INTEGER_MAX as f64).to_bits(),
        ((INTEGER_MAX + 2) as f64).to_bits(),
        0.1f64.to_bits(),
        1e15f64.to_bits(),
        1e16f64.to_bits(),
        123_456_789.123_456_7f64.to_bits(),
    ];
    prop::sample::select(bits.to_vec()).prop_map(f64::from_bits)
}

fn column() -> impl Strategy<Value = Vec<f64>> {
    let decimal = (0u8..=EXPONENT_MAX, vec(-1_000_000i64..1_000_000, 1..500))
        .prop_map(|(e, ints)| ints.into_iter().map(|i| i as f64 / POWERS[usize::from(e)]).collect::<Vec<f64>>());
    let counter = (vec(0u32..200, 1..500), 0usize..500).prop_map(|(steps, reset)| {
        let mut value = 0.0;
        let grown = steps.iter().enumerate().map(|(i, step)| {
            value = if i == reset { 0.0 } else { value + f64::from(*step) };
            value
        });
        grown.collect::<Vec<f64>>()
    });
    let marked = (decimal.clone(), vec((any::<prop::sample::Index>(), special()), 0..20)).prop_map(|(mut values, marks)| {
        for (at, mark) in marks {
            let at = at.index(values.len());
            values[at] = mark;
        }
        values
    });
    let bits = vec(any::<u64>().prop_map(f64::from_bits), 1..500);
    let floats = vec(0.0f64..1.0, 1..500);
    prop_oneof![decimal, counter, marked, bits, floats, vec(special(), 1..60), (special(), 1usize..200).prop_map(|(v, n)| vec![v; n])]
}

/// Zeros of both signs, alone, among decimals, and among floats that are none.
fn zeros() -> impl Strategy<Value = Vec<f64>> {
    let zero = || prop_oneof![Just(0.0), Just(-0.0)];
    prop_oneof![
        vec(zero(), 2..300),
        vec(prop_oneof![1 => zero(), 4 => 0.0f64..1.0], 2..300),
        vec(prop_oneof![1 => zero(), 40 => (0u8..9).prop_map(f64::from)], 2..300),
    ]
}

fn bits(values: &[f64]) -> Vec<u64> {
    values.iter().map(|v| v.to_bits()).collect()
}

fn encoded(values: &[f64]) -> Vec<u8> {
    let mut out = Vec::new();
    FloatCoder::default().encode(values, &mut out);
    out
}

proptest! {
    #[test]
    fn every_bit_comes_back(values in column()) {
        let bytes = encoded(&values);
        let mut back = vec![1.0];
        FloatCoder::default().decode(&bytes, values.len(), &mut back).unwrap();
        prop_assert_eq!(bits(&back[1..]), bits(&values));
    }

    #[test]
    fn summary_tells_what_decoding_would(values in column()) {
        if let Some(Summary { first, last, min, max, resets }) = summary(&encoded(&values)).unwrap() {
            prop_assert!(values.iter().all(|v| !v.is_nan()));
            prop_assert_eq!(bits(&[first, last]), bits(&[values[0], values[values.len() - 1]]));
            prop_assert!(values.iter().all(|v| min <= *v && *v <= max));
            prop_assert!(values.contains(&min) && values.contains(&max));
            if let Some(resets) = resets {
                let falls: Vec<u32> = (1..values.len()).filter(|i| values[*i] < values[i - 1]).map(|i| i as u32).collect();
                prop_assert_eq!(resets, falls);
            }
        } else {
            // Only a NaN, a raw column, or a few exceptions among decimals leave a column without a summary.
            let bytes = encoded(&values);
            let is_raw = bytes[0] == RAW && bytes.len() == 1 + 8 * values.len();
            let exceptions = values.iter().filter(|v| scaled(**v, bytes[0] & EXPONENT).is_none()).count();
            let has_exceptions = (DECIMAL..=DECIMAL_LAST).contains(&bytes[0]) && (1..=values.len() / EXCEPTION_SHARE).contains(&exceptions);
            prop_assert!(values.iter().any(|v| v.is_nan()) || is_raw || has_exceptions, "tag {}, {exceptions} exceptions", bytes[0]);
        }
    }

    #[test]
    fn a_few_values_stand_for_a_column_only_if_they_say_what_all_would(
        values in prop_oneof![column(), zeros()],
        (falls, changes, min, max) in any::<(bool, bool, bool, bool)>(),
    ) {
        let Some(told) = gist(&encoded(&values), Gist { falls, changes, min, max }).unwrap() else { return Ok(()) };
        prop_assert!(!values.iter().any(|v| v.is_nan()));
        prop_assert!(!falls || values.is_sorted());
        prop_assert!(!changes || values.iter().all(|v| *v == values[0]));
        // Of equal values the first counts.
        let best = |is_better: fn(&f64, &f64) -> bool| values.iter().copied().reduce(|best, v| if is_better(&v, &best) { v } else { best });
        let expected = [values.first().copied(), best(f64::lt).filter(|_| min), best(f64::gt).filter(|_| max), values.last().copied()];
        prop_assert_eq!(told.map(|v| v.map(f64::to_bits)), expected.map(|v| v.map(f64::to_bits)));
    }

    #[test]
    fn damage_never_panics_and_costs_no_memory(
        values in column(), at: prop::sample::Index, flip in 1u8.., cut: prop::sample::Index, count in 0usize..600,
    ) {
        let mut bytes = encoded(&values);
        let mut coder = FloatCoder::default();
        let mut out = Vec::new();
        let _ = coder.decode(&bytes[..cut.index(bytes.len())], values.len(), &mut out);
        let i = at.index(bytes.len());
        bytes[i] ^= flip;
        for n in [values.len(), count] {
            out.clear();
            let _ = coder.decode(&bytes, n, &mut out);
            prop_assert!(out.len() <= n.max(3));
        }
        let _ = summary(&bytes);
        let _ = gist(&bytes, Gist::default());
    }

    #[test]
    fn any_bytes_decode_or_fail(bytes in vec(any::<u8>(), 0..200), tag in 0u8..6, count in 0usize..500) {
        let mut coder = FloatCoder::default();
        let tagged: Vec<u8> = std::iter::once(tag).chain(bytes).collect();
        let _ = coder.decode(&tagged, count, &mut Vec::new());
        let _ = summary(&tagged);
    }
}

#[test]
fn monotone_counter_is_summed_up_with_its_last_value_alone() {
    let values: Vec<f64> = (0..480).map(|i| f64::from(i / 7)).collect();
    let told = summary(&encoded(&values)).unwrap().unwrap();
    assert_eq!(told, Summary { first: 0.0, last: 68.0, min: 0.0, max: 68.0, resets: Some(Vec::new()) });
}

#[test]
fn columns_without_markers_need_not_be_decoded() {
    let falls = Gist { falls: true, ..Gist::default() };
    let changes = Gist { changes: true, ..Gist::default() };
    let extremes = Gist { min: true, max: true, ..Gist::default() };
    let told = |values: &[f64]| [Gist::default(), falls, changes, extremes].map(|asked| gist(&encoded(values), asked).unwrap());
    let ends = |first, last| Some([Some(first), None, None, Some(last)]);
    let all = |values: [f64; 4]| Some(values.map(Some));
    assert_eq!(told(&[1.0, 2.0, 4.0]), [ends(1.0, 4.0), ends(1.0, 4.0), None, all([1.0, 1.0, 4.0, 4.0])]);
    assert_eq!(told(&[7.5; 40]), [ends(7.5, 7.5), ends(7.5, 7.5), ends(7.5, 7.5), all([7.5; 4])]);
    let mut counter: Vec<f64> = (5..105).map(f64::from).collect();
    counter[50] = 0.0;
    assert_eq!(told(&counter), [ends(5.0, 104.0), None, None, all([5.0, 0.0, 104.0, 104.0])]);
    let roots: Vec<f64> = (1..=480).map(|i| f64::from(i).sqrt()).collect();
    assert_eq!(told(&roots)[1], ends(1.0, roots[479]));
    counter[50] = f64::from_bits(STALE_NAN_BITS);
    assert_eq!(told(&counter), [None; 4]);
}

#[test]
fn column_bytes_are_frozen() {
    assert_eq!(encoded(&[2.5, 2.5]), [CONSTANT | 1, 50]);
    assert_eq!(encoded(&[f64::INFINITY]), [CONSTANT_RAW, 0, 0, 0, 0, 0, 0, 0xf0, 0x7f]);
    assert_eq!(encoded(&[1.0, 2.0, 3.0]), [DECIMAL | GROWS << FLAGS_SHIFT, 2, 1, 2, 2]);
    let mut marked = vec![1.0; 32];
    marked[30] = f64::from_bits(STALE_NAN_BITS);
    assert_eq!(encoded(&marked), [DECIMAL | HAS_EXCEPTIONS << FLAGS_SHIFT, 0, 2, 1, 30, STALE]);
}
