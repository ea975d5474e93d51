//! The fields of OTLP's metrics messages that the translation reads, by their JSON names.

use Kind::{Base64, Bool, Double, Fixed64, Hex, Message, Signed, SignedFixed64, Temporality, Text, Unsigned, ZigZag32};

/// The type of a field.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Text,
    Base64,
    Hex,
    Bool,
    Double,
    Fixed64,
    SignedFixed64,
    Unsigned,
    Signed,
    ZigZag32,
    Temporality,
    /// A function, because messages refer to each other in a cycle.
    Message(fn() -> &'static [Field]),
}

/// A field of a message.
#[derive(Clone, Copy)]
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) number: u8,
    pub(super) kind: Kind,
    pub(super) is_repeated: bool,
}

const fn one(name: &'static str, number: u8, kind: Kind) -> Field {
    Field { name, number, kind, is_repeated: false }
}

const fn many(name: &'static str, number: u8, kind: Kind) -> Field {
    Field { name, number, kind, is_repeated: true }
}

pub(super) static REQUEST: [Field; 1] = [many("resourceMetrics", 1, Message(|| &RESOURCE_METRICS))];

static RESOURCE_METRICS: [Field; 2] = [one("resource", 1, Message(|| &RESOURCE)), many("scopeMetrics", 2, Message(|| &SCOPE_METRICS))];

static RESOURCE: [Field; 1] = [many("attributes", 1, ATTRIBUTE)];

static SCOPE_METRICS: [Field; 3] =
    [one("scope", 1, Message(|| &SCOPE)), many("metrics", 2, Message(|| &METRIC)), one("schemaUrl", 3, Text)];

static SCOPE: [Field; 3] = [one("name", 1, Text), one("version", 2, Text), many("attributes", 3, ATTRIBUTE)];

static METRIC: [Field; 8] = [
    one("name", 1, Text),
    one("description", 2, Text),
    one("unit", 3, Text),
    one("gauge", 5, Message(|| &GAUGE)),
    one("sum", 7, Message(|| &SUM)),
    one("histogram", 9, Message(|| &HISTOGRAM)),
    one("exponentialHistogram", 10, Message(|| &EXPONENTIAL)),
    one("summary", 11, Message(|| &SUMMARY)),
];

const TEMPORALITY: Field = one("aggregationTemporality", 2, Temporality);
const START: Field = one("startTimeUnixNano", 2, Fixed64);
const TIME: Field = one("timeUnixNano", 3, Fixed64);
const COUNT: Field = one("count", 4, Fixed64);
const TOTAL: Field = one("sum", 5, Double);
const ATTRIBUTE: Kind = Message(|| &KEY_VALUE);

static GAUGE: [Field; 1] = [many("dataPoints", 1, Message(|| &NUMBER_POINT))];
static SUM: [Field; 3] = [many("dataPoints", 1, Message(|| &NUMBER_POINT)), TEMPORALITY, one("isMonotonic", 3, Bool)];
static HISTOGRAM: [Field; 2] = [many("dataPoints", 1, Message(|| &HISTOGRAM_POINT)), TEMPORALITY];
static EXPONENTIAL: [Field; 2] = [many("dataPoints", 1, Message(|| &EXPONENTIAL_POINT)), TEMPORALITY];
static SUMMARY: [Field; 1] = [many("dataPoints", 1, Message(|| &SUMMARY_POINT))];

static NUMBER_POINT: [Field; 7] = [
    many("attributes", 7, ATTRIBUTE),
    START,
    TIME,
    one("asDouble", 4, Double),
    one("asInt", 6, SignedFixed64),
    many("exemplars", 5, Message(|| &EXEMPLAR)),
    one("flags", 8, Unsigned),
];

static HISTOGRAM_POINT: [Field; 9] = [
    many("attributes", 9, ATTRIBUTE),
    START,
    TIME,
    COUNT,
    TOTAL,
    many("bucketCounts", 6, Fixed64),
    many("explicitBounds", 7, Double),
    many("exemplars", 8, Message(|| &EXEMPLAR)),
    one("flags", 10, Unsigned),
];

static EXPONENTIAL_POINT: [Field; 12] = [
    many("attributes", 1, ATTRIBUTE),
    START,
    TIME,
    COUNT,
    TOTAL,
    one("scale", 6, ZigZag32),
    one("zeroCount", 7, Fixed64),
    one("positive", 8, Message(|| &BUCKETS)),
    one("negative", 9, Message(|| &BUCKETS)),
    one("flags", 10, Unsigned),
    many("exemplars", 11, Message(|| &EXEMPLAR)),
    one("zeroThreshold", 14, Double),
];

static BUCKETS: [Field; 2] = [one("offset", 1, ZigZag32), many("bucketCounts", 2, Unsigned)];

static SUMMARY_POINT: [Field; 7] = [
    many("attributes", 7, ATTRIBUTE),
    START,
    TIME,
    COUNT,
    TOTAL,
    many("quantileValues", 6, Message(|| &QUANTILE)),
    one("flags", 8, Unsigned),
];

static QUANTILE: [Field; 2] = [one("quantile", 1, Double), one("value", 2, Double)];

static EXEMPLAR: [Field; 6] = [
    many("filteredAttributes", 7, ATTRIBUTE),
    one("timeUnixNano", 2, Fixed64),
    one("asDouble", 3, Double),
    one("asInt", 6, SignedFixed64),
    one("spanId", 4, Hex),
    one("traceId", 5, Hex),
];

static KEY_VALUE: [Field; 2] = [one("key", 1, Text), one("value", 2, Message(|| &ANY_VALUE))];

static ANY_VALUE: [Field; 7] = [
    one("stringValue", 1, Text),
    one("boolValue", 2, Bool),
    one("intValue", 3, Signed),
    one("doubleValue", 4, Double),
    one("arrayValue", 5, Message(|| &ARRAY)),
    one("kvlistValue", 6, Message(|| &KEY_VALUES)),
    one("bytesValue", 7, Base64),
];

static ARRAY: [Field; 1] = [many("values", 1, Message(|| &ANY_VALUE))];
static KEY_VALUES: [Field; 1] = [many("values", 1, ATTRIBUTE)];
