//! What a few bytes of version 2 can expand to.

use super::*;
use crate::tests::wire::{Exemplar2, Metadata2, Request2, Sample, Series2, whole_histogram};

/// Each series has a name of its own, and refers to one long symbol wherever `expands` says: as a label, as help, and in exemplars.
fn body(count: u32, long_bytes: usize, expands: [bool; 4]) -> Vec<u8> {
    let [in_labels, in_help, in_exemplars, has_histograms] = expands;
    let fixed = [String::new(), "__name__".to_owned(), "a".to_owned(), "x".repeat(long_bytes)];
    let symbols = fixed.into_iter().chain((0..count).map(|number| format!("m{number}"))).collect();
    let series = |number: u32| Series2 {
        labels_refs: if in_labels { vec![1, 4 + number, 2, 3] } else { vec![1, 4 + number] },
        samples: vec![Sample { value: 1.0, timestamp: 100, start_timestamp: 0 }; usize::from(!has_histograms)],
        histograms: vec![whole_histogram(100, 1); 3 * usize::from(has_histograms)],
        exemplars: vec![Exemplar2 { labels_refs: vec![2, 3], value: 1.0, timestamp: 100 }; 3 * usize::from(in_exemplars)],
        metadata: in_help.then_some(Metadata2 { r#type: 2, help_ref: 3, unit_ref: 0 }),
        created_timestamp: 0,
    };
    Request2 { symbols, timeseries: (0..count).map(series).collect() }.encode_to_vec()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn c16_a_split_is_complete_within_its_budget_or_fails_and_fails_only_near_it(
        count in 1..400u32,
        long_bytes in 1..2000usize,
        expands in any::<[bool; 4]>(),
        bytes_max in 1..600_000usize,
    ) {
        let list = generations(&[(i64::MIN, &[7, 8, 9])]);
        let admit = AdmitLimits::new(10);
        let body = body(count, long_bytes, expands);
        let split = |bytes_max| {
            Splitter::default().split_decoded(Version::V2, &body, &SplitRules { bytes_max, ..SplitRules::new(&admit, &list, KEY) })
        };
        let needed_bytes = split(usize::MAX).unwrap().bytes();
        match split(bytes_max) {
            Ok(request) => prop_assert!(request.bytes() == needed_bytes && needed_bytes <= bytes_max),
            Err(error) => {
                assert!(matches!(error, DecodeError::OverBudget { needed, limit } if limit == bytes_max && needed > limit));
                prop_assert!(needed_bytes + 200 * (count as usize + 4) > bytes_max);
            }
        }
    }
}
