//! One native histogram by seed: as it is sent, and as an answer must show it.

use crate::check::text_is;
use crate::util::dice::Dice;
use serde_json::Value;
use std::collections::BTreeMap;

/// The schema of histograms whose bounds are sent with them.
const CUSTOM: i32 = -53;
/// Bounds of the finer schemas are no powers of two, and have last bits of their own in every implementation.
const BOUND_ERROR: f64 = 1e-12;
const BUCKETS_MAX: u64 = 6;
const CUSTOM_BOUNDS_MAX: u64 = 8;

/// A run of adjacent buckets.
#[derive(Clone, PartialEq, prost::Message)]
struct WireSpan {
    #[prost(sint32, tag = "1")]
    offset: i32,
    #[prost(uint32, tag = "2")]
    length: u32,
}

/// A histogram in a remote write request, as Prometheus's `types.proto` has it.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireHistogram {
    #[prost(uint64, optional, tag = "1")]
    count: Option<u64>,
    #[prost(double, optional, tag = "2")]
    count_float: Option<f64>,
    #[prost(double, optional, tag = "3")]
    sum: Option<f64>,
    #[prost(sint32, tag = "4")]
    schema: i32,
    #[prost(double, tag = "5")]
    zero_threshold: f64,
    #[prost(uint64, optional, tag = "6")]
    zero_count: Option<u64>,
    #[prost(double, optional, tag = "7")]
    zero_count_float: Option<f64>,
    #[prost(message, repeated, tag = "8")]
    negative_spans: Vec<WireSpan>,
    #[prost(sint64, repeated, tag = "9")]
    negative_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "10")]
    negative_counts: Vec<f64>,
    #[prost(message, repeated, tag = "11")]
    positive_spans: Vec<WireSpan>,
    #[prost(sint64, repeated, tag = "12")]
    positive_deltas: Vec<i64>,
    #[prost(double, repeated, tag = "13")]
    positive_counts: Vec<f64>,
    #[prost(int32, tag = "14")]
    reset_hint: i32,
    #[prost(int64, tag = "15")]
    timestamp_ms: i64,
    #[prost(double, repeated, tag = "16")]
    custom_bounds: Vec<f64>,
}

/// Counts by the number of their bucket.
type Buckets = BTreeMap<i32, f64>;

/// A histogram.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Shape {
    schema: i32,
    /// Upper bounds of custom buckets but the last.
    bounds: Vec<f64>,
    zero_threshold: f64,
    zero_count: f64,
    negative: Buckets,
    positive: Buckets,
    sum: f64,
    /// Counts are floats, and none of them whole.
    is_float: bool,
    reset_hint: i32,
}

fn buckets(dice: &mut Dice, from: i32, gap_max: u64, share: f64) -> Buckets {
    let mut number = from;
    (0..dice.between(1, BUCKETS_MAX))
        .map(|_| {
            number += dice.between(1, gap_max) as i32;
            (number, dice.between(1, 1 << 20) as f64 + share)
        })
        .collect()
}

impl Shape {
    /// Draws one: any schema, spans with gaps, whole or other counts.
    pub(super) fn draw(dice: &mut Dice) -> Self {
        let is_float = dice.percent(30);
        let share = if is_float { 0.375 } else { 0.0 };
        let sum = match dice.below(8) {
            0 => -0.0,
            1 => f64::from_bits(dice.between(1, 4096)),
            _ => (dice.bits() >> 12) as f64 / 1024.0 - 1e12,
        };
        let reset_hint = dice.below(4) as i32;
        let none = Buckets::new();
        if dice.percent(20) {
            let bounds: Vec<f64> = (1..=dice.between(1, CUSTOM_BOUNDS_MAX)).map(|n| n as f64 * 2.5 - 7.0).collect();
            let last = bounds.len() as i32;
            let positive = buckets(dice, -1, 2, share).into_iter().filter(|(number, _)| *number <= last).collect();
            let (zero_threshold, zero_count) = (0.0, 0.0);
            return Self { schema: CUSTOM, bounds, zero_threshold, zero_count, negative: none, positive, sum, is_float, reset_hint };
        }
        let schema = dice.between(0, 12) as i32 - 4;
        let from = dice.between(0, 30) as i32 - 20;
        let positive = buckets(dice, from, 4, share);
        let negative = if dice.percent(50) { buckets(dice, from, 3, share) } else { none };
        // So small that it reaches into no bucket.
        let zero_threshold = if dice.percent(50) { 2f64.powi(-700) } else { 0.0 };
        let zero_count = if dice.percent(70) { dice.between(1, 1000) as f64 + share } else { 0.0 };
        Self { schema, bounds: Vec::new(), zero_threshold, zero_count, negative, positive, sum, is_float, reset_hint }
    }

    fn count(&self) -> f64 {
        self.zero_count + self.negative.values().chain(self.positive.values()).sum::<f64>()
    }

    /// The message that writes it.
    pub(super) fn wire(&self, timestamp_ms: i64) -> WireHistogram {
        let whole = |count: f64| (!self.is_float).then_some(count as u64);
        let float = |count: f64| self.is_float.then_some(count);
        let deltas = |side: &Buckets| if self.is_float { Vec::new() } else { deltas(side) };
        let counts = |side: &Buckets| if self.is_float { side.values().copied().collect() } else { Vec::new() };
        WireHistogram {
            count: whole(self.count()),
            count_float: float(self.count()),
            sum: Some(self.sum),
            schema: self.schema,
            zero_threshold: self.zero_threshold,
            zero_count: whole(self.zero_count),
            zero_count_float: float(self.zero_count),
            negative_spans: spans(&self.negative),
            negative_deltas: deltas(&self.negative),
            negative_counts: counts(&self.negative),
            positive_spans: spans(&self.positive),
            positive_deltas: deltas(&self.positive),
            positive_counts: counts(&self.positive),
            reset_hint: self.reset_hint,
            timestamp_ms,
            custom_bounds: self.bounds.clone(),
        }
    }

    /// The upper bound of a bucket of positive numbers.
    fn bound(&self, number: i32) -> f64 {
        if self.schema != CUSTOM {
            return 2f64.powf(f64::from(number) * 2f64.powi(-self.schema));
        }
        match usize::try_from(number) {
            Ok(number) => self.bounds.get(number).copied().unwrap_or(f64::INFINITY),
            Err(_) => f64::NEG_INFINITY,
        }
    }

    /// Buckets in the order of an answer: which bounds belong to it, the bounds, the count.
    fn shown(&self) -> Vec<(u64, [f64; 2], f64)> {
        let negative = self.negative.iter().rev().map(|(n, count)| (1, [-self.bound(*n), -self.bound(n - 1)], *count));
        let zero = (self.zero_count > 0.0).then_some((3, [-self.zero_threshold, self.zero_threshold], self.zero_count));
        let positive = self.positive.iter().map(|(n, count)| {
            let is_lowest = self.schema == CUSTOM && *n == 0;
            (if is_lowest { 3 } else { 0 }, [self.bound(n - 1), self.bound(*n)], *count)
        });
        negative.chain(zero).chain(positive).collect()
    }

    /// Whether the JSON of an answer shows this histogram: counts and sum to the bit, bounds but for their last bits.
    pub(super) fn is_shown(&self, text: &str) -> bool {
        let Ok(json) = serde_json::from_str::<Value>(text) else { return false };
        let is = |value: &Value, wanted: f64| value.as_str().is_some_and(|text| text_is(text, wanted.to_bits()));
        let is_near = |value: &Value, wanted: f64| {
            let found = value.as_str().and_then(|text| text.parse::<f64>().ok());
            found.is_some_and(|found| found == wanted || (found - wanted).abs() <= wanted.abs() * BOUND_ERROR)
        };
        let (found, wanted) = (json["buckets"].as_array().map_or(&[][..], Vec::as_slice), self.shown());
        let is_bucket = |(found, (kind, bounds, count)): (&Value, &(u64, [f64; 2], f64))| {
            found[0].as_u64() == Some(*kind) && is_near(&found[1], bounds[0]) && is_near(&found[2], bounds[1]) && is(&found[3], *count)
        };
        is(&json["count"], self.count())
            && is(&json["sum"], self.sum)
            && found.len() == wanted.len()
            && found.iter().zip(&wanted).all(is_bucket)
    }
}

fn spans(buckets: &Buckets) -> Vec<WireSpan> {
    let (mut spans, mut next): (Vec<WireSpan>, i32) = (Vec::new(), 0);
    for number in buckets.keys() {
        match spans.last_mut() {
            Some(span) if *number == next => span.length += 1,
            _ => spans.push(WireSpan { offset: number - next, length: 1 }),
        }
        next = number + 1;
    }
    spans
}

fn deltas(buckets: &Buckets) -> Vec<i64> {
    let mut before = 0;
    let difference = |count: &f64| {
        let count = *count as i64;
        count - std::mem::replace(&mut before, count)
    };
    buckets.values().map(difference).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape() -> Shape {
        Shape {
            schema: 0,
            bounds: Vec::new(),
            zero_threshold: 0.001,
            zero_count: 1.0,
            negative: Buckets::from([(1, 4.0)]),
            positive: Buckets::from([(0, 2.0), (1, 7.0), (4, 3.0)]),
            sum: -2.5e-7,
            is_float: false,
            reset_hint: 0,
        }
    }

    /// As the API of Prometheus writes it.
    const SHOWN: &str = r#"{"buckets":[[1,"-2","-1","4"],[3,"-0.001","0.001","1"],[0,"0.5","1","2"],[0,"1","2","7"],[0,"8","16","3"]],
        "count":"17","sum":"-2.5e-07"}"#;

    #[test]
    fn i3_a_histogram_is_known_again_and_any_change_is_seen() {
        assert!(shape().is_shown(SHOWN));
        for (of, into) in [
            ("\"7\"", "\"8\""),
            ("\"17\"", "\"16\""),
            ("-07", "-08"),
            ("[0,\"8\"", "[0,\"4\""),
            (",[0,\"8\",\"16\",\"3\"]", ""),
            ("[3,", "[0,"),
        ] {
            assert!(!shape().is_shown(&SHOWN.replacen(of, into, 1)), "{of} {into}");
        }
        assert!(!shape().is_shown("1"));
        let custom = Shape {
            schema: CUSTOM,
            bounds: vec![5.0],
            zero_count: 0.0,
            negative: Buckets::new(),
            positive: [(0, 1.0), (1, 2.0)].into(),
            ..shape()
        };
        assert!(custom.is_shown(r#"{"count":"3","sum":"-2.5e-07","buckets":[[3,"-Inf","5","1"],[0,"5","+Inf","2"]]}"#));
    }

    #[test]
    fn spans_and_deltas_are_those_of_the_format() {
        let wire = shape().wire(9);
        assert_eq!(wire.positive_spans, [WireSpan { offset: 0, length: 2 }, WireSpan { offset: 2, length: 1 }]);
        assert_eq!((wire.positive_deltas, wire.count, wire.count_float), (vec![2, 5, -4], Some(17), None));
        let float = Shape { is_float: true, ..shape() }.wire(9);
        assert_eq!((float.positive_counts, float.count, float.count_float), (vec![2.0, 7.0, 3.0], None, Some(17.0)));
    }

    #[test]
    fn all_schemas_are_drawn_with_finite_bounds() {
        let mut dice = Dice::new(1, 1);
        let drawn: Vec<Shape> = (0..2000).map(|_| Shape::draw(&mut dice)).collect();
        for schema in (-4..=8).chain([CUSTOM]) {
            assert!(drawn.iter().any(|shape| shape.schema == schema), "{schema}");
        }
        assert!(
            drawn
                .iter()
                .filter(|s| s.schema != CUSTOM)
                .all(|s| s.shown().iter().all(|(_, bounds, _)| bounds.iter().all(|b| b.is_finite())))
        );
        assert!(drawn.iter().all(|s| !s.shown().is_empty()));
    }
}
